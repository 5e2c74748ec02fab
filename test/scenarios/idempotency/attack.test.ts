import { EventEmitter, once } from 'node:events'
import { runInNewContext } from 'node:vm'
import {
  AlonceError,
  currentOperation,
  makeIdempotent,
  makeLocked,
  type Operation,
  type Store,
  withIdempotency,
  withLock,
} from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { Idempotent } from 'alonce/decorators'
import { fetchIdempotency, httpIdempotency } from 'alonce/http'
import { idempotent } from 'alonce/middy'
import { transformSync } from 'esbuild'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { storedValue } from '../../../lib/idempotency/result-encoding.ts'
import { DAY_MS } from '../../../lib/records/time.ts'
import { memoryStore } from '../../../lib/stores/memory.ts'
import { backends } from '../../support/backends.ts'
import { collectGarbage } from '../../support/garbage.ts'
import { httpEvent } from '../http/entrances.ts'
import { entrances, type Options, type Payment, wrappers } from './entrances.ts'
import { type Actor, GRACE, keyOf, LEASE, outcome, stage, work } from './stage.ts'

/** What attack has found in the first version. Entrances do not know the store: each on memory, and one on each other store. */
const places = backends.flatMap((backend, index) =>
  entrances.slice(0, index === 0 ? undefined : 1).map((entrance) => ({ ...entrance, backend, on: backend.name })),
)

const options = ({ store, onEvent }: Pick<Actor, 'store'> & Pick<Options, 'onEvent'>) => ({
  store,
  onEvent,
  operation: 'charge',
  key: (payment: Payment) => payment.id,
})
const p1: Payment = { id: 'p1', amount: 5 }
const own = () => options({ store: memoryStore(), onEvent: () => undefined })
const configInvalid = (option: string) => expect.objectContaining({ code: 'CONFIG_INVALID', option })
const failed = (code: string) => ({ error: expect.objectContaining({ code }) })

/** Its JSON is `{"currency":"EUR"}`, whatever the amount. */
class Price {
  readonly currency = 'EUR'
  readonly #cents: number
  constructor(cents: number) {
    this.#cents = cents
  }
  get cents(): number {
    return this.#cents
  }
}

function* rows() {
  yield expect.unreachable('it runs after its end')
}

afterEach(() => vi.restoreAllMocks())

test('V1 a run that a held lock skips would count as done: no operation takes such a function', async () => {
  const { store, operation } = own()
  const skipping = makeLocked(async (_: object) => ({ statusCode: 201 }), { store, key: 'till', onHeld: 'skip' })
  const alone = makeLocked(skipping, { store, key: 'account' })
  const wraps: readonly ((fn: never) => unknown)[] = [
    (fn) => makeIdempotent(fn, own()),
    (fn) => Idempotent(own())({}, 'pay', { value: fn } as never),
    (fn) => idempotentBatch(fn, { store, operation, key: ({ messageId }) => messageId }),
    (fn) => httpIdempotency(fn, { store, operation }),
    (fn) => fetchIdempotency(fn, { store, operation }),
  ]
  for (const wrap of wraps)
    for (const fn of [skipping, alone]) expect(() => wrap(fn as never)).toThrow(/skipped while its lock is held/)
  const step = withIdempotency({ store, operation, key: 1 }, ({ checkpoint }) => checkpoint('step', skipping as () => unknown))
  await expect(step).rejects.toThrow(/skipped while its lock is held/)
})

describe.each(wrappers)('wrapping by $name', ({ wrap }) => {
  test.each(['key', 'scope'])('I36 a text as %s would make all payments one: refused when it is wrapped', (option) => {
    for (const given of ['paymentId', ['paymentId'], undefined])
      expect(() => wrap(() => 1, { ...own(), [option]: given } as never)).toThrow(configInvalid(option))
  })

  test.each([
    ['key', async () => 'p1'],
    ['scope', async () => 'acme'],
    ['fingerprint', async () => 5],
    ['onError', async () => 'store'],
    ['storeWhen', async () => true],
  ])('I38 an async %s is refused when it is wrapped', (option, given) => {
    expect(() => wrap(() => 1, { ...own(), [option]: given } as never)).toThrow(configInvalid(option))
    expect(() => wrap(() => 1, { ...own(), [option]: given } as never)).toThrow(/at once/)
  })
})

test('I36 the types refuse a text as key or scope, and what is no plain JSON as fingerprint', () => {
  const charge = async (event: Payment): Promise<Payment> => event
  const valid = { store: memoryStore(), operation: 'charge', key: (event: Payment) => event.id }
  const attempts = [
    // @ts-expect-error: a function of the event
    () => makeIdempotent(charge, { ...valid, key: 'id' }),
    // @ts-expect-error: a function of the event
    () => makeIdempotent(charge, { ...valid, scope: 'tenant' }),
    // @ts-expect-error: a function of the event
    () => idempotent<Payment>({ ...valid, key: 'id' }),
    // @ts-expect-error: a function of the record
    () => idempotentBatch(async () => undefined, { ...valid, key: 'messageId' }),
    // @ts-expect-error: a function of the event
    () => httpIdempotency(async (_event: object) => ({}), { store: valid.store, operation: 'pay', scope: 'sub' }),
  ]
  for (const attempt of attempts) expect(attempt).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID' }))
  // @ts-expect-error: a function of the event
  expect(() => Idempotent<[Payment]>({ ...valid, key: 'id' })).toThrow('must be a function')
  // @ts-expect-error: an async function returns a promise
  expect(() => makeIdempotent(charge, { ...valid, fingerprint: async () => 1 })).toThrow(configInvalid('fingerprint'))
  // @ts-expect-error: a Map is {} as JSON
  makeIdempotent(charge, { ...valid, fingerprint: () => new Map() })
  // @ts-expect-error: so are Headers
  fetchIdempotency(() => new Response(), { store: valid.store, operation: 'pay', fingerprint: ({ headers }) => headers })
})

