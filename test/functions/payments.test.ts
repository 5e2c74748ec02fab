import { faultyStore } from 'alonce/testing'
import type { Context } from 'aws-lambda'
import { expect, test } from 'vitest'
import { postEvent } from '../../demo/clients.ts'
import { type PaymentsHandler, paymentsHandler } from '../../functions/payments/handler.ts'
import type { Payment } from '../../functions/payments/payment.ts'
import { type Charge, OutcomeUnknown, type PaymentProvider } from '../../functions/payments/provider.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { World } from '../support/world.ts'

const payment: Payment = { paymentId: 'p1', accountId: 'a1', amountMinor: 1250, currency: 'EUR' }
const context = { awsRequestId: 'r1', getRemainingTimeInMillis: () => 10_000 } as Context

/** A provider that records its requests, and gives prepared answers. */
class FakeProvider implements PaymentProvider {
  readonly asked: { readonly paymentId: string; readonly key: string | undefined }[] = []
  answer: (count: number) => Promise<Charge> = async (count) => ({ outcome: 'charged', chargeId: `ch_${count}` })

  charge({ paymentId }: Payment, key: string | undefined): Promise<Charge> {
    return this.answer(this.asked.push({ paymentId, key }))
  }
}

function payments() {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const provider = new FakeProvider()
  return { world, provider, handler: paymentsHandler({ store, provider }) }
}

const post = async (handler: PaymentsHandler, body: object, caller?: string) => {
  const answer = await handler(postEvent(body, caller), context)
  return { status: answer.statusCode, headers: answer.headers ?? {}, body: JSON.parse(answer.body ?? 'null') }
}

/** The same answer, marked as a replay. */
const replayOf = <A extends { readonly headers: object }>(answer: A): A => ({
  ...answer,
  headers: { ...answer.headers, 'Idempotency-Replayed': 'true' },
})

test('Each payment is charged with its own downstream key', async () => {
  const { handler, provider } = payments()
  expect(await post(handler, payment)).toMatchObject({ status: 200, body: { paymentId: 'p1', chargeId: 'ch_1' } })
  await post(handler, { ...payment, paymentId: 'p2' })
  const keys = provider.asked.map(({ key }) => key)
  expect(keys[0]).toBeTypeOf('string')
  expect(new Set(keys).size).toBe(2)
})

test('V6 a decline that the store has not taken is not told: the client sends the payment again', async () => {
  const [world, provider] = [new World(), new FakeProvider()]
  const store = faultyStore(memoryStore({ runtime: world.client() }))
  provider.answer = async () => {
    store.wire.cut()
    return { outcome: 'refused', reason: 'no funds' }
  }
  const handler = paymentsHandler({ store, provider, onEvent: () => undefined })
  expect(await world.run(post(handler, payment))).toMatchObject({ status: 503 })
})

test('I43 a paymentId that comes again after years is charged no more, whatever its amount', async () => {
  const { world, handler, provider } = payments()
  const first = await post(handler, payment)
  await world.advance(1000 * 86_400_000)
  expect(await post(handler, { ...payment, amountMinor: 100_000 })).toMatchObject({ status: 422 })
  expect([await post(handler, payment), provider.asked.length]).toEqual([replayOf(first), 1])
})

test('O5 two shops that choose the same paymentId are charged apart, and neither sees the other’s receipt', async () => {
  const { handler, provider } = payments()
  const roles = 'arn:aws:sts::111122223333:assumed-role'
  const [a, b] = [await post(handler, payment, `${roles}/shop-a/s1`), await post(handler, payment, `${roles}/shop-b/s1`)]
  expect([a.body.chargeId, b.body.chargeId]).toEqual(['ch_1', 'ch_2'])
  expect(new Set(provider.asked.map(({ key }) => key)).size).toBe(2)
  // A retry may come from another session of the same role.
  expect(await post(handler, payment, `${roles}/shop-a/s2`)).toEqual(replayOf(a))
  const unsigned = { ...postEvent(payment), requestContext: {} } as never
  expect(await handler(unsigned, context)).toMatchObject({ statusCode: 403 })
  expect(provider.asked).toHaveLength(2)
})

test('A duplicate gets the first answer, without a request to the provider', async () => {
  const { handler, provider } = payments()
  const first = await post(handler, payment)
  expect(first.headers).not.toHaveProperty('Idempotency-Replayed')
  expect(await post(handler, payment)).toEqual(replayOf(first))
  expect(provider.asked).toHaveLength(1)
})

