import { describe, expect, test, vi } from 'vitest'
import { AlonceError } from '../../lib/errors.ts'
import { type AlonceEvent, acquireLock, currentLock, jsonCodec, makeLocked, withIdempotency, withLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import { sleep } from '../../lib/runtime.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { faultyStore } from '../../lib/testing/faulty-store.ts'
import { World } from '../support/world.ts'

function setUp() {
  const world = new World()
  const memory = memoryStore({ runtime: world.client() })
  const store = faultyStore(memory, { runtime: world.client() })
  const events: AlonceEvent[] = []
  return { world, memory, store, wire: store.wire, events, onEvent: (event: AlonceEvent) => events.push(event) }
}

test.each(['a lock', 'an operation'])(
  'a Response does not take back the end of %s whose signal nobody has read yet',
  async (kind) => {
    const { world, memory: store, onEvent } = setUp()
    const options = { store, key: 'k', timeoutMs: 1000, onEvent }
    const late = vi.fn((_: { readonly signal: AbortSignal }) =>
      sleep(store.runtime.timer, 2000).then(() => new Response('error')),
    )
    await world.run(kind === 'a lock' ? withLock(options, late) : withIdempotency({ ...options, operation: 'pay' }, late))
    expect(late.mock.lastCall?.[0].signal.reason).toMatchObject({ reason: 'deadline' })
  },
)

describe('withLock', () => {
  test('V1 a method that is given as the key without its object fails, and names no other lock', async () => {
    const account = {
      id: 7,
      lockKey() {
        return `account:${this.id}`
      },
    }
    const options = { store: setUp().store, key: account.lockKey }
    await expect(withLock(options, () => 'held')).rejects.toThrow('without this')
    await expect(acquireLock(options)).rejects.toThrow('without this')
  })

  test('a call that was called off during an outage does not run unprotected', async () => {
    const { world, store, wire, onEvent } = setUp()
    const off = new AbortController()
    wire.cut()
    const call = withLock({ store, key: 'k', onEvent, signal: off.signal, onStoreUnavailable: 'run-unprotected' }, () => 'ran')
    off.abort(new Error('shutting down'))
    await expect(world.run(call)).rejects.toThrow('shutting down')
  })

  test('holds while the routine runs, returns its result, and costs two requests', async () => {
    const { memory, store, wire, events, onEvent } = setUp()
    const result = await withLock({ store, key: 'k', onEvent }, async (lock) => {
      expect(await memory.read(lockKey('k'))).toMatchObject({ holder: { owner: lock.owner } })
      return { fence: lock.fence }
    })
    expect(result).toEqual({ fence: 1 })
    expect(await memory.read(lockKey('k'))).toMatchObject({ holder: undefined })
    expect(wire.sent).toEqual(['lock.acquire', 'lock.release'])
    expect(events.map((event) => event.event)).toEqual(['acquired', 'released'])
  })

  test('a routine that returns nothing gives undefined', async () => {
    const { store } = setUp()
    expect(await withLock({ store, key: 'k' }, () => undefined)).toBeUndefined()
  })

  test('onHeld: skip gives undefined after the wait, and does not run', async () => {
    const { world, memory, store, events, onEvent } = setUp()
    await acquireLock({ store: memory, key: 'nightly', label: 'host-a' })
    const fn = vi.fn(() => 1)
    const startedAt = world.now
    expect(await world.run(withLock({ store, key: 'nightly', onHeld: 'skip', waitMs: 300, onEvent }, fn))).toBeUndefined()
    expect(fn).not.toHaveBeenCalled()
    expect(world.now - startedAt).toBe(300)
    expect(events.at(-1)).toMatchObject({ event: 'skipped', holder: 'host-a', fence: 1 })
  })

  test('onHeld: skip does not wait unless it is told to: a short job of two replicas runs once', async () => {
    const { world, store, onEvent } = setUp()
    const job = () =>
      withLock({ store, key: 'nightly', onHeld: 'skip', onEvent }, () => sleep(store.runtime.timer, 1000).then(() => 'ran'))
    expect(await world.run(Promise.all([job(), job()]))).toEqual(['ran', undefined])
  })

  test.each([
    ['a batch from an EventBridge pipe, which is never skipped,', [{ eventSource: 'aws:sqs' }], false],
    ['a batch, which is never skipped,', { Records: [{ eventSource: 'aws:sqs' }] }, false],
    ['a batch of Kafka', { eventSource: 'aws:kafka', records: {} }, false],
    ['a batch of DocumentDB', { eventSource: 'aws:docdb', events: [] }, false],
    ['a batch with a source of its own', { eventSource: 'mine', Records: [{ eventSource: 'aws:sqs' }] }, false],
    ['one record of a batch', { eventSource: 'aws:sqs' }, false],
    ['a fair lock', {}, true],
  ])('onHeld: with skip, %s still waits', async (_, event, fair) => {
    const { world, store, onEvent } = setUp()
    const work = (_event: object) => sleep(store.runtime.timer, 1000).then(() => 'ran')
    const job = makeLocked(work, { store, key: 'k', onHeld: 'skip', fair, onEvent })
    expect(await world.run(Promise.all([job(event), job(event)]))).toEqual(['ran', 'ran'])
  })

  test('onHeld: nor is a batch skipped that comes behind a bound argument', async () => {
    const { world, store, onEvent } = setUp()
    const work = (_clients: object, _event: object) => sleep(store.runtime.timer, 1000).then(() => 'ran')
    const job = makeLocked(work, { store, key: 'k', onHeld: 'skip', onEvent }).bind(
      null,
      {},
      { Records: [{ eventSource: 'aws:sqs' }] },
    )
    expect(await world.run(Promise.all([job(), job()]))).toEqual(['ran', 'ran'])
  })

  test('remainingMs() ends with timeoutMs, and is whole, as AbortSignal.timeout needs it', async () => {
    const { world, store } = setUp()
    const leftMs = withLock({ store, key: 'k', timeoutMs: 1000 }, (lock) => world.advance(0.5).then(lock.remainingMs))
    expect(await leftMs).toBe(999)
  })

  test('a holder that ran past timeoutMs and was taken over says so', async () => {
    const { world, store, memory, events, onEvent } = setUp()
    await withLock({ store, key: 'k', timeoutMs: 1000, leaseMs: 2000, onEvent }, async () => {
      await world.advance(5000)
      await acquireLock({ store: memory, key: 'k' })
    })
    expect(events.map(({ event }) => event)).toEqual(['acquired', 'renewed', 'lost'])
  })

  test('a lock is no value to be stored', async () => {
    const { store } = setUp()
    await withLock({ store, key: 'k' }, (lock) => expect(() => jsonCodec.encode(lock)).toThrow('is {} as JSON'))
  })

  test('renew() counts from now, also while an older renewal is under way', async () => {
    const { world, memory } = setUp()
    const execute = memory.execute.bind(memory)
    memory.execute = (command, options) => execute(command, options).finally(() => sleep(memory.runtime.timer, 900))
    const lock = await world.run(acquireLock({ store: memory, key: 'k', leaseMs: 9000 }))
    void lock.renew()
    await world.advance(800)
    const askedAtMs = world.now
    await world.run(lock.renew())
    expect(await memory.read(lockKey('k'))).toMatchObject({
      holder: { expiresAtMs: expect.toSatisfy((ms) => ms >= askedAtMs + 9000) },
    })
  })

  test('onHeld: reject throws LOCK_HELD, and does not run', async () => {
    const { memory, store } = setUp()
    await acquireLock({ store: memory, key: 'k' })
    const fn = vi.fn()
    await expect(withLock({ store, key: 'k', waitMs: 0 }, fn)).rejects.toMatchObject({ code: 'LOCK_HELD' })
    expect(fn).not.toHaveBeenCalled()
  })

  test("a lost lock does not take the routine's result away", async () => {
    const { memory, store, events, onEvent } = setUp()
    const result = await withLock({ store, key: 'k', onEvent }, async (lock) => {
      await memory.execute({ type: 'lock.break', key: lockKey('k'), owner: 'operator', fence: lock.fence })
      await memory.execute({ type: 'lock.acquire', key: lockKey('k'), owner: 'other', leaseMs: 1000 })
      return 'done'
    })
    expect(result).toBe('done')
    expect(events.at(-1)).toMatchObject({ event: 'lost', reason: 'lost' })
  })
})

describe('when the store can not be reached', () => {
  test('reject throws STORE_UNAVAILABLE, and does not run', async () => {
    const { world, store, wire } = setUp()
    wire.cut()
    const fn = vi.fn()
    await expect(world.run(withLock({ store, key: 'k' }, fn))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    expect(fn).not.toHaveBeenCalled()
  })

  test('run-unprotected runs without a lock, and says so', async () => {
    const { world, store, wire, events, onEvent } = setUp()
    wire.cut('throttle')
    const run = withLock({ store, key: 'k', onStoreUnavailable: 'run-unprotected', onEvent }, (lock) => ({ lock }))
    expect(await world.run(run)).toEqual({ lock: undefined })
    expect(events).toEqual([expect.objectContaining({ event: 'run-unprotected', code: 'STORE_UNAVAILABLE' })])
  })

  test('run-unprotected without a listener warns with one line of JSON', async () => {
    const { world, store, wire } = setUp()
    wire.cut('throttle')
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => undefined)
    await world.run(withLock({ store, key: 'k', onStoreUnavailable: 'run-unprotected' }, () => 1))
    expect(warn.mock.calls.map(([line]) => JSON.parse(String(line)).alonce)).toEqual(['run-unprotected'])
    warn.mockRestore()
  })

  test.each(['STORE_NOT_FOUND', 'STORE_DENIED', 'STORE_SCHEMA', 'RECORD_UNREADABLE'] as const)(
    'run-unprotected is not for %s: a mistake in the set-up is no outage',
    async (code) => {
      const { store } = setUp()
      const wrong = { ...store, execute: () => Promise.reject(new AlonceError(code, 'as configured')) }
      const fn = vi.fn()
      const run = withLock({ store: wrong, key: 'k', onStoreUnavailable: 'run-unprotected' }, fn)
      await expect(run).rejects.toMatchObject({ code })
      expect(fn).not.toHaveBeenCalled()
    },
  )

  test("run-unprotected does not run twice when the routine itself throws the store's error", async () => {
    const { store } = setUp()
    const fn = vi.fn(() => Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'of another store')))
    const run = withLock({ store, key: 'k', onStoreUnavailable: 'run-unprotected' }, fn)
    await expect(run).rejects.toMatchObject({ message: 'of another store' })
    expect(fn).toHaveBeenCalledTimes(1)
  })
})

