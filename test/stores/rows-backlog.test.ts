import { describe, expect, test } from 'vitest'
import { withIdempotency, withLock } from '../../lib/index.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { sleep, type Timer } from '../../lib/runtime.ts'
import { quorumStore } from '../../lib/stores/quorum/store.ts'
import { Backlog, type Entry, type Rank, type Request } from '../../lib/stores/rows/backlog.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

/** A client that serves one request every `requestMs`, in order, and can take none back. While it `loses`, it never settles them. */
function serialClient(world: World, timer: Timer, requestMs: number) {
  const database = new MemoryRows(() => world.now)
  const client = { freeAtMs: 0, loses: false }
  const queued = async <T>(request: () => Promise<T>): Promise<T> => {
    if (client.loses) return new Promise(() => undefined)
    client.freeAtMs = Math.max(client.freeAtMs, world.now) + requestMs
    await sleep(timer, client.freeAtMs - world.now)
    return request()
  }
  const rows: Rows = {
    name: 'queue',
    load: (key) => queued(() => database.load(key)),
    swap: (...swap) => queued(() => database.swap(...swap)),
  }
  return { database, client, rows }
}

function stage(requestMs = 3) {
  const world = new World()
  const runtime = world.client()
  const { database, client, rows } = serialClient(world, runtime.timer, requestMs)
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
  return { world, runtime, store, client, charged, pay, unrecorded }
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

describe.each([100, 20, 10])('under %i payments a second', (perSecond) => {
  test('I11 a stall loses no result, and the store recovers', { tags: perSecond > 20 ? ['slow'] : [] }, async () => {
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
})

/** Ten connections, and a line whose waiters are dropped after a time, as in `pg` with `connectionTimeoutMillis`. */
function droppingPool(timer: Timer, afterMs: number | undefined) {
  const line = new Set<() => void>()
  let free = 10
  return async <T>(request: () => Promise<T>): Promise<T> => {
    if (free > 0) free--
    else
      await new Promise<void>((resolve, reject) => {
        line.add(resolve)
        if (afterMs) timer.after(afterMs, () => line.delete(resolve) && reject(unanswered('pool', new Error('timeout'), true)))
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

describe.each([
  { perSecond: 12, writeMs: 300, stallMs: 4000 },
  { perSecond: 10, writeMs: 300, stallMs: 2000 },
  { perSecond: 50, writeMs: 300, stallMs: 0 },
  { perSecond: 25, writeMs: 300, stallMs: 4000, leaseMs: 15_000 },
  { perSecond: 50, writeMs: 400, stallMs: 4000, duplicates: 7 },
  { perSecond: 30, writeMs: 250, stallMs: 0, requestTimeoutMs: 500 },
  { perSecond: 80, writeMs: 100, stallMs: 0, requestTimeoutMs: 200, leaseMs: 15_000 },
  { perSecond: 50, writeMs: 300, stallMs: 4000, leaseMs: 15_000, drops: false },
  { perSecond: 50, writeMs: 300, stallMs: 0, leaseMs: 10_000, drops: false },
  { perSecond: 50, writeMs: 300, stallMs: 0, leaseMs: 15_000, requestTimeoutMs: 3000 },
])('%o', ({ perSecond, writeMs, stallMs, leaseMs, duplicates = 0, requestTimeoutMs = 1000, drops = true }) => {
  test('I11 an overloaded pool costs no lock and no result', { tags: perSecond > 30 ? ['slow'] : [] }, async () => {
    const world = new World()
    const runtime = world.client()
    const database = new MemoryRows(() => world.now)
    const pooled = droppingPool(runtime.timer, drops ? Math.min(1000, requestTimeoutMs) : undefined)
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
    await world.advance(90_000)
    expect(count('lost')).toBe(0)
    expect(count('completed')).toBe(count('started') + count('took-over'))
    expect(completedMeanwhile).toBeGreaterThan(300)
  })
})

test('I11 L1 a slow client that is offered too much renews its leases, and its refusals are no outage', async () => {
  const { world, runtime, store } = stage(28)
  const told: string[] = []
  const onEvent = ({ event }: { event: string }) => void told.push(event)
  for (let key = 0; key < 200; key++) {
    void withLock({ store, key, leaseMs: 30_000, onEvent }, () => sleep(runtime.timer, 75_000)).catch(String)
    await world.advance(50)
  }
  for (let key = 0; key < 1200; key++) {
    const options = { store, operation: 'pay', key, onStoreUnavailable: 'run-unprotected', onEvent } as const
    withIdempotency(options, () => sleep(runtime.timer, 1000)).catch(String)
    await world.advance(50)
  }
  await world.advance(30_000)
  expect(told).toContain('rejected')
  expect(told.filter((event) => event === 'lost' || event === 'run-unprotected')).toEqual([])
})

test('I11 under a lasting overload, no call waits for long: a shutdown would cut it off', async () => {
  const { world, runtime, store } = stage(40)
  let longestMs = 0
  for (let key = 0; key < 3000; key++) {
    const calledAtMs = world.now
    withIdempotency({ store, operation: 'pay', key, onEvent: () => undefined }, () => {
      longestMs = Math.max(longestMs, world.now - calledAtMs)
      return sleep(runtime.timer, 1000)
    }).catch(String)
    await world.advance(15)
  }
  await world.advance(60_000)
  expect(longestMs).toBeLessThan(20_000)
})

test.each([0, 2000])(
  'I11 a burst of many times what the client takes is not merely halved, after a stall of %i ms',
  (stallMs) => {
    const backlog = new Backlog()
    const [first, ...burst] = fill(backlog, 0, { most: 2000 }) as [Entry, ...Entry[]]
    if (stallMs === 0) backlog.answered(first, 900)
    for (const entry of burst) backlog.giveUp(entry, 1000)
    for (const [index, entry] of burst.entries()) backlog.answered(entry, 1000 + stallMs + 3 * index)
    expect(fill(backlog, 7000 + stallMs, { most: 2000 }).length).toBeLessThan(200)
  },
)

test('L1 after a long stall, renewals do not get their turn with too little time for an answer', async () => {
  const { world, runtime, client, store } = stage(30)
  const told: string[] = []
  const onEvent = ({ event }: { event: string }) => void told.push(event)
  for (let key = 0; key < 233; key++) {
    void withLock({ store, key, onEvent }, () => sleep(runtime.timer, 200_000)).catch(String)
    await world.advance(86)
  }
  client.freeAtMs = world.now + 12_000
  await world.advance(70_000)
  expect(told).not.toContain('lost')
})

test('I11 after a stall under light traffic, the window of a far store widens quickly for results', () => {
  const backlog = new Backlog()
  const stalled = fill(backlog, 0, { most: 6 })
  for (const entry of stalled) backlog.giveUp(entry, 1000)
  for (const entry of stalled) backlog.answered(entry, 1300)
  let round = fill(backlog, 1300)
  const called: Request[] = []
  for (const one of Array.from({ length: 2000 }, () => request())) backlog.wait(one, () => called.push(one))
  for (let nowMs = 1950; nowMs < 6000; nowMs += 650) {
    for (const entry of round) backlog.answered(entry, nowMs)
    round = called.splice(0).map((one) => {
      backlog.leave(one)
      return backlog.sent(one, nowMs)
    })
  }
  expect(round.length).toBeGreaterThan(100)
})

test('I11 L1 a quorum of slow members recovers from a stall', async () => {
  const world = new World()
  const runtime = world.client()
  const members = [0, 1, 2].map(() => serialClient(world, runtime.timer, 35))
  const store = quorumStore(
    members.map(({ rows }) => rows),
    { runtime },
  )
  const told: string[] = []
  const onEvent = ({ event }: { event: string }) => void told.push(event)
  void withLock({ store, key: 'held', onEvent }, () => sleep(runtime.timer, 80_000)).catch(String)
  for (let key = 0; key < 400; key++) {
    if (key === 25) for (const { client } of members) client.freeAtMs = world.now + 6000
    withIdempotency({ store, operation: 'pay', key, onEvent }, () => sleep(runtime.timer, 1000)).catch(String)
    await world.advance(200)
  }
  expect(told).not.toContain('lost')
  expect(told.filter((event) => event === 'completed').length).toBeGreaterThan(300)
})

test('I11 a burst that waits behind results is no outage', async () => {
  const { world, runtime, client, store, pay } = stage(10)
  const provider = Promise.withResolvers<void>()
  for (let key = 0; key < 800; key++) void pay(key, () => provider.promise)
  await world.advance(10_000)
  client.freeAtMs = world.now + 1500
  for (let key = 1; key <= 20; key++) void pay(-key)
  await world.advance(3000)
  provider.resolve()
  await world.advance(100)
  let runs = 0
  const options = { store, operation: 'pay', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
  for (let key = 0; key < 300; key++) withIdempotency({ ...options, key }, () => sleep(runtime.timer, runs++)).catch(String)
  await world.advance(30_000)
  expect(runs).toBe(0)
})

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

test('a shard that hangs holds up no new work for the others, however much there is for it', async () => {
  const world = new World()
  const runtime = world.client()
  const database = new MemoryRows(() => world.now)
  const shardOf = (key: string) => key.split('/')[1]
  const reach = (key: string) => sleep(runtime.timer, shardOf(key) === 'dead' ? 90_000 : 2)
  const rows: Rows = {
    name: 'shards',
    shardOf,
    load: (key) => reach(key).then(() => database.load(key)),
    swap: (key, ...rest) => reach(key).then(() => database.swap(key, ...rest)),
  }
  const options = { store: rowStore(rows, { runtime }), onEvent: () => undefined }
  let served = 0
  for (let key = 0; key < 500; key++) {
    for (const operation of ['dead', 'healthy']) withIdempotency({ ...options, operation, key }, () => served++).catch(String)
    await world.advance(10)
  }
  expect(served).toBe(500)
})

test('ten shards are sent no more at once than one: they may share a line', async () => {
  const world = new World()
  const runtime = world.client()
  const database = new MemoryRows(() => world.now)
  let sent = 0
  const rows: Rows = {
    name: 'shards',
    shardOf: (key) => key.at(-1),
    load: (key) => {
      sent++
      return sleep(runtime.timer, 20).then(() => database.load(key))
    },
    swap: () => expect.unreachable(),
  }
  const store = rowStore(rows, { runtime })
  const reads = Promise.all(Array.from({ length: 1000 }, (_, key) => store.read(`k${key}` as RecordKey)))
  await world.advance(30)
  expect(sent).toBe(200)
  await world.run(reads)
})

const request = (rank: Rank = 'begun', chars = 0): Request => ({ key: 'k', chars, rank, timeoutMs: 1000 })

/** Sends as many as are admitted. */
function fill(backlog: Backlog, nowMs: number, { rank = 'begun' as Rank, most = 200 } = {}): Entry[] {
  const sent: Entry[] = []
  while (sent.length < most && backlog.admits(request(rank), nowMs)) sent.push(backlog.sent(request(rank), nowMs))
  return sent
}

/** After a stall, with nothing under way. */
function narrowed(): Backlog {
  const backlog = new Backlog()
  const stalled = fill(backlog, 0, { most: 40 })
  for (const entry of stalled) backlog.giveUp(entry, 1000)
  for (const entry of stalled) backlog.answered(entry, 2000)
  return backlog
}

test('one large request that was given up does not keep small ones out', () => {
  const backlog = new Backlog()
  backlog.giveUp(backlog.sent(request('begun', 5_000_000), 0), 1000)
  expect(fill(backlog, 1000)).toHaveLength(200)
})

test('once requests were given up, what has begun has places that new work does not get, until all is calm', () => {
  const backlog = narrowed()
  expect(fill(backlog, 2000, { rank: 'new' })).toHaveLength(20)
  expect(fill(backlog, 2000)).toHaveLength(20)
  expect(fill(backlog, 13_000)).toHaveLength(200)
})

test('I11 renewals and results take turns, and new work waits for both', () => {
  const backlog = narrowed()
  const sent = fill(backlog, 2000)
  const woken: Rank[] = []
  for (const rank of ['new', 'begun', 'begun', 'begun', 'renewal', 'renewal'] as const)
    backlog.wait(request(rank), () => woken.push(rank))
  for (const entry of sent) backlog.failed(entry, 2001)
  expect(woken).toEqual(['renewal', 'begun', 'renewal', 'begun', 'begun', 'new'])
})

test('I11 they take turns by weight: a large result lets many renewals pass', () => {
  const backlog = narrowed()
  const sent = fill(backlog, 2000)
  const woken: Rank[] = []
  for (let count = 0; count < 10; count++) {
    backlog.wait(request('begun', 100_000), () => woken.push('begun'))
    backlog.wait(request('renewal'), () => woken.push('renewal'))
  }
  for (const entry of sent) backlog.failed(entry, 2001)
  expect(woken.slice(0, 11).filter((rank) => rank === 'renewal')).toHaveLength(10)
})

test('I11 a slow answer now and then shows no queue', () => {
  const backlog = new Backlog()
  for (const [index, entry] of fill(backlog, 0).entries()) {
    if (index % 10 === 0) backlog.giveUp(entry, 1000)
    else backlog.answered(entry, 1000)
  }
  expect(fill(backlog, 1000)).toHaveLength(200)
})

test('I11 a few requests that a new connection has overtaken let no flood in', () => {
  const backlog = new Backlog()
  for (const entry of fill(backlog, 0, { most: 6 })) backlog.giveUp(entry, 1000)
  backlog.answered(backlog.sent(request(), 2000), 2040)
  expect(fill(backlog, 2040).length).toBeLessThan(20)
})

test('I11 callers that had little time left show no queue when they give up', () => {
  const backlog = new Backlog()
  for (const entry of fill(backlog, 0)) backlog.giveUp(entry, 100)
  expect(fill(backlog, 100)).toHaveLength(200)
})

test('I11 nor do requests that a later one has overtaken', () => {
  const backlog = new Backlog()
  const hanging = fill(backlog, 0)
  backlog.answered(backlog.sent(request(), 500), 502)
  for (const entry of hanging) backlog.giveUp(entry, 1000)
  expect(fill(backlog, 1000)).toHaveLength(200)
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
