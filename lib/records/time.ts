/**
 * The store's time, as an interval: nobody outside the store knows it to the millisecond.
 *
 * Both ends are epoch milliseconds. A lease is taken over only when `earliest` is past its end, and its holder trusts it only while
 * `latest` is before its end: so the two never believe in it at once.
 */
export interface Interval {
  readonly earliest: number
  readonly latest: number
}

/** Both clocks of this process at one moment. The wall clock jumps, and the monotonic one may stop while a process is frozen. */
export interface ClockReading {
  /** Milliseconds since an arbitrary moment. */
  readonly monotonic: number
  /** Epoch milliseconds. */
  readonly wall: number
}

/** Before the store's first reply: nothing can be taken over, and no lease can be trusted. */
export const UNKNOWN_TIME: Interval = /* @__PURE__ */ Object.freeze({
  earliest: Number.NEGATIVE_INFINITY,
  latest: Number.POSITIVE_INFINITY,
})

/** The time of a store that has its own clock (memory, Raft). */
export const exactly = (ms: number): Interval => ({ earliest: ms, latest: ms })

/** When, and in which sending, a command reaches a record. */
export interface Moment extends Interval {
  /** The latest time at which this command can have been *first* sent: one that is older than the last release is a late duplicate. */
  readonly sentAtMs: number
  /** An earlier sending of the same command may have been applied already: a refusal is then `uncertain`, not `lost`. */
  readonly resent: boolean
  /** What a new record's fence and version start from: larger than any fence that a deleted record of this key ever had. */
  readonly seed: number
}

export const DAY_MS = 86_400_000
/** The most that `retainMs` may be: 100 years. A bundler would keep a product where nobody uses it. */
export const MAX_RETAIN_MS = 3_153_600_000_000
/** The least for which the steps of a held attempt are kept, whatever `retainMs` says: 400 days. */
export const HELD_RETAIN_MS = 34_560_000_000
