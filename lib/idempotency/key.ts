import { isBoxedPrimitive } from 'node:util/types'
import { isPlain, objectOf } from '../check.ts'
import { AlonceError, isAlonceError } from '../errors.ts'
import { emitWarning, isPromise } from '../events.ts'
import { canonicalKey, escapePart, type KeyPart, MAX_CANONICAL_CHARS, PROMISE } from '../records/key.ts'
import type { RecordKey } from '../records/record.ts'
import { sha256 } from '../runtime.ts'
import { isHollow, nameOf } from './result-encoding.ts'

export interface KeyParts {
  readonly key: KeyPart
  /** Present, even as `undefined`, when the operation has a scope: a missing tenant must never mean "no tenant". */
  readonly scope?: KeyPart
}

/**
 * `once/<operation>/<SHA-256 of scope and key>`. The operation is readable, the key is not: it may be a card number, and is
 * neither stored nor logged.
 *
 * @throws AlonceError `KEY_MISSING`, `KEY_INVALID`
 */
export function onceKey(operation: string, parts: KeyParts): RecordKey {
  if (typeof parts.key === 'boolean') emitWarning('alonce: key gave true or false, as && does: all such requests are one')
  // Canonical texts are prefix-free, so the two can't run into each other.
  const scope = Object.hasOwn(parts, 'scope') ? `s${canonicalScope(parts.scope)}` : ''
  return `once/${escapePart(operation)}/${sha256(`${scope}k${canonicalParts(parts.key)}`)}` as RecordKey
}

/** What `fetch` and templates make of a value that holds no key: all such requests would be one. */
const ACCIDENT = /^(?:undefined|null|NaN|Invalid [Dd]ate\w*|(?:\[object [\w ]+\][, ]*)+)$/

