import { AsyncLocalStorage } from 'node:async_hooks'
import { AlonceError, configInvalid } from '../errors.ts'
import { innermost, isOver, keepOpen, type LeaseSignal, outwards, type Run, resultOf, trimmed } from '../lease/ended.ts'
import type { InProgress } from '../records/command.ts'
import { escapePart } from '../records/key.ts'
import type { Fence, RecordKey } from '../records/record.ts'
import type { TransactItem } from '../stores/transaction.ts'
import { downstreamKeyOf } from './key.ts'
import type { Plan } from './options.ts'

/** The running attempt, as the code inside it sees it. */
export interface Operation {
  /** The record's key: the operation's name, and a hash of scope and key. */
  readonly key: string
  /** Rises with each attempt. 0 when the run is unprotected: a resource that checks fences refuses it. */
  readonly fence: Fence
  /** 1 at the first beginning of this payload. */
  readonly attempt: number
  /**
   * Aborts when the claim is lost or about to end, and when the attempt has ended: its reason says which. Stop by throwing:
   * a function or a step that returns counts as done. It does not abort after a stream or a `Response` was returned, nor ever in
   * an unprotected run.
   */
  readonly signal: LeaseSignal
  /** False when it runs without a record (`run-unprotected`). `transact` then throws `STORE_UNAVAILABLE`, also where only the key is missing. */
  readonly isProtected: boolean
  /**
   * The idempotency key for another system, such as a payment provider: the same for every attempt, after a failure and a
   * takeover too. 43 characters of base64url. Each effect needs a name of its own.
   */
  downstreamKey(name: string): string
  /**
   * Makes the lease last at least `ms` (0 to a day) from now, as far as `timeoutMs` and the invocation go. Locks and other
   * operations, around it or within it, keep their own leases: for work that blocks, raise their `leaseMs`. A lease renews itself, and needs
   * no heartbeat: in a timer without a `catch`, an outage would end the process.
   *
   * @throws LeaseEndedError when the attempt has ended or lost its record; AlonceError `STORE_UNAVAILABLE`, and at once, not
   * by its promise, `CONFIG_INVALID` for another `ms`
   */
  extend(ms: number): Promise<void>
  /**
   * A recovery point: runs `fn` and keeps its value under `name`, so that a later attempt at the same payload, after a crash or a
   * failure, gets the value and does not run it. **Return plain JSON:** a later attempt gets the value as the codec reads it,
   * whatever its type says, and would make other names and decisions of a `Date`, a `Buffer` or an instance.
   * What `fn` throws comes out, and is not kept. A value that can't be kept (larger
   * than 256 KiB, not serializable, the store is away) is reported by the event `checkpoint-failed`: `fn` has run, so its value is
   * returned, unless the attempt has ended while it waited for the store. For one that is too large or not serializable a
   * later attempt gets `RECORD_UNREADABLE` (`onUnstorable`).
   * At most 32 for an operation. An attempt that fails waits for those under way, and so does a lock within it; one that returns aborts them. A step holds its
   * whole database transaction: a rollback does not take a checkpoint back.
   *
   * @throws LeaseEndedError for a new step, when the attempt has ended or lost its record; AlonceError
   * `CONFIG_INVALID` for the name or for too many, `HELD_BY_CALLER` within itself, `RECORD_UNREADABLE`
   */
  checkpoint<T>(name: string, fn: () => T): Promise<Awaited<T>>
  /**
   * Writes `items` and completes the operation with `result`, in one DynamoDB transaction: both or neither, and neither when
   * another attempt owns the operation now. Resolves to `result`, which is what the caller gets, whatever the function returns
   * afterwards; what it throws afterwards changes nothing in the record, and reaches the caller: if `onError` would store it, as the
   * `cause` of `OUTCOME_UNCERTAIN`, with a process warning.
   *
   * @param items as for lib-dynamodb's `TransactWriteCommand`; at most 99, and 4 MB
   * @param result what callers get. It is no write: an item, or a list that begins with one, is refused
   * @throws TransactionRefusedError when an item's condition does not hold: nothing was written, the operation goes on;
   * LeaseEndedError when the attempt has ended or lost its record; AlonceError `CONFIG_INVALID`, `RESULT_TOO_LARGE`,
   * `RESULT_NOT_SERIALIZABLE`, `STORE_UNAVAILABLE` (its `maybeApplied` tells whether the operation goes on)
   */
  transact<R>(items: readonly TransactItem[], result: R): Promise<R>
  /**
   * Completes the operation with `result` in a transaction that you have opened in the store's own PostgreSQL: committed or rolled back
   * with all that you write there. `within` is its client. Call it last, and commit before the function returns. Return what it returns:
   * the caller gets `result` if it is seen to be committed, and else what the function returns.
   * After a rollback the operation goes on: try the whole transaction again, or throw. Not in a
   * savepoint: if only that is rolled back, the rest is committed without the completion.
   *
   * @throws LeaseEndedError when another attempt owns the operation now, AlonceError `LEASE_ENDED` when an earlier transaction has
   * completed it: the transaction can't be committed then. AlonceError `CONFIG_INVALID`, `RESULT_TOO_LARGE`, `RESULT_NOT_SERIALIZABLE`;
   * and what the client throws, as it is
   *
   * @example
   * await sql.begin(async (transaction) => {
   *   await transaction`insert into charges ${transaction(charge)}`
   *   await operation.complete(charge, { within: transaction })
   * })
   */
  complete<R>(result: R, options: { readonly within: object }): Promise<R>
}

