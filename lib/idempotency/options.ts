import {
  abortSignal,
  callable,
  computed,
  isPlain,
  labelText,
  oneOf,
  readable,
  refuseUnknown,
  rounded,
  synchronous,
  wholeNumber,
} from '../check.ts'
import { configInvalid } from '../errors.ts'
import { askHook, type OnEvent, unrejected } from '../events.ts'
import { leavesOpen, resultOf, saysNotNow } from '../lease/ended.ts'
import { DEFAULT_LEASE_MS } from '../lease/lease.ts'
import type { OnceBegin, Replies, SendOptions } from '../records/command.ts'
import type { KeyPart } from '../records/key.ts'
import { DAY_MS, HELD_RETAIN_MS, MAX_RETAIN_MS } from '../records/time.ts'
import { type Store, storeOption } from '../stores/store.ts'
import type { Reconcile, ReconcileDecision, Unchecked } from './crashed-attempt.ts'
import { type LegacyRecords, predecessorOf } from './legacy-records.ts'
import { type Codec, jsonCodec } from './result-encoding.ts'

export type ErrorPolicy = 'retry' | 'store' | 'hold'

/**
 * How an operation is made idempotent. `A` is what the key, scope and fingerprint are computed from: the arguments. `R` is the result as
 * `storeWhen` and `isRefusal` read it, and `F` as `reconcile` must find it.
 */
