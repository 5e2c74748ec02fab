import { AlonceError } from '../errors.ts'
import type { RecordKey } from './record.ts'

/** What a key may be made of. `0`, `false` and `''` are values; `undefined`, `null`, `[]` and `{}` are missing parts, at any depth. */
export type KeyPart =
  string | number | boolean | bigint | null | undefined | readonly KeyPart[] | { readonly [name: string]: KeyPart }

export const MAX_CANONICAL_CHARS = 65_536
const MAX_DEPTH = 32
const MAX_NAME_BYTES = 1024
/** What a template makes of every promise. */
export const PROMISE = '[object Promise]'

/**
 * Canonical text of a key: equal for equal values whatever the order of an object's members, different for any two
 * different values. Every piece is prefixed with its type and length, so nothing depends on separators.
 *
 * @throws AlonceError `KEY_MISSING`, `KEY_INVALID`
 */
export function canonicalKey(key: KeyPart): string {
  const text = encode(isList(key) ? key : [key], 0)
  if (text.includes(PROMISE) || hasLostObject(key))
    throw new AlonceError('KEY_INVALID', 'A key or scope has [object …] in its text: await it, or take its id.')
  return text
}

/** Not within an object: that may be a payload, with a client's own texts. */
const hasLostObject = (part: KeyPart): boolean =>
  isList(part) ? part.some(hasLostObject) : typeof part === 'string' && /^\[object [\w ]+\]$/.test(part)

/**
 * The readable name of a lock: its parts percent-encoded and joined by `/`; what is not a string starts with `=`.
 * A lone value is a list of one.
 *
 * @throws AlonceError `KEY_MISSING`, `KEY_INVALID` (longer than 1024 bytes)
 */
export function lockName(key: KeyPart): string {
  const parts = isList(key) ? key : [key]
  canonicalKey(parts) // for its checks
  const name = parts.map((part) => (typeof part === 'string' ? escapePart(part) : `=${escapePart(readable(part))}`)).join('/')
  // No UTF-16 unit takes more than three bytes.
  const { length } = 3 * name.length > MAX_NAME_BYTES ? new TextEncoder().encode(name) : name
  if (length > MAX_NAME_BYTES) {
    throw new AlonceError(
      'KEY_INVALID',
      `A lock's name may have at most ${MAX_NAME_BYTES} bytes, this one has ${length}. Use an id, or a hash of the parts.`,
    )
  }
  return name
}

export const lockKey = (key: KeyPart): RecordKey => `lock/${lockName(key)}` as RecordKey

/** What `encodeURIComponent` escapes in ASCII, and spaces and controls of all scripts. Letters stay as they are: they take a third of the room. */
const ESCAPED = /[^\w\-.!~*'()\u{80}-\u{10ffff}]|[\p{Cc}\p{Z}]/gu

/** Percent-encoding, so that a name never contains a separator. Half a surrogate pair throws a `URIError`: `canonicalKey` refuses it before. */
export const escapePart = (text: string): string => text.replace(ESCAPED, encodeURIComponent)

function readable(part: KeyPart): string {
  if (typeof part === 'object' && part !== null) return encode(part, 0)
  return typeof part === 'bigint' ? `${part}n` : scalar(part)
}

function encode(part: KeyPart, depth: number): string {
  if (depth > MAX_DEPTH) throw new AlonceError('KEY_INVALID', `A key may be nested at most ${MAX_DEPTH} deep.`)
  if (isList(part)) {
    if (part.length === 0) throw missing('an empty array')
    // By index: a hole of a sparse array is a missing part too.
    let items = `a${part.length}:`
    for (let at = 0; at < part.length; at++) items = bounded(items + encode(part[at], depth + 1))
    return items
  }
  if (typeof part === 'object' && part !== null) return encodeObject(part, depth)
  const text = scalar(part)
  return `${typeof part}${text.length}:${text}`
}

/** Of whichever realm: Jest runs tests in one of its own. */
const isObjectPrototype = (prototype: unknown): boolean =>
  Object.hasOwn(prototype as object, 'isPrototypeOf') && typeof (prototype as object).isPrototypeOf === 'function'

function encodeObject(part: { readonly [name: string]: KeyPart }, depth: number): string {
  const prototype: unknown = Object.getPrototypeOf(part)
  if (part instanceof Promise) {
    throw new AlonceError('KEY_INVALID', 'A key may not be a promise: return it from a function that is not async.')
  }
  if (prototype !== null && !isObjectPrototype(prototype)) {
    throw new AlonceError(
      'KEY_INVALID',
      "A key may hold plain objects only: take an instance’s id, toISOString() of a date, toString('hex') of bytes.",
    )
  }
  const names = Object.keys(part).sort()
  if (names.length === 0) throw missing('an empty object')
  const add = (members: string, name: string) =>
    bounded(`${members}${name.length}:${scalar(name)}${encode(part[name], depth + 1)}`)
  return names.reduce(add, `o${names.length}:`)
}

/** Checked after each part: a client's list may be long enough to block the process. */
function bounded(text: string): string {
  if (text.length <= MAX_CANONICAL_CHARS) return text
  throw new AlonceError('KEY_INVALID', `A key may have at most ${MAX_CANONICAL_CHARS} characters. Use an id, not the payload.`)
}

function scalar(part: KeyPart): string {
  switch (typeof part) {
    case 'string':
      if (part.isWellFormed()) return part
      throw new AlonceError('KEY_INVALID', 'A key contains half a surrogate pair: it is not valid Unicode text.')
    case 'boolean':
    case 'bigint':
      return String(part)
    case 'number':
      if (Number.isInteger(part) && !Number.isSafeInteger(part))
        throw new AlonceError(
          'KEY_INVALID',
          'A key may not contain an integer beyond 2^53, which may have been another one. Parse it as a string: String(id) is too late.',
        )
      if (Number.isFinite(part)) return String(part)
      throw new AlonceError('KEY_INVALID', `A key may not contain ${part}.`)
    case 'undefined':
      throw missing('undefined')
    default:
      if (part === null) throw missing('null')
      throw new AlonceError('KEY_INVALID', `A key may not contain a ${typeof part}.`)
  }
}

/** Clients read it too. */
const missing = (what: string): AlonceError => new AlonceError('KEY_MISSING', `The key, or a part of it, is ${what}.`)

const isList = (key: KeyPart): key is readonly KeyPart[] => Array.isArray(key)
