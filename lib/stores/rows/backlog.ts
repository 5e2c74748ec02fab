/** In small requests. A pool of ten connections serves so many well within the time of one. */
const MAX_WEIGHT = 100
/** A slower client gets what it has lately served in this time, in milliseconds: so long is its queue then (Little's law). */
const QUEUE_MS = 500
const MIN_WEIGHT = 4
/** No request weighs more, so that none shuts the others out alone. */
const HEAVY = MAX_WEIGHT / 2
/** So many characters weigh as much as a request: the limit is a megabyte, a second of a slow line. */
const CHARS_PER_REQUEST = 10_000
/** How long the limit stays after the last request that was given up, in milliseconds. */
const WARY_MS = 10_000
/** So many requests have come too late or were dropped, with no quick answer between: the queue is standing (as in CoDel, RFC 8289). */
const MAX_OVERDUE = 20
/** And for so long, in milliseconds: after one stall many come at once, and a cluster fails all those of a dead shard together. */
const STANDING_MS = 2000
/** One request in this time passes in any case, in milliseconds: a client may never settle what it has lost. */
const PROBE_MS = 1000
/** And a small one under a key that has not hung: it may be another shard's. */
const FRESH_PROBE_MS = 100

interface Request {
  readonly key: string | undefined
  readonly chars: number
  /** It would begin an operation or take a lock. Half of the room is kept for what has begun, whose lease is running. */
  readonly isNew?: boolean
  /** The store's `requestTimeoutMs`: a pool that drops its waiters has no longer queue than that. */
  readonly timeoutMs?: number
}

export interface Entry {
  readonly key: string | undefined
  readonly weight: number
  readonly sentAtMs: number
  /** An answer that comes sooner is quick. It is late only after twice this time, though its caller may have had less left. */
  readonly quickMs: number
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
  #overdue = { count: 0, sinceMs: 0, lastMs: 0 }
  #served = { weight: 0, atMs: 0 }
  #waryUntilMs = Number.NEGATIVE_INFINITY
  #probeAtMs = Number.NEGATIVE_INFINITY
  #freshProbeAtMs = Number.NEGATIVE_INFINITY

  /** `undefined`: it must not be sent now. Times are those of the monotonic clock. */
  admit(request: Request, nowMs: number): Entry | undefined {
    const isFull = nowMs < this.#waryUntilMs && this.#weight >= this.#limit(nowMs) / (request.isNew ? 2 : 1)
    if (isFull && !this.#takeForProbe(request, nowMs)) return undefined
    const entry = {
      key: request.key,
      weight: Math.min(HEAVY, 1 + Math.floor(request.chars / CHARS_PER_REQUEST)),
      sentAtMs: nowMs,
      quickMs: Math.min(QUEUE_MS, (request.timeoutMs ?? Number.POSITIVE_INFINITY) / 2),
    }
    this.#awaited.add(entry)
    this.#weight += entry.weight
    return entry
  }

  #limit(nowMs: number): number {
    return Math.min(MAX_WEIGHT, Math.max(MIN_WEIGHT, this.#servedLately(nowMs)))
  }

  /** An exponential moving sum. Answers that came too late count too. */
  #servedLately(nowMs: number): number {
    return this.#served.weight * Math.exp(Math.min(0, this.#served.atMs - nowMs) / QUEUE_MS)
  }

  #takeForProbe({ key, chars }: Request, nowMs: number): boolean {
    if (nowMs >= this.#probeAtMs) this.#probeAtMs = nowMs + PROBE_MS
    else if (nowMs < this.#freshProbeAtMs || chars >= CHARS_PER_REQUEST || this.#hasHung(key)) return false
    else this.#freshProbeAtMs = nowMs + FRESH_PROBE_MS
    return true
  }

  #hasHung(key: string | undefined): boolean {
    for (const entry of this.#givenUp) if (entry.key === key) return true
    return false
  }

  giveUp(entry: Entry, nowMs: number): void {
    if (!this.#awaited.delete(entry)) return
    this.#givenUp.add(entry)
    this.#givenUpWeight += entry.weight
    if (this.#givenUpWeight >= MAX_WEIGHT) this.#waryUntilMs = nowMs + WARY_MS
  }

  /** An answer in time shows that those that were given up are not in the way. If it has overtaken many, they stand in no common queue. */
  answered(entry: Entry, nowMs: number): void {
    this.#served = { weight: this.#servedLately(nowMs) + entry.weight, atMs: nowMs }
    const tookMs = nowMs - entry.sentAtMs
    if (this.#awaited.has(entry)) {
      if (tookMs < entry.quickMs) this.#overdue.count = 0
      if (this.#givenUpWeight >= HEAVY) this.#waryUntilMs = Number.NEGATIVE_INFINITY
      for (const earlier of this.#givenUp) this.#remove(earlier)
    } else if (tookMs >= 2 * entry.quickMs) this.#noteOverdue(nowMs)
    this.#remove(entry)
  }

  /** A client with a time-out of its own drops what has waited too long. Its queue stays so long then that no answer comes in time. */
  failed(entry: Entry, nowMs: number): void {
    if (nowMs - entry.sentAtMs >= entry.quickMs) this.#noteOverdue(nowMs)
    this.#remove(entry)
  }

  #noteOverdue(nowMs: number): void {
    const run = this.#overdue
    if (nowMs - run.lastMs > STANDING_MS) run.count = 0
    if (run.count++ === 0) run.sinceMs = nowMs
    run.lastMs = nowMs
    if (run.count < MAX_OVERDUE || nowMs - run.sinceMs < STANDING_MS) return
    run.count = 0
    this.#waryUntilMs = nowMs + WARY_MS
  }

  #remove(entry: Entry): void {
    if (this.#givenUp.delete(entry)) this.#givenUpWeight -= entry.weight
    else if (!this.#awaited.delete(entry)) return
    this.#weight -= entry.weight
  }
}
