import { describe, expect, test } from 'vitest'
import { acquireLock, withIdempotency } from '../../lib/index.ts'
import type { LockAcquire } from '../../lib/records/command.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { AlonceRecord } from '../../lib/records/record.ts'
import { sleep } from '../../lib/runtime.ts'
import { quorumRows } from '../../lib/stores/quorum/store.ts'
import { redisRows } from '../../lib/stores/redis.ts'
import { LastSeen } from '../../lib/stores/rows/last-seen.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { EVER, MemoryRows } from '../support/memory-rows.ts'
import { type SimulatedClient, World } from '../support/world.ts'

const key = lockKey('k')
const acquire = (owner: string, more: Partial<LockAcquire> = {}): LockAcquire => ({
  type: 'lock.acquire',
  key,
  owner,
  leaseMs: 10_000,
  ...more,
})

/** A store that knows the time, on rows whose requests are counted and may be replaced. */
async function setUp(replaced: (rows: MemoryRows) => Partial<Rows> = () => ({}), options = {}) {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  const sent: string[] = []
  const other = replaced(rows)
  const wired: Rows = {
    name: 'rows',
    followsCaller: false,
    load: (...given) => {
      sent.push('load')
      return rows.load(...given)
    },
    swap: (...given) => {
      sent.push('swap')
      return other.swap ? other.swap(...given) : rows.swap(...given)
    },
  }
  const store = rowStore(wired, { ...options, runtime: world.client() })
  await world.run(store.read(lockKey('first')))
  sent.length = 0
  return { world, rows, store, sent }
}

test('V6 a command whose first answer was lost, and whose others were refused, may have been applied', async () => {
  let swaps = 0
  const { world, store } = await setUp(() => ({
    swap: async () => {
      throw unanswered('rows', new Error('no'), ++swaps === 1)
    },
  }))
  const error = await world.run(store.execute(acquire('A')).catch((reason: unknown) => reason))
  expect(error).toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
  expect(swaps).toBeGreaterThan(2)
})

test('a database that does not answer is given up on in time, however many wait for the same key', async () => {
  const { world, store } = await setUp(() => ({ swap: () => new Promise(() => undefined) }))
  const since = world.now
  const errors = await world.run(
    Promise.all(Array.from({ length: 5 }, (_, index) => store.execute(acquire(`${index}`)).catch((reason: unknown) => reason))),
  )
  expect(errors).toEqual(errors.map(() => expect.objectContaining({ code: 'STORE_UNAVAILABLE', maybeApplied: true })))
  expect(world.now - since).toBeLessThan(4000)
})

test('who finds the row locked until its time is over hears that, not that the database is slow', async () => {
  const { world, store } = await setUp((rows) => ({ swap: async (name) => ({ ...(await rows.load(name)), applied: false }) }))
  const error = await world.run(store.execute(acquire('A')).catch((reason: unknown) => reason))
  expect(error).toMatchObject({
    code: 'STORE_UNAVAILABLE',
    maybeApplied: false,
    message: expect.stringContaining('an open transaction has locked it'),
  })
})

test.each([
  [' (ECONNREFUSED)', Object.assign(new Error('connect ECONNREFUSED 10.0.0.7:5432'), { code: 'ECONNREFUSED' })],
  [' (OOM)', new Error("OOM command not allowed when used memory > 'maxmemory'.")],
  ['', new Error('ADMIN may not log in')],
])('the error names the code of what went wrong, and nothing else of it:%s', async (code, cause) => {
  const { world, store } = await setUp(() => ({ swap: () => Promise.reject(unanswered('rows', cause, false)) }))
  const error = await world.run(store.execute(acquire('A')).catch((reason: unknown) => reason))
  expect(error).toMatchObject({ message: expect.stringContaining(` did not serve the call in time${code}. Try again later.`) })
})

