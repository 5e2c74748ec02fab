import { expect, test } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { jsonCodec, storedValue } from '../../lib/idempotency/result-encoding.ts'
import { AlonceError, currentOperation, makeIdempotent, type Store, withIdempotency } from '../../lib/index.ts'
import type { Fence, RecordKey } from '../../lib/records/record.ts'
import { sleep } from '../../lib/runtime.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { faultyStore } from '../../lib/testing/faulty-store.ts'
import { World } from '../support/world.ts'

const payOn = (store: Store, during?: () => Promise<void>) =>
  makeIdempotent(
    async (cents: number) => {
      await during?.()
      return `receipt for ${cents}`
    },
    { store, operation: 'pay', key: () => 'cart', fingerprint: (cents) => cents, retainMs: 1000, onEvent: () => undefined },
  )

const behind = (real: Store, execute: Store['execute']): Store => ({
  name: 'wrapper',
  runtime: real.runtime,
  capabilities: real.capabilities,
  now: (at) => real.now(at),
  read: (key) => real.read(key),
  execute,
})

test('I3 an attempt that has lost its record does not get the result of another payload', async () => {
  const store = memoryStore()
  const slow = payOn(store, async () => {
    store.delete(currentOperation().key as RecordKey)
    await payOn(store)(9900)
  })
  await expect(slow(100)).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN' })
})

test('I3 nor does one whose completion got no answer until the key was used anew', async () => {
  const world = new World()
  const runtime = world.client()
  const real = memoryStore({ runtime })
  const untilMs = world.now + 4000
  const deaf = behind(real, async (command, options) => {
    const reply = await real.execute(command, options)
    if (command.type !== 'once.complete' || world.now > untilMs) return reply
    throw new AlonceError('STORE_UNAVAILABLE', 'timed out', { maybeApplied: true })
  })
  const calls = [payOn(deaf)(100), sleep(runtime.timer, 2000).then(() => payOn(real)(9900))]
  expect(await world.run(Promise.all(calls))).toEqual(['receipt for 100', 'receipt for 9900'])
})

test('V6 an error is not final if the store refuses its second sending: an operator has forgotten the record', async () => {
  const world = new World()
  const runtime = world.client()
  const real = memoryStore({ runtime })
  const lossy = behind(real, async (command, options) => {
    if (command.type !== 'once.complete' || options?.resent) return real.execute(command, options)
    real.delete(command.key)
    throw new AlonceError('STORE_UNAVAILABLE', 'timed out', { maybeApplied: true })
  })
  const declined = new Error('declined')
  const options = { store: lossy, operation: 'pay', key: 'cart', onError: 'store', onEvent: () => undefined } as const
  const call = withIdempotency(options, () => Promise.reject(declined))
  await expect(world.run(call)).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN', cause: declined })
})

test.each([
  ['retry', 'declined'],
  ['hold', 'declined'],
  ['hold', undefined],
] as const)(
  'a late result that can’t be stored yields to the record’s, also with onUnstorable: "retry"; onCrash: %s, settled with %s',
  async (onCrash, settled) => {
    const world = new World()
    const runtime = world.client()
    const store = memoryStore({ runtime })
    const options = { store, operation: 'pay', key: 1, timeoutMs: 500, leaseMs: 1000, onCrash, onEvent: () => undefined }
    const late = withIdempotency({ ...options, onUnstorable: 'retry' }, async (operation) => {
      await sleep(runtime.timer, 5000)
      if (!settled) return 1n
      const result = await storedValue(settled, jsonCodec, 100)
      const [key, fence] = [operation.key as RecordKey, operation.fence as Fence]
      await store.execute({ type: 'once.settle', key, fence, owner: 'operator', result, retainMs: 60_000 })
      return 1n
    })
    expect(await world.run<unknown>(late)).toBe(settled ?? 1n)
  },
)

test('so it does if the record was settled while it was being given back, and the answer is only "gone"', async () => {
  const world = new World()
  const runtime = world.client()
  const real = memoryStore({ runtime })
  const store = behind(real, async (command, options) => {
    if (command.type !== 'once.abandon') return real.execute(command, options)
    await sleep(runtime.timer, 5000)
    const [{ key }, result] = [command, await storedValue('declined', jsonCodec, 100)]
    const fence = (await real.read(key))?.fence as Fence
    await real.execute({ type: 'once.settle', key, fence, owner: 'operator', result, retainMs: 60_000 })
    return { outcome: 'gone' } as never
  })
  const options = { store, operation: 'pay', key: 1, leaseMs: 1000, onEvent: () => undefined }
  expect(await world.run<unknown>(withIdempotency({ ...options, onUnstorable: 'retry' }, async () => 1n))).toBe('declined')
})

test.each(['is away', 'shows a newer attempt without an outcome'])(
  'but its caller gets it if the store %s: told to call again, it would pay twice',
  async (how) => {
    const world = new World()
    const runtime = world.client()
    const store = faultyStore(memoryStore({ runtime }))
    const options = { store, operation: 'pay', key: 1, timeoutMs: 500, leaseMs: 1000, onEvent: () => undefined }
    const late = withIdempotency({ ...options, onUnstorable: 'retry' }, async () => {
      await sleep(runtime.timer, 5000)
      if (how === 'is away') store.wire.cut()
      else
        await store.execute({ type: 'once.begin', key: onceKey('pay', { key: 1 }), owner: 'newer', leaseMs: 60_000, retainMs: 1 })
      return 1n
    })
    expect(await world.run(late)).toBe(1n)
  },
)
