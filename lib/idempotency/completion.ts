import { InvariantError, isAlonceError } from '../errors.ts'
import type { Timing } from '../lease/timing.ts'
import type { OnceComplete, Replies, SendOptions } from '../records/command.ts'
import type { StoredResult } from '../records/record.ts'
import type { ClockReading } from '../records/time.ts'
import { sleep } from '../runtime.ts'
import { noteLateResult } from '../stores/late-results.ts'
import { type Claim, Delivery } from './claim.ts'
import { type UnstorableCode, unstorable } from './result-encoding.ts'

/** From here on a result may be too much for the line. */
const LARGE_BYTES = 65_536
/** From here on for a full disk, which still has room for the note that there is none. */
const SMALL_BYTES = 256
/** A sending and the pause before the next take no longer. */
const LAST_TRY_MS = 7000
/** A refusal may come before the answer to a read that was sent with it. */
const READ_MS = 50
/** Some stores can't renew a lease while they write the result. It must last for a line as slow as this. */
const SLOW_BYTES_PER_MS = 100

type Reply = Replies['once.complete']

/** `failed`: not while the caller waited. */
export type Completed = Reply['outcome'] | 'failed'

const sizeOf = ({ body }: StoredResult): number => (body as Uint8Array).byteLength

/** Takes an attempt's outcome to the store: while its caller waits, then while its lease lasts, then for as long as an outage may. */
export class Completion {
  readonly #claim: Claim
  readonly #timing: Timing
  /** Why a note is stored in place of the result. */
  #code: UnstorableCode | undefined
  #isLate = false

  constructor(claim: Claim, timing: Timing, code?: UnstorableCode) {
    this.#claim = claim
    this.#timing = timing
    this.#code = code
  }

  /** Reports what came of it. `too-large`: the store's own limit is lower than it says. Never throws but for a broken invariant. */
  async store(result: StoredResult): Promise<Completed | 'too-large'> {
    const { call, lease, owner, isOnLambda } = this.#claim
    const { plan, key, traceparent } = call
    const bytes = sizeOf(result)
    const transferMs = bytes / SLOW_BYTES_PER_MS
    if (transferMs > plan.leaseMs) await lease.renew(transferMs).catch(() => undefined) // the completion finds out
    lease.pause()
    const command = { type: 'once.complete', key, owner, result: { ...result, traceparent }, retainMs: plan.retainMs } as const
    const delivery = new Delivery(this.#claim, this.#timing, (options) => this.#send(command, options))
    try {
      // Lambda freezes the process after the answer, and nothing is sent on. Nor is a large result, if its note gets through.
      const isSmall = bytes < LARGE_BYTES
      // That note, or sending on, needs its part of the lease.
      const share = isOnLambda && isSmall ? undefined : 0.5
      return this.report((await delivery.whileAwaited(!isOnLambda && isSmall, share)).outcome)
    } catch (error) {
      if (error instanceof InvariantError) throw error
      if (isAlonceError(error, 'RESULT_TOO_LARGE') && !this.#code) return 'too-large'
      if (bytes >= LARGE_BYTES && (await lease.fromOrigin(() => this.#isNoted(command)))) return this.report('completed')
      this.#claim.report('completion-failed', { ...this.#timing.elapsed(), code: isAlonceError(error) ? error.code : undefined })
      // The caller gets its answer now. A completion that arrives later still spares the next one another run.
      this.#isLate = true
      const report = (reply: Reply | undefined): unknown => reply && this.report(reply.outcome)
      const withinLease = delivery.whileOurs().then(report)
      void withinLease.catch(() => delivery.afterLease('result', bytes).then(report))
      // An invocation that waited for it would time out, and that causes the very duplicate.
      if (!isOnLambda) noteLateResult(plan.store, withinLease)
      return 'failed'
    } finally {
      lease.finish('finished')
    }
  }

  report(outcome: Reply['outcome']): Reply['outcome'] {
    const claim = this.#claim
    const elapsed = this.#timing.elapsed()
    if (outcome === 'completed')
      claim.report(outcome, { ...elapsed, code: this.#code, durationMs: claim.lease.ageMs(this.#timing.now()) })
    if (outcome === 'uncertain') claim.report('completion-failed', { ...elapsed, reason: outcome, code: 'OUTCOME_UNCERTAIN' })
    if (outcome === 'lost') claim.lease.lose(outcome)
    return outcome
  }

  async #send(command: OnceComplete, options: SendOptions): Promise<Reply> {
    const { lease, call } = this.#claim
    const { store, leaseMs } = call.plan
    // Only near the lease's end: until then an outage may pass, and the result get through.
    const leftMs = this.#isLate ? lease.recordLeftMs(options.sentAt as ClockReading) : leaseMs
    const isLast = leftMs < leaseMs / 3 && sizeOf(command.result) >= (leftMs < LAST_TRY_MS ? SMALL_BYTES : LARGE_BYTES)
    // And only if the store answers meanwhile: else the note might be the first request after an outage.
    const record = isLast && store.read(command.key).catch(() => undefined)
    try {
      return await store.execute(command, { ...options, onUpload: lease.onUpload })
    } catch (error) {
      const isAnswering = record && (await Promise.race([record, sleep(store.runtime.timer, READ_MS)]))
      if (isAnswering && (await this.#isNoted(command))) return { outcome: 'completed' }
      throw error
    }
  }

  /** A result may be more than the line or the server takes, each time anew. That the function has run matters more. */
  async #isNoted(command: OnceComplete): Promise<boolean> {
    const { plan, limit } = this.#claim.call
    // The note says that the function has succeeded.
    if (command.result.form !== 'value' || plan.onUnstorable !== 'hold') return false
    const options = { resent: true, timeoutMs: limit.requestMs(this.#claim.startTiming().startedAt) }
    const reply = await plan.store.execute({ ...command, result: unstorable('RESULT_TOO_LARGE') }, options).catch(() => undefined)
    if (reply?.outcome === 'completed') this.#code = 'RESULT_TOO_LARGE'
    return reply?.outcome === 'completed'
  }
}
