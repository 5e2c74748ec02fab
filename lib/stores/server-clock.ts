import { type ClockReading, type Interval, UNKNOWN_TIME } from '../records/time.ts'
import type { Clock } from '../runtime.ts'

/** Of each pair of clocks: the last reading, and the last that has found the wall clock set back. */
const readings = /* @__PURE__ */ new WeakMap<Clock, { last: ClockReading; setBack?: ClockReading }>()
/** The wall clock has whole milliseconds. */
const JITTER_MS = 2

export function readClock(clock: Clock): ClockReading {
  const now = { monotonic: clock.monotonic(), wall: clock.wall() }
  const seen = readings.getOrInsert(clock, { last: now })
  if (now.wall - seen.last.wall < now.monotonic - seen.last.monotonic - JITTER_MS) seen.setBack = now
  seen.last = now
  return now
}

/** Then `longest` may miss a stop: two readings alone can't tell, if the step and the stop cancel out. */
export const wasSetBack = (clock: Clock, since: ClockReading): boolean =>
  (readings.get(clock)?.setBack?.monotonic ?? Number.NEGATIVE_INFINITY) >= since.monotonic

/** A time stamp of the server's, and between which moments of ours it was made. */
export interface Observation {
  /** Epoch milliseconds, cut down to the clock's resolution. */
  readonly stampMs: number
  /** How much later the server's time may have been: several databases have several clocks. Default: 0. */
  readonly spreadMs?: number | undefined
  readonly sent: ClockReading
  readonly received: ClockReading
}

/** How much faster or slower than the server's our clocks may run: 0.1 %, ten times what quartz is allowed. */
export const DRIFT = 0.001
/** A stamp may have been made at either end of its round trip. By a slower one, a new lease and a dead holder's would be too long. */
const MAX_ROUND_TRIP_MS = 4000

/**
 * A server's clock as an interval, from the time stamps of its replies. After Marzullo and Owicki, "Maintaining the time in
 * a distributed system" (1983), with Cristian's bound on the round trip (1989).
 *
 * The stamp was made some time between sending and receiving. So `latest` is the stamp plus the time since the request was *sent*, by
 * our clock that advanced more; and `earliest` is the stamp plus the time since the reply was *received*, by our clock that advanced
 * less. (A frozen process stops its monotonic clock, an operator turns back its wall clock, rarely both at once.)
 *
 * Intervals are replaced, never intersected: a fleet's hosts differ by some milliseconds, and the intersection of many
 * replies is soon empty. Nor is a clear one kept over a slow one: our clocks may have lost time since, and its `earliest` would make
 * the record in the slow reply look dead.
 */
export class ServerClock {
  readonly #clock: Clock
  readonly #resolutionMs: number
  #last: Observation | undefined

  /** `resolutionMs`: what the stamps are cut down to, 1000 for an HTTP `Date` header. */
  constructor(clock: Clock, resolutionMs: number) {
    this.#clock = clock
    this.#resolutionMs = resolutionMs
  }

  /** An answer that overtook another is the fresher one, whichever arrived last. */
  observe(observation: Observation): void {
    if (!Number.isFinite(observation.stampMs)) return
    if (this.#last && observation.sent.monotonic < this.#last.sent.monotonic) return
    this.#last = observation
  }

  get known(): boolean {
    return this.#last !== undefined
  }

  /** How old the last stamp is, in milliseconds. */
  ageMs(now: ClockReading): number {
    return this.#last ? longest(this.#last.sent, now) : Number.POSITIVE_INFINITY
  }

  /** Of the last stamp, in milliseconds. */
  get roundTripMs(): number {
    return this.#last ? longest(this.#last.sent, this.#last.received) : 0
  }

  /** Whether the time should be learned anew before a lease is made or judged by it. `excusedMs`: what the round trip may take on top. */
  isSlow(excusedMs = 0): boolean {
    return this.roundTripMs > MAX_ROUND_TRIP_MS + excusedMs
  }

  /** How far our two clocks have come apart since the last stamp was asked for, as in a freeze. */
  disagreementMs(now: ClockReading): number {
    return this.#last ? longest(this.#last.sent, now) - shortest(this.#last.sent, now) : 0
  }

  /** The server's time at `now`, in whole milliseconds; `UNKNOWN_TIME` before the first observation. */
  read(now: ClockReading = readClock(this.#clock)): Interval {
    if (!this.#last) return UNKNOWN_TIME
    const { stampMs, spreadMs = 0, sent, received } = this.#last
    const age = longest(sent, now)
    const widening = DRIFT * age
    const earliest = stampMs + Math.max(0, shortest(received, now) - widening)
    return { earliest: Math.floor(earliest), latest: Math.ceil(stampMs + spreadMs + this.#resolutionMs + age + widening) }
  }
}

/** No more than the time that really passed, whichever of our clocks stopped or was turned back. */
export const shortest = (from: ClockReading, to: ClockReading): number =>
  Math.min(to.monotonic - from.monotonic, to.wall - from.wall)

/** No less than the time that really passed. */
export const longest = (from: ClockReading, to: ClockReading): number =>
  Math.max(to.monotonic - from.monotonic, to.wall - from.wall)
