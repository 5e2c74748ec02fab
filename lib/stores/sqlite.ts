import { readFileSync, realpathSync } from 'node:fs'
import { readable, refuseUnknown } from '../check.ts'
import { AlonceError, configInvalid, type ErrorCode } from '../errors.ts'
import { exactly } from '../records/time.ts'
import { type Clock, systemClock } from '../runtime.ts'
import { type RowStoreOptions, rowStore } from './rows/row-store.ts'
import {
  type ListedRows,
  type ListRows,
  type NextRow,
  type Row,
  type Rows,
  refusedRow,
  type Seen,
  type Swapped,
  transactionOpen,
  unanswered,
} from './rows/rows.ts'
import type { Store } from './store.ts'

export interface SqliteOptions {
  /** The file, made if it is missing; its folder must exist. Several processes of one machine may use it at once. */
  readonly path?: string | undefined
  /** Instead of `path`: a `DatabaseSync` of your own. The store sets it to WAL and `synchronous = FULL`. */
  readonly database?: SqliteDatabase | undefined
}

export interface SqliteStoreOptions extends SqliteOptions, RowStoreOptions {}

/** What we need of `node:sqlite`'s `DatabaseSync`. */
export interface SqliteDatabase {
  exec(sql: string): unknown
  prepare(sql: string): SqliteStatement
  location?(): string | null
  close(): void
}

interface SqliteStatement {
  setReadBigInts?(enabled: boolean): unknown
  setReturnArrays?(enabled: boolean): unknown
  get(...values: unknown[]): unknown
  all(...values: unknown[]): unknown[]
  run(...values: unknown[]): { readonly changes: number | bigint }
}

export interface SqliteStore extends Store {
  /** Closes the file. */
  close(): void
}

/**
 * Records in a file that the processes of one machine share. Needs nothing but Node 22.13.
 *
 * @example
 * const store = sqliteStore({ path: './alonce.db' })
 * await withLock({ store, key: 'nightly' }, async (lock) => settle(lock.fence))
 *
 * @throws AlonceError `CONFIG_INVALID`, also when the file can't be opened
 */
export function sqliteStore({ path, database, ...options }: SqliteStoreOptions): SqliteStore {
  refuseUnknown(options, 'sqliteStore', ['path', 'database', 'requestTimeoutMs', 'totalTimeoutMs', 'runtime'])
  const rows = new FileRows({ path, database }, options.runtime?.clock)
  return Object.assign(rowStore(rows, options), { close: () => rows.close() })
}

/** The rows alone, for a quorum whose processes all share this one file. @throws AlonceError `CONFIG_INVALID`, also when the file can't be opened */
export function sqliteRows(options: SqliteOptions): SqliteRows {
  refuseUnknown(options, 'sqliteRows', ['path', 'database'])
  return new FileRows(options)
}

export interface SqliteRows extends Rows {
  /** Closes the file. */
  close(): void
}

/** Waiting for another process stops this one, so it is short: the row store tries again. */
const BUSY_MS = 250
/** After so many in a row the other stands still. More would keep this process from hearing the other members of a quorum. */
const MAX_VAIN_WAITS = 12

// With `synchronous = NORMAL` a power cut could take back the last commits: a lock would be granted twice.
const SETUP = `PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;
CREATE TABLE IF NOT EXISTS alonce (key TEXT PRIMARY KEY NOT NULL, version INTEGER NOT NULL, body TEXT NOT NULL, purge_at INTEGER);
CREATE INDEX IF NOT EXISTS alonce_purge_at ON alonce (purge_at)`

const COLUMNS = 'version, body, purge_at AS purgeAtMs'

interface Columns {
  readonly version: number
  readonly body: string
  readonly purgeAtMs: number | null
}

class FileRows implements SqliteRows {
  readonly name = 'sqlite'
  readonly #database: SqliteDatabase
  readonly #isCallers: boolean
  readonly #clock: Clock
  #statements: Statements | undefined
  #isClosed = false
  #isLogRewritten = false
  /** Since the last write. */
  #vainWaits = 0

  constructor(options: SqliteOptions, clock: Clock = systemClock) {
    this.#database = opened(options)
    this.#isCallers = options.database !== undefined
    this.#clock = clock
  }

  load(key: string): Promise<Seen> {
    return this.#transaction('BEGIN', ({ get }) => this.#look(get, key)).catch(ifLocked(key))
  }

