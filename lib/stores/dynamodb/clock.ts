import type { SendOptions } from '../../records/command.ts'
import type { ClockReading, Interval, Moment } from '../../records/time.ts'
import type { Clock } from '../../runtime.ts'
import { type Observation, ServerClock } from '../server-clock.ts'

/** An HTTP `Date` has whole seconds. */
const RESOLUTION_MS = 1000
/**
 * A process that was frozen and one whose wall clock was set forward look the same from inside. The latest time that it can be
 * allows for the one and the earliest for the other: a new lease would be longer by this much, and a dead holder's would seem so.
 */
const MAX_DISAGREEMENT_MS = 2000
/** `CLOCK_SPREAD_MS` of `lib/records/late.ts` counts on it. */
const MAX_WIDTH_MS = RESOLUTION_MS + 60_000
/** By then our clocks may have drifted by a second, and the next lease would be longer by that. */
export const MAX_AGE_MS = 900_000

/**
 * DynamoDB's time, from the `Date` header of its replies. Nothing is known before the first one, so the first request of a
 * store is a read. So is the next one after a quarter of an hour without a reply, and when our own clocks disagree, as after a freeze.
 */
export class TableClock {
  readonly #server: ServerClock
  readonly #guardMs: number

  /** `guardMs`: how far apart the clocks of DynamoDB's hosts may be. */
  constructor(clock: Clock, guardMs: number) {
    this.#server = new ServerClock(clock, RESOLUTION_MS)
    this.#guardMs = guardMs
  }

  get known(): boolean {
    return this.#server.known
  }

  /** Whether a command may begin with what is known, or must learn the time first. `excusedMs`: see `ServerClock.isSlow`. */
  isClear(at: ClockReading, excusedMs = 0): boolean {
    const { earliest, latest } = this.#server.read(at)
    if (this.#server.disagreementMs(at) > MAX_DISAGREEMENT_MS || this.#server.isSlow(excusedMs)) return false
    return latest - earliest <= MAX_WIDTH_MS && this.#server.ageMs(at) <= MAX_AGE_MS
  }

  observe(observation: Observation): void {
    this.#server.observe(observation)
  }

  now(at?: ClockReading): Interval {
    const { earliest, latest } = this.#server.read(at)
    return { earliest: earliest - this.#guardMs, latest }
  }

  /** The moment of a command whose first request is about to be sent. Every later request of the command says the same. */
  moment(at: ClockReading, { resent = false, firstSentAtMs }: SendOptions): Moment {
    const { earliest, latest } = this.now(at)
    return {
      earliest: Math.max(0, earliest),
      latest,
      seed: latest,
      sentAtMs: firstSentAt(resent, firstSentAtMs) ?? latest,
      resent,
    }
  }
}

/**
 * Callers take this from `now().latest`, which is infinite before our first reply. Nobody knows then when the command was first
 * sent, so it may be older than any tombstone.
 */
function firstSentAt(resent: boolean, firstSentAtMs: number | undefined): number | undefined {
  if (!resent || firstSentAtMs === undefined) return undefined
  return Number.isFinite(firstSentAtMs) ? firstSentAtMs : 0
}
