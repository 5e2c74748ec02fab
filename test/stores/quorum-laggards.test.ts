import { withIdempotency, withLock } from 'alonce'
import { quorumStore } from 'alonce/quorum'
import { type Rows, unanswered } from 'alonce/rows'
import { expect, test } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { founded } from '../support/founded.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

/** Three members that serve their requests in order, each in its time. */
async function stage(requestMs: readonly [number, number, number]) {
  const world = new World()
  const runtime = world.client()
  const databases = await founded(requestMs.map(() => new MemoryRows(() => world.now)))
  const members = databases.map((database, at) => {
    const ms = requestMs[at] as number
    const client = { freeAtMs: 0, is: 'up' as 'up' | 'down' | 'silent', hangsFor: '' }
    const queued = async <T>(key: string, request: () => Promise<T>): Promise<T> => {
      if (client.is === 'down') throw unanswered('member', new Error('connect ECONNREFUSED'), false)
      if (client.is === 'silent' || key === client.hangsFor) return new Promise(() => undefined)
      client.freeAtMs = Math.max(client.freeAtMs, world.now) + ms
      await sleep(runtime.timer, client.freeAtMs - world.now)
      return request()
    }
    const rows: Rows = {
      name: 'member',
      load: (key) => queued(key, () => database.load(key)),
      swap: (...swap) => queued(swap[0], () => database.swap(...swap)),
    }
    return Object.assign(client, { rows })
  })
  const store = quorumStore(
    members.map(({ rows }) => rows),
    { runtime },
  )
  const told: string[] = []
  const onEvent = ({ event }: { event: string }) => void told.push(event)
  const pay = (key: number, ms = 1) =>
    withIdempotency({ store, operation: 'pay', key, onEvent }, () => sleep(runtime.timer, ms).then(() => 'paid'))
  const [a = expect.unreachable(), , c = expect.unreachable()] = members
  return { world, runtime, store, a, c, told, onEvent, pay }
}

test('I11 L1 a member that was slower than a busy spell is of use when another fails', async () => {
  const { world, runtime, store, a, told, onEvent, pay } = await stage([1, 1, 40])
  for (let key = 0; key < 1500; key++) {
    void pay(key)
    await world.advance(25)
  }
  void withLock({ store, key: 'held', onEvent }, () => sleep(runtime.timer, 70_000))
  for (let key = 1; key <= 20; key++) void pay(-key, 8000)
  await world.advance(1000)
  a.is = 'down'
  await world.advance(75_000)
  expect(told).not.toContain('lost')
  expect(told.filter((event) => event === 'completed')).toHaveLength(1520)
})

test('I11 so is one whose client has never settled what it lost', async () => {
  const { world, a, c, pay } = await stage([1, 1, 1])
  c.is = 'silent'
  for (let key = 0; key < 10; key++) await world.run(pay(key, 500))
  c.is = 'up'
  a.is = 'down'
  expect(await world.run(pay(10))).toBe('paid')
})

test('L1 a member that hangs for one key is not spared while the majority needs it', async () => {
  const { world, runtime, store, a, c, told, onEvent } = await stage([1, 1, 1])
  a.is = 'down'
  c.hangsFor = 'lock/hung'
  void withLock({ store, key: 'held', onEvent }, () => sleep(runtime.timer, 100_000))
  for (let second = 0; second < 100; second++) {
    withLock({ store, key: 'hung', waitMs: 0, onEvent: () => undefined }, () => 0).catch(String)
    await world.advance(1000)
  }
  expect(told).not.toContain('renewal-failed')
})
