import { expect, test } from 'vitest'
import { AlonceError, type Store, withIdempotency } from '../../lib/index.ts'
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
  return { world, pay, completed }
}

test('I11 results that share a slow line until all time out are recorded within their leases', async () => {
  let underWay = 0
  const { world, pay, completed } = stage(async (_, wait) => {
    underWay++
    await wait(1)
    // Alone, one takes 50 ms.
    const neededMs = 50 * underWay
    await wait(Math.min(neededMs, REQUEST_MS))
    underWay--
    return neededMs <= REQUEST_MS
  })
  pay('pay', 500)
  await world.advance(60_000)
  expect(completed).toHaveLength(500)
})

test('I11 after an outage, the results that have waited do not go one by one', async () => {
  const { world, pay, completed } = stage((_, wait, sinceMs) => wait(100).then(() => sinceMs > 15_000))
  pay('pay', 1000)
  await world.advance(20_000)
  expect(completed).toHaveLength(1000)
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
