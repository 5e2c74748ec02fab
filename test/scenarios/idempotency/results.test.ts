import { randomBytes } from 'node:crypto'
import { runInNewContext } from 'node:vm'
import { AlonceError, type Codec, makeIdempotent, withIdempotency } from 'alonce'
import { describe, expect, test, vi } from 'vitest'
import { sleep } from '../../../lib/runtime.ts'
import { backends, slowOnServers } from '../../support/backends.ts'
import { type Actor, outcome, type Stage, stage } from './stage.ts'

const options = (actor: Actor) => ({ store: actor.store, operation: 'charge', key: 'p1', onEvent: actor.onEvent }) as const

const inInvocation = { context: { getRemainingTimeInMillis: () => 60_000 } }

/**
 * Runs once, then again: what the first caller got, what the second got, and how often it ran. Virtual time stands still, because
 * compressing much takes real time.
 */
async function twice(s: Stage, result: () => unknown, more: object = {}) {
  let runs = 0
  const call = () =>
    withIdempotency({ ...options(s.actor()), ...more }, async () => {
      runs++
      return result()
    })
  const first = await s.world.track(outcome(call()))
  const second = await s.world.track(outcome(call()))
  return { first, second, runs }
}

const bytesCodec: Codec = { id: 'bytes', encode: (value) => value as Uint8Array, decode: (bytes) => bytes }

class Receipt {
  readonly id = 7
  readonly note = undefined
  #secret = 1
  total(): number {
    return this.#secret
  }
}

/** As that of RxJS: nothing has begun when it is returned. */
class Observable {
  readonly source: () => void
  constructor(source: () => void) {
    this.source = source
  }
  pipe(): this {
    return this
  }
}

const strict = (target: object): object =>
  new Proxy(target, {
    get: (it, name) => (name === 'then' || name === 'toJSON' || name in it ? Reflect.get(it, name) : expect.fail('no such name')),
  })

/** As p-retry's `AbortError`, which says "do not try again". */
const endOfRetries = (originalError: Error) =>
  Object.assign(new Error(originalError.message), { name: 'AbortError', originalError })

