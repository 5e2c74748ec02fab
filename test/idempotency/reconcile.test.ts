import { AlonceError, currentOperation, electLeader, makeIdempotent, withIdempotency, withLock } from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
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

test('a charge that reconcile has noted stays held if the function is never called: a free record would be purged', async () => {
  const world = new World()
  const runtime = world.client()
  const common = { store: memoryStore({ runtime }), onEvent: () => undefined }
  const reconcile = vi.fn(async () => {
    await currentOperation().checkpoint('charge', () => 'found')
    await sleep(runtime.timer, 2000)
    return 'retry' as const
  })
  const options = { ...common, operation: 'pay', key: 1, onCrash: { reconcile } }
  const pay = () => withIdempotency(options, ({ checkpoint }) => checkpoint('charge', charge))
  await expect(world.run(pay())).rejects.toThrow('no answer')
  await world.advance(61_000)
  const cutOff = world.run(withLock({ ...common, key: 'account', timeoutMs: 1000 }, pay))
  await expect(cutOff).rejects.toMatchObject({ reason: 'deadline' })
  await world.advance(3 * 86_400_000)
  expect(await world.run(pay())).toBe('found')
  expect(reconcile).toHaveBeenCalledTimes(2)
})
