import { isAlonceError } from '../errors.ts'
import { sleep } from '../runtime.ts'
import type { Store } from '../stores/store.ts'

/** Twice as many requests as are answered within this time still arrive within the second that a request may take. */
const QUICK_MS = 400

/** What was refused fills no line. To hold back then would leave a throttled store's capacity to new begins. */
function isRefusal(error: unknown): boolean {
  if (!isAlonceError(error)) return false
  // The last request counts, which the cause tells of: `maybeApplied` stays once any has had no answer.
  if (isAlonceError(error.cause)) return isRefusal(error.cause)
  const { name, $fault } = (error.cause ?? {}) as { readonly name?: string; readonly $fault?: string }
  return (error.maybeApplied === false || $fault === 'client') && name !== 'TimeoutError'
}

const windows = /* @__PURE__ */ new WeakMap<Store, SendWindow>()

/** Results are late. What else is sent again then waits with them, or it would keep the line full. */
export const isCongested = (store: Store): boolean => windows.has(store)

export function windowOf(store: Store): SendWindow {
  return windows.getOrInsertComputed(store, () => new SendWindow(store))
}

/**
 * How many late results a store is sent at once. All at once, they would share a slow line until each times out, and begin anew until their
 * leases end. So one goes first, each quick answer makes room for one more, as does a whole round of slow ones, and a time-out halves the
 * room (Jacobson, Congestion Avoidance and Control, 1988).
 */
class SendWindow {
  readonly #store: Store
  readonly #waiting = new Set<AbortController>()
  #size = 1
  #underWay = 0

  constructor(store: Store) {
    this.#store = store
  }

  /** After `patienceMs` it is sent out of turn, unless `onOverdue` throws. */
  async send<R>(request: () => Promise<R>, patienceMs: number, onOverdue: () => void): Promise<R> {
    const { clock, timer } = this.#store.runtime
    const turn = new AbortController()
    this.#waiting.add(turn)
    this.#admit()
    await sleep(timer, patienceMs, turn.signal)
    if (this.#waiting.delete(turn)) {
      onOverdue()
      this.#underWay++
    }
    const sentAtMs = clock.monotonic()
    try {
      const reply = await request()
      this.#size += clock.monotonic() - sentAtMs < QUICK_MS ? 1 : 1 / this.#size
      return reply
    } catch (error) {
      this.#size = isRefusal(error) ? this.#size + 1 : Math.ceil(this.#size / 2)
      throw error
    } finally {
      this.#underWay--
      this.#admit()
      // The next congestion may be another.
      if (this.#underWay === 0) windows.delete(this.#store)
    }
  }

  #admit(): void {
    for (const turn of this.#waiting) {
      if (this.#underWay + 1 > this.#size) return
      this.#underWay++
      this.#waiting.delete(turn)
      turn.abort()
    }
  }
}
