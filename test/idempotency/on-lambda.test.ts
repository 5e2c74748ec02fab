import { withIdempotency } from 'alonce'
import { expect, test } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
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
