import { isMap, isNativeError, isSet, isTypedArray, isUint8Array } from 'node:util/types'
import { detached, isPlain, readable } from '../check.ts'
import { AlonceError, type ErrorCode } from '../errors.ts'
import { emitWarning, isPromise } from '../events.ts'
import type { StoredResult } from '../records/record.ts'
import { decodeWithText, MAX_PLAIN_BYTES, pack, unpack } from './packing.ts'

/** What a call gets that need not run: the value again, or the error again. */
export type Recalled =
  { readonly kind: 'replay'; readonly value: unknown } | { readonly kind: 'rethrow'; readonly error: unknown }

/** Why an operation that has run has no result to replay. */
export type UnstorableCode = 'RESULT_TOO_LARGE' | 'RESULT_NOT_SERIALIZABLE'

const NOTHING = /* @__PURE__ */ new Uint8Array(0)
/** Kept without a codec, because few formats have a word for it. */
const UNDEFINED = 'undefined'
const GZIPPED = '+gzip'
const MAX_ERROR_CHARS = 32_768

/** @throws AlonceError `RESULT_NOT_SERIALIZABLE`, `RESULT_TOO_LARGE` */
export async function storedValue(value: unknown, codec: Codec, maxBytes: number): Promise<StoredResult> {
  if (value === undefined) return { form: 'value', codec: UNDEFINED, body: NOTHING }
  const plain = await encode(value, codec)
  checkSize(plain, MAX_PLAIN_BYTES)
  const { gzipped, bytes } = await pack(plain)
  checkSize(bytes, maxBytes)
  return { form: 'value', codec: gzipped ? codec.id + GZIPPED : codec.id, body: bytes }
}

async function encode(value: unknown, codec: Codec): Promise<Uint8Array> {
  try {
    if (isPromise(value)) throw new Error('Await it.')
    const encoded = codec.encode(value)
    const bytes: unknown = isUint8Array(encoded) ? encoded : await encoded
    // A copy, before anything else runs: a codec may use its buffer again for the next result.
    if (isUint8Array(bytes)) return new Uint8Array(bytes)
  } catch (cause) {
    throw new AlonceError('RESULT_NOT_SERIALIZABLE', `The codec "${codec.id}" can't encode the result.`, { cause })
  }
  throw new AlonceError('RESULT_NOT_SERIALIZABLE', `The codec "${codec.id}" must make a Uint8Array of the result.`)
}

/** @throws AlonceError `RESULT_TOO_LARGE` */
export function checkSize({ byteLength }: Uint8Array, limit: number): void {
  if (byteLength > limit)
    throw new AlonceError('RESULT_TOO_LARGE', `The result takes ${byteLength} bytes, the store keeps at most ${limit}.`)
}

export const unstorable = (code: UnstorableCode): StoredResult => ({ form: 'unstorable', codec: code, body: NOTHING })

/** What an HTTP framework answers by. Stacks and other members may hold what nobody wants to keep. */
const ERROR_FIELDS = {
  code: ['string', 'number'],
  status: ['number'],
  statusCode: ['number'],
  expose: ['boolean'],
  headers: ['object'],
} as const
/** As in responses: they were for the first caller. */
const CREDENTIALS = /cookie|auth|token|api-key/i

export function storedError(error: unknown, maxBytes: number): StoredResult {
  // A character takes up to six bytes of JSON. Every record has room for a short error.
  const chars = Math.min(MAX_ERROR_CHARS, 1024 + maxBytes / 6)
  const { name = 'Error', message = text(error), ...fields } = fieldsOf(error)
  const essentials = { name: text(name).slice(0, 256), message: text(message).slice(0, chars) }
  const bare = { ...fields, headers: undefined }
  const forms = [fields, bare, { ...bare, message: essentials.message.slice(0, chars / 6) }].map((more) =>
    readable(() => JSON.stringify({ ...essentials, ...more }, countingHoles())),
  )
  const body = forms.find((form) => form && form.length <= 2 * chars) ?? JSON.stringify(essentials)
  return { form: 'error', codec: jsonCodec.id, body: Buffer.from(body, 'utf8') }
}

/** Short, because it stays in the record of an operation that was given back. */
export function errorName(error: unknown): string | undefined {
  const name = fieldsOf(error)['name']?.toString()
  return name && detached(name.slice(0, 48))
}

