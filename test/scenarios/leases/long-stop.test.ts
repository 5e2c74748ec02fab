import { randomBytes } from 'node:crypto'
import { acquireLock, withIdempotency, withLock } from 'alonce'
import { describe, expect, test, vi } from 'vitest'
import type { RecordKey } from '../../../lib/records/record.ts'
import { DAY_MS } from '../../../lib/records/time.ts'
import { backends } from '../../support/backends.ts'
import { type DynamoDBShared, dynamodb } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { keyOf, outcome, stage } from '../idempotency/stage.ts'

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

  test.each([4, 900])('I11 does not store its result of %i bytes as one that has expired', async (bytes) => {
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

describe.skipIf(dynamodbMissing)('on DynamoDB, a process that stands still for days between two sendings', () => {
  async function stopped() {
    const s = await stage(dynamodb)
    const [sleeper, other] = [await s.actorAtWork(), await s.actorAtWork()]
    const charge = vi.fn(() => 'paid')
    const pay = ({ store, onEvent } = other) =>
      withIdempotency({ store, operation: 'pay', key: 'k', onStoreUnavailable: 'run-unprotected', onEvent }, charge)
    const stop = async (meanwhile?: () => Promise<unknown>) => {
      await s.world.settle()
      sleeper.client.freeze()
      await meanwhile?.()
      s.world.now += 3 * DAY_MS
      sleeper.client.thaw()
    }
    return { ...s, sleeper, other, charge, pay, stop }
  }

  test('V4 does not begin what another has completed meanwhile', async () => {
    const { world, sleeper, charge, pay, stop } = await stopped()
    sleeper.wire.inject('throttle', 'once.begin')
    const first = outcome(pay(sleeper))
    await stop(() => world.run(pay()))
    await world.run(first)
    expect(charge).toHaveBeenCalledOnce()
  })

  test('L1 does not renew a lease that it has given up', async () => {
    const { world, sleeper, other, stop } = await stopped()
    await world.run(acquireLock({ store: sleeper.store, key: 'k', onEvent: sleeper.onEvent }))
    sleeper.wire.inject('throttle', 'lock.renew')
    await world.advance(20_000)
    await stop()
    await world.advance(5000)
    expect(await world.run(withLock({ store: other.store, key: 'k', waitMs: 0 }, () => 'held'))).toBe('held')
  })

  test('I11 does not leave the parts of a result with a TTL that has passed', async () => {
    const { world, shared, sleeper, charge, pay, stop } = await stopped()
    charge.mockImplementation(() => {
      sleeper.wire.inject('throttle')
      return randomBytes(3000).toString('hex')
    })
    const first = pay(sleeper)
    await expect.poll(() => sleeper.wire.sent.length).toBeGreaterThan(1)
    await stop()
    await world.run(first)
    const items = await (shared as DynamoDBShared).items(keyOf('pay', 'k'))
    expect([...items.values()].map(({ ttl }) => Number(ttl?.N) * 1000 > world.now + DAY_MS)).toEqual([true, true])
  })
})
