import { makeIdempotent } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'

type Pay = (id: string) => Promise<unknown>

test.each([
  ['within the operation pays once', true, ['p1 first', 'p2 fallback']],
  ['outside of it pays twice', false, ['p1 first', 'p2 fallback', 'p1 fallback', 'p2 first']],
])('docs/guides/keys.md: a circuit breaker %s', async (_, isWithin, expected) => {
  const [store, charges] = [memoryStore(), [] as string[]]
  let isOpen = false
  const once = (operation: string, pay: Pay): Pay => makeIdempotent(pay, { store, operation, key: (id) => id })
  const provider = (name: string): Pay => once(name, async (id) => charges.push(`${id} ${name}`))
  const [first, fallback] = [provider('first'), provider('fallback')]
  const breaker: Pay = (id) => (isOpen ? fallback : first)(id)
  const pay = isWithin ? once('pay', breaker) : breaker
  await pay('p1')
  isOpen = true
  await pay('p2')
  await pay('p1')
  isOpen = false
  await pay('p2')
  expect(charges).toEqual(expected)
})
