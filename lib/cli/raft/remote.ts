import { lstat, open, rename, rm } from 'node:fs/promises'
import { dirname } from 'node:path'
import { AlonceError, isAlonceError } from '../../errors.ts'
import { systemRuntime } from '../../runtime.ts'
import { checkBackup } from '../../server/backup.ts'
import { endpointsAt } from '../../stores/raft/endpoint.ts'
import { CLEAR_LINE, columns, durationText, iso, megabytes } from '../format.ts'
import { STATUS, UsageError } from '../host.ts'
import type { Session } from '../session.ts'
import { membersText } from './members.ts'
import { bestOf, fetched, refusalAmong } from './requests.ts'

/** `alonce status`: ends with 1 unless the server grants locks, and all members answer. */
export async function status(session: Session): Promise<number> {
  const endpoints = endpointsAt(session.serverAddress())
  const best = await bestOf(endpoints)
  const found = { ...best.status, problem: best.status.problem ?? (await refusalAmong(endpoints, best)) }
  const { problem, behindMs, versions } = found
  const facts = {
    status: problem === undefined ? found.status : `${found.status}: ${problem}`,
    cluster: found.clusterId,
    member: `${found.name}, ${found.role} in term ${found.term}`,
    log: `applied up to ${found.appliedIndex}, ${found.lag} to go`,
    records: `${found.records}, ${megabytes(found.recordBytes)}`,
    disk: `${megabytes(found.freeBytes)} free in ${found.data}`,
    clock:
      behindMs === undefined
        ? 'the leader’s'
        : `${durationText(behindMs)} ${behindMs < 0 ? 'ahead of' : 'behind'} the machine's, which is safe; ages leave out the time for which it was down`,
    certificate: found.certificateEndsAtMs === undefined ? 'none: no TLS' : `ends ${iso(found.certificateEndsAtMs)}`,
    versions: `protocol ${versions.protocol}, rules ${versions.rules}, Node ${versions.node}`,
  }
  const rows = Object.entries(facts).map(([name, text]) => [{ text: name, color: 'dim' as const }, { text }])
  session.print(found, `${columns(rows, session.terminal)}\n${membersText(session, found.members)}`)
  return problem === undefined ? STATUS.done : STATUS.failed
}

/** `alonce backup`: an older file of this name is replaced only by a whole backup that is on the disk. */
export async function backup(session: Session, file: string): Promise<number> {
  if (file === '-') throw new UsageError('A backup is checked, so it can’t go to standard output. Name a file.')
  if ((await lstat(file).catch(() => undefined))?.isFile() === false)
    throw new UsageError(`${file} is no plain file, and a backup would take its place. Name the file itself.`)
  const { endpoint, status: found } = await bestOf(endpointsAt(session.serverAddress()))
  if (found.status === 'no-leader') throw new AlonceError('STORE_UNAVAILABLE', found.problem ?? '')
  const response = await fetched(endpoint, '/v1/backup')
  const partial = `${file}.${systemRuntime.random.id().slice(0, 6)}.partial`
  try {
    const bytes = await save(response, partial, session)
    const head = await checkBackup(partial)
    await keepIfForeign(file, head.clusterId, session)
    await rename(partial, file)
    await using folder = await open(dirname(file))
    await folder.sync()
    session.print({ file, bytes, ...head }, `Saved and checked ${file}: ${head.records} records, ${megabytes(bytes)}.\n`)
    return STATUS.done
  } catch (error) {
    response.destroy()
    await rm(partial, { force: true }).catch(() => undefined)
    throw fileError(file, error)
  }
}

/** A server that has lost its folder starts as a new, empty cluster. The next scheduled backup must not destroy the last good one. */
async function keepIfForeign(file: string, clusterId: string, session: Session): Promise<void> {
  const older = await checkBackup(file).catch((error: NodeJS.ErrnoException & { suppressed?: Error }) => {
    // One that is missing or damaged is no loss. One that can't be read may be good.
    if (error.code !== 'ENOENT' && !isAlonceError(error)) throw error.suppressed ?? error
  })
  if (!older || older.clusterId === clusterId) return
  // Another run may have kept it meanwhile, and put its own in its place. So look again, where nobody else comes.
  const aside = `${file}.${systemRuntime.random.id().slice(0, 6)}.older`
  try {
    await rename(file, aside)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return
    throw error
  }
  const moved = await checkBackup(aside).catch(() => undefined)
  if (moved?.clusterId === clusterId) return rename(aside, file)
  const kept = moved ? `${file}.${moved.clusterId.slice(0, 8)}` : aside
  await rename(aside, kept)
  const why = moved ? 'is of another cluster' : 'could not be read again'
  session.log({ event: 'kept', file: kept }, `The backup before this one ${why}, and is kept as ${kept}.`)
}

async function save(response: AsyncIterable<Buffer>, path: string, { host: { err } }: Session): Promise<number> {
  await using file = await open(path, 'wx', 0o600)
  let bytes = 0
  for await (const chunk of response) {
    await file.appendFile(chunk)
    bytes += chunk.length
    if (err.isTTY) err.write(`${CLEAR_LINE}received ${megabytes(bytes)} `)
  }
  if (err.isTTY) err.write(CLEAR_LINE)
  await file.sync()
  return bytes
}

export function fileError(file: string, cause: unknown): unknown {
  const { code, syscall } = cause as NodeJS.ErrnoException
  if (code === 'ECONNRESET')
    return new AlonceError('STORE_UNAVAILABLE', `The backup broke off, and ${file} is as it was. Try again.`, { cause })
  if (syscall === undefined) return cause
  const message = `Can't ${syscall} ${file} (${code}). Check its folder, its permissions and the room.`
  const isOfDisk = ['ENOSPC', 'EDQUOT', 'EIO'].includes(code ?? '')
  return isOfDisk ? new AlonceError('STORE_UNAVAILABLE', message, { cause }) : new UsageError(message)
}
