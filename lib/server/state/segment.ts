import { Reader } from '../../stores/raft/codec-bytes.ts'

/** An entry: its length (4), the generation in which it died or 0 (4), when it is purged (6), the key as the codec's text, the value. */
const DIED = 4
const PURGE = 8
export const KEY = 14
const NEVER = 2 ** 48 - 1

export const SEGMENT_BYTES = 65_536

export interface Entry {
  readonly key: Uint8Array
  readonly value: Uint8Array
  readonly purgeAtMs: number | undefined
}

/** Entries, one after the other. Nothing that was written changes, but for the mark of death: so views of it stay true. */
export class Segment {
  /** Of its first entry. That of another is larger by its offset. */
  readonly address: number
  readonly buffer: Buffer
  used = 0
  deadBytes = 0
  /** No live entry is purged before. */
  firstPurgeMs: number = NEVER

  constructor(address: number, bytes: number) {
    this.address = address
    this.buffer = Buffer.allocUnsafeSlow(bytes)
  }

  append({ key, value, purgeAtMs = NEVER }: Entry): number {
    const { buffer, used } = this
    buffer.writeUInt32LE(KEY + key.length + value.length, used)
    buffer.writeUInt32LE(0, used + DIED)
    buffer.writeUIntLE(Math.min(Math.floor(purgeAtMs), NEVER), used + PURGE, 6)
    buffer.set(key, used + KEY)
    buffer.set(value, used + KEY + key.length)
    return this.admit()
  }

  /** Takes in the entry that was written after the last one, and returns its address. */
  admit(): number {
    const at = this.used
    this.used = this.end(at)
    this.firstPurgeMs = Math.min(this.firstPurgeMs, this.purgeAtMs(at))
    return this.address + at
  }

  kill(at: number, generation: number): void {
    this.buffer.writeUInt32LE(generation, at + DIED)
    this.deadBytes += this.end(at) - at
  }

  isLive(at: number, generation: number = Number.POSITIVE_INFINITY): boolean {
    const died = this.buffer.readUInt32LE(at + DIED)
    return died === 0 || died > generation
  }

  purgeAtMs(at: number): number {
    return this.buffer.readUIntLE(at + PURGE, 6)
  }

  /** A key begins with its length, so none is the beginning of another. */
  hasKey(at: number, key: Uint8Array): boolean {
    for (let i = 0; i < key.length; i++) if (this.buffer[at + KEY + i] !== key[i]) return false
    return true
  }

  key(at: number): string {
    return new Reader(this.buffer, at + KEY).text()
  }

  keyEnd(at: number): number {
    const reader = new Reader(this.buffer, at + KEY)
    reader.skipText()
    return reader.at
  }

  value(at: number): Uint8Array {
    return this.buffer.subarray(this.keyEnd(at), this.end(at))
  }

  end(at: number): number {
    return at + this.buffer.readUInt32LE(at)
  }

  /** The entries before `used` that were live in `generation`: in one piece, or one large entry in several. */
  *pieces(used: number, generation: number): Generator<Uint8Array, void, void> {
    const piece = Buffer.from(this.buffer.subarray(0, Math.min(used, SEGMENT_BYTES)))
    let length = 0
    for (let at = 0; at < used; at = this.end(at)) {
      if (!this.isLive(at, generation)) continue
      if (length < at) piece.copyWithin(length, at, this.end(at))
      piece.writeUInt32LE(0, length + DIED)
      length += this.end(at) - at
    }
    if (length > 0) yield piece.subarray(0, length)
    for (let at = SEGMENT_BYTES; at < length; at += SEGMENT_BYTES) yield this.buffer.subarray(at, at + SEGMENT_BYTES)
  }
}