export interface IdempotencyOptions<A extends readonly unknown[] = readonly unknown[], R = Unchecked, F = Unchecked> {
  readonly store: Store
  /** Names the operation, for good: two operations never share a record. At most 128 characters. */
  readonly operation: string
  /**
   * Names the request: a function of the arguments, one by one, such as `(event) => event.paymentId`. (A text would make all calls
   * one.) A part that is `undefined` or `null` is a missing key (`onMissingKey`). Never change what it returns, nor add or drop
   * `scope`, while requests can be repeated: records and downstream keys would be others.
   */
  readonly key: (...args: A) => KeyPart
  /** Tenant or caller: the same key in two scopes is two operations. A function, as `key`; without a value the call is refused. */
  readonly scope?: (...args: A) => KeyPart
  /** Default: `reject` with `KEY_MISSING`. */
  readonly onMissingKey?: 'reject' | 'run-unprotected' | undefined
  /**
   * What must be equal when the key is: any JSON value. The same key with another one is refused (`FINGERPRINT_MISMATCH`).
   * `undefined` gives a process warning: return `null` where there is nothing to compare.
   */
  readonly fingerprint?: ((...args: A) => Payload) | undefined
  /**
   * Raise it when a deployment changes what `fingerprint` returns: fingerprints of different versions are not compared, so that a
   * request that is repeated across the deployment still counts. Every older key then takes any payload, so not where clients
   * choose the keys of payments. Default: 0.
   */
  readonly fingerprintVersion?: number | undefined
  /**
   * How long the record stays an attempt's own without a sign of life, in milliseconds: renewed at a third of it while the function
   * runs, and never beyond the invocation by more than a second (on DynamoDB 4). So a crashed function holds its key for a minute.
   * Work that blocks the event loop needs four times its length; work that can't be undone, `onCrash: 'hold'`. Default: 60 s.
   */
  readonly leaseMs?: number | undefined
  /**
   * How long an attempt may take, in milliseconds: then `signal` aborts with `deadline`, renewal stops, and the lease runs out. Stop by
   * throwing: what returns counts as done. Default: the invocation's remaining time on Lambda; elsewhere no limit, and an event
   * `overdue` after 15 minutes.
   */
  readonly timeoutMs?: number | undefined
  /** How long to wait for the result of an attempt that is running, in milliseconds. Default: 0. */
  readonly waitMs?: number | undefined
  /**
   * Calls that wait off: the call then rejects with `OUTCOME_UNCERTAIN`, whose `cause` is the signal's reason. For a shutdown: once it has
   * aborted, a wrapped function refuses every call, replays too. So never `AbortSignal.timeout(ms)`: that is `waitMs`.
   */
  readonly signal?: AbortSignal | undefined
  /**
   * How long a result is replayed, and a key is bound to its payload, in milliseconds. After that the key runs again, with the same
   * downstream keys. Where clients choose the keys of payments, take `Infinity`, which counts as 100 years. Default: 24 h.
   */
  readonly retainMs?: number | undefined
  /**
   * Whether a result is kept. For functions that return their failures: with `(result) => result.ok` a failed one is given back, and the
   * next call runs (under `onCrash: 'hold'` or `reconcile` only with `onError: 'retry'`). `undefined` or an error is no answer:
   * the result is kept, or held where failures are, and a process warning tells. Default: every result is kept.
   */
  readonly storeWhen?: ((result: R) => boolean) | undefined
  /**
   * Whether a result tells its caller that nothing was done, as a decline does: `(result) => result.status === 'declined'`. That is true
   * only once the store has it, or another attempt may pay. So the call rejects with `OUTCOME_UNCERTAIN` if it is not stored. This is asked
   * only in doubt, and never about an error. If it throws, that counts as yes. It does not cover a result that `storeWhen` refuses, nor one
   * of an unprotected run: those come out unstored. Default: every result comes out, stored or not.
   */
  readonly isRefusal?: ((result: R) => boolean) | undefined
  /**
   * What an error of the function means. `retry`: the record is given back, the next call runs. `store`: the error is final and thrown
   * again, with its name, message, `code`, `statusCode`, `expose` and `headers`; it does not apply to aborts (`AbortError`) and
   * errors of Alonce; a function's `store` does, but for `IN_PROGRESS`, `STORE_…` and those with the status 503. It does apply to a
   * charge's time-out or broken connection, so for payments let a function name the declines. `hold`: nobody knows
   * what it has done, so `onCrash` decides; without `onCrash` a function's `hold` stores any error. Default: `retry`, and with
   * `onCrash: 'hold'` or `reconcile` it is `hold`.
   */
  readonly onError?: ErrorPolicy | ((error: unknown) => ErrorPolicy) | undefined
  /**
   * `retry` (default): when a lease ends without an outcome, the next call runs. `hold`: nobody runs until someone decides. A
   * `reconcile` function decides: the next call asks it what became of the attempt, before anything runs. With these two, a
   * failure is no outcome either (an error, or a result that `storeWhen` refuses), unless `onError` says that it is one. A function
   * there is asked about errors only.
   */
  readonly onCrash?: 'retry' | 'hold' | { readonly reconcile: Reconcile<F> } | undefined
  /**
   * Availability instead of consistency, for throttling, time-outs and 5xx at begin only. A caller that already knows of
   * a running attempt is rejected in any case. Default: `reject`.
   */
  readonly onStoreUnavailable?: 'reject' | 'run-unprotected' | undefined
  /**
   * A result that can't be stored (too large, not serializable). The caller gets it, unless it is late. `hold` (default):
   * the operation counts as completed, duplicates get `RESULT_TOO_LARGE` or `RESULT_NOT_SERIALIZABLE`. `retry`: they run.
   */
  readonly onUnstorable?: 'hold' | 'retry' | undefined
  /** Default: JSON, as Lambda itself would return it. */
  readonly codec?: Codec | undefined
  /** Consulted before the first begin: the records of the library that this operation used before. See `docs/migrate/powertools.md`. */
  readonly predecessor?: LegacyRecords<A> | undefined
  /**
   * The trace that this call belongs to, as a W3C `traceparent`: kept with the result, and shown by the event `replayed`. `activeTraceparent`
   * of `alonce/otel` gives it. Default: none.
   */
  readonly traceparent?: (() => string | undefined) | undefined
  /**
   * Names the request for people: a text, or a function of the arguments, such as `(event) => event.orderId`. `alonce ls` and events show
   * it, so never a secret. It is cut to 256 characters. Default: Lambda's request id.
   */
  readonly label?: string | ((...args: A) => string | undefined) | undefined
  readonly onEvent?: OnEvent | undefined
}

