import { randomBytes } from 'node:crypto'
import { AlonceError, currentOperation, type ErrorPolicy, makeIdempotent, type Store, withIdempotency } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { describe, expect, test, vi } from 'vitest'
import { onceKey } from '../../../lib/idempotency/key.ts'
import { sleep } from '../../../lib/runtime.ts'
import { type Backend, backends } from '../../support/backends.ts'
import { World } from '../../support/world.ts'
import { type Actor, GRACE, LEASE, outcome, stage } from '../idempotency/stage.ts'

const base = ({ store, onEvent }: Actor) =>
  ({ store, operation: 'charge', leaseMs: LEASE, onEvent, onCrash: 'hold', onError: 'retry' }) as const
const reset = (): Promise<never> => Promise.reject(new Error('socket hang up'))
const HELD = { error: { code: 'IN_PROGRESS' } }

describe.each(backends)('a failure that says nothing of the effect, on $name', (backend) => {
  const refused = (): boolean => false
  const locked = () => Promise.reject(new AlonceError('LOCK_HELD', ''))
  test.each([
    ['an error, by default', undefined, reset, 'found'],
    ['a result that is not stored, by default', undefined, refused, 'found'],
    ['an error, with hold', 'hold', reset, 'found'],
    ['an error that a function names', (): ErrorPolicy => 'hold', reset, 'found'],
    ['one for which it has no answer', () => undefined as never, reset, 'found'],
    ['a result that is not stored, which a function is not asked about', (): ErrorPolicy => 'retry', refused, 'found'],
    ['an error that is never final, with store', 'store', locked, 'found'],
    ['a result that is not stored, with store', 'store', refused, 'found'],
    ['but no error that a function vouches for', (): ErrorPolicy => 'retry', reset, 'ran'],
    ['nor any with retry', 'retry', reset, 'ran'],
    ['nor a result that is not stored, with retry', 'retry', refused, 'ran'],
  ] as const)('I52 is reconciled: %s', async (_, onError, first, expected) => {
    const s = await stage(backend)
    const onCrash = { reconcile: () => ({ result: 'found' }) }
    const options = { ...base(s.actor()), key: 'p1', storeWhen: Boolean, onCrash, onError }
    await s.world.run(outcome(withIdempotency<unknown>(options, first)))
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(withIdempotency(options, () => 'ran'))).toBe(expected)
  })

  test.each([
    [504, 409],
    [408, 409],
    [499, 409],
    [401, 401],
  ])('H1 by default, the request after a %i gets %i', async (status, next) => {
    const s = await stage(backend)
    const pay = fetchIdempotency(() => new Response(null, { status }), { ...base(s.actor()), onError: undefined })
    const post = () => s.world.run(pay(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k' } })))
    expect([(await post()).status, (await post()).status]).toEqual([status, next])
  })

  test('I45 stays held where it is that of a step, and another has failed first', async () => {
    const s = await stage(backend)
    const options = {
      ...base(s.actor()),
      key: 'p1',
      onError: (error: unknown) => (error === 'declined' ? 'retry' : 'hold'),
    } as const
    const order = () =>
      withIdempotency(options, ({ checkpoint }) => Promise.all([Promise.reject('declined'), checkpoint('charge', reset)]))
    expect(await s.world.run(outcome(order()))).toEqual({ error: 'declined' })
    expect(await s.world.run(outcome(order()))).toMatchObject(HELD)
  })

  test.each([
    ['whose outcome is unknown', () => reset],
    ['that the store has not taken', (a: Actor) => () => a.wire.cut()],
  ])('V6 a decline is not final after a step %s: reconcile may find the payment', async (_, step) => {
    const s = await stage(backend)
    const [a, declined] = [s.actor(), new Error('declined')]
    const options = (actor: Actor) => ({
      ...base(actor),
      key: 'p1',
      onCrash: { reconcile: () => ({ result: 'found' }) },
      onError: (error: unknown): ErrorPolicy => (error === declined ? 'store' : 'hold'),
    })
    const call = withIdempotency(options(a), async ({ checkpoint }) => {
      await Promise.allSettled([checkpoint<unknown>('charge', step(a))])
      throw declined
    })
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN', cause: declined } })
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(withIdempotency(options(s.actor()), () => 'ran'))).toBe('found')
  })

  test('V6 nor is one that comes of an abort, which stays held whatever onError says', async () => {
    const s = await stage(backend)
    const declined = new Error('not approved in time', { cause: AbortSignal.abort().reason })
    const options = { ...base(s.actor()), key: 'p1', onError: 'store' } as const
    const call = () => s.world.run(outcome(withIdempotency(options, () => Promise.reject(declined))))
    expect([await call(), await call()]).toMatchObject([{ error: { code: 'OUTCOME_UNCERTAIN', cause: declined } }, HELD])
  })

  test('I30 is stored where a function says hold, and there is no onCrash to leave it to', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), key: 'p1', onCrash: undefined, onError: (): ErrorPolicy => 'hold' }
    await s.world.run(outcome(withIdempotency(options, reset)))
    await expect(s.world.run(withIdempotency(options, () => 'ran'))).rejects.toThrow('socket hang up')
  })

  test('is not made of a success by an argument that can’t be read any more', async () => {
    const s = await stage(backend)
    const { proxy, revoke } = Proxy.revocable({}, {})
    revoke()
    const pay = fetchIdempotency((_request, _host: object) => new Response('paid'), base(s.actor()))
    const request = new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k' } })
    expect((await s.world.run(pay(request, proxy))).status).toBe(200)
  })

  test('I45 stays held where a failed disposal has suppressed the abort', async () => {
    const s = await stage(backend)
    const error = Object.assign(new Error('disposal'), { suppressed: AbortSignal.abort().reason })
    const charge = makeIdempotent(() => Promise.reject(error), { ...base(s.actor()), key: () => 'p1' })
    await s.world.run(outcome(charge()))
    expect(await s.world.run(outcome(charge()))).toMatchObject(HELD)
  })

  test('is not risked for a message whose begin has used up minRemainingMs', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), key: () => 'p1', waitMs: 8000 }
    const first = outcome(withIdempotency(options, () => sleep(options.store.runtime.timer, 2000).then(reset)))
    await s.world.advance(100)
    const told: string[] = []
    const handler = idempotentBatch(() => void told.push('started'), {
      ...options,
      minRemainingMs: 28_500,
      onRecordFailure: ({ reason }) => void told.push(reason),
    })
    await s.world.run(handler({ Records: [{ messageId: 'm1' } as never] }, s.lambda(30_000)))
    await first
    expect(told).toEqual(['out-of-time'])
    expect(await s.world.run(withIdempotency(options, () => 'ran'))).toBe('ran')
  })
})

