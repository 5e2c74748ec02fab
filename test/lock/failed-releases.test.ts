import { describe, expect, test } from 'vitest'
import { acquireLock, releaseAll, tryAcquireLock, withLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { faultyStore } from '../../lib/testing/faulty-store.ts'
import { World } from '../support/world.ts'

function setUp() {
  const world = new World()
  const memory = memoryStore({ runtime: world.client() })
  const store = faultyStore(memory, { runtime: world.client() })
  const options = { store, key: 'k', leaseMs: 60_000, onEvent: () => undefined }
  return { world, memory, store, wire: store.wire, options }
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
