import { hasRun, readable } from '../check.ts'
import { type AlonceError, type ErrorCode, isAlonceError } from '../errors.ts'
import { type AlonceEvent, emit, type OnceEventName } from '../events.ts'
import { comesOfAbort } from '../lease/ended.ts'
import type { TimeLimit } from '../lease/invocation.ts'
import { type Grant, Lease, type LeaseEvent } from '../lease/lease.ts'
import { startTiming, type Timing } from '../lease/timing.ts'
import type { SendOptions, Started } from '../records/command.ts'
import type { RecordKey } from '../records/record.ts'
import type { ClockReading } from '../records/time.ts'
import { backOffMs, sleep } from '../runtime.ts'
import { readClock } from '../stores/server-clock.ts'
import type { OwnedOperation } from './operation.ts'
import type { ErrorPolicy, Plan } from './options.ts'
import { isCongested, windowOf } from './window.ts'

/** One call, with everything that identifies it fixed: a handler that changes its event changes nothing of this. */
export interface Call {
  readonly plan: Plan
  readonly key: RecordKey
  readonly fingerprint: string | undefined
  readonly label: string | undefined
  readonly traceparent: string | undefined
  /** The operation that a middleware has begun around this call. */
  readonly outer: OwnedOperation | undefined
  readonly startedAt: ClockReading
  /** Of the invocation. */
  readonly limit: TimeLimit
  readonly report: Report
}

export type Details = Partial<Omit<AlonceEvent, 'event' | 'kind' | 'store' | 'key' | 'operation'>>

/** Publishes one call's decisions, as they are made. */
export type Report = (event: OnceEventName | 'run-unprotected', details?: Details) => void

export const reporter =
  (plan: Plan, key: string, label?: string): Report =>
  (event, details) =>
    emit({ event, kind: 'once', store: plan.store.name, key, operation: plan.operation, label, ...details }, plan.onEvent)

/** How long the caller's answer may be held up by a write that the store does not take. */
const PATIENCE_MS = 10_000
const PAUSE_MS = [100, 2000] as const
/** Refusals that may pass: an outage, expired credentials, a permission or a table that is being restored. And those that say so. */
const PASSING: ReadonlySet<ErrorCode> = /* @__PURE__ */ new Set(['STORE_UNAVAILABLE', 'STORE_DENIED', 'STORE_NOT_FOUND'])

const EVENT: { readonly [event in LeaseEvent]: OnceEventName } = {
  renewed: 'extended',
  'renewal-failed': 'extend-failed',
  lost: 'lost',
  overdue: 'overdue',
}

/** The begin that the store has granted. */
export interface GrantedBegin extends Pick<Grant, 'sentAt' | 'answeredAt'> {
  readonly owner: string
  /** A copy of the begin may still be on its way. */
  readonly isPending: boolean
  readonly started: Started
}

/** The record is ours, for as long as `lease` says so: what checkpoints, transactions and the completion need to write to it. */
export class Claim {
  readonly call: Call
  readonly owner: string
  readonly isPending: boolean
  readonly started: Started
  readonly lease: Lease
  /** Resolves when the lease is over, whatever has ended it. */
  readonly over: Promise<void>

  constructor(call: Call, { owner, isPending, started, sentAt, answeredAt }: GrantedBegin) {
    const { plan, key } = call
    const { store, leaseMs, timeoutMs } = plan
    const { fence, expiresAtMs } = started
    const { promise: over, resolve: onEnd } = Promise.withResolvers<void>()
    this.over = over
    this.call = call
    this.owner = owner
    this.isPending = isPending
    this.started = started
    const held = {
      store,
      title: `The operation "${plan.operation}"`,
      key,
      fence,
      leaseMs,
      limit: call.limit.within(timeoutMs, answeredAt),
      renew: (ms: number, options: SendOptions) => store.execute({ type: 'once.extend', key, owner, leaseMs: ms }, options),
      report: (event: LeaseEvent, details: Details) => this.report(EVENT[event], details),
      onEnd,
    }
    this.lease = new Lease(held, { expiresAtMs, sentAt, answeredAt })
  }

  report(event: OnceEventName, details: Details): void {
    const { fence, attempt } = this.started
    this.call.report(event, { fence, attempt, ...details })
  }

