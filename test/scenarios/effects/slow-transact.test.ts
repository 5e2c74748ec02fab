import { withIdempotency } from 'alonce'
import { describe, expect, test } from 'vitest'
import { sleep } from '../../../lib/runtime.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { effectsStage, sent } from './stage.ts'

describe.skipIf(dynamodbMissing)('a transaction that takes long', () => {
  async function answeredAfter(ms: number) {
    const s = await effectsStage()
    const actor = await s.actorAtWork()
    const { wire, client, store, onEvent } = actor
    const through = wire.through.bind(wire)
    wire.through = async (type, send) => {
      if (type === 'transact') await sleep(client.timer, ms)
      return through(type, send)
    }
    return { ...s, actor, options: { store, operation: 'pay', key: 'p1', onEvent } }
  }

  test.each([300, 600, 900])('I34 is not put in doubt by our own deadline, if each is throttled after %i ms', async (ms) => {
    const { world, accounts, actor, options } = await answeredAfter(ms)
    actor.wire.inject('throttle', 'transact', 1000)
    const call = withIdempotency(options, (operation) => operation.transact([accounts.add('alice', 5)], 'paid'))
    await expect(world.run(call)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
  })

  test('I34 gets time for the upload of large items', async () => {
    const { world, accounts, actor, options } = await answeredAfter(3200)
    const items = [...'abcde'].map((id) => accounts.open(id, { note: 'x'.repeat(300_000) }))
    expect(await world.run(withIdempotency(options, (operation) => operation.transact(items, 'paid')))).toBe('paid')
    expect(sent(actor, 'transact')).toBe(1)
  })

  test('I34 is not put in doubt by an upload that takes longer than a small request may', async () => {
    const { world, accounts, actor, lambda, options } = await answeredAfter(1600)
    const items = [...'abcde'].map((id) => accounts.open(id, { note: 'x'.repeat(300_000) }))
    const call = withIdempotency({ ...options, context: lambda(3000) }, (operation) => operation.transact(items, 'paid'))
    expect(await world.run(call)).toBe('paid')
    expect(sent(actor, 'transact')).toBe(1)
  })

  test('I34 one of 300 KB that is lost is sent again within a short invocation', async () => {
    const { world, accounts, actor, lambda, options } = await answeredAfter(150)
    actor.wire.hold('transact')
    const items = [accounts.open('a', { note: 'x'.repeat(300_000) })]
    const call = withIdempotency({ ...options, context: lambda(2000) }, (operation) => operation.transact(items, 'paid'))
    expect(await world.run(call)).toBe('paid')
  })

  test('I34 still ends within the invocation', async () => {
    const { world, accounts, lambda, options } = await answeredAfter(60_000)
    const items = [...'abcde'].map((id) => accounts.open(id, { note: 'x'.repeat(300_000) }))
    const context = lambda(3000)
    const call = withIdempotency({ ...options, context }, (operation) => operation.transact(items, 'paid'))
    await expect(world.run(call)).rejects.toMatchObject({ maybeApplied: true })
    expect(context.getRemainingTimeInMillis()).toBeGreaterThan(0)
  })
})
