import { AlonceError } from '../../errors.ts'
import type { Interval } from '../../records/time.ts'

/**
 * The one thing that a database must be able to do to carry Alonce: keep one row for each key, and change it only if it is still the
 * one that was read. `rowStore(rows)` makes a `Store` of it, and `quorumStore` joins several.
 *
 * Both calls are linearizable, and show no write that a crash or a failover can take back. They throw AlonceError `STORE_UNAVAILABLE` (its
 * `maybeApplied` says whether the swap may have been applied all the same; by default it may), `STORE_NOT_FOUND`, `STORE_DENIED` or
 * `STORE_SCHEMA`. The store stops waiting by itself, but only they can give up a connection that does not answer.
 */
export interface Rows {
  /** For messages: `postgres`, `redis`. */
  readonly name: string
  /** The longest body that a row can have, in bytes. Default: whatever a record may need, about 12 MB. */
  readonly maxBodyBytes?: number | undefined
  /** The largest result, in bytes, if it must be smaller than a row allows. Default: what fits, up to 6 MiB. */
  readonly maxResultBytes?: number | undefined
  /** The longest `retainMs` that the rows can keep to, in milliseconds. They must refuse a swap that they can't keep. Default: any. */
  readonly maxRetainMs?: number | undefined
  /** The pool or connection in which its requests wait. Stores with the same one share its limits. Default: one of its own. */
  readonly queue?: object | undefined
  /**
   * The client may choose its database by who calls it: what one caller has seen then says nothing to another. `false` saves a request
   * for each lock; if that is wrong, a lock gets two holders. Default: `true`. Ours have it as a getter, which a spread leaves
   * behind: the wrapper may choose keys by its caller.
   */
  readonly followsCaller?: boolean | undefined
  /** It answers without a turn of the event loop. The store then adds one: in a loop of calls, no lease would be renewed. */
  readonly isSynchronous?: boolean | undefined
  /** Names the server that has this key, if each has connections of its own: one that hangs then holds up no other. Must not throw. */
  shardOf?(key: string): string | undefined
  load(key: string, guard?: GuardKey): Promise<Seen>
  /**
   * Writes `next` if the row still has this version (`undefined`: if there is no row), and the database's own clock is not past its
   * `untilMs`. Clients keep requests while the database is away, and send them when nobody waits for them any more. A row that somebody's
   * open transaction has locked may be refused as it is: the caller tries again later.
   */
  swap(key: string, version: number | undefined, next: NextRow): Promise<Swapped>
  /** A quorum doubts that this is its member: new connections may lead to the right one. Called often, and must not throw. */
  reconnect?(): void
  /** Tells when the database has answered a part of a request. What times out then, or during the `rest`, has met no outage. */
  watch?(watcher: Watcher): void
  /**
   * Deletes at most so many rows whose time has come, and says how many. The deletion itself must check the time: a swap may have revived
   * the row. Left out where the database does that by itself.
   */
  purge?(most: number): Promise<number>
  /**
   * The same rows in a transaction that the caller has opened; `client` runs its statements. Left out where there are none.
   *
   * @throws AlonceError `CONFIG_INVALID` for what is no client
   */
  within?(client: object): RowsWithin
  /** All rows, page by page, in any order, each at least once: for `alonce ls`. `admitMembers` loses what it leaves out. */
  list?(query: ListRows): Promise<ListedRows>
}

export type Watcher = (rest?: Promise<unknown>) => void

/** A longer body may take a while. The database says that there is one before it sends it. */
export const LARGE_BODY = 65_536
/** The slowest line that large results are sent over: 4 Mbit/s. */
export const MIN_CHARS_PER_MS = 500

export interface Row {
  /** Rises with every write of the key, and begins at the time in milliseconds: so it also rises across a purge. */
  readonly version: number
  /** Text. */
  readonly body: string
  /** Epoch milliseconds after which the database may delete the row; `undefined`: never. */
  readonly purgeAtMs: number | undefined
}

export interface NextRow extends Row {
  /** Whole epoch milliseconds. Not a part of what is kept. */
  readonly untilMs: number
  /** It is of work that has begun, such as a result or a renewal: a database that is short of room should take it before others. */
  readonly isBegun?: boolean | undefined
  /** Only for rows whose `load` has told one. */
  readonly guard?: Guard | undefined
}

