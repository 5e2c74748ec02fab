import { describe, expect, test } from 'vitest'
import {
  columns,
  durationOption,
  durationText,
  iso,
  jsonLine,
  paintWith,
  printable,
  relativeTime,
  widthOf,
} from '../../lib/cli/format.ts'
import { lockKeyOf, lockNameOf, lockParts, prefixOf, recordKeyOf } from '../../lib/cli/key-arguments.ts'
import { onceKey } from '../../lib/idempotency/key.ts'
import { lockKey } from '../../lib/records/key.ts'

describe('format', () => {
  test.each([
    ['an escape sequence', '\u001b[2J', '\\u001b[2J'],
    ['a C1 control', '\u009b2J', '\\u009b2J'],
    ['a new line', 'a\nb', 'a\\u000ab'],
    ['a change of direction', 'a\u202eb', 'a\\u202eb'],
    ['a single surrogate', 'a\ud800', 'a\\ud800'],
    ['a character without width', 'a\u200bb', 'a\\u200bb'],
    ['letters of any alphabet', 'Ž日本🙂', 'Ž日本🙂'],
  ])('%s is escaped', (_what, text, expected) => {
    expect(printable(text)).toBe(expected)
    expect(JSON.parse(jsonLine({ text }))).toEqual({ text })
    expect(printable(jsonLine({ text }))).toBe(jsonLine({ text }))
  })

  test('O11 a table fits the terminal: the last column is wrapped, the widest of the others is shortened, and a file gets all', () => {
    const reason = 'the worker hung after the provider had answered, INC-12'
    const rows = [
      [{ text: 'held' }, { text: 'lock/a-name-that-is-much-too-long-for-this' }, { text: reason }],
      [{ text: 'stuck' }, { text: 'lock/b' }, { text: '' }],
    ]
    const narrow = columns(rows, { paint: paintWith(false), width: 60 })
    expect(Math.max(...narrow.split('\n').map(widthOf))).toBeLessThanOrEqual(60)
    expect(narrow.split('\n')[0]).toMatch(/^held {3}lock\/a-name-.*… {2}the worker hung/)
    expect(narrow.match(/[\w,-]+/g)?.join(' ')).toContain('INC-12')
    expect(columns(rows, { paint: paintWith(false), width: undefined })).toContain(`much-too-long-for-this  ${reason}\n`)
  })

  test('columns are aligned', () => {
    const rows = [
      [{ text: 'a' }, { text: '日本' }, { text: 'x' }],
      [{ text: 'longer than that' }, { text: 'b' }, { text: '' }],
    ]
    expect(columns(rows, { paint: paintWith(false), width: undefined })).toBe('a                 日本  x\nlonger than that  b\n')
    const colored = { paint: paintWith(true), width: undefined }
    expect(columns([[{ text: 'held', color: 'green' }, { text: 'x' }]], colored)).toBe('\u001b[32mheld\u001b[0m  x\n')
    expect(widthOf('日本')).toBe(4)
  })

  test('durations have a suitable unit, and times are relative or ISO 8601', () => {
    expect([500, 119_000, 120_000, 7_200_000, 172_800_000].map(durationText)).toEqual([
      'less than 1 s',
      '119 s',
      '2 min',
      '2 h',
      '2 d',
    ])
    expect([relativeTime(1000, 31_000), relativeTime(31_000, 1000)]).toEqual(['30 s ago', 'in 30 s'])
    expect([iso(0), iso(Number.MAX_SAFE_INTEGER)]).toEqual(['1970-01-01T00:00:00.000Z', undefined])
  })

  test('a duration option needs a unit, and has a minimum and a maximum', () => {
    const parse = durationOption(1000, 3_600_000)
    expect(['1s', '1.5s', '2000ms', '5m', '1h'].map(parse)).toEqual([1000, 1500, 2000, 300_000, 3_600_000])
    for (const text of ['30', '', '-1s', '999ms', '2h', '1e3s', 's']) expect(() => parse(text), text).toThrow(/unit|must be/)
  })
})

describe('key arguments', () => {
  test.each([
    ['nightly', 'nightly'],
    ['account/=7', ['account', 7]],
    ['account/7', ['account', '7']],
    ['=true/=-1.5', [true, -1.5]],
    ['my%20job', 'my job'],
    ['my job', 'my job'],
    ['a%2Fb', 'a/b'],
  ] as const)('L23 the name %s means the key %j', (name, key) => {
    expect(lockKeyOf(name)).toBe(lockKey(key))
    expect(lockKey(lockParts(name) ?? 'none')).toBe(lockKey(key))
  })

  test('=12n is a bigint', () => {
    expect(lockKeyOf('=12n')).toBe(lockKey(12n))
    expect(lockParts('=12n')).toEqual([12n])
  })

  test("a structured key has a record, but its name can't be parsed to a key", () => {
    const key = lockKey(['a', { b: 1 }])
    expect(lockKeyOf(key.slice('lock/'.length))).toBe(key)
    expect(lockParts(key.slice('lock/'.length))).toBeUndefined()
  })

  test('O9 a single name is a lock, with or without lock/, and never an operation by accident', () => {
    const named = (record: string) => recordKeyOf({ record, asJson: false })
    expect([named('nightly'), named('lock/nightly'), named('my job')]).toEqual([
      lockKey('nightly'),
      lockKey('nightly'),
      lockKey('my job'),
    ])
    expect(() => lockNameOf('once/charge')).toThrow('write lock/once/charge')
    expect(lockNameOf('lock/once/charge')).toBe('once/charge')
    const key = onceKey('charge', { key: '7' })
    expect(named(key)).toBe(key)
    expect(['account/', 'lock/account/', 'my job', 'once/charge/'].map(prefixOf)).toEqual([
      'lock/account/',
      'lock/account/',
      'lock/my%20job',
      'once/charge/',
    ])
  })

  test('I21 a text and a number are different keys', () => {
    const named = (key: string, asJson: boolean) => recordKeyOf({ record: 'charge', key, asJson })
    expect(named('7', false)).toBe(onceKey('charge', { key: '7' }))
    expect(named('7', true)).toBe(onceKey('charge', { key: 7 }))
    expect(recordKeyOf({ record: 'charge', key: 'p', scope: 'acme', asJson: false })).toBe(
      onceKey('charge', { key: 'p', scope: 'acme' }),
    )
    expect(() => named('{', true)).toThrow('is not JSON')
  })

  test.each([onceKey('charge', { key: 'p' }), 'job'])('I22 a scope beside %s is not ignored', (record) => {
    expect(() => recordKeyOf({ record, scope: 'acme', asJson: false })).toThrow('--scope')
  })
})