describe.each(backends)('a held operation on $name', (backend) => {
  test.each([
    ['I52 takes no step again whose outcome is unknown, whoever retries it', 'hold', 1, { error: { message: 'socket hang up' } }],
    ['I52 nor by default', undefined, 1, { error: { message: 'socket hang up' } }],
    ['takes a step again that has failed for certain', 'retry', 2, { value: 'charged' }],
  ] as const)('%s', async (_, onError, runs, expected) => {
    const s = await stage(backend)
    const charge = vi.fn<() => Promise<string>>().mockImplementationOnce(reset).mockResolvedValue('charged')
    const call = withIdempotency({ ...base(s.actor()), key: 'p1', onError }, ({ checkpoint }) =>
      checkpoint('charge', charge).catch(() => checkpoint('charge', charge)),
    )
    expect(await s.world.run(outcome(call))).toMatchObject(expected)
    expect(charge).toHaveBeenCalledTimes(runs)
  })

  const post = () => new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k' } })

  test('H1 stays held after an answer whose status is none', async () => {
    const s = await stage(backend)
    const onCrash = { reconcile: () => ({ result: new Response('found') }) }
    const pay = fetchIdempotency(() => ({ status: 'ECONNRESET' }) as never, { ...base(s.actor()), onCrash })
    await s.world.run(pay(post()))
    await s.world.advance(LEASE + GRACE)
    expect(await (await s.world.run(pay(post()))).text()).toBe('found')
  })

  test('I54 stays held after the abort of a lock that another copy of the library has taken', async () => {
    const s = await stage(backend)
    vi.resetModules()
    const copy = await import('alonce')
    const options = { ...base(s.actor()), key: 'p1' }
    const lock = await s.world.run(copy.acquireLock({ store: options.store, key: 'account' }))
    await s.world.run(lock.release())
    await s.world.run(outcome(withIdempotency(options, () => lock.signal.throwIfAborted())))
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
  })
})

