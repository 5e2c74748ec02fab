import { acquireLock, withIdempotency, withLock } from 'alonce'
import { describe, expect, test } from 'vitest'
import { dynamodb } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { keyOf, stage } from './stage.ts'

// SIGSTOP, `docker pause`, a suspended machine: the clocks go on, nothing else does, and the answer lies in the socket when it is over.
// It is read before the timers fire.
describe.skipIf(dynamodbMissing)('a process that stood still during its first request', () => {
  test('I48 a process that stood still during the first request of its begin sends the second: nobody runs unprotected', async () => {
    const { world, actor } = await stage(dynamodb)
    const app = actor()
    const held = app.wire.hold('read')
    const options = {
      store: app.store,
      onEvent: app.onEvent,
      operation: 'charge',
      key: 'k',
      onStoreUnavailable: 'run-unprotected',
    } as const
    const call = withIdempotency(options, async ({ isProtected }) => isProtected)
    await held.arrived
    world.now += 4000
    held.letGo()
    expect(await world.run(call)).toBe(true)
    expect(app.named('run-unprotected')).toEqual([])
  })

  test('I48 the same for the lock', async () => {
    const { world, actor } = await stage(dynamodb)
    const app = actor()
    const held = app.wire.hold('read')
    const call = acquireLock({ store: app.store, key: 'k' })
    call.catch(() => undefined)
    await held.arrived
    world.now += 4000
    held.letGo()
    expect((await world.run(call)).remainingMs()).toBeGreaterThan(0)
  })

  test('I48 nor does it take the store for away where calls waited for the answer to another’s first request', async () => {
    const { world, actor } = await stage(dynamodb)
    const { store, wire } = actor()
    const held = wire.hold('read')
    const calls = Promise.all(['a', 'b', 'c'].map((key) => withLock({ store, key }, () => key)))
    calls.catch(() => undefined)
    await held.arrived
    world.now += 4000
    held.letGo()
    expect(await world.run(calls)).toEqual(['a', 'b', 'c'])
  })

  test('I48 nor where it stood still before a request, which then finds its connection closed', async () => {
    const { world, actorAtWork } = await stage(dynamodb)
    const { store, wire } = await actorAtWork()
    wire.inject('drop-request', 'read')
    const read = store.read(keyOf('charge', 'k'))
    read.catch(() => undefined)
    world.now += 4000
    expect(await world.run(read)).toBeUndefined()
  })

  test('I48 nor where it stood still between two sendings', async () => {
    const { world, actorAtWork } = await stage(dynamodb)
    const { store, wire } = await actorAtWork()
    wire.inject('throttle', 'read')
    const read = store.read(keyOf('charge', 'k'))
    read.catch(() => undefined)
    await world.settle()
    world.now += 4000
    expect(await world.run(read)).toBeUndefined()
  })
})
