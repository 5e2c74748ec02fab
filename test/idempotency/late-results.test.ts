import { randomBytes } from 'node:crypto'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { AlonceError, releaseAll, type Store, withIdempotency } from '../../lib/index.ts'
import { idempotentBatch } from '../../lib/middleware/batch/handlers.ts'
import { sleep } from '../../lib/runtime.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { openStore } from '../../lib/stores/url.ts'
import { World } from '../support/world.ts'

const REQUEST_MS = 1000

/** `carry` takes a result to the store, and says whether it has arrived. */
function stage(
  carry: (key: string, wait: (ms: number) => Promise<void>, sinceMs: number) => Promise<boolean>,
  failure: object = { maybeApplied: true },
) {
  const world = new World()
  const runtime = world.client()
  const startMs = world.now
  const real = memoryStore({ runtime })
  const store: Store = {
    name: 'line',
    runtime,
    capabilities: real.capabilities,
    now: (at) => real.now(at),
    read: (key) => real.read(key),
    async execute(command, options) {
      const isLost =
        command.type === 'once.complete' && !(await carry(command.key, (ms) => sleep(runtime.timer, ms), world.now - startMs))
      if (isLost) throw new AlonceError('STORE_UNAVAILABLE', 'timed out', failure)
      return real.execute(command, options)
    },
  }
  const completed: string[] = []
  const pay = (operation: string, count: number): void => {
    const onEvent = ({ event }: { event: string }) => void (event === 'completed' && completed.push(operation))
    for (let key = 0; key < count; key++) void withIdempotency({ store, operation, key, onEvent }, () => 'receipt')
  }
  return { world, store, pay, completed }
}

/** Alone, a result takes 50 ms. As a store does, it tries three times. */
function slowLine(isStalled: (sinceMs: number) => boolean = () => false): Parameters<typeof stage>[0] {
  let underWay = 0
  return async (_, wait, sinceMs) => {
    let hasArrived = false
    underWay++
    await wait(1)
    for (let tries = 0; tries < 3 && !hasArrived; tries++) {
      hasArrived = 50 * underWay <= REQUEST_MS && !isStalled(sinceMs)
      await wait(hasArrived ? 50 * underWay : REQUEST_MS)
    }
    underWay--
    return hasArrived
  }
}

test('I11 a line that carries a steady load recovers from a stall', async () => {
  const { world, pay, completed } = stage(slowLine((sinceMs) => sinceMs < 12_000))
  for (let turn = 0; turn < 320; turn++) {
    pay(`pay-${turn}`, 1)
    await world.advance(250)
  }
  await world.advance(60_000)
  expect(completed).toHaveLength(320)
})

test('I11 the results of messages that are delivered again take turns too, and are waited for', async () => {
  const { world, store } = stage(slowLine((sinceMs) => sinceMs < 5000))
  const told: string[] = []
  const options = { store, operation: 'pay', concurrency: 300, onEvent: ({ event }: { event: string }) => void told.push(event) }
  const handler = idempotentBatch(() => undefined, { ...options, key: (record) => record.messageId })
  const attributes = { ApproximateReceiveCount: '2' }
  const Records = Array.from({ length: 300 }, (_, id) => ({ messageId: `m${id}`, body: '', attributes, eventSourceARN: 'q' }))
  void handler({ Records } as never, { getRemainingTimeInMillis: () => Number.POSITIVE_INFINITY } as never)
  await world.advance(15_000)
  await world.run(releaseAll(store))
  expect(told.filter((event) => event === 'completed')).toHaveLength(300)
})

test.each([
  ['completions', { maybeApplied: true }],
  ['uploads before them, as on DynamoDB,', { maybeApplied: false, cause: new DOMException('', 'TimeoutError') }],
])('I11 %s that share a slow line until all time out get through within their leases', async (_, failure) => {
  const { world, pay, completed } = stage(
    slowLine((sinceMs) => sinceMs < 15_000),
    failure,
  )
  pay('pay', 300)
  await world.advance(60_000)
  expect(completed).toHaveLength(300)
})

describe.each([
  [1000, 100],
  [50, 450],
])('%i results, and a store that answers in %i ms', (count, ms) => {
  test('I11 after an outage, they do not go one by one', { tags: count > 50 ? ['slow'] : [] }, async () => {
    const { world, pay, completed } = stage((_, wait, sinceMs) => wait(ms).then(() => sinceMs > 15_000))
    pay('pay', count)
    await world.advance(22_000)
    expect(completed).toHaveLength(count)
  })
})

