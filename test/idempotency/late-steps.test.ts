import { randomBytes } from 'node:crypto'
import { expect, onTestFinished, test, vi } from 'vitest'
import { inOvertime } from '../../lib/idempotency/overtime.ts'
import { AlonceError, releaseAll, withIdempotency } from '../../lib/index.ts'
import { sleep } from '../../lib/runtime.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { faultyStore } from '../../lib/testing/faulty-store.ts'
import { World } from '../support/world.ts'

const MINUTE = 60_000

/** The store goes away as the first charge begins, and is still away when that attempt has failed. */
async function failInOutage({ chargeMs, timeoutMs }: { chargeMs: number; timeoutMs?: number }) {
  const world = new World()
  const runtime = world.client()
  const memory = memoryStore({ runtime })
  const store = faultyStore(memory, { runtime })
  const options = { operation: 'pay', key: 1, timeoutMs, onEvent: () => undefined }
  const first = withIdempotency({ ...options, store }, async ({ checkpoint }) => {
    store.wire.cut('drop-request')
    await checkpoint('charge', () => sleep(runtime.timer, chargeMs).then(() => 'first'))
    throw new Error('the mail is down')
  })
  await expect(world.run(first)).rejects.toThrow()
  await world.advance(2 * MINUTE)
  const retry = (then: () => unknown = () => undefined) =>
    world.run(
      withIdempotency({ ...options, store: memory }, async ({ checkpoint }) => {
        await then()
        return checkpoint('charge', () => 'second')
      }),
    )
  return { world, runtime, store, wire: store.wire, memory, retry }
}

test.each([
  ['in time', { chargeMs: 100 }],
  ['after its lease', { chargeMs: 62_000 }],
  ['after timeoutMs', { chargeMs: 2300, timeoutMs: 2000 }],
])('I11 a step that ends %s, in an outage, is stored afterwards as a result would be', async (_when, times) => {
  const { world, wire, retry } = await failInOutage(times)
  wire.heal()
  await world.advance(10_000)
  expect(await retry()).toBe('first')
})

test('I11 such a step changes nothing once another attempt has taken over', async () => {
  const { runtime, wire, memory, retry } = await failInOutage({ chargeMs: 100 })
  const execute = vi.spyOn(memory, 'execute')
  const meanwhile = () => {
    wire.heal()
    return sleep(runtime.timer, MINUTE)
  }
  expect(await retry(meanwhile)).toBe('second')
  expect(execute.mock.calls.filter(([{ type }]) => type === 'once.checkpoint')).toHaveLength(2)
})

test.each([
  [12, 'first'],
  [15, 'second'],
])('I11 such a step is given up 15 minutes after its lease: %i more minutes of outage leave the %s', async (minutes, value) => {
  const { world, wire, retry } = await failInOutage({ chargeMs: 100 })
  await world.advance(minutes * MINUTE)
  wire.heal()
  await world.advance(10_000)
  expect(await retry()).toBe(value)
})

test.each([
  ['until it has arrived', { outageMs: 40_000, steps: ['charge'], endsMs: [40_000, 50_000] }],
  ['no longer than its lease', { outageMs: 5 * MINUTE, steps: [], endsMs: [55_000, 61_000] }],
  ['not on Lambda', { outageMs: 40_000, steps: [], endsMs: [0, 35_000], context: { getRemainingTimeInMillis: () => MINUTE } }],
])('I11 a shutdown waits for such a step: %s', async (_how, { outageMs, steps, endsMs: [least = 0, most = 0], ...options }) => {
  const world = new World()
  const runtime = world.client()
  const memory = memoryStore({ runtime })
  const store = faultyStore(memory, { runtime })
  const execute = vi.spyOn(memory, 'execute')
  const beganMs = runtime.clock.monotonic()
  const call = withIdempotency(
    { store, operation: 'pay', key: 1, onEvent: () => undefined, ...options },
    async ({ checkpoint }) => {
      store.wire.cut('drop-request')
      runtime.timer.after(outageMs, () => store.wire.heal())
      await checkpoint('charge', () => 1)
      throw new Error('the mail is down')
    },
  )
  await world.run(call.catch(() => releaseAll(store)))
  expect(execute.mock.calls.slice(1)).toMatchObject(steps.map((name) => [{ name }, {}]))
  expect(runtime.clock.monotonic() - beganMs).toBeGreaterThanOrEqual(least)
  expect(runtime.clock.monotonic() - beganMs).toBeLessThan(most)
})

test('I11 such a step is given up after a lasting error', async () => {
  const { world, wire, memory, retry } = await failInOutage({ chargeMs: 100 })
  vi.spyOn(memory, 'execute').mockRejectedValueOnce(new AlonceError('RECORD_UNREADABLE', 'Damaged.'))
  wire.heal()
  await world.advance(MINUTE)
  expect(await retry()).toBe('second')
})

test('I11 after their leases such steps keep 64 MB at most, and take neither room nor turns from results', async () => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const small = { bytes: 1_000_000, isOver: () => false, send: async () => 'sent' }
  const hanging = vi.fn(() => new Promise(() => undefined))
  void inOvertime(store, { ...small, kind: 'step', bytes: 63_000_000, send: hanging })
  expect(await world.run(inOvertime(store, { ...small, kind: 'step' }))).toBeUndefined()
  expect(await world.run(inOvertime(store, { ...small, kind: 'result' }))).toBe('sent')
  expect(hanging).toHaveBeenCalledOnce()
})