describe('callbacks and streams', () => {
  const streaming = Object.assign(async () => undefined, { [Symbol.for('aws.lambda.runtime.handler.streaming')]: 'response' })
  test.each([
    ['makeIdempotent', (fn: never) => makeIdempotent(fn, own())],
    ['makeLocked', (fn: never) => makeLocked(fn, { store: own().store, key: () => 'a' })],
    ['httpIdempotency', (fn: never) => httpIdempotency(fn, { store: own().store, operation: 'pay' })],
    ['fetchIdempotency', (fn: never) => fetchIdempotency(fn, { store: own().store, operation: 'pay' })],
    ['idempotentBatch', (fn: never) => idempotentBatch(fn, { store: own().store, operation: 'ship', key: () => 'm' })],
  ])('I39 what streams is refused when it is wrapped by %s', (_name, wrap) => {
    const generators = [function* () {}, async function* () {}]
    for (const fn of [streaming, ...generators]) expect(() => wrap(fn as never)).toThrow(/CONFIG_INVALID|streams|generator/)
  })

  test('I39 a callback is found where the host gives one only to a function that declares it, as Google’s does', async () => {
    type Handler = (event: object, context: object, callback?: () => void) => unknown
    const handler: Handler = (_event, _context, _callback) => expect.unreachable()
    const once = (fn: Handler) => makeIdempotent(fn, { ...own(), key: () => 'p1' })
    const alone = (fn: Handler) => makeLocked(fn, { store: own().store, key: 'a' })
    const calls = [once(handler), alone(handler), once(alone(handler)), alone(once(handler))]
    for (const call of calls)
      await expect(call.length > 2 ? call(p1, {}, () => undefined) : call(p1, {})).rejects.toThrow(/callback/)
  })

  test('I39 a callback is found where the host gives one only to a function that is not async, as the library async does', async () => {
    type Worker = (event: object, done?: () => void) => unknown
    const work = (worker: Worker) => (worker.constructor.name === 'AsyncFunction' ? worker(p1) : worker(p1, () => undefined))
    const once = (fn: Worker) => makeIdempotent(fn, { ...own(), key: () => 'p1' })
    const alone = (fn: Worker) => makeLocked(fn, { store: own().store, key: 'a' })
    const callsBack = vi.fn((_event: object, _done?: () => void) => undefined)
    for (const wrap of [once, alone, (fn: Worker) => once(alone(fn))]) {
      await expect(work(wrap((event, done) => callsBack(event, done)))).rejects.toThrow(/callback/)
      const counting: Worker = async (...args) => args.length
      for (const fn of [counting, counting.bind(undefined)]) expect(await work(wrap(fn))).toBe(1)
    }
    expect(callsBack).not.toHaveBeenCalled()
  })

  test('I39 a handler with a callback is found at its first call, and does not run', async () => {
    const handler = vi.fn((_event: object, _context: object, _callback: unknown) => undefined)
    Object.defineProperty(handler, 'length', { value: 3 })
    const context = { getRemainingTimeInMillis: () => 1000 }
    const calls = [
      makeIdempotent(handler as never, own()),
      makeLocked(handler as never, { store: own().store, key: () => 'a' }),
    ] as readonly ((...args: unknown[]) => Promise<unknown>)[]
    const done = () => undefined
    for (const call of calls)
      for (const args of [[context], [context, done], [undefined, done]])
        await expect(call(p1, ...args)).rejects.toThrow(/callback/)
    expect(handler).not.toHaveBeenCalled()
    // Outside Lambda three parameters are nothing special.
    const add = makeIdempotent(async (a: number, b: number, c: number) => a + b + c, { ...own(), key: (a: number) => a })
    expect(await add(1, 2, 3)).toBe(6)
  })

  test.each<[string, (pay: Paying) => Paying]>([
    [
      'a rest parameter',
      (pay) =>
        (...args) =>
          pay(...args),
    ],
    [
      'a default value',
      (pay) =>
        (event, context, done = () => undefined) =>
          pay(event, context, done),
    ],
  ])('I39 a callback behind %s shows when the function has run: once', async (_how, hide) => {
    const late = vi.fn((_event: Payment, _context: object, done?: () => void) => void setImmediate(() => done?.()))
    const [charge, alone] = [makeIdempotent(hide(late), own()), makeLocked(hide(late), { store: own().store, key: 'a' })]
    for (const call of [charge, charge, alone]) await expect(call(p1, {}, () => undefined)).rejects.toThrow(/has run.*callback/)
    expect(late).toHaveBeenCalledTimes(2)
    // Lambda on Node 22 gives one to all.
    const paying = makeIdempotent(hide(async () => 'paid') as () => Promise<string>, own() as never) as Paying
    expect(await paying(p1, {}, () => undefined)).toBe('paid')
  })
})
type Paying = (event: Payment, context: object, done?: () => void) => unknown