/** As Alonce sees it. */
export interface OwnedOperation extends Operation {
  /** Of the record, which is the same by whatever store object it is asked for. None when the run is unprotected. */
  readonly owner?: string | undefined
}

/** A running operation, and the one whose code has called it. */
interface Running extends Run {
  readonly operation: OwnedOperation
  outer: Running | undefined
}

/** Registered, so that two copies of this package in one process see the same operations. */
const RUNNING = Symbol.for('alonce.operations')

function running(): AsyncLocalStorage<Running> {
  const registry = globalThis as { [RUNNING]?: AsyncLocalStorage<Running> }
  registry[RUNNING] ??= new AsyncLocalStorage()
  return registry[RUNNING]
}

/**
 * The operation that the calling code runs in. Call it first in the function that you make idempotent, and keep the handle: a queue, a
 * limiter, a callback of a pool or of another lock library, or a promise of Bluebird may run code in the context of another call,
 * where it would find that one's downstream keys.
 *
 * @throws AlonceError `CONFIG_INVALID` when there is none, or its function has ended; not if that has returned a `Response` or a
 * stream, whose code may still need it
 */
export function currentOperation(): Operation {
  const current = running().getStore()
  if (current && !isOver(current)) return current.operation
  throw new AlonceError(
    'CONFIG_INVALID',
    'There is no current operation, or it has ended: call this within an idempotent function, and before you queue work. Under the middleware idempotent() use context.alonce.operation.',
  )
}

/** For a hook that judges the function, and must not take an operation around the call for its own. */
export function askWithin<T>(operation: Operation, ask: () => T): T {
  const run: Running = { operation, busy: 1, outer: running().getStore() }
  try {
    return running().run(run, ask)
  } finally {
    run.busy--
  }
}

export function runWithin<R>(operation: Operation, body: () => R): Promise<Awaited<R>> {
  const run: Running = { operation, busy: 0, outer: trimmed(running().getStore()) }
  return keepOpen(run, () => running().run(run, () => resultOf(body)))
}

/**
 * A step may outlive the function that has begun it, as in a `Promise.all`, and still has to find the same operation: that of `owner`,
 * or one within it. It may even begin in the moment after its function's failure. Any other run is an earlier job of a queue.
 */
