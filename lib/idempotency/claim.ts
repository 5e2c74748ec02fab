import { hasRun, readable } from '../check.ts'
import { type AlonceError, type ErrorCode, isAlonceError } from '../errors.ts'
import { type AlonceEvent, emit, type OnceEventName } from '../events.ts'
import { comesOfAbort } from '../lease/ended.ts'
import type { TimeLimit } from '../lease/invocation.ts'
import { type Grant, Lease, type LeaseEvent } from '../lease/lease.ts'
import { startAwake, startTiming, type Timing } from '../lease/timing.ts'
import type { SendOptions, Started } from '../records/command.ts'
import type { RecordKey } from '../records/record.ts'
import type { ClockReading } from '../records/time.ts'
import { backOffMs, isLambda, type Runtime, sleep } from '../runtime.ts'
import { ofStore } from '../stores/foreign-error.ts'
import { readClock } from '../stores/server-clock.ts'
import type { OwnedOperation } from './operation.ts'
import type { ErrorPolicy, Plan } from './options.ts'
import { inOvertime, type Overdue } from './overtime.ts'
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

/** How long the caller's answer may be held up by a write that the store does not take. A standstill of the process does not count. */
const PATIENCE_MS = 10_000
const PAUSE_MS = [100, 2000] as const
/** How long after its lease a result is still sent. A failover takes a minute or two. */
const OVERTIME_MS = 900_000
/** Refusals that may pass, since the store has taken the begin: an outage, credentials, a restore, a failed read. And those that say so. */
const PASSING: ReadonlySet<ErrorCode> = /* @__PURE__ */ new Set([
  'STORE_UNAVAILABLE',
  'STORE_DENIED',
  'STORE_NOT_FOUND',
  'STORE_SCHEMA',
])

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

  get isOnLambda(): boolean {
    return this.call.limit.isSet || isLambda()
  }

  report(event: OnceEventName, details: Details): void {
    const { fence, attempt } = this.started
    if (event === 'completed' || event === 'abandoned') this.lease.forgetOrigin()
    this.call.report(event, { fence, attempt, ...details })
  }

  /** What an error of the function or of a step means. Under a hold, nobody can vouch for work that was stopped in the middle. */
  policyFor(error: unknown): ErrorPolicy {
    const { onError, onUnstorable } = this.call.plan
    if (this.#isHeldAnyway(error)) return 'hold'
    if (!hasRun(error)) return onError(error)
    return onUnstorable === 'hold' ? 'store' : 'retry'
  }

  /** Whether `onError` calls it final, also where its `policy` says otherwise. */
  seemsFinal(error: unknown, policy: ErrorPolicy): boolean {
    if (hasRun(error)) return false
    return (policy === 'hold' && this.#isHeldAnyway(error) ? this.call.plan.onError(error) : policy) === 'store'
  }

  #isHeldAnyway(error: unknown): boolean {
    return this.call.plan.hold && (this.lease.hasEndedEarly || readable(() => hasRun(error) || comesOfAbort(error)) === true)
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
  readonly #runtime: Runtime
  readonly #timing: Timing
  readonly #send: (options: SendOptions) => Promise<R>
  readonly #firstSentAtMs: number
  #failures = 0
  #failure: unknown
  /** A sending that may have been applied: no later refusal can say that nothing was written. */
  #unanswered: AlonceError | undefined

  constructor(claim: Claim, timing: Timing, send: (options: SendOptions) => Promise<R>) {
    this.#claim = claim
    this.#runtime = claim.call.plan.store.runtime
    this.#timing = timing
    this.#send = (options) => claim.lease.fromOrigin(() => send(options))
    this.#firstSentAtMs = claim.call.plan.store.now(timing.startedAt).latest
  }

  /**
   * As long as the lease, the invocation and the caller's patience allow. `isSentOn`: `whileOurs` follows, so it can afford to wait behind
   * results that are late. `share`: how much of the lease it may take beyond the patience, however busy the process is.
   */
  whileAwaited(isSentOn = false, share = 0.8): Promise<R> {
    const { lease, call } = this.#claim
    const { startedAt, patienceMs = Math.max(PATIENCE_MS, lease.recordLeftMs(startedAt) * share) } = this.#timing
    const awake = startAwake(this.#runtime, startedAt, PATIENCE_MS)
    const leftMs = (now: ClockReading): number => {
      const patientMs = Math.min(PATIENCE_MS - awake.elapsedMs(now), startedAt.monotonic + patienceMs - now.monotonic)
      return call.limit.spareMs(Math.min(patientMs, lease.recordLeftMs(now)), now)
    }
    const send = (sentAt = this.#now()): Promise<R> => this.#sendOnce(sentAt, call.limit.retryMs(startedAt, sentAt, PATIENCE_MS))
    return this.#repeat(leftMs, () => {
      if (this.#failures === 0) return send(startedAt)
      return isSentOn && isCongested(call.plan.store) ? this.#inTurn(send, leftMs(this.#now())) : send()
    }).finally(awake.stop)
  }

  /** As long as the lease lasts, though nobody waits for it any more, and beyond the invocation if its environment lives on. */
  whileOurs(): Promise<R> {
    const leftMs = (now: ClockReading): number => this.#claim.lease.recordLeftMs(now)
    return this.#repeat(leftMs, () => this.#inTurn(() => this.#sendOnce(this.#now())))
  }

  /** The same for a step, whose lease is renewed meanwhile: so only for as long as a caller would wait. */
  forAWhile(): Promise<R> {
    const endMs = this.#timing.startedAt.monotonic + PATIENCE_MS
    const leftMs = (now: ClockReading): number => Math.min(endMs - now.monotonic, this.#claim.lease.recordLeftMs(now))
    return this.#repeat(leftMs, () => this.#inTurn(() => this.#sendOnce(this.#now()), leftMs(this.#now())))
  }

  /** An owner may complete while nobody has taken over (V7), and in an outage nobody can. `undefined`: it is given up. */
  afterLease(kind: Overdue<R>['kind'], bytes: number): Promise<R | undefined> {
    const { lease, call } = this.#claim
    // By our own clock too: the time of a recovered cluster leaps.
    const isOver = (now = this.#now()): boolean =>
      !this.#mayPass() || Math.min(-lease.recordLeftMs(now), now.monotonic - this.#timing.startedAt.monotonic) > OVERTIME_MS
    return inOvertime(call.plan.store, { kind, bytes, isOver, send: () => this.#sendOnce(this.#now()) })
  }

  async #repeat(leftMs: (now: ClockReading) => number, send: () => Promise<R>): Promise<R> {
    for (;;) {
      if (this.#failures > 0) await sleep(this.#runtime.timer, this.#pauseMs(leftMs))
      try {
        return await send()
      } catch {
        this.#failures++
      }
    }
  }

  async #sendOnce(sentAt: ClockReading, timeoutMs?: number): Promise<R> {
    const resent = this.#unanswered !== undefined
    try {
      return await this.#send({ resent, firstSentAtMs: this.#firstSentAtMs, sentAt, timeoutMs, ...this.#timing.options })
    } catch (thrown) {
      const error = ofStore(thrown, this.#claim.call.key)
      this.#failure = error
      this.#claim.call.limit.noteFailure(error, this.#now())
      if (isAlonceError(error, 'STORE_UNAVAILABLE') && error.maybeApplied !== false) this.#unanswered = error
      throw error
    }
  }

  #mayPass(): boolean {
    return isAlonceError(this.#failure) && (PASSING.has(this.#failure.code) || Boolean(this.#failure.retryAfterMs))
  }

  /**
   * Those in front may be for a shard that hangs. So it goes out of turn while the lease leaves time for that, and not with all others.
   *
   * @throws the last failure, if `leftMs` are over before, and the lease leaves time to send it later
   */
  #inTurn(send: () => Promise<R>, leftMs: number = Number.POSITIVE_INFINITY): Promise<R> {
    const { lease, call } = this.#claim
    const urgentInMs = (lease.recordLeftMs(this.#now()) * (2 + this.#runtime.random.fraction())) / 4
    return windowOf(call.plan.store).send(send, Math.min(urgentInMs, leftMs), () => {
      // The process may have stood still. After its lease too, an owner may complete while nobody has taken over (V7).
      if (urgentInMs > leftMs && lease.recordLeftMs(this.#now()) > PAUSE_MS[1]) throw this.#failure
    })
  }

  #now(): ClockReading {
    return readClock(this.#runtime.clock)
  }

  /** @throws what the last sending has failed with, when there is no use or no time for another */
  #pauseMs(leftMs: (now: ClockReading) => number): number {
    const pauseMs = backOffMs(this.#runtime.random, this.#failures - 1, PAUSE_MS)
    if (this.#mayPass() && pauseMs <= leftMs(this.#now())) return pauseMs
    throw isAlonceError(this.#failure) ? (this.#unanswered ?? this.#failure) : this.#failure
  }
}
