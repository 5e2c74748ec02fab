import { runInNewContext } from 'node:vm'
import { describe, expect, test, vi } from 'vitest'
import { downstreamKeyOf, fingerprintOf, onceKey } from '../../lib/idempotency/key.ts'
import { lockKey } from '../../lib/records/key.ts'

test('a Buffer in a fingerprint is not made a list of its bytes, which takes gigabytes for a large upload', () => {
  const body = Object.assign(Buffer.from('12.50'), { toJSON: () => expect.unreachable() })
  const shapes = (bytes: Uint8Array) => [bytes, [bytes], { bytes }].map((payload) => fingerprintOf(payload))
  expect(shapes(body)).toEqual(shapes(new Uint8Array(body)))
})

test('I38 a promise in a fingerprint is refused though it has a toJSON, as those of Bluebird have', () => {
  const cents = Object.assign(Promise.resolve(1), { toJSON: () => ({ isFulfilled: false }) })
  expect(() => fingerprintOf(['p1', cents])).toThrow(/is a promise/)
})

test('an array in a fingerprint counts by its elements, whatever its iterator yields', () => {
  const mute = (cents: number) => Object.assign([cents], { *[Symbol.iterator]() {} })
  expect(fingerprintOf(mute(1250))).toBe(fingerprintOf([1250]))
})

test.each([
  ['ann:[object Object]', 1],
  ['v1:[object Promise]', 1],
  ['/pay:[object ReadableStream]', 1],
  ['ann:1250', 0],
  [{ memo: '[object Object]' }, 0],
])('a fingerprint that a template has made of an object is warned of, once: %j', async (payload, warnings) => {
  vi.resetModules()
  const fresh = await import('../../lib/idempotency/key.ts')
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  for (const _ of [1, 2]) fresh.fingerprintOf(payload)
  expect(warn).toHaveBeenCalledTimes(warnings)
})

describe('the record’s key', () => {
  test('shows the operation, and a hash of scope and key', () => {
    expect(onceKey('charge', { key: 'p1' })).toMatch(/^once\/charge\/[\w-]{43}$/)
  })

  test.each([
    { key: ['shop', 'undefined'] },
    { key: '[object Promise]' },
    { key: [{}, {}].join() },
    { key: [{}, {}].join(', ') },
    { key: 'Invalid date' },
    { key: 'Invalid DateTime' },
    { key: String([1].values()) },
    { key: ['ann', String(new Date('31.12.2026'))] },
    { key: 'k', scope: 'undefined' },
    { key: 'k', scope: ['eu', 'null'] },
  ])('I20 is missing where a part or the scope is such a text: %j', (parts) => {
    expect(() => onceKey('charge', parts)).toThrow(expect.objectContaining({ code: 'KEY_MISSING' }))
  })

  test.each(['undefined', 'null'])('I20 is missing where a client has made the text "%s" of it', (key) => {
    expect(() => onceKey('charge', { key })).toThrow(expect.objectContaining({ code: 'KEY_MISSING' }))
  })

  test.each([{ key: '[object Promise]:p1' }, { key: 'k', scope: 'user:[object Promise]' }, { key: { id: '[object Promise]' } }])(
    'I20 with a promise in its text is refused; not as missing, which may run unprotected: %j',
    (parts) => {
      const refusal = { code: 'KEY_INVALID', message: expect.stringContaining('await') }
      expect(() => onceKey('charge', parts)).toThrow(expect.objectContaining(refusal))
    },
  )

  test('I20 what String() makes of an object is refused in a nested array and in a lock’s key, but not in a payload', () => {
    const refusal = expect.objectContaining({ code: 'KEY_INVALID' })
    expect(() => onceKey('charge', { key: ['shop', [{ id: 1 }].map(String)] })).toThrow(refusal)
    for (const key of [String({}), ['account', String(new Map())]]) expect(() => lockKey(key)).toThrow(refusal)
    expect(() => onceKey('charge', { key: { id: 1, tags: [String({})] } })).not.toThrow()
    expect(() => onceKey('charge', { key: JSON.stringify({ id: 1, memo: String({}) }) })).not.toThrow()
  })

  test('I20 bytes that were read as text are refused: other bytes give the same text', () => {
    const [one, other] = [Buffer.from([0, 128]), Buffer.from([0, 129])]
    expect(one.toString()).toBe(other.toString())
    for (const parts of [{ key: one.toString() }, { key: { id: [one.toString()] } }, { key: 'k', scope: one.toString() }])
      expect(() => onceKey('charge', parts)).toThrow(expect.objectContaining({ code: 'KEY_INVALID' }))
    expect(() => onceKey('charge', { key: one as never })).toThrow("toString('hex')")
  })

  test('may be a plain object of another realm, as under Jest', () => {
    expect(onceKey('charge', { key: runInNewContext('({ id: 1 })') })).toBe(onceKey('charge', { key: { id: 1 } }))
  })

  test('escapes the operation, so that it never runs into the hash', () => {
    expect(onceKey('a/b c', { key: 'p1' })).toMatch(/^once\/a%2Fb%20c\/[\w-]{43}$/)
  })

  test('stays the same from release to release: records outlive deployments', () => {
    expect(onceKey('charge', { key: ['p1', 2], scope: 'acme' })).toBe('once/charge/cPx16ntHWd414LzOL0r8YGaJigjjCT-VPKxtkMQTh9g')
    expect(fingerprintOf({ b: [1, null], a: 'x' })).toBe('0:dqOS9M3XQLdQLbbdFdIEbMLnV9T9VnKAR8bKB2LOHjs')
    const record = onceKey('charge', { key: 'p1' })
    expect(downstreamKeyOf({ record, epoch: 0, name: 'charge' })).toBe('JB1Hk37kWTI5-zFFr4yb_MOrQx6Fjb22LQlfFmvFixg')
  })

  test('no scope, an empty scope and a scope that looks like a part of the key are three things', () => {
    const keys = [
      onceKey('charge', { key: ['a', 'b'] }),
      onceKey('charge', { key: 'b', scope: 'a' }),
      onceKey('charge', { key: ['a', 'b'], scope: '' }),
      onceKey('charge', { key: [['a'], 'b'] }),
    ]
    expect(new Set(keys).size).toBe(4)
  })

  test('an array of one part is that part', () => {
    expect(onceKey('charge', { key: ['a'] })).toBe(onceKey('charge', { key: 'a' }))
  })

  test('a scope that is there but undefined is missing, not absent', () => {
    expect(() => onceKey('charge', { key: 'a', scope: undefined })).toThrow(/scope/)
  })
})

