import { deepStrictEqual } from 'node:assert'
import { runInNewContext } from 'node:vm'
import { gzipSync } from 'node:zlib'
import { makeIdempotent } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { MAX_PLAIN_BYTES, pack, unpack } from '../../lib/idempotency/packing.ts'
import { type Codec, jsonCodec, recall, storedError, storedValue, unstorable } from '../../lib/idempotency/result-encoding.ts'
import type { StoredResult } from '../../lib/records/record.ts'

const LIMIT = 6 * 1024 * 1024
const text = (length: number): string => 'x'.repeat(length)
const again = async (value: unknown, codec: Codec = jsonCodec): Promise<unknown> => {
  const recalled = await recall(await storedValue(value, codec, LIMIT), codec, 'once/a/b')
  return recalled.kind === 'replay' ? recalled.value : recalled
}

test('a small result is stored as it is, a larger one compressed, and each says so', async () => {
  const small = await storedValue(text(1000), jsonCodec, LIMIT)
  const large = await storedValue(text(2000), jsonCodec, LIMIT)
  expect([small.codec, large.codec]).toEqual(['json', 'json+gzip'])
  expect((large.body as Uint8Array).byteLength).toBeLessThan(100)
  expect(await again(text(2000))).toBe(text(2000))
})

test('what gzip can’t make smaller stays as it is', async () => {
  const noise = Uint8Array.from({ length: 2000 }, (_, index) => (index * 7919 * (index + 31)) >>> 3)
  const bytes = gzipSync(noise)
  expect(await pack(bytes)).toEqual({ gzipped: false, bytes })
})

test.each([100, 3000, 300_000])(
  'a codec gets %i bytes in a buffer of their own: Node’s pool has the results of others',
  async (size) => {
    const plain = new Uint8Array(size).fill(7)
    const { buffer } = await unpack(await pack(plain))
    expect(buffer.byteLength).toBe(size)
    expect(Buffer.from(buffer).equals(plain)).toBe(true)
  },
)

test.each([8, 3000])('a codec that reads %i bytes with toString() gets its text back, not a list of numbers', async (size) => {
  const codec: Codec = { id: 'text', encode: (value) => Buffer.from(String(value)), decode: (bytes) => bytes.toString() }
  expect(await again(text(size), codec)).toBe(text(size))
})

test.each<[string, (bytes: Uint8Array) => Uint8Array]>([
  ['subarray', (bytes) => bytes.subarray(1)],
  ['slice', (bytes) => bytes.slice(1)],
  ['slice of a subarray', (bytes) => bytes.subarray(0).slice(1)],
  ['filter', (bytes) => bytes.filter((byte) => byte !== 0)],
  ['map', (bytes) => bytes.map((byte) => byte).subarray(1)],
])('a codec that cuts off a mark gets its text from the %s too, and bytes that equal plain ones', async (_way, cut) => {
  const encode = (value: unknown) => Buffer.from(`\0${value}`)
  expect(await again('declined', { id: 'marked', encode, decode: (bytes) => cut(bytes).toString() })).toBe('declined')
  deepStrictEqual(await again('A', { id: 'marked', encode, decode: cut }), Uint8Array.of(65))
})

test('a codec that takes its bytes for a Buffer gets the part that it asks toString() for: its mark is no digit', async () => {
  const decode = (bytes: Uint8Array) => (bytes as Buffer).toString('utf8', 1, 4)
  expect(await again('250', { id: 'marked', encode: (value) => Buffer.from(`1${value}0`), decode })).toBe('250')
})

test('toString() of a range copies no bytes: a codec that reads field by field would take quadratic time', async () => {
  using read = vi.spyOn(Buffer.prototype, 'toString')
  function decode(bytes: Uint8Array): boolean {
    ;(bytes as Buffer).toString('utf8', 1, 2)
    return (read.mock.contexts.at(-1) as Buffer).buffer === bytes.buffer
  }
  expect(await again('', { id: 'fields', encode: () => Buffer.from('abc'), decode })).toBe(true)
})

test('bytes in a replayed value make the text that they made in the first: it may be a provider’s key', async () => {
  const token = Uint8Array.of(200, 1, 255)
  const codec: Codec = { id: 'bytes', encode: () => Uint8Array.of(0, ...token), decode: async (bytes) => bytes.subarray(1) }
  const replayed = (await again(token, codec)) as Uint8Array
  expect([String(replayed), String(replayed.slice(1))]).toEqual([String(token), String(token.slice(1))])
})

test('a codec’s slice() of its bytes is a copy, as their type says: a view of its buffer begins there', async () => {
  const decode = (bytes: Uint8Array) => new DataView(bytes.slice(1).buffer).getUint16(0)
  expect(await again(1250, { id: 'marked', encode: () => Uint8Array.of(1, 0x04, 0xe2), decode })).toBe(1250)
})

test('a thrown array is stored by its beginning: the text of all its holes would block the process', () => {
  const list = Object.assign(['bad'], { length: 1_000_000 })
  expect(JSON.parse(String(storedError(list, LIMIT).body)).message).toMatch(/^bad,{99}$/)
})

