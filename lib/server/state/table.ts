import { invariant } from '../../errors.ts'
import { bufferOf } from '../../stores/raft/codec-bytes.ts'
import { encode, text } from '../../stores/raft/codec-values.ts'
import { Arena, offsetOf } from './arena.ts'
import type { Hash } from './keyed-hash.ts'
import { KEY, type Segment } from './segment.ts'
import { Shard } from './shard.ts'

/** By the highest 10 bits of the hash. */
const SHARDS = 1024
const shardOf = (hash: number): number => hash >>> 22

/** Of one step of a sweep or of a listing: about a millisecond. */
const STEP_ENTRIES = 1000
const PAGE_BYTES = 1024 * 1024

/** Where a key is, or would be. True until the table's next change. */
export interface Place {
  readonly key: Uint8Array
  readonly hash: number
  readonly address: number
}

export interface Page<Key = string> {
  readonly records: [Key, Uint8Array][]
  readonly next: number | undefined
}

/**
 * Bytes by key, outside the heap. A value past its `purgeAtMs` is absent by definition, and the sweep only frees its memory: so no
 * answer depends on how far a member has swept.
 */
export class Table {
  readonly #arena = new Arena()
  readonly #shards = new Array<Shard | undefined>(SHARDS)
  readonly #hash: Hash
  readonly #expected: number
  #unswept: Iterator<Segment, undefined> | undefined
  /** While a large entry is loaded. */
  #partial: { readonly segment: Segment; readonly filled: number } | undefined
  size = 0

  constructor(hash: Hash, expected = 0) {
    this.#hash = hash
    this.#expected = expected
  }

  get bytes(): number {
    return this.#arena.bytes
  }

  find(name: string): Place {
    const key = encode(text, name)
    const hash = this.#hash(key, 0, key.length)
    const address = this.#shards[shardOf(hash)]?.find(hash, (at) => this.#arena.segmentOf(at).hasKey(offsetOf(at), key))
    return { key, hash, address: address ?? 0 }
  }

  get({ address }: Pick<Place, 'address'>, timeMs: number): Uint8Array | undefined {
    if (address === 0) return undefined
    const segment = this.#arena.segmentOf(address)
    return segment.purgeAtMs(offsetOf(address)) < timeMs ? undefined : segment.value(offsetOf(address))
  }

  set({ key, hash, address }: Place, value: Uint8Array, purgeAtMs: number | undefined): void {
    const written = this.#arena.roomFor(KEY + key.length + value.length, 'fresh').append({ key, value, purgeAtMs })
    if (address === 0) this.#add(hash, written)
    else {
      this.#shard(hash).move(hash, address, written)
      this.#arena.kill(address)
    }
    this.#arena.clean(this.#moved)
  }

  /** In the order of the hashes, from the hash `least` on. Keys of one hash are on one page. */
  list(prefix: string, least: number, timeMs: number): Page {
    const records: Page['records'] = []
    let [seen, bytes, last] = [0, 0, -1]
    for (let shard = shardOf(least); shard < SHARDS; shard++) {
      for (const { hash, address } of this.#shards[shard]?.from(least) ?? []) {
        if ((seen++ >= STEP_ENTRIES || bytes >= PAGE_BYTES) && hash !== last) return { records, next: hash }
        last = hash
        const key = this.#arena.segmentOf(address).key(offsetOf(address))
        const value = key.startsWith(prefix) && this.get({ address }, timeMs)
        if (!value) continue
        records.push([key, value])
        bytes += key.length + value.length
      }
    }
    return { records, next: undefined }
  }

  /** One step of a round through all segments. Returns whether the round is over. */
  sweep(timeMs: number): boolean {
    this.#unswept ??= this.#arena.segments()
    for (let work = 0; this.#unswept && work < STEP_ENTRIES; work += 1 / 16) {
      const segment = this.#unswept.next().value
      if (!segment) this.#unswept = undefined
      else if (segment.firstPurgeMs < timeMs) work += this.#purge(segment, timeMs)
    }
    this.#arena.clean(this.#moved)
    return !this.#unswept
  }

  snapshot(): Iterable<Uint8Array> {
    return this.#arena.snapshot()
  }

  /** Takes the next piece of a snapshot. It becomes a segment as it is: no record is decoded. */
  load(piece: Uint8Array): void {
    const segment = this.#partial?.segment ?? this.#arena.allocate(Math.max(piece.length, bufferOf(piece).readUInt32LE(0)))
    const filled = (this.#partial?.filled ?? 0) + piece.length
    segment.buffer.set(piece, filled - piece.length)
    this.#partial = filled < segment.buffer.length ? { segment, filled } : undefined
    if (this.#partial) return
    for (let at = 0; at < filled; at = segment.used) {
      const hash = this.#hashAt(segment, at)
      this.#shard(hash).append(hash, segment.admit())
      this.size++
      invariant(segment.used > at + KEY && segment.used <= filled, damaged)
    }
  }

  /** After the last piece, and before any other use. */
  loaded(): void {
    Shard.arrange(this.#shards.filter((shard) => shard !== undefined))
  }

  /** Returns the work that it was, in entries removed. Passing one by is far less. */
  #purge(segment: Segment, timeMs: number): number {
    let work = 0
    segment.firstPurgeMs = Number.POSITIVE_INFINITY
    for (let at = 0; at < segment.used; at = segment.end(at), work += 1 / 16) {
      if (!segment.isLive(at)) continue
      if (segment.purgeAtMs(at) >= timeMs) {
        segment.firstPurgeMs = Math.min(segment.firstPurgeMs, segment.purgeAtMs(at))
        continue
      }
      const hash = this.#hashAt(segment, at)
      this.#shard(hash).remove(hash, segment.address + at)
      this.#arena.kill(segment.address + at)
      this.size--
      work++
    }
    return work
  }

  readonly #moved = (from: number, to: number): void => {
    const hash = this.#hashAt(this.#arena.segmentOf(to), offsetOf(to))
    this.#shard(hash).move(hash, from, to)
  }

  #add(hash: number, address: number): void {
    this.#shard(hash).add(hash, address)
    this.size++
  }

  #hashAt(segment: Segment, at: number): number {
    return this.#hash(segment.buffer, at + KEY, segment.keyEnd(at))
  }

  #shard(hash: number): Shard {
    const known = this.#shards[shardOf(hash)]
    if (known) return known
    const shard = new Shard(this.#expected / SHARDS)
    this.#shards[shardOf(hash)] = shard
    return shard
  }
}

const damaged = (): string => 'a record of a snapshot does not fit its piece'