test('what nobody waits for any more is not written when the database is back', async () => {
  const { world, rows, store } = await setUp((real) => ({
    // Clients keep requests until they have a connection.
    swap: async (...given) => {
      await sleep(away.timer, 5000)
      return real.swap(...given)
    },
  }))
  const away = world.client()
  await expect(world.run(store.execute(acquire('A')))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
  await world.advance(10_000)
  expect(rows.peek(key)).toBeUndefined()
})

test('those who join at once in one process take turns: one request each', async () => {
  const { world, store, sent } = await setUp()
  const share = { weight: 1 }
  const replies = await world.run(
    Promise.all(Array.from({ length: 50 }, (_, index) => store.execute(acquire(`${index}`, { share })))),
  )
  expect(replies.map(({ outcome }) => outcome)).toEqual(replies.map(() => 'acquired'))
  expect(sent).toEqual(replies.map(() => 'swap'))
})

test('acquire, renew and release cost one request each, and so does a refusal', async () => {
  const { world, store, sent } = await setUp()
  const held = await world.run(store.execute(acquire('A')))
  if (held.outcome !== 'acquired') throw new Error(held.outcome)
  await world.advance(1000)
  expect(
    await world.run(store.execute({ type: 'lock.renew', key, owner: 'A', leaseMs: 10_000, fence: held.fence })),
  ).toMatchObject({
    outcome: 'renewed',
  })
  expect(sent).toEqual(['swap', 'swap'])
  expect((await world.run(store.execute(acquire('B')))).outcome).toBe('held')
  expect(sent).toEqual(['swap', 'swap', 'load'])
  await world.run(store.execute({ type: 'lock.release', key, owner: 'A' }))
  expect(sent).toHaveLength(4)
})

test('time in which the process stood still says nothing about the database', async () => {
  const { world, rows, store } = await setUp((real) => ({
    swap: async (...given) => {
      const answer = await real.swap(...given)
      // The answer comes while the process stands still: its timer is due first.
      await sleep(late.timer, 10)
      return answer
    },
  }))
  const late = world.client()
  const process = store.runtime as SimulatedClient
  const acquired = store.execute(acquire('A', { leaseMs: 60_000 }))
  await world.settle()
  process.freeze()
  await world.advance(9000)
  process.thaw()
  expect((await world.run(acquired)).outcome).toBe('acquired')
  expect(rows.peek(key)).toBeDefined()
})

test('I48 nor where one request may take all of a call’s time, and leaves only after the standstill', async () => {
  const oneRequest = { requestTimeoutMs: 3000, totalTimeoutMs: 3000 }
  const { world, store } = await setUp(
    (real) => ({
      swap: (...given) =>
        sleep(store.runtime.timer, 10).then(() => sleep(store.runtime.timer, 10).then(() => real.swap(...given))),
    }),
    oneRequest,
  )
  const acquired = store.execute(acquire('A', { leaseMs: 60_000 }))
  acquired.catch(() => undefined)
  await world.settle()
  world.now += 11_000
  expect((await world.run(acquired)).outcome).toBe('acquired')
})

test('I48 nor for a call that waited for its turn at a row meanwhile', async () => {
  const { world, store } = await setUp((real) => ({
    swap: (...given) => sleep(store.runtime.timer, 10).then(() => real.swap(...given)),
  }))
  const both = Promise.all(['A', 'B'].map((owner) => store.execute(acquire(owner))))
  both.catch(() => undefined)
  await world.settle()
  world.now += 3500
  expect((await world.run(both)).map(({ outcome }) => outcome).sort()).toEqual(['acquired', 'held'])
})

test('I48 nor where the client’s own time-out is the first to fire after it', async () => {
  let tries = 0
  const overdue = Promise.withResolvers<void>()
  const { world, store } = await setUp((real) => ({
    async swap(...given) {
      if (tries++ > 0) return sleep(store.runtime.timer, 10).then(() => real.swap(...given))
      await overdue.promise
      throw unanswered('rows', new Error('timed out'), true)
    },
  }))
  const acquired = store.execute(acquire('A', { leaseMs: 60_000 }))
  acquired.catch(() => undefined)
  await world.settle()
  world.now += 4000
  overdue.resolve()
  await world.settle()
  expect((await world.run(acquired)).outcome).toBe('acquired')
})

test.each([
  [2, true],
  [1.5, false],
])(
  'L3 a block counts once, though another request leaves after it: a lease of %d times its length lasts: %s',
  async (times, lasts) => {
    const { world, store } = await setUp((real) => ({
      swap: (...given) => sleep(store.runtime.timer, 10).then(() => real.swap(...given)),
    }))
    const lock = await world.run(acquireLock({ store, key: 'held', leaseMs: times * 900 }))
    // Just before its first renewal.
    await world.advance(times * 280)
    const leftMs = store.execute(acquire('A')).then(() => lock.remainingMs())
    await world.settle()
    world.now += 900
    expect((await world.run(leftMs)) > 0).toBe(lasts)
    await world.run(lock.release())
  },
)

test.each([3000, 4500])('I11 where every answer takes %i ms, the look before a new lease leaves its write time', async (ms) => {
  const world = new World()
  const runtime = world.client()
  const real = new MemoryRows(() => world.now)
  const slowly = <A>(answer: Promise<A>) => sleep(runtime.timer, ms).then(() => answer)
  const rows: Rows = { name: 'rows', load: (key) => slowly(real.load(key)), swap: (...given) => slowly(real.swap(...given)) }
  const store = rowStore(rows, { requestTimeoutMs: 5000, runtime })
  for (const name of ['first', 'second'])
    expect(await world.run(store.execute(acquire(name, { key: lockKey(name) })))).toMatchObject({ outcome: 'acquired' })
})

describe('a request that leaves only after a long block', () => {
  async function deferring(options = {}) {
    const late = (real: MemoryRows): Partial<Rows> => ({
      swap: (...given) => sleep(made.store.runtime.timer, 10).then(() => real.swap(...given)),
    })
    const made = await setUp(late, options)
    return made
  }

  async function blocked<T>(call: () => Promise<T>, world: World): Promise<T> {
    const answer = call()
    await world.settle()
    world.now += 6000
    return world.run(answer)
  }

  test('L3 does not make the block count twice: on Lambda no lease is longer than the invocation', async () => {
    const { world, rows, store } = await deferring()
    await world.run(rowStore(rows, { runtime: world.client() }).execute(acquire('other', { leaseMs: 60_000 })))
    const context = { getRemainingTimeInMillis: () => 10_000 }
    const lock = await world.run(acquireLock({ store, key: 'held', context }))
    expect(await blocked(() => store.execute(acquire('A')).then(lock.remainingMs), world)).toBeGreaterThan(3000)
  })

  test.each([false, true])('L3 is followed by a look if it was applied, and stands whether that fails: %s', async (fails) => {
    const { world, rows, store, sent } = await deferring()
    const [swap, load] = [rows.swap.bind(rows), rows.load.bind(rows)]
    // As a quorum, which takes it however late it is.
    rows.swap = async (name, version, next) => {
      const answer = await swap(name, version, { ...next, untilMs: EVER })
      rows.load = fails ? () => Promise.reject(unanswered('rows', new Error('lost'), true)) : load
      return answer
    }
    expect(await blocked(() => store.execute(acquire('A')), world)).toMatchObject({ outcome: 'acquired' })
    expect(sent).toEqual(['swap', 'load'])
  })

  test('L1 holds no renewal back for a second look: in a busy process that would cost another slice', async () => {
    const { world, store, sent } = await deferring()
    const lock = await world.run(acquireLock({ store, key: 'held', leaseMs: 60_000 }))
    const renewed = lock.renew()
    await world.settle()
    world.now += 1150
    await world.run(renewed)
    expect(sent).toEqual(['swap', 'swap'])
  })

  test('L3 is not judged by a later time if the second look fails: a holder that renews would seem dead', async () => {
    const { world, rows, store } = await deferring()
    const other = rowStore(rows, { runtime: world.client() })
    await world.run(acquireLock({ store: other, key: 'k', leaseMs: 60_000 }))
    const load = rows.load.bind(rows)
    let loads = 0
    rows.load = async (name) => {
      if (++loads === 2) throw unanswered('rows', new Error('lost'), true)
      return sleep(store.runtime.timer, 10).then(() => load(name))
    }
    await blocked(() => store.read(key), world)
    expect(loads).toBe(3)
  })

  test('L3 does not make the next lease longer, though the time-out is raised and there is no second look', async () => {
    const { world, store } = await deferring({ requestTimeoutMs: 10_000 })
    await blocked(() => store.execute(acquire('other', { key: lockKey('other') })), world)
    const reply = await world.run(store.execute(acquire('A')))
    expect(reply).toMatchObject({ outcome: 'acquired', expiresAtMs: expect.closeTo(world.now + 10_000, -2) })
  })

  test('L3 does not make its own lease longer: after a crash, a retry that skips would be skipped', async () => {
    const { world, store } = await deferring()
    const reply = await blocked(() => store.execute(acquire('A')), world)
    expect(reply).toMatchObject({ outcome: 'acquired', expiresAtMs: expect.closeTo(world.now + 10_000, -2) })
  })
})

test('a command ends within the time of its caller, though the database is away', async () => {
  const { world, store } = await setUp(() => ({
    swap: async () => {
      throw unanswered('rows', new Error('no'), false)
    },
  }))
  for (const timeoutMs of [100, 300, 750, 1000]) {
    const since = world.now
    await expect(world.run(store.execute(acquire(`${timeoutMs}`), { timeoutMs }))).rejects.toMatchObject({ maybeApplied: false })
    expect(world.now - since).toBeLessThanOrEqual(timeoutMs)
  }
})

test('V5 the database’s clock is set back: nobody takes over by the time that it told before', async () => {
  const world = new World()
  let backMs = 0
  const store = rowStore(new MemoryRows(() => world.now - backMs), { runtime: world.client() })
  await world.run(store.execute(acquire('a')))
  backMs = 30_000
  await world.advance(11_000)
  expect(await world.run(store.execute(acquire('b')))).toMatchObject({ outcome: 'held' })
})

test('V1 tenants whose rows have the same key and version: a release of one frees nothing of the other', async () => {
  const world = new World()
  const [first, second] = [new MemoryRows(() => world.now), new MemoryRows(() => world.now)]
  let rows = first
  const chosen: Rows = { name: 'rows', load: (key) => rows.load(key), swap: (...swap) => rows.swap(...swap) }
  const store = rowStore(chosen, { runtime: world.client() })
  await world.run(store.execute(acquire('a')))
  await world.advance(1)
  await world.run(rowStore(second, { runtime: world.client() }).execute(acquire('b')))
  await world.run(store.execute({ type: 'lock.release', key, owner: 'a' }))
  expect(first.peek(key)?.version).toBe(second.peek(key)?.version)
  rows = second
  expect(await world.run(store.execute(acquire('c')))).toMatchObject({ outcome: 'held' })
})

test('where tenants are kept apart, a duplicate leaves no copy of the running operation in memory', () => {
  const seen = new LastSeen(true)
  const record = { kind: 'once', owner: 'a', checkpoints: {} } as AlonceRecord
  for (const owner of 'ab') seen.remember({ key, owner }, record)
  expect([...'ab'].map((owner) => seen.recall({ key, owner }))).toEqual([record, undefined])
})

test.each<[string, object]>([
  ['the checkpoints of failed operations', { kind: 'once', checkpoints: { quote: 'x'.repeat(200_000) } }],
  ['the holders of a semaphore', { kind: 'lock', pool: { members: { ...Array(1000).fill({}) } } }],
  ['the waiters of a lock', { kind: 'lock', queue: Array(1000).fill({}) }],
])('%s do not fill the memory: the oldest are forgotten', (_what, large) => {
  const seen = new LastSeen(false)
  const askers = Array.from({ length: 1000 }, (_, at) => ({ key: lockKey(at) }))
  // Twice: what takes the place of a record must not count beside it.
  for (const asker of askers) for (const _ of [1, 2]) seen.remember(asker, large as AlonceRecord)
  const kept = askers.map((asker) => seen.recall(asker) !== undefined)
  expect([kept.slice(0, 700).includes(true), kept.slice(-100).includes(false)]).toEqual([false, false])
})

test('I33 a database that takes no writes still replays: a duplicate does not run unprotected', async () => {
  let isFull = false
  const { world, store } = await setUp((rows) => ({
    swap: (...swap) => (isFull ? Promise.reject(unanswered('rows', new Error('read-only'), false)) : rows.swap(...swap)),
  }))
  const options = { store, operation: 'charge', key: 1, onStoreUnavailable: 'run-unprotected' } as const
  await world.run(withIdempotency(options, () => 'charged'))
  isFull = true
  expect(await world.run(withIdempotency(options, () => 'again'))).toBe('charged')
})

test('a row is in ASCII, which a database of any encoding takes', async () => {
  const { world, rows, store } = await setUp()
  await world.run(store.execute(acquire('a', { label: 'é€😀' })))
  expect(rows.peek(key)?.body).toMatch(/^[ -~]+$/)
  expect(await world.run(store.read(key))).toMatchObject({ holder: { label: 'é€😀' } })
})

test('V4 what a process remembers of writes that a failover has lost overwrites nothing that came after', async () => {
  const { world, rows, store } = await setUp()
  const options = { store, operation: 'charge', key: 'p1' }
  const fail = () => world.run(withIdempotency(options, () => Promise.reject(new Error('declined'))).catch(() => undefined))
  await fail()
  const failOver = rows.backup()
  await world.advance(10)
  await fail()
  failOver()
  await world.advance(10)
  await world.run(withIdempotency({ ...options, store: rowStore(rows, { runtime: world.client() }) }, () => 'charged'))
  expect(await world.run(withIdempotency(options, () => 'charged again'))).toBe('charged')
})

test('rowStore refuses what belongs to the rows', () => {
  expect(() => rowStore(new MemoryRows(() => 0), { queue: {} } as object)).toThrow(
    expect.objectContaining({ code: 'CONFIG_INVALID', option: 'queue' }),
  )
})

test('I11 stores on one client of Redis share its limits, but not on a cluster, where a shard may be away alone', () => {
  const call = async (): Promise<unknown> => undefined
  const [single, cluster] = [{ call }, { call, nodes: () => [] }]
  expect([single, cluster].map((client) => redisRows({ client }).queue)).toEqual([single, undefined])
})

test('I11 quorums share their limits if all their members share their clients', () => {
  const client = () => ({ call: async (): Promise<unknown> => undefined })
  const [a, b, c] = [client(), client(), client()]
  const queueOf = (...clients: (typeof a)[]) => quorumRows(clients.map((one) => redisRows({ client: one }))).queue
  const cluster = { ...client(), nodes: () => [] }
  expect(queueOf(a, b, c)).toBeDefined()
  expect(queueOf(a, b, c)).toBe(queueOf(a, b, c))
  expect(queueOf(a, b, c)).not.toBe(queueOf(a, b, client()))
  expect(queueOf(a, b, cluster)).toBeUndefined()
})