test('an operation runs where the members of Function.prototype are frozen', async () => {
  Object.defineProperty(Function.prototype, 'toString', { writable: false })
  onTestFinished(() => void Object.defineProperty(Function.prototype, 'toString', { writable: true }))
  expect(await makeIdempotent(async (id: string) => id, { store: memoryStore(), operation: 'pay', key: (id) => id })('p1')).toBe(
    'p1',
  )
})

test('a result above 256 KiB is compressed beside the event loop, and comes back', async () => {
  const value = Array.from({ length: 40_000 }, (_, index) => `line ${index}`)
  expect(await again(value)).toEqual(value)
})

test('a zip bomb in the store fills no memory', async () => {
  const bomb = gzipSync(Buffer.alloc(MAX_PLAIN_BYTES + 1))
  expect(bomb.byteLength).toBeLessThan(100_000)
  await expect(unpack({ gzipped: true, bytes: bomb })).rejects.toMatchObject({ code: 'ERR_BUFFER_TOO_LARGE' })
  const result: StoredResult = { form: 'value', codec: 'json+gzip', body: bomb }
  await expect(recall(result, jsonCodec, 'once/a/b')).rejects.toMatchObject({ code: 'RECORD_UNREADABLE', key: 'once/a/b' })
})

const bytes = Buffer.from('{"a":')
test.each<[string, StoredResult]>([
  ['an unknown codec', { form: 'value', codec: 'msgpack', body: bytes }],
  ['damaged JSON', { form: 'value', codec: 'json', body: bytes }],
  ['bytes that are not UTF-8', { form: 'value', codec: 'json', body: Buffer.from([0x22, 0xff, 0x22]) }],
  ['damaged gzip', { form: 'value', codec: 'json+gzip', body: bytes }],
  ['a damaged error', { form: 'error', codec: 'json', body: bytes }],
  ['an unknown reason', { form: 'unstorable', codec: 'toString', body: bytes }],
  ['an unknown form', { form: 'another' as 'value', codec: 'json', body: bytes }],
  ['parts that were left apart', { form: 'value', codec: 'json', body: { owner: 'o', count: 1, bytes: 1, sha256: '' } }],
])('%s is RECORD_UNREADABLE: it never runs again by itself', async (_name, result) => {
  await expect(recall(result, jsonCodec, 'once/a/b')).rejects.toMatchObject({ code: 'RECORD_UNREADABLE', key: 'once/a/b' })
})

test('results that JSON wrote stay readable after a change to another codec', async () => {
  const codec: Codec = { id: 'mine', encode: () => new Uint8Array([1]), decode: () => 'mine' }
  const before = await storedValue({ a: 1 }, jsonCodec, LIMIT)
  expect(await recall(before, codec, 'k')).toEqual({ kind: 'replay', value: { a: 1 } })
  expect(await again({ a: 1 }, codec)).toBe('mine')
})

test('a codec that throws, or makes no bytes, is RESULT_NOT_SERIALIZABLE', async () => {
  const throwing: Codec = { ...jsonCodec, id: 'a', encode: () => Promise.reject(new Error('no')) }
  const wrong: Codec = { ...jsonCodec, id: 'b', encode: () => 'text' as never }
  await expect(storedValue(1, throwing, LIMIT)).rejects.toMatchObject({ code: 'RESULT_NOT_SERIALIZABLE' })
  await expect(storedValue(1, wrong, LIMIT)).rejects.toMatchObject({ code: 'RESULT_NOT_SERIALIZABLE' })
})

test('the limit counts stored bytes, and the plain ones have their own', async () => {
  expect(await again(text(LIMIT * 2))).toBe(text(LIMIT * 2))
  const huge: Codec = { ...jsonCodec, id: 'huge', encode: () => Buffer.alloc(MAX_PLAIN_BYTES + 1) }
  await expect(storedValue(1, huge, LIMIT)).rejects.toMatchObject({ code: 'RESULT_TOO_LARGE' })
  await expect(storedValue(text(500), jsonCodec, 100)).rejects.toMatchObject({ code: 'RESULT_TOO_LARGE' })
})

test('an error keeps its name and a bounded message, and nothing else', async () => {
  const error = Object.assign(new TypeError(text(100_000)), { secret: 'card' })
  const stored = storedError(error, 1e6)
  expect(Buffer.from(stored.body as Uint8Array).toString()).not.toContain('card')
  const recalled = await recall(stored, jsonCodec, 'k')
  if (recalled.kind !== 'rethrow') throw new Error('expected an error')
  expect(recalled.error).toMatchObject({ name: 'TypeError', message: text(32_768) })
  expect(Object.keys(recalled.error as object)).toEqual([])
})

test('an error keeps its status, however much of its message JSON has to escape', async () => {
  const stored = storedError(Object.assign(new Error('\0'.repeat(100_000)), { status: 402 }), 1e6)
  expect(await recall(stored, jsonCodec, 'k')).toHaveProperty('error.status', 402)
})

