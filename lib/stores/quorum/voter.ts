import type { ClockReading } from '../../records/time.ts'
import type { Runtime } from '../../runtime.ts'
import { longest, readClock } from '../server-clock.ts'

/**
 * An identity vouches for the answers that come so soon after it, in milliseconds. To ask after each answer would leave no gap, but it
 * costs a round trip for each new key: bursts took five times as long, and results missed the end of their invocations.
 */
export const FRESH_MS = 100

/** One request for a member's identity. */
interface Question {
  readonly askedAt: ClockReading
  readonly answer: Promise<void>
}

/** Asks one member for its identity. Requests that leave at about the same time share the question. */
export class Voter {
  readonly #check: () => Promise<void>
  readonly #runtime: Runtime
  /** The last one, unless it has failed. */
  #question: Question | undefined
  /** The last one that was answered. */
  #shown: { readonly askedAt: ClockReading; readonly cameAt: ClockReading } | undefined

  constructor(check: () => Promise<void>, runtime: Runtime) {
    this.#check = check
    this.#runtime = runtime
  }

  /** Asks beside a request that has just left. @returns what vouches for its answer, when that has come */
  beside(): () => Promise<void> {
    const sentAt = readClock(this.#runtime.clock)
    const question = this.#ask()
    return async () => {
      const cameAt = readClock(this.#runtime.clock)
      if (!this.#isFresh(sentAt, cameAt)) await this.#briefly(question)
      if (!this.#isFresh(sentAt, cameAt)) await this.#ask()
    }
  }

  /** For this moment. @throws AlonceError */
  async vouch(): Promise<void> {
    const now = readClock(this.#runtime.clock)
    if (!this.#isFresh(now, now)) await this.#ask()
  }

  /** At both ends: an identity may have lain in a socket, and a request may have been sent again by its client. */
  #isFresh(sentAt: ClockReading, cameAt: ClockReading): boolean {
    const shown = this.#shown
    return shown !== undefined && Math.max(longest(shown.askedAt, sentAt), longest(shown.cameAt, cameAt)) < FRESH_MS
  }

  #ask(): Promise<void> {
    const { clock } = this.#runtime
    const askedAt = readClock(clock)
    if (this.#question && longest(this.#question.askedAt, askedAt) < FRESH_MS / 2) return this.#question.answer
    const answer = this.#check().then(() => {
      this.#shown = { askedAt, cameAt: readClock(clock) }
    })
    this.#question = { askedAt, answer }
    answer.catch(() => {
      this.#shown = undefined
      if (this.#question?.answer === answer) this.#question = undefined
    })
    return answer
  }

  /** It may wait for a login that fails or hangs, while the request's connection is free again. */
  #briefly(answer: Promise<void>): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    answer.then(resolve, () => resolve())
    return promise.finally(this.#runtime.timer.after(FRESH_MS / 2 + 1, resolve))
  }
}
