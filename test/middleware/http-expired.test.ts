import { withLock } from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { faultyStore } from 'alonce/testing'
import { expect, test } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { World } from '../support/world.ts'

const request = () => new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k1' } })
const OPTIONS = { operation: 'pay', scope: () => 'ann' }

test('the context of an earlier invocation does not hide in a 503', async () => {
  const pay = fetchIdempotency((_, _context: object) => new Response(), { store: memoryStore(), ...OPTIONS })
  await expect(pay(request(), { getRemainingTimeInMillis: () => -60_000 })).rejects.toThrow('current context')
})

test('nor does the end of a lock around the call', async () => {
  const world = new World()
  const runtime = world.client()
  const [locks, store] = [faultyStore(memoryStore({ runtime })), faultyStore(memoryStore({ runtime }))]
  const pay = fetchIdempotency(() => new Response(), { store, ...OPTIONS })
  const locked = withLock({ store: locks, key: 'account', leaseMs: 1000, onEvent: () => undefined }, () => {
    locks.wire.cut()
    void sleep(runtime.timer, 1500).then(store.wire.hold().letGo)
    return pay(request())
  })
  await expect(world.run(locked)).rejects.toMatchObject({ code: 'LEASE_EXPIRED', key: 'account' })
})

test.each([
  ['in time', 0, 'retry', 402],
  ['after another attempt may have paid', 5000, 'retry', 503],
  ['under a hold, where a 503 would never end', 0, 'hold', 402],
] as const)('V6 a 402 that storeWhen does not keep, %s', async (_, ms, onCrash, status) => {
  const world = new World()
  const runtime = world.client()
  const refuse = () => sleep(runtime.timer, ms).then(() => new Response(null, { status: 402 }))
  const own = { store: memoryStore({ runtime }), onCrash, leaseMs: 1000, timeoutMs: 1000, onEvent: () => undefined }
  const pay = fetchIdempotency(refuse, { ...OPTIONS, ...own, storeWhen: (given) => given < 400 })
  expect((await world.run(pay(request()))).status).toBe(status)
})