describe.each(places)('$name on $on', ({ name, backend, wrap }) => {
  test('I37 hooks that throw or reject are warnings, and change no outcome', async () => {
    const s = await stage(backend)
    const { store } = s.actor()
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue(undefined)
    const hooks = [
      async () => {
        throw new Error('of the hook')
      },
      () => {
        throw new Error('of the hook')
      },
      // biome-ignore lint/suspicious/noThenProperty: a promise of another library
      () => ({ then: (_done: unknown, fail: (error: Error) => void) => fail(new Error('of the hook')) }),
    ]
    for (const [index, onEvent] of hooks.entries()) {
      const charge = wrap(async ({ id }) => `charged ${id}`, { ...options({ store, onEvent }), traceparent: onEvent as never })
      for (const _ of [1, 2]) expect(await s.world.run(charge({ id: `${index}` }))).toBe(`charged ${index}`)
    }
    const judge = (() => Promise.reject(new Error('of the judge'))) as never
    const judged = { ...options(s.actor()), onError: judge, storeWhen: judge }
    expect(await s.world.run(wrap(async () => 'kept', judged)({ id: 'a' }))).toBe('kept')
    expect(await s.world.run(wrap(async () => 'other', judged)({ id: 'a' }))).toBe('kept')
    const declined = new Error('declined')
    expect(await s.world.run(outcome(wrap(() => Promise.reject(declined), judged)({ id: 'b' })))).toEqual({ error: declined })
    const warnings = warn.mock.calls.map(([warning]) => String(warning))
    for (const hook of ['onEvent', 'traceparent', 'onError', 'storeWhen'])
      expect(warnings).toContainEqual(expect.stringContaining(`${hook} failed`))
  })

  test.each<[string, () => unknown]>([
    ['returns', rows],
    ['gets from under a lock', () => withLock({ store: memoryStore(), key: 'a' }, () => rows())],
  ])('L36 what has charged does not charge again for a generator that it %s: all hear of it', async (_how, result) => {
    const s = await stage(backend)
    const a = s.actor()
    let charges = 0
    const run = () => {
      charges++
      return result()
    }
    const refused = { error: { code: 'CONFIG_INVALID', message: expect.stringContaining('has run, and gives a generator') } }
    for (const _ of [1, 2]) expect(await s.world.run(outcome(wrap(run, options(a))(p1)))).toMatchObject(refused)
    expect(charges).toBe(1)
    for (const _ of [1, 2]) await s.world.run(outcome(wrap(run, { ...options(a), onUnstorable: 'retry' })({ id: 'p2' })))
    expect(charges).toBe(3)
  })

  test.each<[string, () => unknown]>([
    ['a promise', () => Promise.resolve(1)],
    ['a promise that rejects', () => Promise.reject(new Error('nobody waits'))],
    ['a FormData', () => new FormData()],
    ['Headers', () => new Headers({ a: '1' })],
    ['a Map inside', () => ({ items: [new Map([[1, 2]])] })],
    ['a function', () => () => 1],
    ['an Error', () => Object.assign(new Error('declined'), { code: 1 })],
    ['NaN', () => Number.NaN],
    ['an invalid date', () => ({ day: new Date('31.12.2026') })],
    ['an amount whose toJSON returns nothing', () => ({ amount: { cents: 5, toJSON: () => undefined } })],
    ['an amount behind a getter of its class', () => new Price(5)],
    ['one behind a getter that it inherits', () => new (class Discount extends Price {})(5)],
  ])('I38 %s as fingerprint never counts as equal: it is refused', async (_what, fingerprint) => {
    const s = await stage(backend)
    const run = vi.fn()
    const charge = wrap(run, { ...options(s.actor()), fingerprint: fingerprint as never })
    expect(await s.world.run(outcome(charge(p1)))).toEqual(failed('KEY_INVALID'))
    expect(run).not.toHaveBeenCalled()
  })

  test('I38 a promise as key is refused, and its rejection ends nothing', async () => {
    const s = await stage(backend)
    for (const key of [() => Promise.resolve('p1'), () => Promise.reject(new Error('nobody waits'))]) {
      const charge = wrap(() => expect.unreachable(), { ...options(s.actor()), key: key as never })
      expect(await s.world.run(outcome(charge(p1)))).toEqual(failed('KEY_INVALID'))
    }
  })

  test('I38 bytes are a payload: equal ones, whatever holds them', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const charge = (fingerprint: () => Uint8Array) => s.world.run(outcome(wrap(() => 1, { ...options(a), fingerprint })(p1)))
    expect(await charge(() => new Uint8Array([1, 2]))).toEqual({ value: 1 })
    expect(await charge(() => Buffer.from([1, 2]))).toEqual({ value: 1 })
    expect(await charge(() => new Uint8Array([1, 3]))).toEqual(failed('FINGERPRINT_MISMATCH'))
  })

  test.each<[string, unknown]>([
    ['an integer beyond 2^53', 2 ** 53],
    ['a negative one', -(2 ** 60)],
    ['text with half an emoji', '😀'.slice(0, 1)],
    ['a member whose name has half an emoji', { ['😀'.slice(1)]: 1 }],
  ])('I42 %s is KEY_INVALID in key, scope and fingerprint', async (_what, value) => {
    const s = await stage(backend)
    const a = s.actor()
    for (const option of ['key', 'scope', 'fingerprint']) {
      const charge = wrap(() => expect.unreachable(), { ...options(a), [option]: () => value })
      expect(await s.world.run(outcome(charge(p1)))).toEqual(failed('KEY_INVALID'))
    }
  })

  test('I43 after a failure and after a crash the same key with another payload is still a mismatch', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const fingerprinted = (actor: Actor, version?: number) => ({
      ...options(actor),
      leaseMs: LEASE,
      fingerprint: (payment: Payment) => payment.amount,
      fingerprintVersion: version,
    })
    const declined = new Error('declined')
    const failing = wrap(() => Promise.reject(declined), fingerprinted(a))
    expect(await s.world.run(outcome(failing(p1)))).toEqual({ error: declined })
    const charge = wrap(async ({ amount }) => amount, fingerprinted(a))
    expect(await s.world.run(outcome(charge({ id: 'p1', amount: 6 })))).toEqual(failed('FINGERPRINT_MISMATCH'))
    expect(await s.world.run(charge(p1))).toBe(5)

    const dying = s.actor()
    const job = work()
    void wrap(job.run, fingerprinted(dying))({ id: 'p2', amount: 5 })
    await s.world.run(job.begun)
    dying.client.kill()
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(outcome(charge({ id: 'p2', amount: 6 })))).toEqual(failed('FINGERPRINT_MISMATCH'))
    // A deployment has changed the function: what it returns now is not compared with what it returned.
    const deployed = wrap(async () => 'after the deployment', fingerprinted(a, 1))
    expect(await s.world.run(deployed({ id: 'p1', amount: 500 }))).toBe(5)
    expect(await s.world.run(deployed({ id: 'p2', amount: 500 }))).toBe('after the deployment')
  })

  test('I50 duplicates get an error by which a framework answers as it did the first time', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const fields = { code: 'card_declined', statusCode: 402, expose: true, headers: { 'x-reason': 'funds' } }
    const thrown = [
      Object.assign(new Error('declined'), fields, { name: 'CardDeclined', headers: { ...fields.headers, 'Set-Cookie': 's' } }),
      { ...fields, name: 'CardDeclined', message: 'declined', card: '4111' },
    ]
    for (const [index, error] of thrown.entries()) {
      const charge = wrap(() => Promise.reject(error), { ...options(a), onError: 'store' })
      const payment = { id: `${index}` }
      expect(await s.world.run(outcome(charge(payment)))).toEqual({ error })
      const again = (await s.world.run(outcome(charge(payment)))) as { error: Error }
      expect(again.error).toBeInstanceOf(Error)
      expect({ ...again.error }).toEqual(fields)
      expect([again.error.name, again.error.message]).toEqual(['CardDeclined', 'declined'])
    }
  })

  test('I50 an error whose getters throw reaches its caller, and is stored', async () => {
    const s = await stage(backend)
    class ProviderError extends Error {
      readonly response: { readonly status: number } | undefined
      get status(): number {
        return (this.response as { readonly status: number }).status // the connection broke: there is none
      }
    }
    const error = new ProviderError('declined')
    const charge = wrap(() => Promise.reject(error), { ...options(s.actor()), onError: 'store' })
    expect(await s.world.run(outcome(charge(p1)))).toEqual({ error })
    expect(await s.world.run(outcome(charge(p1)))).toMatchObject({ error: { message: 'declined' } })
  })

  test('I51 an operation that calls itself hears so at once, by whatever store object it asks', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    for (const inner of [a, b]) {
      const again = wrap(async () => 'inner', { ...options(inner), waitMs: 60_000 })
      const startedAt = s.world.now
      const charge = wrap((payment, context) => again(payment, context), { ...options(a), waitMs: 60_000 })
      expect(await s.world.run(outcome(charge(p1)))).toEqual(failed('HELD_BY_CALLER'))
      expect(s.world.now - startedAt).toBeLessThan(1000)
    }
  })

  test('I51 another one’s attempt under the same key in another store is no call of its own', async () => {
    const s = await stage(backend)
    const elsewhere = (await backend.open(s.world)).connect(s.world.client())
    const [stranger, own] = [work(), options(s.actor())]
    const there = wrap(stranger.run, options({ ...elsewhere, onEvent: undefined }))
    const first = there(p1)
    await s.world.run(stranger.begun)
    expect(await s.world.run(outcome(wrap(() => there(p1), own)(p1)))).toEqual(failed('IN_PROGRESS'))
    stranger.finish('paid')
    await s.world.run(first)
  })

  test('I53 around a durable function it refuses at once, and says where to stand', async () => {
    const s = await stage(backend)
    const run = vi.fn()
    const charge = wrap(run, options(s.actor())) as (event: object, context: object) => Promise<unknown>
    const durable = { step: async () => undefined, runInChildContext: async () => undefined, lambdaContext: {} }
    const refusal = { error: { code: 'CONFIG_INVALID', message: expect.stringContaining('context.step') } }
    expect(await s.world.run(outcome(charge(p1, durable)))).toMatchObject(refusal)
    expect(run).not.toHaveBeenCalled()
    // From outside its wrapper only the event tells, which withIdempotency does not see.
    if (name === 'withIdempotency') return
    const raw = { DurableExecutionArn: 'arn:aws:lambda:…', CheckpointToken: 't', InitialExecutionState: {}, id: 'p1' }
    expect(await s.world.run(outcome(charge(raw, { getRemainingTimeInMillis: () => 1000 })))).toMatchObject(refusal)
    expect(run).not.toHaveBeenCalled()
  })

  test('I57 a failure that is a value is not kept where storeWhen says so', async () => {
    const s = await stage(backend)
    const results = [{ ok: false }, { ok: true }, { ok: true, late: true }]
    const charge = wrap(async () => results.shift(), { ...options(s.actor()), storeWhen: (result) => result.ok })
    const answers = [await s.world.run(charge(p1)), await s.world.run(charge(p1)), await s.world.run(charge(p1))]
    expect(answers).toEqual([{ ok: false }, { ok: true }, { ok: true }])
  })

  test('I57 a storeWhen that returns a method instead of calling it is warned of', async () => {
    const s = await stage(backend)
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const charge = wrap(async () => ({ id: 1, ok: () => false }), { ...options(s.actor()), storeWhen: (result) => result.ok })
    await s.world.run(charge(p1))
    expect(warn).toHaveBeenCalledWith(expect.stringMatching(/storeWhen.*function/))
  })

  test('I57 a result of which storeWhen says nothing is kept, with a warning', async () => {
    const s = await stage(backend)
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
    let charges = 0
    const charge = wrap(async () => ({ id: ++charges }), { ...options(s.actor()), storeWhen: (result) => result.ok })
    expect([await s.world.run(charge(p1)), await s.world.run(charge(p1))]).toEqual([{ id: 1 }, { id: 1 }])
    expect(warn).toHaveBeenCalledWith(expect.stringMatching(/storeWhen.*undefined/))
  })

  test('I38 a fingerprint that gives nothing compares nothing: a warning says so', async () => {
    const s = await stage(backend)
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const charge = wrap(async () => 'charged', { ...options(s.actor()), fingerprint: (payment) => payment.amount })
    await s.world.run(charge(p1))
    expect(warn).not.toHaveBeenCalled()
    await s.world.run(charge({ id: 'p2' }))
    expect(warn).toHaveBeenCalledWith(expect.stringMatching(/fingerprint.*undefined/))
  })

  test.each([
    [[undefined, undefined], 1],
    [{ amount: undefined }, 1],
    [[1250, undefined], 0],
    [[null], 0],
    [[], 0],
  ])('I38 so does a list or an object in which every value is missing: %j', async (given, warnings) => {
    const s = await stage(backend)
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
    await s.world.run(wrap(async () => 'charged', { ...options(s.actor()), fingerprint: () => given })(p1))
    expect(warn.mock.calls).toEqual(Array(warnings).fill([expect.stringMatching(/fingerprint.*undefined/)]))
  })
})