  swap(key: string, version: number | undefined, next: NextRow): Promise<Swapped> {
    const write = ({ get, put }: Statements): Swapped => {
      const seen = this.#look(get, key)
      if (seen.row?.version !== version || seen.now.latest > next.untilMs) return { ...seen, applied: false }
      put.run(key, next.version, next.body, next.purgeAtMs ?? null)
      return { row: next, now: seen.now, applied: true }
    }
    return this.#transaction('BEGIN IMMEDIATE', write, version !== undefined).catch(ifLocked(key))
  }

  purge(most: number): Promise<number> {
    return this.#transaction('BEGIN IMMEDIATE', ({ purge }) => Number(purge.run(this.#clock.wall(), most).changes))
  }

  /** By key: that order lasts. */
  list({ prefix, from = '', most }: ListRows): Promise<ListedRows> {
    return this.#transaction('BEGIN', ({ list }) => {
      const found = list.all(from, prefix, prefix, most) as (Columns & { readonly key: string })[]
      const rows = found.map((row) => ({ key: row.key, ...rowOf(row) }))
      const next = rows.length < most ? undefined : rows.at(-1)?.key
      return { rows, scanned: rows.length, next, now: exactly(this.#clock.wall()) }
    })
  }

  close(): void {
    if (!this.#isClosed) this.#database.close()
    this.#isClosed = true
  }

  /**
   * After an fsync that failed in an earlier process, the log has a part that is in the kernel's cache only. A reboot would take it away,
   * and all that we have appended with it. Rebello et al., "Can Applications Recover from fsync Failures?" (2020).
   */
  #rewriteLog(): void {
    if (this.#isLogRewritten) return
    try {
      this.#database.exec('PRAGMA wal_checkpoint(TRUNCATE)')
    } catch (error) {
      // So says a read-only connection too, which is no outage. A write of nothing tells which it is.
      if (codeOf(error) === SQLITE_IOERR) this.#database.exec('DELETE FROM alonce WHERE 0')
      throw error
    }
    this.#isLogRewritten = true
  }

  /** `BEGIN` would join the snapshot of a statement that the caller has not read to its end. */
  #refuseOpenStatement(): void {
    try {
      this.#database.exec('PRAGMA wal_checkpoint(NOOP)')
    } catch (error) {
      // Before SQLite 3.51 it is a real checkpoint, of attached files too, whose other errors are not ours.
      if (codeOf(error) === SQLITE_LOCKED) throw error
    }
  }

