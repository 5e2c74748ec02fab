import type { ClockReading, Interval } from '../../records/time.ts'
import type { Runtime } from '../../runtime.ts'
import { longest, readClock } from '../server-clock.ts'

/**
 * An identity vouches for what the member answers so soon after it, in milliseconds of the member's own clock: ours can't tell how long a
 * request or an answer has lain on the way. To ask after each answer would leave no gap, but it costs a round trip for each new key:
 * bursts took five times as long, and results missed the end of their invocations.
 */
const FRESH_MS = 100
/** Requests that leave within this time share one question, in milliseconds. It also vouches for the answers that we get in that time. */
const SHARED_MS = 50

/** Asks one member for its identity. */
export class Voter {
  /** Gives the member's time. @throws AlonceError unless it has a vote */
  readonly #check: () => Promise<Interval>
  readonly #runtime: Runtime
  /** The last one, unless it has failed. */
  #question: { readonly askedAt: ClockReading; readonly answer: Promise<void> } | undefined
  /** When the member has last shown it: by its own clock, and when we had asked. */
  #shown: { readonly at: Interval; readonly askedAt: ClockReading } | undefined

  constructor(check: () => Promise<Interval>, runtime: Runtime) {
    this.#check = check
    this.#runtime = runtime
  }

  /** It need not be waited for. @throws AlonceError */
  ask(): Promise<void> {
    const isShared = this.#question && longest(this.#question.askedAt, readClock(this.#runtime.clock)) < SHARED_MS
    return (isShared && this.#question?.answer) || this.#askAnew()
  }

  /**
   * Asks a moment after a request: that may leave at the end of this turn, and is the one to get a pool's last connection.
   *
   * @returns what vouches for the answer that the member has given at `now`, or throws AlonceError
   */
  beside(): (now: Interval) => Promise<void> {
    let asked: Promise<void> | undefined
    const ask = (): Promise<void> => {
      cancel()
      asked ??= this.ask()
      return asked
    }
    const cancel = this.#runtime.timer.after(1, () => void ask(), 'background')
    return (now) => this.vouch(now, ask())
  }

  /** For an answer that the member has given at `now`. @throws AlonceError */
  async vouch(now: Interval, question: Promise<void> = this.ask()): Promise<void> {
    const heardAt = readClock(this.#runtime.clock)
    const isFresh = (): boolean => {
      if (!this.#shown) return false
      const { at, askedAt } = this.#shown
      // Either way: a new machine's clock may be behind that of the lost one.
      const apartMs = Math.max(now.latest - at.earliest, at.latest - now.earliest)
      return apartMs < FRESH_MS || longest(askedAt, heardAt) < SHARED_MS
    }
    if (!isFresh()) await this.#briefly(question)
    if (!isFresh()) await this.ask()
  }

  #askAnew(): Promise<void> {
    const askedAt = readClock(this.#runtime.clock)
    const answer = this.#check().then((at) => {
      this.#shown = { at, askedAt }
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
    return promise.finally(this.#runtime.timer.after(SHARED_MS + 1, resolve))
  }
}
