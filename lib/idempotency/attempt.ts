import { hasRun } from '../check.ts'
import { isAlonceError } from '../errors.ts'
import { answered, askHook, callHook } from '../events.ts'
import { earlyEndOf } from '../lease/around.ts'
import type { Signalling } from '../lease/ended.ts'
import type { Timing } from '../lease/timing.ts'
import type { StoredResult } from '../records/record.ts'
import { awaitedResultsOf } from '../stores/late-results.ts'
import type { TransactItem } from '../stores/transaction.ts'
import { Checkpoints } from './checkpoints.ts'
import type { Claim, Details } from './claim.ts'
import { type Completed, Completion } from './completion.ts'
import { handleOf } from './handle.ts'
import { askWithin, type Operation } from './operation.ts'
import { type ErrorPolicy, heldRetention } from './options.ts'
import { isRefusal, reportErrorInDoubt, reportIfInDoubt } from './refusal.ts'
import { errorName, storedError, storedValue, type UnstorableCode, unstorable } from './result-encoding.ts'
import { successorsOutcome, uncertain, wasDecidedMeanwhile, wasReplaced } from './successor.ts'
import {
  awaitSteps,
  completeInTransaction,
  completeWithin,
  isRolledBack,
  snapshotOf,
  type TransactionOutcome,
} from './transact.ts'

/** What becomes of a value: as of an error, unless it is known that it can't be stored, or it is a refusal that may be untrue. */
export type ResultPolicy = ErrorPolicy | 'misleading' | 'unstorable' | 'too-large'

const WHY_UNSTORED = { unstorable: 'RESULT_NOT_SERIALIZABLE', 'too-large': 'RESULT_TOO_LARGE' } as const

/** What a call is to do. */
export type CallDecision =
  /** Run the function, then `complete` or `fail`. `around` is not the attempt's, or each turn of a job would keep all earlier ones in memory. */
  | { readonly kind: 'run'; readonly attempt: Attempt; readonly around?: readonly Signalling[] }
  /** Return this instead, `undefined` too: a fresh copy of an earlier result, or what `reconcile` has found in `attempt`. */
  | { readonly kind: 'replay'; readonly value: unknown; readonly attempt?: Attempt }
  /** Throw this instead: an earlier final error, or why there is no result. */
  | { readonly kind: 'rethrow'; readonly error: unknown }
  /** Run the function without a record, as the user has chosen. There is nothing to complete. */
  | { readonly kind: 'unprotected'; readonly handle: Operation }

/** One attempt that owns its record, from its beginning to its only end: of `complete`, `fail` and `giveBack` the first counts. */
export class Attempt {
  readonly claim: Claim
  /** For the code inside. */
  readonly handle: Operation
  /** It may have had its effect: under a hold, only a result ends it now. */
  isInDoubt = false
  /** Why its result has not been seen to reach the store: another attempt may run. */
  unstored: 'unanswered' | 'given-back' | undefined
  /** The caller's transaction has not been seen to commit: its writes may never happen. */
  isUncommitted = false
  #checkpoints: Checkpoints | undefined
  #ended = false
  #isStopped = false
  /** It has ended without an outcome, and a late step may still be stored. */
  #isLeft = false
  #onEnd: (() => void) | undefined
  #transaction: Promise<TransactionOutcome> | undefined
  #transacted: TransactionOutcome | undefined

  /** `onEnd`: its end is sent and answered, which may be long after its lease. */
  constructor(claim: Claim, onEnd?: () => void) {
    this.#onEnd = onEnd
    this.claim = claim
    this.handle = handleOf(this)
  }