describe.each(backends)('on $name', (backend) => {
  /** The actor's store, which refuses completions until `untilMs` of true time. */
  function refusing(actor: Actor, code: AlonceError['code'], untilMs: number): Store {
    return {
      ...actor.store,
      execute: async (command, given) => {
        if (command.type !== 'once.complete' || actor.client.world.now >= untilMs) return actor.store.execute(command, given)
        throw new AlonceError(code, 'ExpiredTokenException', { maybeApplied: false })
      },
    }
  }

  test.each(['STORE_DENIED', 'STORE_UNAVAILABLE', 'STORE_NOT_FOUND', 'STORE_SCHEMA'] as const)(
    'I40 a completion that meets %s is sent until the lease ends; its caller does not wait for that',
    async (code) => {
      const s = await stage(backend)
      const a = s.actor()
      const startedAt = s.world.now
      let charges = 0
      const charge = (store: Store) => withIdempotency({ ...options(a), key: 'p1', store } as never, async () => ++charges)
      expect(await s.world.run(charge(refusing(a, code, startedAt + 35_000)))).toBe(1)
      expect(s.world.now - startedAt).toBeLessThan(12_000)
      expect(a.named('completion-failed')).toMatchObject([{ code }])
      await s.world.advance(40_000)
      expect(a.named('completed')).toHaveLength(1)
      expect(await s.world.run(charge(s.actor().store))).toBe(1)
      expect(a.client.pendingTimers).toBe(0)
    },
  )

  test('I40 what is refused to the end leaves the record to its lease, and no timer', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const store = refusing(a, 'STORE_DENIED', Number.POSITIVE_INFINITY)
    expect(await s.world.run(withIdempotency({ ...options(a), key: 'p1', store }, async () => 'charged'))).toBe('charged')
    await s.world.advance(16 * 60_000)
    expect(a.client.pendingTimers).toBe(0)
    expect((await s.record('charge', 'p1'))?.status).toBe('in-progress')
    expect(a.named('completion-failed')).toHaveLength(1)
  })

  test('I45 the signal aborts before the invocation ends, with the reason "deadline"', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const endsAt = s.world.now + 10_000
    const aborted = Promise.withResolvers<number>()
    const call = withIdempotency({ ...options(a), key: 'p1', context: s.lambda(10_000) }, ({ signal }) => {
      signal.addEventListener('abort', () => aborted.resolve(s.world.now))
      return aborted.promise.then(() => signal.reason.reason)
    })
    expect(await s.world.run(call)).toBe('deadline')
    expect(await aborted.promise).toBeLessThan(endsAt)
  })

  test('I45 so does the signal of a lock', async () => {
    const s = await stage(backend)
    const endsAt = s.world.now + 10_000
    const { store } = s.actor()
    const held = withLock({ store, key: 'a', context: s.lambda(10_000) }, async ({ signal }) => {
      await new Promise((resolve) => signal.addEventListener('abort', resolve))
      return [signal.reason.reason, s.world.now < endsAt]
    })
    expect(await s.world.run(held)).toEqual(['deadline', true])
  })

  test('I45 an abort by the signal is no final error', async () => {
    const s = await stage(backend)
    const charge = (fn: (operation: Operation) => unknown) =>
      s.world.run(outcome(withIdempotency({ ...options(s.actor()), key: 'p1', onError: 'store', timeoutMs: 200 }, fn)))
    const aborted = await charge(({ signal }) => once(new EventEmitter(), 'paid', { signal }))
    expect(aborted).toMatchObject({ error: { name: 'AbortError' } })
    expect(await charge(() => 'paid')).toEqual({ value: 'paid' })
  })

  const foreignAbort: unknown = runInNewContext("Object.assign(new Error(), { name: 'AbortError' })")
  const hasRun = new AlonceError('CONFIG_INVALID', 'The function has run', { maybeApplied: true })
  test.each([
    ['that say "not now" is no final error', [], { value: 'paid' }],
    ['within another is none either', [new AggregateError([AbortSignal.abort().reason])], { value: 'paid' }],
    ['of another realm, as under Jest, is none either', [foreignAbort], { value: 'paid' }],
    ['that says "it has run" is final', [hasRun], { error: { name: 'AggregateError' } }],
    ['with a refusal among them is final', [new Error('declined')], { error: { name: 'AggregateError' } }],
  ])('I45 an AggregateError of failures %s', async (_, others, second) => {
    const s = await stage(backend)
    const charge = (fn: () => unknown) =>
      s.world.run(outcome(withIdempotency({ ...options(s.actor()), key: 'p1', onError: 'store' }, fn)))
    const error = new AggregateError([new AlonceError('STORE_UNAVAILABLE', 'away'), AbortSignal.abort().reason, ...others])
    expect(await charge(() => Promise.reject(error))).toEqual({ error })
    expect(await charge(() => 'paid')).toMatchObject(second)
  })

  test('I45 a response that was fetched with the signal can be read to its end', async () => {
    const s = await stage(backend)
    const { store } = s.actor()
    const upstream = (signal: AbortSignal) => {
      const end = Promise.withResolvers<void>()
      signal.addEventListener('abort', () => end.reject(signal.reason))
      const body = new ReadableStream({
        async pull(controller) {
          await Promise.race([end.promise, new Promise(setImmediate)])
          controller.enqueue(new TextEncoder().encode('paid'))
          controller.close()
        },
      })
      return new Response(body)
    }
    const fetching = fetchIdempotency(async () => upstream(currentOperation().signal), { store, operation: 'pay' })
    const request = new Request('https://api.example.com', { method: 'POST', headers: { 'idempotency-key': 'k' } })
    expect(await (await s.world.run(fetching(request))).text()).toBe('paid')
    const direct = await s.world.run(withIdempotency({ store, operation: 'get', key: 1 }, ({ signal }) => upstream(signal)))
    expect(await direct.text()).toBe('paid')
  })

  test('I46 a message that comes back after ten days runs not again, and a failed one charges nobody twice', async () => {
    const s = await stage(backend)
    const a = s.actor()
    let [shipped, charges, fails] = [0, 0, true]
    const consumer = idempotentBatch(
      async ({ body }) => {
        if (body === 'ship') return ++shipped
        await currentOperation().checkpoint('charge', () => ++charges)
        if (fails) throw new Error('after the charge')
      },
      { store: a.store, operation: 'orders', key: ({ messageId }) => messageId, onRecordFailure: () => undefined },
    )
    const message = (messageId: string) => ({ messageId, body: messageId, attributes: { ApproximateReceiveCount: '1' } })
    const deliver = () => s.world.run(consumer({ Records: [message('ship'), message('charge')] as never }, s.lambda(60_000)))
    expect(await deliver()).toEqual({ batchItemFailures: [{ itemIdentifier: 'charge' }] })
    await s.world.advance(10 * DAY_MS)
    for (const key of ['ship', 'charge'])
      expect((await s.record('orders', key))?.purgeAtMs).toBeGreaterThan(s.world.now + 5 * DAY_MS)
    fails = false
    expect(await deliver()).toEqual({ batchItemFailures: [] })
    expect([shipped, charges]).toEqual([1, 1])
  })

  test('I47 after a forget the provider sees new keys for 400 days, whatever runs meanwhile', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const charge = (fn = async () => currentOperation().downstreamKey('charge')) =>
      s.world.run(outcome(withIdempotency({ ...options(a), key: 'p1' }, fn)))
    const old = await charge()
    const record = await s.record('charge', 'p1')
    const forget = { type: 'once.forget', owner: 'operator', fence: record?.fence as never, reason: 'refunded' } as const
    await s.world.run(a.store.execute({ ...forget, key: keyOf('charge', 'p1') }))
    const forgottenAt = s.world.now
    const lives = async () => ((await s.record('charge', 'p1'))?.purgeAtMs ?? 0) - forgottenAt
    expect(await lives()).toBeGreaterThanOrEqual(400 * DAY_MS)
    await charge(() => Promise.reject(new Error('declined')))
    expect(await lives()).toBeGreaterThanOrEqual(400 * DAY_MS)
    const renewed = await charge()
    expect(renewed).not.toEqual(old)
    expect(await lives()).toBeGreaterThanOrEqual(400 * DAY_MS)
    await s.world.advance(300 * DAY_MS)
    expect(await charge()).toEqual(renewed)
  })

  test('I51 code that an operation has left behind may call it again: it gets the result', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const finished = Promise.withResolvers<void>()
    let later: Promise<unknown> | undefined
    const charge = (fn: () => unknown) => withIdempotency({ ...options(a), key: 'p1' }, fn)
    const first = charge(() => {
      later = finished.promise.then(() => charge(() => 'a second run'))
      return 'charged'
    })
    expect(await s.world.run(first)).toBe('charged')
    finished.resolve()
    expect(await s.world.run(later as Promise<unknown>)).toBe('charged')
  })

  test('I52 a function that never returns gives its key up after timeoutMs, and with the invocation', async () => {
    const s = await stage(backend)
    const never = () => new Promise<string>(() => undefined)
    const limits = [() => ({ timeoutMs: 10_000 }), () => ({ context: s.lambda(10_000) })]
    for (const [key, limit] of limits.entries()) {
      const startedAt = s.world.now
      void withIdempotency({ ...options(s.actor()), key, ...limit() }, never)
      await s.world.settle()
      const next = withIdempotency({ ...options(s.actor()), key, waitMs: 600_000 }, async () => 'the next')
      expect(await s.world.run(next)).toBe('the next')
      expect(s.world.now - startedAt).toBeLessThan(10_000 + 60_000 + GRACE)
    }
  })

  test('I52 elsewhere an event tells that it is overdue', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const job = work()
    const call = withIdempotency({ ...options(a), key: 'p1' }, job.run)
    await s.world.run(job.begun)
    await s.world.advance(14 * 60_000)
    expect(a.named('overdue')).toEqual([])
    await s.world.advance(10 * 60_000)
    expect(a.named('overdue')).toMatchObject([{ operation: 'charge', durationMs: expect.any(Number) }])
    job.finish('at last')
    expect(await s.world.run(call)).toBe('at last')
  })
})

