import { randomBytes } from 'node:crypto'
import { acquireLock, type Store, tryAcquireLock, withIdempotency, withLock } from 'alonce'
import { quorumStore } from 'alonce/quorum'
import { type Rows, rowStore, unanswered } from 'alonce/rows'
import { expect, test, vi } from 'vitest'
import type { Command } from '../../lib/records/command.ts'
import { sleep } from '../../lib/runtime.ts'
import { transactionOpen } from '../../lib/stores/rows/rows.ts'
import { outcome } from '../scenarios/idempotency/stage.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

const invoice = randomBytes(150_000).toString('base64')
const options = (store: Store) => ({ store, operation: 'charge', key: 'p1', onEvent: () => undefined })

/** What a duplicate gets, long after the lease. `carry`: the way of each write to the database. */
async function duplicate(world: World, carry: (bytes: number) => unknown, more: object = {}) {
  const rows = new MemoryRows(() => world.now)
  const swap: Rows['swap'] = async (key, version, next) => {
    await carry(next.body.length)
    return rows.swap(key, version, next)
  }
  const runtime = world.client()
  const store = rowStore({ name: 'rows', load: (key) => rows.load(key), swap }, { runtime, requestTimeoutMs: 100 })
  expect(await world.run(withIdempotency({ ...options(store), ...more }, () => invoice))).toBe(invoice)
  if ('context' in more) runtime.freeze()
  await world.advance(120_000)
  return world.run(outcome(withIdempotency(options(rowStore(rows, { runtime: world.client() })), () => 'charged again')))
}

test.each([
  ['', {}],
  [', on Lambda', { context: { getRemainingTimeInMillis: () => 3000 } }],
])('I26 a result that the line is too slow for does not make the function run again%s', async (_, more) => {
  const world = new World()
  const { timer } = world.client()
  const told = await duplicate(world, (bytes) => sleep(timer, bytes / 100), more)
  expect(told).toMatchObject({ error: { code: 'RESULT_TOO_LARGE' } })
})

test('I26 nor does one that the server refuses for its size', async () => {
  const told = await duplicate(new World(), (bytes) => {
    if (bytes > 100_000) throw unanswered('rows', new Error('ERR max request size exceeded'), false)
  })
  expect(told).toMatchObject({ error: { code: 'RESULT_TOO_LARGE' } })
})

test('I26 a large result gets the time that it takes at 4 Mbit/s', async () => {
  const world = new World()
  const { timer } = world.client()
  expect(await duplicate(world, (bytes) => sleep(timer, bytes / 500))).toEqual({ value: invoice })
})

test.each([5000, 30_000])('I40 a large result outlasts an outage of %d ms', async (ms) => {
  const world = new World()
  const untilMs = world.now + ms
  let writes = 0
  const told = await duplicate(world, () => {
    if (++writes > 1 && world.now < untilMs) throw unanswered('rows', new Error('away'), false)
  })
  expect(told).toEqual({ value: invoice })
})

test('I40 a completion that meets another request’s transaction on its connection is sent again', async () => {
  const world = new World()
  let refusals = 2
  const carry = (bytes: number): void => {
    if (bytes > 10_000 && refusals-- > 0) throw transactionOpen('client', 'of another request.')
  }
  expect(await duplicate(world, carry)).toEqual({ value: invoice })
  expect(refusals).toBeLessThan(0)
})

test('I26 a short lease does not end while a large result is on its way', async () => {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  const runtime = world.client()
  const swap: Rows['swap'] = (key, version, next) =>
    sleep(runtime.timer, next.body.length / 500).then(() => rows.swap(key, version, next))
  const slow = rowStore({ name: 'rows', load: (key) => rows.load(key), swap }, { runtime })
  const first = withIdempotency({ ...options(slow), leaseMs: 300 }, () => invoice)
  const second = sleep(runtime.timer, 350).then(() =>
    withIdempotency({ ...options(rowStore(rows, { runtime })), waitMs: 5000 }, () => 'charged again'),
  )
  expect(await world.run(Promise.all([first, second]))).not.toContain('charged again')
})

test.each([56_000, 57_000, 58_000, 100_000])('I40 an outage that ends after %i ms turns no result into a note', async (ms) => {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  let untilMs = 0
  const reach = async (): Promise<void> => {
    if (world.now < untilMs) throw unanswered('rows', new Error('away'), false)
  }
  const store = rowStore(
    {
      name: 'rows',
      load: (key) => reach().then(() => rows.load(key)),
      swap: (...args) => reach().then(() => rows.swap(...args)),
    },
    { runtime: world.client() },
  )
  const receipt = 'r'.repeat(800)
  const pay = (key: number) =>
    withIdempotency({ ...options(store), key }, () => sleep(store.runtime.timer, 100).then(() => receipt))
  const payAll = () => Promise.all(Array.from({ length: 20 }, (_, key) => pay(key)))
  void payAll()
  await world.advance(50)
  untilMs = world.now + ms
  await world.advance(120_000)
  expect(await world.run(payAll())).toEqual(Array(20).fill(receipt))
})