/**
 * Another row, by which a quorum tells a member from a database that has lost its data. Rows may ignore it. Otherwise they read it in the
 * same atomic step as the key, and tell its `guardBody`.
 */
export interface GuardKey {
  readonly key: string
}

export interface Guard extends GuardKey {
  /** Unless the row has this body, the swap is refused. Never empty. */
  readonly body: string
}

export interface Seen {
  /** What is there now: after a refused swap the row that was in the way, never an older one. */
  readonly row: Row | undefined
  /** The database's own clock, in epoch milliseconds, at some time during the call. With shards, it holds the clocks of all. */
  readonly now: Interval
  /** Empty if the guard's row is not there. `undefined`: there was no look for one. */
  readonly guardBody?: string | undefined
}

export interface Swapped extends Seen {
  /** `unknown`: an earlier sending of this swap may have been applied, and the row has changed since. */
  readonly applied: boolean | 'unknown'
}

/** What it throws is what the client has thrown: the caller's own retries must know it. Only `ending` throws as `Rows` do. */
export interface RowsWithin {
  /** Notes which transaction is open: `lock` then refuses another one, with `CONFIG_INVALID`. */
  pin(): Promise<void>
  /**
   * Locks the row until the transaction ends: `share` against all writers, `write` for a write of our own. `undefined`: there is none.
   *
   * @throws AlonceError `CONFIG_INVALID` when the transaction may be too old to see it, and can't be committed any more
   */
  lock(key: string, mode: 'share' | 'write'): Promise<Seen | undefined>
  /** Writes the row that `lock` has locked. @throws AlonceError `CONFIG_INVALID` when no transaction is open */
  write(key: string, next: Row): Promise<void>
  /** Lets a statement fail, with these words, so that the transaction can't be committed: not even from outside of a savepoint. */
  spoil(reason: string): Promise<void>
  /**
   * Asked outside of the transaction. `unrecorded`: only the savepoint in which `write` was called is rolled back, and the rest
   * has ended. `ended`: it is
   * committed, or a crash has lost it.
   */
  ending(): Promise<{ readonly state: 'open' | 'ended' | 'aborted' | 'unrecorded'; readonly now: Interval }>
}

export interface ListRows {
  /** What the keys begin with. */
  readonly prefix: string
  /** `next` of the page before. Default: from the beginning. */
  readonly from: string | undefined
  /** About how many rows to read. */
  readonly most: number
}

export interface ListedRows {
  readonly rows: readonly (Row & { readonly key: string })[]
  /** Rows read, with those that did not match. */
  readonly scanned: number
  /** Where the next page begins; `undefined`: this is the last one. */
  readonly next: string | undefined
  readonly now: Interval
  /** Other servers may have rows that this list leaves out. It is enough to say so on the first page and the last. Default: `false`. */
  readonly isPartial?: boolean | undefined
}

/**
 * No swap may be on its way for longer. A row lives for a day at least after its last lease and result have ended, so the row that a late
 * insert meets is not yet purged, or the insert is too old: it can't bring back a smaller fence.
 */
export const MAX_LATE_MS = 3_600_000

/** For adapters. `maybeApplied`: whether the swap may have been applied. */
export const unanswered = (name: string, cause: unknown, maybeApplied: boolean): AlonceError =>
  new AlonceError('STORE_UNAVAILABLE', `${name} did not serve the request. Try again later.`, { cause, maybeApplied })

/** The key says that this is no outage. */
export const refusedRow = (key: string, { message, cause, maybeApplied }: AlonceError): AlonceError =>
  new AlonceError('STORE_UNAVAILABLE', message, { key, cause, maybeApplied })

/** The caller has a transaction open on the store's connection. A mistake, but one that passes: a completion must be sent again. */
export const transactionOpen = (option: string, problem: string): AlonceError =>
  new AlonceError('CONFIG_INVALID', `Option "${option}" has a transaction open, ${problem}`, { option, retryAfterMs: 100 })

/** Redis repeats the arguments of a command that it does not know, which may be the password. */
export const withoutArguments = (message: string): string => message.replace(/, with args beginning with.*/s, '')
