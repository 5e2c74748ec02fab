import { readFileSync } from 'node:fs'
import { DatabaseSync } from 'node:sqlite'
import { withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'

const guide = readFileSync(new URL('../../docs/guides/effects.md', import.meta.url), 'utf8')
const [RESERVE = '', RELEASE = ''] = guide.match(/UPDATE orders [^`]+/g) ?? []
const ORDERS = "CREATE TABLE orders AS SELECT 'o1' AS id, 'open' AS status, NULL AS payment"

test('the guide’s release lets the next payment in, and when it is repeated, no third', () => {
  using shop = new DatabaseSync(':memory:')
  shop.exec(ORDERS)
  const send = (sql: string, key: string) => shop.prepare(sql).run({ id: 'o1', key }).changes
  expect([send(RESERVE, 'p1'), send(RELEASE, 'p1'), send(RESERVE, 'p2')]).toEqual([1, 1, 1])
  expect([send(RELEASE, 'p1'), send(RESERVE, 'p3')]).toEqual([0, 0])
})

test('the guide’s look before the charge finds only a reservation that still stands', () => {
  using shop = new DatabaseSync(':memory:')
  shop.exec(ORDERS)
  const look = shop.prepare(guide.match(/SELECT 1 FROM orders [^`]+/)?.[0] ?? '')
  const mayChargeAfter = (sql: string, key: string) => {
    shop.prepare(sql).run({ id: 'o1', key })
    return ['p1', 'p2'].filter((one) => look.get({ id: 'o1', key: one }))
  }
  expect([mayChargeAfter(RESERVE, 'p1'), mayChargeAfter(RELEASE, 'p1'), mayChargeAfter(RESERVE, 'p2')]).toEqual([
    ['p1'],
    [],
    ['p2'],
  ])
})

function reserve(shop: DatabaseSync, key: string): boolean {
  if (shop.prepare(RESERVE).run({ id: 'o1', key }).changes) return true
  if (shop.prepare('SELECT status FROM orders').get()?.['status'] === 'paid') return false
  throw new Error('not yet')
}

test('a payment that has met the reservation of a declined one gets the order at its retry', async () => {
  using shop = new DatabaseSync(':memory:')
  shop.exec(ORDERS)
  const own = { store: memoryStore(), operation: 'pay', key: 'p2' }
  const pay = () => withIdempotency(own, ({ checkpoint }) => checkpoint('reserve', () => reserve(shop, 'p2')))
  reserve(shop, 'p1')
  await expect(pay()).rejects.toThrow('not yet')
  shop.prepare(RELEASE).run({ id: 'o1', key: 'p1' })
  expect(await pay()).toBe(true)
})

test.each(['reserve', 'charge', 'ship', 'close'])(
  'the guide’s reservation lets only its own payment finish the order, after the answer to "%s" was lost',
  async (failing) => {
    using shop = new DatabaseSync(':memory:')
    shop.exec(ORDERS)
    const [store, provider, lost] = [memoryStore(), new Map<string, string>(), new Set([failing])]
    const pay = (key: string) =>
      withIdempotency({ store, operation: 'pay', key }, async ({ checkpoint, downstreamKey }) => {
        const step = (name: string, effect: (key: string) => unknown) =>
          checkpoint(name, () => {
            const value = effect(downstreamKey(name))
            if (lost.delete(name)) throw new Error('no answer')
            return value
          })
        if (!(await step('reserve', (key) => reserve(shop, key)))) return 'not open'
        for (const name of ['charge', 'ship']) await step(name, (key) => void provider.set(key, name))
        await step('close', () => shop.exec("UPDATE orders SET status = 'paid'"))
        return 'shipped'
      })
    await expect(pay('p1')).rejects.toThrow('no answer')
    await pay('p2').catch(() => undefined)
    expect([await pay('p1'), await pay('p2'), ...provider.values()]).toEqual(['shipped', 'not open', 'charge', 'ship'])
  },
)
