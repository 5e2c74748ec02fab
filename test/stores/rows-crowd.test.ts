import { randomBytes } from 'node:crypto'
import { AlonceError, type AlonceEvent, acquireLock, type Lock, type Store, withIdempotency, withLock } from 'alonce'
import { postgresRows } from 'alonce/postgres'
import { quorumStore } from 'alonce/quorum'
import { redisRows } from 'alonce/redis'
import { type Rows, rowStore } from 'alonce/rows'
import { expect, test } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { OnceRecord } from '../../lib/records/record.ts'
import { type Runtime, sleep } from '../../lib/runtime.ts'
import { founded } from '../support/founded.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

/** Behind one connection, which serves a request in `ms`, and keeps the others in line whether or not anybody waits for them. */
function setUp(ms: number) {
  const world = new World()
  const runtime = world.client()
  const rows = new MemoryRows(() => world.now)
  let line = Promise.resolve()
  const served = () => {
    line = line.then(() => sleep(runtime.timer, ms))
    return line
  }
  const pooled: Rows = {
    name: 'rows',
    load: (key) => served().then(() => rows.load(key)),
    swap: (...swap) => served().then(() => rows.swap(...swap)),
  }
  return { world, options: { store: rowStore(pooled, { runtime }), operation: 'charge', onEvent: () => undefined } }
}

/** Each request takes `tripMs` there and back, however many are under way. */
function distant(rows: Rows, { timer }: Runtime, tripMs: number): Rows {
  async function over<A>(ask: () => Promise<A>): Promise<A> {
    await sleep(timer, tripMs / 2)
    const answer = await ask()
    await sleep(timer, tripMs / 2)
    return answer
  }
  return { name: 'rows', load: (key) => over(() => rows.load(key)), swap: (...swap) => over(() => rows.swap(...swap)) }
}

test('I55 1,200 calls at once: time in line for a connection is no outage, and nobody runs unprotected', async () => {
  const { world, options } = setUp(4)
  let charges = 0
  const calls = Array.from({ length: 1200 }, (_, index) =>
    withIdempotency({ ...options, key: index % 600, onStoreUnavailable: 'run-unprotected' }, () => ++charges),
  )
  await world.run(Promise.all(calls))
  expect(charges).toBe(600)
})

