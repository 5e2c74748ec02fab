import { hasMethod, isKnownBy, isObject, refuseServerResponse } from '../check.ts'
import { AlonceError, configInvalid, isAlonceError } from '../errors.ts'
import type { ClockReading } from '../records/time.ts'
import type { Clock } from '../runtime.ts'
import { longest, readClock } from '../stores/server-clock.ts'
import { innermost, isOver, outwards, type Signalling } from './ended.ts'

/** What we need of Lambda's context; it is recognised among a wrapped function's arguments by its one method. */
export interface LambdaContext {
  getRemainingTimeInMillis(): number
  readonly awsRequestId?: string | undefined
}

export function findContext(args: readonly unknown[]): LambdaContext | undefined {
  return args.find(isContext)
}

const isContext = (value: unknown): value is LambdaContext => isKnownBy(value, 'getRemainingTimeInMillis')

/** Infinity where there is no context, or one that says nothing sensible. */
function remainingMs(context: LambdaContext | undefined): number {
  const ms = context?.getRemainingTimeInMillis()
  if (typeof ms !== 'number' || !Number.isFinite(ms) || ms === 0) return Number.POSITIVE_INFINITY
  if (ms > 0) return ms
  // An attempt that has charged may still store its result, or tidy up: a failure here would have it run again.
  if (isInOperation(context)) return Number.POSITIVE_INFINITY
  // The rest of a handler that has timed out goes on in a later invocation, whose end would freeze it at any step.
  throw new AlonceError('LEASE_EXPIRED', `The invocation ended ${-ms} ms ago, so nothing was run. Pass the current context.`)
}

export function isInOperation(context: LambdaContext | undefined): boolean {
  const handles: (Signalling | undefined)[] = outwards(innermost('operations'), isOver).map((run) => run.operation)
  // A middleware puts its handle into the context, from which that of a middy within it inherits.
  for (let at = Object(context); at; at = Object.getPrototypeOf(at)) handles.push(at.alonce?.operation)
  return handles.some((handle) => handle?.isAtWork)
}

/** What no entrance can protect, told by the arguments of a call: before anything runs. */
export function checkCall(...args: readonly unknown[]): void {
  refuseDurable(args)
  refuseServerResponse(args)
}

/**
 * A durable function of Lambda runs again from its beginning after each wait, and would be taken for a duplicate of itself. Told by
 * its context, and outside of `withDurableExecution` by its event.
 */
export function refuseDurable(args: readonly unknown[]): void {
  const isInside = args.some((arg) => hasMethod(arg, 'step') && isKnownBy(arg, 'runInChildContext'))
  if (!isInside && !isDurableInvocation(args)) return
  throw configInvalid(
    'fn',
    'is a durable function, which runs again from its beginning after each wait. Wrap what context.step() calls.',
  )
}

/** Not within an operation, nor without a context: there the event's two members are a client's, and may follow an effect. */
function isDurableInvocation([event, ...others]: readonly unknown[]): boolean {
  if (!(isObject(event) && 'DurableExecutionArn' in event && 'CheckpointToken' in event)) return false
  const context = findContext(others)
  return context !== undefined && !isInOperation(context)
}

/** Lambda kills up to 0.7 s after the deadline: until then the code may still be at work. */
const KILL_GRACE_MS = 1000
/** The last moments of an invocation are for answering: the code is told to stop this much earlier, or a tenth. */
const ANSWER_MS = 500
const MIN_REQUEST_MS = 100
/** When a store has last failed, by the clock of its process. Any store: they share the network, and the invocation's time. */
const failures = /* @__PURE__ */ new WeakMap<object, ClockReading>()

/**
 * When a call's time is over: with its invocation, or after `timeoutMs`. Fixed when the call begins, whatever becomes of the context
 * object. The clock that advanced more counts: a frozen environment stops the monotonic one, and an operator may set the wall clock back.
 */
export class TimeLimit {
  readonly #from: ClockReading
  readonly #endMs: number
  readonly #stopMs: number
  #clock: object = this

