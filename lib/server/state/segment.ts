import { Reader } from '../../stores/raft/codec-bytes.ts'

/** An entry: its length (4), when it is purged (6), the key as the codec's text, the value. */
const PURGE = 4
export const KEY = 10
const NEVER = 2 ** 48 - 1

export const SEGMENT_BYTES = 65_536

export interface Entry {
  readonly key: Uint8Array
  readonly value: Uint8Array
  readonly purgeAtMs: number | undefined
}

/** Entries, one after the other. Nothing that was written changes, so views of it stay true. */
export class Segment {
  /** Of its first entry. That of another is larger by its offset. */
  readonly address: number
  readonly buffer: Buffer
  readonly #view: DataView
  /** The generation in which an entry died, by its offset. */
  #deaths: Map<number, number> | undefined
  used = 0
  deadBytes = 0
  /** No live entry is purged before. */
  firstPurgeMs: number = NEVER

  constructor(address: number, bytes: number) {
    this.address = address
    this.buffer = Buffer.allocUnsafeSlow(bytes)
    this.#view = new DataView(this.buffer.buffer)
  }

  append({ key, value, purgeAtMs = NEVER }: Entry): number {
    const { buffer, used } = this
    this.#view.setUint32(used, KEY + key.length + value.length, true)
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
    this.#deaths ??= new Map()
    this.#deaths.set(at, generation)
    this.deadBytes += this.end(at) - at
  }

  isLive(at: number, generation: number = Number.POSITIVE_INFINITY): boolean {
    const died = this.#deaths?.get(at)
    return died === undefined || died > generation
  }

  purgeAtMs(at: number): number {
    return this.#view.getUint32(at + PURGE, true) + this.#view.getUint16(at + PURGE + 4, true) * 2 ** 32
  }

  /** A key begins with its length, so none is the beginning of another. */
  hasKey(at: number, key: Uint8Array): boolean {
    for (let i = 0; i < key.length; i++) if (this.buffer[at + KEY + i] !== key[i]) return false
    return true
  }

  key(at: number): string {
    return new Reader(this.buffer, at + KEY).text()
  }

  /** Without a `Reader`: a restore asks this of every entry. */
  keyEnd(at: number): number {
    let next = at + KEY
    let head = 0
    for (let shift = 0, byte = 128; byte > 127; shift += 7) {
      byte = this.buffer[next++] as number
      head |= (byte & 127) << shift
    }
    return next + (head >> 1)
  }

  value(at: number): Uint8Array {
    return this.buffer.subarray(this.keyEnd(at), this.end(at))
  }

  end(at: number): number {
    return at + this.#view.getUint32(at, true)
  }

  /** The entries before `used` that were live in `generation`: in one piece, or one large entry in several. */
  *pieces(used: number, generation: number): Generator<Uint8Array, void, void> {
    const live = this.#live(used, generation)
    for (let at = 0; at < live.length; at += SEGMENT_BYTES) yield live.subarray(at, at + SEGMENT_BYTES)
  }

  /** Most segments have no dead, and need no copy. */
  #live(used: number, generation: number): Uint8Array {
    const dead = [...(this.#deaths?.keys() ?? [])].filter((at) => !this.isLive(at, generation)).sort((a, b) => a - b)
    if (dead.length === 0) return this.buffer.subarray(0, used)
    const starts = [0, ...dead.map((at) => this.end(at))]
    return Buffer.concat(starts.map((start, run) => this.buffer.subarray(start, dead[run] ?? used)))
  }
}
