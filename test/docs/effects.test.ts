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
        if (!(await step('reserve', (key) => shop.prepare(RESERVE).run({ id: 'o1', key }).changes))) return 'not open'
        for (const name of ['charge', 'ship']) await step(name, (key) => void provider.set(key, name))
        await step('close', () => shop.exec("UPDATE orders SET status = 'paid'"))
        return 'shipped'
      })
    await expect(pay('p1')).rejects.toThrow('no answer')
    expect([await pay('p2'), await pay('p1'), ...provider.values()]).toEqual(['not open', 'shipped', 'charge', 'ship'])
  },
)