test('I42 two spellings of one text are two keys', async () => {
  const charge = makeIdempotent(async ({ id }: Payment) => id, own())
  const [nfc, nfd] = ['é'.normalize('NFC'), 'é'.normalize('NFD')]
  expect([await charge({ id: nfc }), await charge({ id: nfd })]).toEqual([nfc, nfd])
})

test('I54 two copies of the library in one process see the same operation and the same lock', async () => {
  vi.resetModules()
  const copy = (await import('alonce')) as typeof import('alonce')
  expect(copy.makeIdempotent).not.toBe(makeIdempotent)
  const key = makeIdempotent(async (_payment: Payment) => copy.currentOperation().key, own())
  expect(await key(p1)).toBe(keyOf('charge', 'p1'))
  const lock = makeLocked(async () => copy.currentLock().name, { store: memoryStore(), key: () => 'a' })
  expect(await lock()).toBe('a')
  const twice = makeIdempotent(
    copy.makeIdempotent(async (_payment: Payment) => 1, { ...own(), waitMs: 60_000 }),
    own(),
  )
  await expect(twice(p1)).resolves.toBe(1) // in two stores they are two operations
})

describe('what other decorators write on a method', () => {
  /** As `reflect-metadata` keeps it, and NestJS reads it: on the method itself, or on its prototypes. */
  const known = new WeakMap<object, Map<unknown, unknown>>()
  const inherited = (target: object | null): Map<unknown, unknown> =>
    new Map(target ? [...inherited(Object.getPrototypeOf(target)), ...(known.get(target) ?? [])] : [])
  const metadata = {
    getMetadataKeys: (target: object) => [...inherited(target).keys()],
    getMetadata: (key: unknown, target: object) => inherited(target).get(key),
    getOwnMetadataKeys: (target: object) => [...(known.get(target)?.keys() ?? [])],
    getOwnMetadata: (key: unknown, target: object) => known.get(target)?.get(key),
    defineMetadata: (key: unknown, value: unknown, target: object) =>
      known.set(target, new Map([...(known.get(target) ?? []), [key, value]])),
  }
  const set = (key: string) => (_target: object, _name: string, descriptor: PropertyDescriptor) => {
    metadata.defineMetadata(key, key, descriptor.value)
    descriptor.value[`own ${key}`] = key
    return descriptor
  }

  test.each([0, 1, 2])('I56 the decorated method keeps it, with %i of them below', (below) => {
    Object.assign(Reflect, metadata)
    try {
      const decorators = [set('route'), set('guards')]
      decorators.splice(below, 0, Idempotent(own() as never) as never)
      const method = async (_payment: Payment): Promise<number> => 1
      const first: PropertyDescriptor = { value: method, configurable: true, writable: true }
      const { value } = decorators.reduce((descriptor, decorate) => decorate({}, 'pay', descriptor) ?? descriptor, first)
      expect(value).not.toBe(method)
      expect(metadata.getOwnMetadataKeys(value).toSorted()).toEqual(['guards', 'route'])
      expect([value['own route'], value['own guards']]).toEqual(['route', 'guards'])
    } finally {
      for (const name of Object.keys(metadata)) Reflect.deleteProperty(Reflect, name)
    }
  })

  test('I56 and what it has only inherited, as from a decorator of @toss/nestjs-aop', () => {
    Object.assign(Reflect, metadata)
    try {
      const below = set('transaction')({}, 'pay', { value: async () => 1 }).value
      const descriptor = { value: Object.setPrototypeOf(async () => 1, below) }
      const decorate = Idempotent(own() as never) as never as ReturnType<typeof set>
      expect(metadata.getMetadata('transaction', decorate({}, 'pay', descriptor).value)).toBe('transaction')
    } finally {
      for (const name of Object.keys(metadata)) Reflect.deleteProperty(Reflect, name)
    }
  })
})

