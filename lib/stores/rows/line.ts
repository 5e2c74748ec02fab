import type { RowsCall } from './call.ts'

/** A pool of ten connections serves so many well within the time of one request. */
const MAX_AT_ONCE = 100

/**
 * New work waits here while the database is busy. In the client's own line its time would run out, and what is sent again would make that
 * line longer: a burst of calls would look like an outage.
 */
export class Line {
  readonly #waiting = new Set<() => void>()
  readonly #busy: Set<Line>
  #taken = 0
  #served = 0

  /** `busy`: the lines of one client that have places taken. Each gets an equal part of them. */
  constructor(busy: Set<Line>) {
    this.#busy = busy
  }

  get #hasRoom(): boolean {
    return this.#taken < MAX_AT_ONCE / this.#busy.size
  }

  /**
   * Sets the call's `stepAside`: the database answers, but the row is busy, or denied. Those behind need not wait for that.
   *
   * @throws AlonceError `STORE_UNAVAILABLE` when those in front are not served either, or the caller's own time is over
   */
  async take<T>(call: RowsCall, work: () => Promise<T>): Promise<T> {
    this.#busy.add(this)
    if (this.#hasRoom && this.#waiting.size === 0) this.#taken++
    else await this.#wait(call)
    let hasPlace = true
    const stepAside = (): void => {
      if (!hasPlace) return
      hasPlace = false
      this.#served++
      this.#passOn()
    }
    call.stepAside = stepAside
    try {
      const result = await work()
      stepAside()
      return result
    } finally {
      if (hasPlace) this.#passOn()
    }
  }

  async #wait(call: RowsCall): Promise<void> {
    const { promise: turn, resolve } = Promise.withResolvers<void>()
    this.#waiting.add(resolve)
    try {
      while (this.#waiting.has(resolve)) {
        const served = this.#served
        await call.standInLine(turn, () => this.#served > served)
      }
      call.onTurn()
    } catch (error) {
      if (!this.#waiting.delete(resolve)) this.#passOn()
      throw error
    }
  }

  #passOn(): void {
    this.#taken--
    for (const next of this.#waiting) {
      if (!this.#hasRoom) break
      this.#taken++
      this.#waiting.delete(next)
      next()
    }
    if (this.#taken === 0) this.#busy.delete(this)
  }
}
