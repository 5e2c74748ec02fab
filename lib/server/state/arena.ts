import { SEGMENT_BYTES, Segment } from './segment.ts'

const FIRST_BYTES = 1024
/** A larger entry has a segment to itself, and is never moved. */
const MAX_SHARED_BYTES = SEGMENT_BYTES / 8
/** A segment is cleaned when one part in so many is dead. So each byte that dies has to pay for so many. */
const CLEAN_AT = 8

export const offsetOf = (address: number): number => address & (SEGMENT_BYTES - 1)

/**
 * Memory that the garbage collector need not look into, after Rumble, Kejriwal and Ousterhout, "Log-structured Memory for DRAM-based
 * Storage" (2014): entries are appended, and a cleaner moves the live ones out of a segment that has too many dead.
 *
 * A segment is never used again: it is freed when no snapshot and no reader has it any more. So none of them has to be closed.
 */
export class Arena {
  readonly #segments = new Map<number, Segment>()
  readonly #dirty = new Set<Segment>()
  /** Where entries are appended. Those that have survived a cleaning will mostly stay, so they lie apart from the new ones. */
  readonly #heads: { fresh?: Segment; survivors?: Segment } = {}
  #lastId = 0
  /** Each snapshot ends one. */
  #generation = 1
  /** How many bytes the cleaner may go through. */
  #credit = 0
  bytes = 0

  segmentOf(address: number): Segment {
    return this.#segments.get(Math.floor(address / SEGMENT_BYTES)) as Segment
  }

  /** It skips those that go meanwhile, and includes those that come. */
  segments(): Iterator<Segment, undefined> {
    return this.#segments.values()
  }

  allocate(bytes: number): Segment {
    const segment = new Segment(++this.#lastId * SEGMENT_BYTES, bytes)
    this.#segments.set(this.#lastId, segment)
    this.bytes += bytes
    return segment
  }

  roomFor(bytes: number, age: 'fresh' | 'survivors'): Segment {
    if (bytes > MAX_SHARED_BYTES) return this.allocate(bytes)
    const head = this.#heads[age]
    if (head && head.used + bytes <= head.buffer.length) return head
    this.#heads[age] = this.allocate(Math.min(SEGMENT_BYTES, bytes + Math.max(FIRST_BYTES, this.bytes)))
    if (head) this.#review(head)
    return this.#heads[age]
  }

  kill(address: number): void {
    const segment = this.segmentOf(address)
    const at = offsetOf(address)
    segment.kill(at, this.#generation)
    this.#credit = Math.min(this.#credit + CLEAN_AT * (segment.end(at) - at), CLEAN_AT * SEGMENT_BYTES)
    if (segment !== this.#heads.fresh && segment !== this.#heads.survivors) this.#review(segment)
  }

  /** As much as has been paid for. `moved` is told of each entry. */
  clean(moved: (from: number, to: number) => void): void {
    if (this.#dirty.size === 0) return
    for (const segment of this.#dirty) {
      if (this.#credit <= 0) return
      this.#credit -= segment.used - segment.deadBytes
      for (let at = 0; at < segment.used; at = segment.end(at)) {
        if (!segment.isLive(at)) continue
        const target = this.roomFor(segment.end(at) - at, 'survivors')
        segment.buffer.copy(target.buffer, target.used, at, segment.end(at))
        moved(segment.address + at, target.admit())
      }
      this.#drop(segment)
    }
  }

  /** The live entries as of this call. */
  snapshot(): Iterable<Uint8Array> {
    const left = [...this.#segments.values()].reverse()
    const used = new Map(Object.values(this.#heads).map((head) => [head, head.used]))
    const generation = this.#generation++
    return (function* () {
      for (let segment = left.pop(); segment; segment = left.pop()) {
        yield* segment.pieces(used.get(segment) ?? segment.used, generation)
      }
    })()
  }

  #review(segment: Segment): void {
    if (segment.deadBytes === segment.used) this.#drop(segment)
    else if (segment.deadBytes * CLEAN_AT >= segment.used) this.#dirty.add(segment)
  }

  #drop(segment: Segment): void {
    this.#segments.delete(segment.address / SEGMENT_BYTES)
    this.#dirty.delete(segment)
    this.bytes -= segment.buffer.length
  }
}
