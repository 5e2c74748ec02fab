import { type Store, withIdempotency, withLock } from 'alonce'
import { rowStore } from 'alonce/rows'
import { describe, expect, test } from 'vitest'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

type Hold = (store: Store, work: (handle: { readonly signal: AbortSignal }) => unknown) => Promise<unknown>

const onEvent = () => undefined

describe.each<[string, Hold, string]>([
  ['a lock', (store, work) => withLock({ store, key: 'k', waitMs: 0, onEvent }, work), 'LOCK_HELD'],
  ['an operation', (store, work) => withIdempotency({ store, operation: 'pay', key: 'k', onEvent }, work), 'IN_PROGRESS'],
])('%s on a machine that was suspended, with its timers', (_what, hold, code) => {
  async function suspendedFor(ms: number) {
    const world = new World()
    const machine = world.client()
    const rows = new MemoryRows(() => world.now)
    const [store, another] = [rowStore(rows, { runtime: machine }), rowStore(rows, { runtime: world.client() })]
    const signal = await new Promise<AbortSignal>((handOn) => {
      void hold(store, (handle) => new Promise(() => handOn(handle.signal)))
    })
    await machine.suspend(ms)
    return { world, another, signal }
  }

  test.each([41_000, 57_000])('L1 for %i ms, is renewed in what is left of its lease', async (ms) => {
    const { world, another, signal } = await suspendedFor(ms)
    await world.advance(60_500 - ms)
    await expect(hold(another, () => 'taken over')).rejects.toMatchObject({ code })
    expect(signal.aborted).toBe(false)
  })

  test('L1 for longer than its lease, aborts its signal within a second', async () => {
    const { world, signal } = await suspendedFor(90_000)
    await world.advance(1000)
    expect(signal.reason).toMatchObject({ code: 'LEASE_EXPIRED' })
  })
})