test('I11 a late result does not wait until its lease ends behind those for a shard that hangs', async () => {
  const { world, pay, completed } = stage((key, wait, sinceMs) => {
    const hangs = key.includes('elsewhere') || sinceMs < 20_000
    return wait(hangs ? 3 * REQUEST_MS : 2).then(() => !hangs)
  })
  pay('elsewhere', 200)
  await world.advance(3000)
  pay('pay', 20)
  await world.advance(60_000)
  expect(completed).toEqual(Array(20).fill('pay'))
})

const awayFor =
  (ms: number): Parameters<typeof stage>[0] =>
  async (_, __, sinceMs) =>
    sinceMs > ms

test('I11 releaseAll waits for a late result', async () => {
  const { world, store, pay, completed } = stage(awayFor(13_000))
  pay('pay', 1)
  await world.advance(11_000)
  await world.run(releaseAll(store))
  expect(completed).toEqual(['pay'])
})

test('I11 the store of a URL is not closed under a late result', async () => {
  const world = new World()
  const backAtMs = world.now + 13_000
  const store = await openStore('memory:', { runtime: world.client() })
  const execute = store.execute.bind(store)
  store.execute = (command, options) =>
    command.type === 'once.complete' && world.now < backAtMs
      ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'away'))
      : execute(command, options)
  const told: string[] = []
  await world.run(withIdempotency({ store, operation: 'pay', key: 1, onEvent: ({ event }) => void told.push(event) }, () => 1))
  await world.run(store.close())
  expect(told).toEqual(['started', 'completion-failed', 'completed'])
})

test.each([5000, 15_000])('I11 results are still stored after the process has stood still from %i ms on', async (ms) => {
  let isAway = true
  const { world, pay, completed } = stage((_, wait) => wait(1000).then(() => !isAway))
  pay('early', 10)
  await world.advance(11_000)
  pay('pay', 10)
  await world.advance(ms)
  world.now += 120_000
  isAway = false
  await world.advance(10_000)
  expect(completed).toHaveLength(20)
})

test.each([
  ['in one piece', [11_000]],
  ['in slices', [4000, 4000, 4000]],
  ['in many slices', Array(14).fill(1300)],
  ['in slices of a second', Array(14).fill(1000)],
])('I11 on Lambda, the time in which the process stood still %s is not taken from a result’s ten seconds', async (_, blocks) => {
  let isAway = true
  const { world, store } = stage((_key, wait) => wait(700).then(() => !isAway))
  const told: string[] = []
  const options = { store, operation: 'pay', key: 1, context: { getRemainingTimeInMillis: () => 300_000 } }
  const paid = withIdempotency({ ...options, onEvent: ({ event }) => void told.push(event) }, () => 'receipt')
  for (const ms of blocks) {
    await world.settle()
    world.now += ms
    await world.advance(10)
  }
  await world.advance(2000)
  isAway = false
  await world.run(paid)
  expect(told).toEqual(['started', 'completed'])
})

/** How long `work` takes while other code runs in slices. */
async function whileBusy(world: World, work: Promise<unknown>): Promise<number> {
  const sinceMs = world.now
  let tookMs = 0
  void work.finally(() => {
    tookMs = world.now - sinceMs
  })
  for (let slice = 0; slice < 240 && tookMs === 0; slice++) {
    await world.settle()
    world.now += 500
    await world.advance(1)
  }
  return tookMs
}

test('I11 in an outage, the caller of a process that stays busy waits for half of the lease at most', async () => {
  const { world, store } = stage((_key, wait) => wait(700).then(() => false))
  const options = { store, operation: 'pay', key: 1, onEvent: () => undefined }
  const tookMs = await whileBusy(
    world,
    withIdempotency(options, () => 'receipt'),
  )
  expect(tookMs).toBeGreaterThan(25_000)
  expect(tookMs).toBeLessThan(32_000)
})

test('I26 so the note of a result that never gets through comes while the lease lasts', async () => {
  let isLarge = false
  const { world, store } = stage(async (_key, wait) => !isLarge || wait(700).then(() => false))
  const execute: Store['execute'] = (command, options) => {
    isLarge = command.type === 'once.complete' && command.result.form === 'value'
    return store.execute(command, options)
  }
  const options = { store: { ...store, execute }, operation: 'pay', key: 1, onEvent: () => undefined }
  const tookMs = await whileBusy(
    world,
    withIdempotency(options, () => randomBytes(100_000).toString('base64')),
  )
  expect(tookMs).toBeLessThan(40_000)
  await expect(world.run(withIdempotency(options, () => 'again'))).rejects.toMatchObject({ code: 'RESULT_TOO_LARGE' })
})

