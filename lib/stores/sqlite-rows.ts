import { closeSync, fsyncSync, openSync } from 'node:fs'
import { readable } from '../check.ts'
import { AlonceError, type ErrorCode } from '../errors.ts'
import { exactly } from '../records/time.ts'
import { type Clock, systemClock, systemDefer } from '../runtime.ts'
import {
  type GuardKey,
  LARGE_BODY,
  type ListedRows,
  type ListRows,
  type NextRow,
  type Row,
  type Rows,
  refusedRow,
  type Seen,
  type Swapped,
  unanswered,
} from './rows/rows.ts'

/** What we need of `node:sqlite`'s `DatabaseSync`. */
export interface SqliteDatabase {
  exec(sql: string): unknown
  prepare(sql: string): SqliteStatement
  close(): void
}

interface SqliteStatement {
  get(...values: unknown[]): unknown
  all(...values: unknown[]): unknown[]
  run(...values: unknown[]): { readonly changes: number | bigint }
}

/** Waiting for another process stops this one, so it is short: the row store tries again. */
const BUSY_MS = 250
/** How long single writes may take in one turn of the event loop. */
const SINGLE_WRITES_MS = 200
/** A commit must fit into the log as a whole, and then into the file too. */
const MAX_GROUP_CHARS = 1_000_000
/** The smallest write may change a page of the table, and one of each index. */
const PAGES_CHARS = 3 * 4096
/** After so many in a row the other may stand still. More would keep this process from hearing the other members of a quorum. */
const MAX_VAIN_WAITS = 12
/** After a checkpoint that finds no room either: each stops the process. After any other, a rest would starve results. */
const CHECKPOINT_REST_MS = 1000
/** Longer than the pause between two tries of a result. */
const CLAIM_TO_ROOM_MS = 2500

// With `synchronous = NORMAL`, or on macOS without `fullfsync`, a power cut could take back the last commits: a lock would be granted twice.
// EXTRA costs more than FULL only where SQLite silently keeps its rollback journal, whose deletion is the commit.
// The log is cut back to its usual size after a whole checkpoint. Without room for one, it keeps that of the largest result.
const SETUP = `PRAGMA journal_mode = WAL; PRAGMA synchronous = EXTRA; PRAGMA fullfsync = ON; PRAGMA journal_size_limit = 4194304;
CREATE TABLE IF NOT EXISTS alonce (key TEXT PRIMARY KEY NOT NULL, version INTEGER NOT NULL, body TEXT NOT NULL, purge_at INTEGER);
CREATE INDEX IF NOT EXISTS alonce_purge_at ON alonce (purge_at)`

const COLUMNS = 'version, body, purge_at AS purgeAtMs'

interface Columns {
  readonly version: number
  readonly body: string
  readonly purgeAtMs: number | null
}

interface Write {
  readonly key: string
  readonly version: number | undefined
  readonly next: NextRow
  resolve(answer: Swapped): void
  reject(error: AlonceError): void
}

/** The connection must be its own: on a shared one, our transactions and the caller's would join, and take each other's writes back. */
export class FileRows implements Rows {
  readonly name = 'sqlite'
  readonly isSynchronous = true
  readonly #database: SqliteDatabase
  readonly #clock: Clock
  /** The records of begun work that have found no room. One miss claims none: as a rule, the checkpoint after it makes enough. */
  readonly #cramped = new Map<string, { readonly triedAtMs: number; readonly isRepeated: boolean }>()
  readonly #waiting: Write[] = []
  /** On writes. `undefined`: there was none in this turn of the event loop. */
  #spentInTurnMs: number | undefined
  #statements: Statements | undefined
  #isClosed = false
  #isLogRewritten = false
  #isLogSynced = false
  #checkpointsFromMs = Number.NEGATIVE_INFINITY
  /** Since the last write. */
  #vainWaits = 0
  #dataVersion: unknown

  constructor(database: SqliteDatabase, clock: Clock = systemClock) {
    this.#database = database
    this.#clock = clock
  }

  get followsCaller(): boolean {
    return false
  }

  async load(key: string, guard?: GuardKey): Promise<Seen> {
    try {
      return this.#transaction('BEGIN', ({ get }) => this.#look(get, key, guard))
    } catch (error) {
      throw ofRow(key, error as AlonceError)
    }
  }

