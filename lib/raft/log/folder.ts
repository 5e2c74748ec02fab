import { constants } from 'node:fs'
import { mkdir, open } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import type { DatabaseSync } from 'node:sqlite'
import { LogFailure } from './failure.ts'

/** Creates the folder and those above it that are missing. A new folder survives a power cut only once its parent is synced. */
export async function createFolder(directory: string): Promise<void> {
  const path = resolve(directory)
  // If it exists, its creator may have been killed before the sync.
  const topmost = (await mkdir(path, { recursive: true })) ?? path
  for (let folder = path; folder !== dirname(topmost); folder = dirname(folder)) {
    await syncFolder(dirname(folder)).catch((cause) => {
      // A volume may be mounted in a read-only image, which has no sync.
      if (cause.code === 'EINVAL') return
      if (cause.code !== 'EACCES') throw cause
      const message = `${dirname(folder)} can't be synced, so a power cut might take the folder in it away. Let this user list it.`
      throw new LogFailure('LOG_FAILED', message, { cause })
    })
  }
}

/** Opening for reading is enough to sync a directory. */
export async function syncFolder(path: string): Promise<void> {
  const handle = await open(path, constants.O_RDONLY)
  try {
    await handle.sync()
  } finally {
    await handle.close()
  }
}

export interface FolderLock {
  release(): Promise<void>
}

const SQLITE_BUSY = 5
/** The garbage collector closes a connection that nobody refers to, which would free its lock. */
const held = new Set<DatabaseSync>()

/**
 * Takes the folder for one member, and creates it if it is missing. Two members on one folder would both vote with it.
 *
 * The lock is the kernel's, on the empty file `lock`: it ends with its process and lasts while that is stopped. Node.js reaches
 * `fcntl` locks only through SQLite, which also keeps the threads of one process apart. (A process id in a file means nothing in
 * another container, and the path of a socket is limited to about 100 bytes.)
 *
 * Nothing else in the holder's process may open that file: POSIX frees the lock when any of its descriptors is closed.
 *
 * @throws LogFailure `LOG_IN_USE`, `LOG_FAILED`
 */
export async function lockFolder(directory: string): Promise<FolderLock> {
  await createFolder(directory)
  const path = join(resolve(directory), 'lock')
  const connection = connect(path)
  try {
    // Not EXCLUSIVE, which takes several steps, so that two who start together could both be refused. The write is never committed. It fails
    // where SQLite has silently opened the file for reading only, and so has taken a lock that keeps nobody out.
    connection.exec('PRAGMA journal_mode = MEMORY; BEGIN IMMEDIATE; PRAGMA user_version = 0')
  } catch (cause) {
    connection.close()
    if ((cause as { readonly errcode?: number }).errcode !== SQLITE_BUSY)
      throw new LogFailure('LOG_FAILED', `${path} can't be locked. Check that this user may write it, and start again.`, {
        cause,
      })
    const message = `${directory} is in use by another member that is running. Stop that one, or give this one a folder of its own.`
    throw new LogFailure('LOG_IN_USE', message, { cause })
  }
  held.add(connection)
  return {
    release: async () => {
      if (held.delete(connection)) connection.close()
    },
  }
}

function connect(path: string): DatabaseSync {
  try {
    return new (process.getBuiltinModule('node:sqlite').DatabaseSync)(path)
  } catch (cause) {
    const message = `${path} can't be opened. Check that this user may create files there, and that the path is under 500 bytes.`
    throw new LogFailure('LOG_FAILED', message, { cause })
  }
}
