import middy from '@middy/core'
import { AlonceError, currentOperation, electLeader, makeIdempotent, type Store, withIdempotency, withLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { aloncePlugin, idempotent } from 'alonce/middy'
import type { Context } from 'aws-lambda'
import { expect, test, vi } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { World } from '../support/world.ts'

/** The first look-up fails, and the second finds the charge. */
function setUp(failure: unknown) {
  const world = new World()
  const common = { store: memoryStore({ runtime: world.client() }), onEvent: () => undefined }
  let lookUps = 0
  const onCrash = { reconcile: () => (lookUps++ === 0 ? Promise.reject(failure) : { result: 'paid' }) }
  const options = { ...common, operation: 'pay', onCrash }
  const later = (call: () => unknown) =>
    world
      .advance(61_000)
      .then(call)
      .catch((error: unknown) => error)
  return { common, options, later, pay: () => withIdempotency({ ...options, key: 1 }, charge) }
}

const charge = () => Promise.reject(new Error('no answer'))

async function toldAfter(failure: unknown): Promise<unknown> {
  const { pay, later } = setUp(failure)
  await later(pay)
  return later(pay)
}

test.each([
  { status: 404 },
  { code: 'NOT_FOUND' }, // tRPC
  { code: 5 }, // gRPC
  { name: 'UnrecoverableError' }, // BullMQ
  new AlonceError('RESULT_TOO_LARGE', 'It has run.'),
  null,
])('a look-up that fails with %j is not told as the answer to a payment that may have been made', async (failure) => {
  expect(await toldAfter(failure)).toMatchObject({ code: 'OUTCOME_UNCERTAIN', status: 503, statusCode: 503, cause: failure })
})

test('a look-up in a step keeps its "not found" for the next reconcile', async () => {
  const { options, later } = setUp(undefined)
  const find = vi.fn(() => 'charged').mockReturnValueOnce('not found')
  const found: string[] = []
  async function reconcile(): Promise<'hold'> {
    found.push(await currentOperation().checkpoint('look-up', find))
    return 'hold'
  }
  for (const _call of [1, 2, 3]) await later(() => withIdempotency({ ...options, key: 1, onCrash: { reconcile } }, charge))
  expect(found).toEqual(['not found', 'not found'])
})

test('an operation around the payment does not store the failure of a look-up for good', async () => {
  const { common, pay, later } = setUp(new Error('connection reset'))
  const checkOut = () => withIdempotency({ ...common, operation: 'check-out', key: 1, onError: 'store' }, pay)
  await later(pay)
  await later(checkOut)
  expect(await later(checkOut)).toBe('paid')
})

test('behind HTTP, the client is asked to come again', async () => {
  const { options, later } = setUp(new TypeError('a mistake'))
  const handler = fetchIdempotency(charge, options)
  const pay = () => handler(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k1' } }))
  await later(pay)
  const answer = (await later(pay)) as Response
  expect([answer.status, answer.headers.get('Retry-After')]).toEqual([503, '1'])
})

test('a look-up that times out keeps an operation around the payment held, as any time-out does', async () => {
  const { common, pay, later } = setUp(new DOMException('', 'TimeoutError'))
  const checkOut = () => withIdempotency({ ...common, operation: 'check-out', key: 1, onCrash: 'hold', onError: 'retry' }, pay)
  await later(pay)
  await later(checkOut)
  expect(await later(checkOut)).toMatchObject({ code: 'IN_PROGRESS' })
})

test.each([
  ['AbortError', undefined],
  ['TimeoutError', expect.any(AlonceError)],
])('after a leader’s stop, the %s of a look-up counts as any other does', async (name, told) => {
  const { common, pay, later } = setUp(new DOMException('', name))
  const stop = new AbortController()
  const onLeading = () => pay().finally(() => stop.abort())
  await later(pay)
  expect(await later(() => electLeader({ ...common, key: 'leader', signal: stop.signal }, { onLeading }))).toEqual(told)
})

test.each(['STORE_DENIED', 'LEASE_LOST', 'OUTCOME_UNCERTAIN'] as const)('%s comes out of a look-up as it is', async (code) => {
  expect(await toldAfter(new AlonceError(code, 'not now'))).toMatchObject({ code, message: 'not now' })
})

test('a look-up that finds a lock held keeps the time after which to call again', async () => {
  const held = new AlonceError('LOCK_HELD', 'held', { retryAfterMs: 7000 })
  expect(await toldAfter(held)).toMatchObject({ code: 'OUTCOME_UNCERTAIN', headers: { 'Retry-After': '7' } })
})

test('the reason goes to the log, and not into the message, which some frameworks send to the client', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  expect(String(await toldAfter(new Error('The API key has expired.')))).not.toContain('API key')
  expect(warned).toHaveBeenCalledExactlyOnceWith('alonce: reconcile failed: The API key has expired.')
})

test('a leader that is stopped with a reason of its own does not fail by a look-up that throws it', async () => {
  const { common, pay, later } = setUp('SIGTERM')
  const stop = new AbortController()
  const onLeading = () => pay().finally(() => stop.abort('SIGTERM'))
  await later(pay)
  expect(await later(() => electLeader({ ...common, key: 'leader', signal: stop.signal }, { onLeading }))).toBeUndefined()
})

test('a function keeps its reconcile when the options are merged anew for another', async () => {
  const { options, later } = setUp(undefined)
  const onCrash = { reconcile: () => ({ result: 'charged' }) }
  const pay = makeIdempotent((): Promise<string> => charge(), { ...options, key: () => 1, onCrash })
  onCrash.reconcile = () => ({ result: 'refunded' })
  await later(pay)
  expect(await later(pay)).toBe('charged')
})

interface Options {
  readonly store: Store
  readonly onEvent: () => void
  readonly operation: string
  readonly key: () => number
  readonly onCrash: { reconcile(): Promise<'retry'> }
}
type Call = (options: Options, handler: () => Promise<unknown>, context: Context) => Promise<unknown>

/** Entrances that do not get to their handler after a `reconcile` of two seconds, of the invocation's ten. */
const CUT_OFF: { readonly [name: string]: Call } = {
  'a lock around it ends': (options, handler) =>
    withLock({ store: options.store, onEvent: options.onEvent, key: 'account', timeoutMs: 1000 }, () =>
      withIdempotency(options, handler),
    ),
  'a batch runs out of time': (options, handler, context) => {
    const record = { messageId: 'm', body: '', attributes: { ApproximateReceiveCount: '1' }, eventSourceARN: 'arn:aws:sqs:r:1:q' }
    return idempotentBatch(handler, { ...options, minRemainingMs: 8500, onRecordFailure: () => undefined })(
      { Records: [record] },
      context,
    )
  },
  'a later middleware answers': (options, handler, context) =>
    middy(handler, aloncePlugin())
      .use(idempotent(options))
      .before(() => 'from a cache')({}, context as never),
}

test.each(Object.entries(CUT_OFF))('a charge that reconcile has noted stays held if %s', async (_, call) => {
  const world = new World()
  const runtime = world.client()
  const reconcile = vi.fn(async () => {
    await currentOperation().checkpoint('charge', () => 'found')
    await sleep(runtime.timer, 2000)
    return 'retry' as const
  })
  const options = {
    store: memoryStore({ runtime }),
    onEvent: () => undefined,
    operation: 'pay',
    key: () => 1,
    onCrash: { reconcile },
  }
  const handler = vi.fn(() => currentOperation().checkpoint('charge', charge))
  await expect(world.run(withIdempotency(options, handler))).rejects.toThrow('no answer')
  await world.advance(61_000)
  const end = runtime.clock.wall() + 10_000
  const context = { awsRequestId: 'r', getRemainingTimeInMillis: () => end - runtime.clock.wall() } as Context
  await world.run(Promise.allSettled([call(options, handler, context)]))
  expect([handler.mock.calls.length, reconcile.mock.calls.length]).toEqual([1, 1])
  await world.advance(30 * 86_400_000)
  expect(await world.run(withIdempotency(options, handler))).toBe('found')
  expect(reconcile).toHaveBeenCalledTimes(2)
})

test.each([401, 429])('I11 a response of %i does not lift the hold of an earlier attempt', async (status) => {
  const { options, later } = setUp(undefined)
  const reconcile = vi.fn(() => 'retry' as const)
  const statuses = [500, status, 201]
  const app = () => new Response('', { status: statuses.shift() ?? 0 })
  const handler = fetchIdempotency(app, { ...options, onCrash: { reconcile } })
  const post = () => handler(new Request('https://shop.example/pay', { method: 'POST', headers: { 'idempotency-key': 'k' } }))
  expect([await later(post), await later(post), await later(post)]).toMatchObject([{ status: 500 }, { status }, { status: 201 }])
  expect(reconcile).toHaveBeenCalledTimes(2)
})

test.each([
  ['fails', () => Promise.reject(new Error('time-out')), { code: 'OUTCOME_UNCERTAIN' }, 'paid'],
  ['finds nothing', async () => undefined, { code: 'CONFIG_INVALID' }, 'paid'],
  ['finds a refusal', async () => new Error('declined'), { message: 'declined' }, expect.objectContaining({ name: 'Error' })],
])('a promise as the error of a decision is waited for: one that %s', async (_what, lookUp, first, second) => {
  const { options, later } = setUp(undefined)
  const decisions = [() => ({ error: lookUp() })]
  const onCrash = { reconcile: () => decisions.shift()?.() ?? { result: 'paid' } }
  const pay = () => withIdempotency({ ...options, onCrash, key: 1 }, charge)
  await later(pay)
  expect(await later(pay)).toMatchObject(first)
  expect(await later(pay)).toEqual(second)
})
