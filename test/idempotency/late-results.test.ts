import { expect, test } from 'vitest'
import { AlonceError, type Store, withIdempotency } from '../../lib/index.ts'
import { idempotentBatch } from '../../lib/middleware/batch/handlers.ts'
import { sleep } from '../../lib/runtime.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { World } from '../support/world.ts'

const REQUEST_MS = 1000

/** `carry` takes a result to the store, and says whether it has arrived. */
function stage(carry: (key: string, wait: (ms: number) => Promise<void>, sinceMs: number) => Promise<boolean>) {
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
      if (isLost) throw new AlonceError('STORE_UNAVAILABLE', 'timed out', { maybeApplied: true })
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

test('I11 the results of messages that are delivered again take turns too', async () => {
  const { world, store } = stage(slowLine())
  const told: string[] = []
  const options = { store, operation: 'pay', concurrency: 300, onEvent: ({ event }: { event: string }) => void told.push(event) }
  const handler = idempotentBatch(() => undefined, { ...options, key: (record) => record.messageId })
  const attributes = { ApproximateReceiveCount: '2' }
  const Records = Array.from({ length: 300 }, (_, id) => ({ messageId: `m${id}`, body: '', attributes, eventSourceARN: 'q' }))
  void handler({ Records } as never, { getRemainingTimeInMillis: () => 900_000 } as never)
  await world.advance(60_000)
  expect(told.filter((event) => event === 'completed')).toHaveLength(300)
})

test('I11 results that share a slow line until all time out are recorded within their leases', async () => {
  const { world, pay, completed } = stage(slowLine())
  pay('pay', 300)
  await world.advance(60_000)
  expect(completed).toHaveLength(300)
})

test.each([
  [1000, 100],
  [50, 450],
])('I11 after an outage, %i results do not go one by one to a store that answers in %i ms', async (count, ms) => {
  const { world, pay, completed } = stage((_, wait, sinceMs) => wait(ms).then(() => sinceMs > 15_000))
  pay('pay', count)
  await world.advance(22_000)
  expect(completed).toHaveLength(count)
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
