import { sleep } from '../runtime.ts'
import type { Store } from '../stores/store.ts'

/** Twice as many requests as are answered within this time still arrive within the second that a request may take. */
const QUICK_MS = 400

const windows = /* @__PURE__ */ new WeakMap<Store, SendWindow>()

export function windowOf(store: Store): SendWindow {
  const window = windows.get(store) ?? new SendWindow(store)
  windows.set(store, window)
  return window
}

/**
 * How many late results a store is sent at once. All at once, they would share a slow line until each times out, and begin anew until their
 * leases end. So one goes first, each quick answer makes room for one more, and a failure halves the room (Jacobson, Congestion Avoidance
 * and Control, 1988).
 */
class SendWindow {
  readonly #store: Store
  readonly #waiting = new Set<AbortController>()
  #size = 1
  #underWay = 0

  constructor(store: Store) {
    this.#store = store
  }

  /** After `patienceMs` it is sent out of turn: those in front may be for a shard that hangs. */
  async send<R>(patienceMs: number, request: () => Promise<R>): Promise<R> {
    const { clock, timer } = this.#store.runtime
    const turn = new AbortController()
    this.#waiting.add(turn)
    this.#admit()
    await sleep(timer, patienceMs, turn.signal)
    if (this.#waiting.delete(turn)) this.#underWay++
    const sentAtMs = clock.monotonic()
    try {
      const reply = await request()
      if (this.#waiting.size > 0 && clock.monotonic() - sentAtMs < QUICK_MS) this.#size++
      return reply
    } catch (error) {
      this.#size = Math.ceil(this.#size / 2)
      throw error
    } finally {
      this.#underWay--
      this.#admit()
    }
  }

  #admit(): void {
    for (const turn of this.#waiting) {
      if (this.#underWay >= this.#size) return
      this.#underWay++
      this.#waiting.delete(turn)
      turn.abort()
    }
  }
}