describe('fingerprints', () => {
  test('are equal whatever the order of members, at any depth', () => {
    expect(fingerprintOf({ a: 1, b: { c: [1], d: null } })).toBe(fingerprintOf({ b: { d: null, c: [1] }, a: 1 }))
  })

  test.each([
    [{ a: 1 }, { a: '1' }],
    [{ a: 1 }, { a: 1, b: null }],
    [
      [1, 2],
      [2, 1],
    ],
    [undefined, null],
    ['', undefined],
    [{}, []],
    [JSON.parse('{"__proto__":1}'), {}],
    [{ constructor: 1 }, {}],
    [{ at: new Date(0) }, { at: new Date(1) }],
  ])('differ for %o and %o', (one, other) => {
    expect(fingerprintOf(one)).not.toBe(fingerprintOf(other))
  })

  test.each([
    ['a Map', new Map()],
    ['a Set inside', { tags: new Set() }],
    ['a bigint', 1n],
  ])('%s is refused: as JSON it would look like others, or be none', (_name, payload) => {
    expect(() => fingerprintOf(payload)).toThrow(expect.objectContaining({ code: 'KEY_INVALID' }))
  })

  test('a circular payload is refused', () => {
    const payload: { self?: unknown } = {}
    payload.self = payload
    expect(() => fingerprintOf(payload)).toThrow(expect.objectContaining({ code: 'KEY_INVALID' }))
  })
})

test('I38 a promise that is refused in a fingerprint does not end the process when it rejects', async () => {
  const unhandled = vi.fn()
  process.on('unhandledRejection', unhandled)
  expect(() => fingerprintOf({ cents: Promise.reject(new Error('no such order')) })).toThrow(/is a promise/)
  await new Promise(setImmediate)
  process.off('unhandledRejection', unhandled)
  expect(unhandled).not.toHaveBeenCalled()
})

test('I21 a key that is only true or false warns: a guard with && makes one operation of all requests that fail it', () => {
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  for (const parts of [{ key: ['a', false] }, { key: 'a', scope: false }, { key: 0 }]) onceKey('pay', parts)
  expect(warn).not.toHaveBeenCalled()
  onceKey('pay', { key: false })
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('&&'))
})
