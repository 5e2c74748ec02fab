import { AlonceError, withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'
import { World } from '../support/world.ts'

async function toldAfter(failure: unknown): Promise<unknown> {
  const world = new World()
  const onCrash = { reconcile: () => Promise.reject(failure) }
  const options = { store: memoryStore({ runtime: world.client() }), operation: 'pay', key: 1, onCrash, onEvent: () => undefined }
  const pay = () => withIdempotency(options, () => Promise.reject(new Error('no answer'))).catch((error: unknown) => error)
  await pay()
  await world.advance(61_000)
  return pay()
}

test.each([
  { status: 404 },
  { statusCode: 400 },
  { status: 200 },
  { status: 302 },
  { code: 404 },
  { cause: { status: 404 } },
  { output: { statusCode: 404 } },
])('a look-up that fails with %j is not told as the answer to a payment that may have been made', async (failure) => {
  expect(await toldAfter(failure)).toMatchObject({ code: 'OUTCOME_UNCERTAIN', statusCode: 503, cause: failure })
})

test.each([{ status: 500 }, new TypeError('a mistake'), null])(
  'another failure of a look-up comes out as it is: %j',
  async (failure) => {
    expect(await toldAfter(failure)).toBe(failure)
  },
)

test('a look-up that finds a lock held keeps the time after which to call again', async () => {
  const held = new AlonceError('LOCK_HELD', 'held', { retryAfterMs: 7000 })
  expect(await toldAfter(held)).toMatchObject({ code: 'OUTCOME_UNCERTAIN', headers: { 'Retry-After': '7' } })
})
