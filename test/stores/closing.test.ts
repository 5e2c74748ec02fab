import { AsyncLocalStorage } from 'node:async_hooks'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, onTestFinished, test } from 'vitest'
import { AlonceError, type Store, withIdempotency, withLock } from '../../lib/index.ts'
import { sleep } from '../../lib/runtime.ts'
import { startRaftNode } from '../../lib/server/index.ts'
import { closerOf } from '../../lib/stores/closing.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { sqliteStore } from '../../lib/stores/sqlite.ts'
import { openStore } from '../../lib/stores/url.ts'
import { faultyStore } from '../../lib/testing/faulty-store.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'
import { World } from '../support/world.ts'

type Open = (folder: string) => Promise<readonly [Store, () => unknown]>

const closable = <S extends Store & { close(): unknown }>(store: S) => [store, () => store.close()] as const

const WAYS: readonly { name: string; missing?: unknown; open: Open }[] = [
  { name: 'sqliteStore', open: async (folder) => closable(sqliteStore({ path: join(folder, 'a.db') })) },
  { name: 'sqlite:', open: async (folder) => closable(await openStore(`sqlite:${join(folder, 'a.db')}`)) },
  {
    name: 'redis:',
    missing: serverMissing('redis'),
    open: async (folder) => closable(await openStore(`${serverUrl('redis')}?prefix=${folder.slice(-6)}:`)),
  },
  {
    name: 'an embedded server',
    open: async (folder) => {
      const node = await startRaftNode({ data: folder, listen: '127.0.0.1:0', worker: false })
      return [node.store, node.stop]
    },
  },
]

for (const { name, missing, open } of WAYS)
  describe.skipIf(missing)(name, () => {
    test.each(['runs', 'has only asked to begin', 'is past its timeoutMs'])(
      'I11 a payment that %s when the store is closed is replayed later',
      async (state) => {
        const folder = mkdtempSync(join(tmpdir(), 'alonce-closing-'))
        onTestFinished(() => rmSync(folder, { recursive: true }))
        const [store, close] = await open(folder)
        const [started, answered] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()]
        const timeoutMs = state === 'is past its timeoutMs' ? 300 : undefined
        const paid = withIdempotency({ store, operation: 'pay', key: 1, timeoutMs, onEvent: () => undefined }, ({ signal }) => {
          if (timeoutMs) signal.addEventListener('abort', () => started.resolve())
          else started.resolve()
          return answered.promise
        })
        if (state !== 'has only asked to begin') await started.promise
        const closed = close()
        await Promise.race([started.promise, paid])
        await setImmediate()
        answered.resolve('first')
        await Promise.all([paid, closed])

        const [again, closeAgain] = await open(folder)
        onTestFinished(async () => void (await closeAgain()))
        expect(await withIdempotency({ store: again, operation: 'pay', key: 1 }, () => 'second')).toBe('first')
      },
    )
  })