describe.each(backends)('a failure that comes before any timer, on $name', (backend) => {
  test.each([
    ['an error', reset],
    ['a result that is not stored', (): boolean => false],
  ] as const)('I45 after the lease has ended stays held: %s', async (_, failure) => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), key: 'p1', storeWhen: Boolean }
    const charge = (): unknown => {
      s.world.now += LEASE + GRACE // the event loop is blocked
      return failure()
    }
    await s.world.run(outcome(withIdempotency(options, charge)))
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
  })

  test('I45 in an array of promises does not hide a time-out', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), key: 'p1' }
    await s.world.run(outcome(withIdempotency(options, () => [reset(), Promise.reject(new DOMException('', 'TimeoutError'))])))
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
  })
})

const denied = () => Promise.reject(new AlonceError('STORE_DENIED', ''))

test('I40 a step that the store has missed beside a refused transaction keeps the hold', async () => {
  const a = (await stage(backends[0] as Backend)).actor()
  const transactions = { transact: () => sleep(a.client.timer, 15_000).then(denied) }
  const execute: Store['execute'] = (command, given) =>
    command.type === 'once.checkpoint' ? Promise.reject(new AlonceError('STORE_DENIED', '')) : a.store.execute(command, given)
  const options = { ...base(a), key: 'p1', store: { ...a.store, execute, transactions } as unknown as Store, leaseMs: 60_000 }
  const first = withIdempotency(options, (operation) =>
    Promise.allSettled([operation.checkpoint('charge', () => 'charged'), operation.transact([], 1)]).then(reset),
  )
  await a.client.world.run(outcome(first))
  expect(await a.client.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
})

test('I40 nor is that step taken again within its attempt', async () => {
  const a = (await stage(backends[0] as Backend)).actor()
  const transactions = { transact: () => sleep(a.client.timer, 15_000).then(denied) }
  const execute: Store['execute'] = (command, given) =>
    command.type === 'once.checkpoint' ? Promise.reject(new AlonceError('STORE_DENIED', '')) : a.store.execute(command, given)
  const options = { ...base(a), key: 'p1', store: { ...a.store, execute, transactions } as unknown as Store, leaseMs: 60_000 }
  const charge = vi.fn(() => 'charged')
  const call = withIdempotency(options, async ({ checkpoint, transact }) => {
    await Promise.allSettled([checkpoint('charge', charge), transact([], 1)])
    return checkpoint('charge', charge)
  })
  expect(await a.client.world.run(call)).toBe('charged')
  expect(charge).toHaveBeenCalledOnce()
})

test('I45 by default, a message stays held after a broken connection', async () => {
  const s = await stage(backends[0] as Backend)
  const charge = vi.fn(reset)
  const handler = idempotentBatch(charge, {
    ...base(s.actor()),
    key: () => 'p1',
    onError: undefined,
    onRecordFailure: () => undefined,
  })
  const deliver = () => s.world.run(handler({ Records: [{ messageId: 'm1' } as never] }, s.lambda(60_000)))
  const failed = { batchItemFailures: [{ itemIdentifier: 'm1' }] }
  expect([await deliver(), await deliver()]).toEqual([failed, failed])
  expect(charge).toHaveBeenCalledOnce()
})

test('I40 a step that outlives a failed operation within its own still finds that one, and runs once', async () => {
  const s = await stage(backends[0] as Backend)
  const options = { ...base(s.actor()), key: 'p1' }
  const found: string[] = []
  const charge = () => sleep(options.store.runtime.timer, 100).then(() => found.push(currentOperation().key))
  const call = withIdempotency(options, ({ checkpoint }) =>
    withIdempotency({ ...options, operation: 'inner' }, () => Promise.all([checkpoint('charge', charge), reset()])),
  )
  await s.world.run(outcome(call))
  expect(found).toEqual([expect.stringContaining('inner')])
})

test('I52 a final error does not end a hold while a step beside it is still at work', async () => {
  const s = await stage(backends[0] as Backend)
  const options = { ...base(s.actor()), key: 'p1', onError: 'store', timeoutMs: 500 } as const
  const order = withIdempotency(options, ({ checkpoint }) =>
    Promise.all([checkpoint('charge', () => new Promise(() => undefined)), reset()]),
  )
  await s.world.run(outcome(order))
  expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
})

test('L36 a step that has run, and gives a generator, keeps the hold', async () => {
  const s = await stage(backends[0] as Backend)
  const options = { ...base(s.actor()), key: 'p1' }
  const order = withIdempotency(options, ({ checkpoint }) =>
    Promise.all([checkpoint('charge', () => (function* () {})()), reset()]),
  )
  await s.world.run(outcome(order))
  expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
})

const TOO_LARGE = { error: { code: 'RESULT_TOO_LARGE' } }
const KEPT = { value: expect.stringMatching(/.{1000}/) }

test.each([
  ['never gets through is noted as too large', { bytes: 100_000, failsMs: Number.POSITIVE_INFINITY }, TOO_LARGE],
  ['a full disk has no room for is noted as too large', { bytes: 6000, failsMs: Number.POSITIVE_INFINITY }, TOO_LARGE],
  ['fails only a little longer than a small one is kept', { bytes: 100_000, failsMs: 32_000 }, KEPT],
  ['is of middle size and gets through at last is kept', { bytes: 6000, failsMs: 50_000 }, KEPT],
])('I11 after an outage, a result that %s', async (_, { bytes, failsMs }, expected) => {
  const s = await stage(backends[0] as Backend)
  const a = s.actor()
  const sinceMs = s.world.now
  const execute: Store['execute'] = (command, given) =>
    command.type === 'once.complete' && s.world.now - sinceMs < (command.result.form === 'value' ? failsMs : 27_000)
      ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', ''))
      : a.store.execute(command, given)
  const store = Object.assign(Object.create(a.store), { execute, now: () => a.store.now() })
  const options = { ...base(a), key: 'p1', onCrash: undefined, leaseMs: 60_000 }
  await s.world.run(withIdempotency({ ...options, store }, () => randomBytes(bytes).toString('base64')))
  await s.world.advance(120_000)
  expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(expected)
})

test('H1 stays held after a fetch handler that answers nothing', async () => {
  const s = await stage(backends[0] as Backend)
  const pay = fetchIdempotency(() => undefined as never, base(s.actor()))
  const post = () => s.world.run(pay(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k' } })))
  await post()
  expect((await post()).status).toBe(409)
})

test('I52 stays held where storeWhen throws on what a broken connection has left', async () => {
  const s = await stage(backends[0] as Backend)
  const warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const options = { ...base(s.actor()), key: 'p1', onError: undefined, storeWhen: (result: unknown) => (result as Response).ok }
  await s.world.run(withIdempotency(options, () => reset().catch(() => null)))
  warned.mockRestore()
  expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
})

test('I11 an error that the store does not take is never noted as a result that was too large', async () => {
  const s = await stage(backends[0] as Backend)
  const a = s.actor()
  const execute: Store['execute'] = (command, given) =>
    command.type === 'once.complete' && command.result.form === 'error'
      ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', ''))
      : a.store.execute(command, given)
  const options = { ...base(a), key: 'p1', onCrash: undefined, onError: 'store' } as const
  const declined = () => Promise.reject(new Error(randomBytes(400).toString('hex')))
  await s.world.run(outcome(withIdempotency({ ...options, store: { ...a.store, execute } }, declined)))
  await s.world.advance(120_000)
  expect(await s.world.run(withIdempotency(options, () => 'ran'))).toBe('ran')
})

test('I52 a function that returns does not wait for a step that hangs: its result is stored, and the step is aborted', async () => {
  const s = await stage(backends[0] as Backend)
  const signals: AbortSignal[] = []
  const pay = () =>
    withIdempotency({ ...base(s.actor()), key: 'p1', onError: undefined }, ({ checkpoint, signal }) => {
      signals.push(signal)
      return Promise.race([checkpoint('mail', () => new Promise(() => undefined)), 'paid'])
    })
  expect([await s.world.run(pay(), 100), await s.world.run(pay(), 100)]).toEqual(['paid', 'paid'])
  expect(signals).toMatchObject([{ aborted: true }])
})

test('an extend() that waits behind another is not refused because the function has returned', async () => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const execute = store.execute.bind(store)
  store.execute = (command, options) => execute(command, options).finally(() => sleep(store.runtime.timer, 20))
  const extended: Promise<void>[] = []
  const pay = withIdempotency({ store, operation: 'pay', key: 1, leaseMs: 2000 }, async ({ extend }) => {
    extended.push(extend(2000))
    await sleep(store.runtime.timer, 3)
    extended.push(extend(2000))
  })
  await world.run(pay)
  expect(await world.run(Promise.all(extended))).toHaveLength(2)
})

test('I7 a short extend() does not put off the renewal of a longer lease', async () => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const paid = withIdempotency({ store, operation: 'pay', key: 1 }, async ({ extend, signal }) => {
    for (const itemMs of [...Array(8).fill(8000), 14_000]) await extend(10_000).then(() => sleep(store.runtime.timer, itemMs))
    return signal.aborted
  })
  expect(await world.run(paid)).toBe(false)
})

test('I7 extend() prolongs only its own operation, as the guide says', async () => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const options = { store, key: 1, leaseMs: 3000 }
  const endOf = async (operation: string) => Object(await store.read(onceKey(operation, { key: 1 }))).expiresAtMs
  const left = withIdempotency({ ...options, operation: 'outer' }, () =>
    withIdempotency({ ...options, operation: 'inner' }, async ({ extend }) => {
      await extend(60_000)
      return [await endOf('outer'), await endOf('inner')].map((endMs) => endMs - store.now().earliest)
    }),
  )
  expect(await world.run(left)).toEqual([3000, 60_000])
})

test('I52 a look-up that answers { error: null } has not failed for good', async () => {
  const s = await stage(backends[0] as Backend)
  const options = { ...base(s.actor()), key: 'p1', onError: undefined, onCrash: { reconcile: () => ({ error: null }) } }
  await s.world.run(outcome(withIdempotency(options, reset)))
  await s.world.advance(LEASE + GRACE)
  expect(await s.world.run(outcome(withIdempotency(options, reset)))).toMatchObject({ error: { code: 'CONFIG_INVALID' } })
  expect(await s.record('charge', 'p1')).toMatchObject({ status: 'in-progress', hold: true })
})

test('I52 a look-up that is not awaited ends the operation though it finds nothing, as the guide says', async () => {
  const s = await stage(backends[0] as Backend)
  const onCrash = { reconcile: () => ({ result: Promise.resolve(undefined) }) }
  const options = { ...base(s.actor()), key: 'p1', onError: undefined, onCrash }
  await s.world.run(outcome(withIdempotency(options, reset)))
  await s.world.advance(LEASE + GRACE)
  expect(await s.world.run(withIdempotency(options, reset))).toBeUndefined()
  expect(await s.record('charge', 'p1')).toMatchObject({ status: 'completed' })
})
