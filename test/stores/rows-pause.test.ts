import { expect, test, vi } from 'vitest'
import { withIdempotency } from '../../lib/index.ts'
import { sleep } from '../../lib/runtime.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import type { Rows } from '../../lib/stores/rows/rows.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

test.each([1, 2, 3, 4])('V4 a process that stands still at reading %i of its clock takes that for no outage', async (reading) => {
  const world = new World()
  const runtime = world.client()
  const database = new MemoryRows(() => world.now)
  const rows: Rows = {
    name: 'near',
    load: (key) => sleep(runtime.timer, 5).then(() => database.load(key)),
    swap: (...swap) => sleep(runtime.timer, 5).then(() => database.swap(...swap)),
  }
  const store = rowStore(rows, { runtime })
  const charge = vi.fn(() => 'paid')
  const pay = () => withIdempotency({ store, operation: 'pay', key: 'k', onStoreUnavailable: 'run-unprotected' }, charge)
  await world.run(pay())
  const { monotonic } = runtime.clock
  let readings = 0
  runtime.clock.monotonic = () => {
    if (++readings === reading) world.now += 5000
    return monotonic()
  }
  await world.run(pay())
  expect(readings).toBeGreaterThanOrEqual(reading)
  expect(charge).toHaveBeenCalledOnce()
})