describe('currentLock', () => {
  test('is the innermost lock, across awaits, and is gone afterwards', async () => {
    const { store } = setUp()
    await withLock({ store, key: 'outer' }, async (outer) => {
      expect(currentLock()).toBe(outer)
      await withLock({ store, key: 'inner' }, async (inner) => {
        await Promise.resolve()
        expect(currentLock()).toBe(inner)
      })
      expect(currentLock()).toBe(outer)
    })
    expect(() => currentLock()).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID' }))
  })

  test('of two runs at once are apart', async () => {
    const { store } = setUp()
    const seen = ['a', 'b'].map((key) =>
      withLock({ store, key }, async () => {
        await new Promise(setImmediate)
        return currentLock().name
      }),
    )
    expect(await Promise.all(seen)).toEqual(['a', 'b'])
  })

  test('of an unprotected run is none, never the outer one', async () => {
    const { world, memory, store, wire } = setUp()
    wire.cut('throttle')
    const run = withLock({ store: memory, key: 'outer' }, () =>
      withLock({ store, key: 'inner', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined }, () => currentLock()),
    )
    await expect(world.run(run)).rejects.toThrow(/runs unprotected/)
  })
})

describe('makeLocked', () => {
  test('keeps arguments, result, this and name; the key sees the arguments', async () => {
    const { store } = setUp()
    const account = {
      id: 7,
      settle: makeLocked(
        function settle(this: { id: number }, prefix: string, amount: number) {
          return `${prefix} ${this.id} ${amount} under ${currentLock().name}`
        },
        { store, key: (prefix) => ['account', prefix] },
      ),
    }
    expect(await account.settle('A', 3)).toBe('A 7 3 under account/A')
    expect(account.settle.name).toBe('settle')
  })

  test.each([
    [0, () => 1],
    [1, (_a: unknown) => 1],
    [2, (_a: unknown, _b: unknown) => 1],
    [2, async (_a: unknown, _b: unknown, _c: unknown) => 1],
  ])('shows %i parameters, so that Lambda takes no handler for one that calls back', (length, fn) => {
    expect(makeLocked(fn as () => number, { store: memoryStore(), key: 'k' })).toHaveLength(length)
  })

  test("recognises Lambda's context among the arguments", async () => {
    const { world, store, wire } = setUp()
    const endsAt = world.now + 10_000
    const context = { getRemainingTimeInMillis: () => endsAt - world.now, awsRequestId: 'r-1', functionName: 'f' }
    const handler = makeLocked(
      async (_event: { readonly id: string }, _context: typeof context) => {
        await world.advance(5000)
        return currentLock().remainingMs()
      },
      { store, key: (event, { functionName }) => [functionName, event.id] },
    )
    expect(await handler({ id: 'x' }, context)).toBe(4500)
    expect(wire.sent).toEqual(['lock.acquire', 'lock.release'])
  })

  test('two calls of one key run after one another, of two keys together', async () => {
    const { world, store } = setUp()
    const steps: string[] = []
    const work = makeLocked(
      async (_key: string, step: string) => {
        steps.push(`${step} in`)
        await world.track(new Promise(setImmediate))
        steps.push(`${step} out`)
      },
      { store, key: (key) => key },
    )
    await world.run(Promise.all([work('a', '1'), work('a', '2')]))
    expect(steps).toEqual(['1 in', '1 out', '2 in', '2 out'])
    steps.length = 0
    await world.run(Promise.all([work('a', '1'), work('b', '2')]))
    expect(steps).toEqual(['1 in', '2 in', '1 out', '2 out'])
  })

  test('changing the event while waiting for the lock changes nothing', async () => {
    const { world, memory, store } = setUp()
    const other = await acquireLock({ store: memory, key: 'a' })
    const event = { id: 'a' }
    const call = makeLocked(async (_event: { id: string }) => currentLock().name, { store, key: ({ id }) => id })(event)
    event.id = 'b'
    await other.release()
    expect(await world.run(call)).toBe('a')
  })

  test.each(['key', 'keys'])('a rejected promise as %s is refused, and its rejection ends no process', async (option) => {
    const unhandled = vi.fn()
    process.on('unhandledRejection', unhandled)
    try {
      // What an untyped library returns is `any`.
      const part = (): never => Promise.reject(new Error('nobody waits')) as never
      const locked = makeLocked(() => 1, { store: memoryStore(), [option]: part } as never)
      await expect(locked()).rejects.toMatchObject({ code: 'KEY_INVALID' })
      await new Promise(setImmediate)
      expect(unhandled).not.toHaveBeenCalled()
    } finally {
      process.off('unhandledRejection', unhandled)
    }
  })

  test('an error of the key function comes out of the call', async () => {
    const { store, wire } = setUp()
    const boom = new Error('no key')
    const locked = makeLocked(() => 1, {
      store,
      key: () => {
        throw boom
      },
    })
    await expect(locked()).rejects.toBe(boom)
    expect(wire.sent).toEqual([])
  })
})
