import { abortSignal, callable, flag, labelText, oneOf, refuseUnknown, rounded, wholeNumber } from '../check.ts'
import { configInvalid } from '../errors.ts'
import type { OnEvent } from '../events.ts'
import type { LambdaContext } from '../lease/invocation.ts'
import { DEFAULT_LEASE_MS } from '../lease/lease.ts'
import type { Share } from '../records/command.ts'
import type { KeyPart } from '../records/key.ts'
import { type Store, storeOption } from '../stores/store.ts'

interface LeaseOptions {
  readonly store: Store
  /**
   * How long the lock stays ours without a sign of life, in milliseconds: renewed at a third of it while the code runs, and never
   * beyond the invocation by more than a second (on DynamoDB 4). Default: 60 s. Work that blocks the event loop needs four times its length.
   */
  readonly leaseMs?: number | undefined
  /**
   * How long the lock may be held, in milliseconds (of `keys`: from the last grant): then `signal` aborts with `deadline`, renewal stops, and the lease runs out.
   * Default: the invocation's remaining time on Lambda; elsewhere no limit, and an event `overdue` after 15 minutes.
   */
  readonly timeoutMs?: number | undefined
  /** Names the holder for people; callers that are refused see its first 256 characters. Default: Lambda's request id, else nothing. */
  readonly label?: string | undefined
  readonly onEvent?: OnEvent | undefined
}

/** One lock, or several: taken in one order whatever the order here (so that two clients never wait for each other), all or none. */
type KeyOptions<A extends readonly unknown[]> =
  | {
      /** What the lock is on: a value, an array of parts, or a function of the arguments. */
      readonly key: KeyPart | ((...args: A) => KeyPart)
      readonly keys?: undefined
    }
  | {
      readonly key?: undefined
      /** At most 25 keys, each as `key` would be, or a function of the arguments. The handle has a fence for each: `fences`. */
      readonly keys: readonly KeyPart[] | ((...args: A) => readonly KeyPart[])
    }

type ModeOptions =
  | {
      /**
       * `exclusive`: one holder. `shared`: any number of shared holders, or one exclusive holder; an exclusive one that waits is
       * not starved, because nobody joins while it does. Default: `exclusive`.
       */
      readonly mode?: 'exclusive' | 'shared' | undefined
      readonly limit?: undefined
      readonly weight?: undefined
    }
  | {
      /**
       * A counting semaphore: permits whose weights add up to at most `limit`, from 1 to 1,000,000. Each call counts all permits in use
       * against its own limit: name the same one everywhere.
       */
      readonly limit: number
      /** How many of the permits this one takes, from 1 to `limit`. Default: 1. */
      readonly weight?: number | undefined
      readonly mode?: undefined
    }

interface InvocationOptions {
  /** Lambda's context: it bounds the lease and the wait. */
  readonly context?: LambdaContext | undefined
}

/** Options of {@link tryAcquireLock}. */
export type TryAcquireOptions = LeaseOptions & KeyOptions<[]> & ModeOptions & InvocationOptions

interface WaitOptions {
  /** How long to wait for the holder, in milliseconds; 0 = do not wait. Default: 5000; 0 with `onHeld: 'skip'`, unless `fair`. Never past the invocation. */
  readonly waitMs?: number | undefined
  /**
   * Wait in the order of arrival, and get the lock from its holder's release, in the same write. At most 128 wait; the next is refused
   * at once. Not with `shared` and `limit`. Default: `false`.
   */
  readonly fair?: boolean | undefined
  /**
   * Calls the wait off: the call then rejects with the signal's reason, and holds nothing. A wrapped function has one signal for all its
   * calls, and refuses each once it has aborted. So never `AbortSignal.timeout(ms)` there: that is `waitMs`.
   */
  readonly signal?: AbortSignal | undefined
}

/** Options of {@link acquireLock}. */
export type AcquireOptions = TryAcquireOptions & WaitOptions

interface PolicyOptions {
  /**
   * When the wait is over: throw `LOCK_HELD`, or `skip` the run and return `undefined`. Default: `reject`.
   * A retry that finds a crashed run's lock is skipped too: keep `leaseMs` well below the time until it comes (Lambda: 60 s).
   */
  readonly onHeld?: 'reject' | 'skip' | undefined
  /**
   * When the store can't be reached: throw `STORE_UNAVAILABLE`, or run without the lock, which is the user's own choice of
   * availability over consistency. A wrong table or a refused permission always throws. Default: `reject`.
   */
  readonly onStoreUnavailable?: 'reject' | 'run-unprotected' | undefined
}

/** Options of {@link makeLocked}. `A` are the arguments of the function. */
export type LockOptions<A extends readonly unknown[] = []> = LeaseOptions &
  KeyOptions<A> &
  ModeOptions &
  WaitOptions &
  PolicyOptions

/** Options of {@link withLock}. */
export type WithLockOptions = LockOptions<[]> & InvocationOptions

