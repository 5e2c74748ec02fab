import { describe, expect, test } from 'vitest'
import { acquireLock, currentLock, makeLocked, tryAcquireLock, withLock } from '../../../lib/index.ts'
import { lockKey } from '../../../lib/records/key.ts'
import { sleep } from '../../../lib/runtime.ts'
import { backends } from '../../support/backends.ts'
import { distant } from './distant.ts'
import { errorOf, LEASE_MS, setUp } from './setting.ts'

describe.each(backends)('several locks at once, on $name', (backend) => {
  test('L16 two locks taken in opposite order by two clients: no deadlock', async () => {
    const { world, process } = await setUp(backend)
    const [a, b] = [process(), process()]
    let holders = 0
    let rounds = 0
    const transfer = async (one: typeof a, keys: readonly string[]): Promise<void> => {
      for (let round = 0; round < 5; round++) {
        await withLock({ store: distant(one.store, 5), keys, leaseMs: LEASE_MS, waitMs: 60_000 }, async () => {
          expect(++holders).toBe(1)
          await sleep(one.client.timer, 50)
          holders--
          rounds++
        })
      }
    }
    await world.run(Promise.all([transfer(a, ['x', 'y']), transfer(b, ['y', 'x'])]), 60_000)
    expect(rounds).toBe(10)
  })

  test('L16 all or none: what was taken is given back when one can not be had, and others are not kept waiting', async () => {
    const { world, process, record } = await setUp(backend)
    const [a, b] = [process(), process()]
    const held = await world.run(acquireLock({ store: b.store, key: 'y', leaseMs: LEASE_MS }))
    const refused = await world.run(
      errorOf(acquireLock({ store: a.store, keys: ['z', 'x', 'y'], leaseMs: LEASE_MS, waitMs: 500 })),
    )
    expect(refused).toMatchObject({ code: 'LOCK_HELD', key: 'y' })
    for (const key of ['x', 'z']) expect((await record(key))?.holder).toBeUndefined()
    expect(await world.run(tryAcquireLock({ store: a.store, keys: ['x', 'y'] }))).toBeUndefined()
    expect((await record('x'))?.holder).toBeUndefined()
    await world.run(held.release())
  })

  test('L16 all or none: an outage in the middle gives back what was taken', async () => {
    const { world, process, record } = await setUp(backend)
    const a = process()
    a.wire.hold('lock.acquire').letGo() // the first one passes
    a.wire.inject('throttle', 'lock.acquire', 99)
    expect(await world.run(errorOf(acquireLock({ store: a.store, keys: ['x', 'y'], leaseMs: LEASE_MS })))).toMatchObject({
      code: 'STORE_UNAVAILABLE',
    })
    expect((await record('x'))?.tombstone).toBeDefined()
    expect((await record('x'))?.holder).toBeUndefined()
  })

  test('one handle for all: a fence for each, and a signal that aborts when any is lost', async () => {
    const { world, shared, process } = await setUp(backend)
    const a = process()
    const lock = await world.run(acquireLock({ store: a.store, keys: [['account', 7], 'x', ['account', 7]], leaseMs: LEASE_MS }))
    expect(lock.name).toBe('account/=7, x')
    expect(Object.keys(lock.fences)).toEqual(['account/=7', 'x'])
    expect(lock.locks.map((one) => one.fence)).toEqual(Object.values(lock.fences))
    for (const use of [() => lock.fence, () => lock.owner, () => lock.guard(), () => lock.fenced({} as never)]) {
      expect(use).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', option: 'keys' }))
    }
    expect(lock.remainingMs()).toBeGreaterThan(LEASE_MS / 2)
    await world.run(lock.renew())
    await shared.remove(lockKey('x'))
    await world.advance(LEASE_MS / 2)
    expect(lock.signal.reason).toMatchObject({ code: 'LEASE_LOST', reason: 'lost', key: 'x' })
    expect(() => lock.assertHeld()).toThrow(expect.objectContaining({ key: 'x' }))
    expect(lock.remainingMs()).toBe(0)
    await world.run(lock.release())
    expect(lock.locks.every((one) => one.signal.aborted)).toBe(true)
  })

  test('each lock is released, whatever happens to another', async () => {
    const { world, process, record } = await setUp(backend)
    const a = process()
    const lock = await world.run(acquireLock({ store: a.store, keys: ['x', 'y'], leaseMs: LEASE_MS }))
    // The last one taken is released first.
    const stuck = a.wire.hold('lock.release')
    const released = lock.release()
    await stuck.arrived
    await world.settle()
    expect((await record('x'))?.holder).toBeUndefined()
    stuck.letGo()
    await world.run(released)
    expect((await record('y'))?.holder).toBeUndefined()
  })

  test('the store can’t be reached when the work is over: ten locks take no longer than one', async () => {
    const { world, process } = await setUp(backend)
    const a = process()
    const keys = Array.from({ length: 10 }, (_, index) => `account-${index}`)
    let overAtMs = 0
    const transfer = withLock({ store: a.store, keys, onEvent: () => undefined }, () => {
      a.wire.cut('drop-request')
      overAtMs = world.now
    })
    await world.run(transfer)
    expect(world.now - overAtMs).toBeLessThan(6000)
  })

  test('makeLocked takes keys of the arguments', async () => {
    const { world, process } = await setUp(backend)
    const { store } = process()
    const transfer = makeLocked(async (_from: string, _to: string) => Object.keys(currentLock().fences), {
      store,
      keys: (from, to) => [
        ['account', from],
        ['account', to],
      ],
    })
    expect(await world.run(transfer('b', 'a'))).toEqual(['account/b', 'account/a'])
    expect(await world.run(transfer('a', 'a'))).toEqual(['account/a'])
  })
})

