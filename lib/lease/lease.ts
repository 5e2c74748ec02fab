import { AsyncResource } from 'node:async_hooks'
import { type ErrorCode, isAlonceError } from '../errors.ts'
import type { Lost, SendOptions, Uncertain } from '../records/command.ts'
import type { ClockReading } from '../records/time.ts'
import { backOffMs } from '../runtime.ts'
import { ofStore } from '../stores/foreign-error.ts'
import { DRIFT, longest, readClock } from '../stores/server-clock.ts'
import type { Store } from '../stores/store.ts'
import { isEarly, type LeaseEnd, LeaseEndedError, type LeaseSignal, type LeaseSubject } from './ended.ts'
import { Expiry } from './expiry.ts'
import type { TimeLimit } from './invocation.ts'
import { startTiming, type Timing } from './timing.ts'

/** How long a record stays ours without a sign of life, unless the user says otherwise. */
export const DEFAULT_LEASE_MS = 60_000

/** What is held, and how its record is renewed: a lock and an operation differ in nothing else. */
export interface Held extends LeaseSubject {
  readonly store: Store
  /** As the user gave it, or the default: each request asks for this much, or for what is left of the call's time. */
  readonly leaseMs: number
  readonly limit: TimeLimit
  renew(leaseMs: number, options: SendOptions): Promise<Renewal>
  report(event: LeaseEvent, details: LeaseEventDetails): void
  /** Called once, before the signal aborts. */
  onEnd?(): void
}

export type Renewal = { readonly outcome: 'renewed' | 'extended'; readonly expiresAtMs: number } | Lost | Uncertain

export type LeaseEvent = 'renewed' | 'renewal-failed' | 'lost' | 'overdue'

export interface LeaseEventDetails {
  readonly durationMs: number
  readonly requests?: number
  readonly reason?: LeaseEnd
  readonly code?: ErrorCode | undefined
}

/** What runs under a lease, with its steps. */
interface Work {
  readonly isAtWork: boolean
}

/** What the store has granted. */
export interface Grant {
  readonly expiresAtMs: number
  readonly sentAt: ClockReading
  readonly answeredAt: ClockReading
}

/** Trust ends this much before the lease: a twentieth of it, and a second at most. So the signal comes first, unless its timer is later than that. */
export const marginMs = (leaseMs: number): number => Math.min(1000, leaseMs / 20)
/** Enough for a lease that was cut to the call's time: the signal aborts for that a second before, or more. */
const CUT_MARGIN_MS = 100
/** A suspended machine stops its timers, and nothing tells that it has woken. */
const lookEveryMs = (leaseMs: number): number => Math.max(1000, leaseMs / 60)
const later = ({ monotonic, wall }: ClockReading, ms: number): ClockReading => ({ monotonic: monotonic + ms, wall: wall + ms })
const FIRST_RETRY_MS = 100
/** Where nothing bounds the time: somebody should know that it still runs. */
const OVERDUE_MS = 900_000

/**
 * Keeps a record ours, and knows when it no longer is. After Gray and Cheriton, "Leases: An Efficient Fault-Tolerant Mechanism for
 * Distributed File Cache Consistency" (1989).
 *
 * The lease is renewed at a third of its length: so a holder whose record was broken or taken over learns it by then. It is trusted
 * only while the store's clock, at its latest, is before the end (V5, `Expiry`). One background timer waits for whatever comes first: the next
 * renewal, the end of trust, or the end of the call's time. Each tick looks at the clocks anew, so one that comes late, after a
 * freeze, ends the lease and renews nothing.
 */
export class Lease {
  #held: Held
  readonly #grantedAt: ClockReading
  readonly #expiry: Expiry
  #marginMs: number
  /** By whichever clock gets there first. */
  #renewAt: ClockReading
  #failures = 0
  /** The store's time when the renewal was first sent that has had no answer: the next one is a re-sending of it. */
  #unansweredSinceMs: number | undefined
  #inFlight: Promise<void> | undefined
  #sentAtMs = 0
  #cancelTimer: (() => void) | undefined
  #isPaused = false
  /** It is renewed beside its completion, in a pause too. A refusal is no news then: an earlier sending may have been applied. */
  #isKept = false
  #isOverdue = false
  #end: LeaseEnd | undefined
  /** Made when somebody asks for the signal: most leases end unwatched, and an `AbortSignal` and an error's stack cost more than the rest. */
  #controller: AbortController | undefined
  #isSilent = false
  #work: Work | undefined
  #origin: AsyncResource | undefined = new AsyncResource('alonce')

