import { isUtf8 } from 'node:buffer'

/** Up to this length a loop is faster than a call into the runtime. */
const SHORT_CHARS = 63

export const bufferOf = (bytes: Uint8Array): Buffer =>
  Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)

export class Writer {
  #buffer = Buffer.allocUnsafe(192)
  #at = 0

  get written(): Buffer {
    return this.#buffer.subarray(0, this.#at)
  }

  /** A safe integer from 0, in LEB128. */
  varint(value: number): void {
    const buffer = this.#room(8)
    let at = this.#at
    // In two halves, because shifts know 32 bits only.
    let low = value & 0xfffffff
    for (let high = (value / 2 ** 28) | 0; low > 127 || high > 0; high >>= 7) {
      buffer[at++] = low | 128
      low = (low >> 7) | ((high & 127) << 21)
    }
    buffer[at] = low
    this.#at = at + 1
  }

  double(value: number): void {
    this.#at = this.#room(8).writeDoubleLE(value, this.#at)
  }

  bytes(value: Uint8Array): void {
    this.varint(value.length)
    this.#room(value.length).set(value, this.#at)
    this.#at += value.length
  }

  /** UTF-8 has no half of a surrogate pair, which a label that was cut may end in: the length's lowest bit then says UTF-16. */
  text(value: string): void {
    if (value.length <= SHORT_CHARS && this.#ascii(value)) return
    const encoding = value.isWellFormed() ? 'utf8' : 'utf16le'
    const length = Buffer.byteLength(value, encoding)
    this.varint(2 * length + (encoding === 'utf8' ? 0 : 1))
    this.#at += this.#room(length).write(value, this.#at, encoding)
  }

  #ascii(value: string): boolean {
    const buffer = this.#room(1 + value.length)
    let at = this.#at
    buffer[at++] = 2 * value.length
    for (let i = 0; i < value.length; i++) {
      const code = value.charCodeAt(i)
      if (code > 127) return false
      buffer[at++] = code
    }
    this.#at = at
    return true
  }

  #room(bytes: number): Buffer {
    if (this.#at + bytes <= this.#buffer.length) return this.#buffer
    const larger = Buffer.allocUnsafe(2 * this.#buffer.length + bytes)
    larger.set(this.#buffer)
    this.#buffer = larger
    return larger
  }
}

/** Throws a `RangeError` where the bytes are not what is asked for. */
export class Reader {
  readonly #buffer: Buffer
  at: number

  constructor(bytes: Uint8Array, at = 0) {
    this.#buffer = bufferOf(bytes)
    this.at = at
  }

  varint(): number {
    for (let value = 0, scale = 1; scale < 2 ** 53; scale *= 128) {
      const byte = this.#buffer[this.#take(1)] as number
      value += (byte & 127) * scale
      if (value > Number.MAX_SAFE_INTEGER) break
      if (byte < 128) return value
    }
    throw new RangeError('a number is too long')
  }

  double(): number {
    return this.#buffer.readDoubleLE(this.#take(8))
  }

  /** A copy: a view would keep a whole frame alive, and change with it. */
  bytes(): Uint8Array {
    return new Uint8Array(this.#buffer.subarray(this.#take(this.varint()), this.at))
  }

  text(): string {
    const head = this.varint()
    const start = this.#take(Math.floor(head / 2))
    const isWide = head % 2 === 1
    // Before it is decoded: for half a code unit, Node.js 24.21 writes beyond its own buffer.
    if (head % 4 === 3) throw new RangeError('a text is not Unicode')
    const text = this.#buffer.toString(isWide ? 'utf16le' : undefined, start, this.at)
    if (isWide || !text.includes('\ufffd') || isUtf8(this.#buffer.subarray(start, this.at))) return text
    throw new RangeError('a text is not Unicode')
  }

  #take(bytes: number): number {
    const start = this.at
    if (start + bytes > this.#buffer.length) throw new RangeError('the bytes end too soon')
    this.at += bytes
    return start
  }
}
