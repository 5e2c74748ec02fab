import { Readable } from 'node:stream'
import { AlonceError, currentOperation, makeIdempotent, makeLocked, tryAcquireLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { memoryStore } from 'alonce/memory'
import type { SQSRecord } from 'aws-lambda'
import { describe, expect, test, vi } from 'vitest'
import type { LambdaContext } from '../../../lib/lease/invocation.ts'
import { backends } from '../../support/backends.ts'
import { World } from '../../support/world.ts'
import { LEASE, work } from '../idempotency/stage.ts'
import { failing, message, open, orderOf } from './stage.ts'

describe.each(backends)('records of a batch on $name', (backend) => {
  test('I18 two invocations at once in one environment keep their own context and deadline', async () => {
    const s = await open(backend)
    const jobs = new Map([
      ['o1', work()],
      ['o2', work()],
    ])
    const seen: (string | undefined)[] = []
    const consumer = s.consumer(({ id }, _record, { awsRequestId }) => {
      seen.push(awsRequestId)
      return jobs.get(String(id))?.run()
    })
    const first = s.deliver(consumer, [message('o1')], s.lambda(5000, 'first'))
    const second = s.deliver(consumer, [message('o2')], s.lambda(60_000, 'second'))
    for (const job of jobs.values()) await s.world.run(job.begun)
    const expiries = [await s.record('ship', 'o1'), await s.record('ship', 'o2')].map((record) => record?.expiresAtMs ?? 0)
    expect((expiries[1] ?? 0) - (expiries[0] ?? 0)).toBeGreaterThan(50_000)
    expect([...seen].sort()).toEqual(['first', 'second'])
    for (const job of jobs.values()) job.finish('shipped')
    expect([await first, await second]).toEqual([[], []])
  })

  test.each([
    ['undefined', undefined],
    ['null', null],
    ['partly missing', ['o', undefined]],
  ])('I20 a message whose key is %s is returned and never shared, and the others go on', async (_what, missing) => {
    const s = await open(backend)
    const key = (record: SQSRecord) => (orderOf(record).tenant ? orderOf(record).id : missing)
    const records = [message({ id: 'a' }), message({ id: 'b' }), message({ id: 'c', tenant: 't' })]
    expect(await s.deliver(s.consumer(failing(), { key }), records)).toEqual(['m-a', 'm-b'])
    expect(s.ran).toEqual(['c'])
    expect(s.failures).toMatchObject([{ error: { code: 'KEY_MISSING' } }, { error: { code: 'KEY_MISSING' } }])

    const unprotected = s.consumer(failing(), { key, onMissingKey: 'run-unprotected' })
    expect(await s.deliver(unprotected, records)).toEqual([])
    expect(s.ran.slice(1).sort()).toEqual(['a', 'b'])
  })

  test('I22 tenants with the same key are apart', async () => {
    const s = await open(backend)
    const consumer = s.consumer(failing(), { scope: (record) => orderOf(record).tenant })
    const of = (tenant: string): SQSRecord => message({ id: 'o1', tenant }, {}, tenant)
    expect(await s.deliver(consumer, [of('acme'), of('umbrella'), of('acme')])).toEqual([])
    expect(s.ran).toEqual(['o1', 'o1'])
  })

  test('I23 a handler that changes its record, or another one’s, changes nothing', async () => {
    const s = await open(backend)
    const records = [message('o1'), message('o2')]
    const spoil = async (): Promise<void> => {
      for (const record of records) record.body = JSON.stringify({ id: 'spoiled' })
    }
    expect(await s.deliver(s.consumer(spoil, { concurrency: 1 }), records)).toEqual([])
    expect((await s.record('ship', 'o1'))?.status).toBe('completed')
    expect((await s.record('ship', 'o2'))?.status).toBe('completed')
    expect(await s.record('ship', 'spoiled')).toBeUndefined()
  })

  test('I23 a failed message is returned under the name that SQS knows, whatever its handler made of it', async () => {
    const s = await open(backend)
    const record = message('o1')
    const { messageId } = record
    const rename = async (): Promise<never> => {
      Object.assign(record, { messageId: '<5@mail.example.com>' })
      throw new Error('the mail server is away')
    }
    expect(await s.deliver(s.consumer(rename), [record])).toEqual([messageId])
  })

  test('a message whose handler returns a response is done, though its body is still coming', async () => {
    const s = await open(backend)
    const post = async () => Object.assign(new Readable({ read: () => undefined }), { statusCode: 200 })
    expect(await s.deliver(s.consumer(post), [message('o1')])).toEqual([])
  })

  async function* generator(): AsyncGenerator<void> {
    yield expect.unreachable()
  }
  test.each([
    ['a generator', generator],
    ['a stream that nobody reads', () => Readable.from(['ann']).map(() => expect.unreachable())],
    ['a function that nobody calls', () => () => expect.unreachable()],
  ])('L36 a message whose handler returns %s has run: it is returned each time, and does not run again', async (_, rows) => {
    const s = await open(backend)
    const ship = vi.fn(async () => rows())
    const record = message('o1')
    for (const _ of [1, 2]) expect(await s.deliver(s.consumer(ship), [record])).toEqual([record.messageId])
    expect(ship).toHaveBeenCalledOnce()
    expect(s.failures).toMatchObject(Array(2).fill({ error: { message: expect.stringContaining('has run, and gives') } }))
  })

  test.each([
    ['undefined', undefined],
    ['null', null],
    ['0', 0],
    ["''", ''],
    ['false', false],
    ['a bigint, which no codec keeps', 1n],
  ])('I24 a message whose handler returns %s is done, and does not run again', async (_name, value) => {
    const s = await open(backend)
    const consumer = s.consumer(async () => value)
    expect(await s.deliver(consumer, [message('o1')])).toEqual([])
    expect(await s.deliver(consumer, [message('o1', { receiveCount: 2 })])).toEqual([])
    expect(await s.deliver(consumer, [message('o1')])).toEqual([])
    expect(s.ran).toEqual(['o1'])
  })

  test('I24 a redelivered message runs where its expired record can’t be read, as when DynamoDB has deleted a part first', async () => {
    const s = await open(backend)
    vi.spyOn(s.app.store, 'read').mockRejectedValueOnce(new AlonceError('RECORD_UNREADABLE', '0 of 1 parts'))
    expect(await s.deliver(s.consumer(failing()), [message('o1', { receiveCount: 2 })])).toEqual([])
    expect(s.ran).toEqual(['o1'])
  })

  test('I29 the handler’s error is told unchanged, also when the record can’t be given back', async () => {
    const s = await open(backend)
    const error = new RangeError('no stock')
    const consumer = s.consumer(({ id }) => {
      s.app.wire.cut()
      throw id === 'o1' ? error : 'a string' // as some libraries do
    })
    expect(await s.deliver(consumer, [message('o1')])).toEqual(['m-o1'])
    s.app.wire.heal()
    expect(await s.deliver(consumer, [message('o2')])).toEqual(['m-o2'])
    expect(s.failures.map((failure) => failure.error)).toEqual([error, 'a string'])
    expect(s.failures[0]?.error).toBe(error)
    expect(s.app.named('abandon-failed')).toHaveLength(2)
  })

  test('I30 a final error is returned each time, with its name and message, and the handler does not run again', async () => {
    const s = await open(backend)
    const consumer = s.consumer(failing('bad'), { onError: 'store' })
    expect(await s.deliver(consumer, [message('bad')])).toEqual(['m-bad'])
    expect(await s.deliver(consumer, [message('bad', { receiveCount: 2 })])).toEqual(['m-bad'])
    expect(s.ran).toEqual(['bad'])
    expect(s.failures[1]).toMatchObject({ error: { name: 'RangeError', message: "can't ship bad" } })
  })

  test('I38 a fingerprint in which every value is missing gives a warning, though a batch keeps only its copy', async () => {
    const s = await open(backend)
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
    await s.deliver(s.consumer(failing(), { fingerprint: () => ({ cents: undefined }) }), [message('o1')])
    expect(warn.mock.calls).toEqual([[expect.stringMatching(/fingerprint.*undefined/)]])
    warn.mockRestore()
  })

  test('I33 a store that is away returns every message, or runs them unprotected as the user chose', async () => {
    const s = await open(backend)
    s.app.wire.cut()
    const records = [message('o1'), message('o2', { receiveCount: 2 })]
    expect(await s.deliver(s.consumer(failing()), records)).toEqual(['m-o1', 'm-o2'])
    expect(s.ran).toEqual([])
    expect(s.failures).toMatchObject([{ error: { code: 'STORE_UNAVAILABLE' } }, { error: { code: 'STORE_UNAVAILABLE' } }])
    const seen: boolean[] = []
    const lenient = s.consumer(() => seen.push(currentOperation().isProtected), { onStoreUnavailable: 'run-unprotected' })
    expect(await s.deliver(lenient, records)).toEqual([])
    expect(seen).toEqual([false, false])
  })

  test.each([
    ['a remaining time of 0', { getRemainingTimeInMillis: () => 0 }],
    ['no context', undefined],
  ])('I35 with %s the lease is bounded, and the messages run', async (_what, context) => {
    const s = await open(backend)
    const job = work()
    const consumer = s.consumer(job.run)
    const done = consumer({ Records: [message('o1')] }, context as never)
    await s.world.run(job.begun)
    const leaseMs = ((await s.record('ship', 'o1'))?.expiresAtMs ?? 0) - s.world.now
    expect(leaseMs).toBeGreaterThan(25_000)
    expect(leaseMs).toBeLessThanOrEqual(62_000)
    job.finish('shipped')
    expect(await s.world.run(done)).toEqual({ batchItemFailures: [] })
  })

  test('I45 nothing begins with the context of an invocation that is over: the next freeze would cut it off', async () => {
    const s = await open(backend)
    const run = vi.fn((_event: unknown, _context: unknown) => undefined)
    const context = { getRemainingTimeInMillis: () => -1500 }
    const { store } = s.actor()
    const lenient = { store, key: () => 1, onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
    for (const call of [
      () => s.consumer(run)({ Records: [message('o1')] }, context as never),
      () => makeIdempotent(run, { ...lenient, operation: 'ship' })({}, context),
      () => makeLocked(run, { ...lenient, onHeld: 'skip' })({}, context),
      () => tryAcquireLock({ store, key: 1, context }),
    ])
      await expect(s.world.run<unknown>(call())).rejects.toMatchObject({
        code: 'LEASE_EXPIRED',
        message: expect.stringContaining('1500 ms ago'),
      })
    expect(run).not.toHaveBeenCalled()
  })

  test('I45 but an attempt that has charged may take its further steps after that end, and store its result', async () => {
    const s = await open(backend)
    const { store } = s.actor()
    let leftMs = 30_000
    const context = { getRemainingTimeInMillis: () => leftMs }
    const book = makeLocked((_context: unknown) => 'booked', { store, key: 'ledger' })
    const pay = makeIdempotent(
      (_context: unknown) => {
        leftMs = -1500
        return book(context)
      },
      { store, operation: 'pay', key: () => 1 },
    )
    expect(await s.world.run(pay(context))).toBe('booked')
  })

  test('I45 a lock alone excuses nothing: a job that has timed out under it begins no further payment', async () => {
    const s = await open(backend)
    const { store } = s.actor()
    const context = { getRemainingTimeInMillis: () => -1500 }
    const pay = makeIdempotent((_context: unknown) => 'paid', { store, operation: 'pay', key: () => 1 })
    const job = makeLocked(() => pay(context), { store, key: 'payouts' })
    for (const call of [job, () => pay({ ...context, alonce: { lock: {} } })])
      await expect(s.world.run(call())).rejects.toMatchObject({ code: 'LEASE_EXPIRED' })
  })

  test('I2 a message that fails after its lease leaves the newer attempt’s outcome alone', async () => {
    const s = await open(backend)
    const other = s.actor()
    const job = work()
    const zombie = s.consumer(job.run)({ Records: [message('o1')] }, s.lambda(LEASE))
    await s.world.run(job.begun)
    await s.world.advance(10_000)
    expect(await s.deliver(s.consumer(failing(), {}, other), [message('o1', { receiveCount: 2 })])).toEqual([])
    job.fail(new Error('too late'))
    expect(await s.world.run(zombie)).toEqual({ batchItemFailures: [{ itemIdentifier: 'm-o1' }] })
    expect((await s.record('ship', 'o1'))?.status).toBe('completed')
  })

  test('L10 a message whose lock was taken over under it leaves the new holder alone, and its own result counts', async () => {
    const s = await open(backend)
    const job = work()
    const ship = makeLocked((_context: LambdaContext) => job.run(), { store: s.app.store, onEvent: s.app.onEvent, key: 'dock' })
    const slow = s.consumer(() => ship(s.lambda(LEASE)))({ Records: [message('o1')] }, s.lambda(600_000))
    await s.world.run(job.begun)
    await s.world.advance(LEASE + 10_000)
    const next = await s.world.run(tryAcquireLock({ store: s.actor().store, key: 'dock' }))
    job.finish('shipped')
    expect(await s.world.run(slow)).toEqual({ batchItemFailures: [] })
    expect(next?.remainingMs()).toBeGreaterThan(0)
    expect(await s.world.run(tryAcquireLock({ store: s.app.store, key: 'dock' }))).toBeUndefined()
    expect((await s.record('ship', 'o1'))?.status).toBe('completed')
    await s.world.run(next?.release() ?? Promise.resolve())
  })

  test('L22 what a message’s routine throws under its lock comes out as it is, and the lock is free', async () => {
    const s = await open(backend)
    const error = new RangeError('no such dock')
    const ship = makeLocked(async () => Promise.reject(error), { store: s.app.store, key: 'dock' })
    expect(await s.deliver(s.consumer(ship), [message('o1')])).toEqual(['m-o1'])
    expect(s.failures.map((failure) => failure.error)).toEqual([error])
    const lock = await s.world.run(tryAcquireLock({ store: s.actor().store, key: 'dock' }))
    expect(lock?.fence).toBeGreaterThan(0)
    await s.world.run(lock?.release() ?? Promise.resolve())
  })

  test('a batch in another entrance’s operation takes what has run for done, though there is nothing to replay', async () => {
    const s = await open(backend)
    const make = makeIdempotent(async (_id: string) => 1n, { store: s.app.store, operation: 'ship', key: (id) => id })
    await s.world.run(make('o1'))
    const consumer = idempotentBatch(() => expect.unreachable(), { store: s.app.store, operation: 'ship', key: () => 'o1' })
    expect(await s.world.run(consumer({ Records: [message('o1')] }, s.lambda(60_000)))).toEqual({ batchItemFailures: [] })
  })
})

test.each([
  ['queue', 'api'],
  ['api', 'queue'],
] as const)('docs/guides/queues.md: a payment that the %s has made is shared with the %s', async (...order) => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const charge = vi.fn(async (id: string) => `receipt of ${id}`)
  const pay = makeIdempotent(charge, { store, operation: 'pay', key: (id) => id, retainMs: 15 * 86_400_000 })
  const consume = idempotentBatch(() => pay('p1'), { store, operation: 'consume', key: ({ messageId }) => messageId })
  const entrances = {
    api: async () => expect(await pay('p1')).toBe('receipt of p1'),
    queue: async () =>
      expect(await consume({ Records: [message('m1')] }, { getRemainingTimeInMillis: () => 60_000 })).toEqual({
        batchItemFailures: [],
      }),
  }
  for (const name of order) await entrances[name]().then(() => world.advance(14 * 86_400_000))
  expect(charge).toHaveBeenCalledOnce()
})