/** Of whatever was thrown: frameworks answer by the fields of an object that is no `Error` too. */
function fieldsOf(error: unknown): { readonly [field: string]: unknown } {
  if (typeof error !== 'object' || error === null) return {}
  const fields = Object.entries({ name: ['string'], message: ['string'], ...ERROR_FIELDS }).flatMap(([field, types]) => {
    const value: unknown = readable(() => Reflect.get(error, field))
    return value !== null && (types as readonly string[]).includes(typeof value) ? [[field, value] as const] : []
  })
  const { headers, ...rest } = Object.fromEntries(fields)
  if (!headers) return rest
  const harmless = (): object => Object.fromEntries(Object.entries(headers).filter(([name]) => !CREDENTIALS.test(name)))
  return { ...rest, headers: readable(harmless) }
}

const text = (value: unknown): string =>
  readable(() => String(Array.isArray(value) ? value.slice(0, 100) : value)) ?? 'an object without a text'

/**
 * The outcome, made anew from the record for every call.
 *
 * @throws AlonceError `RECORD_UNREADABLE`
 */
export async function recall(result: StoredResult, codec: Codec, key: string): Promise<Recalled> {
  switch (result.form) {
    case 'value':
      return { kind: 'replay', value: await recallValue(result, codec, key) }
    case 'error':
      return { kind: 'rethrow', error: await recallError(result, key) }
    case 'unstorable':
      return { kind: 'rethrow', error: recallUnstorable(result, key) }
    default:
      throw unreadable(`its outcome has the unknown form "${result.form satisfies never}"`, key)
  }
}

async function recallValue(result: StoredResult, codec: Codec, key: string): Promise<unknown> {
  if (result.codec === UNDEFINED) return undefined
  const gzipped = result.codec.endsWith(GZIPPED)
  const id = gzipped ? result.codec.slice(0, -GZIPPED.length) : result.codec
  const decoder = [codec, jsonCodec].find((known) => known.id === id)
  if (!decoder) throw unreadable(`its result was written by the codec "${id}", and this program has "${codec.id}"`, key)
  try {
    return await decodeWithText(await unpack({ gzipped, bytes: bytesOf(result) }), (bytes) => decoder.decode(bytes))
  } catch (cause) {
    throw unreadable(`the codec "${id}" can't decode its result`, key, cause)
  }
}

async function recallError(result: StoredResult, key: string): Promise<Error> {
  try {
    const { name, message, ...fields } = jsonCodec.decode(bytesOf(result)) as { readonly name: string; readonly message: string }
    const error = Object.assign(new Error(message), fields)
    // Not enumerable, as `name` is in errors of the language.
    return Object.defineProperty(error, 'name', { value: name, configurable: true, writable: true })
  } catch (cause) {
    throw unreadable('its stored error is damaged', key, cause)
  }
}

const UNSTORABLE_BECAUSE: { readonly [code: string]: string } = {
  RESULT_TOO_LARGE: 'its result was too large to keep',
  RESULT_NOT_SERIALIZABLE: 'its result could not be encoded',
} satisfies { readonly [code in UnstorableCode]: string }

function recallUnstorable(result: StoredResult, key: string): AlonceError {
  const because = Object.hasOwn(UNSTORABLE_BECAUSE, result.codec) ? UNSTORABLE_BECAUSE[result.codec] : undefined
  if (because === undefined) throw unreadable(`its outcome has the unknown reason "${result.codec}"`, key)
  const message = `The operation has run, but ${because}, so there is nothing to replay. Return a reference, as plain JSON.`
  return new AlonceError(result.codec as ErrorCode, message, { key })
}

function bytesOf(result: StoredResult): Uint8Array {
  if (ArrayBuffer.isView(result.body)) return result.body
  throw new Error('The store left the result in its parts')
}

const unreadable = (why: string, key: string, cause?: unknown): AlonceError =>
  new AlonceError(
    'RECORD_UNREADABLE',
    `The operation has run, but ${why}. It runs again after retainMs, or if you forget the record.`,
    {
      key,
      cause,
    },
  )

/** Turns results into bytes and back. `undefined` never gets here: it is kept without a codec. */
export interface Codec {
  /** Stored with every result, which is read by the codec of the same id only. Letters, digits, `.`, `_`, `-`; at most 32. */
  readonly id: string
  /** The bytes are copied at once. Only where they are promised must they be new ones each time. */
  encode(value: unknown): Uint8Array | Promise<Uint8Array>
  /** Must make a fresh value from the bytes each time. They are no `Buffer`: read a text with `TextDecoder`. */
  readonly decode: (bytes: Uint8Array) => unknown
}

