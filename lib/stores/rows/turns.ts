import type { Timer } from '../../runtime.ts'

/** A request that hangs must not hold up the others. Longer than a hundred requests in a row take. */
export const MAX_TURN_MS = 250

/**
 * The callers of one process that want to change the same row take turns: all at once, all but one would be refused and try again. Nothing
 * depends on it, so nobody waits for long.
 */
export class Turns {
  readonly #timer: Timer
  readonly #last = new Map<string, Promise<unknown>>()

  constructor(timer: Timer) {
    this.#timer = timer
  }

  async take<T>(key: string, work: (hasWaited: boolean) => Promise<T>): Promise<T> {
    const before = this.#last.get(key)
    const turn = before === undefined ? work(false) : this.#later(before, work)
    this.#last.set(key, turn)
    try {
      return await turn
    } finally {
      if (this.#last.get(key) === turn) this.#last.delete(key)
    }
  }

  /** Not by `then`, whose callbacks zone.js runs in the async context of another call, and so perhaps of another tenant. */
  async #later<T>(before: Promise<unknown>, work: (hasWaited: boolean) => Promise<T>): Promise<T> {
    await this.#after(before)
    return work(true)
  }

  /** Resolves when that turn has ended, however it did, or has taken too long. */
  #after(before: Promise<unknown>): Promise<void> {
    return new Promise((resolve) => {
      const cancel = this.#timer.after(MAX_TURN_MS, resolve)
      const next = (): void => {
        cancel()
        resolve()
      }
      before.then(next, next)
    })
  }
}
