import { describe, expect, test } from 'vitest'
import { findContext, type LambdaContext, TimeLimit } from '../../lib/lease/invocation.ts'
import { readClock } from '../../lib/stores/server-clock.ts'
import { World } from '../support/world.ts'

const context = (ms: unknown): LambdaContext => ({ getRemainingTimeInMillis: () => ms as number })

function setUp(lambda: LambdaContext | undefined) {
  const world = new World()
  const client = world.client()
  const now = () => readClock(client.clock)
  return { world, client, now, limit: TimeLimit.ofInvocation(lambda, client.clock) }
}

test('Lambda’s context is recognised among the arguments, wherever it stands', () => {
  const lambda = context(1000)
  expect(findContext([{ id: 1 }, lambda])).toBe(lambda)
  expect(findContext([{ getRemainingTimeInMillis: 5 }, null, 'x'])).toBeUndefined()
})

describe('the time that a call has', () => {
  test('belongs to the call, whatever becomes of the context', async () => {
    const lambda = { getRemainingTimeInMillis: () => 10_000 }
    const { world, now, limit } = setUp(lambda)
    lambda.getRemainingTimeInMillis = () => 900_000
    await world.advance(4000)
    expect(limit.leftMs(now())).toBe(6000)
    await world.advance(7000)
    expect(limit.leftMs(now())).toBe(0)
  })

  test('goes on while the environment is frozen, though the monotonic clock stands still', async () => {
    const { world, client, now, limit } = setUp(context(10_000))
    client.freeze()
    await world.advance(8000)
    client.thaw()
    expect(limit.leftMs(now())).toBe(2000)
  })

  test('is not won back by a wall clock that is set back', async () => {
    const { world, client, now, limit } = setUp(context(10_000))
    client.wallOffsetMs = -3_600_000
    await world.advance(8000)
    expect(limit.leftMs(now())).toBe(2000)
  })

  test('I45 ends for the code half a second before the invocation, or a tenth of it', () => {
    for (const [ms, workMs] of [
      [60_000, 59_500],
      [2000, 1800],
    ]) {
      const { now, limit } = setUp(context(ms))
      expect(limit.workLeftMs(now())).toBe(workMs)
    }
  })

  test('I52 L40 is bounded by timeoutMs, from the grant on', async () => {
    const { world, now, limit } = setUp(context(60_000))
    await world.advance(10_000)
    const bounded = limit.within(5000, now())
    expect([bounded.leftMs(now()), bounded.workLeftMs(now())]).toEqual([5000, 5000])
    expect(limit.within(undefined, now())).toBe(limit)
    expect(limit.within(900_000, now()).leftMs(now())).toBe(50_000)
  })
})

describe('the lease to ask for', () => {
  test('L35 does not outlive the invocation by more than a second', () => {
    const { now, limit } = setUp(context(5000))
    expect(limit.leaseMs(60_000, 1, now())).toBe(6000)
    expect(limit.leaseMs(2000, 1, now())).toBe(2000)
  })

  test('is never shorter than the store can keep, and in whole milliseconds', () => {
    const { now, limit } = setUp(context(500.25))
    expect(limit.leaseMs(60_000, 3000, now())).toBe(3000)
    expect(limit.leaseMs(60_000, 1, now())).toBe(1501)
  })

  test('I35 is the whole one with no context, or nothing sensible in it', () => {
    for (const lambda of [undefined, ...[0, Number.NaN, Number.POSITIVE_INFINITY, '5'].map(context)]) {
      const { now, limit } = setUp(lambda)
      expect(limit.isSet).toBe(false)
      expect(limit.leaseMs(60_000, 1, now())).toBe(60_000)
    }
  })
})

describe('a wait, and a request to the store', () => {
  test('leave time to answer: 250 ms or a fifth of what remains', () => {
    const spare = (ms: number | undefined) => {
      const { now, limit } = setUp(context(ms))
      return limit.spareMs(5000, now())
    }
    expect([undefined, 10_000, 3000, 1000, 100].map(spare)).toEqual([5000, 5000, 2400, 750, 0])
  })

  test('get at least 100 ms, and the store’s own bound where there is no invocation', () => {
    const request = (ms: number | undefined) => {
      const { now, limit } = setUp(context(ms))
      return limit.requestMs(now())
    }
    expect([undefined, 10_000, 200].map(request)).toEqual([undefined, 8000, 100])
  })
})