describe.each(backends)('results on $name', (backend) => {
  test.each([
    ['undefined', undefined],
    ['null', null],
    ['0', 0],
    ["''", ''],
    ['false', false],
    ['[]', []],
    ['{}', {}],
  ])('I24 %s comes back as it was', async (_name, value) => {
    const s = await stage(backend)
    const { first, second, runs } = await twice(s, () => value)
    expect(first).toEqual({ value })
    expect(second).toEqual({ value })
    expect(runs).toBe(1)
  })

  test.each([
    ['{a: undefined}', { a: undefined, b: 1 }, { b: 1 }],
    ['a Date', { at: new Date(0) }, { at: '1970-01-01T00:00:00.000Z' }],
    ['a class instance', new Receipt(), { id: 7 }],
    ['toJSON', { toJSON: () => ['by', 'toJSON'] }, ['by', 'toJSON']],
    ['NaN', [Number.NaN, Number.POSITIVE_INFINITY], [null, null]],
    ['2^60', 2 ** 60, 2 ** 60],
    ['a function', () => 1, undefined],
    ['a hole', new Array(2).fill(1, 1), [null, 1]],
    ['half a surrogate pair', '\ud800', '\ud800'],
  ])('I25 %s: the caller gets it as it is, a replay what Lambda itself would return', async (_name, value, replayed) => {
    const s = await stage(backend)
    const { first, second, runs } = await twice(s, () => value)
    expect((first as { value: unknown }).value).toBe(value)
    expect((second as { value: unknown }).value).toStrictEqual(replayed)
    expect(runs).toBe(1)
  })

  const circular: { self?: unknown } = {}
  circular.self = circular
  const throwing = {
    toJSON(): never {
      throw new Error('no JSON for you')
    },
  }
  test.each([
    ['a bigint', 1n],
    ['a circular object', circular],
    ['a throwing toJSON', throwing],
  ])('I25 %s is no error after the side effect, and duplicates learn that there is nothing to replay', async (_name, value) => {
    const s = await stage(backend)
    const { first, second, runs } = await twice(s, () => value)
    expect((first as { value: unknown }).value).toBe(value)
    expect(second).toMatchObject({ error: { code: 'RESULT_NOT_SERIALIZABLE' } })
    expect(runs).toBe(1)
    expect(await s.record('charge', 'p1')).toMatchObject({ status: 'completed', result: { form: 'unstorable' } })
  })

  test.each<[string, unknown]>([
    ['a Set', { set: new Set([1]) }],
    ['a Map', new Map([[1, 2]])],
    ['a Map with a member', Object.assign(new Map([[1, 2]]), { currency: 'EUR' })],
    ['a Set with a member', Object.assign(new Set([1]), { currency: 'EUR' })],
    ['an Error', [new Error('declined')]],
    ['an Error with members', Object.assign(new Error('declined'), { code: 1 })],
    ['a symbol', Symbol('declined')],
    ['a Response', new Response('x')],
    ['a response of node-fetch', Object.assign(Object.create({ bodyUsed: false }), { size: 0 })],
    ['a stream', new ReadableStream()],
    ['an Observable', new Observable(() => undefined)],
    ['a DataView', { bytes: new DataView(new ArrayBuffer(4)) }],
    ['a Blob', { file: new Blob(['x']) }],
    ['a promise that nobody has awaited', { receipt: Promise.resolve('r1') }],
    ['an object that iterates later', { async *[Symbol.asyncIterator]() {} }],
    ['a function that is to do the work', async () => 'charged'],
  ])(
    'I49 %s would come back as nothing or {}: duplicates hear that there is no result, and an event tells',
    async (_name, value) => {
      const s = await stage(backend)
      const a = s.actor()
      const charge = () => s.world.run(outcome(withIdempotency(options(a), async () => value)))
      expect(((await charge()) as { value: unknown }).value).toBe(value)
      expect(await charge()).toMatchObject({ error: { code: 'RESULT_NOT_SERIALIZABLE' } })
      expect(a.named('completed')).toMatchObject([{ code: 'RESULT_NOT_SERIALIZABLE' }])
    },
  )

  test('I49 a class instance and a plain object of another realm are what JSON makes of them', async () => {
    const s = await stage(backend)
    const foreign: unknown = runInNewContext('({ empty: {}, list: [{}] })')
    const { second } = await twice(s, () => ({ foreign, receipt: new Receipt() }))
    expect(second).toEqual({ value: { foreign: { empty: {}, list: [{}] }, receipt: { id: 7 } } })
  })

  test.each<[string, () => object]>([
    [
      'no global Response, as in Jest with jsdom',
      () => {
        vi.stubGlobal('Response', undefined)
        return { paid: true }
      },
    ],
    [
      'a proxy that refuses to say what it has',
      () => new Proxy({ paid: true }, { has: () => expect.fail('There is no such name') }),
    ],
    ['a proxy that refuses unknown names', () => strict({ paid: true })],
    ['one of a class instance', () => strict(Object.assign(new Receipt(), { id: undefined, paid: true }))],
  ])('I25 %s: what has run is completed', async (_name, result) => {
    const s = await stage(backend)
    const { first, second, runs } = await twice(s, result)
    vi.unstubAllGlobals()
    expect([JSON.stringify(first), JSON.stringify(second), runs]).toEqual([
      '{"value":{"paid":true}}',
      '{"value":{"paid":true}}',
      1,
    ])
  })

  test('I25 with onUnstorable: "retry" the record is given back instead', async () => {
    const s = await stage(backend)
    const { first, second, runs } = await twice(s, () => 1n, { onUnstorable: 'retry' })
    expect([first, second]).toEqual([{ value: 1n }, { value: 1n }])
    expect(runs).toBe(2)
  })

  test('I11 the time that a codec takes is not the store’s: on Lambda, a result and a step are stored after 11 s of it', async () => {
    const s = await stage(backend)
    const { store, onEvent, named } = s.actor()
    const codec: Codec = {
      id: 'slow',
      encode: (value) => sleep(store.runtime.timer, 11_000).then(() => Buffer.from(JSON.stringify(value))),
      decode: (bytes) => JSON.parse(Buffer.from(bytes).toString()),
    }
    const options = { store, onEvent, operation: 'pay', key: 'k', codec, context: s.lambda(300_000) }
    await s.world.run(withIdempotency(options, ({ checkpoint }) => checkpoint('charge', () => 'paid')))
    expect([...named('checkpointed'), ...named('completed')]).toMatchObject([{ requests: 1 }, { requests: 1 }])
  })

  test('I25 a codec of the user’s own keeps what JSON can’t', async () => {
    const s = await stage(backend)
    const codec: Codec = {
      id: 'dates',
      encode: async (value) => Buffer.from(String((value as Date).getTime())),
      decode: async (bytes) => new Date(Number(Buffer.from(bytes).toString())),
    }
    const { second, runs } = await twice(s, () => new Date(86_400_000), { codec })
    expect(second).toEqual({ value: new Date(86_400_000) })
    expect(runs).toBe(1)
  })

  test.each([0, 3000])('I25 a codec may use its buffer again: each replay is its own result (%i more bytes)', async (more) => {
    const s = await stage(backend)
    const buffer = new Uint8Array(8192)
    const codec: Codec = {
      id: 'reusing',
      encode: (value) => buffer.subarray(0, new TextEncoder().encodeInto(JSON.stringify(value), buffer).written),
      decode: (bytes) => JSON.parse(new TextDecoder().decode(bytes)),
    }
    const { store } = s.actor()
    const pay = makeIdempotent(async (id: string) => id.padEnd(more), { store, operation: 'pay', key: (id) => id, codec })
    const payments = ['ann', 'bob', 'eve']
    const payAll = () => s.world.track(Promise.all(payments.map(async (id) => (await pay(id)).trim())))
    expect([await payAll(), await payAll()]).toEqual([payments, payments])
  })

  test.each([420_000, 5_900_000])('I26 an incompressible result of %i bytes is stored and replayed', async (size) => {
    const s = await stage(backend)
    const bytes = randomBytes(size)
    const { first, second, runs } = await twice(s, () => bytes, { ...inInvocation, codec: bytesCodec })
    expect((first as { value: Buffer }).value).toBe(bytes)
    expect(bytes.equals((second as { value: Uint8Array }).value)).toBe(true)
    expect(runs).toBe(1)
  })

  test('I26 an answer of 5.9 MB as JSON is stored and replayed', slowOnServers(backend), async () => {
    const s = await stage(backend)
    const body = randomBytes(4_425_000).toString('base64')
    const { second, runs } = await twice(s, () => ({ statusCode: 200, body }), inInvocation)
    expect((second as { value: { body: string } }).value.body === body).toBe(true)
    expect(runs).toBe(1)
  })

  test.each([
    ['hold', 1],
    ['retry', 2],
  ] as const)('I26 what is larger follows the policy: %s', slowOnServers(backend), async (onUnstorable, expectedRuns) => {
    const s = await stage(backend)
    const bytes = randomBytes(6 * 1024 * 1024 + 1)
    const { first, second, runs } = await twice(s, () => bytes, { ...inInvocation, codec: bytesCodec, onUnstorable })
    expect((first as { value: Buffer }).value).toBe(bytes)
    if (onUnstorable === 'hold') expect(second).toMatchObject({ error: { code: 'RESULT_TOO_LARGE', statusCode: 500 } })
    else expect((second as { value: Buffer }).value).toBe(bytes)
    expect(runs).toBe(expectedRuns)
  })

  test('I27 a replay is a fresh copy, and neither copy reaches the record', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const original = { items: [{ id: 1 }] }
    const call = () => s.world.run(withIdempotency(options(a), async () => original))
    const first = await call()
    first.items.push({ id: 2 })
    const replayed = await call()
    expect(replayed).toEqual({ items: [{ id: 1 }] })
    replayed.items.length = 0
    expect(await call()).toEqual({ items: [{ id: 1 }] })
  })

  test('I27 a codec that hands out the very bytes it is given does no harm', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const original = new Uint8Array([1, 2, 3])
    const call = () => s.world.run(withIdempotency({ ...options(a), codec: bytesCodec }, async () => original))
    const first = await call()
    first.fill(0)
    const replayed = await call()
    expect([...replayed]).toEqual([1, 2, 3])
    replayed.fill(0)
    expect([...(await call())]).toEqual([1, 2, 3])
  })

  const frozen = Object.freeze(new RangeError('frozen'))
  test.each([
    ['an Error', new Error('declined')],
    ['a frozen Error', frozen],
    ['a string', 'declined'],
    ['undefined', undefined],
    ['null', null],
    ['an object', { declined: true }],
    ['an error of ours', new AlonceError('LOCK_HELD', 'The account is busy.')],
  ])('I29 %s that the handler throws comes out unchanged even if the hand-back fails', async (_name, thrown) => {
    const s = await stage(backend)
    const a = s.actor()
    const call = withIdempotency(options(a), async () => {
      a.wire.cut('drop-request')
      throw thrown
    })
    const ended = await s.world.run(outcome(call))
    expect((ended as { error: unknown }).error).toBe(thrown)
    expect(a.named('abandon-failed')).toMatchObject([{ code: 'STORE_UNAVAILABLE', attempt: 1 }])
    expect(a.client.pendingTimers).toBe(0)
  })

  test('I29 a revoked proxy comes out too, and its record is given back', async () => {
    const s = await stage(backend)
    const { proxy, revoke } = Proxy.revocable({}, {})
    revoke()
    const call = withIdempotency(options(s.actor()), () => Promise.reject(proxy))
    expect(await s.world.run(call.catch((error) => error === proxy))).toBe(true)
    expect(await s.world.run(withIdempotency(options(s.actor()), () => 'ran'))).toBe('ran')
  })

  test('I29 so it does if the failure policy itself throws; one that can’t be stored is the cause', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const declined = new Error('declined')
    const fail = (more: object) =>
      s.world.run(
        outcome(
          withIdempotency({ ...options(a), ...more }, () => {
            throw declined
          }),
        ),
      )
    const policy = (): never => {
      throw new Error('of the policy')
    }
    expect(await fail({ onError: policy })).toEqual({ error: declined })
    expect((await s.record('charge', 'p1'))?.status).toBeUndefined()
    a.wire.inject('drop-request', 'once.complete', 1000)
    expect(await fail({ onError: 'store' })).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN', cause: declined } })
    expect(a.named('completion-failed')).toHaveLength(1)
  })

  test('I30 stored errors come back with the same name and message', async () => {
    const s = await stage(backend)
    class CardDeclined extends Error {
      override readonly name = 'CardDeclined'
      readonly card = '4111'
    }
    let runs = 0
    const charge = makeIdempotent(
      async (_id: string): Promise<never> => {
        runs++
        throw new CardDeclined('Insufficient funds')
      },
      { store: s.actor().store, operation: 'charge', key: (id) => id, onError: 'store' },
    )
    const first = (await s.world.run(outcome(charge('p1')))) as { error: CardDeclined }
    const second = (await s.world.run(outcome(charge('p1')))) as { error: CardDeclined }
    const third = (await s.world.run(outcome(charge('p1')))) as { error: CardDeclined }
    expect(first.error).toBeInstanceOf(CardDeclined)
    expect(second.error).toBeInstanceOf(Error)
    expect([second.error.name, second.error.message]).toEqual(['CardDeclined', 'Insufficient funds'])
    expect(second.error.card).toBeUndefined()
    expect(third.error).not.toBe(second.error)
    expect(runs).toBe(1)
  })

  test('I30 a function decides which errors are final', async () => {
    const s = await stage(backend)
    let runs = 0
    const onError = (error: unknown) => (error instanceof RangeError ? 'store' : 'retry')
    const results = await twice(
      s,
      () => {
        throw ++runs === 1 ? new Error('try again') : new RangeError('final')
      },
      { onError },
    )
    expect(results.runs).toBe(2)
    const third = await twice(s, () => 'never runs', { onError })
    expect(third.first).toMatchObject({ error: { name: 'RangeError', message: 'final' } })
    expect(third.runs).toBe(0)
  })

  test.each([
    ['a string', 'declined', { name: 'Error', message: 'declined' }],
    ['undefined', undefined, { name: 'Error', message: 'undefined' }],
    ['an object without a text', Object.create(null), { name: 'Error', message: 'an object without a text' }],
  ])('I30 %s that was thrown comes back as an Error', async (_name, thrown, replayed) => {
    const s = await stage(backend)
    const { first, second, runs } = await twice(
      s,
      () => {
        throw thrown
      },
      { onError: 'store' },
    )
    expect((first as { error: unknown }).error).toBe(thrown)
    const { name, message } = (second as { error: Error }).error
    expect({ name, message }).toEqual(replayed)
    expect(runs).toBe(1)
  })

  test.each([
    ['a lock that is held', new AlonceError('LOCK_HELD', 'The account is busy.'), [2, 1]],
    ['a store that is away', new AggregateError([new AlonceError('STORE_UNAVAILABLE', 'Try again.')]), [2, 2]],
    ['credentials that have expired', new AlonceError('STORE_DENIED', 'No.'), [2, 2]],
    ['another payload', new AlonceError('FINGERPRINT_MISMATCH', 'It may have run.'), [2, 1]],
    ['an inner operation that runs', new AlonceError('IN_PROGRESS', 'Try again.'), [2, 2]],
    ['an abort', AbortSignal.abort().reason, [2, 1]],
    ['a decline that ends p-retry', endOfRetries(new Error('Declined.')), [1, 1]],
    ['an error of Alonce that ends it', endOfRetries(new AlonceError('IN_PROGRESS', 'Try again.')), [2, 2]],
    [
      'an abort with the error that it has caused',
      Object.assign(endOfRetries(new Error('reset')), { message: 'Aborted.' }),
      [2, 1],
    ],
    ['a refused transaction', new AlonceError('TRANSACTION_REFUSED', 'Not enough money.'), [2, 1]],
    ['an error of one’s own around it', new Error('Busy.', { cause: new AlonceError('LOCK_HELD', 'Busy.') }), [1, 1]],
  ])('I30 whether %s is final, by the word "store" and by a function', async (_, error, expected) => {
    const runsWith = async (onError: 'store' | (() => 'store')) =>
      (await twice(await stage(backend), () => Promise.reject(error), { onError })).runs
    expect([await runsWith('store'), await runsWith(() => 'store')]).toEqual(expected)
  })
})
