import { existsSync } from 'node:fs'
import { access, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { AlonceError, isAlonceError } from '../errors.ts'
import { after, isConfChange } from '../raft/core/entry.ts'
import { type Seat, writeIdentity } from '../raft/group/identity-file.ts'
import { type GroupRecord, newer, randomId } from '../raft/group/record.ts'
import { type Disk, nodeDisk } from '../raft/log/disk.ts'
import { lockFolder } from '../raft/log/folder.ts'
import { isBatch } from '../raft/node/applier.ts'
import { readParts } from '../raft/node/open.ts'
import { endpointAt } from '../stores/raft/endpoint.ts'
import { backupBytes, checkBackup } from './backup.ts'
import { readCertificate } from './certificates.ts'
import { OFFLINE } from './member.ts'
import { folderError, maybeAlive } from './mistakes.ts'
import type { ServerSettings } from './options.ts'
import { identityOn, isGuarded, refuseSuccessor, survey } from './peers/survey.ts'
import { Transport } from './peers/transport.ts'
import { type Restored, restoreBackup } from './restore.ts'
import { RecordMachine } from './state/machine.ts'

/**
 * The majority is lost for good: one member's folder goes on as a new cluster. It makes a backup of itself, gives up its seat, and is
 * restored from that backup. If it is interrupted, it can be run again.
 *
 * @throws AlonceError
 */
export async function recoverFolder(settings: ServerSettings): Promise<Restored> {
  const path = join(settings.data, 'recovery.backup')
  await unseat(settings, path).catch((error) => {
    throw folderError(settings.data, error)
  })
  const restored = await restoreBackup(path, { ...settings, name: undefined })
  await rm(path)
  return restored
}

const RESTART = 'Start this member again, or stop all others for good.'
const REJOIN =
  'An earlier run has taken this folder out of it. If a majority is back, move the folder aside, start with an empty "data" and with --members, and run alonce members replace. Otherwise stop all others for good.'

async function unseat(settings: ServerSettings, path: string): Promise<void> {
  await access(settings.data)
  const disk = await nodeDisk(settings.data)
  const lock = await lockFolder(settings.data)
  try {
    const identity = await identityOn(disk)
    if (identity?.isRestored && !identity.seat && existsSync(path)) return await refuseReturned(path, settings)
    if (!identity?.seat) throw nothingIn(settings.data)
    const backup = await lastState(disk, identity.seat, settings)
    if (identity.isRestored) await refuseReturned(path, settings)
    await writeFile(path, backup, { mode: 0o600, flush: true }).catch(async (error) => {
      await rm(path, { force: true })
      throw error
    })
    await disk.syncDirectory()
    await writeIdentity(disk, { name: identity.name, diskId: randomId(OFFLINE.random), isRestored: true })
  } finally {
    await lock.release()
  }
}

/** With the entries that this member did not know to be committed: the leader may have acknowledged them. */
async function lastState(disk: Disk, seat: Seat, settings: ServerSettings): Promise<Iterable<Uint8Array>> {
  const machine = new RecordMachine()
  const { log, state, at } = await readParts({ ...OFFLINE, ...seat, disk, machine, start: 'resume' })
  try {
    if (at.index === 0) throw nothingIn(settings.data)
    for (const entry of log.entries(after(at.index), after(log.lastIndex))) {
      if (isBatch(entry)) state.apply(entry.data, entry.index)
      else if (isConfChange(entry)) state.applyChange(entry.data)
    }
  } finally {
    await log.close()
  }
  const { clusterId } = state.group
  // A newcomer's log may end before any of the present members had joined.
  const group = newer(state.group, seat.group)
  await refuseRunning(group, settings, RESTART)
  const head = { clusterId, index: log.lastIndex, timeMs: state.timeMs, version: state.version, records: machine.size }
  return backupBytes({ ...head, group }, machine.snapshot())
}

/** After an interruption, only its backup may know the old members. Without a whole one, no seat was given up. */
async function refuseReturned(path: string, settings: ServerSettings): Promise<void> {
  const head = await checkBackup(path).catch((error) => {
    if (error.code !== 'ENOENT' && !isAlonceError(error, 'STORE_SCHEMA')) throw error
  })
  if (head?.group) await refuseRunning(head.group, settings, REJOIN)
}

/** Two clusters would grant the same locks. A member that does not let us in is not dead: the secret may be missing in this shell. */
async function refuseRunning(old: GroupRecord, settings: ServerSettings, remedy: string): Promise<void> {
  const access = { secret: settings.secret, tls: settings.tls && (await readCertificate(settings.tls)).pem }
  const running = await survey(new Transport(settings, (address) => endpointAt(address, access)), old)
  for (const other of running) refuseSuccessor(other.address, other, old.clusterId)
  const alive = running.find(({ group }) => group?.clusterId === old.clusterId)
  if (alive) {
    const message = `Member ${alive.name} of this cluster is running at ${alive.address}. Nothing was changed. ${remedy}`
    throw new AlonceError('STORE_UNAVAILABLE', message)
  }
  for (const { address } of old.members)
    if (!running.some((other) => other.address === address) && (await isGuarded(address)))
      throw new AlonceError('STORE_UNAVAILABLE', maybeAlive(address))
}

const nothingIn = (data: string): AlonceError =>
  new AlonceError('STORE_NOT_FOUND', `${data} has no records of a cluster. Take another member's folder, or restore a backup.`)