test('I11 on Lambda nothing follows the wait for a small result, so it leaves only a fifth of the invocation', async () => {
  const { world, store } = stage((_key, wait) => wait(700).then(() => false))
  const context = { getRemainingTimeInMillis: () => 30_000 }
  const paid = withIdempotency({ store, operation: 'pay', key: 1, context, onEvent: () => undefined }, () => 'receipt')
  const tookMs = await whileBusy(world, paid)
  expect(tookMs).toBeGreaterThan(21_000)
  expect(tookMs).toBeLessThan(27_000)
})

test('I11 and its last try must end by then too: a busy process needs seconds to notice, and to answer', async () => {
  const { world, store } = stage((_key, wait) => wait(700).then(() => false))
  const sinceMs = world.now
  const endsMs: number[] = []
  const execute: Store['execute'] = (command, options) => {
    if (command.type === 'once.complete' && options?.timeoutMs) endsMs.push(world.now + options.timeoutMs - sinceMs)
    return store.execute(command, options)
  }
  const context = { getRemainingTimeInMillis: () => 30_000 }
  const options = { store: { ...store, execute }, operation: 'pay', key: 1, context, onEvent: () => undefined }
  await whileBusy(
    world,
    withIdempotency(options, () => 'receipt'),
  )
  expect(endsMs.length).toBeGreaterThan(3)
  expect(Math.max(...endsMs)).toBeLessThan(26_000)
})

test('I26 a large result leaves half of the invocation, which its note needs', async () => {
  const { world, store } = stage((_key, wait) => wait(700).then(() => false))
  let notedAtMs = 0
  const execute: Store['execute'] = (command, options) => {
    if (command.type === 'once.complete' && command.result.form !== 'value') notedAtMs ||= world.now
    return store.execute(command, options)
  }
  const context = { getRemainingTimeInMillis: () => 30_000 }
  const options = { store: { ...store, execute }, operation: 'pay', key: 1, context, onEvent: () => undefined }
  const sinceMs = world.now
  await whileBusy(
    world,
    withIdempotency(options, () => randomBytes(100_000).toString('base64')),
  )
  expect(notedAtMs - sinceMs).toBeGreaterThan(12_000)
  expect(notedAtMs - sinceMs).toBeLessThan(18_000)
})

test('a step of a process that stays busy waits for a quarter of the lease at most: the next steps need time too', async () => {
  const { world, store } = stage(async () => true)
  const execute: Store['execute'] = (command, options) =>
    command.type === 'once.checkpoint'
      ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'away'))
      : store.execute(command, options)
  const options = { store: { ...store, execute }, operation: 'pay', key: 1, onEvent: () => undefined }
  const { promise: stepped, resolve } = Promise.withResolvers<unknown>()
  void withIdempotency(options, (operation) => operation.checkpoint('charge', () => 'ch_1').then(resolve))
  const tookMs = await whileBusy(world, stepped)
  expect(tookMs).toBeGreaterThan(10_000)
  expect(tookMs).toBeLessThan(16_000)
})

const oneShardHangs: Parameters<typeof stage>[0] = (key, wait, sinceMs) => {
  const hangs = key.includes('elsewhere')
  return wait(hangs ? 3 * REQUEST_MS : 2).then(() => !hangs && sinceMs > 17_000)
}

test('I11 on Lambda, which freezes after the answer, a result does not wait for its turn before it', async () => {
  const { world, store, pay } = stage(oneShardHangs)
  pay('elsewhere', 20)
  await world.advance(15_000)
  const told: string[] = []
  const options = { store, operation: 'pay', key: 1, context: { getRemainingTimeInMillis: () => 30_000 } }
  await world.run(withIdempotency({ ...options, onEvent: ({ event }) => void told.push(event) }, () => 'receipt'))
  expect(told).toEqual(['started', 'completed'])
})