/** A template that nobody has filled in: `$owner`, `$(uuidgen)`, `{key}`, `{{$guid}}`. Ids are longer, or have digits. */
const TEMPLATE = /^(?:\$[a-z_]{1,16}|(?:\$\(|[$#]?\{{1,4})(?:[a-z_.$( -]|\d(?=\()){1,24}[) ]{0,8}[)}]{1,8})$/i

/** For what comes by HTTP, from Python, Go and shells too. */
export const isAccident = (key: string): boolean =>
  ACCIDENT.test(key) || TEMPLATE.test(key) || key.includes(PROMISE) || key === 'None' || key === '<nil>'

/** For what must be new each time: also the nil UUID, which C# and Go give to whoever forgets to make one. */
export const isNoId = (id: string): boolean => isAccident(id) || /^0{8}(-?0{4}){6}$/.test(id)

function canonicalParts(key: KeyPart): string {
  // So many are refused anyway, and a sparse array may have billions.
  const parts = Array.isArray(key) ? key.slice(0, MAX_CANONICAL_CHARS) : [key]
  const text = canonicalKey(parts.map((part) => (typeof part === 'string' && ACCIDENT.test(part) ? undefined : part)))
  // What decoders put in place of any bytes that are no UTF-8: many ids would be one.
  if (text.includes('\uFFFD'))
    throw new AlonceError('KEY_INVALID', "A key may not contain U+FFFD: take toString('hex') of bytes.")
  return text
}

function canonicalScope(scope: KeyPart): string {
  try {
    return canonicalParts(scope)
  } catch (cause) {
    if (!isAlonceError(cause, 'KEY_MISSING')) throw cause
    throw new AlonceError('KEY_MISSING', 'The scope, or a part of it, is missing: it names the tenant or caller.', { cause })
  }
}

/**
 * A short hash of the payload, after the version of the function that made it.
 *
 * @throws AlonceError `KEY_INVALID`
 */
export function fingerprintOf(payload: unknown, version = 0): string {
  return `${version}:${sha256(payloadJson(payload))}`
}

/** Warns of what is the same for all payloads, as with wrong names. It is not refused: a request may have no body. */
export function payloadJson(payload: unknown): string {
  const json = canonicalJson({ payload })
  const values = payload && (Array.isArray(payload) || isPlain(payload)) ? Object.values(payload) : [payload]
  if (values.length > 0 && values.every((value) => value === undefined))
    emitWarning('alonce: fingerprint gave nothing but undefined, which is the same for all payloads')
  if (typeof payload === 'string') warnOfObject(payload)
  return json
}

/** Each is told once: a client's own text may hold it too. */
const untold = /* @__PURE__ */ new Set(['Object', 'Promise', 'ReadableStream', 'ArrayBuffer'])

function warnOfObject(text: string): void {
  for (const name of untold)
    if (text.includes(`[object ${name}]`) && untold.delete(name))
      emitWarning(`alonce: fingerprint gave a text with [object ${name}], which is the same for all payloads: return the values`)
}

/**
 * What the payload is as JSON, whatever the order of members.
 *
 * @throws AlonceError `KEY_INVALID`
 */
export function canonicalJson(payload: object): string {
  try {
    return JSON.stringify(payload, distinctly)
  } catch (cause) {
    if (isAlonceError(cause)) throw cause
    throw unfit('is not JSON', cause)
  }
}

/** Used by `JSON.stringify`: members in the order of their names, and an error for what would look like another payload. */
function distinctly(this: { readonly [name: string]: unknown }, name: string, value: unknown): unknown {
  checkText(name)
  // Before `toJSON`, so that a `Buffer` and a `Uint8Array` of the same bytes are one payload.
  const given = this[name]
  if (ArrayBuffer.isView(given)) return { bytes: bytesOf(given).toString('base64') }
  if ((value === null || value === undefined) && value !== given)
    throw unfit('holds an invalid date, or a value whose toJSON returns nothing')
  // What `toJSON` has made of it counts, as in a response.
  if (typeof value === 'function' || typeof value === 'symbol') throw unfit(`holds a ${typeof value}`)
  if (typeof value === 'number') checkNumber(value)
  if (typeof value === 'string') checkText(value)
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value) && !hasGetters(value) && !inheritsData(value)) return itemsOf(value)
  if (given instanceof Promise) given.catch(() => undefined)
  if (isPromise(value) || isPromise(given)) throw unfit('is a promise: it must be there at once')
  const isIterable = Symbol.iterator in value || Symbol.asyncIterator in value
  if (isHollow(value) || isBoxedPrimitive(value) || isIterable || hasGetters(value) || inheritsData(value))
    throw unfit(`holds a ${nameOf(value)}, which JSON does not show whole: make a plain object or array of it`)
  const names = Object.keys(value).sort()
  return objectOf(names.map((member) => [member, bare((value as { readonly [name: string]: unknown })[member])]))
}

/** One field of a form, `x[4000000000]`, makes an array whose JSON would fill the memory. */
const MAX_HOLES = 100

/** JSON would drop named members, which come last. Those of a match say only where it was found. */
function itemsOf(list: readonly unknown[]): unknown[] {
  const names = Object.keys(list)
  const last = names.at(-1) ?? '0'
  const isMatch = () =>
    names[list.length - 1] === `${list.length - 1}` && /^index,input,groups(,indices)?$/.test(names.slice(list.length).join())
  const isNamed = !((/^(0|[1-9]\d*)$/.test(last) && Number(last) <= list.length) || isMatch())
  if (isNamed || list.length - names.length > MAX_HOLES)
    throw unfit('holds an array with named members or many holes: make a plain array of it')
  return Array.from({ length: list.length }, (_, index) => bare(list[index]))
}

/** Without the `toJSON` of a `Buffer`, which makes a list of all its bytes. */
const bare = (value: unknown): unknown =>
  Buffer.isBuffer(value) ? new Uint8Array(value.buffer, value.byteOffset, value.length) : value

const membersOf = (prototype: object): PropertyDescriptor[] => Object.values(Object.getOwnPropertyDescriptors(prototype))

/** Those of a class are no part of its instance's JSON. Private fields aren't either, and can't be seen. */
function hasGetters(value: object): boolean {
  const prototype: object = Object.getPrototypeOf(value)
  // That of all arrays is one itself, and core-js gives it getters.
  if (isPlain(value) || Array.isArray(prototype)) return false
  return membersOf(prototype).some(({ get }) => get) || hasGetters(prototype)
}

/** As after `Object.assign` of a client's `__proto__`. The prototype of a class has a function, and no JSON can. */
function inheritsData(value: object): boolean {
  const prototype: object = Object.getPrototypeOf(value)
  // Descriptors last: they are slow, and the client chooses how many objects there are.
  const hasData = prototype !== null && (Object.keys(prototype).length > 0 || inheritsData(prototype))
  return hasData && membersOf(prototype).every((member) => typeof member.value !== 'function')
}

const bytesOf = ({ buffer, byteOffset, byteLength }: ArrayBufferView): Buffer => Buffer.from(buffer, byteOffset, byteLength)

function checkText(text: string): void {
  if (!text.isWellFormed()) throw unfit('holds half a surrogate pair: it is not valid Unicode text')
}

function checkNumber(value: number): void {
  if (!Number.isFinite(value)) throw unfit(`holds ${value}`)
  if (Number.isInteger(value) && !Number.isSafeInteger(value))
    throw unfit('holds an integer beyond 2^53, which may have been another one: use a string')
}

const unfit = (why: string, cause?: unknown): AlonceError =>
  new AlonceError('KEY_INVALID', `The payload’s fingerprint ${why}.`, {
    cause,
  })

export interface DownstreamKey {
  readonly record: RecordKey
  readonly epoch: number
  readonly name: string
}

/**
 * The key under which another system is asked to do its part: equal for every attempt, because the failure of one says
 * nothing of what the other system did. It changes when the record is forgotten (`epoch`).
 *
 * The record's key knows nothing of a store's namespace: two namespaces that call one provider want a `scope`.
 */
export const downstreamKeyOf = ({ record, epoch, name }: DownstreamKey): string =>
  sha256(canonicalKey(['downstream', record, epoch, name]))
