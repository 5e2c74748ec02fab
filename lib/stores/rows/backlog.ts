/** In small requests, as all weights are. Fewer are no queue of our making. */
const MIN_WINDOW = 4
/** So many time-outs in a row show a queue. Fewer may be the slowest answers of a store that has none. */
const MIN_MISSES = 3
/** So many characters weigh as much as a request. */
const CHARS_PER_REQUEST = 10_000
const MAX_WEIGHT = 50
/** The window is forgotten when it has had room for so long, in milliseconds. */
const CALM_MS = 10_000
/** While nothing is answered, one request in this time passes, in milliseconds: a client may never settle what it has lost. */
export const PROBE_MS = 1000
/** And a small one under a key that has not hung: it may be another shard's. */
const FRESH_PROBE_MS = 100

/** `new` would begin an operation or take a lock. `begun` is all else but renewals: results, steps, releases and reads. */
export type Rank = 'renewal' | 'begun' | 'new'

const RENEWALS_FIRST = ['renewal', 'begun'] as const
const BEGUN_FIRST = ['begun', 'renewal'] as const

export interface Request {
  readonly key: string | undefined
  readonly chars: number
  readonly rank: Rank
  /** The store's `requestTimeoutMs`. */
  readonly timeoutMs: number
}

export interface Entry {
  readonly request: Request
  readonly sentAtMs: number
  isGivenUp: boolean
}

const weightOf = ({ chars }: Request): number => Math.min(MAX_WEIGHT, 1 + Math.floor(chars / CHARS_PER_REQUEST))

/** Who has waited longer may stand in a queue. No more than half a second: a pool or a quorum may give up sooner than the store. */
const slowMs = ({ timeoutMs }: Request): number => Math.min(500, timeoutMs / 2)

/**
 * What the client has been given and has not settled. A request that is given up stays in the client's queue. If each were followed by
 * another, nothing would arrive in time again: congestion collapse (Nagle, RFC 896). So time-outs cut the window of what may be sent,
 * and answers widen it (Jacobson, "Congestion Avoidance and Control", 1988). The rest waits here, where running leases can go first.
 *
 * Times are those of the monotonic clock, in milliseconds.
 */
export class Backlog {
  /** How many answers have come in time. */
  served = 0
  /** And how many at all. */
  heard = 0
  /** How often the window was full. */
  crowded = 0
  /** In the order of sending. Without those that a later one has overtaken: they are in nobody's way. */
  readonly #entries = new Set<Entry>()
  readonly #waiting: Record<Rank, Map<Request, () => void>> = { renewal: new Map(), begun: new Map(), new: new Map() }
  /** Woken, and not yet sent. */
  readonly #called = new Set<Request>()
  /** By how much weight renewals are ahead of what else has begun. They take turns: either alone may be more than the client can carry. */
  #lead = 0
  /** Time-outs since the last answer in time. */
  #misses = 0
  #weight = 0
  #window = Number.POSITIVE_INFINITY
  /** It was cut while nothing was answered. That says nothing of how much the store can take, so it widens quickly for what has begun. */
  #isGuess = false
  /** How long the client's queue is to take: half as long as the last request that it has cost. */
  #queueMs = 500
  /** An exponential moving sum of the answers, late ones too, over that time: what fits into such a queue (Little's law). */
  #answers = { weight: 0, atMs: Number.NEGATIVE_INFINITY }
  #narrowedAtMs = Number.NEGATIVE_INFINITY
  #fullAtMs = Number.NEGATIVE_INFINITY
  #probeAtMs = Number.NEGATIVE_INFINITY
  #freshProbeAtMs = Number.NEGATIVE_INFINITY