test('A duplicate during the first call is told when to retry', async () => {
  const { handler, provider, world } = payments()
  const gate = Promise.withResolvers<Charge>()
  provider.answer = () => gate.promise
  const first = post(handler, payment)
  await world.settle()
  const duplicate = await world.run(post(handler, payment))
  expect(duplicate).toMatchObject({ status: 409, body: { code: 'IN_PROGRESS' } })
  expect(Number(duplicate.headers['Retry-After'])).toBeGreaterThanOrEqual(1)
  gate.resolve({ outcome: 'charged', chargeId: 'ch_1' })
  expect((await world.run(first)).status).toBe(200)
  expect(provider.asked).toHaveLength(1)
})

test('Payments of one account are charged one after the other, and payments of two accounts at the same time', async () => {
  const { handler, provider, world } = payments()
  const gate = Promise.withResolvers<Charge>()
  provider.answer = () => gate.promise
  const all = Promise.all([
    post(handler, payment),
    post(handler, { ...payment, paymentId: 'p2' }),
    post(handler, { ...payment, paymentId: 'p3', accountId: 'a2' }),
  ])
  await world.settle()
  expect(provider.asked.map(({ paymentId }) => paymentId)).toEqual(['p1', 'p3'])
  gate.resolve({ outcome: 'charged', chargeId: 'ch' })
  expect((await world.run(all)).map(({ status }) => status)).toEqual([200, 200, 200])
})

test('A charge with an unknown outcome is retried with the same downstream key', async () => {
  const { handler, provider } = payments()
  provider.answer = async () => {
    throw new OutcomeUnknown('timed out')
  }
  const unknown = await post(handler, payment)
  expect(unknown.status).toBe(503)
  expect(unknown.headers['Retry-After']).toBe('1')

  provider.answer = async () => ({ outcome: 'charged', chargeId: 'ch_1' })
  const charged = await post(handler, payment)
  expect(charged.status).toBe(200)
  expect(charged.headers).not.toHaveProperty('Idempotency-Replayed')
  expect(provider.asked).toHaveLength(2)
  expect(provider.asked[1]?.key).toBe(provider.asked[0]?.key)
})

test('A declined payment is stored and replayed', async () => {
  const { handler, provider } = payments()
  provider.answer = async () => ({ outcome: 'refused', reason: 'card declined' })
  const refused = await post(handler, payment)
  expect(refused).toMatchObject({ status: 402, body: { message: 'card declined' } })
  expect(await post(handler, payment)).toEqual(replayOf(refused))
  expect(provider.asked).toHaveLength(1)
})

test('The same payment id with another amount is refused, and charges nothing', async () => {
  const { handler, provider } = payments()
  await post(handler, payment)
  expect(await post(handler, { ...payment, amountMinor: 1 })).toMatchObject({
    status: 422,
    body: { code: 'FINGERPRINT_MISMATCH' },
  })
  expect(provider.asked).toHaveLength(1)
})

test('An unexpected error is thrown, for Lambda to report', async () => {
  const { handler, provider } = payments()
  provider.answer = () => Promise.reject(new TypeError('a bug'))
  await expect(post(handler, payment)).rejects.toThrow('a bug')
})

test.each([
  ['no JSON', undefined],
  ['no payment id', { ...payment, paymentId: undefined }],
  ['an empty payment id', { ...payment, paymentId: '' }],
  ['an account id that is not a string', { ...payment, accountId: 7 }],
  ['a broken amount', { ...payment, amountMinor: 12.5 }],
  ['an amount of nothing', { ...payment, amountMinor: 0 }],
  ['an amount in text', { ...payment, amountMinor: '1250' }],
  ['an unknown currency', { ...payment, currency: 'euro' }],
])('A request with %s is answered 400 before anything is charged', async (_what, body) => {
  const { handler, provider } = payments()
  const event = body ? postEvent(body) : { ...postEvent({}), body: 'not JSON' }
  expect(await handler(event, context)).toMatchObject({ statusCode: 400 })
  expect(provider.asked).toHaveLength(0)
})

test('A body in base64 is read', async () => {
  const { handler } = payments()
  const event = { ...postEvent({}), isBase64Encoded: true, body: Buffer.from(JSON.stringify(payment)).toString('base64') }
  expect(await handler(event, context)).toMatchObject({ statusCode: 200 })
})