test.each([0, 5000, 10_000])(
  'I11 such steps arrive in their order, for one rests on the other (%i ms later)',
  async (laterMs) => {
    const world = new World()
    const runtime = world.client()
    const memory = memoryStore({ runtime })
    const store = faultyStore(memory, { runtime })
    const steps = ['invoice', 'pay', 'ship']
    const first = withIdempotency(
      { store, operation: 'pay', key: 1, leaseMs: 5 * MINUTE, onEvent: () => undefined },
      async ({ checkpoint }) => {
        store.wire.cut('drop-request')
        for (const name of steps) await checkpoint(name, () => 1)
        throw new Error('the mail is down')
      },
    )
    await expect(world.run(first)).rejects.toThrow('mail')
    await world.advance(MINUTE + laterMs)
    const execute = vi.spyOn(memory, 'execute')
    store.wire.heal()
    await world.advance(MINUTE)
    expect(execute.mock.calls).toMatchObject(steps.map((name) => [{ name }, {}]))
  },
)

/** A store that is 70 ms away, and gone from the first second for `outageMs`. */
function farWithOutage(outageMs: number) {
  const world = new World()
  const runtime = world.client()
  const memory = memoryStore({ runtime })
  const execute = memory.execute.bind(memory)
  vi.spyOn(memory, 'execute').mockImplementation((...sent) => sleep(runtime.timer, 70).then(() => execute(...sent)))
  const store = faultyStore(memory, { runtime })
  runtime.timer.after(1000, () => store.wire.cut('drop-request'))
  runtime.timer.after(1000 + outageMs, () => store.wire.heal())
  const options = { store, operation: 'pay', onEvent: () => undefined }
  const charge = () => sleep(runtime.timer, 1000).then(() => 'first')
  const retry = (key: number) => withIdempotency({ ...options, key }, ({ checkpoint }) => checkpoint('charge', () => 'second'))
  return { world, options, charge, retry }
}

test('I11 the late steps of many attempts go side by side, and arrive within their leases', async () => {
  const { world, options, charge, retry } = farWithOutage(50_000)
  const keys = Array.from({ length: 200 }, (_, key) => key)
  const failed = Promise.allSettled(
    keys.map((key) =>
      withIdempotency({ ...options, key }, async ({ checkpoint }) => {
        await checkpoint('charge', charge)
        throw new Error('the mail is down')
      }),
    ),
  )
  await world.advance(62_000)
  await failed
  expect(new Set(await world.run(Promise.all(keys.map(retry))))).toEqual(new Set(['first']))
})

test('I11 a step that an outage has missed is sent when the attempt runs out of time, though its function hangs', async () => {
  const { world, options, charge, retry } = farWithOutage(28_000)
  void withIdempotency({ ...options, key: 1, timeoutMs: 45_000 }, async ({ checkpoint }) => {
    await checkpoint('charge', charge)
    await new Promise(() => undefined)
  })
  await world.advance(2 * MINUTE)
  expect(await world.run(retry(1))).toBe('first')
})

test('I11 large late steps go one at a time, and leave the line to results', async () => {
  const { world, options, charge } = farWithOutage(5 * MINUTE)
  const large = () => charge().then(() => randomBytes(20_000).toString('hex'))
  const failed = Array.from({ length: 20 }, (_, key) =>
    withIdempotency({ ...options, key }, async ({ checkpoint }) => {
      await checkpoint('charge', large)
      throw new Error('the mail is down')
    }),
  )
  await world.run(Promise.allSettled(failed))
  await world.advance(10_000)
  const execute = vi.spyOn(options.store, 'execute')
  await world.advance(10_000)
  expect(execute.mock.calls.length).toBeOneOf([1, 2])
})

test('I11 such a step is not given up because the store’s time leaps, as after alonce recover', async () => {
  const { world, wire, store, retry } = await failInOutage({ chargeMs: 100 })
  const laterMs = world.now + 60 * MINUTE
  vi.spyOn(store, 'now').mockReturnValue({ earliest: laterMs, latest: laterMs })
  await world.advance(MINUTE)
  wire.heal()
  await world.advance(10_000)
  expect(await retry()).toBe('first')
})

test.each([
  ['does not end the process by succeeding', () => 'sent', 0],
  ['does not hide its own failure', () => Promise.reject(new Error('the mail is down')), 1],
])('a step that nobody awaits, and that outlasts its operation, %s', async (_what, mail, rejections) => {
  const world = new World()
  const runtime = world.client()
  const unhandled = vi.fn()
  process.on('unhandledRejection', unhandled)
  onTestFinished(() => void process.off('unhandledRejection', unhandled))
  let step: Promise<unknown> | undefined
  await withIdempotency({ store: memoryStore({ runtime }), operation: 'order', key: 1 }, ({ checkpoint }) => {
    step = checkpoint('mail', () => sleep(runtime.timer, 100).then(mail))
  })
  await world.advance(200)
  await new Promise(setImmediate)
  expect(unhandled).toHaveBeenCalledTimes(rejections)
  await expect(step).rejects.toThrow()
})