test('I40 so is one at which rows of your own let their driver’s error out', async () => {
  let writes = 0
  const told = await duplicate(new World(), () => {
    if (++writes === 2) throw new Error('read ECONNRESET')
  })
  expect(told).toEqual({ value: invoice })
})

test('and so is the release of a lock', async () => {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  const acquire = () => world.run(acquireLock({ store: rowStore(rows, { runtime: world.client() }), key: 'account', waitMs: 0 }))
  const lock = await acquire()
  vi.spyOn(rows, 'swap').mockRejectedValueOnce(new Error('read ECONNRESET'))
  await world.run(lock.release())
  expect((await acquire()).fence).toBeGreaterThan(lock.fence)
})

test('I33 at the beginning such an error is no outage: it may be a denial', async () => {
  const denial = new Error('access denied')
  const told = duplicate(new World(), () => Promise.reject(denial), { onStoreUnavailable: 'run-unprotected' })
  await expect(told).rejects.toMatchObject({ cause: denial })
})

/** Behind a time-out of your own, which gives up on the first command of this type. */
function impatient(world: World, type: Command['type'], isApplied: boolean): Store {
  const store = rowStore(new MemoryRows(() => world.now), { runtime: world.client() })
  const execute = store.execute.bind(store)
  let sendings = 0
  store.execute = async (command, sending) => {
    if (command.type !== type || sendings++ > 0) return execute(command, sending)
    if (isApplied) await execute(command, sending)
    throw new Error('Timed out')
  }
  return store
}

test('I40 a result is sent again after a wrapper’s own error, as one that may have been applied', async () => {
  const world = new World()
  const given = options(impatient(world, 'once.complete', false))
  const execute = vi.spyOn(given.store, 'execute')
  expect(await world.run(withIdempotency(given, () => 'charged'))).toBe('charged')
  expect(execute.mock.lastCall).toMatchObject([{ type: 'once.complete' }, { resent: true }])
  await world.advance(120_000)
  expect(await world.run(withIdempotency(given, () => 'charged again'))).toBe('charged')
})

test('I40 such an error at the beginning leaves no hold on what has never run', async () => {
  const world = new World()
  const given = { ...options(impatient(world, 'once.begin', true)), onCrash: 'hold' } as const
  const first = withIdempotency({ ...given, onStoreUnavailable: 'run-unprotected' }, () => 'unprotected')
  await expect(world.run(first)).rejects.toMatchObject({
    code: 'STORE_UNAVAILABLE', // as it is, it would pass for the payment's
    cause: { message: expect.stringContaining('Timed out') },
  })
  expect(await world.run(withIdempotency(given, () => 'charged'))).toBe('charged')
})

test.each(['lock.acquire', 'once.extend'] as const)('I40 nor is such an error at %s stored as the payment’s', async (type) => {
  const world = new World()
  const given = { ...options(impatient(world, type, false)), onError: 'store' } as const
  const ledger = { store: given.store, key: 'ledger', onStoreUnavailable: 'run-unprotected', onEvent: given.onEvent } as const
  const pay = () =>
    withIdempotency(given, async (operation) => {
      await operation.extend(100_000)
      return withLock(ledger, () => 'booked')
    })
  await expect(world.run(pay())).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  expect(await world.run(pay())).toBe('booked')
})

test.each([0, 35_000])('I26 a step that does not fit into its row does not run again, after an outage of %i ms', async (ms) => {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  const maxBodyBytes = 2 * invoice.length + 36_000
  let untilMs = 0
  const swap: Rows['swap'] = (key, version, next) =>
    next.body.length > maxBodyBytes || world.now < untilMs
      ? Promise.reject(unanswered('rows', new Error('refused'), false))
      : rows.swap(key, version, next)
  const store = rowStore({ name: 'rows', maxBodyBytes, load: (key) => rows.load(key), swap }, { runtime: world.client() })
  const buy = vi.fn(() => invoice)
  const ship = () =>
    withIdempotency(options(store), async (operation) => {
      untilMs ||= world.now + ms
      const labels = await Promise.all(
        ['a', 'b', 'c'].map((name) =>
          operation.checkpoint(name, buy).then(
            () => 'label',
            ({ code }) => code,
          ),
        ),
      )
      if (operation.attempt === 1) throw new Error('The mail was not sent')
      return labels.sort()
    })
  await expect(world.run(ship())).rejects.toThrow('mail')
  await world.advance(120_000)
  expect(await world.run(ship())).toEqual(['RECORD_UNREADABLE', 'label', 'label'])
  expect(buy).toHaveBeenCalledTimes(3)
})