  /**
   * Writes at once while it can: code that blocks, or a kill, may come before the next turn of the event loop. But each commit waits for the
   * disk and for other processes, and a burst would stop this one for longer than a lease. So the rest goes in the next turn, together.
   */
  swap(key: string, version: number | undefined, next: NextRow): Promise<Swapped> {
    const { promise, resolve, reject } = Promise.withResolvers<Swapped>()
    this.#waiting.push({ key, version, next, resolve, reject })
    if ((this.#spentInTurnMs ?? 0) < SINGLE_WRITES_MS) this.#writeInTurn()
    return promise
  }

  #writeInTurn(): void {
    if (this.#spentInTurnMs === undefined)
      systemDefer(() => {
        this.#spentInTurnMs = undefined
        if (this.#waiting.length > 0) this.#writeInTurn()
      })
    const sinceMs = this.#clock.monotonic()
    this.#writeWaiting()
    this.#spentInTurnMs = (this.#spentInTurnMs ?? 0) + this.#clock.monotonic() - sinceMs
  }

  /** What may find no room goes alone: the others would fail with it. */
  #writeWaiting(): void {
    let chars = 0
    const groups = Map.groupBy(this.#waiting.splice(0), (write) => {
      if (write.next.body.length > LARGE_BODY || this.#cramped.get(write.key)?.isRepeated) return write
      chars += write.next.body.length + PAGES_CHARS
      return Math.floor(chars / MAX_GROUP_CHARS)
    })
    for (const group of groups.values()) this.#commit(group)
  }

  /** Nobody gets an answer before the commit: a refusal may show a row that an earlier one of these has written. */
  #commit(writes: readonly Write[]): void {
    try {
      const answers = this.#transaction('BEGIN IMMEDIATE', (statements) => writes.map((write) => this.#put(statements, write)))
      for (const [at, { key, next, resolve }] of writes.entries()) {
        if (next.isBegun) this.#cramped.delete(key)
        resolve(answers[at] as Swapped)
      }
    } catch (thrown) {
      const error = thrown as AlonceError
      const mayBeOfOne = writes.length > 1 && !error.maybeApplied && !isBusy(error.cause)
      for (const write of writes) {
        if (mayBeOfOne) this.#commit([write])
        else this.#fail(write, error)
      }
    }
  }

  #put({ get, put }: Statements, { key, version, next }: Write): Swapped {
    const seen = this.#look(get, key, next.guard)
    const isAllowed = seen.guardBody === next.guard?.body && seen.now.latest <= next.untilMs
    if (!isAllowed || seen.row?.version !== version) return { ...seen, applied: false }
    if (!next.isBegun && this.#isRoomClaimed()) throw ROOM_CLAIMED
    put.run(key, next.version, next.body, next.purgeAtMs ?? null)
    return { ...seen, row: next, applied: true }
  }

  #fail({ key, next, reject }: Write, error: AlonceError): void {
    const isRepeated = next.isBegun === true && this.#cramped.delete(key)
    if (next.isBegun && NO_ROOM.includes(codeOf(error.cause)))
      this.#cramped.set(key, { triedAtMs: this.#clock.monotonic(), isRepeated })
    reject(ofRow(key, error))
  }

  /** On a nearly full disk, new work would take each bit of room that a checkpoint frees, and results would never get in. */
  #isRoomClaimed(): boolean {
    for (const [key, { triedAtMs, isRepeated }] of this.#cramped) {
      if (this.#clock.monotonic() - triedAtMs >= CLAIM_TO_ROOM_MS) this.#cramped.delete(key)
      else if (isRepeated) return true
    }
    return false
  }

  async purge(most: number): Promise<number> {
    return this.#transaction('BEGIN IMMEDIATE', ({ purge }) => Number(purge.run(this.#clock.wall(), most).changes))
  }

  /** By key: that order lasts. */
  async list({ prefix, from = '', most }: ListRows): Promise<ListedRows> {
    return this.#transaction('BEGIN', ({ list }) => {
      const found = list.all(from, prefix, prefix, most) as (Columns & { readonly key: string })[]
      const rows = found.map((row) => ({ key: row.key, ...rowOf(row) }))
      const next = rows.length < most ? undefined : rows.at(-1)?.key
      return { rows, scanned: rows.length, next, now: exactly(this.#clock.wall()) }
    })
  }

  close(): void {
    this.#writeWaiting()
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
      const { busy } = Object(this.#database.prepare('PRAGMA wal_checkpoint(TRUNCATE)').get())
      // A reader, or another's checkpoint, may have kept this one from syncing anything.
      this.#isLogSynced ||= !busy
    } catch (error) {
      // So says a read-only file too, which is no outage. A write of nothing tells which it is.
      if (codeOf(error) === SQLITE_IOERR) this.#database.exec('DELETE FROM alonce WHERE 0')
      throw error
    }
    this.#isLogRewritten = true
  }

  /**
   * A replay acknowledges what it has read, and a writer may have been killed before its fsync. Not by a checkpoint: on a full disk that
   * takes the room of running work. SQLite has no locks on this file, which closing it would end.
   */
  #syncLog(): void {
    if (this.#isLogSynced) return
    const { file } = this.#database.prepare('PRAGMA database_list').get() as { readonly file: string }
    try {
      if (file) syncFile(`${file}-wal`)
    } catch (error) {
      const { code } = Object(error)
      if (code === 'ERR_ACCESS_DENIED') this.#syncByCommit()
      else if (code !== 'ENOENT') throw error
    }
    this.#isLogSynced = true
  }

