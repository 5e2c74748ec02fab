import { AsyncLocalStorage } from 'node:async_hooks'
import { currentOperation, withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, onTestFinished, test } from 'vitest'
import { World } from '../support/world.ts'

/** zone.js runs the callbacks of all promises of a turn in one async context, and leaves `await` alone. */
function loseContextInThen(): void {
  const elsewhere = AsyncLocalStorage.snapshot()
  const { then } = Promise.prototype
  function patched(this: Promise<unknown>, done?: (value: unknown) => unknown, failed?: (error: unknown) => unknown) {
    return then.call(this, done && ((value) => elsewhere(done, value)), failed)
  }
  Object.defineProperty(Promise.prototype, 'then', { value: patched })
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