  get checkpoints(): Checkpoints {
    if (this.#checkpoints) return this.#checkpoints
    this.#checkpoints = new Checkpoints(this.claim, (error) => this.#judge(error))
    if (this.#ended) this.#checkpoints.admitNoMore()
    return this.#checkpoints
  }

  get isAtWork(): boolean {
    return !(this.#ended || this.#isStopped) || this.#checkpoints?.isAtWork === true
  }

  /**
   * Gives the record back if its lease, or one around it, has ended. To be called in the very turn in which the function starts: since the
   * store's answer, other work may have blocked the event loop.
   *
   * @returns why the function must not start; `undefined`, at once, if it may
   */
  withdrawIfLate(around: readonly Signalling[] = []): Promise<Error> | undefined {
    const end = earlyEndOf([this.claim.lease, ...around])
    return end && this.giveBack().then(() => end)
  }

  /** See `Operation.transact`. */
  async transact<R>(items: readonly TransactItem[], result: R): Promise<R> {
    const { lease } = this.claim
    if (this.#ended || lease.isClosed || this.#transaction !== undefined) throw lease.endedError()
    reportIfInDoubt(this, result)
    return this.#completedBy(completeInTransaction(this.claim, snapshotOf(items), result), result)
  }

  /** See `Operation.complete`. `kept`: what is stored instead, where an entrance has yet to make that. */
  async completeWithin<R>(transaction: object, result: R, kept?: Promise<unknown>): Promise<R> {
    // Its function has given up, and the connection may be another's by now.
    if (this.#ended) throw this.claim.lease.endedError()
    // In a box: a query of an ORM would run if anybody waited for it.
    const boxed = kept?.then((value) => ({ value })) ?? Promise.resolve({ value: result })
    return this.#completedBy(completeWithin(this.claim, transaction, boxed), result)
  }

  async #completedBy<R>(transaction: Promise<TransactionOutcome>, result: R): Promise<R> {
    this.#transaction = transaction
    try {
      this.#transacted = await this.#transaction
    } finally {
      this.#transaction = undefined
    }
    if ('error' in this.#transacted) throw this.#transacted.error
    // The caller has yet to commit.
    if (this.#transacted.within) reportIfInDoubt(this, this.#transacted.value)
    return result
  }

  /** Stops timers and aborts the signal; gives nothing back. For an invocation that ends while the function still runs. */
  stop(): void {
    this.#isStopped = true
    this.claim.lease.finish('deadline')
    if (!this.#ended) this.#tellEnd()
  }

  #endBy<T>(work: () => Promise<T>): Promise<T> {
    this.#ended = true
    this.#checkpoints?.admitNoMore()
    return this.#onEnd ? work().finally(() => this.#tellEnd()) : work()
  }

  #tellEnd(): void {
    if (this.#isLeft) void this.checkpoints.untilIdle().then(this.#onEnd)
    else this.#onEnd?.()
    this.#onEnd = undefined
  }

  /** What the function has returned is still being read: the signal does not abort any more. */
  silence(): void {
    this.claim.lease.silence(this)
  }

  /**
   * Stores the result and resolves to what the caller gets: `value` itself, even when it could not be stored. Only when a newer
   * attempt owns the record does the caller get that one's outcome. `policy`: by default the plan decides (`storeWhen`).
   *
   * @throws AlonceError `OUTCOME_UNCERTAIN` when a newer attempt owns the record and has no outcome yet, or a refusal is not stored
   */
  complete(value: unknown, policy: ResultPolicy = this.#policyFor(value)): Promise<unknown> {
    return this.#ended ? Promise.resolve(value) : this.#endBy(() => this.#complete(value, policy))
  }

  async #complete(value: unknown, policy: ResultPolicy): Promise<unknown> {
    if (policy === 'retry') this.claim.lease.look()
    const isHeld = policy === 'hold' || policy === 'misleading'
    if (this.claim.lease.end || isHeld) this.isInDoubt = true
    // The function has not waited for `transact`, and so has not heard that nothing was written.
    if (this.claim.call.plan.store.transactions) await this.#transaction?.catch((error) => this.#refuse(error))
    const isFailure = policy === 'retry' || isHeld
    const unstored = async () => {
      // Who does not store a failure knows that a later run may pay, but not that one has.
      const isOpen = !isFailure || this.isUncommitted || this.claim.lease.hasEndedEarly
      if (policy === 'misleading' || (isOpen && isRefusal(this, value))) throw uncertain({ key: this.claim.call.key })
      return value
    }
    const transacted = await this.afterTransaction(isFailure)
    if (transacted) {
      // A failure stays one: the refusal may have rolled back more than this operation, in a transaction around the call.
      const otherwise = () => (isFailure ? unstored() : successorsOutcome(this.claim))
      if (transacted.outcome === 'uncertain') return this.#sendingSteps(otherwise())
      if (transacted.outcome !== 'completed') return otherwise()
      const { within } = transacted
      if (!within) return transacted.value
      const timing = this.claim.startTiming()
      const ending = await this.claim.sendUntilAnswered(timing, (options) => within.ending(options)).catch(() => 'away' as const)
      if (typeof ending === 'object') return this.#refuse(ending)
      if (ending === 'committed') {
        new Completion(this.claim, timing).report('completed')
        return transacted.value
      }
      this.isUncommitted = ending !== 'unrecorded'
      if (this.isUncommitted && !isFailure) this.#checkpoints?.leave()
      // The function's word counts: it may have caught the failure of its transaction, and says so.
      if (this.isUncommitted) {
        // An open transaction may be around the call: our error would roll its refusal back, each time.
        const told =
          ending === 'unknown' && policy !== 'misleading' && isRefusal(this, transacted.value, false) ? value : unstored()
        return isFailure ? this.#sendingSteps(told) : told
      }
    }
    if (isFailure) {
      await this.#abandon()
      return unstored()
    }
    reportIfInDoubt(this, value)
    // Otherwise it may yet end as a failure, which waits for its steps.
    if (this.claim.call.plan.onUnstorable === 'hold') this.#checkpoints?.callOff()
    const result = policy === 'unstorable' || policy === 'too-large' ? WHY_UNSTORED[policy] : await this.#encoded(value)
    // Only now: the time that encoding takes is not the store's.
    const timing = this.claim.startTiming()
    const outcome = typeof result === 'string' ? await this.#unstorable(result, timing) : await this.#store(result, timing)
    if (outcome === 'failed' || outcome === 'uncertain') this.unstored ??= 'unanswered'
    if (await wasReplaced(this.claim, outcome)) return successorsOutcome(this.claim)
    return this.unstored === 'unanswered' ? unstored() : value
  }

  /** After a transaction in doubt another attempt may run, and must find the steps that the same outage has missed. */
  async #sendingSteps(outcome: unknown): Promise<unknown> {
    await Promise.allSettled([outcome, this.checkpoints.settle()])
    return outcome
  }

  async #refuse(error: unknown): Promise<never> {
    if (this.#judge(error) === 'hold') this.isInDoubt = true
    await this.#abandon()
    throw error
  }

  /**
   * Gives the record back, or stores the error, as the policy says. Throw your own error then.
   *
   * @throws AlonceError `OUTCOME_UNCERTAIN` when the error was to be final, and the store has not taken it, or the attempt's own
   * transaction may be committed
   */
  async fail(error: unknown): Promise<void> {
    if (!this.#ended) await this.#endBy(() => this.#fail(error))
  }

  async #fail(error: unknown): Promise<void> {
    const policy = this.#judge(error)
    if (policy === 'hold') this.isInDoubt = true
    const transacted = await this.afterTransaction(true)
    // What the caller's own transaction has completed stays as it is, whatever is sent.
    const isOpen = !transacted || (transacted.outcome === 'completed' && transacted.within)
    let isTrue = true
    if (isOpen && policy === 'store') isTrue = await this.#storeError(error)
    // After it, a transaction that is still on its way is refused.
    else if (isOpen || transacted.outcome === 'uncertain') await this.#abandon(undefined, errorName(error))
    if (isTrue && !(await this.#wouldMislead(error, policy))) return
    // Lambda logs no cause, and behind HTTP this becomes a response.
    callHook('an operation whose outcome is uncertain', () => Promise.reject(error))
    throw uncertain({ key: this.claim.call.key, cause: error })
  }

  /** The payment may be booked, and the caller, or an operation around this one, would take the error for the last word. */
  async #wouldMislead(error: unknown, policy: ErrorPolicy): Promise<boolean> {
    const transacted = this.#transacted
    const isHeld = this.#mustStayHeld()
    if (!((transacted || isHeld) && askWithin(this.handle, () => this.claim.seemsFinal(error, policy)))) return false
    const within = transacted?.outcome === 'completed' && transacted.within
    return isHeld || !(within && (await isRolledBack(this.claim, within)))
  }

  /** Its failure is no outcome, but what `onCrash` is for. */
  #mustStayHeld(): boolean {
    return this.claim.call.plan.hold && (this.isInDoubt || this.checkpoints.unknown.size > 0)
  }

  /** The error is final, whatever the policy, unless a newer attempt or a transaction came first. @throws as `complete` */
  failForGood(error: unknown): Promise<CallDecision> {
    return this.#endBy(async () => {
      const transacted = await this.afterTransaction(true)
      if ((await this.#sendError(error)) && !transacted) return { kind: 'rethrow', error }
      return { kind: 'replay', value: await successorsOutcome(this.claim, { cause: error }) }
    })
  }

  /** Resolves to whether it is the last word. If the store has not taken it, another attempt may pay, or has paid. */
  async #sendError(error: unknown): Promise<boolean> {
    reportErrorInDoubt(this, error)
    const { maxResultBytes } = this.claim.call.plan.store.capabilities
    const outcome = await this.#store(storedError(error, maxResultBytes), this.claim.startTiming())
    // A mistake says that the function has run, which an operation around this one must hear.
    return outcome === 'completed' || (hasRun(error) && !(await wasReplaced(this.claim, outcome)))
  }

  /** Resolves to false if it was sent, and is not the last word. */
  async #storeError(error: unknown): Promise<boolean> {
    if (!(await this.checkpoints.settle())) this.isInDoubt = true
    if (this.#mustStayHeld()) {
      this.#leave('unknown')
      return true
    }
    return this.#sendError(error).catch(() => false)
  }

  /** For a function that was never called. Gives the record back, but not one that was held: `reconcile` spoke of a retry now. Never throws. */
  async giveBack(): Promise<void> {
    if (this.#ended) return
    if (this.claim.call.plan.reconcile && this.claim.started.crashed) this.isInDoubt = true
    // `reconcile` or a middleware may have taken steps.
    await this.#endBy(() => (this.#checkpoints ? this.#abandon() : this.#sendAbandon()))
  }

  /** What the attempt's transaction has made of it, one that the function did not wait for too. */
  async afterTransaction(hasFailed = false): Promise<TransactionOutcome | undefined> {
    if (this.#transaction !== undefined) await this.#transaction.catch(() => undefined)
    const within = this.#transacted?.outcome === 'completed' && this.#transacted.within
    if (within && this.#checkpoints?.isAtWork && (hasFailed || (await isRolledBack(this.claim, within))))
      await awaitSteps(this.claim, within, this.#checkpoints.settle())
    if (this.#transacted) this.claim.lease.finish('finished')
    return this.#transacted
  }

  /** The function has run when this is asked: a judge that throws must not make it run again. */
  #policyFor(value: unknown): ResultPolicy {
    const { storeWhen, onFailure } = this.claim.call.plan
    if (!storeWhen) return 'store'
    const ask = () => askHook('storeWhen', () => answered(storeWhen(value)), onFailure === 'retry')
    return askWithin(this.handle, ask) ? 'store' : onFailure
  }

  #judge(error: unknown): ErrorPolicy {
    return askWithin(this.handle, () => this.claim.policyFor(error))
  }

  async #encoded(value: unknown): Promise<StoredResult | UnstorableCode> {
    const { codec, store } = this.claim.call.plan
    try {
      return await storedValue(value, codec, store.capabilities.maxResultBytes)
    } catch (error) {
      return isAlonceError(error, 'RESULT_TOO_LARGE') ? 'RESULT_TOO_LARGE' : 'RESULT_NOT_SERIALIZABLE'
    }
  }

  /** It has run, and there will be nothing to replay. */
  async #unstorable(code: UnstorableCode, timing: Timing): Promise<Completed> {
    if (this.claim.call.plan.onUnstorable === 'hold') return this.#store(unstorable(code), timing, code)
    this.unstored = 'given-back'
    await this.#abandon(code)
    return (await wasDecidedMeanwhile(this.claim)) ? 'lost' : 'failed'
  }

  /** Never throws but for a broken invariant. */
  async #store(result: StoredResult, timing: Timing, code?: UnstorableCode): Promise<Completed> {
    this.#checkpoints?.callOff()
    const stored = new Completion(this.claim, timing, code).store(result)
    const awaited = this.#onEnd && awaitedResultsOf(this.claim.call.plan.store).add(stored)
    const outcome = await (awaited ? stored.finally(() => awaited.delete(stored)) : stored)
    return outcome === 'too-large' ? this.#unstorable('RESULT_TOO_LARGE', timing) : outcome
  }

  #report(event: Parameters<Claim['report']>[0], timing: Timing, details: Details): void {
    this.claim.report(event, { ...timing.elapsed(), ...details })
  }

  /** Never throws: the claim then stays until its lease ends. */
  async #abandon(code?: UnstorableCode, error: string | undefined = code): Promise<void> {
    // Another attempt would take a step again that is still under way: a charge beside one that has failed.
    const isSettled = await this.checkpoints.settle()
    if (!isSettled) this.#leave('still-running')
    else if (this.#mustStayHeld() || this.checkpoints.failedForGood.size > 0) this.#leave('unknown')
    else await this.#sendAbandon(code, error)
  }

  #leave(reason: 'still-running' | 'unknown'): void {
    this.#isLeft = true
    this.claim.lease.finish('finished')
    this.claim.report('abandon-failed', { reason })
  }

  async #sendAbandon(code?: UnstorableCode, error?: string): Promise<void> {
    const { call, lease, owner, isPending: pending } = this.claim
    const timing = this.claim.startTiming()
    const { plan, key, limit } = call
    lease.pause()
    try {
      const { startedAt } = timing
      const options = { sentAt: startedAt, timeoutMs: limit.requestMs(startedAt), ...timing.options }
      const retainMs = plan.hold && this.checkpoints.size > 0 ? heldRetention(plan) : plan.retainMs
      const command = { type: 'once.abandon', key, owner, retainMs, pending, error } as const
      const { outcome } = await lease.fromOrigin(() => plan.store.execute(command, options))
      if (outcome === 'lost') lease.lose('lost')
      else this.#report('abandoned', timing, { code, reason: outcome === 'abandoned' ? undefined : outcome })
    } catch (error) {
      this.#report('abandon-failed', timing, { code: isAlonceError(error) ? error.code : undefined })
    } finally {
      lease.finish('finished')
    }
  }
}