test('I53 the context of a durable function is found at any place among the arguments', async () => {
  const durable = { step: async () => undefined, runInChildContext: async () => undefined }
  const job = makeLocked(async (..._args: unknown[]) => 'ran', { store: memoryStore(), key: 'nightly', onHeld: 'skip' })
  for (const args of [[durable], ['day', 1, durable]]) await expect(job(...args)).rejects.toThrow(/context\.step/)
})

test('I53 batches and HTTP behind a durable function refuse as well', async () => {
  const durable = { step: async () => undefined, runInChildContext: async () => undefined } as never
  const store = memoryStore()
  const consumer = idempotentBatch(async () => undefined, { store, operation: 'ship', key: () => 'm' })
  await expect(consumer({ Records: [] }, durable)).rejects.toThrow(/context\.step/)
  const handler = httpIdempotency(async (_event: object) => ({}), { store, operation: 'pay' })
  await expect(handler(httpEvent({ headers: { 'Idempotency-Key': 'k' } }), durable)).rejects.toThrow(/context\.step/)
})

test('I57 a batch takes no storeWhen: a record fails by an error', () => {
  const attempt = () => idempotentBatch(async () => undefined, { ...own(), storeWhen: () => false } as never)
  expect(attempt).toThrow(configInvalid('storeWhen'))
})