test('I26 the largest step that fits leaves room for the notes of all others, and for the next attempt', async () => {
  const world = new World()
  const [rows, maxBodyBytes] = [new MemoryRows(() => world.now), 100_000]
  const swap = vi.spyOn(rows, 'swap')
  const store = rowStore(Object.assign(rows, { maxBodyBytes }), { runtime: world.client() })
  let fits = 0
  for (let more = 2 ** 16; more >= 1; more /= 2) {
    const charge = vi.fn(() => 'charged')
    const ship = () =>
      withIdempotency({ ...options(store), key: more }, async ({ checkpoint, attempt }) => {
        const text = await checkpoint('invoice', () => invoice.slice(0, fits + more)).catch(() => '')
        for (let step = 0; step < 31; step++) await checkpoint(`${step}`.padEnd(128, '付'), charge).catch(() => undefined)
        return attempt === 1 ? Promise.reject(new Error('The mail was not sent')) : text.length
      })
    await expect(world.run(ship())).rejects.toThrow('mail')
    await world.advance(120_000)
    fits = (await world.run(ship())) || fits
    expect(charge).toHaveBeenCalledTimes(31)
  }
  expect(fits).toBeGreaterThan(64_000)
  expect(fits).toBeLessThan(maxBodyBytes)
  expect(Math.max(...swap.mock.calls.map(([, , { body }]) => body.length))).toBeLessThanOrEqual(maxBodyBytes)
})

test('I26 a final error is cut to fit its row', async () => {
  const world = new World()
  const [rows, maxBodyBytes] = [new MemoryRows(() => world.now), 100_000]
  const swap: Rows['swap'] = (key, version, next) =>
    next.body.length > maxBodyBytes
      ? Promise.reject(unanswered('rows', new Error('refused'), false))
      : rows.swap(key, version, next)
  const store = rowStore({ name: 'rows', maxBodyBytes, load: (key) => rows.load(key), swap }, { runtime: world.client() })
  const decline = vi.fn(() =>
    Promise.reject(Object.assign(new Error('拒'.repeat(30_000)), { status: 402, headers: { link: invoice } })),
  )
  for (const _call of [1, 2]) {
    await expect(world.run(withIdempotency({ ...options(store), onError: 'store' }, decline))).rejects.toMatchObject({
      status: 402,
    })
    await world.advance(600_000)
  }
  expect(decline).toHaveBeenCalledOnce()
})

test('a purge that throws at once fails no call', async () => {
  const world = new World()
  const purge = vi.fn(() => expect.unreachable('busy'))
  const store = rowStore(Object.assign(new MemoryRows(() => world.now), { purge }), { runtime: world.client() })
  for (let key = 0; purge.mock.calls.length === 0; key++) expect(await world.run(tryAcquireLock({ store, key }))).toBeDefined()
})

test.each([65_535, Number.NaN])('rows of %d bytes are refused: no result would be stored', (maxBodyBytes) => {
  expect(() => rowStore(Object.assign(new MemoryRows(Date.now), { maxBodyBytes }))).toThrow('"maxBodyBytes" must be')
})

test('I40 steps beyond what a quorum takes as a result outlast an outage', async () => {
  const world = new World()
  let untilMs = 0
  const members = ['a', 'b', 'c'].map((name): Rows => {
    const rows = new MemoryRows(() => world.now)
    const away = () => Promise.reject(unanswered(name, new Error('away'), false))
    return { name, load: (key) => rows.load(key), swap: (...swap) => (world.now < untilMs ? away() : rows.swap(...swap)) }
  })
  const store = quorumStore(members, { runtime: world.client() })
  const charge = vi.fn(() => {
    untilMs = world.now + 2000
    return 'charged'
  })
  const pay = () =>
    withIdempotency(options(store), async ({ checkpoint, attempt }) => {
      for (const name of ['a', 'b', 'c']) await checkpoint(name, () => invoice)
      const receipt = await checkpoint('charge', charge)
      return attempt === 1 ? Promise.reject(new Error('The mail was not sent')) : receipt
    })
  await expect(world.run(pay())).rejects.toThrow('mail')
  await world.advance(120_000)
  expect(await world.run(pay())).toBe('charged')
  expect(charge).toHaveBeenCalledOnce()
})

test('I26 a row that is fuller than steps may make it still takes a note', async () => {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  const charge = vi.fn(() => 'charged')
  const failAfter = async (name: string, step: () => string, maxBodyBytes?: number) => {
    const store = rowStore(Object.assign(rows, { maxBodyBytes }), { runtime: world.client() })
    const call = withIdempotency(options(store), ({ checkpoint }) => checkpoint(name, step).then(() => expect.unreachable()))
    await expect(world.run(call)).rejects.toThrow()
    await world.advance(120_000)
  }
  await failAfter('invoice', () => invoice)
  for (const _call of [1, 2]) await failAfter('charge', charge, invoice.length + 4000)
  expect(charge).toHaveBeenCalledOnce()
})

test('I60 held steps are given back for no longer than the rows can keep them', async () => {
  const world = new World()
  const rows = Object.assign(new MemoryRows(() => world.now), { maxRetainMs: 30 * 86_400_000 })
  const swap = vi.spyOn(rows, 'swap')
  const held = { ...options(rowStore(rows, { runtime: world.client() })), onCrash: 'hold', onError: 'retry' } as const
  const call = withIdempotency(held, ({ checkpoint }) => checkpoint('charge', () => 1).then(() => expect.unreachable()))
  await expect(world.run(call)).rejects.toThrow()
  expect((Number(swap.mock.lastCall?.[2].purgeAtMs) - world.now) / 86_400_000).toBeCloseTo(31)
})
