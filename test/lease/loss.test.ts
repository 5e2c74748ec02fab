import { acquireLock } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'
import { World } from '../support/world.ts'

test.each(['expired', 'lost'])(
  'L1 the signal aborts before a lease is reported as %s: a log may block the process',
  async (end) => {
    const world = new World()
    const store = memoryStore({ runtime: world.client() })
    const real = store.execute.bind(store)
    const refusal = end === 'lost' ? Promise.resolve({ outcome: 'lost' }) : new Promise(() => undefined)
    const execute: typeof real = (command, options) =>
      command.type === 'lock.renew' ? (refusal as never) : real(command, options)
    const seen: unknown[] = []
    const { signal } = await acquireLock({
      store: Object.assign(store, { execute }),
      key: 'a',
      onEvent: ({ event, reason }): unknown => event === 'lost' && seen.push(reason, signal.aborted),
    })
    await world.advance(120_000)
    expect(seen).toEqual([end, true])
  },
)