export function keepOpenForStep(owner: string, ended: Promise<unknown>): void {
  const runs = outwards(innermost('operations'))
  const own = runs.findIndex((run) => run.operation?.owner === owner)
  for (const run of runs.slice(0, own + 1)) if (run === runs[own] || !isOver(run)) void keepOpen(run, () => ended)
}

/** A middleware can't run the handler within its operation: it puts the handle into the context. */
export const exposedIn = (
  context: { readonly alonce?: { readonly operation?: OwnedOperation } } | undefined,
): OwnedOperation | undefined => context?.alonce?.operation

/**
 * An operation that waits for the attempt that has called it would wait for itself.
 *
 * @throws AlonceError `HELD_BY_CALLER`
 */
export function refuseOwnAttempt(
  key: RecordKey,
  { owner, fence }: Pick<InProgress, 'owner' | 'fence'>,
  exposed: OwnedOperation | undefined,
): void {
  const isOwn = (operation: OwnedOperation | undefined): boolean => owner !== undefined && operation?.owner === owner
  if (!outwards(innermost('operations')).some((run) => isOwn((run as Running).operation)) && !isOwn(exposed)) return
  const message =
    'This operation is called by its own code, and would wait for itself. Wrap it once, or give the inner one another "operation".'
  throw new AlonceError('HELD_BY_CALLER', message, { key, fence })
}

/**
 * The handle of a run without a record. With a known key, downstream keys are those of a first attempt: the other system still
 * recognises a duplicate. Without one they are new each time.
 */
export function unprotectedHandle(plan: Plan, key: RecordKey | undefined): Operation {
  const record = key ?? (`once/${escapePart(plan.operation)}/?${plan.store.runtime.random.id()}` as RecordKey)
  const refuse = async (): Promise<never> => {
    throw new AlonceError('STORE_UNAVAILABLE', 'This run is unprotected: it has no record that could be changed.', {
      key: record,
    })
  }
  return {
    key: record,
    fence: 0 as Fence,
    attempt: 1,
    signal: new AbortController().signal as LeaseSignal,
    isProtected: false,
    downstreamKey: downstreamKeys(record, 0),
    extend: async () => undefined,
    checkpoint: (_name, fn) => resultOf(fn),
    transact: refuse,
    complete: async (result) => result,
  }
}

/** See `Operation.downstreamKey`. */
export function downstreamKeys(record: RecordKey, epoch: number): Operation['downstreamKey'] {
  const downstreamKey = (name: string, ...more: unknown[]): string => {
    // `names.map(downstreamKey)` passes an index and the list.
    if (more.length > 0 && Object(more[1])[more[0] as number] !== name)
      throw configInvalid('downstreamKey', 'takes one name: join its parts.')
    return downstreamKeyOf({ record, epoch, name: checkedName(name) })
  }
  return Object.defineProperties(downstreamKey, UNCALLED)
}

function uncalled(this: Operation['downstreamKey']): string {
  return this('downstreamKey')
}

/** For whoever forgets to call it: its source would be the key of all payments, and JSON has none. An error would trip loggers. */
const UNCALLED = { toString: { value: uncalled }, toJSON: { value: uncalled } }

const MAX_NAME_CHARS = 128

export function checkedName(name: string, of = 'downstream key'): string {
  // What a template makes of a missing id: all turns of a loop would be one.
  if (
    typeof name === 'string' &&
    name &&
    name.length <= MAX_NAME_CHARS &&
    !/undefined|\[object |\uFFFD/.test(name.toWellFormed())
  )
    return name
  const message = `A ${of} needs a name of 1 to ${MAX_NAME_CHARS} characters, without "undefined", "[object ", U+FFFD or half an emoji.`
  // Not KEY_INVALID: a client would send another key, and the steps before this one would run again.
  throw new AlonceError('CONFIG_INVALID', message)
}