test('I39 an async handler that takes Lambda’s callback is refused: its failures would count as done', async () => {
  const handler = async (_: Payment, __: object, callback: (error: Error) => void) => callback(new Error('provider is down'))
  const [context, callback] = [{ getRemainingTimeInMillis: () => 5000 }, vi.fn()]
  for (const call of [makeIdempotent(handler, own()), makeLocked(handler, { store: memoryStore(), key: 'k' })])
    await expect(call(p1, context, callback)).rejects.toEqual(configInvalid('fn'))
  expect(callback).not.toHaveBeenCalled()
})

test('a codec without an id is refused: nothing that it writes could be read', () => {
  const codec = { encode: () => new Uint8Array(), decode: () => 1 } as never
  expect(() => makeIdempotent((_: Payment) => 1, { ...own(), codec })).toThrow(configInvalid('codec'))
})

test.each([
  ['locks', 'nothing'],
  ['operations', 'nothing'],
  ['locks', 'a stream'],
  ['operations', 'a stream'],
])('a job that plans its next turn keeps few of the earlier %s, if it returns %s', async (kind, result) => {
  const [store, handles] = [memoryStore(), [] as WeakRef<object>[]]
  const { promise: kept, resolve } = Promise.withResolvers<number>()
  const count = () => {
    collectGarbage()
    resolve(handles.filter((handle) => handle.deref()).length)
  }
  const turn = async (key: number): Promise<void> => {
    const job = (handle: object) => {
      handles.push(new WeakRef(handle))
      setTimeout<[number]>(key < 100 ? turn : count, 1, key + 1)
      return result === 'a stream' ? new ReadableStream() : undefined
    }
    await (kind === 'locks' ? withLock({ store, key }, job) : withIdempotency({ store, operation: 'poll', key }, job))
  }
  await turn(0)
  expect(await kept).toBeLessThan(50)
})

