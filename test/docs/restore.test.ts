import { withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'
import { DAY_MS } from '../../lib/records/time.ts'
import { World } from '../support/world.ts'

// docs/operate/restore.md: a payout may run once in six days. The last one was two days ago, and the backup lacks it.
test.each([
  ['what is left of its retainMs', 4, ['recorded', 'paid']],
  ['all of its retainMs', 6, ['recorded', 'recorded']],
  ['31 days', 31, ['recorded', 'recorded']],
])('O14 a key that is meant to run again, recorded for %s', async (_what, days, answers) => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const payout = (retainDays: number, result: string) =>
    world.run(withIdempotency({ store, operation: 'payout', key: 'ann', retainMs: retainDays * DAY_MS }, () => result))
  await payout(days, 'recorded')
  await world.advance(3 * DAY_MS)
  const duplicate = await payout(6, 'paid')
  await world.advance(2 * DAY_MS)
  expect([duplicate, await payout(6, 'paid')]).toEqual(answers)
})

test.each([
  ['a function', () => 'store' as const, 'CanceledError'],
  ['the word', 'store', 'charged'],
] as const)('O14 a payment that an operator has cancelled, recorded with %s as onError', async (_what, onError, answer) => {
  const payment = { store: memoryStore(), operation: 'pay', key: 1, onEvent: () => undefined }
  const cancel = () => Promise.reject(Object.assign(new Error('Cancelled.'), { name: 'CanceledError' }))
  await expect(withIdempotency({ ...payment, onError }, cancel)).rejects.toThrow('Cancelled.')
  expect(await withIdempotency(payment, () => 'charged').catch(({ name }) => name)).toBe(answer)
})

// An order was charged, found sold out and refunded after the backup. Now the goods are back, and a duplicate comes.
test.each([
  ['its error', 'store', 'SoldOut'],
  ['its steps alone', 'retry', 'shipped'],
] as const)('O14 an operation that has failed for good, recorded with %s', async (_what, onError, answer) => {
  const order = { store: memoryStore(), operation: 'order', key: 1, onEvent: () => undefined }
  const script = withIdempotency({ ...order, onError }, async ({ checkpoint }) => {
    await checkpoint('charge', () => 'ch_1')
    throw Object.assign(new Error('Sold out.'), { name: 'SoldOut' })
  })
  await expect(script).rejects.toThrow('Sold out.')
  expect(await withIdempotency(order, () => 'shipped').catch(({ name }) => name)).toBe(answer)
})
