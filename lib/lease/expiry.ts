import type { ClockReading } from '../records/time.ts'
import { DRIFT, longest, wasSetBack } from '../stores/server-clock.ts'
import type { Store } from '../stores/store.ts'

/** A second of rounding, and one of skew. No more: a stop that both of our clocks have missed looks the same. */
const MAX_EXCUSED_MS = 2000

/**
 * When a record is no longer ours. Any answer can raise the store's latest time: by the rounding of a `Date`, by a host that is ahead,
 * by its own slowness. What the grant has shown stays true all the same, as it does for a process that asks nothing meanwhile. So we
 * count down from the grant, and take whichever leaves more: until our wall clock is set back, or the store's time shows that ours was slow.
 */
export class Expiry {
  readonly #store: Store
  #atMs = Number.NEGATIVE_INFINITY
  #count: { readonly leftMs: number; readonly from: ClockReading } | undefined

  constructor(store: Store) {
    this.#store = store
  }

  /** The store has granted or renewed it, until `atMs` by its clock. For one owner an expiry only rises (V5). */
  raise(atMs: number, now: ClockReading): void {
    const countedMs = this.leftMs(now)
    this.#atMs = Math.max(this.#atMs, atMs)
    const leftMs = this.#atMs - this.#store.now(now).latest
    if (leftMs >= countedMs) this.#count = { leftMs, from: now }
  }

  /** Milliseconds that are left at least; negative after the end. */
  leftMs(now: ClockReading): number {
    const { earliest, latest } = this.#store.now(now)
    const toldMs = this.#atMs - latest
    if (this.#count) {
      const { leftMs, from } = this.#count
      const countedMs = Math.floor(leftMs - longest(from, now) * (1 + DRIFT))
      const isSound = !wasSetBack(this.#store.runtime.clock, from) && countedMs <= this.#atMs - earliest
      if (isSound) return Math.max(toldMs, Math.min(countedMs, toldMs + MAX_EXCUSED_MS))
      this.#count = undefined
    }
    return toldMs
  }
}