test.each([
  ['', { maybeApplied: false }],
  [' after a lost answer', { maybeApplied: true, cause: new AlonceError('STORE_UNAVAILABLE', '', { maybeApplied: false }) }],
  [' after a lost answer of DynamoDB', { maybeApplied: true, cause: { name: 'ThrottlingException', $fault: 'client' } }],
])('I11 results that a store refuses%s, as under throttling, do not wait for each other', async (_, failure) => {
  const world = new World()
  const runtime = world.client()
  const store = memoryStore({ runtime })
  const execute = store.execute.bind(store)
  const tried = new Set<string>()
  store.execute = async (command, options) => {
    if (command.type !== 'once.complete') return execute(command, options)
    tried.add(command.key)
    await sleep(runtime.timer, REQUEST_MS)
    throw new AlonceError('STORE_UNAVAILABLE', 'throttled', failure)
  }
  for (let key = 0; key < 50; key++) void withIdempotency({ store, operation: 'pay', key, onEvent: () => undefined }, () => 1)
  await world.advance(20_000)
  tried.clear()
  await world.advance(4000)
  expect(tried.size).toBe(50)
})

test.each(['context', 'runtime'])('I11 on Lambda, known by its %s, releaseAll waits for no late result', async (sign) => {
  const { world, store } = stage(awayFor(60_000))
  const endMs = world.now + 15_000
  const context = sign === 'context' ? { getRemainingTimeInMillis: () => endMs - world.now } : undefined
  if (!context) vi.stubGlobal('awslambda', { streamifyResponse: () => undefined })
  onTestFinished(() => void vi.unstubAllGlobals())
  await world.run(withIdempotency({ store, operation: 'pay', key: 1, context, onEvent: () => undefined }, () => 'receipt'))
  const answeredAtMs = world.now
  await world.run(releaseAll(store))
  expect(world.now).toBe(answeredAtMs)
})

test('I11 a large result is not noted as too large for the results that hang in front of it', async () => {
  const { world, store, pay } = stage(oneShardHangs)
  pay('elsewhere', 20)
  await world.advance(15_000)
  const large = randomBytes(100_000).toString('base64')
  const call = () => world.run(withIdempotency({ store, operation: 'pay', key: 1, onEvent: () => undefined }, () => large))
  await call()
  expect(await call()).toBe(large)
})

test.each([70_000, 900_000])('I11 results outlast an outage of %i ms, which is longer than their leases', async (ms) => {
  const { world, pay, completed } = stage(awayFor(ms))
  pay('pay', 100)
  await world.advance(ms + 6000)
  expect(completed).toHaveLength(100)
})

test('I11 after their leases, results are sent one at a time, and given up after 15 minutes', async () => {
  const sentAtMs: number[] = []
  const { world, pay } = stage(async (_, __, sinceMs) => !sentAtMs.push(sinceMs))
  pay('pay', 20)
  await world.advance(2_000_000)
  const overdue = sentAtMs.filter((ms) => ms > 60_000)
  expect(overdue.length).toBeLessThanOrEqual(900 / 5 + 1)
  expect(Math.round(Math.max(...overdue) / 60_000)).toBe(1 + 15)
})

test('I11 after their leases, results that hang do not keep the others out', async () => {
  const { world, pay, completed } = stage((key, wait, sinceMs) => oneShardHangs(key, wait, sinceMs - 100_000))
  pay('elsewhere', 5)
  pay('pay', 5)
  await world.advance(160_000)
  expect(completed).toEqual(Array(5).fill('pay'))
})

test('I11 a result that comes after its lease does not replace that of a newer attempt', async () => {
  let isAway = true
  const { world, store, pay } = stage(async () => !isAway)
  pay('pay', 1)
  await world.advance(100_500)
  isAway = false
  const call = () => world.run(withIdempotency({ store, operation: 'pay', key: 0, onEvent: () => undefined }, () => 'newer'))
  await call()
  await world.advance(10_000)
  expect(await call()).toBe('newer')
})

test('I11 releaseAll waits no longer than the lease', async () => {
  const { world, store, pay } = stage(awayFor(300_000))
  const startMs = world.now
  pay('pay', 1)
  await world.advance(11_000)
  await world.run(releaseAll(store))
  expect(world.now - startMs).toBeLessThanOrEqual(60_000)
})

test('I11 a late result is not given up because the store’s time leaps, as after alonce recover', async () => {
  const { world, store, pay, completed } = stage(awayFor(90_000))
  pay('pay', 1)
  await world.advance(11_000)
  const laterMs = world.now + 3_600_000
  vi.spyOn(store, 'now').mockReturnValue({ earliest: laterMs, latest: laterMs })
  await world.advance(100_000)
  expect(completed).toEqual(['pay'])
})
