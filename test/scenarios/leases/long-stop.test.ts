import { withIdempotency, withLock } from 'alonce'
import { describe, expect, test, vi } from 'vitest'
import type { RecordKey } from '../../../lib/records/record.ts'
import { DAY_MS } from '../../../lib/records/time.ts'
import { backends } from '../../support/backends.ts'
import { outcome, stage } from '../idempotency/stage.ts'

/** In memory no request times out. */
const remote = backends.filter(({ name }) => name !== 'memory')

describe.each(remote)('a machine that sleeps for days while a write is lost, on $name', (backend) => {
  test('V2 does not make a deleted record anew with a fence of the time before', async () => {
    const { world, shared, actorAtWork } = await stage(backend)
    const [sleeper, other] = [await actorAtWork(), await actorAtWork()]
    const take = ({ store, onEvent } = other) => withLock({ store, key: 'k', onEvent }, ({ fence }) => fence)
    const lost = sleeper.wire.hold('lock.acquire')
    const first = outcome(take(sleeper))
    await lost.arrived
    sleeper.client.freeze()
    world.now += DAY_MS
    const before = await world.run(take())
    world.now += 2 * DAY_MS
    await shared.remove('lock/k' as RecordKey)
    sleeper.client.thaw()
    await world.run(first)
    expect(await world.run(take())).toBeGreaterThan(before)
  })

  test.each([4, 4000])('I11 does not store its result of %i bytes as one that has expired', async (bytes) => {
    const { world, actorAtWork } = await stage(backend)
    const [sleeper, other] = [await actorAtWork(), await actorAtWork()]
    const receipt = 'r'.repeat(bytes)
    const charge = vi.fn(() => receipt)
    const pay = ({ store, onEvent } = other) =>
      withIdempotency({ store, operation: 'pay', key: 'k', onCrash: 'hold', onEvent }, charge)
    const lost = sleeper.wire.hold('once.complete')
    const first = pay(sleeper)
    await lost.arrived
    sleeper.client.freeze()
    world.now += 2 * DAY_MS
    sleeper.client.thaw()
    await world.run(first)
    expect(await world.run(pay())).toBe(receipt)
    expect(charge).toHaveBeenCalledOnce()
  })
})
