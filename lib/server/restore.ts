import { AlonceError } from '../errors.ts'
import type { LogIndex } from '../raft/core/entry.ts'
import { nodeSettings } from '../raft/node/options.ts'
import { systemClock } from '../runtime.ts'
import { addressesAt } from './addresses.ts'
import { checkBackup, stateIn } from './backup.ts'
import { openFolder, reserveFolder } from './member.ts'
import type { ServerSettings } from './options.ts'
import { RecordMachine } from './state/machine.ts'

export interface Restored {
  readonly clusterId: string
  readonly records: number
  /** When the backup was made, in milliseconds since 1970 by its machine's clock. `recover` does not know: the cluster's time is another. */
  readonly asOfMs: number | undefined
  /** By how much its time is ahead of the backup's. Operations are kept longer by as much. */
  readonly leapMs: number
  /** For how long after its start the server grants nothing. */
  readonly quietMs: number
}

/** More than the lost cluster can have written since its backup. */
const LEAP = 2 ** 32

/** Founds a new cluster in an empty folder, with the records of a backup. @throws AlonceError */
export async function restoreBackup(path: string, settings: ServerSettings): Promise<Restored> {
  await reserveFolder(settings)
  const { index, timeMs, aheadMs = 0, wallMs: asOfMs, version, clusterId: restoredFrom } = await checkBackup(path)
  if (version > nodeSettings({}).version)
    throw new AlonceError('STORE_SCHEMA', `${path} was written by a newer release. Restore it with that one.`)
  const machine = new RecordMachine()
  await machine.restore(stateIn(path))
  const wallMs = systemClock.wall()
  // Not before the lost cluster's last time: its holders measure their leases by whatever time they are told.
  const startMs = Math.max(timeMs, wallMs + aheadMs)
  const leapMs = startMs - machine.timeMs
  machine.recover({ timeMs: startMs, wallMs })
  const founding = { timeMs: startMs, index: (index + LEAP) as LogIndex, pieces: machine.snapshot(), restoredFrom }
  const { node, close } = await openFolder(settings, {
    address: addressesAt(settings, settings.listen.port).told,
    machine,
    founding,
  })
  await close()
  const quietMs = machine.grantsFromMs - startMs
  return { clusterId: node.group.clusterId, records: machine.size, asOfMs, leapMs, quietMs }
}
