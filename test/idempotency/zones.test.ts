import { AsyncLocalStorage } from 'node:async_hooks'
import { currentOperation, withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, onTestFinished, test } from 'vitest'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import type { Rows } from '../../lib/stores/rows/rows.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

/** zone.js runs the callbacks of all promises of a turn in one async context, and leaves `await` alone. */
function loseContextInThen(): void {
  const elsewhere = AsyncLocalStorage.snapshot()
  const { then } = Promise.prototype
  function patched(this: Promise<unknown>, done?: (value: unknown) => unknown, failed?: (error: unknown) => unknown) {
    return then.call(this, done && ((value) => elsewhere(done, value)), failed)
  }
  void Object.defineProperty(Promise.prototype, 'then', { value: patched })
  onTestFinished(() => void Object.defineProperty(Promise.prototype, 'then', { value: then }))
}

test('reconcile finds its own operation, also where a library has patched the promises', async () => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const reconcile = () => ({ result: currentOperation().attempt })
  const options = { store, operation: 'pay', key: 'p1', timeoutMs: 1000, onCrash: { reconcile }, onEvent: () => undefined }
  void withIdempotency(options, () => new Promise<number>(() => undefined))
  await world.advance(70_000)
  loseContextInThen()
  expect(await world.run(withIdempotency(options, () => 0))).toBe(2)
})

test('a call that has waited for its turn at a row still asks its own tenant’s database', async () => {
  const world = new World()
  const tenant = new AsyncLocalStorage<MemoryRows>()
  const [ann, bob] = [new MemoryRows(() => world.now), new MemoryRows(() => world.now)]
  const own = () => tenant.getStore() as MemoryRows
  const chosen: Rows = { name: 'rows', load: (key) => own().load(key), swap: (...swap) => own().swap(...swap) }
  const options = { store: rowStore(chosen, { runtime: world.client() }), operation: 'pay', key: 'p1' }
  const pay = (rows: MemoryRows, receipt: string) => tenant.run(rows, () => withIdempotency(options, () => receipt))
  await world.run(pay(ann, 'for Ann'))
  tenant.run(ann, loseContextInThen)
  expect(await world.run(Promise.all([pay(ann, 'again'), pay(bob, 'for Bob')]))).toEqual(['for Ann', 'for Bob'])
})