  constructor(held: Held, grant: Grant) {
    this.#held = held
    this.#grantedAt = grant.answeredAt
    this.#expiry = new Expiry(held.store)
    this.#marginMs = marginMs(held.leaseMs)
    this.#renewAt = this.#accept(grant)
    this.#arm(grant.answeredAt)
  }

  /** @returns when to renew it */
  #accept({ expiresAtMs, sentAt, answeredAt }: Grant): ClockReading {
    const { leaseMs, limit } = this.#held
    this.#expiry.raise(expiresAtMs, answeredAt)
    const isCut = limit.leaseMs(leaseMs, 0, answeredAt) + longest(sentAt, answeredAt) < leaseMs
    if (isCut) this.#marginMs = Math.min(this.#marginMs, CUT_MARGIN_MS)
    // From when it was sent: an answer that took its time brings the renewal forward.
    const planned = later(sentAt, leaseMs / 3)
    // So does one that leaves less than was asked for, unless that is enough for the call.
    const thirdMs = Math.ceil(this.recordLeftMs(answeredAt) / 3)
    const isShort =
      this.leftMs(answeredAt) * (1 - DRIFT) < limit.workLeftMs(answeredAt) && thirdMs < -longest(planned, answeredAt)
    return isShort ? later(answeredAt, thirdMs) : planned
  }

  /** Sends in the async context of the grant: a client may choose a tenant's database by that, and the code may have entered another. */
  fromOrigin<R>(send: () => R): R {
    return this.#origin ? this.#origin.runInAsyncScope(send) : send()
  }

  /** The store has taken the last write. Else each turn of a job would keep all earlier ones in memory. */
  forgetOrigin(): void {
    this.#origin = undefined
  }

  /** Why it is over; `undefined` while it is not. */
  get end(): LeaseEnd | undefined {
    return this.#end
  }

  /** Nothing more can be done with the record: it is being completed or given back, or has been. */
  get isClosed(): boolean {
    return this.#isPaused || this.#end !== undefined
  }

  get hasEndedEarly(): boolean {
    this.look()
    return this.#end !== undefined && isEarly(this.#end)
  }

  /** A freeze may stop the clock of the timers, so the next tick can be far away. */
  look(): void {
    const end = !this.isClosed && this.#endAt(this.#now())
    if (end) this.finish(end)
  }

  get signal(): LeaseSignal {
    this.look()
    if (!this.#controller) {
      this.#controller = new AbortController()
      this.#controller.signal.throwIfAborted = () => {
        if (this.signal.aborted) throw this.signal.reason
      }
      if (this.#end && !this.#isSilent) this.#controller.abort(this.endedError())
    }
    return this.#controller.signal
  }

  /** Milliseconds for which it can still be trusted; 0 when it is over. */
  leftMs(now: ClockReading = this.#now()): number {
    if (this.#end) return 0
    return Math.max(0, this.recordLeftMs(now) - this.#marginMs)
  }

  /** The same, and no longer than the call's time. */
  usableMs(now: ClockReading = this.#now()): number {
    return Math.min(this.leftMs(now), this.#held.limit.workLeftMs(now))
  }

  /** Milliseconds until the record is no longer ours at the latest: its owner may complete it until then, and after it while nobody else has begun. */
  recordLeftMs(now: ClockReading): number {
    return this.#expiry.leftMs(now)
  }

  /** How long it has been ours, in milliseconds. */
  ageMs(now: ClockReading = this.#now()): number {
    return now.monotonic - this.#grantedAt.monotonic
  }

  /**
   * Reads the clocks: so it throws at once after a pause, before any timer has fired.
   *
   * @throws LeaseEndedError
   */
  assertHeld(): void {
    const end = this.#end ?? this.#endAt(this.#now())
    if (end === undefined) return
    this.finish(end)
    throw this.endedError()
  }

  endedError(): LeaseEndedError {
    return new LeaseEndedError(this.#end ?? 'finished', this.#held)
  }

  /**
   * Makes it last at least `leaseMs` from now, as far as the call's time goes. Renewals of one lease never overlap.
   *
   * @throws LeaseEndedError when it is over; whatever the store throws, and then the lease goes on as it was
   */
  async renew(leaseMs: number = this.#held.leaseMs): Promise<void> {
    const askedAtMs = this.#now().monotonic
    while (this.#inFlight !== undefined) {
      // One that was sent earlier counts from then.
      if (leaseMs + Math.max(0, askedAtMs - this.#sentAtMs) <= this.#held.leaseMs) return this.#inFlight
      await this.#inFlight.catch(() => undefined)
      if (this.isClosed && !this.hasEndedEarly) return // its work is done, and nobody may be listening
    }
    if (this.#isPaused) throw this.endedError()
    this.assertHeld()
    return this.#beginRenewal(leaseMs)
  }

  #beginRenewal(leaseMs: number): Promise<void> {
    this.#inFlight = this.#sendRenewal(leaseMs).finally(() => {
      this.#inFlight = undefined
      this.#arm(this.#now())
    })
    return this.#inFlight
  }

  /** The one that is under way. */
  get renewal(): Promise<void> | undefined {
    return this.#inFlight
  }

  /** The record is being completed: nothing is renewed meanwhile, and a renewal under way may be refused without alarm. */
  pause(): void {
    this.#isPaused = true
    if (!this.#isKept) this.#cancelTimer?.()
  }

  /**
   * A pause for a completion that may fail, after which the work goes on: so it is renewed until `send` settles. It does not end
   * meanwhile, for the completion may have been applied.
   */
  pauseFor<R>(send: () => Promise<R>): Promise<R> {
    this.#isKept = true
    this.pause()
    return send().finally(() => this.#letGo())
  }

  #letGo(): void {
    this.#isKept = false
    this.pause()
  }

  get #isTicking(): boolean {
    return !this.#end && (this.#isKept || !this.#isPaused)
  }

  /** Its time is over `timeoutMs` from now, at the latest. */
  limitTo(timeoutMs: number | undefined): void {
    const now = this.#now()
    this.#held = { ...this.#held, limit: this.#held.limit.within(timeoutMs, now) }
    this.#arm(now)
  }

  /** It was not completed after all. */
  resume(): void {
    this.#isPaused = false
    this.#arm(this.#now())
  }

  /** For the store that completes it: the lease goes on while large values are sent, which may take longer than it lasts. */
  readonly onUpload = (isUnderWay: boolean): void => {
    this.#isKept = isUnderWay
    if (isUnderWay) this.resume()
    else this.pause()
  }

  /** What the code has returned is still being read, with this signal perhaps: it does not abort any more, unless it has by now. */
  silence(work?: Work): void {
    this.#work = work
    this.#isSilent ||= !this.hasEndedEarly
  }

  /** No timer is left, and the signal aborts. The first end counts. */
  finish(end: LeaseEnd): void {
    if (this.#end) return
    // Steps that a failed attempt waits for must hear of it.
    if (isEarly(end) && !this.#isPaused && !this.#isKept && this.#work?.isAtWork !== false) this.#isSilent = false
    this.#letGo()
    this.#end = end
    this.#held.onEnd?.()
    if (!this.#isSilent) this.#controller?.abort(this.endedError())
    // Last: a log may block the process, and what the signal stops must not go on meanwhile.
    if (end === 'expired') this.#reportLoss(end)
  }

  /** The store has refused its owner, whatever had ended the lease before. */
  lose(reason: 'lost' | 'uncertain'): LeaseEndedError {
    const isNews = this.#end !== 'lost'
    this.finish(reason)
    if (isNews) this.#reportLoss(reason)
    return this.endedError()
  }

  #reportLoss(reason: 'lost' | 'uncertain' | 'expired'): void {
    const { code } = new LeaseEndedError(reason, this.#held)
    this.#held.report('lost', { reason, code, durationMs: this.ageMs() })
  }

  #endAt(now: ClockReading): LeaseEnd | undefined {
    if (this.recordLeftMs(now) <= 0) return 'expired'
    const isTrusted = this.leftMs(now) > 0
    // The last lease is cut to the call's time. Trust in it ends a moment sooner, since the store's time is not known exactly.
    if (this.#held.limit.workLeftMs(now) <= (isTrusted ? 0 : marginMs(this.#held.leaseMs))) return 'deadline'
    return isTrusted ? undefined : 'expired'
  }

  async #sendRenewal(leaseMs: number): Promise<void> {
    const { store, limit } = this.#held
    const timing = startTiming(store.runtime.clock)
    const { startedAt } = timing
    this.#sentAtMs = startedAt.monotonic
    const firstSentAtMs = this.#unansweredSinceMs ?? store.now(startedAt).latest
    const asked = limit.leaseMs(leaseMs, store.capabilities.minLeaseMs, startedAt)
    const resent = this.#unansweredSinceMs !== undefined
    const timeoutMs = limit.requestMs(startedAt)
    try {
      const options = { resent, firstSentAtMs, timeoutMs, sentAt: startedAt, ...timing.options }
      this.#take(await this.fromOrigin(() => this.#held.renew(asked, options)), timing)
    } catch (error) {
      if (!(error instanceof LeaseEndedError)) this.#postpone(error, firstSentAtMs, timing)
      throw ofStore(error, this.#held.key)
    }
  }

  #take(reply: Renewal, timing: Timing): void {
    if (this.#end) return
    if (reply.outcome === 'lost' || reply.outcome === 'uncertain') {
      if (!this.#isPaused && !this.#isKept) throw this.lose(reply.outcome)
      this.#letGo()
      return
    }
    // Also in a pause, which may end.
    this.#renewAt = this.#accept({ expiresAtMs: reply.expiresAtMs, sentAt: timing.startedAt, answeredAt: this.#now() })
    this.#failures = 0
    this.#unansweredSinceMs = undefined
    if (this.#isTicking) this.#held.report('renewed', timing.elapsed())
  }

  /** An outage is no reason to give up before the lease's end: back off, and try again, sooner as the end comes near. */
  #postpone(error: unknown, firstSentAtMs: number, timing: Timing): void {
    if (!isAlonceError(error) || error.maybeApplied !== false) this.#unansweredSinceMs = firstSentAtMs
    if (this.#end) return
    const { leaseMs, store, report } = this.#held
    const mostMs = Math.min(leaseMs / 6, FIRST_RETRY_MS + this.leftMs() / 3)
    const pauseMs = backOffMs(store.runtime.random, this.#failures++, [FIRST_RETRY_MS, mostMs])
    this.#renewAt = later(this.#now(), pauseMs)
    if (this.#isTicking) report('renewal-failed', { code: isAlonceError(error) ? error.code : undefined, ...timing.elapsed() })
  }

  #arm(now: ClockReading): void {
    this.#cancelTimer?.()
    if (!this.#isTicking) return
    const endsInMs = this.#isPaused ? Number.POSITIVE_INFINITY : this.usableMs(now)
    const dueInMs = Math.min(this.#renewInMs(now), endsInMs, lookEveryMs(this.#held.leaseMs))
    const { timer } = this.#held.store.runtime
    this.#cancelTimer = timer.after(Math.max(1, Math.ceil(dueInMs)), () => this.#tick(), 'background')
  }

  #renewInMs(now: ClockReading): number {
    // It may get into a transaction's way: so only if it lengthens a lease that still lasts.
    const isUseless = this.#isPaused && !(this.leftMs(now) > 0 && this.recordLeftMs(now) < this.#held.limit.workLeftMs(now))
    return this.#inFlight !== undefined || isUseless ? Number.POSITIVE_INFINITY : -longest(this.#renewAt, now)
  }

  #tick(): void {
    this.look()
    if (!this.#isTicking) return
    const now = this.#now()
    if (this.#renewInMs(now) <= 0) this.#beginRenewal(this.#held.leaseMs).catch(() => undefined) // an event reports it, and the next one is planned
    if (!this.#isOverdue && !this.#held.limit.isSet && this.ageMs(now) >= OVERDUE_MS) {
      this.#isOverdue = true
      this.#held.report('overdue', { durationMs: this.ageMs(now) })
    }
    this.#arm(now)
  }

  #now(): ClockReading {
    return readClock(this.#held.store.runtime.clock)
  }
}