describe('close', () => {
  async function stage() {
    const world = new World()
    const store = await openStore('memory:', { runtime: world.client() })
    const pay = (key: string, ms: number) =>
      withIdempotency({ store, operation: 'pay', key }, () => sleep(store.runtime.timer, ms))
    const secondsToClose = async (): Promise<number> => {
      const startMs = world.now
      await world.run(store.close())
      return Math.round((world.now - startMs) / 1000)
    }
    return { world, store, pay, secondsToClose }
  }

  test('I11 refuses new operations meanwhile and afterwards, even with run-unprotected', async () => {
    const { store, pay, secondsToClose } = await stage()
    const options = { store, operation: 'pay', key: 'second', onStoreUnavailable: 'run-unprotected' } as const
    const next = () => withIdempotency(options, () => 'ran').catch(({ code }) => code)
    void pay('first', 5000)
    const meanwhile = sleep(store.runtime.timer, 4000).then(next)
    expect(await secondsToClose()).toBe(5)
    expect([await meanwhile, await next()]).toEqual(['STORE_UNAVAILABLE', 'STORE_UNAVAILABLE'])
  })

  test('I11 lets a running operation begin others', async () => {
    const { store, pay, secondsToClose } = await stage()
    const outer = withIdempotency({ store, operation: 'order', key: 1 }, async () => {
      await sleep(store.runtime.timer, 4000)
      await pay('inner', 5000)
      return 'done'
    })
    expect(await secondsToClose()).toBe(9)
    expect(await outer).toBe('done')
  })

  test('I11 lets a running operation begin others through a queue, which starts them where the last job has ended', async () => {
    const { store, pay, secondsToClose } = await stage()
    let queue = (job: () => Promise<unknown>) => job()
    await withIdempotency({ store, operation: 'order', key: 1 }, () => {
      queue = AsyncLocalStorage.bind(queue)
    })
    const outer = withIdempotency({ store, operation: 'order', key: 2 }, async () => {
      await sleep(store.runtime.timer, 4000)
      await queue(() => pay('inner', 5000))
    }).catch(() => undefined)
    expect(await secondsToClose()).toBe(9)
    await outer
  })

  test('I11 admits what an ended operation has queued only while one from before runs: a shutdown has little time', async () => {
    const { store, pay, secondsToClose } = await stage()
    const worker = async (name: string, firstMs: number): Promise<void> => {
      for (let job = 0; job < 100; job++) await pay(`${name} ${job}`, job === 0 ? firstMs : 2000)
    }
    await withIdempotency({ store, operation: 'webhook', key: 1 }, () => {
      for (const firstMs of [1000, 2000]) worker(String(firstMs), firstMs).catch(String)
    })
    expect(await secondsToClose()).toBe(3)
  })

  test('I11 admits what a running inner operation has queued, though the one from before has failed', async () => {
    const { store, pay, secondsToClose } = await stage()
    const { timer } = store.runtime
    let ended = AsyncLocalStorage.snapshot()
    await withIdempotency({ store, operation: 'earlier', key: 1 }, () => {
      ended = AsyncLocalStorage.snapshot()
    })
    let item: Promise<unknown> | undefined
    withIdempotency({ store, operation: 'order', key: 1 }, async () => {
      await sleep(timer, 1000)
      item = withIdempotency({ store, operation: 'item', key: 1 }, async () => {
        await sleep(timer, 2000)
        await ended(() => pay('booking', 1000))
        return 'booked'
      }).catch(({ code }) => code)
      await sleep(timer, 1000)
      throw new Error('declined')
    }).catch(String)
    await secondsToClose()
    expect(await item).toBe('booked')
  })

  test('I11 waits for the result of a function that has returned in its last seconds, during an outage', async () => {
    const { world, store, pay, secondsToClose } = await stage()
    const [execute, backAtMs] = [store.execute.bind(store), world.now + 75_000]
    store.execute = (command, options) =>
      command.type === 'once.complete' && world.now < backAtMs
        ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'away'))
        : execute(command, options)
    void pay('slow', 57_000)
    expect(await secondsToClose()).toBeGreaterThanOrEqual(75)
  })

  test.each([false, true])(
    'I11 lets a long job begin no more steps once they can’t be stored; within a step: %s',
    async (isWithin) => {
      const world = new World()
      const runtime = world.client()
      const store = sqliteStore({ path: ':memory:', runtime })
      let taken = 0
      withIdempotency({ store, operation: 'payroll', key: 1, onEvent: () => undefined }, async (operation) => {
        const payAll = async (): Promise<void> => {
          for (let step = 0; step < 30; step++)
            await operation.checkpoint(`salary ${step}`, () => {
              taken++
              return sleep(runtime.timer, 7000)
            })
        }
        await (isWithin ? operation.checkpoint('all', payAll) : payAll())
      }).catch(String)
      await world.run(store.close())
      const takenAtClose = taken
      await world.advance(120_000)
      expect([takenAtClose, taken]).toEqual([9, 9])
    },
  )

  test('I11 refuses the calls of a burst that have stood in line for long, and writes nothing for them', async () => {
    const world = new World()
    const runtime = world.client()
    const database = new MemoryRows(() => world.now)
    const store = rowStore(
      {
        name: 'far',
        load: (key) => sleep(runtime.timer, 800).then(() => database.load(key)),
        swap: (...swap) => sleep(runtime.timer, 800).then(() => database.swap(...swap)),
      },
      { runtime },
    )
    const options = { store, operation: 'pay', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
    const close = closerOf(store, () => undefined)
    let ran = 0
    for (let key = 0; key < 1000; key++) withIdempotency({ ...options, key }, () => ran++).catch(String)
    await world.run(close())
    expect(ran).toBeLessThan(800)
    expect((await database.list({ prefix: '', from: undefined, most: 1000 })).rows).toHaveLength(ran)
  })

  test('L1 a lock does not take a closed store for an outage', async () => {
    const { store, secondsToClose } = await stage()
    await secondsToClose()
    store.execute = () => Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'The pool has ended', { maybeApplied: false }))
    const locked = withLock({ store, key: 'a', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined }, () => 'ran')
    await expect(locked).rejects.toThrow(/closed/)
  })

  test('I11 replays the result that a call was waiting for', async () => {
    const { world, store, secondsToClose } = await stage()
    const options = { store, operation: 'pay', key: 1, waitMs: 90_000 }
    void withIdempotency(options, () => sleep(store.runtime.timer, 5000).then(() => 'first'))
    await world.advance(100)
    const waiter = withIdempotency(options, () => 'second').catch(({ code }) => code)
    await secondsToClose()
    expect(await waiter).toBe('first')
  })

  test('does not wait for a step of an operation that has completed', async () => {
    const { world, store, secondsToClose } = await stage()
    const { timer } = store.runtime
    await world.run(
      withIdempotency({ store, operation: 'pay', key: 1 }, (operation) =>
        Promise.race([operation.checkpoint('quote', () => sleep(timer, 3_600_000)), sleep(timer, 1000)]),
      ),
    )
    expect(await secondsToClose()).toBe(0)
  })

  test('I11 waits for the last payment of a long job, and lets it begin no more after a minute', async () => {
    const { store, pay, secondsToClose } = await stage()
    let paid = 0
    const job = withIdempotency({ store, operation: 'payroll', key: 1 }, async () => {
      for (; paid < 100; paid++) await pay(`salary ${paid}`, 7000)
    }).catch(({ code }) => code)
    expect(await secondsToClose()).toBe(63)
    expect([await job, paid]).toEqual(['STORE_UNAVAILABLE', 9])
  })

  test('I11 starts no function whose call was only waiting, and tells of the refusal', async () => {
    const { world, store, secondsToClose } = await stage()
    const told: string[] = []
    const options = { store, operation: 'pay', key: 1, waitMs: 90_000 }
    withIdempotency(options, () => sleep(store.runtime.timer, 5000).then(() => Promise.reject(new Error('away')))).catch(String)
    await world.advance(100)
    const waiter = withIdempotency({ ...options, onEvent: ({ event }) => void told.push(event) }, () => 'ran').catch(
      ({ code }) => code,
    )
    await world.advance(100)
    await secondsToClose()
    expect([await waiter, told]).toEqual(['STORE_UNAVAILABLE', ['waited', 'rejected']])
  })

  test('I11 waits for a step that its function has left behind', async () => {
    const { store, secondsToClose } = await stage()
    const { timer } = store.runtime
    withIdempotency({ store, operation: 'pay', key: 1, timeoutMs: 1000, onEvent: () => undefined }, (operation) =>
      Promise.all([operation.checkpoint('charge', () => sleep(timer, 8000)), Promise.reject(new Error('away'))]),
    ).catch(String)
    expect(await secondsToClose()).toBe(8)
  })

  test('I11 waits for a late result behind a wrapper', async () => {
    const { world, store, secondsToClose } = await stage()
    const backAtMs = world.now + 15_000
    const execute: Store['execute'] = (command, options) =>
      command.type === 'once.complete' && world.now < backAtMs
        ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'away'))
        : store.execute(command, options)
    const wrapper: Store = { ...faultyStore(store), execute }
    await world.run(withIdempotency({ store: wrapper, operation: 'pay', key: 1, onEvent: () => undefined }, () => 'first'))
    expect(await secondsToClose()).toBeGreaterThanOrEqual(5)
  })

  test('a late result keeps no later call admitted: each would stay in memory', async () => {
    const { world, store } = await stage()
    let admitted = 0
    const execute: Store['execute'] = (command, options) =>
      command.type === 'once.complete' && command.key.includes('late')
        ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'away'))
        : store.execute(command, options)
    const admit = () => {
      admitted++
      return () => void admitted--
    }
    const options = { store: { ...faultyStore(store), execute, admit }, onEvent: () => undefined }
    await world.run(withIdempotency({ ...options, operation: 'late', key: 1 }, () => 1))
    for (const key of [1, 1, 2]) await world.run(withIdempotency({ ...options, operation: 'pay', key }, () => 1))
    expect(admitted).toBe(1)
  })

  test('waits a minute for a function that does not end', async () => {
    const { pay, secondsToClose } = await stage()
    void pay('hangs', 3_600_000)
    expect(await secondsToClose()).toBe(60)
  })

  test('does not wait for calls that were replayed, refused or have failed', async () => {
    const { world, store, pay, secondsToClose } = await stage()
    await world.run(Promise.allSettled([pay('twice', 10), pay('twice', 10)]))
    await world.run(pay('twice', 10))
    const declined = withIdempotency({ store, operation: 'pay', key: 'declined' }, () => Promise.reject(new Error('declined')))
    await expect(world.run(declined)).rejects.toThrow('declined')
    expect(await secondsToClose()).toBe(0)
  })
})
