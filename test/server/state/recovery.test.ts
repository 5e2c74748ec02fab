import { expect, test } from 'vitest'
import type { Command } from '../../../lib/records/command.ts'
import { DAY_MS } from '../../../lib/records/time.ts'
import { acquire, begin, complete, Driver, LOCK, ONCE, START_MS } from './driver.ts'

/** As `alonce restore` does it: the new cluster begins with a snapshot of the recovered machine. */
async function restored(original: Driver, wallMs = START_MS): Promise<Driver> {
  const offline = await original.copy()
  offline.machine.recover({ timeMs: offline.timeMs, wallMs })
  return offline.copy()
}

const release: Command = { type: 'lock.release', key: LOCK, owner: 'a' }

test('for a minute nothing is granted, handed over or renewed; results are taken and replayed', async () => {
  const original = new Driver()
  const fence = original.grant(acquire('a'))
  original.send(acquire('b', { queueMs: 100_000 }))
  original.grant(begin('a'))
  const driver = await restored(original)
  driver.pass(59_999)
  const renew: Command = { type: 'lock.renew', key: LOCK, owner: 'a', fence, leaseMs: 1 }
  const extend: Command = { type: 'once.extend', key: ONCE, owner: 'a', leaseMs: 1 }
  for (const command of [
    acquire('a'),
    acquire('b'),
    acquire('c', { key: 'new' }),
    begin('a'),
    begin('b'),
    release,
    renew,
    extend,
  ]) {
    expect(driver.send(command)).toEqual({ refused: 'recovering', retryAfterMs: 1 })
  }
  expect(driver.send(complete('a'))).toEqual({ outcome: 'completed' })
  expect(driver.send(begin('b'))).toMatchObject({ outcome: 'completed', result: { body: Uint8Array.of(1) } })
  driver.pass(1)
  expect(driver.send(release)).toEqual({ outcome: 'released' })
  expect(driver.read(LOCK)?.fence).toBeGreaterThan(fence + 2 ** 32)
})

test.each([undefined, { weight: 1 }])(
  'a restored holder never gets its lease back, a new one does (share: %o)',
  async (share) => {
    const original = new Driver()
    const fence = original.grant(acquire('a', { share }))
    original.grant(begin('a'))
    const driver = await restored(original)
    driver.pass(60_000)
    const renew = { type: 'lock.renew', key: LOCK, owner: 'a', fence, leaseMs: 1000 } as const
    expect(driver.send(renew)).toEqual({ outcome: 'lost' })
    expect(driver.send(acquire('a', { share }))).toEqual({ outcome: 'stale' })
    expect(driver.send({ type: 'once.extend', key: ONCE, owner: 'a', leaseMs: 1 }, { resent: true })).toEqual({
      outcome: 'uncertain',
    })
    expect(driver.send({ ...renew, owner: 'b', fence: driver.grant(acquire('b', { share })) })).toMatchObject({
      outcome: 'renewed',
    })
    expect(driver.send(renew)).toEqual({ outcome: 'lost' })
  },
)

test('V2 every fence lies 2^32 above the backup’s, whatever the wall clock says', async () => {
  const original = new Driver()
  original.grant(acquire('a'))
  const fence = original.grant(begin('a', { hold: true }))
  const driver = await restored(original, 0)
  driver.pass(60_000)
  for (const command of [acquire('b', { key: 'new' }), acquire('b'), begin('b', { reconcile: true })]) {
    expect(driver.grant(command)).toBeGreaterThan(fence + 2 ** 32)
  }
  expect(driver.read(ONCE)).toMatchObject({ crashed: { fence, attempt: 1 } })
})

test('V2 a later restore of a backup lies above an earlier one, also of a cluster that was just restored', async () => {
  for (const original of [new Driver(), await restored(new Driver())]) {
    const [first, second] = [await restored(original, START_MS + 1000), await restored(original, START_MS + 2000)]
    first.pass(60_000)
    second.pass(60_000)
    expect(second.grant(acquire('a'))).toBeGreaterThan(first.grant(acquire('a')) + 500_000)
  }
})

test('the wait is the longest lease of the last day or two, held or not', async () => {
  const original = new Driver()
  original.grant(acquire('a', { leaseMs: 3_600_000 }))
  original.send(release)
  for (const waitMs of [3_600_000, 3_600_000, 60_000]) {
    expect((await restored(original)).machine.grantsFromMs).toBe(original.timeMs + waitMs)
    original.pass(DAY_MS)
  }
})

test('I46 results and checkpoints outlive a restore, however far the cluster’s time has fallen behind the wall clock', async () => {
  const original = new Driver()
  original.grant(begin('a'))
  original.send(complete('a'))
  original.grant(begin('a', { key: 'once/failed' }))
  original.send({ type: 'once.checkpoint', key: 'once/failed' as typeof ONCE, owner: 'a', name: 'charge', value: 'ch_1' })
  const wallMs = original.timeMs + 30 * DAY_MS
  original.machine.recover({ timeMs: wallMs, wallMs })
  const driver = await original.copy()
  driver.timeMs = wallMs + 60_000
  expect(driver.send(begin('b'))).toMatchObject({ outcome: 'completed' })
  expect(driver.send(begin('b', { key: 'once/failed' }))).toMatchObject({ checkpoints: { charge: 'ch_1' } })
  driver.pass(DAY_MS)
  expect(driver.send(begin('b'))).toMatchObject({ outcome: 'started' })
})

test.each([0, 1])('I59 nor does that leap count to the age of a crashed attempt, after %i who have asked', async (asked) => {
  const original = new Driver()
  original.grant(begin('a', { hold: true }))
  original.pass(11_000)
  if (asked) original.grant(begin('b', { reconcile: true }))
  const wallMs = original.timeMs + DAY_MS
  original.machine.recover({ timeMs: wallMs, wallMs })
  original.timeMs = wallMs + 60_000
  expect(original.read(ONCE)).toMatchObject({ sinceMs: asked ? wallMs : wallMs - 11_000 })
  expect(original.send(begin('c', { reconcile: true }))).toMatchObject({ crashed: { expiresAtMs: wallMs - 1000 } })
})
