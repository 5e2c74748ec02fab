import { constants } from 'node:os'
import type { Disk, DiskFile } from './disk.ts'
import { LogFailure, type Shortage } from './failure.ts'

/** After these codes the disk still has what it had before, and the same operation may succeed later. */
const SHORTAGES: { readonly [code: string]: Shortage } = {
  ENOSPC: 'room',
  EDQUOT: 'room',
  EMFILE: 'open-files',
  ENFILE: 'open-files',
}

const ADVICE: Readonly<Record<Shortage, string>> = {
  room: 'The disk is full. Make room',
  'open-files': 'Too many files are open. Close connections, or raise the limit with `ulimit -n`',
}

/**
 * The disk as the log uses it: it throws `LOG_FULL` if there is no room or no file descriptor. Any other failure is `LOG_FAILED`,
 * and from then on every operation fails.
 *
 * A failed sync must never be retried. The kernel reports the failure once and marks the pages as clean, so the next sync succeeds
 * although the bytes are not on the disk (Rebello et al., "Can Applications Recover from fsync Failures?", 2020). The next process
 * reads what is there, and writes the last frame again (`finishRecovery`).
 */
export function failStop(disk: Disk): Disk {
  let failure: LogFailure | undefined

  async function attempt<T>(what: string, act: () => Promise<T>): Promise<T> {
    if (failure) throw failure
    try {
      return await act()
    } catch (error) {
      const code = codeOf(error)
      const shortage = SHORTAGES[code ?? '']
      if (shortage) throw new LogFailure('LOG_FULL', `${ADVICE[shortage]} (${what}: ${code}).`, { cause: error, shortage })
      const message = `The disk failed (${what}: ${code ?? 'no code'}). Stop this process, check the disk, and start it again.`
      failure ??= new LogFailure('LOG_FAILED', message, { cause: error })
      throw failure
    }
  }

  const guarded = (name: string, file: DiskFile): DiskFile => ({
    size: () => attempt(`size of ${name}`, () => file.size()),
    read: (offset, bytes) => attempt(`read of ${name}`, () => file.read(offset, bytes)),
    writeDurably: (offset, bytes) => attempt(`write to ${name}`, () => file.writeDurably(offset, bytes)),
    preallocate: (bytes) => attempt(`preallocation of ${name}`, () => file.preallocate(bytes)),
    sync: () => attempt(`sync of ${name}`, () => file.sync()),
    close: () => file.close().catch(() => undefined), // everything that counts is durable already
  })

  return {
    list: () => attempt('list', () => disk.list()),
    open: async (name) => guarded(name, await attempt(`open of ${name}`, () => disk.open(name))),
    create: async (name) => guarded(name, await attempt(`creation of ${name}`, () => disk.create(name))),
    rename: (from, to) => attempt(`rename of ${from}`, () => disk.rename(from, to)),
    remove: (name) => attempt(`removal of ${name}`, () => disk.remove(name)),
    syncDirectory: () => attempt('sync of the directory', () => disk.syncDirectory()),
    freeBytes: () => attempt('free room', () => disk.freeBytes()),
  }
}

/** The operating system's code of a failure: `EIO`, `ENOSPC`, … */
export function codeOf(error: unknown): string | undefined {
  const { code, errno } = Object(error)
  // Node has no name for this one.
  if (errno === -constants.errno.EDQUOT) return 'EDQUOT'
  return typeof code === 'string' ? code : undefined
}
