import { currentOperation, makeIdempotent } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'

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
