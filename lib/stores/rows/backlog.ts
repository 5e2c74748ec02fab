/** In small requests. A pool of ten connections serves so many well within the time of one. */
const MAX_WEIGHT = 100
/** So many characters weigh as much as a request: the limit is a megabyte, a second of a slow line. */
const CHARS_PER_REQUEST = 10_000
/** How long the limit stays after the last request that was given up, in milliseconds. */
const WARY_MS = 10_000
/** One request in this time passes in any case, in milliseconds: a client may never settle what it has lost. */
const PROBE_MS = 1000

export interface Entry {
  readonly weight: number
}

/**
 * What the client has been given and has not settled. A request that is given up stays in the client's queue. If each were followed by
 * another, that queue would grow for ever and nothing would arrive in time again, results least of all: congestion collapse (Nagle,
 * RFC 896). So once many were given up, no more is sent than the client can serve in time.
 */
export class Backlog {
  readonly #awaited = new Set<Entry>()
  readonly #givenUp = new Set<Entry>()
  #weight = 0
  #givenUpWeight = 0
  #waryUntilMs = Number.NEGATIVE_INFINITY
  #probeAtMs = Number.NEGATIVE_INFINITY

  /** `undefined`: it must not be sent now. Times are those of the monotonic clock. */
  admit(chars: number, nowMs: number): Entry | undefined {
    if (nowMs < this.#waryUntilMs && this.#weight >= MAX_WEIGHT) {
      if (nowMs < this.#probeAtMs) return undefined
      this.#probeAtMs = nowMs + PROBE_MS
    }
    const entry = { weight: 1 + Math.floor(chars / CHARS_PER_REQUEST) }
    this.#awaited.add(entry)
    this.#weight += entry.weight
    return entry
  }

  giveUp(entry: Entry, nowMs: number): void {
    if (!this.#awaited.delete(entry)) return
    this.#givenUp.add(entry)
    this.#givenUpWeight += entry.weight
    if (this.#givenUpWeight >= MAX_WEIGHT) this.#waryUntilMs = nowMs + WARY_MS
  }

  /** An answer in time shows that those that were given up are no longer in the way. */
  answered(entry: Entry): void {
    if (this.#awaited.has(entry)) for (const earlier of this.#givenUp) this.remove(earlier)
    this.remove(entry)
  }

  remove(entry: Entry): void {
    if (this.#givenUp.delete(entry)) this.#givenUpWeight -= entry.weight
    else if (!this.#awaited.delete(entry)) return
    this.#weight -= entry.weight
  }
}
