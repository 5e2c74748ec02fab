import { expect, test } from 'vitest'
import { withIdempotency, withLock } from '../../lib/index.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { sleep, type Timer } from '../../lib/runtime.ts'
import { Backlog, type Entry } from '../../lib/stores/rows/backlog.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

/** A client that serves one request every `requestMs`, in order, and can take none back. While it `loses`, it never settles them. */
function stage(requestMs = 3) {
  const world = new World()
  const runtime = world.client()
  const database = new MemoryRows(() => world.now)
  const client = { freeAtMs: 0, loses: false }
  const queued = async <T>(request: () => Promise<T>): Promise<T> => {
    if (client.loses) return new Promise(() => undefined)
    client.freeAtMs = Math.max(client.freeAtMs, world.now) + requestMs
    await sleep(runtime.timer, client.freeAtMs - world.now)
    return request()
  }
  const rows: Rows = {
    name: 'queue',
    load: (key) => queued(() => database.load(key)),
    swap: (...swap) => queued(() => database.swap(...swap)),
  }
  const store = rowStore(rows, { runtime })
  const charged: number[] = []
  const pay = (key: number, provider: () => unknown = () => undefined) =>
    withIdempotency({ store, operation: 'pay', key, onEvent: () => undefined }, async () => {
      charged.push(key)
      await provider()
    }).catch(() => undefined)
  /** Of those that have run, the ones whose result the database lacks. */
  const unrecorded = async (keys: readonly number[]): Promise<number[]> => {
    const direct = { store: rowStore(database, { runtime }), operation: 'pay', onEvent: () => undefined }
    const again: number[] = []
    await world.run(Promise.all(keys.map((key) => withIdempotency({ ...direct, key }, () => again.push(key)))))
    return again
  }
  return { world, runtime, client, charged, pay, unrecorded }
}

test('I11 operations that end together are all recorded, though that takes longer than a request may', async () => {
  const { world, charged, pay, unrecorded } = stage()
  const provider = Promise.withResolvers<void>()
  for (let key = 0; key < 1000; key++) void pay(key, () => provider.promise)
  await world.advance(10_000)
  provider.resolve()
  await world.advance(70_000)
  expect(charged).toHaveLength(1000)
  expect(await unrecorded(charged)).toEqual([])
})

test.each([100, 20, 10])('I11 under %i payments a second, a stall loses no result, and the store recovers', async (perSecond) => {
  const { world, runtime, client, charged, pay, unrecorded } = stage(300 / perSecond)
  for (let key = 0; key < 40 * perSecond; key++) {
    if (key === 5 * perSecond) client.freeAtMs = world.now + 10_000
    void pay(key, () => sleep(runtime.timer, 2000))
    await world.advance(1000 / perSecond)
  }
  await world.advance(70_000)
  expect(charged.filter((key) => key >= 30 * perSecond)).toHaveLength(10 * perSecond)
  expect(await unrecorded(charged)).toEqual([])
})

/** Ten connections, and a line whose waiters are dropped after a time, as in `pg` with `connectionTimeoutMillis`. */
function droppingPool(timer: Timer, afterMs: number) {
  const line = new Set<() => void>()
  let free = 10
  return async <T>(request: () => Promise<T>): Promise<T> => {
    if (free > 0) free--
    else
      await new Promise<void>((resolve, reject) => {
        line.add(resolve)
        timer.after(afterMs, () => line.delete(resolve) && reject(unanswered('pool', new Error('timeout'), true)))
      })
    try {
      return await request()
    } finally {
      const [next] = line
      if (next && line.delete(next)) next()
      else free++
    }
  }
}

test.each([
  { perSecond: 12, writeMs: 300, stallMs: 4000 },
  { perSecond: 10, writeMs: 300, stallMs: 2000 },
  { perSecond: 50, writeMs: 300, stallMs: 0 },
  { perSecond: 25, writeMs: 300, stallMs: 4000, leaseMs: 15_000 },
  { perSecond: 50, writeMs: 400, stallMs: 4000, duplicates: 7 },
  { perSecond: 30, writeMs: 250, stallMs: 0, requestTimeoutMs: 500 },
])(
  'I11 a pool that drops its waiters costs no lock and no result: %o',
  async ({ perSecond, writeMs, stallMs, leaseMs, duplicates = 0, requestTimeoutMs = 1000 }) => {
    const world = new World()
    const runtime = world.client()
    const database = new MemoryRows(() => world.now)
    const pooled = droppingPool(runtime.timer, requestTimeoutMs)
    const stallsAtMs = world.now + 5000
    const take = (ms: number) =>
      sleep(runtime.timer, ms + (world.now < stallsAtMs ? 0 : Math.max(0, stallsAtMs + stallMs - world.now)))
    const rows: Rows = {
      name: 'pool',
      load: (key) => pooled(() => take(1).then(() => database.load(key))),
      swap: (...swap) =>
        pooled(() => take(database.peek(swap[0])?.version === swap[1] ? writeMs : 1).then(() => database.swap(...swap))),
    }
    const store = rowStore(rows, { runtime, requestTimeoutMs })
    const told: string[] = []
    const onEvent = ({ event }: { event: string }) => void told.push(event)
    const count = (event: string): number => told.filter((one) => one === event).length
    for (let key = 0; key < 5; key++) void withLock({ store, key, leaseMs, onEvent }, () => sleep(runtime.timer, 80_000))
    for (let key = 0; key < 75 * perSecond; key++) {
      withIdempotency({ store, operation: 'pay', key: key % 10 < duplicates ? -(key % 50) : key, onEvent }, () =>
        sleep(runtime.timer, 1000),
      ).catch(() => undefined)
      await world.advance(1000 / perSecond)
    }
    const completedMeanwhile = count('completed')
    await world.advance(30_000)
    expect(count('lost')).toBe(0)
    expect(count('completed')).toBe(count('started') + count('took-over'))
    expect(completedMeanwhile).toBeGreaterThan(300)
  },
)

