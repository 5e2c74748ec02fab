import { AlonceError, isAlonceError } from '../errors.ts'
import type { Timing } from '../lease/timing.ts'
import type { InProgress } from '../records/command.ts'
import type { AlonceRecord, RecordKey } from '../records/record.ts'
import { backOffMs, sleep } from '../runtime.ts'
import { readClock } from '../stores/server-clock.ts'
import type { Store } from '../stores/store.ts'
import type { Call } from './claim.ts'

/** The longest pause is also what a waiter may be late by when the owner fails. */
const PAUSE_MS = [25, 500] as const
/** Running attempts end long before their leases do, as a rule: it is worth asking again. */
const MAX_RETRY_AFTER_MS = 5000
const MIN_RETRY_AFTER_MS = 100

/** The time that one call has for waiting, and the back-off of its reads. */
export class WaitBudget {
  readonly call: Call
  readonly #untilMs: number
  #pauses = 0
  /** The lease whose end somebody has been woken for. */
  #wokenForExpiryMs: number | undefined

  constructor(call: Call) {
    const { startedAt, limit, plan } = call
    this.call = call
    this.#untilMs = startedAt.monotonic + limit.spareMs(plan.waitMs, startedAt)
  }

  get waited(): boolean {
    return this.#pauses > 0
  }

  leftMs(): number {
    return Math.max(0, this.#untilMs - this.call.plan.store.runtime.clock.monotonic())
  }

  /**
   * Longer each time, and ending with the lease if that is sooner: the takeover then happens at once. Only once for each lease: a store
   * whose clock counts in seconds may put the end off again and again by a moment.
   *
   * @throws the reason of `signal`
   */
  async pause(lease: { readonly expiresAtMs: number; readonly leftMs: number }): Promise<void> {
    const { signal, store } = this.call.plan
    const { random, timer } = store.runtime
    let ms = backOffMs(random, this.#pauses++, PAUSE_MS)
    const endsInMs = lease.leftMs + 1
    if (lease.leftMs >= 0 && endsInMs < ms && this.#wokenForExpiryMs !== lease.expiresAtMs) {
      this.#wokenForExpiryMs = lease.expiresAtMs
      ms = endsInMs
    }
    ms = Math.min(ms, this.leftMs())
    await (store.changed?.(this.call.key, { ms, signal }) ?? sleep(timer, ms, signal))
    signal?.throwIfAborted()
  }
}

/** What is known of the attempt that is in the way. */
type Running = Pick<InProgress, 'fence' | 'expiresAtMs' | 'hold' | 'label'>

/**
 * Reads until a begin may succeed: the attempt is completed, given back, over its lease, or the record is gone. Only the
 * begin itself decides; this must not miss a chance, and may be wrong.
 *
 * @throws AlonceError `IN_PROGRESS` when the time for waiting, or the invocation, ends first; the reason of `signal`
 */
export async function untilFree(seen: InProgress, budget: WaitBudget, timing: Timing): Promise<'completed' | 'free'> {
  const { key, plan } = budget.call
  let running: Running = seen
  for (;;) {
    const leftMs = leaseLeftMs(running, plan.store)
    if (budget.leftMs() <= 0 || (running.hold && leftMs < 0)) throw inProgress(key, running, leftMs)
    await budget.pause({ expiresAtMs: running.expiresAtMs, leftMs })
    const record = await read(budget, timing)
    if (budget.call.limit.isOver(readClock(plan.store.runtime.clock))) throw inProgress(key, running, leftMs)
    if (record === 'unknown') continue
    if (record?.kind !== 'once') return 'free'
    if (record.status !== 'in-progress') return record.status === 'completed' ? 'completed' : 'free'
    const { fence, expiresAtMs = 0, hold = false, label } = record
    // A caller that reconciles may take a held attempt over, to find out what became of it.
    running = { fence, expiresAtMs, hold: hold && plan.reconcile === undefined, label }
    if (!running.hold && leaseLeftMs(running, plan.store) < 0) return 'free'
  }
}

/** A read that finds no answer is no news. */
async function read(budget: WaitBudget, timing: Timing): Promise<AlonceRecord | undefined | 'unknown'> {
  try {
    const timeoutMs = Math.max(MIN_RETRY_AFTER_MS, budget.leftMs())
    return await budget.call.plan.store.read(budget.call.key, { timeoutMs, ...timing.options })
  } catch (error) {
    if (isAlonceError(error, 'STORE_UNAVAILABLE')) return 'unknown'
    throw error
  }
}

/** Negative once it has ended for certain. */
const leaseLeftMs = (running: Running, store: Store): number => running.expiresAtMs - store.now().earliest

function inProgress(key: RecordKey, running: Running, leftMs: number): AlonceError {
  if (running.hold && leftMs < 0) return unresolved(key, running)
  const retryAfterMs = Math.ceil(Math.min(MAX_RETRY_AFTER_MS, Math.max(MIN_RETRY_AFTER_MS, leftMs)))
  const message = `Another attempt at this operation is running. Try again in ${retryAfterMs} ms, under the same key.`
  return new AlonceError('IN_PROGRESS', message, { key, retryAfterMs, holder: running.label, fence: running.fence })
}

export function unresolved(key: RecordKey, { fence, label }: Pick<Running, 'fence' | 'label'>): AlonceError {
  const message =
    'An earlier attempt has crashed or failed, and the operation is held (onCrash). A later call asks reconcile again. Or find out what it did, then use "alonce retry", "alonce settle" or "alonce forget".'
  return new AlonceError('IN_PROGRESS', message, { key, holder: label, fence })
}