/** The options, checked once, with their defaults. Shared by all calls and never changed. */
export interface Plan {
  readonly store: Store
  /** Asked before each begin, which is sent only if this has no answer. */
  readonly refusalFirst?: (store: Store, begin: OnceBegin, options: SendOptions) => Promise<Replies['once.begin'] | undefined>
  readonly operation: string
  readonly key: (args: readonly unknown[]) => KeyPart
  readonly scope: ((args: readonly unknown[]) => KeyPart) | undefined
  readonly fingerprint: ((args: readonly unknown[]) => unknown) | undefined
  readonly fingerprintVersion: number
  readonly onMissingKey: 'reject' | 'run-unprotected'
  readonly leaseMs: number
  readonly timeoutMs: number | undefined
  readonly waitMs: number
  readonly signal: AbortSignal | undefined
  readonly retainMs: number
  readonly storeWhen: ((result: unknown) => boolean) | undefined
  readonly isRefusal: ((result: unknown) => boolean) | undefined
  readonly onError: (error: unknown) => ErrorPolicy
  /** The same for a failure that is a value. */
  readonly onFailure: 'retry' | 'hold'
  readonly hold: boolean
  readonly reconcile: Reconcile | undefined
  readonly onStoreUnavailable: 'reject' | 'run-unprotected'
  readonly onUnstorable: 'hold' | 'retry'
  readonly codec: Codec
  readonly predecessor: LegacyRecords | undefined
  readonly traceparent: (() => string | undefined) | undefined
  readonly label: ((args: readonly unknown[]) => string | undefined) | undefined
  readonly onEvent: OnEvent | undefined
}

const MAX_OPERATION_CHARS = 128
export const MAX_LEASE_MS: number = DAY_MS
const MAX_WAIT_MS = 900_000
const POLICIES = ['reject', 'run-unprotected'] as const

/** @throws AlonceError `CONFIG_INVALID`, naming the option */
export function planOf<A extends readonly unknown[]>(options: IdempotencyOptions<A>): Plan {
  refuseUnknown(options, 'idempotency', Object.keys(NAMES))
  const store = storeOption(options.store)
  return {
    store,
    operation: operationOf(options.operation),
    key: required('key', options.key, 'such as (event) => event.paymentId'),
    // One that is there and `undefined` is a mistake too: a missing tenant must never mean "no tenant".
    scope: 'scope' in options ? required('scope', options.scope, 'such as (event) => event.tenant') : undefined,
    fingerprint: ofArguments('fingerprint', options.fingerprint, 'a function of the arguments'),
    fingerprintVersion: wholeNumber('fingerprintVersion', options.fingerprintVersion, [0, 1_000_000]) ?? 0,
    onMissingKey: oneOf('onMissingKey', options.onMissingKey, POLICIES) ?? 'reject',
    leaseMs: rounded('leaseMs', options.leaseMs, [store.capabilities.minLeaseMs, MAX_LEASE_MS]) ?? DEFAULT_LEASE_MS,
    timeoutMs: rounded('timeoutMs', options.timeoutMs, [1, MAX_LEASE_MS]),
    waitMs: rounded('waitMs', options.waitMs, [0, MAX_WAIT_MS]) ?? 0,
    signal: abortSignal('signal', options.signal),
    retainMs: retentionOf(options.retainMs, store),
    storeWhen: synchronous('storeWhen', options.storeWhen, 'a function of the result'),
    isRefusal: synchronous('isRefusal', options.isRefusal, 'a function of the result'),
    ...failurePolicy(options),
    ...crashPolicy(options.onCrash),
    onStoreUnavailable: oneOf('onStoreUnavailable', options.onStoreUnavailable, POLICIES) ?? 'reject',
    onUnstorable: oneOf('onUnstorable', options.onUnstorable, ['hold', 'retry']) ?? 'hold',
    codec: codecOf(options.codec),
    predecessor: predecessorOf(options.predecessor, options.operation),
    traceparent: tracing(options.traceparent),
    label: labelOf(options.label),
    onEvent: callable('onEvent', options.onEvent),
  }
}

