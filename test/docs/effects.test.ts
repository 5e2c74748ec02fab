import { readFileSync } from 'node:fs'
import { DatabaseSync } from 'node:sqlite'
import { withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'

const guide = readFileSync(new URL('../../docs/guides/effects.md', import.meta.url), 'utf8')
const RESERVE = /`(UPDATE orders [^`]+)`/.exec(guide)?.[1] ?? ''

test.each(['reserve', 'charge', 'ship', 'close'])(
  'the guide’s reservation lets only its own payment finish the order, after the answer to "%s" was lost',
  async (failing) => {
    using shop = new DatabaseSync(':memory:')
    shop.exec("CREATE TABLE orders AS SELECT 'o1' AS id, 'open' AS status, NULL AS payment")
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
