import { asBuffer } from '../core/encoding.ts'
import { invariant } from '../core/invariant.ts'
import type { Slices } from '../log/snapshot-file.ts'

/** The log stores a snapshot as one stream of bytes and splits it anywhere. A length before each piece restores the pieces. */
const PREFIX_BYTES = 4

/**
 * The pieces of all `sources`. `return()` closes each source, also those that were not reached: a state machine may keep old
 * versions of its records until then. (A generator that has not started runs no `finally`.)
 */
export function lengthPrefixed(...sources: readonly Iterable<Uint8Array>[]): IterableIterator<Uint8Array> {
  const open = sources.map((source) => source[Symbol.iterator]())
  const slices = prefixEach(open)
  return {
    [Symbol.iterator]() {
      return this
    },
    next: () => slices.next(),
    return: () => {
      for (const source of open.splice(0)) source.return?.()
      return slices.return()
    },
  }
}

/** Removes each source from `open` when it has ended. */
function* prefixEach(open: Iterator<Uint8Array>[]): Generator<Uint8Array, void, void> {
  for (; open[0]; open.shift()) {
    for (let next = open[0].next(); !next.done; next = open[0].next()) {
      const prefix = Buffer.allocUnsafe(PREFIX_BYTES)
      prefix.writeUInt32LE(next.value.length)
      yield prefix
      yield next.value
    }
  }
}

/** A piece within one slice is a view of it. Any other is copied once. */
export async function* unprefixed(slices: Slices): AsyncGenerator<Uint8Array, void, void> {
  let parts: Uint8Array[] = []
  let isPrefix = true
  let missing = PREFIX_BYTES
  for await (const slice of slices) {
    let at = 0
    while (slice.length - at >= missing) {
      const last = slice.subarray(at, at + missing)
      const whole = parts.length === 0 ? asBuffer(last) : Buffer.concat([...parts, last])
      if (!isPrefix) yield whole
      at += missing
      missing = isPrefix ? whole.readUInt32LE(0) : PREFIX_BYTES
      isPrefix = !isPrefix
      parts = []
    }
    if (at < slice.length) parts.push(slice.subarray(at))
    missing -= slice.length - at
  }
  invariant(isPrefix && parts.length === 0, () => 'a snapshot ends within a piece')
}