/** An object, so that the compiler finds a name that is missing here. */
const NAMES: { readonly [name in keyof Required<IdempotencyOptions>]: true } = {
  store: true,
  operation: true,
  key: true,
  scope: true,
  onMissingKey: true,
  fingerprint: true,
  fingerprintVersion: true,
  leaseMs: true,
  timeoutMs: true,
  waitMs: true,
  signal: true,
  retainMs: true,
  storeWhen: true,
  isRefusal: true,
  onError: true,
  onCrash: true,
  onStoreUnavailable: true,
  onUnstorable: true,
  codec: true,
  predecessor: true,
  traceparent: true,
  label: true,
  onEvent: true,
}

function operationOf(operation: unknown): string {
  if (typeof operation !== 'string' || operation === '' || operation.length > MAX_OPERATION_CHARS) {
    throw configInvalid('operation', `is required: a name of 1 to ${MAX_OPERATION_CHARS} characters that never changes.`)
  }
  if (!operation.isWellFormed() || /undefined|\[object /.test(operation))
    throw configInvalid('operation', 'must be valid Unicode text, without "undefined" and "[object ".')
  return operation
}

/** JSON that tells payloads apart, or bytes. A promise is no payload, and collections such as `Map` and `Headers` are `{}` as JSON. */
export type Payload =
  | ArrayBufferView
  | string
  | number
  | boolean
  | null
  | undefined
  | readonly unknown[]
  | (object & { readonly then?: never; readonly [Symbol.iterator]?: never })

type OfArguments<T> = (args: readonly unknown[]) => T

/** A text here is a habit from elsewhere, the name of a member: it would make all calls one. */
function required<A extends readonly unknown[]>(
  option: string,
  given: ((...args: A) => KeyPart) | undefined,
  example: string,
): OfArguments<KeyPart> {
  const known = ofArguments(option, given, `a function of the arguments, ${example}`)
  if (known) return known
  throw configInvalid(option, `must be a function of the arguments, ${example}.`)
}

function ofArguments<A extends readonly unknown[], T>(
  option: string,
  given: ((...args: A) => T) | undefined,
  what: string,
): OfArguments<T> | undefined {
  const fn = synchronous(option, given, what)
  return fn && ((args) => unrejected(computed<A, T>(fn, args as A)))
}

export const longestRetention = (store: Store): number => Math.min(MAX_RETAIN_MS, store.capabilities.maxRetainMs ?? MAX_RETAIN_MS)

/** For a record that had no end while it was held. Whenever the next attempt comes, it needs the steps. */
export const heldRetention = ({ store, retainMs }: Plan): number =>
  Math.min(Math.max(retainMs, HELD_RETAIN_MS), longestRetention(store))

function retentionOf(given: number | undefined, store: Store): number {
  const retainMs = rounded('retainMs', given === Infinity ? MAX_RETAIN_MS : given, [1, MAX_RETAIN_MS]) ?? DAY_MS
  if (retainMs > longestRetention(store)) throw configInvalid('retainMs', 'must be two days shorter than the store’s keepMs.')
  return retainMs
}

/** People can do without a label, and the request can't wait: one that can't be made is left out. */
function labelOf<A extends readonly unknown[]>(given: IdempotencyOptions<A>['label']): Plan['label'] {
  if (typeof given !== 'function') {
    const label = labelText(given)
    return label === undefined ? undefined : () => label
  }
  return (args) => {
    try {
      return labelText(unrejected(given(...(args as A))))
    } catch {
      return undefined
    }
  }
}

/** Under a hold, a failure counts as an outcome only where the user says so: an error tells little of what a provider has done. */
function failurePolicy({
  onError: given,
  onCrash = 'retry',
}: Pick<IdempotencyOptions, 'onError' | 'onCrash'>): Pick<Plan, 'onError' | 'onFailure'> {
  if (given === 'hold' && onCrash === 'retry') throw configInvalid('onError', '"hold" needs onCrash "hold" or { reconcile }.')
  const usual = onCrash === 'retry' ? 'retry' : 'hold'
  const judge = typeof given === 'function' ? synchronous('onError', given) : undefined
  const word = typeof given === 'function' ? undefined : oneOf('onError', given, ['retry', 'store', 'hold'])
  // A function may know what an abort or a held lock means. But "all that I don't know is final" must not store "call again".
  const isPassing = judge ? leavesOpen : saysNotNow
  return {
    onFailure: given === 'retry' ? given : usual,
    // The handler's own error matters more than that of the function that judges it.
    onError: (error) => {
      const policy = judge ? askHook('onError', () => judge(error), undefined) : word
      if (policy === 'retry' || (policy === 'store' && !readable(() => isPassing(error)))) return policy
      return policy === 'hold' && usual === 'retry' ? 'store' : usual
    },
  }
}

function crashPolicy(given: IdempotencyOptions['onCrash'] = 'retry'): Pick<Plan, 'hold' | 'reconcile'> {
  if (typeof given === 'object' && typeof given?.reconcile === 'function') {
    // `{ reconcile: this.reconcile }` is not the method's object: it would read `undefined` there, and decide by that.
    const self = isPlain(given) && Reflect.ownKeys(given).length === 1 ? undefined : given
    const { reconcile } = given
    return { hold: true, reconcile: async (crashed) => checked(await computed(reconcile, [crashed], self)) }
  }
  if (given === 'retry' || given === 'hold') return { hold: given === 'hold', reconcile: undefined }
  throw configInvalid('onCrash', 'must be "retry", "hold" or { reconcile }, a function.')
}

/** With nothing but its outcome, so that it may be copied. A promise would be stored as a result that can't be, before it has ended. */
async function checked(decision: ReconcileDecision): Promise<ReconcileDecision> {
  if (decision === 'retry' || decision === 'hold') return decision
  // Not a provider's own answer, nor the failure of a look-up, such as the `Err` of neverthrow.
  const isMade = typeof decision === 'object' && decision !== null && isPlain(decision) && Object.keys(decision).length < 2
  if (isMade && 'result' in decision !== 'error' in decision) {
    if ('result' in decision) return { result: await resultOf(() => decision.result) }
    const error = await decision.error
    // A client that answers `{ data, error }` has found nothing.
    if (error) return { error }
  }
  throw configInvalid('onCrash', 'has a reconcile function that must return "retry", "hold", { result } or { error }.')
}

function codecOf(codec: Codec | undefined): Codec {
  if (codec === undefined || codec === jsonCodec) return jsonCodec
  if (typeof codec?.encode !== 'function' || typeof codec.decode !== 'function') {
    throw configInvalid('codec', 'must have the functions encode and decode.')
  }
  if (typeof codec.id !== 'string' || !/^[\w.-]{1,32}$/.test(codec.id) || ['json', 'undefined'].includes(codec.id)) {
    throw configInvalid(
      'codec',
      'must have as its id a string of 1 to 32 letters, digits, ".", "_" or "-"; "json" and "undefined" are taken.',
    )
  }
  return codec
}

const TRACEPARENT = /^[\da-f]{2}-[\da-f]{32}-[\da-f]{16}-[\da-f]{2}$/

/** Tracing must not stand in the way of what is traced: what is wrong with it is as good as nothing. */
function tracing(given: (() => string | undefined) | undefined): Plan['traceparent'] {
  const active = callable('traceparent', given, 'a function, such as activeTraceparent of alonce/otel')
  if (!active) return undefined
  return () => {
    const traceparent: unknown = askHook('traceparent', active, undefined)
    return typeof traceparent === 'string' && TRACEPARENT.test(traceparent) ? traceparent : undefined
  }
}
