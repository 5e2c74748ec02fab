import { expect, test } from 'vitest'
import { acquireLock, withIdempotency, withLock } from '../../lib/index.ts'
import { raft } from '../support/raft-backend.ts'
import { World } from '../support/world.ts'

async function clients() {
  const world = new World()
  const shared = await raft.open(world)
  return { world, connect: () => shared.connect(world.client()).store }
}

test.each([{}, { fair: true }, { mode: 'shared' as const }])(
  'those who wait for a lock (%o) are told: no time passes',
  async (options) => {
    const { world, connect } = await clients()
    const held = await world.run(acquireLock({ store: connect(), key: 'a' }))
    const waiters = [1, 2, 3].map(() => withLock({ store: connect(), key: 'a', ...options }, async () => world.now))
    await world.advance(3000)
    const releasedAtMs = world.now
    await world.run(held.release())
    expect(await world.run(Promise.all(waiters))).toEqual([releasedAtMs, releasedAtMs, releasedAtMs])
  },
)

test('all who wait for a result are told: no time passes', async () => {
  const { world, connect } = await clients()
  const charge = Promise.withResolvers<string>()
  const calls = [1, 2, 3].map(() =>
    withIdempotency({ store: connect(), operation: 'charge', key: 1, waitMs: 5000 }, () => charge.promise),
  )
  await world.advance(3000)
  const chargedAtMs = world.now
  charge.resolve('receipt')
  expect(await world.run(Promise.all(calls))).toEqual(['receipt', 'receipt', 'receipt'])
  expect(world.now).toBe(chargedAtMs)
})
