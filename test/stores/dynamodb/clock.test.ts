import { AsyncLocalStorage } from 'node:async_hooks'
import { describe, expect, test } from 'vitest'
import { onceKey } from '../../../lib/idempotency/key.ts'
import { withIdempotency } from '../../../lib/index.ts'
import type { LockAcquire, Replies } from '../../../lib/records/command.ts'
import { lockKey } from '../../../lib/records/key.ts'
import type { DynamoDBStoreOptions } from '../../../lib/stores/dynamodb/options.ts'
import { type DynamoDBConnection, openDynamoDB } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { type ClientOptions, World } from '../../support/world.ts'

const LEASE = 10_000
const GUARD = 1000
const HOUR = 3_600_000
const lock = lockKey('a')

async function stage() {
  const world = new World()
  const shared = await openDynamoDB(world)
  const process = (options?: ClientOptions, more?: Partial<DynamoDBStoreOptions>) => {
    const client = world.client(options)
    return { client, ...shared.connect(client, more) }
  }
  return { world, shared, process }
}

type Granted = Extract<Replies['lock.acquire'], { outcome: 'acquired' }>

const acquire = ({ store }: DynamoDBConnection, owner: string, more: Partial<LockAcquire> = {}) =>
  store.execute({ type: 'lock.acquire', key: lock, owner, leaseMs: LEASE, ...more })

async function granted(connection: DynamoDBConnection, owner: string): Promise<Granted> {
  const reply = await acquire(connection, owner)
  if (reply.outcome !== 'acquired') throw new Error(`${owner} was told ${reply.outcome}`)
  return reply
}

