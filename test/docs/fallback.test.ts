import { currentOperation, makeIdempotent, withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { faultyStore } from 'alonce/testing'
import { expect, test } from 'vitest'
import { World } from '../support/world.ts'

type Pay = (id: string) => Promise<unknown>

test.each([
  ['in a step pays once', ['p1 first', 'p2 first', 'p3 fallback']],
  ['within the operation pays twice after a lost answer', ['p1 first', 'p2 first', 'p2 fallback', 'p3 fallback']],
  ['outside of it pays everything twice', ['p1 first', 'p2 first', 'p1 fallback', 'p2 fallback', 'p3 fallback', 'p3 first']],
])('docs/guides/keys.md: a circuit breaker that chooses %s', async (where, expected) => {
  const [store, charges] = [memoryStore(), new Set<string>()]
  let isOpen = false
  const once = (operation: string, pay: Pay): Pay => makeIdempotent(pay, { store, operation, key: (id) => id })
  /** Each provider knows a repetition. */
  async function charge(provider: string, id: string): Promise<void> {
    const isNew = !charges.has(`${id} ${provider}`)
    charges.add(`${id} ${provider}`)
    if (isNew && id === 'p2' && provider === 'first') throw new Error('socket hang up')
  }
  const choose = () => (isOpen ? 'fallback' : 'first')
  const ways: { readonly [where: string]: Pay } = {
    in: once('pay', async (id) => charge(await currentOperation().checkpoint('provider', choose), id)),
    within: once('pay', (id) => charge(choose(), id)),
    outside: (id) => once(choose(), () => charge(choose(), id))(id),
  }
  const pay = ways[where.split(' ')[0] ?? '']
  await pay?.('p1')
  await expect(pay?.('p2')).rejects.toThrow('hang up')
  isOpen = true
  for (const id of ['p1', 'p2', 'p3']) await pay?.(id)
  isOpen = false
  await pay?.('p3')
  expect([...charges]).toEqual(expected)
})

test.each([
  ['chooses anew', 'retry', ['first', 'fallback']],
  ['waits under a hold', 'hold', ['first']],
] as const)('docs/guides/keys.md: after an outage has missed the choice, a retry %s', async (_, onCrash, expected) => {
  const world = new World()
  const store = faultyStore(memoryStore({ runtime: world.client() }))
  const charges: string[] = []
  const pay = (provider: string) =>
    withIdempotency({ store, operation: 'pay', key: 'p1', onCrash, onEvent: () => undefined }, async ({ checkpoint }) => {
      if (provider === 'first') store.wire.cut()
      charges.push(await checkpoint('provider', () => provider))
      throw new Error('socket hang up')
    }).catch(String)
  await world.run(pay('first'))
  await world.advance(3_600_000)
  store.wire.heal()
  await world.run(pay('fallback'))
  expect(charges).toEqual(expected)
})
