import { expect, test, vi } from 'vitest'

// As in a context of node:vm on Node 22, where Jest runs its tests.
const { dispose, asyncDispose, ...others } = Object.getOwnPropertyDescriptors(Symbol)
vi.stubGlobal('Symbol', Object.defineProperties(Symbol.bind(undefined), others))
const { withLock } = await import('alonce')
const { memoryStore } = await import('alonce/memory')

test.each([{ key: 'a' }, { keys: ['a', 'b'] }])('a lock on %j is released where Symbol.dispose is missing', async (on) => {
  const options = { ...on, store: memoryStore(), waitMs: 0 }
  expect([await withLock(options, () => 1), await withLock(options, () => 2)]).toEqual([1, 2])
})
