import { constants } from 'node:fs'
import { type FileHandle, open, readdir, rename, statfs, unlink } from 'node:fs/promises'
import { join } from 'node:path'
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
  /** An estimate: others write too, and quotas are not seen. */
  freeBytes(): Promise<number>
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
    freeBytes: () => freeBytes(directory),
  }
}

/** Some file systems don't tell, or report a size of zero. */
async function freeBytes(directory: string): Promise<number> {
  const found = await statfs(directory).catch(() => undefined)
  return found?.blocks ? found.bavail * found.bsize : Number.POSITIVE_INFINITY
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
export async function readFully(handle: FileHandle, offset: number, bytes: number): Promise<Buffer> {
  const buffer = Buffer.allocUnsafe(bytes)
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