/**
 * What Lambda itself would return: `JSON.stringify`, with `toJSON`. Members that are functions or symbols are left out, as there. What
 * would come back as nothing or as an empty object is refused: a function, a symbol, a `Map`, a `Set`, an error, a response, a stream.
 * Kept all the same: an error with `toJSON`, and within a result an instance that has neither members nor methods.
 */
export const jsonCodec: Codec = {
  id: 'json',
  encode: (value) => jsonOf(value, refuseHollow),
  decode: (bytes) => (bytes.byteLength === 0 ? undefined : JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))),
}

const jsonOf = (value: unknown, check: typeof refuseHollow): Uint8Array =>
  Buffer.from(JSON.stringify(value, countingHoles(check)) ?? '', 'utf8')

/** The same for steps. The first attempt goes on with the value itself, so only a failure would show what becomes of it. */
export const stepJsonCodec: Codec = {
  id: 'json',
  encode: (value) => jsonOf(value, warnOfChange),
  decode: (bytes) => jsonCodec.decode(bytes),
}

/** The classes that have been told of. */
const changing = /* @__PURE__ */ new Set<string>()

function warnOfChange(name: string, value: unknown, holder: object): unknown {
  refuseHollow(name, value, holder)
  readable(() => {
    const given = Reflect.get(holder, name)
    // A query's result may be an array with a `count`.
    const kind = Array.isArray(given) && Reflect.ownKeys(given).length > given.length + 1 ? 'a bare array' : typeof value
    if (typeof given === kind || changing.has(nameOf(given))) return
    changing.add(nameOf(given))
    emitWarning(`alonce: a step's ${nameOf(given)} comes back as ${kind} in a later attempt. Return plain JSON`)
  })
  return value
}

/** In all arrays together. One field of a form, `x[30000000]`, makes enough of them to block the process until its leases end. */
const MAX_HOLES = 100_000

/** For one call of `JSON.stringify`. */
export function countingHoles(
  next = (_name: string, value: unknown, _holder: object): unknown => value,
): (this: object, name: string, value: unknown) => unknown {
  let holes = 0
  return function (name, value) {
    if (value === undefined && !(name in this) && ++holes > MAX_HOLES) throw new RangeError('its arrays have too many holes')
    return next(name, value, this)
  }
}

function refuseHollow(name: string, value: unknown, holder: object): unknown {
  // As it is before `toJSON`, which those of Bluebird and Firebase have. Those of Prisma are plain objects.
  if ((typeof value === 'object' || typeof value === 'string') && readable(() => isPromise(Reflect.get(holder, name))))
    throw new TypeError('a promise is no JSON')
  // An item takes two bytes at least.
  if (Array.isArray(value) && 2 * value.length > MAX_PLAIN_BYTES) throw new RangeError('an array is too long')
  const isNothing = name === '' && (typeof value === 'function' || typeof value === 'symbol')
  if (isNothing || (typeof value === 'object' && value !== null && isHollow(value, name !== '')))
    throw new TypeError(`a ${nameOf(value)} is {} as JSON`)
  return value
}

/** Whether JSON loses what it holds: a `Map`, an error, a promise, a response, a stream, an `Observable`. */
export function isHollow(value: object, mayBeEmpty = false): boolean {
  if (Array.isArray(value) || isTypedArray(value)) return false
  if (isPlain(value)) return Object.hasOwn(value, Symbol.asyncIterator)
  if (isNativeError(value) || isPromise(value) || isMap(value) || isSet(value)) return true
  if ([Symbol.asyncIterator, 'pipe', 'bodyUsed'].some((name) => name in value)) return true
  if (mayBeEmpty && Reflect.ownKeys(value).length === 0) return inheritsMembers(value)
  return Object.values(value).every((member) => typeof member === 'function')
}

/** Any method or getter may read what JSON does not see. */
function inheritsMembers(value: object): boolean {
  if (isPlain(value)) return false
  const prototype: object = Object.getPrototypeOf(value)
  return Reflect.ownKeys(prototype).some((name) => name !== 'constructor') || inheritsMembers(prototype)
}

export const nameOf = (value: object | symbol): string => value.constructor?.name || 'class instance'
