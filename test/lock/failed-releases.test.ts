import { queryObjects } from 'node:v8'
import { describe, expect, test, vi } from 'vitest'
import { AlonceError, acquireLock, releaseAll, tryAcquireLock, withLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import { sleep } from '../../lib/runtime.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { faultyStore } from '../../lib/testing/faulty-store.ts'
import { World } from '../support/world.ts'

function setUp() {
  const world = new World()
  const memory = memoryStore({ runtime: world.client() })
  const client = world.client()
  const store = faultyStore(memory, { runtime: client })
  const options = { store, key: 'k', leaseMs: 60_000, onEvent: () => undefined }
  return { world, client, memory, store, wire: store.wire, options }
}

describe.each(['of a holder', 'of a grant whose answer was lost'])('a failed release %s', (whose) => {
  async function afterOutage() {
    const setting = setUp()
    const { world, memory, wire, options } = setting
    if (whose !== 'of a holder') wire.inject('drop-answer', 'lock.acquire', 3)
    wire.inject('drop-request', 'lock.release', 3)
    await world.run(withLock(options, () => 'first').catch(String))
    expect(await memory.read(lockKey('k'))).toMatchObject({ holder: { owner: expect.any(String) } })
    return setting
  }

  test.each([0, 200, 5000])('L10 does not make its process skip work, with a wait of %i ms', async (waitMs) => {
    const { world, options } = await afterOutage()
    expect(await world.run(withLock({ ...options, onHeld: 'skip', waitMs }, () => 'ran'))).toBe('ran')
  })

  test('L10 is repeated once for many tries, and one of them gets the lock', async () => {
    const { world, wire, options } = await afterOutage()
    const before = wire.sent.length
    const locks = await world.run(Promise.all([1, 2, 3].map(() => tryAcquireLock(options))))
    expect(locks.filter(Boolean)).toHaveLength(1)
    expect(wire.sent.slice(before).filter((type) => type === 'lock.release')).toHaveLength(1)
  })
})

test.each([
  ['sends a failed release again', 0, 1],
  ['leaves it alone after its lease', 61_000, 0],
])('L21 releaseAll %s', async (_what, laterMs, released) => {
  const { world, store, wire, options } = setUp()
  await world.run(withLock(options, () => wire.cut()))
  wire.heal()
  await world.advance(laterMs)
  expect(await world.run(releaseAll(store))).toEqual({ released, failed: [] })
})

test('L21 it does so once: a listener of beforeExit would never end', async () => {
  const { world, store, wire, options } = setUp()
  await world.run(withLock(options, () => wire.cut()))
  expect(await world.run(releaseAll(store))).toMatchObject({ released: 0, failed: [{ code: 'STORE_UNAVAILABLE' }] })
  expect(await world.run(releaseAll(store))).toEqual({ released: 0, failed: [] })
  wire.heal()
  expect(await world.run(tryAcquireLock(options))).toMatchObject({ fence: 2 })
})

test('L10 what is in nobody’s way is not sent again: after an outage that would be a storm', async () => {
  const { world, memory, store, wire, options } = setUp()
  await acquireLock({ ...options, store: memory })
  wire.cut('drop-answer')
  await world.run(Promise.allSettled([1, 2, 3].map(() => tryAcquireLock(options))))
  wire.heal()
  const before = wire.sent.length
  await world.run(tryAcquireLock(options).then(() => releaseAll(store)))
  expect(wire.sent.slice(before)).toEqual(['lock.acquire'])
})

test.each([
  ['three permits for three callers', { limit: 3 }, { limit: 3 }, 3],
  ['three readers for a writer', { mode: 'shared' }, {}, 1],
] as const)('L18 failed releases make room one by one: %s', async (_what, former, next, callers) => {
  const { world, store, wire, options } = setUp()
  for (let i = 0; i < 3; i++) await acquireLock({ ...options, ...former })
  wire.cut()
  await world.run(releaseAll(store))
  wire.heal()
  const locks = await world.run(Promise.all(Array.from({ length: callers }, () => tryAcquireLock({ ...options, ...next }))))
  expect(locks.filter(Boolean)).toHaveLength(callers)
})

test.each([false, true])('L10 a call that was waiting already repeats it too; fair: %s', async (fair) => {
  const { world, wire, options } = setUp()
  const lock = await acquireLock(options)
  const next = acquireLock({ ...options, waitMs: 20_000, fair })
  await world.advance(100)
  wire.inject('drop-request', 'lock.release', 3)
  void lock.release()
  expect(await world.run(next)).toMatchObject({ fence: 2 })
})

test('L10 a release whose answer was lost leaves the next holder alone when it is repeated', async () => {
  const { world, memory, wire, options } = setUp()
  wire.inject('drop-answer', 'lock.release', 3)
  await world.run(withLock(options, () => 'first'))
  const { owner } = await acquireLock({ ...options, store: memory })
  expect(await world.run(tryAcquireLock(options))).toBeUndefined()
  expect(await memory.read(lockKey('k'))).toMatchObject({ holder: { owner } })
})

test('L21 a store remembers 1,000 failed releases', async () => {
  const { world, store, wire, options } = setUp()
  for (let key = 0; key < 1001; key++) await acquireLock({ ...options, key })
  wire.cut()
  await world.run(releaseAll(store))
  wire.heal()
  expect(await world.run(releaseAll(store))).toEqual({ released: 1000, failed: [] })
})

test('L10 a try from a listener of the signal waits for the release that has aborted it', async () => {
  const { world, wire, options } = setUp()
  const lock = await acquireLock(options)
  wire.inject('drop-request', 'lock.release', 1)
  const next = new Promise((resolve) => lock.signal.addEventListener('abort', () => resolve(tryAcquireLock(options))))
  void lock.release()
  expect(await world.run(next)).toMatchObject({ fence: 2 })
})

test('L21 releaseAll from a listener waits for a release that finds the time over', async () => {
  const { world, client, store, wire, options } = setUp()
  const lock = await acquireLock({ ...options, timeoutMs: 1000 })
  const all = new Promise((resolve) => lock.signal.addEventListener('abort', () => resolve(releaseAll(store))))
  wire.inject('drop-request', 'lock.release', 1)
  await client.suspend(2000)
  void lock.release()
  expect(await world.run(all)).toEqual({ released: 1, failed: [] })
})

test('L10 a repeated release that finds the next holder raises no alarm', async () => {
  const { world, memory, store, options } = setUp()
  const onEvent = vi.fn()
  const lock = await acquireLock({ ...options, onEvent })
  await world.advance(15_000)
  vi.spyOn(store, 'execute').mockRejectedValueOnce(new AlonceError('STORE_UNAVAILABLE', 'Refused.', { maybeApplied: false }))
  await lock.release()
  await world.advance(50_000)
  await acquireLock({ ...options, store: memory })
  await world.run(releaseAll(store))
  expect(onEvent.mock.calls.map(([{ event }]) => event)).toEqual(['acquired', 'release-failed'])
})

test('L10 no write follows a repeated release that hangs: it would use up the invocation', async () => {
  const { world, client, store, wire, options } = setUp()
  await world.run(withLock(options, () => wire.cut()))
  wire.heal()
  const execute = store.execute.bind(store)
  const spy = vi.spyOn(store, 'execute').mockImplementationOnce(execute)
  spy.mockImplementationOnce((...sent) => sleep(client.timer, 3000).then(() => execute(...sent)))
  expect(await world.run(tryAcquireLock(options))).toBeUndefined()
  expect(spy.mock.calls.map(([{ type }]) => type)).toEqual(['lock.acquire', 'lock.release'])
})

test('after its lease, the next release lets go of a failed one, and of what its listener holds', async () => {
  const { world, wire, options } = setUp()
  class Request {
    readonly onEvent = () => void this
  }
  await world.run(withLock({ ...options, onEvent: new Request().onEvent }, () => wire.cut()))
  wire.heal()
  await world.advance(61_000)
  await world.run(withLock({ ...options, key: 'other' }, () => undefined))
  expect(queryObjects(Request, { format: 'count' })).toBe(0)
})

test('L18 a permit that a crowd has kept from its release is left to its lease', async () => {
  const { world, store, options } = setUp()
  const permit = { ...options, limit: 2 }
  const lock = await acquireLock({ ...permit, weight: 2 })
  vi.spyOn(store, 'execute').mockRejectedValueOnce(new AlonceError('STORE_UNAVAILABLE', 'Busy.', { key: lockKey('k') }))
  await lock.release()
  expect(await world.run(tryAcquireLock(permit))).toBeUndefined()
})
