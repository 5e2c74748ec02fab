import { configInvalid } from '../errors.ts'
import type { Command, ReplyTo, SendOptions, Share, Transitioned } from '../records/command.ts'
import type { AlonceRecord, RecordKey } from '../records/record.ts'
import type { ClockReading, Interval, Moment } from '../records/time.ts'
import type { Runtime } from '../runtime.ts'
import type { Transactions, Within } from './transaction.ts'

/**
 * The one idea: a record changes only by a pure transition, applied atomically by a store.
 *
 * A transition has no clock, no I/O and no randomness. It returns the very `record` that it was given when there is nothing to write.
 * All transitions are in `lib/records/lock-rules.ts` and `lib/records/operation-rules.ts`. They are the specification, and every store is tested
 * against them.
 */
export type Transition<R extends AlonceRecord = AlonceRecord, C extends Command = Command> = (
  record: R | undefined,
  command: C,
  moment: Moment,
) => Transitioned<R>

/**
 * A store takes a command to the record under its key, atomically and linearizably, and keeps the invariants V1-V7 of
 * `docs/reference/guarantees.md`. Locks, idempotency and middleware are written once, on top of this.
 */
export interface Store {
  /** For messages: `memory`, `dynamodb`. */
  readonly name: string
  readonly capabilities: Capabilities
  /** The clock, randomness and timers of everything that works with this store. */
  readonly runtime: Runtime
  /** Where records can take part in a transaction of the caller's own; `undefined`: this store can't. */
  readonly transactions?: Transactions | undefined
  /** The same where the caller opens the transaction: `transaction` is its client. @throws AlonceError `CONFIG_INVALID` if it is none */
  readonly within?: ((transaction: object) => Within) | undefined

  /**
   * Applies the command and says what came of it. Expected outcomes are replies.
   *
   * @throws AlonceError `STORE_UNAVAILABLE` (its `maybeApplied` says whether the command may have been applied all the
   * same), `STORE_NOT_FOUND`, `STORE_DENIED`, `STORE_SCHEMA`, `RECORD_UNREADABLE`.
   */
  execute<C extends Command>(command: C, options?: SendOptions): Promise<ReplyTo<C>>

  /** The record as it is now, by a linearizable read, its result included. */
  read(key: RecordKey, options?: SendOptions): Promise<AlonceRecord | undefined>

  /**
   * A waiter's pause between two reads, where the store can end it early: as soon as a write has made way for this waiter. It decides
   * nothing, and never rejects.
   */
  changed?(key: RecordKey, waiting: Waiting): Promise<void>

  /**
   * For a store that can be closed: asked before an operation begins. What it returns is called once, when the operation needs the store
   * no more. `within`: the operation in whose async context it was called, if any. A step or a lock may ask too, and leave at once, to learn
   * whether the store is closed.
   *
   * @throws AlonceError `STORE_UNAVAILABLE` once `close()` was called
   */
  admit?: ((within: 'running' | 'ended' | undefined) => (() => void) | undefined) | undefined

  /** The store's clock as this process knows it, without a request. `at`: a reading of our clocks. Default: read anew. */
  now(at?: ClockReading): Interval
}

export interface Waiting {
  /** The longest pause, in milliseconds. */
  readonly ms: number
  readonly signal?: AbortSignal | undefined
  /** For a lock: as in the acquire. */
  readonly owner?: string | undefined
  readonly share?: Share | undefined
}

/** What a store can do, as data: nothing here is found out by a surprise at run time. */
export interface Capabilities {
  /** Leases below this are refused with `CONFIG_INVALID`. Milliseconds. */
  readonly minLeaseMs: number
  /** The largest encoded result, in bytes. */
  readonly maxResultBytes: number
  /** A longer `retainMs` is refused with `CONFIG_INVALID`. Milliseconds. Default: no limit of the store's. */
  readonly maxRetainMs?: number | undefined
}

export function storeOption(store: Store | undefined): Store {
  // npm only warns of an older Node, which would fail after it has taken a record.
  if (!Map.prototype.getOrInsert || !Promise.withResolvers)
    throw configInvalid('store', 'needs Node 26 or later, with its own Map and Promise.')
  if (store && [store.execute, store.read, store.now].every((method) => typeof method === 'function')) return store
  throw configInvalid('store', 'must be a store, such as memoryStore() or dynamodbStore({ … }).')
}