  /** Node's permissions forbid every fsync but SQLite's own. */
  #syncByCommit(): void {
    try {
      this.#database.exec(`BEGIN IMMEDIATE; REPLACE INTO alonce VALUES ('', 0, '', 0); DELETE FROM alonce WHERE key = ''; COMMIT`)
    } catch (error) {
      rollBack(this.#database)
      throw error
    }
  }

  /** SQLite makes a checkpoint only after a commit: a log that has no room for one would stay full. */
  #makeRoom(): void {
    if (this.#clock.monotonic() < this.#checkpointsFromMs) return
    try {
      this.#database.exec('PRAGMA wal_checkpoint(PASSIVE)')
    } catch {
      this.#checkpointsFromMs = this.#clock.monotonic() + CHECKPOINT_REST_MS
    }
  }

  #look(get: SqliteStatement, key: string, guard: GuardKey | undefined): Seen {
    const found = get.get(key) as Columns | undefined
    const seen = { row: found && rowOf(found), now: exactly(this.#clock.wall()) }
    return guard ? { ...seen, guardBody: (get.get(guard.key) as Columns | undefined)?.body ?? '' } : seen
  }

  /** Since this was last asked. One who keeps writing must be waited for: a single try hardly ever hits a gap. */
  #haveOthersWritten(): boolean {
    const before = this.#dataVersion
    this.#dataVersion = readable(() => Object(this.#database.prepare('PRAGMA data_version').get()).data_version) ?? before
    return before !== undefined && before !== this.#dataVersion
  }

  #transaction<A>(begin: string, work: (statements: Statements) => A): A {
    let isCommitting = false
    const waits = this.#vainWaits < MAX_VAIN_WAITS
    try {
      if (!waits || !this.#statements) this.#database.exec(`PRAGMA busy_timeout = ${waits ? BUSY_MS : 0}`)
      this.#statements ??= prepared(this.#database)
      if (begin !== 'BEGIN') this.#rewriteLog()
      this.#syncLog()
      this.#database.exec(begin)
      if (begin !== 'BEGIN') [this.#vainWaits, this.#dataVersion] = [0, undefined]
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
      if (isBusy(error)) this.#vainWaits = !waits && this.#haveOthersWritten() ? 0 : this.#vainWaits + 1
      if (NO_ROOM.includes(codeOf(error))) this.#makeRoom()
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
  return {
    get: database.prepare(`SELECT ${COLUMNS} FROM alonce WHERE key = ?`),
    put: database.prepare('INSERT OR REPLACE INTO alonce (key, version, body, purge_at) VALUES (?, ?, ?, ?)'),
    purge: database.prepare('DELETE FROM alonce WHERE key IN (SELECT key FROM alonce WHERE purge_at < ? LIMIT ?)'),
    list: database.prepare(
      `SELECT key, ${COLUMNS} FROM alonce WHERE key > ? AND substr(key, 1, length(?)) = ? ORDER BY key LIMIT ?`,
    ),
  }
}

const rowOf = ({ version, body, purgeAtMs }: Columns): Row => ({ version, body, purgeAtMs: purgeAtMs ?? undefined })

/** Windows syncs only what is open for writing. */
function syncFile(path: string): void {
  const file = openSync(path, process.platform === 'win32' ? 'r+' : 'r')
  try {
    fsyncSync(file)
  } finally {
    closeSync(file)
  }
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
  const { code: name } = cause as { readonly code?: string }
  const message = messageOf(cause)
  const isOtherTable = /no such column|no column named/.test(message)
  const isGone = name === 'ERR_INVALID_STATE' || /no such table/.test(message)
  const code = isGone ? 'STORE_NOT_FOUND' : isOtherTable ? 'STORE_SCHEMA' : CODES[codeOf(cause)]
  return code ? new AlonceError(code, `SQLite: ${message}.`, { cause }) : unanswered('sqlite', cause, maybeApplied)
}

const SQLITE_BUSY = 5
const SQLITE_IOERR = 10
const SQLITE_FULL = 13
/** The first is that of a quota, or of a limit on a file's size. */
const NO_ROOM = [SQLITE_IOERR, SQLITE_FULL]
const ROOM_CLAIMED = new Error('The disk is nearly full, and work that has begun goes first')
const codeOf = (cause: unknown): number => ((cause as { readonly errcode?: number })?.errcode ?? 0) & 0xff
const isBusy = (cause: unknown): boolean => codeOf(cause) === SQLITE_BUSY

const ofRow = (key: string, error: AlonceError): AlonceError =>
  isBusy(error.cause) || error.cause === ROOM_CLAIMED ? refusedRow(key, error) : error

export const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error))

/** SQLite takes a URI too: https://www.sqlite.org/uri.html. Of an empty name it makes a private, temporary database. */
export function nameIn(path: string): string {
  const inUri = /^file:(?:\/\/[^/]*)?([^?#]*)/.exec(path)?.[1]
  return inUri === undefined ? path : (readable(() => decodeURIComponent(inUri)) ?? inUri)
}