describe.skipIf(dynamodbMissing)('the first request of a process', () => {
  test.each([0, -HOUR, 30 * 24 * HOUR])(
    'L3 is a read that tells the time: expiry, fence and TTL are the server’s, though our clock is wrong by %i ms',
    async (wallOffsetMs) => {
      const { world, shared, process } = await stage()
      const a = process({ wallOffsetMs })
      const reply = await granted(a, 'A')
      expect(a.wire.sent).toEqual(['read', 'lock.acquire'])
      expect(reply.expiresAtMs - world.now).toBeGreaterThanOrEqual(LEASE)
      expect(reply.expiresAtMs - world.now).toBeLessThanOrEqual(LEASE + 1100)
      expect(Math.abs(reply.fence - world.now)).toBeLessThan(2000)
      const head = (await shared.items(lock)).get('head')
      expect(head).toMatchObject({ x: { N: String(reply.expiresAtMs) }, f: { N: String(reply.fence) } })
      expect(Number(head?.['ttl']?.N) * 1000).toBeGreaterThanOrEqual(reply.expiresAtMs + 24 * HOUR)
    },
  )

  test('L3 the read is of the command’s own record: a live holder is told without a write, a dead one costs one', async () => {
    const { world, process } = await stage()
    const first = await granted(process(), 'A')
    const b = process({ wallOffsetMs: HOUR })
    expect(await acquire(b, 'B')).toMatchObject({ outcome: 'held', holder: { owner: 'A' } })
    expect(b.wire.sent).toEqual(['read'])
    await world.advance(LEASE + 1000 + GUARD + 1000)
    const c = process({ wallOffsetMs: -HOUR })
    expect(await acquire(c, 'C')).toMatchObject({ outcome: 'acquired', tookOver: true, fence: first.fence + 1 })
    expect(c.wire.sent).toEqual(['read', 'lock.acquire'])
  })

  test('commands that start together share it', async () => {
    const { process } = await stage()
    const a = process()
    const replies = await Promise.all(['A', 'B', 'C'].map((owner) => acquire(a, owner, { key: lockKey(owner) })))
    expect(replies.map(({ outcome }) => outcome)).toEqual(['acquired', 'acquired', 'acquired'])
    expect([...a.wire.sent].sort()).toEqual(['lock.acquire', 'lock.acquire', 'lock.acquire', 'read'])
  })

  test('a command does not wait for another’s read beyond its own time', async () => {
    const { world, process } = await stage()
    const a = process()
    const held = a.wire.hold('read')
    const slow = acquire(a, 'A')
    await world.run(held.arrived)
    const started = world.now
    const hasty = a.store.execute({ type: 'lock.release', key: lock, owner: 'B' }, { timeoutMs: 200 })
    await expect(world.run(hasty)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
    expect(world.now - started).toBe(200)
    held.letGo()
    expect(await world.run(slow)).toMatchObject({ outcome: 'acquired' })
    expect(a.client.pendingTimers).toBe(0)
  })

  test('nor longer than one request may take: another’s retries do not use its time up', async () => {
    const { world, process } = await stage()
    const a = process()
    const lost = a.wire.hold('read')
    const first = acquire(a, 'A').catch(() => undefined)
    await world.run(lost.arrived)
    const started = world.now
    const second = acquire(a, 'B', { key: lockKey('b') })
    expect(await world.run(second)).toMatchObject({ outcome: 'acquired' })
    expect(world.now - started).toBeLessThanOrEqual(1000)
    lost.letGo()
    await world.run(first)
  })

  test('it is sent at once where the store is told to warm up, and the first command need not send another', async () => {
    const { world, process } = await stage()
    const a = process({}, { warmUp: true })
    await world.settle()
    expect(a.wire.sent).toEqual(['read'])
    expect(a.store.now().latest).toBeLessThan(world.now + 2000)
    await granted(a, 'A')
    expect(a.wire.sent).toEqual(['read', 'lock.acquire'])
  })

  test('nobody hears of a warm-up that fails: the first command asks again', async () => {
    const { world, process } = await stage()
    const a = process({}, { warmUp: true, maxAttempts: 1 })
    a.wire.inject('drop-request', 'read')
    await world.settle()
    expect(await world.run(acquire(a, 'A'))).toMatchObject({ outcome: 'acquired' })
    expect(a.wire.sent).toEqual(['read', 'read', 'lock.acquire'])
  })

  test('a warm-up that a freeze has cut off is not waited for', async () => {
    const { world, process } = await stage()
    const a = process({}, { warmUp: true })
    const lost = a.wire.hold('read')
    await world.run(lost.arrived)
    a.client.freeze()
    await world.advance(HOUR)
    a.client.thaw()
    const thawedAt = world.now
    expect(await world.run(acquire(a, 'A'))).toMatchObject({ outcome: 'acquired' })
    expect(world.now - thawedAt).toBe(0)
    lost.letGo()
  })
})

describe.skipIf(dynamodbMissing)('takeover by the server’s clock', () => {
  test('V5 not while the holder may trust its lease, nor within the guard after it; soon after that', async () => {
    const { world, process } = await stage()
    const [a, b] = [process(), process()]
    await b.store.read(lock)
    const { expiresAtMs } = await granted(a, 'A')
    let tookAt = 0
    while (tookAt === 0) {
      await world.advance(100)
      const reply = await acquire(b, 'B')
      if (reply.outcome === 'acquired') tookAt = world.now
      else if (a.store.now().latest < expiresAtMs) expect(reply.outcome).toBe('held')
    }
    expect(tookAt - expiresAtMs).toBeGreaterThan(GUARD)
    expect(tookAt - expiresAtMs).toBeLessThanOrEqual(GUARD + 1000 + 200)
  })

  test('V5 hosts whose clocks differ by half a second never give a lock to two who both believe', async () => {
    const { world, process } = await stage()
    const [a, b] = [process(), process()]
    a.server.dateOffsetMs = -500
    b.server.dateOffsetMs = 500
    await b.store.read(lock)
    const { expiresAtMs } = await granted(a, 'A')
    for (;;) {
      await world.advance(50)
      if ((await acquire(b, 'B')).outcome === 'acquired') break
    }
    expect(a.store.now().latest).toBeGreaterThanOrEqual(expiresAtMs)
  })
})

describe.skipIf(dynamodbMissing)('the wall clock is set forward between two calls, or the process was frozen', () => {
  test('L3 the next lease is as long as it should be: it soon ends when its holder dies', async () => {
    const { world, process } = await stage()
    const [a, b] = [process(), process()]
    await a.store.read(lock)
    a.client.wallOffsetMs += 6 * HOUR
    const { expiresAtMs } = await granted(a, 'A')
    expect(expiresAtMs - world.now).toBeLessThanOrEqual(LEASE + 1100)
    await world.advance(LEASE + 1000 + GUARD + 1000)
    expect(await acquire(b, 'B')).toMatchObject({ outcome: 'acquired', tookOver: true })
  })

  test('L3 a process that thaws sees that a lease has ended meanwhile: a job that skips would never run', async () => {
    const { world, process } = await stage()
    const [dead, b] = [process(), process()]
    await granted(dead, 'A')
    expect(await acquire(b, 'B')).toMatchObject({ outcome: 'held' })
    b.client.freeze()
    await world.advance(LEASE + 5000)
    b.client.thaw()
    expect(await acquire(b, 'B again')).toMatchObject({ outcome: 'acquired', tookOver: true })
  })

  test.each([1000, 60_000])('L3 also where both clocks went on, and an answer lay in the socket (time-out: %i)', async (ms) => {
    const { world, process } = await stage()
    const [dead, b] = [process(), process({}, { requestTimeoutMs: ms, totalTimeoutMs: 3 * ms })]
    await granted(dead, 'A')
    const held = b.wire.hold('read')
    const warmUp = b.store.read(lock)
    await held.arrived
    world.now += 56_000
    b.server.dateOffsetMs = -56_000
    held.letGo()
    await warmUp
    b.server.dateOffsetMs = 0
    expect(await acquire(b, 'B')).toMatchObject({ outcome: 'acquired', tookOver: true })
  })

  test('I11 a result does not wait for a quick answer first: where all are slow, it would never be sent', async () => {
    const { world, process } = await stage()
    const { store, wire } = process({}, { requestTimeoutMs: 10_000 })
    const held = wire.hold('once.begin')
    const paid = withIdempotency({ store, operation: 'pay', key: 1 }, () => 'receipt')
    await held.arrived
    world.now += 5500
    held.letGo()
    await world.run(paid)
    expect(wire.sent).toEqual(['read', 'once.begin', 'once.complete'])
  })

  test.each([
    [3500, ['lock.acquire']],
    [4500, ['read', 'lock.acquire']],
  ])('L3 new work after an answer that took %i ms sends %j', async (ms, sent) => {
    const { world, process } = await stage()
    const a = process({}, { requestTimeoutMs: 10_000 })
    const held = a.wire.hold('read')
    const warmUp = a.store.read(lock)
    await held.arrived
    world.now += ms
    held.letGo()
    await warmUp
    await granted(a, 'A')
    expect(a.wire.sent.slice(1)).toEqual(sent)
  })

  test.each([
    [3000, ['lock.acquire']],
    [4500, ['read', 'lock.acquire']],
  ] as const)('I11 where every answer takes %i ms, the reads before a new lease leave its write time', async (ms, later) => {
    const { world, process } = await stage()
    const a = process({}, { requestTimeoutMs: 5000, totalTimeoutMs: 5000 })
    let held = a.wire.hold('read')
    const reply = acquire(a, 'A')
    for (const next of [...later, 'lock.release'] as const) {
      const slow = held
      await Promise.race([slow.arrived, reply])
      held = a.wire.hold(next)
      await world.advance(ms)
      slow.letGo()
    }
    expect(await reply).toMatchObject({ outcome: 'acquired' })
  })

  test('L3 a change of less than a minute does not make the next lease longer either', async () => {
    const { world, process } = await stage()
    const a = process()
    await a.store.read(lock)
    // So looks a request that a freeze has held up, too: the wall clock has gone on since it was sent, and the server's stamp has not.
    a.client.wallOffsetMs += 45_000
    expect((await granted(a, 'A')).expiresAtMs - world.now).toBeLessThanOrEqual(LEASE + 1100)
  })

  test('L3 nor does a freeze during the command’s own first read', async () => {
    const { world, process } = await stage()
    const a = process()
    a.server.answer = () => {
      a.server.answer = undefined
      a.client.wallOffsetMs += HOUR
      return undefined
    }
    expect((await granted(a, 'A')).expiresAtMs - world.now).toBeLessThanOrEqual(LEASE + 1100)
  })

  test('two seconds cost no request, more costs one, once', async () => {
    const { world, process } = await stage()
    const a = process()
    await a.store.read(lock)
    for (const [frozenMs, requests] of [
      [1900, ['lock.acquire', 'lock.release']],
      [2100, ['read', 'lock.acquire', 'lock.release']],
    ] as const) {
      a.wire.sent.length = 0
      a.client.freeze()
      await world.advance(frozenMs)
      a.client.thaw()
      const owner = `after ${frozenMs} ms`
      await granted(a, owner)
      await a.store.execute({ type: 'lock.release', key: lock, owner })
      expect(a.wire.sent).toEqual(requests)
    }
  })
})

describe.skipIf(dynamodbMissing)('without a reply', () => {
  test.each([
    [14, ['lock.acquire']],
    [16, ['read', 'lock.acquire']],
  ])('for %i minutes: the next command sends %j', async (minutes, requests) => {
    const { world, process } = await stage()
    const a = process()
    await a.store.read(lock)
    a.wire.sent.length = 0
    await world.advance(minutes * 60_000)
    await granted(a, 'A')
    expect(a.wire.sent).toEqual(requests)
  })
})

describe.skipIf(dynamodbMissing)('a refusal that a proxy sends, with a date of its own', () => {
  const refuseWith = ({ server }: DynamoDBConnection, dateOffsetMs: number): void => {
    server.answer = () => ({ status: 429, body: { message: 'rate limit of the proxy' } })
    server.dateOffsetMs = dateOffsetMs
  }
  const letThrough = ({ server }: DynamoDBConnection): void => {
    server.answer = undefined
    server.dateOffsetMs = 0
  }

  test('L3 does not let a live lock be taken over', async () => {
    const { world, process } = await stage()
    const [a, b] = [process(), process()]
    await b.store.read(lock)
    await granted(a, 'A')
    refuseWith(b, HOUR)
    await expect(world.run(b.store.read(lock))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    letThrough(b)
    expect(await acquire(b, 'B')).toMatchObject({ outcome: 'held', holder: { owner: 'A' } })
  })

  test('does not run a payment again that was completed', async () => {
    const { world, process } = await stage()
    const a = process()
    let charges = 0
    const charge = () => withIdempotency({ store: a.store, operation: 'charge', key: 1 }, () => ++charges)
    await charge()
    refuseWith(a, 48 * HOUR)
    await expect(world.run(charge())).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    letThrough(a)
    expect(await charge()).toBe(1)
  })
})

describe.skipIf(dynamodbMissing)('without a Date in the replies', () => {
  test('a reply without a Date is refused before anything is written, with what to do', async () => {
    const { shared, process } = await stage()
    const a = process()
    a.server.stripDate = true
    await expect(acquire(a, 'A')).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: expect.stringMatching(/header "Date".*proxies/),
    })
    expect(a.wire.sent).toEqual(['read'])
    expect(await shared.items(lock)).toEqual(new Map())
  })

  test('once the time is known, a reply without a Date changes nothing', async () => {
    const { process } = await stage()
    const a = process()
    await a.store.read(lock)
    const before = a.store.now()
    a.server.stripDate = true
    expect(await granted(a, 'A')).toMatchObject({ outcome: 'acquired' })
    expect(a.store.now()).toEqual(before)
  })
})