  /** What an error of the function or of a step means. Under a hold, nobody can vouch for work that was stopped in the middle. */
  policyFor(error: unknown): ErrorPolicy {
    const { hold, onError, onUnstorable } = this.call.plan
    if (hold && (this.lease.hasEndedEarly || readable(() => hasRun(error) || comesOfAbort(error)))) return 'hold'
    if (!hasRun(error)) return onError(error)
    return onUnstorable === 'hold' ? 'store' : 'retry'
  }

  startTiming(): Timing {
    return startTiming(this.call.plan.store.runtime.clock)
  }

  /** Sends until there is an answer, as long as the lease, the invocation and the caller's patience allow. */
  sendUntilAnswered<R>(timing: Timing, send: (options: SendOptions) => Promise<R>): Promise<R> {
    return new Delivery(this, timing, send).whileAwaited()
  }
}

/** A write of the record's owner, sent again until there is an answer. */
export class Delivery<R> {
  readonly #claim: Claim
  readonly #timing: Timing
  readonly #send: (options: SendOptions) => Promise<R>
  readonly #firstSentAtMs: number
  #failures = 0
  #isLate = false
  #failure: unknown
  /** A sending that may have been applied: no later refusal can say that nothing was written. */
  #unanswered: AlonceError | undefined

  constructor(claim: Claim, timing: Timing, send: (options: SendOptions) => Promise<R>) {
    this.#claim = claim
    this.#timing = timing
    this.#send = send
    this.#firstSentAtMs = claim.call.plan.store.now(timing.startedAt).latest
  }

  /** As long as the lease, the invocation and the caller's patience allow. May be followed by `whileOurs`. */
  whileAwaited(leastPatienceMs = 0): Promise<R> {
    const { lease, call } = this.#claim
    const untilMs = this.#timing.startedAt.monotonic + Math.max(PATIENCE_MS, leastPatienceMs)
    const leftMs = (now: ClockReading): number =>
      call.limit.spareMs(Math.min(untilMs - now.monotonic, lease.recordLeftMs(now)), now)
    return this.#repeat(leftMs, (now) => call.limit.requestMs(now))
  }

  /** As long as the lease lasts, though nobody waits for it any more, and beyond the invocation if its environment lives on. */
  whileOurs(): Promise<R> {
    this.#isLate = true
    return this.#repeat((now) => this.#claim.lease.recordLeftMs(now))
  }

  async #repeat(leftMs: (now: ClockReading) => number, requestMs?: (now: ClockReading) => number | undefined): Promise<R> {
    const { store } = this.#claim.call.plan
    const { clock, timer } = store.runtime
    const { startedAt, options } = this.#timing
    const send = (sentAt: ClockReading = readClock(clock)): Promise<R> => {
      const resent = this.#unanswered !== undefined
      return this.#send({ resent, firstSentAtMs: this.#firstSentAtMs, sentAt, timeoutMs: requestMs?.(sentAt), ...options })
    }
    for (;;) {
      if (this.#failures > 0) await sleep(timer, this.#pauseMs(leftMs))
      try {
        if (this.#failures === 0) return await send(startedAt)
        return await (this.#isLate || isCongested(store) ? this.#inTurn(send, leftMs) : send())
      } catch (error) {
        this.#failures++
        this.#failure = error
        if (isAlonceError(error, 'STORE_UNAVAILABLE') && error.maybeApplied !== false) this.#unanswered = error
      }
    }
  }

  /** Those in front may be for a shard that hangs. So it goes out of turn while the lease leaves time for that, and not with all others. */
  #inTurn(send: () => Promise<R>, leftMs: (now: ClockReading) => number): Promise<R> {
    const { lease, call } = this.#claim
    const { clock, random } = call.plan.store.runtime
    const now = readClock(clock)
    const urgentInMs = (lease.recordLeftMs(now) * (2 + random.fraction())) / 4
    const window = windowOf(call.plan.store)
    return urgentInMs > leftMs(now) ? window.send(send, leftMs(now), this.#failure) : window.send(send, urgentInMs)
  }

  /** @throws what the last sending has failed with, when there is no use or no time for another */
  #pauseMs(leftMs: (now: ClockReading) => number): number {
    const { clock, random } = this.#claim.call.plan.store.runtime
    const pauseMs = backOffMs(random, this.#failures - 1, PAUSE_MS)
    const mayPass = isAlonceError(this.#failure) && (PASSING.has(this.#failure.code) || this.#failure.retryAfterMs)
    if (mayPass && pauseMs <= leftMs(readClock(clock))) return pauseMs
    throw isAlonceError(this.#failure) ? (this.#unanswered ?? this.#failure) : this.#failure
  }
}