describe.each(backends)('a lock that the code holds already, on $name', (backend) => {
  test('L28 code that asks for it hears so at once, by name, whatever the mode', async () => {
    const { world, process } = await setUp(backend)
    const { store } = process()
    const options = { store, key: 'k', leaseMs: LEASE_MS, waitMs: 60_000 } as const
    const since = world.now
    for (const again of [
      () => withLock(options, () => 'twice'),
      () => withLock({ store, keys: ['x', 'k'], leaseMs: LEASE_MS }, () => 'twice'),
      () => makeLocked(() => 'twice', options)(),
      () => makeLocked(() => 'twice', { ...options, onHeld: 'skip' })(),
      async () => (await acquireLock(options)).name,
    ]) {
      const refused = await world.run(errorOf(withLock(options, again)))
      expect(refused).toMatchObject({ code: 'HELD_BY_CALLER', key: 'k', message: expect.stringContaining('"k"') })
    }
    const reader = { ...options, mode: 'shared' } as const
    for (const again of [options, reader]) {
      const refused = await world.run(errorOf(withLock(reader, () => withLock(again, () => 'twice'))))
      expect(refused).toMatchObject({ code: 'HELD_BY_CALLER' })
    }
    expect(world.now - since).toBeLessThan(1000)
  })

  test('L28 it hears so too when it asks through another store object', async () => {
    const { world, process } = await setUp(backend)
    const options = { key: 'k', leaseMs: LEASE_MS, waitMs: 60_000 } as const
    const [store, another] = [process().store, process().store]
    const since = world.now
    for (const other of [{ fair: false }, { fair: true }, { onHeld: 'skip' }] as const) {
      const again = withLock({ store, ...options }, () => withLock({ store: another, ...options, ...other }, () => 'twice'))
      expect(await world.run(errorOf(again))).toMatchObject({ code: 'HELD_BY_CALLER', key: 'k' })
    }
    expect(world.now - since).toBeLessThan(1000)
  })

  test('L28 a try is refused as ever, and after the release the lock is there for all', async () => {
    const { world, process } = await setUp(backend)
    const { store } = process()
    const options = { store, key: 'k', leaseMs: LEASE_MS } as const
    const run = withLock(options, async (lock) => {
      expect(await tryAcquireLock(options)).toBeUndefined()
      await lock.release()
      return withLock(options, () => 'after the release')
    })
    expect(await world.run(run)).toBe('after the release')
  })

  test('L28 other code of the same process waits, and gets it', async () => {
    const { world, process } = await setUp(backend)
    const { store, client } = process()
    const options = { store, key: 'k', leaseMs: LEASE_MS, waitMs: 60_000 } as const
    const both = [1, 2].map((n) => withLock(options, () => sleep(client.timer, 50).then(() => n)))
    expect(await world.run(Promise.all(both))).toEqual([1, 2])
  })
})
