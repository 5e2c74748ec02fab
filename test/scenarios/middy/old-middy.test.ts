import type middy from '@middy/core'
import { acquireLock } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { idempotent, locked } from 'alonce/middy'
import middy4 from 'middy4'
import { describe, expect, test, vi } from 'vitest'

/** Not supported, but pnpm and Yarn only warn of a peer's version. middy 4 and 5 don't know `earlyResponse`. */
const around = (handler: () => Promise<unknown>, middleware: object) => {
  const chain = (middy4 as unknown as typeof middy)(handler).use(middleware)
  return () => chain({} as never, {} as never)
}

describe('under middy 4', () => {
  test.each([
    [{ receipt: 1 }, { receipt: 1 }],
    [undefined, null],
  ])('I1 a duplicate does not run the handler that has returned %o', async (result, replayed) => {
    const handler = vi.fn(async () => result)
    const call = around(handler, idempotent({ store: memoryStore(), operation: 'charge', key: () => 'p1' }))
    expect([await call(), await call()]).toEqual([result, replayed])
    expect(handler).toHaveBeenCalledOnce()
  })

  test('L1 after a replay, no lock is taken that nobody would release', async () => {
    const store = memoryStore()
    const pay = (middy4 as unknown as typeof middy)(async (id: string) => `paid ${id}`)
      .use(idempotent({ store, operation: 'charge', key: (id: string) => id }))
      .use(locked({ store, key: 'account', onHeld: 'skip' }))
    for (const id of ['a', 'a', 'b']) expect(await pay(id, {} as never)).toBe(`paid ${id}`)
  })

  test('L1 a skipped handler does not run', async () => {
    const store = memoryStore()
    const handler = vi.fn(async () => 'ran')
    await using _held = await acquireLock({ store, key: 'nightly' })
    expect(await around(handler, locked({ store, key: 'nightly', onHeld: 'skip' }))()).toBeNull()
    expect(handler).not.toHaveBeenCalled()
  })
})
