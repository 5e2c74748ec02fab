import { readFileSync, realpathSync } from 'node:fs'
import { unescape as decoded } from 'node:querystring'
import { readable, refuseUnknown } from '../check.ts'
import { configInvalid } from '../errors.ts'
import { emitWarning } from '../events.ts'
import { closerOf } from './closing.ts'
import { type RowStoreOptions, rowStore } from './rows/row-store.ts'
import type { Rows } from './rows/rows.ts'
import { FileRows, messageOf, nameIn, type SqliteDatabase } from './sqlite-rows.ts'
import type { Store } from './store.ts'

export interface SqliteOptions {
  /** The file, made if it is missing; its folder must exist. Several processes of one machine may use it at once. `undefined` is refused. */
  readonly path: string | undefined
}

export interface SqliteStoreOptions extends SqliteOptions, RowStoreOptions {}

export interface SqliteStore extends Store {
  /** Closes the file, after running operations have ended. It waits a minute for them, another for their inner calls, and not for locks. */
  close(): Promise<void>
}

/**
 * Records in a file that the processes of one machine share. Needs nothing but Node, and warns (`ALONCE_SQLITE`) if
 * its SQLite is too old to be shared safely.
 *
 * @example
 * const store = sqliteStore({ path: './alonce.db' })
 * await withLock({ store, key: 'nightly' }, async (lock) => settle(lock.fence))
 *
 * @throws AlonceError `CONFIG_INVALID`, also when the file can't be opened
 */
export function sqliteStore({ path, ...options }: SqliteStoreOptions): SqliteStore {
  refuseUnknown(options, 'sqliteStore', ['path', 'requestTimeoutMs', 'totalTimeoutMs', 'runtime'])
  const rows = new FileRows(opened(path), options.runtime?.clock)
  const store = rowStore(rows, options)
  return Object.assign(store, { close: closerOf(store, () => rows.close()) })
}

/** The rows alone, for a quorum whose processes all share this one file. @throws AlonceError `CONFIG_INVALID`, also when the file can't be opened */
export function sqliteRows(options: SqliteOptions): SqliteRows {
  refuseUnknown(options, 'sqliteRows', ['path'])
  return new FileRows(opened(options.path))
}

export interface SqliteRows extends Rows {
  /** Closes the file. */
  close(): void
}

function opened(path: string | undefined): SqliteDatabase {
  if (typeof path !== 'string' || nameIn(path) === '') throw configInvalid('path', 'must be the name of a file.')
  if (path.startsWith('sqlite:')) throw configInvalid('path', 'is a URL, and would name another file. Give it to openStore.')
  if (WITHOUT_LOCKS.test(decoded(path)))
    throw configInvalid(
      'path',
      "turns SQLite's usual locks off, so two processes would both run. Leave that out, and take a local disk.",
    )
  refuseMounted(path)
  const sqlite = process.getBuiltinModule('node:sqlite')
  if (!sqlite)
    throw configInvalid('path', 'needs node:sqlite, which this process lacks. Start Node without --no-experimental-sqlite.')
  warnOfLogReset(process.versions['sqlite'])
  try {
    return new sqlite.DatabaseSync(path) as SqliteDatabase
  } catch (error) {
    // A URL may have a password.
    if (path.includes('://')) throw configInvalid('path', 'must be the name of a file. Give a URL to openStore.')
    throw configInvalid(
      'path',
      `is ${path}: ${messageOf(error)}. Its folder must exist, and this process must be allowed to write there.`,
    )
  }
}

const WITHOUT_LOCKS = /^file:.*[?&](nolock=(?!(0|off|no|false)(&|#|$))|vfs=\w+-(none|dotfile|flock)(&|#|$))/i

let hasWarned = false

/** A write beside another process's checkpoint could lose the whole log: https://www.sqlite.org/wal.html#the_wal_reset_bug */
function warnOfLogReset(version = ''): void {
  const [major, minor = 0, patch = 0] = version.split('.').map(Number)
  const isMended = major !== 3 || minor > 51 || (minor === 51 && patch >= 3) || (minor === 50 && patch >= 7)
  if (isMended || hasWarned) return
  hasWarned = true
  emitWarning(
    `This Node has SQLite ${version}, which can lose records when two processes or stores write to one file: what has run would run again. ` +
      'Update Node: 22.24 and 24.15 have the mend.',
    { type: 'AlonceWarning', code: 'ALONCE_SQLITE' },
  )
}

/** The log lies beside the file. Containers that share only the file would each have records of their own, and SQLite can't tell. */
function refuseMounted(path: string): void {
  const file = readable(() => realpathSync(nameIn(path)))
  if (!file) return
  const mounts = readable(() => readFileSync('/proc/self/mountinfo', 'utf8').split('\n')) ?? []
  // The fifth field is the mount point, with spaces in octal: proc_pid_mountinfo(5).
  const pointOf = (mount: string) =>
    mount.split(' ')[4]?.replace(/\\(\d{3})/g, (_, code) => String.fromCharCode(Number.parseInt(code, 8)))
  if (mounts.some((mount) => pointOf(mount) === file))
    throw configInvalid(
      'path',
      `is ${path}, which is mounted alone. Mount its folder: SQLite keeps the last writes beside the file.`,
    )
}