  /** Whether it may be sent now. */
  admits(request: Request, nowMs: number): boolean {
    if (nowMs - this.#fullAtMs > CALM_MS) this.#window = Number.POSITIVE_INFINITY
    if (this.#hasRoom(request.rank)) return true
    this.crowded++
    this.#fullAtMs = nowMs
    return nowMs - this.#answers.atMs >= slowMs(request) && this.#takeForProbe(request, nowMs)
  }

  /** New work gets half of the window: each of it brings a result and renewals later. */
  #hasRoom(rank: Rank): boolean {
    return this.#weight < this.#window / (rank === 'new' ? 2 : 1)
  }

  #takeForProbe({ key, chars }: Request, nowMs: number): boolean {
    if (nowMs >= this.#probeAtMs) this.#probeAtMs = nowMs + PROBE_MS
    else if (nowMs < this.#freshProbeAtMs || chars >= CHARS_PER_REQUEST || this.#hasHung(key)) return false
    else this.#freshProbeAtMs = nowMs + FRESH_PROBE_MS
    return true
  }

  #hasHung(key: string | undefined): boolean {
    for (const { request, isGivenUp } of this.#entries) if (isGivenUp && request.key === key) return true
    return false
  }

  /** `wake` is called when there is room for it, which is kept until it leaves. */
  wait(request: Request, wake: () => void): void {
    this.#waiting[request.rank].set(request, wake)
  }

  isCalled(request: Request): boolean {
    return this.#called.has(request)
  }

  leave(request: Request): void {
    this.#waiting[request.rank].delete(request)
    if (this.#called.delete(request)) this.#weight -= weightOf(request)
  }

  sent(request: Request, nowMs: number): Entry {
    const entry = { request, sentAtMs: nowMs, isGivenUp: false }
    this.#entries.add(entry)
    this.#weight += weightOf(request)
    return entry
  }

  /** Its caller may have had little time left, so the oldest one tells how long the queue is. */
  giveUp(entry: Entry, nowMs: number): void {
    entry.isGivenUp = true
    const [oldest] = this.#entries
    if (oldest && this.#entries.has(entry)) this.#narrow(oldest, nowMs)
  }

  /** A client with a time-out of its own drops what has waited too long. */
  failed(entry: Entry, nowMs: number): void {
    if (this.#entries.has(entry)) this.#narrow(entry, nowMs)
    this.#remove(entry)
    this.#callNext()
  }

  answered(entry: Entry, nowMs: number): void {
    this.heard++
    const { weight, atMs } = this.#answers
    const kept = Math.exp(Math.min(0, atMs - nowMs) / Math.min(this.#queueMs, entry.request.timeoutMs / 2))
    this.#answers = { weight: weight * kept + weightOf(entry.request), atMs: nowMs }
    this.#window = Math.max(this.#window, this.#answers.weight)
    if (!entry.isGivenUp) {
      this.served++
      this.#misses = 0
      const hasTimeLeft = nowMs - entry.sentAtMs < 0.75 * entry.request.timeoutMs
      const isUrgent = this.#isGuess && hasTimeLeft && this.#waiting.renewal.size + this.#waiting.begun.size > 0
      if (!this.#hasRoom('new')) this.#window += weightOf(entry.request) / (isUrgent ? 1 : this.#window)
      this.#overtake(entry)
    }
    this.#remove(entry)
    this.#callNext()
  }

  /** Once for each round trip. */
  #narrow({ request, sentAtMs }: Entry, nowMs: number): void {
    const isHeeded = sentAtMs < this.#narrowedAtMs && this.#window < Number.POSITIVE_INFINITY
    if (isHeeded || nowMs - sentAtMs < slowMs(request)) return
    if (++this.#misses < MIN_MISSES || this.#entries.size <= MIN_WINDOW) return
    const { weight, atMs } = this.#answers
    const half = Math.min(this.#window, this.#weight) / 2
    // A burst may have been many times what the client takes. Only one that is still answering tells how much that is.
    this.#window = Math.max(MIN_WINDOW, Math.min(half, weight))
    this.#isGuess = nowMs - atMs >= slowMs(request)
    this.#queueMs = (nowMs - sentAtMs) / 2
    this.#narrowedAtMs = this.#fullAtMs = nowMs
  }

  /** Those that had hung stood in no common queue, as with a dead shard: their like needs room beside the others. */
  #overtake({ request, sentAtMs }: Entry): void {
    let hung = 0
    for (const earlier of this.#entries) {
      if (earlier.sentAtMs >= sentAtMs - slowMs(request) / 2) break
      if (earlier.isGivenUp) hung += weightOf(earlier.request)
      this.#remove(earlier)
    }
    this.#window += hung
  }

  #remove(entry: Entry): void {
    if (this.#entries.delete(entry)) this.#weight -= weightOf(entry.request)
  }

  #callNext(): void {
    for (;;) {
      const ranks = (this.#lead > 0 ? BEGUN_FIRST : RENEWALS_FIRST).filter((one) => this.#waiting[one].size > 0)
      const [rank = 'new', other] = ranks
      const [next] = this.#waiting[rank]
      if (!next || !this.#hasRoom(rank)) return
      const [request, wake] = next
      if (other) this.#lead += weightOf(request) * (rank === 'renewal' ? 1 : -1)
      this.#waiting[rank].delete(request)
      this.#called.add(request)
      this.#weight += weightOf(request)
      wake()
    }
  }
}
