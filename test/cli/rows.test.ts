import { expect, test, vi } from 'vitest'
import { rowsBackend } from '../../lib/cli/rows/backend.ts'
import { acquireLock, makeIdempotent } from '../../lib/index.ts'
import { crashedIn } from '../../lib/records/operation-rules.ts'
import type { OnceRecord, RecordKey } from '../../lib/records/record.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { EVER, MemoryRows } from '../support/memory-rows.ts'

/** What the command line does on any database with rows, on the smallest one. */
function opened(rows = new MemoryRows(Date.now)) {
  const diagnose = async () => []
  return { rows, backend: rowsBackend({ store: rowStore(rows), rows, name: 'memory', diagnose, close: async () => undefined }) }
}

const pagesOf = async <Page>(pages: AsyncIterable<Page>): Promise<readonly Page[]> => {
  const all: Page[] = []
  for await (const page of pages) all.push(page)
  return all
}

const ALL = { prefix: '', completed: true, from: undefined, scanLimit: 10_000 }

test('lists every record once, page by page', async () => {
  const { backend } = opened()
  const names = Array.from({ length: 230 }, (_, index) => `job-${index}`)
  for (const key of names) await acquireLock({ store: backend.store, key })
  const pages = await pagesOf(backend.list(ALL))
  expect(pages.length).toBeGreaterThan(2)
  expect(pages.flatMap(({ entries }) => entries.map(({ key }) => key)).sort()).toEqual(names.map((name) => `lock/${name}`).sort())
  expect(pages.at(-1)?.next).toBeUndefined()
})

test('a list continues behind any of its entries', async () => {
  const { backend } = opened()
  for (let index = 0; index < 150; index++) await acquireLock({ store: backend.store, key: `job-${index}` })
  const entries = (await pagesOf(backend.list(ALL))).flatMap((page) => page.entries)
  for (const shown of [1, 99, 100, 101, 149]) {
    const rest = await pagesOf(backend.list({ ...ALL, from: entries[shown - 1]?.position }))
    expect(rest.flatMap((page) => page.entries.map(({ key }) => key))).toEqual(entries.slice(shown).map(({ key }) => key))
  }
})

test('a list that continues misses nothing when its page has another order by now, as on a Redis that has grown', async () => {
  const { rows, backend } = opened()
  for (const key of ['a', 'b', 'c']) await acquireLock({ store: backend.store, key })
  const [first] = await pagesOf(backend.list(ALL))
  const page = await rows.list({ prefix: '', from: undefined, most: 9 })
  vi.spyOn(rows, 'list').mockResolvedValue({ ...page, rows: page.rows.toReversed() })
  const [rest] = await pagesOf(opened(rows).backend.list({ ...ALL, from: first?.entries[0]?.position }))
  expect(rest?.entries.map(({ key }) => key)).toEqual(expect.arrayContaining(['lock/b', 'lock/c']))
})

test('lists a row that holds no record as unreadable', async () => {
  const { rows, backend } = opened()
  await rows.swap('lock/nightly', undefined, {
    ...{ version: Date.now(), body: '{"schema":1}', purgeAtMs: undefined },
    untilMs: EVER,
  })
  const [page] = await pagesOf(backend.list(ALL))
  expect(page?.entries).toMatchObject([{ key: 'lock/nightly', record: 'RECORD_UNREADABLE' }])
})

test('fences that were raised are above those that a backup has lost, and locks that are held are lost', async () => {
  const { rows, backend } = opened()
  const held = await acquireLock({ store: backend.store, key: 'hourly' })
  const lock = await acquireLock({ store: backend.store, key: 'nightly' })
  const restore = rows.backup()
  const charge = makeIdempotent(async () => 'ch_1', { store: backend.store, operation: 'charge', key: () => 'pay-1' })
  await charge()
  await lock.release()
  const later = await acquireLock({ store: backend.store, key: 'nightly' })
  restore()
  const raised = await pagesOf(backend.raiseFences())
  expect(raised.map((page) => page.raised)).toEqual([2])
  const { fence = 0 } = (await backend.read('lock/nightly' as RecordKey)) ?? {}
  expect(fence).toBe(raised[0]?.fence)
  expect(fence).toBeGreaterThan(later.fence)
  await expect(held.renew()).rejects.toMatchObject({ code: 'LEASE_LOST' })
})

test('fences raise names a locked row, and pauses before it tries again', async () => {
  const { rows, backend } = opened()
  await acquireLock({ store: backend.store, key: 'nightly' })
  const order: string[] = []
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  vi.spyOn(rows, 'swap').mockImplementationOnce(async (key) => {
    setImmediate(() => order.push('other work'))
    return { ...(await rows.load(key)), applied: false }
  })
  expect(await pagesOf(backend.raiseFences())).toMatchObject([{ raised: 1 }])
  expect(order).toEqual(['other work'])
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('lock/nightly'))
})

test('I59 an attempt that goes on after fences raise is no older for that, and versions stay with the time', async () => {
  const { rows, backend } = opened()
  const attempt = { key: 'once/charge/p1' as RecordKey, owner: 'A' }
  await backend.store.execute({ type: 'once.begin', ...attempt, leaseMs: 100, retainMs: 1000, hold: true })
  await pagesOf(backend.raiseFences())
  expect(rows.peek(attempt.key)?.version).toBeLessThan(Date.now() + 10_000)
  const extended = await backend.store.execute({ type: 'once.extend', ...attempt, leaseMs: 3_600_000 })
  expect(extended).toMatchObject({ expiresAtMs: crashedIn((await backend.read(attempt.key)) as OnceRecord).expiresAtMs })
})