test('I55 nor for a call whose invocation runs out in that line, while others are served', async () => {
  const { world, options } = setUp(4)
  let charges = 0
  const charge = (key: number, more = {}) => withIdempotency({ ...options, key, ...more }, () => ++charges)
  await world.run(charge(0))
  const burst = Promise.all(Array.from({ length: 600 }, (_, index) => charge(1 + index)))
  const endMs = world.now + 1000
  const late = charge(0, {
    onStoreUnavailable: 'run-unprotected',
    context: { getRemainingTimeInMillis: () => endMs - world.now },
  })
  await expect(world.run(late)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  await world.run(burst)
  expect(charges).toBe(601)
})

test.each(['at once', 'after a write in doubt'])(
  'I55 1,500 calls that are denied %s: none takes that for an outage',
  { tags: 'slow' },
  async (when) => {
    const world = new World()
    const runtime = world.client()
    const memory = new MemoryRows(() => world.now)
    const tried = new Set<string>()
    const moved = new AlonceError('STORE_NOT_FOUND', 'MOVED', { retryAfterMs: 1000 })
    const swap: Rows['swap'] = async (key) => {
      const isFirst = when !== 'at once' && tried.size < tried.add(key).size
      throw isFirst ? new AlonceError('STORE_UNAVAILABLE', 'Cut off.', { maybeApplied: true }) : moved
    }
    const load: Rows['load'] = (key) => (when === 'at once' ? Promise.reject(moved) : memory.load(key))
    const store = rowStore(distant({ name: 'rows', load, swap }, runtime, 2), { runtime })
    const options = { store, operation: 'charge', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
    let charges = 0
    const calls = Array.from({ length: 1500 }, (_, key) => withIdempotency({ ...options, key }, () => ++charges))
    const sinceMs = world.now
    await world.run(Promise.allSettled(calls))
    expect(charges).toBe(0)
    expect(world.now - sinceMs).toBeLessThan(when === 'at once' ? 100 : 10_000)
  },
)

test('I55 a call whose connections break while others are denied has met no outage: after MOVED, the client leaves the server', async () => {
  const world = new World()
  const runtime = world.client()
  const load: Rows['load'] = (key) =>
    Promise.reject(key === ORDER ? new AlonceError('STORE_UNAVAILABLE', 'Closed.') : new AlonceError('STORE_NOT_FOUND', 'MOVED'))
  const store = rowStore(distant({ name: 'rows', load, swap: () => expect.unreachable() }, runtime, 2), { runtime })
  const options = { store, operation: 'order', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
  const calls = [1, 2].map((key) => withIdempotency({ ...options, key }, () => 'ran').catch(({ code }) => code))
  expect(await world.run(Promise.all(calls))).toEqual(['STORE_UNAVAILABLE', 'STORE_NOT_FOUND'])
})

test('I48 time in which the process stood still is no outage for those in line either', async () => {
  const world = new World()
  const process = world.client()
  // Unlike a freeze, blocking work does not stop the monotonic clock. Timers fire before the answers are read.
  const clock = world.client().clock
  const rows = distant(new MemoryRows(() => world.now), process, 20)
  const options = { store: rowStore(rows, { runtime: { ...process, clock } }), operation: 'charge', onEvent: () => undefined }
  const calls = Array.from({ length: 300 }, (_, key) =>
    withIdempotency({ ...options, key, onStoreUnavailable: 'run-unprotected' }, ({ isProtected }) => isProtected),
  )
  await world.settle()
  process.freeze()
  await world.advance(3500)
  process.thaw()
  expect(new Set(await world.run(Promise.all(calls)))).toEqual(new Set([true]))
})

test('I33 such a pause is excused once: in an outage, a process whose timers are always late hears of it too', async () => {
  const world = new World()
  const { clock, random, timer } = world.client()
  const late: Runtime = { clock, random, timer: { after: (ms, action) => timer.after(ms + 250, action) } }
  const never = () => new Promise<never>(() => undefined)
  const store = rowStore({ name: 'rows', load: never, swap: never }, { runtime: late })
  const since = world.now
  await world.run(Promise.allSettled(Array.from({ length: 2000 }, (_, key) => store.read(lockKey(`${key}`)))))
  expect(world.now - since).toBeLessThan(15_000)
})

test('I33 when the database is away, those in line hear it as soon as the others', async () => {
  const { world, options } = setUp(1e9)
  const since = world.now
  const calls = Array.from({ length: 300 }, (_, key) => withIdempotency({ ...options, key }, () => 0).catch(({ code }) => code))
  expect(new Set(await world.run(Promise.all(calls)))).toEqual(new Set(['STORE_UNAVAILABLE']))
  expect(world.now - since).toBeLessThan(4000)
})

test('L26 I34 a row that an open transaction has locked beyond its lease is no outage: nobody runs beside it', async () => {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  const runtime = world.client()
  const first = { store: rowStore(rows, { runtime }), key: 'k' }
  void withIdempotency({ ...first, operation: 'charge' }, () => new Promise(() => undefined))
  await world.run(acquireLock(first))
  runtime.freeze()
  await world.advance(120_000)
  const swap: Rows['swap'] = async (key) => ({ ...(await rows.load(key)), applied: false })
  const store = rowStore({ name: 'rows', load: (key) => rows.load(key), swap }, { runtime: world.client() })
  const second = { store, key: 'k', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
  const calls = [withLock(second, () => 'ran'), withIdempotency({ ...second, operation: 'charge' }, () => 'ran')]
  const told = await world.run(Promise.all(calls.map((call) => call.catch(({ code }) => code))))
  expect(told).toEqual(['STORE_UNAVAILABLE', 'STORE_UNAVAILABLE'])
})

test('I55 nor is a line that is full of callers of such a row, for them or for other keys', async () => {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  const runtime = world.client()
  const load: Rows['load'] = (key) => sleep(runtime.timer, 50).then(() => rows.load(key))
  const swap: Rows['swap'] = async (key, ...rest) => {
    const seen = await load(key)
    return key === 'lock/k' ? { ...seen, applied: false } : rows.swap(key, ...rest)
  }
  const store = rowStore({ name: 'rows', load, swap }, { runtime })
  const options = { store, key: 'k', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
  const ran = { holders: 0, charges: 0 }
  const locks = Array.from({ length: 250 }, () => withLock(options, () => ++ran.holders))
  const payments = [1, 2].map(() => withIdempotency({ ...options, operation: 'charge' }, () => ++ran.charges))
  await world.run(Promise.allSettled([...locks, ...payments]))
  expect(ran).toEqual({ holders: 0, charges: 1 })
})

test('a reader keeps its lock through a burst of 300 others of its process, though many of those are refused', async () => {
  const world = new World()
  const runtime = world.client()
  const store = rowStore(distant(new MemoryRows(() => world.now), runtime, 70), { runtime })
  const lock = { store, key: 'k', mode: 'shared', leaseMs: 15_000, onEvent: () => undefined } as const
  const own = await world.run(acquireLock(lock))
  const read = () => withLock({ ...lock, waitMs: 30_000 }, () => sleep(runtime.timer, 500)).catch(({ code }) => code)
  expect(await world.run(Promise.all(Array.from({ length: 300 }, read)))).toContain('STORE_UNAVAILABLE')
  expect(own.signal.reason).toBeUndefined()
})

const UNPROTECTED = { operation: 'charge', key: 1, onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const

test.each(['postgres', 'redis'])('I33 a large row of %s that fills the line is no outage, for a minute', async (name) => {
  const world = new World()
  let requests = 0
  const onlyFirst = <A>(answer: A) => (requests++ === 0 ? Promise.resolve(answer) : new Promise<A>(() => undefined))
  const query = (_: string, values: unknown[]) => onlyFirst([{ seen: `${world.now} large`, tag: values.at(-1) }])
  const sendCommand = (parts: string[]) => onlyFirst([parts.at(-1), world.now, 2])
  const rows = name === 'redis' ? redisRows({ client: { sendCommand } }) : postgresRows({ client: { query } })
  const store = rowStore(rows, { runtime: world.client() })
  const charge = () => world.run(withIdempotency({ ...UNPROTECTED, store }, () => 'ran').catch(({ code }) => code))
  expect([await charge(), await charge()]).toEqual(['STORE_UNAVAILABLE', 'STORE_UNAVAILABLE'])
  await world.advance(60_000)
  expect(await charge()).toBe('ran')
})

test('I33 nor is it one for another store on the same client', async () => {
  const world = new World()
  let requests = 0
  const sendCommand = (parts: string[]) =>
    requests++ === 0 ? Promise.resolve([parts.at(-1), world.now, 2]) : new Promise(() => undefined)
  const [client, runtime] = [{ sendCommand }, world.client()]
  for (const prefix of ['a:', 'b:']) {
    const store = rowStore(redisRows({ client, prefix }), { runtime })
    expect(await world.run(withIdempotency({ ...UNPROTECTED, store }, () => 'ran').catch(({ code }) => code))).toBe(
      'STORE_UNAVAILABLE',
    )
  }
})

test('I33 a quorum’s key on which others always come first is no outage; a silent majority is', async () => {
  const world = new World()
  let isAway = false
  const members = (await founded([...'abc'].map((name) => new MemoryRows(() => world.now, name)))).map((rows): Rows => {
    const { name } = rows
    const load: Rows['load'] = (key) => (isAway && name !== 'a' ? new Promise(() => undefined) : rows.load(key))
    return { name, load, swap: async (key) => ({ ...(await load(key)), applied: false }) }
  })
  const store = quorumStore(members, { runtime: world.client() })
  const charge = () => world.run(withIdempotency({ ...UNPROTECTED, store }, () => 'ran').catch(({ code }) => code))
  expect(await charge()).toBe('STORE_UNAVAILABLE')
  isAway = true
  expect(await charge()).toBe('ran')
})

/** One process whose requests take `tripMs` there and back, and for ten seconds a hundred calls a second from beside the database. */
function busyKey(tripMs: number, others: { fair: true; waitMs: number } | { mode: 'shared' }, work: (lock: Lock) => unknown) {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  const runtime = world.client()
  const lock = { key: 'k', leaseMs: 6000, onEvent: () => undefined }
  const beside = { ...lock, store: rowStore(rows, { runtime }), ...others }
  const pause = (ms: number): Promise<void> => sleep(runtime.timer, ms)
  async function crowd(): Promise<void> {
    for (let calls = 0; calls < 1000; calls++) {
      withLock(beside, (held) => Promise.all([work(held), pause(50)])).catch(() => undefined)
      await pause(10)
    }
  }
  return { world, pause, crowd, own: { ...lock, store: rowStore(distant(rows, runtime, tripMs), { runtime }) } }
}

test.each([
  [2, ['done', 'another']],
  [70, ['LEASE_EXPIRED', 'another', 'done']],
])('V1 %i ms from a key that others keep changing, a holder keeps its lock or is told in time: %j', async (tripMs, order) => {
  const seen = new Set<string>()
  const { world, pause, crowd, own } = busyKey(tripMs, { fair: true, waitMs: 500 }, () => seen.add('another'))
  const holding = withLock({ ...own, fair: true }, async ({ signal }) => {
    signal.onabort = () => seen.add(signal.reason.code)
    void crowd()
    await pause(8000)
    signal.onabort = null
    seen.add('done')
  })
  await world.run(Promise.allSettled([holding, pause(11_000)]))
  expect([...seen]).toEqual(order)
})

test.each([
  [2, 'written'],
  [70, 'LOCK_HELD'],
])('a writer %i ms from a key that readers keep changing: %s', async (tripMs, outcome) => {
  const { world, pause, crowd, own } = busyKey(tripMs, { mode: 'shared' }, () => undefined)
  void crowd()
  const writing = pause(100).then(() => withLock({ ...own, waitMs: 5000 }, () => 'written').catch(({ code }) => code))
  expect(await world.run(writing)).toBe(outcome)
})

const ORDER = onceKey('order', { key: 1 })

/** To an operation of the owner B. `steps`: owner, name and value. */
async function sentTogether(world: World, store: Store, steps: readonly string[]): Promise<string[]> {
  await world.run(store.execute({ type: 'once.begin', key: ORDER, owner: 'B', leaseMs: 60_000, retainMs: 60_000 }))
  const outcomes = steps.map((step) => {
    const [owner = '', name = '', value = ''] = step.split(' ')
    return store.execute({ type: 'once.checkpoint', key: ORDER, owner, name, value }).then(
      ({ outcome }) => outcome,
      ({ maybeApplied }) => (maybeApplied ? 'may be applied' : 'not applied'),
    )
  })
  return world.run(Promise.all(outcomes))
}

/** Steps side by side, and then a failure. @returns those that the record has after it */
async function stepsKept(world: World, store: Store, values: readonly string[], timeoutMs?: number): Promise<string[]> {
  const options = { store, operation: 'order', key: 1, timeoutMs, onEvent: () => undefined }
  const order = withIdempotency(options, async ({ checkpoint }) => {
    await Promise.all(values.map((value, index) => checkpoint(`pay-${index}`, () => value)))
    throw new Error('503')
  })
  await world.run(order.catch(() => undefined))
  const record = await world.run(store.read(ORDER))
  return Object.keys((record as OnceRecord).checkpoints)
}

test.each([
  ['rows', 80, 4],
  ['rows', 300, 4],
  ['rows', 80, 9000],
  ['a quorum', 80, 4],
  ['a quorum', 80, 20_000],
])(
  'I11 thirty steps that end together share their writes, and are stored within three seconds: %s, %i ms away, %i bytes each',
  async (kind, ms, bytes) => {
    const world = new World()
    const runtime = world.client()
    const members = ['a', 'b', 'c'].map((name) => ({ ...distant(new MemoryRows(() => world.now), runtime, ms), name }))
    const store = kind === 'rows' ? rowStore(members[0] as Rows, { runtime }) : quorumStore(members, { runtime })
    const sinceMs = world.now
    expect(await stepsKept(world, store, Array(30).fill(randomBytes(bytes).toString('base64')), 3000)).toHaveLength(30)
    expect(world.now - sinceMs).toBeLessThan(3000)
  },
)

test.each([
  new AlonceError('STORE_UNAVAILABLE', 'The disk is full.', { maybeApplied: false }),
  new Error('The row is too long.'),
])('I11 a step that the database refuses does not keep out those beside it: $message', async (error) => {
  const world = new World()
  const runtime = world.client()
  const rows = distant(new MemoryRows(() => world.now), runtime, 20)
  const swap: Rows['swap'] = (key, version, next) =>
    next.body.includes('huge') ? Promise.reject(error) : rows.swap(key, version, next)
  const outcomes = await sentTogether(world, rowStore({ ...rows, swap }, { runtime }), ['B a 1', 'B b 1', 'B c 1', 'B d huge'])
  expect(outcomes).toEqual(['saved', 'saved', 'saved', expect.stringContaining('applied')])
})

test('I11 a step whose answer is lost is found, and one that was taken along is not said to be unwritten', async () => {
  const world = new World()
  const runtime = world.client()
  const rows = distant(new MemoryRows(() => world.now), runtime, 20)
  let [lost, isAway] = [0, false]
  const swap: Rows['swap'] = async (key, version, next) => {
    const answer = await rows.swap(key, version, next)
    return next.body.includes('lost') && (lost++ === 0 || isAway) ? new Promise(() => undefined) : answer
  }
  const store = rowStore({ ...rows, swap }, { runtime })
  expect(await sentTogether(world, store, ['B a 1', 'B b lost', 'B c 1'])).toEqual(['saved', 'exists', 'exists'])
  isAway = true
  expect(await sentTogether(world, store, ['B d 1', 'B e 1', 'B f 1'])).toEqual(Array(3).fill('may be applied'))
})

test('V6 a step that was taken along by a write without an answer is uncertain, not lost, once its record is gone', async () => {
  const world = new World()
  const runtime = world.client()
  const memory = new MemoryRows(() => world.now)
  const rows = distant(memory, runtime, 20)
  const swap: Rows['swap'] = async (key, version, next) => {
    const answer = await rows.swap(key, version, next)
    if (!next.body.includes('late') || !answer.applied) return answer
    memory.lose()
    return new Promise(() => undefined)
  }
  const outcomes = await sentTogether(world, rowStore({ ...rows, swap }, { runtime }), ['B a 1', 'B b late', 'B c 1'])
  expect(outcomes).toEqual(['saved', 'uncertain', 'uncertain'])
})

test('I11 a small step does not wait for the tries of a large one that the database refuses', async () => {
  const world = new World()
  const runtime = world.client()
  const rows = distant(new MemoryRows(() => world.now), runtime, 2)
  const full = new AlonceError('STORE_UNAVAILABLE', 'The disk is full.', { maybeApplied: false })
  const swap: Rows['swap'] = (key, version, next) =>
    next.body.length > 100_000 ? Promise.reject(full) : rows.swap(key, version, next)
  const store = rowStore({ ...rows, swap }, { runtime })
  await sentTogether(world, store, [])
  const step = { type: 'once.checkpoint', key: ORDER, owner: 'B' } as const
  store.execute({ ...step, name: 'invoice', value: 'x'.repeat(150_000) }).catch(String)
  const sinceMs = world.now
  expect(await world.run(store.execute({ ...step, name: 'charge', value: '1' }))).toEqual({ outcome: 'saved' })
  expect(world.now - sinceMs).toBeLessThan(300)
})

test('I11 a large step is taken along by no small one', async () => {
  const world = new World()
  const runtime = world.client()
  const rows = distant(new MemoryRows(() => world.now), runtime, 20)
  const added: string[] = []
  const swap: Rows['swap'] = (key, version, next) => {
    added.push(`${next.body.includes('charge')} ${next.body.includes('invoice')}`)
    return next.body.includes('invoice') ? Promise.reject(new Error('The row is too long.')) : rows.swap(key, version, next)
  }
  await sentTogether(world, rowStore({ ...rows, swap }, { runtime }), [
    'B first 1',
    'B charge 1',
    `B invoice ${'x'.repeat(20_000)}`,
  ])
  expect(added).not.toContain('true true')
})

test('I11 a large step that the database refuses holds up the other large ones for one try only', async () => {
  const world = new World()
  const runtime = world.client()
  const rows = distant(new MemoryRows(() => world.now), runtime, 2)
  const full = new AlonceError('STORE_UNAVAILABLE', 'The disk is full.', { maybeApplied: false })
  const carried: string[] = []
  const swap: Rows['swap'] = (key, version, next) => {
    if (next.body.length < 100_000) return rows.swap(key, version, next)
    if (next.body.includes('label')) carried.push('label')
    return Promise.reject(full)
  }
  const store = rowStore({ ...rows, swap }, { runtime })
  await sentTogether(world, store, [])
  const step = { type: 'once.checkpoint', key: ORDER, owner: 'B' } as const
  store.execute({ ...step, name: 'invoice', value: 'x'.repeat(150_000) }).catch(String)
  const sinceMs = world.now
  expect(await world.run(store.execute({ ...step, name: 'label', value: 'x'.repeat(9000) }))).toEqual({ outcome: 'saved' })
  expect(world.now - sinceMs).toBeLessThan(300)
  expect(carried).toEqual([])
})

test('I11 large steps stay in line when a shared write fails: else a busy database would get a crowd', async () => {
  const world = new World()
  const runtime = world.client()
  const rows = distant(new MemoryRows(() => world.now), runtime, 400)
  const busy = [new AlonceError('STORE_UNAVAILABLE', 'Busy.', { maybeApplied: false })]
  const applied: unknown[] = []
  const swap: Rows['swap'] = async (key, version, next) => {
    if (next.body.includes('third') && busy.length > 0) throw busy.pop()
    const answer = await rows.swap(key, version, next)
    applied.push(answer.applied)
    return answer
  }
  const steps = ['first', 'second', 'third'].map((name) => `B ${name} ${'x'.repeat(9000)}`)
  expect(await sentTogether(world, rowStore({ ...rows, swap }, { runtime }), steps)).toEqual(['saved', 'saved', 'saved'])
  expect([busy, applied.includes(false)]).toEqual([[], false])
})

test('I11 steps that are sent again, and are there already, share a read', async () => {
  const world = new World()
  const runtime = world.client()
  const store = rowStore(distant(new MemoryRows(() => world.now), runtime, 80), { runtime })
  const steps = Array.from({ length: 20 }, (_, index) => `B pay-${index} 1`)
  await sentTogether(world, store, steps)
  const sinceMs = world.now
  expect(await sentTogether(world, store, [...steps, 'B new 1', 'B new 2'])).toEqual([
    ...steps.map(() => 'exists'),
    'saved',
    'exists',
  ])
  expect(world.now - sinceMs).toBeLessThan(500)
})

test('I11 a hundred operations with thirty steps each do not crowd a pool', async () => {
  const { world, options } = setUp(4)
  const failed: string[] = []
  const onEvent = ({ event }: AlonceEvent) => void (event.endsWith('failed') && failed.push(event))
  const sinceMs = world.now
  const orders = Array.from({ length: 100 }, (_, key) =>
    withIdempotency({ ...options, key, onEvent }, ({ checkpoint }) =>
      Promise.all(Array.from({ length: 30 }, (_, index) => checkpoint(`pay-${index}`, () => 'paid'))),
    ),
  )
  await world.run(Promise.all(orders))
  expect(failed).toEqual([])
  expect(world.now - sinceMs).toBeLessThan(3000)
})

test('I11 a write takes along neither the step of an owner that was taken over from, nor a second value for one name', async () => {
  const world = new World()
  const runtime = world.client()
  const store = rowStore(distant(new MemoryRows(() => world.now), runtime, 20), { runtime })
  const outcomes = await sentTogether(world, store, ['B first 1', 'B charge 1', 'A ship 1', 'B charge 2', 'B mail 1'])
  expect(outcomes).toEqual(['saved', 'saved', 'lost', 'exists', 'saved'])
  expect(await world.run(store.read(ORDER))).toHaveProperty('checkpoints', { first: '1', charge: '1', mail: '1' })
})