test('requests that the client never settles keep nothing out once the database answers again', async () => {
  const { world, client, charged, pay } = stage()
  client.loses = true
  await world.run(Promise.all(Array.from({ length: 300 }, (_, key) => pay(key))))
  client.loses = false
  await world.advance(1000)
  await world.run(pay(300))
  await world.run(Promise.all([pay(301), pay(302)]))
  expect(charged).toEqual([300, 301, 302])
})

test('I11 keys whose shard hangs keep no result of a healthy shard out, and cost no lock there', async () => {
  const world = new World()
  const runtime = world.client()
  const database = new MemoryRows(() => world.now)
  const sinceMs = world.now
  const reach = (key: string) => sleep(runtime.timer, key.includes('elsewhere') && world.now > sinceMs + 1000 ? 90_000 : 2)
  const rows: Rows = {
    name: 'shards',
    load: (key) => reach(key).then(() => database.load(key)),
    swap: (key, ...rest) => reach(key).then(() => database.swap(key, ...rest)),
  }
  const store = rowStore(rows, { runtime })
  const told: string[] = []
  const onEvent = ({ event }: { event: string }) => void told.push(event)
  for (let key = 0; key < 500; key++) {
    const options = { store, operation: 'elsewhere', key, onEvent: () => undefined }
    void withIdempotency(options, () => sleep(runtime.timer, 2000 + 2 * key))
  }
  for (let key = 0; key < 20; key++) {
    void withLock({ store, key, onEvent }, () => sleep(runtime.timer, 70_000))
    void withIdempotency({ store, operation: 'pay', key, onEvent }, () => sleep(runtime.timer, 5000 + 400 * key))
  }
  await world.advance(80_000)
  expect(told.filter((event) => event === 'completed')).toHaveLength(20)
  expect(told).not.toContain('lost')
})

test('one large request that was given up does not keep small ones out', () => {
  const backlog = new Backlog()
  const large = backlog.admit({ key: 'large', chars: 5_000_000 }, 0)
  backlog.giveUp(large as Entry, 1000)
  const small = Array.from({ length: 40 }, (_, key) => backlog.admit({ key: String(key), chars: 100 }, 1000))
  expect(small).not.toContain(undefined)
})

test('once many requests were given up, those of what has begun have places that new work does not get', () => {
  const backlog = new Backlog()
  const given = Array.from({ length: 100 }, () => backlog.admit({ key: 'k', chars: 0 }, 0) as Entry)
  for (const entry of given) backlog.giveUp(entry, 1000)
  for (const entry of given) backlog.answered(entry, 2000)
  const admitted = (isNew: boolean) =>
    Array.from({ length: 200 }, () => backlog.admit({ key: 'k', chars: 0, isNew }, 2000)).filter(Boolean).length
  expect(admitted(true)).toBeGreaterThan(10)
  expect(admitted(false)).toBeGreaterThan(10)
})

test.each(['failed', 'answered'] as const)('I11 requests that have %s too late at one moment are no standing queue', (end) => {
  const backlog = new Backlog()
  const send = (count: number, atMs: number) => Array.from({ length: count }, () => backlog.admit({ key: 'k', chars: 0 }, atMs))
  const stalled = send(60, 0) as Entry[]
  for (const entry of stalled) backlog.giveUp(entry, 1000)
  for (const entry of stalled) backlog[end](entry, 1200)
  expect(send(100, 3000)).not.toContain(undefined)
})

test.each([
  ['given up by a caller that had little time left', 600, 100],
  ['late now and then', 1200, 3000],
])('I11 requests that were %s are no standing queue', (_, tookMs, everyMs) => {
  const backlog = new Backlog()
  let nowMs = 0
  for (let count = 0; count < 40; count++) {
    nowMs += everyMs
    const entry = backlog.admit({ key: 'k', chars: 0 }, nowMs - tookMs) as Entry
    backlog.giveUp(entry, nowMs)
    backlog.answered(entry, nowMs)
  }
  expect(Array.from({ length: 100 }, () => backlog.admit({ key: 'k', chars: 0 }, nowMs))).not.toContain(undefined)
})

test('I11 forty stores on one client send it no more at once than one does', async () => {
  const peakOf = async (count: number): Promise<number> => {
    const world = new World()
    const runtime = world.client()
    const database = new MemoryRows(() => world.now)
    const client = { open: 0, peak: 0 }
    const slowly = async <T>(request: () => Promise<T>): Promise<T> => {
      client.peak = Math.max(client.peak, ++client.open)
      await sleep(runtime.timer, 20)
      client.open--
      return request()
    }
    const rows = (): Rows => ({
      name: 'pool',
      queue: client,
      load: (key) => slowly(() => database.load(key)),
      swap: (...swap) => slowly(() => database.swap(...swap)),
    })
    const stores = Array.from({ length: count }, () => rowStore(rows(), { runtime }))
    await world.run(
      Promise.all(
        stores.flatMap((store) => Array.from({ length: 2000 / count }, (_, key) => store.read(`k${key}` as RecordKey))),
      ),
    )
    return client.peak
  }
  expect(await peakOf(40)).toBe(await peakOf(1))
})