  /**
   * Our `ROLLBACK` would undo a statement of the caller's that still writes: beside one, SQLite refuses a savepoint. And in the caller's
   * transaction `BEGIN IMMEDIATE` would take the write lock before it fails, and leave it there: a plain `BEGIN` fails without.
   */
  #refuseToHarmCaller(): void {
    this.#database.exec('SAVEPOINT alonce; RELEASE alonce; BEGIN; COMMIT')
  }

  #look(get: SqliteStatement, key: string): Seen {
    const found = get.get(key) as Columns | undefined
    return { row: found && rowOf(found), now: exactly(this.#clock.wall()) }
  }

  /**
   * Always in a transaction of our own: in one that the caller has left open on this connection a read could be old, and a write could be
   * rolled back. SQLite refuses to begin a second one.
   */
  async #transaction<A>(begin: string, work: (statements: Statements) => A, isUpdate = false): Promise<A> {
    let isCommitting = false
    const waits = this.#vainWaits < MAX_VAIN_WAITS
    try {
      if (!waits || !this.#statements) this.#database.exec(`PRAGMA busy_timeout = ${waits ? BUSY_MS : 0}`)
      this.#statements ??= prepared(this.#database)
      // What has begun may try: SQLite refuses to write on a snapshot that is old.
      if (this.#isCallers && !isUpdate) this.#refuseOpenStatement()
      if (this.#isCallers && begin !== 'BEGIN') this.#refuseToHarmCaller()
      if (begin !== 'BEGIN') this.#rewriteLog()
      this.#database.exec(begin)
      if (begin !== 'BEGIN') this.#vainWaits = 0
      try {
        const answer = work(this.#statements)
        isCommitting = true
        this.#database.exec('COMMIT')
        return answer
      } catch (error) {
        rollBack(this.#database)
        throw error
      }
    } catch (error) {
      if (isBusy(error)) this.#vainWaits++
      throw failure(error, isCommitting)
    } finally {
      if (!waits) readable(() => this.#database.exec(`PRAGMA busy_timeout = ${BUSY_MS}`))
    }
  }
}

interface Statements {
  readonly get: SqliteStatement
  readonly put: SqliteStatement
  readonly purge: SqliteStatement
  readonly list: SqliteStatement
}

function prepared(database: SqliteDatabase): Statements {
  database.exec(SETUP)
  // A database of the caller's may have other ideas of a row.
  const prepare = (sql: string): SqliteStatement => {
    const statement = database.prepare(sql)
    statement.setReadBigInts?.(false)
    statement.setReturnArrays?.(false)
    return statement
  }
  return {
    get: prepare(`SELECT ${COLUMNS} FROM alonce WHERE key = ?`),
    put: prepare('INSERT OR REPLACE INTO alonce (key, version, body, purge_at) VALUES (?, ?, ?, ?)'),
    purge: prepare('DELETE FROM alonce WHERE key IN (SELECT key FROM alonce WHERE purge_at < ? LIMIT ?)'),
    list: prepare(`SELECT key, ${COLUMNS} FROM alonce WHERE key > ? AND substr(key, 1, length(?)) = ? ORDER BY key LIMIT ?`),
  }
}

const rowOf = ({ version, body, purgeAtMs }: Columns): Row => ({ version, body, purgeAtMs: purgeAtMs ?? undefined })

function opened({ path, database }: SqliteOptions): SqliteDatabase {
  if ((path === undefined) === (database === undefined)) throw configInvalid('path', 'or "database" must be given, and not both.')
  refuseMounted(path ?? readable(() => database?.location?.()))
  if (database !== undefined) {
    if (typeof database?.prepare === 'function' && typeof database.exec === 'function') return database
    throw configInvalid('database', 'must be a DatabaseSync of node:sqlite.')
  }
  if (typeof path !== 'string' || path === '') throw configInvalid('path', 'must be the name of a file.')
  const sqlite = process.getBuiltinModule('node:sqlite')
  if (!sqlite)
    throw configInvalid('path', `needs node:sqlite, which Node has from 22.13 on. This is Node ${process.versions.node}.`)
  try {
    return new sqlite.DatabaseSync(path) as SqliteDatabase
  } catch (error) {
    throw configInvalid(
      'path',
      `is ${path}: ${messageOf(error)}. Its folder must exist, and this process must be allowed to write there.`,
    )
  }
}

/** The log lies beside the file. Containers that share only the file would each have records of their own, and SQLite can't tell. */
function refuseMounted(path: string | null | undefined): void {
  const file = path && readable(() => realpathSync(path))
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

function rollBack(database: SqliteDatabase): void {
  try {
    database.exec('ROLLBACK')
  } catch {
    // SQLite has done it itself, as after a full disk.
  }
}

/** By SQLite's primary result code, https://www.sqlite.org/rescode.html. What is left may pass: a busy or full disk. */
const CODES: { readonly [result: number]: ErrorCode } = {
  3: 'STORE_DENIED',
  8: 'STORE_DENIED',
  11: 'STORE_SCHEMA',
  14: 'STORE_NOT_FOUND',
  26: 'STORE_SCHEMA',
}

function failure(cause: unknown, maybeApplied: boolean): AlonceError {
  const { errcode = 0, code: name } = cause as { readonly errcode?: number; readonly code?: string }
  const message = messageOf(cause)
  if (/in(side)? a transaction/.test(message) || codeOf(cause) === SQLITE_LOCKED)
    return transactionOpen(
      'database',
      'or a loop over iterate(), which may take the record back or hide it. Give the store a "path", or a DatabaseSync of its own.',
    )
  const isOtherTable = /no such column|no column named/.test(message)
  const code = name === 'ERR_INVALID_STATE' ? 'STORE_NOT_FOUND' : isOtherTable ? 'STORE_SCHEMA' : CODES[errcode & 0xff]
  return code ? new AlonceError(code, `SQLite: ${message}.`, { cause }) : unanswered('sqlite', cause, maybeApplied)
}

const SQLITE_BUSY = 5
const SQLITE_LOCKED = 6
const SQLITE_IOERR = 10
const codeOf = (cause: unknown): number => ((cause as { readonly errcode?: number })?.errcode ?? 0) & 0xff
const isBusy = (cause: unknown): boolean => codeOf(cause) === SQLITE_BUSY

const ifLocked =
  (key: string) =>
  (error: AlonceError): never => {
    throw isBusy(error.cause) ? refusedRow(key, error) : error
  }

const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error))