test('L36 a map over an iterator is as lazy as a generator, and is refused', async () => {
  const payAll = () => Object(new Set(['ann']).values()).map(async (name: string) => name)
  await expect(withLock({ store: memoryStore(), key: 'k' }, payAll)).rejects.toEqual(configInvalid('fn'))
  await expect(withIdempotency({ ...own(), key: 'p1' }, payAll)).rejects.toEqual(configInvalid('fn'))
})

test('L36 an async generator that a compiler has rewritten for an older target is refused too', async () => {
  const { code } = transformSync('async function* payAll() { yield 1 }', { target: 'es2017' })
  const payAll = new Function(`${code}; return payAll`)()
  await expect(withLock({ store: memoryStore(), key: 'k' }, payAll)).rejects.toEqual(configInvalid('fn'))
  await expect(withIdempotency({ ...own(), key: 'p1' }, payAll)).rejects.toEqual(configInvalid('fn'))
})

test('the attempt that takes a step gets its value itself: as JSON, a refusal might look like a success', async () => {
  const declined = Object.assign(new Error('declined'), { toJSON: () => ({}) })
  const pay = async ({ checkpoint }: Operation) => (await checkpoint('charge', () => declined)) === declined
  expect(await withIdempotency({ ...own(), key: 'p1' }, pay)).toBe(true)
})

test.each([undefined, {}, Buffer.from([200]), '🎁'.slice(0, 1)])(
  'the name of a step or a downstream key that is made of %o is refused: all would be one',
  (id) =>
    withIdempotency({ ...own(), key: 'p1' }, async ({ checkpoint, downstreamKey }) => {
      await expect(checkpoint(`charge-${id}`, () => 1)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
      await expect(checkpoint(`${id}_charge`, () => 1)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
      expect(() => downstreamKey(`charge_${id}`)).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID' }))
    }),
)

test('a page of an SDK that has been loaded is no generator, though it has next and iterates', async () => {
  const page = { result: [1], next: () => undefined, async *[Symbol.asyncIterator]() {} }
  expect(await withLock({ store: memoryStore(), key: 'k' }, () => page)).toBe(page)
})

test('promises in arrays within arrays are waited for, and their failure is the operation’s', async () => {
  const payAll = () => Promise.all([['ann'], ['bob']].map((names) => names.map((name) => Promise.reject(new Error(name)))))
  await expect(withIdempotency({ ...own(), key: 'p1' }, payAll)).rejects.toThrow('ann')
})

test('a promise is not given to a codec for a result', async () => {
  const codec = { id: 'own', encode: (value: unknown) => Buffer.from(JSON.stringify(value)), decode: () => 1 }
  await expect(storedValue(Promise.resolve(1), codec, 100)).rejects.toMatchObject({ code: 'RESULT_NOT_SERIALIZABLE' })
})

test.each(['key', 'scope', 'fingerprint'])(
  'a %s that reads `this` is refused: in sloppy code all objects would be one',
  async (option) => {
    const bill = vi.fn((_: Payment) => 1)
    const customer = { id: 'ann', bill: makeIdempotent(bill, { ...own(), [option]: new Function('return this.id + ":may"') }) }
    await expect(customer.bill(p1)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
    expect(bill).not.toHaveBeenCalled()
  },
)

test('a key has the same `this` in each call: memoize-one compares it', async () => {
  const key = vi.fn((_: Payment) => 1)
  for (const _ of [1, 2]) await makeIdempotent((_: Payment) => 1, { ...own(), key })(p1)
  expect(new Set(key.mock.contexts).size).toBe(1)
})

test('I29 a record that throws what can’t be looked at fails alone, and its batch ends', async () => {
  const { proxy, revoke } = Proxy.revocable({}, {})
  revoke()
  const consumer = idempotentBatch(({ body }) => (body === 'odd' ? Promise.reject(proxy) : Promise.resolve()), {
    ...own(),
    key: ({ body }) => body,
  })
  const Records = ['odd', 'fine'].map((body) => ({ messageId: body, body, attributes: {} })) as never
  expect(await consumer({ Records }, { getRemainingTimeInMillis: () => 60_000 })).toEqual({
    batchItemFailures: [{ itemIdentifier: 'odd' }],
  })
})

test('I23 a handler that sorts the event’s records changes nothing of what is reported', async () => {
  const Records = ['bad', 'fine'].map((body) => ({ messageId: body, body, attributes: {} }))
  const onRecordFailure = vi.fn()
  const consumer = idempotentBatch(async ({ body }) => (body === 'bad' ? Promise.reject(new Error('no')) : Records.reverse()), {
    ...own(),
    key: ({ body }) => body,
    onRecordFailure,
  })
  await consumer({ Records } as never, { getRemainingTimeInMillis: () => 60_000 })
  expect(onRecordFailure.mock.calls).toMatchObject([[{ record: { body: 'bad' } }]])
})