/** Checked options with their defaults: a copy, so that nobody changes them under way. */
export interface LockSettings<A extends readonly unknown[]> {
  readonly store: Store
  /** With `several` a list of keys, or what gives one. */
  readonly key: KeyPart | ((...args: A) => KeyPart)
  readonly several: boolean
  readonly share: Share | undefined
  readonly fair: boolean
  readonly leaseMs: number
  readonly timeoutMs: number | undefined
  readonly waitMs: number
  /** Where the run is skipped, `waitMs` does not count: nobody has asked for a wait. */
  readonly skipsAtOnce: boolean
  readonly signal: AbortSignal | undefined
  readonly onHeld: 'reject' | 'skip'
  readonly onStoreUnavailable: 'reject' | 'run-unprotected'
  readonly label: string | undefined
  readonly onEvent: OnEvent | undefined
}

/** Which options an entrance takes: an option that would silently do nothing is refused. */
export type ApiFunction = 'tryAcquireLock' | 'acquireLock' | 'withLock' | 'makeLocked' | 'locked' | 'electLeader'

const LEASE_OPTIONS = ['store', 'key', 'keys', 'mode', 'limit', 'weight', 'leaseMs', 'timeoutMs', 'label', 'onEvent']
const WAIT_OPTIONS = ['waitMs', 'fair', 'signal']
const POLICY_OPTIONS = ['onHeld', 'onStoreUnavailable']
const ACCEPTED: { readonly [entrance in ApiFunction]: readonly (readonly string[])[] } = {
  tryAcquireLock: [LEASE_OPTIONS, ['context']],
  acquireLock: [LEASE_OPTIONS, WAIT_OPTIONS, ['context']],
  withLock: [LEASE_OPTIONS, WAIT_OPTIONS, POLICY_OPTIONS, ['context']],
  // Their context comes with each call: one given for all calls would be another invocation's.
  makeLocked: [LEASE_OPTIONS, WAIT_OPTIONS, POLICY_OPTIONS],
  locked: [LEASE_OPTIONS, WAIT_OPTIONS, POLICY_OPTIONS],
  electLeader: [['store', 'key', 'leaseMs', 'label', 'onEvent', 'signal']],
}

const DEFAULT_WAIT_MS = 5000
const MAX_MS = 86_400_000
const MAX_PERMITS = 1_000_000

/** @throws AlonceError `CONFIG_INVALID`, naming the option. */
export function lockSettings<A extends readonly unknown[]>(
  options: LockOptions<A> & InvocationOptions,
  entrance: ApiFunction,
): LockSettings<A> {
  refuseUnknown(options, entrance, ([] as string[]).concat(...ACCEPTED[entrance]))
  const { onHeld, onStoreUnavailable, context } = options
  const store = storeOption(options.store)
  checkKeys(options)
  if (context !== undefined) callable('context', context?.getRemainingTimeInMillis ?? null, LAMBDA_CONTEXT)
  const share = shareOf(options)
  const fair = flag('fair', options.fair)
  if (fair && share) throw configInvalid('fair', 'goes with exclusive locks only, not with "limit" or the mode "shared".')
  return {
    store,
    key: options.keys ?? options.key,
    several: options.keys !== undefined,
    share,
    fair,
    leaseMs: rounded('leaseMs', options.leaseMs, [Math.max(1, store.capabilities.minLeaseMs), MAX_MS]) ?? DEFAULT_LEASE_MS,
    timeoutMs: rounded('timeoutMs', options.timeoutMs, [1, MAX_MS]),
    waitMs: rounded('waitMs', options.waitMs, [0, MAX_MS]) ?? DEFAULT_WAIT_MS,
    skipsAtOnce: options.waitMs === undefined && !fair,
    signal: abortSignal('signal', options.signal),
    onHeld: oneOf('onHeld', onHeld, ['reject', 'skip']) ?? 'reject',
    onStoreUnavailable: oneOf('onStoreUnavailable', onStoreUnavailable, ['reject', 'run-unprotected']) ?? 'reject',
    label: labelText(options.label),
    onEvent: callable('onEvent', options.onEvent),
  }
}

const LAMBDA_CONTEXT = "Lambda's context, with getRemainingTimeInMillis()"

function checkKeys<A extends readonly unknown[]>(options: KeyOptions<A>): void {
  if (options.keys === undefined) {
    if (options.key === undefined && !('key' in options)) throw configInvalid('key', 'is required: what is the lock on?')
    return
  }
  if (options.key !== undefined) throw configInvalid('keys', 'takes the place of "key": give one of them.')
  if (typeof options.keys !== 'function' && !Array.isArray(options.keys))
    throw configInvalid('keys', 'must be an array of keys, or a function that returns one.')
}

function shareOf({ mode, limit, weight }: ModeOptions): Share | undefined {
  oneOf('mode', mode, ['exclusive', 'shared'])
  if (limit === undefined) {
    if (weight !== undefined) throw configInvalid('weight', 'goes with "limit" only.')
    return mode === 'shared' ? { weight: 1 } : undefined
  }
  if (mode !== undefined) throw configInvalid('limit', `hands out permits, and does not go with the mode "${String(mode)}".`)
  wholeNumber('limit', limit, [1, MAX_PERMITS])
  return { limit, weight: wholeNumber('weight', weight, [1, limit]) ?? 1 }
}