test.skipIf(dynamodbMissing)('L3 a block of the process between a call and its request does not put the time ahead', async () => {
  const { world, shared } = await stage()
  const client = world.client()
  let blockedMs = 0
  const { wall, monotonic } = client.clock
  const clock = { wall: () => wall() + blockedMs, monotonic: () => monotonic() + blockedMs }
  const { store, server } = shared.connect(client, { runtime: { clock, random: client.random, timer: client.timer } })
  const read = store.read(lock)
  blockedMs = server.dateOffsetMs = 20_000
  await read
  expect(store.now().latest - (world.now + blockedMs)).toBeLessThanOrEqual(1100)
})

test.skipIf(dynamodbMissing)(
  'I16 a duplicate whose clocks have both run ahead goes by the time that its refusal tells',
  async () => {
    const { world, shared, process } = await stage()
    const client = world.client()
    let aheadMs = 0
    const { wall, monotonic } = client.clock
    const clock = { wall: () => wall() + aheadMs, monotonic: () => monotonic() + aheadMs }
    const { store } = shared.connect(client, { runtime: { clock, random: client.random, timer: client.timer } })
    await store.read(lock)
    const options = { operation: 'pay', key: 'p1' }
    const outside = AsyncLocalStorage.snapshot()
    const duplicate = await withIdempotency({ ...options, store: process().store }, () => {
      aheadMs = 65_000
      return outside(() => withIdempotency({ ...options, store }, () => 'ran twice').catch(({ code }) => code))
    })
    expect(duplicate).toBe('IN_PROGRESS')
  },
)

test.skipIf(dynamodbMissing)('a process whose clocks were both set back, as at the end of fake timers, goes on', async () => {
  const { world, shared } = await stage()
  const client = world.client()
  let [aheadMs, readings] = [24 * HOUR, 0]
  const { wall, monotonic } = client.clock
  const counted = (ms: number): number => (++readings > 100_000 ? expect.unreachable('It spins.') : ms + aheadMs)
  const clock = { wall: () => counted(wall()), monotonic: () => counted(monotonic()) }
  const { store } = shared.connect(client, { runtime: { clock, random: client.random, timer: client.timer } })
  await store.read(lock)
  aheadMs = 0
  const begin = { type: 'once.begin', key: onceKey('pay', { key: 1 }), owner: 'A', leaseMs: LEASE, retainMs: HOUR } as const
  expect(await store.execute(begin)).toMatchObject({ outcome: 'started' })
})
