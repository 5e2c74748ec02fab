import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { type Hash, keyedHash } from '../../../lib/server/state/keyed-hash.ts'
import { Table } from '../../../lib/server/state/table.ts'

const hash = keyedHash({ id: () => 'the-secret-of-a-test' })
/** All in one shard, and many alike. */
const poorHash: Hash = (bytes, start, end) => (hash(bytes, start, end) % 97) * 1009
const textOf = (bytes: Uint8Array | undefined): string | undefined => bytes && Buffer.from(bytes).toString()

function* pagesOf(table: Table, prefix = '', timeMs = 0): Generator<[string, Uint8Array][]> {
  for (let cursor: number | undefined = 0; cursor !== undefined;) {
    const { records, next } = table.list(prefix, cursor, timeMs)
    yield records
    cursor = next
  }
}

function filled(table: Table, count: number, bytes = 100): Table {
  for (let at = 0; at < count; at++) table.set(table.find(`old/${at}`), Buffer.alloc(bytes), 5)
  return table
}

test.each([
  ['a good', hash],
  ['a poor', poorHash],
])('with %s hash it is a map, and each snapshot is that map as it was', async (_, used) => {
  const [table, model] = [new Table(used), new Map<string, { text: string; purgeAtMs: number }>()]
  const liveAt = (timeMs: number) =>
    [...model].filter(([, { purgeAtMs }]) => purgeAtMs >= timeMs).map(([key, { text }]) => [key, text])
  const lengths = fc.oneof({ arbitrary: fc.nat(300), weight: 200 }, fc.constantFrom(8000, 9000, 65_536, 140_000))
  const steps = await fc.sample(fc.noBias(fc.tuple(fc.nat(600), lengths, fc.nat(1500))), {
    seed: 1,
    numRuns: 8000,
  })
  const snapshots = []
  const reads = []
  for (const [timeMs, [id, length, lifeMs]] of steps.entries()) {
    const [key, text, purgeAtMs] = [`é${id}`, ''.padEnd(length, `${timeMs},`), timeMs + lifeMs]
    const known = model.get(key)
    reads.push({ kept: table.get(table.find(key), timeMs), text: known && known.purgeAtMs >= timeMs ? known.text : undefined })
    table.set(table.find(key), Buffer.from(text), purgeAtMs)
    model.set(key, { text, purgeAtMs })
    if (timeMs % 50 === 0) table.sweep(timeMs)
    if (timeMs % 777 === 0) snapshots.push({ timeMs, pieces: table.snapshot(), size: table.size, live: liveAt(timeMs) })
  }
  expect(reads.findIndex(({ kept, text }) => textOf(kept) !== text)).toBe(-1)
  for (const { timeMs, pieces, size, live } of snapshots) {
    const first = new Table(hash)
    const second = new Table(hash)
    for (const piece of pieces) first.load(piece)
    for (const piece of first.snapshot()) {
      expect(piece.length).toBeLessThanOrEqual(65_536)
      second.load(piece)
    }
    second.loaded()
    expect(second.size).toBe(size)
    expect(live.filter(([key = '', text]) => textOf(second.get(second.find(key), timeMs)) !== text)).toEqual([])
    expect(
      [...pagesOf(second, '', timeMs)]
        .flat()
        .map(([key, value]) => [key, textOf(value)])
        .sort(),
    ).toEqual(live.sort())
  }
})

test('100,000 records that end at once are freed in small steps', () => {
  const table = filled(new Table(hash), 100_000)
  for (let isOver = false; !isOver;) {
    const { size } = table
    isOver = table.sweep(6)
    expect(size - table.size).toBeLessThan(2000)
  }
  expect(table.size).toBe(0)
  expect(table.bytes).toBeLessThanOrEqual(2 * 65_536)
})

test('records that are written again and again take little more room, beside a snapshot that nobody reads', async () => {
  const table = filled(new Table(hash), 10_000)
  const { bytes } = table
  table.snapshot()
  for (const id of await fc.sample(fc.noBias(fc.nat(9999)), { seed: 2, numRuns: 20_000 }))
    table.set(table.find(`old/${id}`), Buffer.alloc(100), 5)
  expect(table.bytes).toBeLessThan(1.2 * bytes)
})

test.each([
  [3000, 10, poorHash],
  [3000, 10, hash],
  [30, 100_000, hash],
])('a listing of %i records of %i bytes has each once, in pages, while the table grows', (count, bytes, used) => {
  const table = filled(new Table(used), count, bytes)
  const keys: string[] = []
  for (const page of pagesOf(table, 'old/')) {
    expect(page.length).toBeLessThan(count / 2)
    keys.push(...page.map(([key]) => key))
    for (let at = 0; at < 300; at++) table.set(table.find(`new/${keys.length}/${at}`), Buffer.alloc(1), undefined)
  }
  expect([keys.length, new Set(keys).size]).toEqual([count, count])
})

test('keys that were chosen to meet under one secret spread under another', async () => {
  const other = keyedHash({ id: () => 'the-secret-of-a-tesT' })
  const keys = Array.from({ length: 25_600 }, (_, at) => Buffer.from(`lock/${at}`))
  const chosen = keys.filter((key) => hash(key, 0, key.length) >>> 24 === 0)
  expect(chosen.length).toBeLessThan(140)
  expect(new Set(chosen.map((key) => other(key, 0, key.length) >>> 24)).size).toBeGreaterThan(60)
})
