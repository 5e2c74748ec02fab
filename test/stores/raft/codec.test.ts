import * as fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import type { Command } from '../../../lib/records/command.ts'
import { DAY_MS } from '../../../lib/records/time.ts'
import { decodeRequest, encodeRequest } from '../../../lib/stores/raft/codec.ts'
import { decode, encode, number, text } from '../../../lib/stores/raft/codec-values.ts'
import { acquire, begin, commands, complete, maybe, requestOf } from '../../server/state/driver.ts'

// Records and replies make their round trips in the machine's model test.

const unit = fc.oneof(
  fc.nat(0xffff).map((code) => String.fromCharCode(code)),
  fc.constantFrom('a', '\0', '\ufeff', '\ufffd', '\ud83d', '😀'),
)
const texts = fc.oneof(fc.string({ unit }), fc.string({ minLength: 58, maxLength: 70 }), fc.constant('__proto__'))
const time = maybe(fc.oneof(fc.maxSafeNat(), fc.double({ noNaN: true })))
const command = commands(texts, fc.oneof(fc.nat(DAY_MS), fc.double({ min: 0, max: DAY_MS, noNaN: true })))
const requests = fc.record({ command, resent: fc.boolean(), firstSentAtMs: time, deadlineMs: time })
const passed = (sent: Command): Command => decodeRequest(encodeRequest(requestOf(sent))).command
const MIB = 1024 * 1024

test('every number comes back as it was', async () => {
  const edges = [-0, 126, 127, 128, 2 ** 31, 2 ** 32, 2 ** 53 - 2, 2 ** 53 - 1, 2 ** 53, Number.NaN]
  const numbers = [...edges, ...(await fc.sample(fc.oneof(fc.double(), fc.maxSafeInteger()), { seed: 1, numRuns: 1000 }))]
  expect(numbers.map((value) => decode(number, encode(number, value)))).toEqual(numbers)
})

test('every request comes back as it was, and shares nothing with its bytes', async () => {
  for (const request of await fc.sample(requests, { seed: 2, numRuns: 500 })) {
    const bytes = encodeRequest(request)
    const decoded = decodeRequest(bytes)
    bytes.fill(0)
    expect(decoded).toEqual(request)
  }
})

test('a request that is cut anywhere, or goes on after its end, is refused', async () => {
  for (const bytes of (await fc.sample(requests, { seed: 3, numRuns: 10 })).map(encodeRequest)) {
    for (let end = 0; end < bytes.length; end++) expect(() => decodeRequest(bytes.subarray(0, end))).toThrow(RangeError)
    expect(() => decodeRequest(Uint8Array.of(...bytes, 0))).toThrow('left over')
  }
})

test('what no writer of this release writes is refused', () => {
  expect(() => decodeRequest(Uint8Array.of(4))).toThrow('a field is unknown')
  expect(() => decodeRequest(Uint8Array.of(0, 0, 99))).toThrow('expected one of lock.acquire')
  expect(() => decode(text, Uint8Array.of(2, 0xff))).toThrow('not Unicode')
  expect(() => decode(text, Uint8Array.of(3, 0x61))).toThrow('not Unicode')
  expect(() => decode(number, new Uint8Array(20).fill(0x80))).toThrow('too long')
})

test.each<[string, Command]>([
  ['leaseMs', acquire('a', { leaseMs: Number.NaN })],
  ['leaseMs', acquire('a', { leaseMs: -1 })],
  ['leaseMs', acquire('a', { leaseMs: DAY_MS + 1 })],
  ['queueMs', acquire('a', { queueMs: Number.POSITIVE_INFINITY })],
  ['retainMs', begin('a', { retainMs: 1e300 })],
  ['a key', acquire('a', { key: 'k'.repeat(4097) })],
  ['an owner', acquire('a'.repeat(257))],
  ['a label', acquire('a', { label: 'l'.repeat(1025) })],
  ['permits', acquire('a', { share: { weight: 0 } })],
  ['within the limit', acquire('a', { share: { weight: 3, limit: 2 } })],
  ['a result of at most', complete('a', new Uint8Array(6 * MIB + 1))],
  ['point elsewhere', complete('a', { owner: 'a', count: 1, bytes: 1, sha256: '' } as never)],
])('the gate names what is beyond its limits: %s (%#)', (what, sent) => {
  expect(() => passed(sent)).toThrow(what)
})

test('half a code unit of UTF-16 is refused before Node.js decodes it, which would write beyond its buffer', () => {
  const bytes = Buffer.of(2 * 3 + 1, 65, 0, 65)
  const decodes = vi.spyOn(bytes, 'toString')
  expect(() => decode(text, bytes)).toThrow('not Unicode')
  expect(decodes).not.toHaveBeenCalled()
})

test('the largest that the library sends passes', () => {
  const longest = begin('a', {
    key: `${'n'.repeat(256)}/lock/${'k'.repeat(1024)}`,
    leaseMs: DAY_MS,
    retainMs: 400 * DAY_MS,
    label: '€'.repeat(256),
  })
  expect(passed(longest)).toEqual(longest)
  expect(passed(complete('a', Buffer.alloc(6 * MIB)))).toHaveProperty('result.body.length', 6 * MIB)
  expect(passed(complete('a', Buffer.alloc(1)))).toStrictEqual(complete('a', new Uint8Array(1)))
})
