import type { LogIndex } from '../core/entry.ts'
import type { NodeSettings } from './options.ts'

/** The cluster time as a leader tells it with a read, in whole milliseconds. */
export interface ToldTime {
  /** What this leader would stamp now. No promise for the future: its successor continues from the last stamp. */
  readonly earliest: number
  /** No later stamp that is committed, by whichever leader, exceeds this plus the real time until then. */
  readonly latest: number
}

type TimeSettings = Pick<NodeSettings, 'maxTimeStepMs' | 'clockDrift'>

interface Stamp {
  /** How far it was ahead of `#fastestMs`. */
  readonly offsetMs: number
  readonly suspendedMs: number
}

const NO_STAMP: Stamp = { offsetMs: Number.POSITIVE_INFINITY, suspendedMs: 0 }

/** Less may be rounding, or a pause between the readings of the two clocks. */
const MIN_SUSPENSION_MS = 20

/**
 * The time by which leases expire. The leader stamps each batch with it. Wall clocks do not move it.
 *
 * Two stamps are never further apart than the real time between them, so no lease ends before its holder expects it. To achieve this,
 * every member continues from the latest stamp that it has applied, a little slower than its own monotonic clock, which may be fast.
 * A new leader therefore continues the last one's time instead of restarting every lease. It makes no stamp before it has applied all
 * earlier ones (`Office`). Compare Gray and Cheriton, "Leases" (1989), and the thesis, §6.4.1.
 *
 * One member's running time is no bound for another's: it was paused, restarted, or applied the last stamp late, and the other was
 * not. Only a committed stamp plus all the time since it was made is one, and only its maker knows when that was.
 */
export class ClusterTime {
  readonly #settings: TimeSettings
  #timeMs = 0
  #lastReading: number
  #lastWall = Number.POSITIVE_INFINITY
  /** What only the wall clock has counted. It may merely have been set. */
  #suspendedMs = 0
  /** The stamps of this term that are not applied yet. */
  readonly #pending = new Map<LogIndex, Stamp>()
  /** The last one that is. */
  #last = NO_STAMP

  constructor(settings: TimeSettings, now: number) {
    this.#settings = settings
    this.#lastReading = now
  }

  /** Whole milliseconds, rounded down, so that nothing expires early. */
  get ms(): number {
    return Math.floor(this.#timeMs)
  }

  /** Undefined without a committed stamp of this term, or since the wall clock has leapt: that must end no reader's lease. */
  get told(): ToldTime | undefined {
    const latest = Math.ceil(this.#fastestMs + this.#last.offsetMs)
    const hasLeapt = this.#suspendedMs - this.#last.suspendedMs > this.#settings.maxTimeStepMs
    return Number.isFinite(latest) && !hasLeapt ? { earliest: this.ms, latest } : undefined
  }

  /** Whether it takes a new stamp to tell the time well: in a new term, after a pause, or after long without one. */
  get isVague(): boolean {
    return this.#fastestMs + this.#last.offsetMs - this.#timeMs > this.#settings.maxTimeStepMs
  }

  get hasPending(): boolean {
    return this.#pending.size > 0
  }

  /** No member's time runs faster than this, even if its clock is fast and this one's slow. */
  get #fastestMs(): number {
    return (this.#lastReading + this.#suspendedMs) * (1 + this.#settings.clockDrift)
  }

  /**
   * `now` is a reading of the monotonic clock. The time advances by at most `maxTimeStepMs`: after a pause of this process, holders on
   * the same machine may have been stopped too, and can still renew their leases. Returns the length of such a pause, or 0.
   */
  observe(now: number, wall: number = now): number {
    const { maxTimeStepMs, clockDrift } = this.#settings
    const stepMs = Math.max(0, now - this.#lastReading)
    this.#timeMs += Math.min(stepMs * (1 - clockDrift), maxTimeStepMs)
    const uncountedMs = wall - this.#lastWall - stepMs
    if (uncountedMs >= MIN_SUSPENSION_MS) this.#suspendedMs += uncountedMs
    this.#lastWall = wall
    this.#lastReading = now
    return stepMs > maxTimeStepMs ? stepMs : 0
  }

  /**
   * A batch with another member's stamp was applied. The time goes back if that member's was slower; otherwise this member's next
   * stamp would be too far from the last one.
   */
  resetTo(stampMs: number): void {
    this.#timeMs = stampMs
  }

  /** The entry at `index` was just proposed with `ms`. */
  stamped(index: LogIndex): void {
    this.#pending.set(index, { offsetMs: this.#timeMs - this.#fastestMs, suspendedMs: this.#suspendedMs })
  }

  committed(index: LogIndex): void {
    this.#last = this.#pending.get(index) ?? this.#last
    this.#pending.delete(index)
  }

  /** This member no longer leads: other entries may take the place of its own. */
  forgetStamps(): void {
    this.#pending.clear()
    this.#last = NO_STAMP
  }
}
