import type { Writable } from 'node:stream'
import { crc32 } from 'node:zlib'
import type { Interval } from '../../records/time.ts'

export interface Frame {
  /** Chosen by the client, and repeated in the answer. */
  readonly id: number
  /** A place in `REQUEST_KINDS` or in `OUTCOMES`. */
  readonly code: number
  readonly time?: Interval | undefined
  readonly body: Uint8Array
}

/**
 * The body's length (4) and its complement (4), CRC-32 of all that follows (4), id (4), code (1), earliest (8), latest (8). NaN: no time.
 * TCP's checksum misses some damage. The length is checked by itself, since the reader would wait for bytes that never come.
 */
const HEAD = 33
const CHECKED_FROM = 12
/** A smaller frame may come in parts too, but fills no line. */
export const LARGE_BYTES = 16_384
export const MAX_REQUEST_BYTES: number = 8 * 1024 * 1024
export const MAX_ANSWER_BYTES: number = 64 * 1024 * 1024

/** Sends the frames that are made together in one write. */
export class FrameWriter {
  readonly #socket: Writable
  #frames: Frame[] = []
  #bytes = 0

  constructor(socket: Writable) {
    this.#socket = socket
  }

  /** What the other side has not taken yet. */
  get backlogBytes(): number {
    return this.#bytes + this.#socket.writableLength
  }

  write(frame: Frame): void {
    // After all promises that are ready: each of them may add a frame.
    if (this.#frames.length === 0) process.nextTick(this.flush)
    this.#frames.push(frame)
    this.#bytes += HEAD + frame.body.length
  }

  readonly flush = (): void => {
    const out = Buffer.allocUnsafe(this.#bytes)
    let at = 0
    for (const { id, code, time, body } of this.#frames) {
      out.writeUInt32LE(body.length, at)
      out.writeInt32LE(~body.length, at + 4)
      out.writeUInt32LE(id, at + 12)
      out[at + 16] = code
      out.writeDoubleLE(time?.earliest ?? Number.NaN, at + 17)
      out.writeDoubleLE(time?.latest ?? Number.NaN, at + 25)
      out.set(body, at + HEAD)
      const end = at + HEAD + body.length
      out.writeUInt32LE(checksumAt(out, at, end), at + 8)
      at = end
    }
    this.#frames = []
    this.#bytes = 0
    if (at > 0 && this.#socket.writable) this.#socket.write(out)
  }
}

/** Finds the frames in a stream that is cut anywhere. */
export class FrameReader {
  readonly #maxBytes: number
  #chunks: Buffer[] = []
  #bytes = 0
  /** The chunks of a large frame are joined once, when so much is there. */
  #neededBytes = HEAD

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes
  }

  get awaitsLarge(): boolean {
    return this.#neededBytes > LARGE_BYTES
  }

  /** @returns the frames that `chunk` completes; `undefined` if one is too large or damaged, which ends the stream */
  read(chunk: Buffer): readonly Frame[] | undefined {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
    if (this.#bytes < this.#neededBytes) return []
    const data = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks)
    const frames: Frame[] = []
    let at = 0
    for (; ; at += this.#neededBytes) {
      this.#neededBytes = HEAD + (data.length - at < HEAD ? 0 : lengthAt(data, at))
      if (this.#neededBytes > HEAD + this.#maxBytes) return undefined
      if (data.length - at < this.#neededBytes) break
      const end = at + this.#neededBytes
      if (checksumAt(data, at, end) !== data.readUInt32LE(at + 8)) return undefined
      frames.push(frameAt(data, at, end))
    }
    this.#bytes = data.length - at
    this.#chunks = this.#bytes === 0 ? [] : [data.subarray(at)]
    return frames
  }
}

const lengthAt = (data: Buffer, at: number): number =>
  data.readInt32LE(at) === ~data.readInt32LE(at + 4) ? data.readUInt32LE(at) : Number.POSITIVE_INFINITY

const checksumAt = (data: Buffer, at: number, end: number): number => crc32(data.subarray(at + CHECKED_FROM, end))

function frameAt(data: Buffer, at: number, end: number): Frame {
  const earliest = data.readDoubleLE(at + 17)
  const time = Number.isNaN(earliest) ? undefined : { earliest, latest: data.readDoubleLE(at + 25) }
  return { id: data.readUInt32LE(at + 12), code: data.readUInt8(at + 16), time, body: data.subarray(at + HEAD, end) }
}
