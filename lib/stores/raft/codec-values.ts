import { Reader, Writer } from './codec-bytes.ts'

/** How values of one type lie in bytes. Larger formats are made of smaller ones, after Kennedy, "Pickler Combinators" (2004). */
export interface Format<T> {
  readonly write: (out: Writer, value: T) => void
  readonly read: (from: Reader) => T
}

export function encode<T>(format: Format<T>, value: T): Buffer {
  const out = new Writer()
  format.write(out, value)
  return out.written
}

export function decode<T>(format: Format<T>, bytes: Uint8Array): T {
  const from = new Reader(bytes)
  const value = format.read(from)
  if (from.at < bytes.length) throw new RangeError('bytes are left over')
  return value
}

export const text: Format<string> = { write: (out, value) => out.text(value), read: (from) => from.text() }

/** Nearly all are whole, and are written as one more. After a 0 comes any other. */
export const number: Format<number> = {
  write(out, value) {
    const isWhole = Number.isInteger(value) && value >= 0 && value < Number.MAX_SAFE_INTEGER && !Object.is(value, -0)
    out.varint(isWhole ? value + 1 : 0)
    if (!isWhole) out.double(value)
  },
  read(from) {
    const head = from.varint()
    return head === 0 ? from.double() : head - 1
  },
}

/** Written as its position: add new ones at the end. */
export function choice<const T>(...choices: readonly T[]): Format<T> {
  return {
    write(out, value) {
      const position = choices.indexOf(value)
      if (position < 0) throw new RangeError(`${String(value)} is none of ${choices.join(', ')}`)
      out.varint(position)
    },
    read(from) {
      const value = choices[from.varint()]
      if (value === undefined) throw new RangeError(`expected one of ${choices.join(', ')}`)
      return value
    },
  }
}

export const boolean: Format<boolean> = choice(false, true)

/** The reader checks: the writer may be anybody. */
export function checked<T>(format: Format<T>, isValid: (value: T) => boolean, what: string): Format<T> {
  return {
    write: format.write,
    read(from) {
      const value = format.read(from)
      if (!isValid(value)) throw new RangeError(`expected ${what}`)
      return value
    },
  }
}

/** A brand is the compiler's alone. */
export const branded = <T, Branded extends T>(format: Format<T>): Format<Branded> => format as unknown as Format<Branded>
