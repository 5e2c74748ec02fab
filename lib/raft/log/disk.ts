import { constants } from 'node:fs'
import { type FileHandle, open, readdir, rename, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import { LogFailure } from './failure.ts'
import { createFolder, syncFolder } from './folder.ts'

/**
 * One directory on a disk: the log's only port. `nodeDisk` is the real one; `test/simulation/disk.ts` simulates one with power
 * cuts.
 *
 * Names are plain file names. Failures are errors with the operating system's `code` (`EIO`, `ENOSPC`, `ENOENT`, …).
 */
export interface Disk {
  list(): Promise<readonly string[]>
  open(name: string): Promise<DiskFile>
  /** Creates an empty file, or empties the existing one. Its name is durable only after `syncDirectory`. */
  create(name: string): Promise<DiskFile>
  /** Replaces `to` atomically; durable only after `syncDirectory`. */
  rename(from: string, to: string): Promise<void>
  remove(name: string): Promise<void>
  syncDirectory(): Promise<void>
}

export interface DiskFile {
  size(): Promise<number>
  /** Returns fewer bytes only at the end of the file. The caller may keep them. */
  read(offset: number, bytes: number): Promise<Uint8Array>
  /**
   * Resolves when the bytes are on the disk (`O_DSYNC`). After a rejection or a crash any part of them may be there: whole
   * sectors, beginnings of sectors, or nothing. The caller must not change `bytes` until then.
   */
  writeDurably(offset: number, bytes: Uint8Array): Promise<void>
  /** Fills the new file with `bytes` zeros, so that later writes within it need no more room on the disk. */
  preallocate(bytes: number): Promise<void>
  /** Makes content and size durable, but not the name (see `syncDirectory`). */
  sync(): Promise<void>
  close(): Promise<void>
}

/** Preallocation writes zeros in pieces of this size, so that other writes can get in between. */
const PIECE_BYTES = 256 * 1024

/**
 * The real `Disk`. Creates the directory if it is missing. Take `lockFolder` first.
 *
 * Files are opened with `O_DSYNC`: a durable write then takes one task in the thread pool instead of two, a write and a sync.
 */
export async function nodeDisk(directory: string): Promise<Disk> {
  await createFolder(directory)
  const path = (name: string): string => join(directory, name)
  return {
    list: () => readdir(directory),
    open: async (name) => diskFile(await open(path(name), constants.O_RDWR | constants.O_DSYNC)),
    create: async (name) =>
      diskFile(await open(path(name), constants.O_RDWR | constants.O_CREAT | constants.O_TRUNC | constants.O_DSYNC, 0o600)),
    rename: (from, to) => rename(path(from), path(to)),
    remove: (name) => unlink(path(name)),
    syncDirectory: () => syncFolder(directory),
  }
}

function diskFile(handle: FileHandle): DiskFile {
  return {
    size: async () => (await handle.stat()).size,
    read: (offset, bytes) => readFully(handle, offset, bytes),
    writeDurably: (offset, bytes) => writeFully(handle, offset, bytes),
    preallocate: async (bytes) => {
      const zeros = Buffer.alloc(Math.min(PIECE_BYTES, bytes))
      for (let at = 0; at < bytes; at += zeros.length) await writeFully(handle, at, zeros.subarray(0, bytes - at))
    },
    sync: () => handle.sync(),
    close: () => handle.close(),
  }
}

/** One read may return less than was asked for; only at the end of the file it returns nothing. */
async function readFully(handle: FileHandle, offset: number, bytes: number): Promise<Uint8Array> {
  const { size } = await handle.stat()
  const buffer = Buffer.allocUnsafe(Math.max(0, Math.min(bytes, size - offset)))
  let read = 0
  while (read < buffer.length) {
    const { bytesRead } = await handle.read(buffer, read, buffer.length - read, offset + read)
    if (bytesRead === 0) break
    read += bytesRead
  }
  return buffer.subarray(0, read)
}

/** One write may write less than was asked for. On a full disk the next one then fails. */
async function writeFully(handle: FileHandle, offset: number, bytes: Uint8Array): Promise<void> {
  let written = 0
  while (written < bytes.length) {
    const { bytesWritten } = await handle.write(bytes, written, bytes.length - written, offset + written)
    written += bytesWritten
  }
}

/** After these codes the disk still has what it had before; only the new bytes found no room. */
const NO_ROOM = new Set(['ENOSPC', 'EDQUOT'])

/**
 * The disk as the log uses it: it throws `LOG_FULL` if there is no room. Any other failure is `LOG_FAILED`, and from then on every
 * operation fails.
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
      if (code !== undefined && NO_ROOM.has(code)) {
        const message = `The disk is full (${what}). Nothing of this batch counts. Make room, or transfer the leadership.`
        throw new LogFailure('LOG_FULL', message, { cause: error })
      }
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
  }
}

/** The operating system's code of a failure: `EIO`, `ENOSPC`, … */
function codeOf(error: unknown): string | undefined {
  const code = (error as { readonly code?: unknown } | undefined)?.code
  return typeof code === 'string' ? code : undefined
}