  private constructor(from: ClockReading, endMs: number, stopMs: number) {
    this.#from = from
    this.#endMs = endMs
    this.#stopMs = stopMs
  }

  /** @throws AlonceError `LEASE_EXPIRED` if it is over, except within an operation */
  static ofInvocation(context: LambdaContext | undefined, clock: Clock, at: ClockReading = readClock(clock)): TimeLimit {
    const ms = remainingMs(context)
    const limit = new TimeLimit(at, ms, ms - Math.min(ANSWER_MS, ms / 10))
    limit.#clock = clock
    return limit
  }

  /** The same, and at most `timeoutMs` from `at` on. */
  within(timeoutMs: number | undefined, at: ClockReading): TimeLimit {
    if (timeoutMs === undefined) return this
    return new TimeLimit(at, Math.min(timeoutMs, this.leftMs(at)), Math.min(timeoutMs, this.workLeftMs(at)))
  }

  get isSet(): boolean {
    return this.#endMs !== Number.POSITIVE_INFINITY
  }

  /** Its environment may have been frozen, and thaw in another invocation: then nothing may begin any more. */
  isOver(now: ClockReading): boolean {
    return this.leftMs(now) === 0
  }

  /** Milliseconds until the end; Infinity where there is none. */
  leftMs(now: ClockReading): number {
    return Math.max(0, this.#endMs - longest(this.#from, now))
  }

  /** Milliseconds until the code is told to stop. */
  workLeftMs(now: ClockReading): number {
    return Math.max(0, this.#stopMs - longest(this.#from, now))
  }

  /** The lease to ask for: not beyond the end by more than the time in which the code may still be at work. */
  leaseMs(leaseMs: number, minLeaseMs: number, now: ClockReading): number {
    return Math.ceil(Math.max(minLeaseMs, Math.min(leaseMs, this.leftMs(now) + KILL_GRACE_MS)))
  }

  /** `ms`, or less, so that some time is left for the answer. */
  spareMs(ms: number, now: ClockReading): number {
    const leftMs = this.leftMs(now)
    return leftMs === Number.POSITIVE_INFINITY ? ms : Math.max(0, Math.min(ms, leftMs - Math.max(250, leftMs * 0.2)))
  }

  /** The time for one request to the store; `undefined`: the store's own bound. */
  requestMs(now: ClockReading): number | undefined {
    return this.isSet ? Math.max(this.#minRequestMs(1 / 3, now), this.spareMs(Number.POSITIVE_INFINITY, now)) : undefined
  }

  /**
   * The same for one of several tries. It ends when the `first` would have, or `leastMs` after that began: each would else take most of
   * what the last has left, and a busy process needs seconds to answer.
   */
  retryMs(first: ClockReading, now: ClockReading, leastMs: number): number | undefined {
    if (!this.isSet) return undefined
    const leftMs = Math.max(leastMs, this.spareMs(Number.POSITIVE_INFINITY, first)) - (now.monotonic - first.monotonic)
    return Math.max(this.#minRequestMs(2 / 3, now), this.spareMs(leftMs, now))
  }

  /** Of a write that ends a step, an operation or a lock. */
  noteFailure(error: unknown, now: ClockReading): void {
    if (isAlonceError(error, 'STORE_UNAVAILABLE')) failures.set(this.#clock, now)
  }

  /**
   * Nested calls end one after the other. If each waited in vain, Lambda would time out, and repeat work that is done. So in an outage
   * each gets a `share` of the rest: a result more than a release, for a lock ends by itself.
   */
  #minRequestMs(share: number, now: ClockReading): number {
    const failedAt = failures.get(this.#clock)
    if (!failedAt || this.leftMs(failedAt) >= ANSWER_MS || this.isOver(now)) return MIN_REQUEST_MS
    return Math.min(MIN_REQUEST_MS, Math.ceil(this.leftMs(now) * share))
  }
}
