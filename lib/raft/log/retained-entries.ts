import { after, type Entry, type LogIndex, NO_INDEX, NO_TERM, type Term } from '../core/entry.ts'
import { assertUsage } from './failure.ts'
import { SECTOR } from './sectors.ts'

/** The entry before the first one that is kept. Its term is unknown if the segment that contained it was removed. */
export interface LogBase {
  readonly index: LogIndex
  readonly term: Term | undefined
}

export const EMPTY_BASE: LogBase = Object.freeze({ index: NO_INDEX, term: NO_TERM })

/** The log's entries in memory, for reads: all from the base on. Compaction keeps them few. */
export class RetainedEntries {
  #base: LogBase
  #entries: Entry[] = []
  /** A running total of bytes: one for the base, and one for each entry. */
  #totals: number[] = [0]

  constructor(base: LogBase = EMPTY_BASE, entries: readonly Entry[] = []) {
    this.#base = { index: base.index, term: base.term }
    this.append(entries)
  }

  get base(): LogBase {
    return this.#base
  }
  get firstIndex(): LogIndex {
    return after(this.#base.index)
  }
  get lastIndex(): LogIndex {
    return (this.#base.index + this.#entries.length) as LogIndex
  }

  term(index: LogIndex): Term | undefined {
    return index === this.#base.index ? this.#base.term : this.#entries[index - this.firstIndex]?.term
  }

  /** From `from` up to, but without, `to`. */
  slice(from: LogIndex, to: LogIndex): readonly Entry[] {
    assertUsage(from >= this.firstIndex, () => `entry ${from} was requested; the first one kept is ${this.firstIndex}`)
    assertUsage(
      from <= to && to <= this.lastIndex + 1,
      () => `entries ${from} to ${to} were requested; the last one is ${this.lastIndex}`,
    )
    return this.#entries.slice(from - this.firstIndex, to - this.firstIndex)
  }

  /** The size of the entries after `from`, up to `to`. Each counts a sector more than its data: a small one costs that much. */
  bytesBetween(from: number, to: number): number {
    return this.#totalAt(to) - this.#totalAt(from)
  }

  /** The lowest index after which the entries up to `to` have at most `bytes`. */
  indexBefore(to: number, bytes: number): LogIndex {
    let [low, high]: [number, number] = [this.#base.index, to]
    while (low < high) {
      const middle = Math.floor((low + high) / 2)
      if (this.bytesBetween(middle, to) <= bytes) high = middle
      else low = middle + 1
    }
    return high as LogIndex
  }

  #totalAt(index: number): number {
    return this.#totals[Math.min(Math.max(0, index - this.#base.index), this.#entries.length)] as number
  }

  /** `entries` replace everything from their first index on. The caller makes sure that there is no gap. */
  append(entries: readonly Entry[]): void {
    const first = entries[0]
    if (!first) return
    this.#entries.length = first.index - this.firstIndex
    this.#totals.length = this.#entries.length + 1
    for (const entry of entries) {
      this.#totals.push(this.#totalAt(entry.index - 1) + entry.data.length + SECTOR)
      this.#entries.push(entry)
    }
  }

  compact(upTo: LogIndex): void {
    if (upTo <= this.#base.index) return
    const base = { index: upTo, term: this.term(upTo) }
    this.#entries.splice(0, upTo - this.#base.index)
    this.#totals.splice(0, upTo - this.#base.index)
    this.#base = base
  }

  reset(base: LogBase): void {
    this.#base = base
    this.#entries = []
    this.#totals = [0]
  }
}