test('the holes of a client’s list in an error’s headers are not walked to their end', async () => {
  const last = vi.fn(() => 'x')
  const echo = Object.defineProperty([], 200_000, { get: last, enumerable: true })
  const stored = storedError(Object.assign(new Error('declined'), { status: 402, headers: { echo } }), 1e6)
  expect(last).not.toHaveBeenCalled()
  expect(await recall(stored, jsonCodec, 'k')).toHaveProperty('error.status', 402)
})

test('an error that contains itself is stored like any other', async () => {
  const error = new AggregateError([], 'declined')
  error.errors.push(error)
  const charge = vi.fn(() => Promise.reject(error))
  const pay = makeIdempotent(charge, { store: memoryStore(), operation: 'pay', key: () => 1, onError: 'store' })
  await expect(pay().catch(() => pay())).rejects.toThrow('declined')
  expect(charge).toHaveBeenCalledOnce()
})

test('an operation without a storable result says what to do', async () => {
  const recalled = await recall(unstorable('RESULT_TOO_LARGE'), jsonCodec, 'k')
  expect(recalled).toMatchObject({
    kind: 'rethrow',
    error: { code: 'RESULT_TOO_LARGE', message: expect.stringContaining('reference'), key: 'k' },
  })
})

describe('an instance without members, within a result', () => {
  class Account {}
  class Money {
    readonly #cents = 1250
    cents(): number {
      return this.#cents
    }
  }

  test('I24 is kept: a provider’s client makes one of each part that an answer lacks', async () => {
    const bytes = await jsonCodec.encode({ id: 't1', account: new Account(), others: [new Account()] })
    expect(jsonCodec.decode(bytes)).toEqual({ id: 't1', account: {}, others: [{}] })
  })

  test.each([
    ['a private field', new Money()],
    ['a method, which may read a compiled private field,', Object.create({ valueOf: () => 1250 })],
    ['a getter', Object.create(Object.defineProperty({}, 'cents', { get: () => 1250 }))],
    ['a hidden member', Object.defineProperty(new Account(), 'cents', { value: 1250 })],
    ['inherited data', Object.create({ cents: 1250 })],
    ['an iterator', Object.create({ [Symbol.iterator]: () => [1250].values() })],
    ['a type of the language', new WeakRef(Account)],
  ])('I24 is refused if %s shows that it holds more', (_what, price) => {
    expect(() => jsonCodec.encode({ id: 't1', price })).toThrow('is {} as JSON')
  })
})

test('an array that is indexed by an id is refused unread: its holes would block the process for minutes', async () => {
  const byId: unknown[] = [{ toJSON: () => expect.unreachable() }]
  byId[100_000_000] = 'paid'
  await expect(storedValue({ byId }, jsonCodec, 1e6)).rejects.toMatchObject({ cause: expect.any(RangeError) })
})

test('bytes of another realm are stored: under jsdom, every Buffer is of one', async () => {
  expect(await again(7, { ...jsonCodec, encode: () => runInNewContext('Uint8Array.of(55)') })).toBe(7)
})

test('I49 an array that holds a promise and itself is returned, and does not run again', async () => {
  let turns = 0
  // biome-ignore lint/suspicious/noThenProperty: a promise that counts how often it is awaited
  const list: unknown[] = [{ then: (resolve: (value: string) => void) => ++turns && resolve('paid') }]
  // Bounded, so that a walk without an end fails the test and leaves the heap alone.
  Object.defineProperty(list, 1, { enumerable: true, get: () => (turns < 100 ? list : undefined) })
  const pay = makeIdempotent(async () => list, { store: memoryStore(), operation: 'pay', key: () => 1, onEvent: () => undefined })
  expect([(await pay())[0], turns]).toEqual(['paid', 1])
  await expect(pay()).rejects.toMatchObject({ code: 'RESULT_NOT_SERIALIZABLE' })
})

test.each([
  ['a plain object, as a query of Prisma', {}],
  ['one whose JSON is a text, as of Firebase', { toJSON: () => 'https://shop/ledger/1' }],
  ['one with a toJSON, as of Bluebird', { toJSON: () => ({ isFulfilled: false }) }],
])('I24 a promise within a result is refused though it is %s: a replay would take its work for done', (_, more) => {
  // biome-ignore lint/suspicious/noThenProperty: that is what makes it a promise
  expect(() => jsonCodec.encode({ id: 't1', rows: [{ ...more, then: String }] })).toThrow('a promise')
})

test('I24 a member that refuses to be asked for `then` is kept', async () => {
  const strict = new Proxy({ cents: 5 }, { get: (it, name) => (name === 'then' ? expect.unreachable() : Reflect.get(it, name)) })
  expect(jsonCodec.decode(await jsonCodec.encode({ strict }))).toEqual({ strict: { cents: 5 } })
})

test('a bigint is refused, and comes back as a string where it has a toJSON', async () => {
  expect(() => jsonCodec.encode({ cents: 1250n })).toThrow(TypeError)
  Object.defineProperty(BigInt.prototype, 'toJSON', {
    configurable: true,
    value() {
      return String(this)
    },
  })
  onTestFinished(() => void Reflect.deleteProperty(BigInt.prototype, 'toJSON'))
  expect(jsonCodec.decode(await jsonCodec.encode({ cents: 1250n }))).toEqual({ cents: '1250' })
})
