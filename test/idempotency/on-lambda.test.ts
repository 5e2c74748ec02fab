import { type AlonceEvent, currentOperation, withIdempotency, withLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { expect, test } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { message } from '../scenarios/batch/stage.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

// The remedies that the docs give for Lambda, each beside the case that it is for.

const TIMEOUT_MS = 300_000

/** An invocation that has just begun, and another environment for its duplicate. Each dead connection costs a request one second. */
function invocation() {
  const world = new World()
  const environment = world.client()
  const rows = new MemoryRows(() => world.now)
  const pool = { dead: 0 }
  async function connected<T>(request: () => Promise<T>): Promise<T> {
    if (pool.dead === 0) return request()
    pool.dead--
    await sleep(environment.timer, 1000)
    throw unanswered('rows', new Error('Query read timeout'), true)
  }
  const pooled: Rows = {
    name: 'rows',
    load: (key) => connected(() => rows.load(key)),
    swap: (...swap) => connected(() => rows.swap(...swap)),
  }
  const endMs = world.now + TIMEOUT_MS
  const context = { awsRequestId: 'first', getRemainingTimeInMillis: () => endMs - world.now }
  const payment = { operation: 'pay', key: 'p1', onEvent: () => undefined }
  const other = rowStore(rows, { runtime: world.client() })
  const duplicate = () => world.run(withIdempotency({ ...payment, store: other }, () => 'ran again').catch(({ code }) => code))
  return {
    world,
    environment,
    pool,
    duplicate,
    options: { ...payment, context, store: rowStore(pooled, { runtime: environment }) },
  }
}

test.each([
  [3, 'charged'],
  [20, 'ran again'],
])('I11 a pool of %i connections dies under a payment, and the function is frozen after its answer: %s', async (size, later) => {
  const { world, environment, pool, duplicate, options } = invocation()
  const charge = () => {
    pool.dead = size
    return 'charged'
  }
  expect(await world.run(withIdempotency(options, charge))).toBe('charged')
  environment.freeze()
  await world.advance(TIMEOUT_MS)
  expect(await duplicate()).toBe(later)
})

test.each([
  [TIMEOUT_MS, 'IN_PROGRESS'],
  [undefined, 'ran again'],
])('a handler blocks the event loop until just before its time-out, with the leaseMs %s: %s', async (leaseMs, meanwhile) => {
  const { world, environment, duplicate, options } = invocation()
  void withIdempotency({ ...options, leaseMs }, () => new Promise(() => environment.freeze()))
  await world.advance(TIMEOUT_MS - 5000)
  expect(await duplicate()).toBe(meanwhile)
})

/** A payment of `workMs` within these layers, with three seconds left. From the charge on, a write takes `writeMs`, the outermost `lastMs`. */
async function nested(layers: string, workMs: number, [writeMs = 0, lastMs = writeMs]: readonly number[]) {
  const world = new World()
  const runtime = world.client()
  const rows = new MemoryRows(() => world.now)
  const all = layers.split(' ')
  let delayMs = 0
  const swap: Rows['swap'] = (...swap) => sleep(runtime.timer, delayMs).then(() => rows.swap(...swap))
  const load: Rows['load'] = (key) => sleep(runtime.timer, delayMs).then(() => rows.load(key))
  const newStore = () => rowStore({ name: 'rows', load, swap }, { runtime })
  const store = newStore()
  const endMs = world.now + 3000
  const events: string[] = []
  const context = { getRemainingTimeInMillis: () => endMs - world.now }
  async function enter([layer, ...inner]: readonly string[]): Promise<string> {
    const options = { store, context, key: inner.length, onEvent: ({ event }: AlonceEvent) => void events.push(event) }
    const within = () =>
      enter(inner).finally(() => {
        if (inner.length === all.length - 1) delayMs = lastMs
      })
    if (layer === 'once') return withIdempotency({ ...options, operation: 'pay' }, within)
    if (layer === 'lock') return withLock(options, within)
    if (layer === 'copy') return withLock({ ...options, store: newStore(), context: { ...context } }, within)
    if (layer === 'step') return currentOperation().checkpoint('charge', within)
    delayMs = writeMs
    await sleep(runtime.timer, workMs)
    return 'charged'
  }
  const answer = await world.run(enter(all).catch(({ code }) => code))
  return { answer, leftMs: endMs - world.now, events }
}

test.each([
  'once lock lock once',
  'lock once lock once',
  'once once once once',
  'lock lock lock lock lock',
  'copy copy copy copy copy',
])('I11 the store falls silent within "%s": the function answers in time, so Lambda repeats nothing', async (layers) => {
  const { answer, leftMs } = await nested(layers, 300, [TIMEOUT_MS])
  expect(answer).toBe('charged')
  expect(leftMs).toBeGreaterThan(10)
})

test('I11 a slow store that answers is waited for in the last moments too', async () => {
  expect((await nested('once lock', 2800, [90])).events.slice(-2)).toEqual(['released', 'completed'])
})

test('I11 the outermost result has time for a new connection after the inner writes have failed', async () => {
  expect((await nested('once lock once', 300, [TIMEOUT_MS, 90])).events.at(-1)).toBe('completed')
})

test('I11 in an outage, an operation within a step can use up the time of the step’s own operation', async () => {
  expect((await nested('once step once', 300, [TIMEOUT_MS])).answer).toBe('STORE_UNAVAILABLE')
})

test.each([
  [{}, { started: 30, finished: 20 }],
  [{ minRemainingMs: 4000 }, { started: 20, finished: 20 }],
  [{ concurrency: 30 }, { started: 30, finished: 30 }],
])('I31 thirty messages of four seconds in an invocation of ten, with %o: %o', async (options, atTimeout) => {
  const world = new World()
  const runtime = world.client()
  const store = rowStore(new MemoryRows(() => world.now), { runtime })
  const counts = { started: 0, finished: 0 }
  async function charge(): Promise<void> {
    counts.started++
    await sleep(runtime.timer, 4000)
    counts.finished++
  }
  const quiet = { onEvent: () => undefined, onRecordFailure: () => undefined }
  const consume = idempotentBatch(charge, { ...options, ...quiet, store, operation: 'pay', key: ({ messageId }) => messageId })
  const endMs = world.now + 10_000
  void consume(
    { Records: Array.from({ length: 30 }, (_, id) => message(`${id}`)) },
    { getRemainingTimeInMillis: () => endMs - world.now },
  )
  await world.advance(10_000)
  expect(counts).toEqual(atTimeout)
})
