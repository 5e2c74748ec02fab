import type { ErrorCode } from '../errors.ts'
import type { AlonceRecord, RecordKey } from '../records/record.ts'
import type { Interval } from '../records/time.ts'
import type { AdmitOptions, Admitted } from '../stores/quorum/admit.ts'
import type { Store } from '../stores/store.ts'

/** What the command line needs of a kind of store, besides the store itself. */
export interface Backend {
  readonly store: Store
  /** For messages: `table "alonce", namespace "default"`. */
  readonly description: string
  /** The store's time falls behind the calendar, so people are shown durations and no dates. */
  readonly hasOwnTime?: boolean | undefined
  /** Reads a record without its result, which may be large or damaged. The read is linearizable. */
  read(key: RecordKey): Promise<AlonceRecord | undefined>
  /** What the store does for a command. Its errors name the library's options; these say what an operator can do. */
  explained<T>(work: Promise<T>): Promise<T>
  /** The store's time, from the latest answer to `read` or `list`. */
  now(): Interval
  /** Reads all records, page by page, in no order. */
  list(query: ListQuery): AsyncIterable<ListPage>
  /** Raises all fences above every one that was ever granted, page by page. */
  raiseFences(): AsyncIterable<RaisedFences>
  /** Tells the operator how far `raiseFences` reaches, where a database can hold several stores. */
  readonly reach?: string | undefined
  /** Gives their votes back to members that have lost their data. Left out where the store is no quorum. */
  admit?(options: Pick<AdmitOptions, 'pageRows' | 'onProgress'>): Promise<Admitted>
  /** Looks for problems, and changes nothing. */
  diagnose(): Promise<readonly Finding[]>
  /** Makes the table, if there is none. Left out where the store needs none, or makes it itself. */
  createTable?(): Promise<CreatedTable>
  /** The statements that make the table, for a migration. */
  readonly migration?: string | undefined
  /** Deletes at most so many records whose time has come, and says how many. Left out where the database does that by itself. */
  readonly purge?: ((most: number) => Promise<number>) | undefined
  close?(): Promise<void>
}

export interface CreatedTable {
  readonly table: string
  /** `false`: it was there, and was not changed. */
  readonly created: boolean
}

export interface RaisedFences {
  /** Records of this page whose fence was lower. */
  readonly raised: number
  readonly fence: number
}

export interface ListQuery {
  /** `lock/`, `once/charge/`, or empty for all keys. */
  readonly prefix: string
  /** Whether to include completed operations. Most records are completed. */
  readonly completed: boolean
  /** A position from an earlier list. */
  readonly from: string | undefined
  /** Maximum number of items to read. */
  readonly scanLimit: number
}

export interface ListPage {
  readonly entries: readonly ListEntry[]
  /** Items read, including those that did not match. They determine the cost. */
  readonly scanned: number
  /** What DynamoDB charges for them. */
  readonly readUnits?: number | undefined
  /** The position of the next page. `undefined`: this is the last one. */
  readonly next: string | undefined
}

export interface ListEntry {
  readonly key: RecordKey
  /** An error code if the record can't be read. */
  readonly record: AlonceRecord | ErrorCode
  /** The position after this entry. `undefined`: the list has to go on to the page's end. */
  readonly position?: string | undefined
}

export type Severity = 'ok' | 'note' | 'warning' | 'error'

/** A result of `alonce doctor`. */
export interface Finding {
  /** A stable name for programs: `table.ttl`. */
  readonly check: string
  readonly severity: Severity
  readonly found: string
  readonly remedy?: string | undefined
}
