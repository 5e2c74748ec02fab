import middy from '@middy/core'
import { AlonceError, currentOperation, makeIdempotent, type Operation, type Store, withIdempotency } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency, httpIdempotency } from 'alonce/http'
import { aloncePlugin, idempotent } from 'alonce/middy'
import { describe, expect, test, vi } from 'vitest'
import { sleep } from '../../../lib/runtime.ts'
import type { Transactions } from '../../../lib/stores/transaction.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { entrances } from '../decorators/stage.decorated.ts'
import { type Actor, GRACE, keyOf, LEASE, outcome, work } from '../idempotency/stage.ts'
import { effectsStage, sent } from './stage.ts'

const options = (actor: Actor) =>
  ({ store: actor.store, operation: 'pay', key: () => 'p1', leaseMs: LEASE, onEvent: actor.onEvent }) as const

const post = () => new Request('https://example.com', { method: 'POST', headers: { 'Idempotency-Key': 'p1' } })
const nothing = { id: 'nothing', encode: () => new Uint8Array(1), decode: () => undefined }

/** The actor's store, whose transactions end as told. */
function transacting(actor: Actor, transact: Transactions['transact']): Store {
  return { ...actor.store, transactions: { ...(actor.store.transactions as Transactions), transact } }
}

describe.skipIf(dynamodbMissing)('a write in one transaction with its operation', () => {
  test('I34 the write and the completion are one: two requests, and a replay that writes nothing', async () => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const pay = () =>
      withIdempotency(options(a), (operation) =>
        operation.transact([s.accounts.add('alice', 5)], { paid: 5, by: operation.fence }),
      )
    const first = await s.world.run(pay())
    expect(a.wire.sent).toEqual(['once.begin', 'transact'])
    expect(await s.world.run(pay())).toEqual(first)
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
    expect(a.events.map(({ event }) => event)).toEqual(['started', 'completed', 'replayed'])
    expect(a.named('completed')).toMatchObject([{ attempt: 1, requests: 1, durationMs: expect.any(Number) }])
  })

  test('I34 of several refused items, the first is told', async () => {
    const s = await effectsStage()
    const items = [s.accounts.open('alice'), ...['bob', 'carol'].map((id) => s.accounts.add(id, 5, 'attribute_exists(pk)'))]
    const paid = withIdempotency(options(s.actor()), ({ transact }) => transact(items, 'paid'))
    await expect(s.world.run(paid)).rejects.toMatchObject({ code: 'TRANSACTION_REFUSED', index: 1 })
  })

  test('V6 a refusal that is the result of an empty transaction comes out only if it is stored', async () => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const pay = (key: string, meanwhile?: () => void) =>
      withIdempotency({ ...options(a), key }, ({ transact }) =>
        transact([s.accounts.add('bob', 5, 'attribute_exists(pk)')], 'moved').catch(() => {
          meanwhile?.()
          return transact([], 'refused')
        }),
      )
    expect(await s.world.run(pay('p1'))).toBe('refused')
    await expect(s.world.run(pay('p2', () => a.wire.cut()))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('I34 an error of reconcile after its transaction reaches nobody: that has booked', async () => {
    const s = await effectsStage()
    const error = new Error('declined')
    const reconcile = () =>
      currentOperation()
        .transact([s.accounts.open('alice')], 'booked')
        .then(() => ({ error }))
    const pay = () =>
      s.world.run(
        outcome(withIdempotency({ ...options(s.actor()), onCrash: { reconcile } }, () => Promise.reject(new Error('no answer')))),
      )
    await pay()
    await s.world.advance(LEASE + GRACE)
    expect([await pay(), await pay()]).toEqual([{ value: 'booked' }, { value: 'booked' }])
  })

  test('I34 an item that has grown too large is no condition that does not hold', async () => {
    const s = await effectsStage()
    const { Update } = s.accounts.add('alice', 5)
    const note = (key: string) => {
      const half = { UpdateExpression: `SET ${key} = :text`, ExpressionAttributeValues: { ':text': 'x'.repeat(250_000) } }
      const item = { Update: { TableName: Update?.TableName, Key: Update?.Key, ...half } } as never
      return s.world.run(outcome(withIdempotency({ ...options(s.actor()), key }, (operation) => operation.transact([item], 1))))
    }
    expect(await note('p1')).toEqual({ value: 1 })
    expect(await note('p2')).toMatchObject({
      error: { code: 'CONFIG_INVALID', message: expect.stringContaining('ValidationError') },
    })
  })

  test('I34 a crash before the transaction leaves neither; a crash after it leaves both', async () => {
    const s = await effectsStage()
    const [a, b, c] = [s.actor(), s.actor(), s.actor()]
    const before = a.wire.hold('transact')
    const dying = withIdempotency(options(a), (operation) => operation.transact([s.accounts.add('alice', 5)], 'of A'))
    dying.catch(() => undefined)
    await s.world.run(before.arrived)
    a.client.kill()
    await s.world.advance(LEASE + GRACE)
    expect(await s.accounts.read('alice')).toBeUndefined()

    const after = work()
    const second = withIdempotency(options(b), async (operation) => {
      await operation.transact([s.accounts.add('alice', 5)], 'of B')
      return after.run()
    })
    second.catch(() => undefined)
    await s.world.run(after.begun)
    b.client.kill()
    expect(await s.world.run(withIdempotency(options(c), async () => 'another run'))).toBe('of B')
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
    // What lay on the wire when A crashed comes to nothing.
    before.letGo()
    await s.world.settle()
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })

  test('I34 the answer is lost: our own commit is recognised, though its items refuse it a second time', async () => {
    const s = await effectsStage()
    const a = s.actor()
    a.wire.inject('drop-answer', 'transact')
    const call = withIdempotency(options(a), (operation) =>
      operation.transact([s.accounts.open('alice'), s.accounts.add('bob', 5)], 'opened'),
    )
    expect(await s.world.run(call)).toBe('opened')
    expect(sent(a, 'transact')).toBe(2)
    expect(await s.accounts.read('bob')).toMatchObject({ cents: 5 })
    expect(a.named('completed')).toHaveLength(1)
    expect(await s.record('pay', 'p1')).toMatchObject({ status: 'completed', token: expect.any(String) })
  })

  test.each([
    ['a lost answer', new AlonceError('STORE_UNAVAILABLE', 'lost', { maybeApplied: true })],
    ['a wrapper’s own error', new Error('Timed out')],
  ])('I34 DynamoDB no longer knows the token after %s: the record does, and the transaction counts as ours', async (_, error) => {
    const s = await effectsStage()
    const a = s.actor()
    // A refusal of the head and of the item, as after the ten minutes for which DynamoDB remembers.
    let sendings = 0
    const store = transacting(a, async (command, items, given) => {
      const { transact } = a.store.transactions as Transactions
      const done = await transact(command, items, given)
      if (++sendings > 1) return done
      throw error
    })
    const call = withIdempotency({ ...options(a), store }, async (operation) => {
      const done = operation.transact([s.accounts.open('alice')], 'opened')
      return done
    })
    expect(await s.world.run(call)).toBe('opened')
    expect(sendings).toBe(2)
    expect(a.named('completed')).toHaveLength(1)
  })

  test('I34 a zombie’s whole transaction is cancelled, and it is told', async () => {
    const s = await effectsStage()
    const [a, b] = [s.actor(), s.actor()]
    const job = work()
    const told: unknown[] = []
    const zombie = withIdempotency({ ...options(a), leaseMs: 60_000 }, async (operation) => {
      await job.run()
      told.push(await outcome(operation.transact([s.accounts.add('alice', 5)], 'of A')))
      told.push(operation.signal.reason)
    })
    await s.world.run(job.begun)
    // Its own clock still trusts the lease.
    await s.world.run(s.shared.remove(keyOf('pay', 'p1')))
    const newer = withIdempotency(options(b), (operation) => operation.transact([s.accounts.add('alice', 7)], 'of B'))
    expect(await s.world.run(newer)).toBe('of B')
    job.finish('go on')
    // Its caller gets what counts.
    expect(await s.world.run(zombie)).toBe('of B')
    expect(told).toMatchObject([{ error: { code: 'LEASE_LOST', reason: 'lost' } }, { reason: 'lost' }])
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 7 })
    expect(a.named('lost')).toMatchObject([{ reason: 'lost', code: 'LEASE_LOST' }])
  })

  test('I34 a zombie that fails after its transaction was cancelled leaves the newer attempt alone', async () => {
    const s = await effectsStage()
    const [a, b] = [s.actor(), s.actor()]
    const job = work()
    const zombie = withIdempotency({ ...options(a), leaseMs: 60_000 }, async (operation) => {
      await job.run()
      return operation.transact([s.accounts.add('alice', 5)], 'of A')
    })
    await s.world.run(job.begun)
    // Its own clock still trusts the lease.
    await s.world.run(s.shared.remove(keyOf('pay', 'p1')))
    const newer = work()
    const second = withIdempotency(options(b), newer.run)
    await s.world.run(newer.begun)
    job.finish('go on')
    expect(await s.world.run(outcome(zombie))).toMatchObject({ error: { code: 'LEASE_LOST' } })
    expect(await s.accounts.read('alice')).toBeUndefined()
    newer.finish('of B')
    expect(await s.world.run(second)).toBe('of B')
    expect(a.named('abandoned')).toEqual([])
  })

  test.each([
    ['lost', 'retry'],
    ['lost', 'hold'],
    ['uncertain', 'retry'],
    ['uncertain', 'hold'],
  ] as const)(
    'V6 an error that is made of a transaction that is %s does not pass as final, with onCrash: %s',
    async (how, onCrash) => {
      const s = await effectsStage()
      const a = s.actor()
      const store = transacting(a, async (command, items, given) => {
        await s.shared.remove(keyOf('pay', 'p1'))
        await withIdempotency(options(s.actor()), () => 'of B')
        return (a.store.transactions as Transactions).transact(command, items, { ...given, resent: how === 'uncertain' })
      })
      const call = withIdempotency({ ...options(a), store, leaseMs: 60_000, onError: 'store', onCrash }, ({ transact }) =>
        transact([s.accounts.add('alice', 5)], 'of A').catch((cause) => Promise.reject(new Error('payment failed', { cause }))),
      )
      expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN' } })
    },
  )

  test('V6 the look at the record after a transaction in doubt ends within the invocation', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const { timer, clock } = a.store.runtime
    const away = new AlonceError('STORE_UNAVAILABLE', 'no answer', { maybeApplied: true })
    const read: Store['read'] = (_key, given) => sleep(timer, given?.timeoutMs ?? 5000).then(() => Promise.reject(away))
    const store = { ...transacting(a, () => Promise.reject(away)), read }
    const sinceMs = clock.monotonic()
    const call = withIdempotency({ ...options(a), store, context: s.lambda(3000) }, ({ transact }) =>
      transact([s.accounts.add('alice', 5)], 'paid').catch(() => 'paid, perhaps'),
    )
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN' } })
    expect(clock.monotonic() - sinceMs).toBeLessThan(3000)
  })

  test('V6 nor one that stays held because the lease has ended before the transaction: a successor may book', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const held = { ...options(a), timeoutMs: 1000, onCrash: 'hold', onError: 'store' } as const
    const call = withIdempotency(held, async ({ transact }) => {
      await sleep(a.store.runtime.timer, 2000)
      return transact([s.accounts.add('alice', 5)], 'of A').catch(() => Promise.reject(new Error('payment failed')))
    })
    const error = { code: 'OUTCOME_UNCERTAIN', cause: { message: 'payment failed' } }
    expect(await s.world.run(outcome(call))).toMatchObject({ error })
  })

  test('V6 a re-sent transaction that another owner’s record refuses is uncertain', async () => {
    const s = await effectsStage()
    const [a, b] = [s.actor(), s.actor()]
    a.wire.inject('drop-request', 'transact')
    const held = a.wire.hold('transact')
    const call = withIdempotency({ ...options(a), leaseMs: undefined, context: s.lambda(60_000) }, async (operation) =>
      operation.transact([s.accounts.add('alice', 5)], 'of A'),
    )
    call.catch(() => undefined)
    await s.world.run(held.arrived)
    const { fence } = (await s.record('pay', 'p1')) ?? {}
    if (fence === undefined) throw new Error('no record')
    await b.store.execute({ type: 'once.forget', key: keyOf('pay', 'p1'), owner: 'operator', fence })
    held.letGo()
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN', reason: 'uncertain' } })
    expect(await s.accounts.read('alice')).toBeUndefined()
  })

  // Behind an item that was not checked, a refusal says nothing: a successor may have made this very payment.
  test.each([
    ['TransactionConflict', 'None'],
    ['ThrottlingError', 'None'],
    ['TransactionConflict', 'ConditionalCheckFailed'],
    ['ThrottlingError', 'ConditionalCheckFailed'],
  ])('I34 a transaction cancelled by %s and %s is sent again', async (...codes) => {
    const s = await effectsStage()
    const client = s.world.client()
    const { store, server, wire } = s.shared.connect(client) as ReturnType<typeof s.shared.connect> & {
      server: { answer: unknown }
    }
    let conflicts = 2
    server.answer = (target: string) =>
      target === 'TransactWriteItems' && conflicts-- > 0 ? { status: 400, body: cancelled(codes) } : undefined
    const call = withIdempotency({ store, operation: 'pay', key: 'p1' }, (o) => o.transact([s.accounts.add('alice', 5)], 'paid'))
    expect(await s.world.run(call)).toBe('paid')
    expect(wire.sent.filter((type) => type === 'transact')).toHaveLength(3)
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })

  test('I34 an answer that our earlier sending is in progress is asked again, and is no success', async () => {
    const s = await effectsStage()
    const { store, server } = s.shared.connect(s.world.client()) as never as { store: Store; server: { answer: unknown } }
    let answers = 1
    server.answer = (target: string) =>
      target === 'TransactWriteItems' && answers-- > 0
        ? {
            status: 400,
            body: { __type: 'com.amazonaws.dynamodb.v20120810#TransactionInProgressException', Message: 'in progress' },
          }
        : undefined
    const call = withIdempotency({ store, operation: 'pay', key: 'p1' }, (o) => o.transact([s.accounts.add('alice', 5)], 'paid'))
    expect(await s.world.run(call)).toBe('paid')
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })

  test('a condition of the caller’s does not hold: which one is told, nothing is written, and the operation goes on', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const tries: unknown[] = []
    const call = withIdempotency(options(a), async (operation) => {
      const { add } = s.accounts
      tries.push(await outcome(operation.transact([add('alice', 5), add('bob', -5, 'attribute_exists(pk)')], 'x')))
      tries.push(operation.signal.aborted)
      await operation.checkpoint('after', () => 'still ours')
      return operation.transact([add('alice', 1)], 'otherwise')
    })
    expect(await s.world.run(call)).toBe('otherwise')
    expect(tries).toMatchObject([
      { error: { code: 'TRANSACTION_REFUSED', index: 1, reason: 'ConditionalCheckFailed', statusCode: 409 } },
      false,
    ])
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 1 })
    expect(await s.accounts.read('bob')).toBeUndefined()
    expect(a.named('lost')).toEqual([])
  })

  test('a refused transaction whose error the function lets out gives the record back: the next call runs', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const pay = () =>
      withIdempotency(options(a), (operation) =>
        operation.transact([s.accounts.add('bob', -5, 'attribute_exists(pk)')], operation.attempt),
      )
    expect(await s.world.run(outcome(pay()))).toMatchObject({ error: { code: 'TRANSACTION_REFUSED', index: 0 } })
    await s.world.run(withIdempotency({ ...options(a), key: 'p2' }, (o) => o.transact([s.accounts.open('bob')], 1)))
    expect(await s.world.run(pay())).toBe(2)
  })

  test('a refused transaction goes on renewing its lease', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const job = work()
    const call = withIdempotency(options(a), async (operation) => {
      await outcome(operation.transact([s.accounts.add('bob', -5, 'attribute_exists(pk)')], 'x'))
      return job.run()
    })
    await s.world.run(job.begun)
    await s.world.advance(LEASE * 5)
    expect(a.named('extended').length).toBeGreaterThanOrEqual(10)
    expect(a.named('extended').length).toBeLessThanOrEqual(20)
    job.finish('in the end')
    expect(await s.world.run(call)).toBe('in the end')
  })

  test('V6 a re-sent transaction that an item refuses is uncertain: the first may come yet. Its failure makes sure that it can’t', async () => {
    const s = await effectsStage()
    const a = s.actor()
    // The first sending never arrives in time; it lies on the wire.
    const first = a.wire.capture('transact')
    const late: unknown[] = []
    const store = transacting(a, async (command, items, given) => {
      const { transact } = a.store.transactions as Transactions
      const done = await transact(command, items, { ...given, resent: true })
      late.push(done.outcome)
      return done
    })
    const call = withIdempotency({ ...options(a), store }, (operation) =>
      operation.transact([s.accounts.add('alice', 5, 'attribute_exists(pk)')], 'of A'),
    )
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN' } })
    expect(late).toEqual(['uncertain'])
    expect(a.named('abandoned')).toHaveLength(1)
    // Now its item would take it, and the record does not.
    await s.world.run(withIdempotency({ ...options(a), key: 'p2' }, (o) => o.transact([s.accounts.open('alice')], 1)))
    await s.world.run(first.deliver())
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 0 })
  })

  test('what the function returns afterwards is replaced by the transaction’s result', async () => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const call = withIdempotency(options(a), async (operation): Promise<unknown> => {
      await operation.transact([s.accounts.add('alice', 5)], { paid: 5 })
      return 'something else'
    })
    expect(await s.world.run(call)).toEqual({ paid: 5 })
    expect(a.wire.sent).toEqual(['once.begin', 'transact'])
  })

  test.each(['retry', 'store'] as const)(
    'what the function throws afterwards changes nothing, with onError: %s',
    async (onError) => {
      const s = await effectsStage()
      const [a, b] = [await s.actorAtWork(), s.actor()]
      const call = withIdempotency({ ...options(a), onError }, async (operation) => {
        await operation.transact([s.accounts.add('alice', 5)], { paid: 5 })
        throw new Error('afterwards')
      })
      // It would pass for final, and an operation around this one would store it.
      const thrown = { message: 'afterwards' }
      const error = onError === 'store' ? { code: 'OUTCOME_UNCERTAIN', cause: thrown } : thrown
      expect(await s.world.run(outcome(call))).toMatchObject({ error })
      expect(a.wire.sent).toEqual(['once.begin', 'transact'])
      expect(await s.world.run(withIdempotency(options(b), async () => 'another run'))).toEqual({ paid: 5 })
      expect(a.events.map(({ event }) => event)).toEqual(['started', 'completed'])
    },
  )

  test('a transaction that the function did not wait for is waited for', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const held = a.wire.hold('transact')
    const call = withIdempotency(options(a), async (operation): Promise<unknown> => {
      void operation.transact([s.accounts.add('alice', 5)], 'of the transaction')
      return 'of the function'
    })
    await s.world.run(held.arrived)
    held.letGo()
    expect(await s.world.run(call)).toBe('of the transaction')
    expect(sent(a, 'once.complete')).toBe(0)
  })

  test('I34 and if that one is refused, the call fails: nothing counts as paid', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const call = withIdempotency(options(a), async (operation) => {
      operation.transact([s.accounts.add('alice', 5, 'attribute_exists(pk)')], 'paid').catch(() => undefined)
      return 'paid'
    })
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'TRANSACTION_REFUSED' } })
    expect(await s.world.run(withIdempotency(options(a), () => 'another run'))).toBe('another run')
  })

  test('H3 behind HTTP too it is waited for, while its response is still being read', async () => {
    const s = await effectsStage()
    const pay = fetchIdempotency(
      () => {
        const paid = currentOperation().transact([s.accounts.add('alice', 5)], new Response('paid'))
        paid.catch(() => undefined)
        return new Response(null, { status: 204 })
      },
      { store: s.actor().store, operation: 'pay' },
    )
    await s.world.run(pay(post()))
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })

  test.each<[string, (store: Store, handler: () => Promise<Response>) => Promise<unknown>]>([
    ['a function', (store, handler) => withIdempotency({ store, operation: 'pay', key: 1, codec: nothing }, handler)],
    ['HTTP', (store, handler) => fetchIdempotency(handler, { store, operation: 'pay' })(post())],
  ])('I34 the items are written as they were at the call, whatever becomes of them: %s', async (_, enter) => {
    const s = await effectsStage()
    const call = enter(s.actor().store, () => {
      const items = [s.accounts.add('alice', 5)]
      const paid = currentOperation().transact(items, new Response('paid'))
      Object.assign(items[0]?.Update?.Key ?? {}, s.accounts.key('bob'))
      items.length = 0
      return paid
    })
    await s.world.run(call)
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })

  test('I34 behind HTTP it takes a response in reconcile too', async () => {
    const s = await effectsStage()
    const [a, rest] = [s.actor(), work()]
    const booked = new Response('booked', { status: 201, headers: { 'Set-Cookie': 'session=1' } })
    const reconcile = async () => ({ result: await currentOperation().transact([s.accounts.add('alice', 5)], booked) })
    const pay = ({ store, onEvent }: Actor) =>
      fetchIdempotency(() => rest.run().then(() => new Response()), { store, operation: 'pay', onEvent, onCrash: { reconcile } })(
        post(),
      )
    void pay(a)
    await s.world.run(rest.begun)
    a.client.kill()
    await s.world.advance(70_000)
    for (const answer of [await s.world.run(pay(s.actor())), await s.world.run(pay(s.actor()))])
      expect([answer.status, await answer.text(), answer.headers.has('Set-Cookie')]).toEqual([201, 'booked', false])
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })

  test('I11 a missed checkpoint is sent on while a transaction waits, which may be refused', async () => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const store = transacting(a, () => new Promise(() => undefined))
    void withIdempotency({ ...options(a), store, leaseMs: 20_000 }, async ({ checkpoint, transact }) => {
      await checkpoint('charge', () => a.wire.cut('throttle'))
      await transact([s.accounts.add('alice', 5)], 'paid')
    })
    await s.world.advance(9000)
    a.wire.heal()
    await s.world.advance(5000)
    expect(await s.world.run(s.record('pay', 'p1'))).toHaveProperty(['checkpoints', 'charge'])
  })

  test('after it, the handle changes nothing more', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const later: unknown[] = []
    const call = withIdempotency(options(a), async (operation) => {
      await operation.transact([s.accounts.add('alice', 5)], 'paid')
      later.push(operation.signal.aborted)
      for (const use of [
        () => operation.transact([s.accounts.add('alice', 5)], 'again'),
        () => operation.checkpoint('late', () => 1),
        () => operation.extend(LEASE),
      ])
        later.push(await outcome(use()))
    })
    await s.world.run(call)
    const ended = { error: { reason: 'finished' } }
    expect(later).toMatchObject([false, ended, ended, ended])
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
    expect(a.client.pendingTimers).toBe(0)
  })

  test.each([2_000, 420_000])('a result of %i bytes goes aside first, and is replayed whole', async (bytes) => {
    const s = await effectsStage()
    const a = s.actor()
    const noise = Array.from({ length: bytes }, (_, index) => String.fromCharCode(33 + ((index * 7919) % 89))).join('')
    const codec = {
      id: 'plain',
      encode: (value: unknown) => Buffer.from(value as string),
      decode: (b: Uint8Array) => Buffer.from(b).toString(),
    }
    const pay = () => withIdempotency({ ...options(a), codec }, (o) => o.transact([s.accounts.add('alice', 5)], noise))
    await s.world.run(pay())
    expect(await s.world.run(pay())).toBe(noise)
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })

  test('a result that can’t be kept is an error before anything is written', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const call = withIdempotency(options(a), (o) => o.transact([s.accounts.add('alice', 5)], 10n))
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'RESULT_NOT_SERIALIZABLE' } })
    expect(sent(a, 'transact')).toBe(0)
    expect(await s.record('pay', 'p1')).toMatchObject({ status: undefined })
  })

  test('the store is away: nothing is written, it is told so, and the operation goes on', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const seen: unknown[] = []
    const call = withIdempotency({ ...options(a), leaseMs: LEASE * 10 }, async (operation) => {
      a.wire.cut('throttle')
      seen.push(await outcome(operation.transact([s.accounts.add('alice', 5)], 'paid')))
      a.wire.heal()
      return operation.transact([s.accounts.add('alice', 1)], 'later')
    })
    expect(await s.world.run(call)).toBe('later')
    expect(seen).toMatchObject([{ error: { code: 'STORE_UNAVAILABLE', maybeApplied: false } }])
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 1 })
  })

  test.each([6000, 30_000])(
    'I34 a transaction that is throttled for three leases of %i ms keeps its operation',
    async (leaseMs) => {
      const s = await effectsStage()
      const [a, b] = [await s.actorAtWork(), s.actor()]
      const untilMs = s.world.now + 3 * leaseMs
      const store = transacting(a, async (...request) => {
        if (s.world.now >= untilMs) return (a.store.transactions as Transactions).transact(...request)
        await sleep(a.client.timer, 3000)
        throw new AlonceError('STORE_UNAVAILABLE', 'Throttled.', { maybeApplied: false })
      })
      const book = (operation: Operation): Promise<string> =>
        operation
          .transact([s.accounts.add('alice', 5)], 'paid')
          .catch((error) => (error.code === 'STORE_UNAVAILABLE' ? book(operation) : Promise.reject(error)))
      const first = outcome(withIdempotency({ ...options(a), store, leaseMs }, book))
      await s.world.advance(2 * leaseMs)
      const duplicate = withIdempotency(options(b), () => 'another run')
      expect(await s.world.run(outcome(duplicate))).toMatchObject({ error: { code: 'IN_PROGRESS' } })
      expect(await s.world.run(first)).toEqual({ value: 'paid' })
    },
  )

  test.each([
    ['goes on after timeoutMs: the work before it is done', false, 10],
    ['ends with timeoutMs if the loop asks its signal', true, 3],
  ])('I52 a transaction that is repeated at once %s', async (_what, asks, expected) => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    let tries = 0
    const store = transacting(a, async () => {
      tries++
      await sleep(a.client.timer, 1000)
      throw new AlonceError('CONFIG_INVALID', 'No such table.')
    })
    const call = withIdempotency({ ...options(a), store, timeoutMs: 2500 }, async ({ signal, transact }) => {
      for (let turn = 0; turn < 10; turn++) {
        if (asks) signal.throwIfAborted()
        await outcome(transact([], 'paid'))
      }
    })
    await s.world.run(outcome(call))
    expect(tries).toBe(expected)
  })

  test('I34 after its time it is refused: it would make the work final whose last steps were refused', async () => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const call = withIdempotency({ ...options(a), timeoutMs: LEASE }, async ({ transact }) => {
      await sleep(a.client.timer, 2 * LEASE)
      return transact([], 'half paid')
    })
    expect(await s.world.run(outcome(call))).toHaveProperty('error')
    expect(sent(a, 'transact')).toBe(0)
  })

  test('I34 a renewal that meets its own commit, whose answer is late, is the last and raises no alarm', async () => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const store = transacting(a, async (...request) => {
      const reply = await (a.store.transactions as Transactions).transact(...request)
      return sleep(a.client.timer, 2 * LEASE).then(() => reply)
    })
    const call = withIdempotency({ ...options(a), store }, async ({ signal, transact }) => {
      await transact([s.accounts.add('alice', 5)], 'paid')
      await sleep(a.client.timer, LEASE)
      signal.throwIfAborted()
    })
    expect(await s.world.run(call)).toBe('paid')
    expect(a.wire.sent).toEqual(['once.begin', 'transact', 'once.extend'])
    expect(a.events.map(({ event }) => event)).toEqual(['started', 'completed'])
  })

  test('I34 a refusal does not wait for the renewal that is due: the function may need its time for something else', async () => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const refusing = transacting(a, async () => {
      await sleep(a.client.timer, LEASE / 2)
      throw new AlonceError('CONFIG_INVALID', 'No such table.')
    })
    const execute: Store['execute'] = (command, more) =>
      command.type === 'once.extend' ? new Promise(() => undefined) : a.store.execute(command, more)
    const call = withIdempotency({ ...options(a), store: { ...refusing, execute } }, async (operation) => {
      const sinceMs = s.world.now
      await outcome(operation.transact([s.accounts.add('alice', 5)], 'paid'))
      return s.world.now - sinceMs
    })
    expect(await Promise.race([call, s.world.advance(LEASE)])).toBe(LEASE / 2)
  })

  test.each([
    ['back off when they fail', undefined, 15],
    ['are not sent if the invocation ends before the lease', 0.9 * LEASE, 0],
  ])('I34 renewals beside repeated transactions %s', async (_what, invocationMs, most) => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const refusing = transacting(a, async () => {
      await sleep(a.client.timer, 10)
      throw new AlonceError('CONFIG_INVALID', 'No such table.')
    })
    let renewals = 0
    const execute: Store['execute'] = async (command, more) => {
      if (command.type !== 'once.extend') return a.store.execute(command, more)
      renewals++
      await sleep(a.client.timer, 1)
      throw new AlonceError('STORE_UNAVAILABLE', 'Throttled.', { maybeApplied: false })
    }
    const context = invocationMs === undefined ? undefined : s.lambda(invocationMs)
    const call = withIdempotency({ ...options(a), store: { ...refusing, execute }, context }, async (operation) => {
      for (const untilMs = s.world.now + LEASE / 2; s.world.now < untilMs;) await outcome(operation.transact([], 'paid'))
    })
    await s.world.run(call)
    expect(renewals).toBeLessThanOrEqual(most)
    expect(renewals > 0).toBe(most > 0)
  })

  test('I34 no answer at all, though it was applied: the caller is told, and duplicates get what counts', async () => {
    const s = await effectsStage()
    const [a, b] = [s.actor(), s.actor()]
    const call = withIdempotency(options(a), (operation) => {
      a.wire.cut('drop-answer')
      return operation.transact([s.accounts.add('alice', 5)], 'paid')
    })
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'STORE_UNAVAILABLE', maybeApplied: true } })
    expect(a.named('completion-failed')).toMatchObject([{ reason: 'uncertain' }])
    expect(await s.world.run(withIdempotency(options(b), async () => 'another run'))).toBe('paid')
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })

  describe.each<[string, (operation: Operation) => Promise<unknown>]>([
    ['transact', (operation) => operation.transact([], 'paid')],
    ['complete', (operation) => operation.complete('paid', { within: {} })],
  ])('after a %s that is in doubt', (name, book) => {
    // After a success, a transaction around the call may still be open, and the step would wait for it.
    const ends = name === 'transact' ? ['thrown', 'failed', 'swallowed'] : ['thrown', 'failed']
    test.each(ends)('I34 a step that the outage has missed is sent: %s', async (end) => {
      const s = await effectsStage()
      const a = await s.actorAtWork()
      const away = () => Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'No answer.', { maybeApplied: true }))
      const within = () => ({ complete: async () => ({ outcome: 'completed' }), ending: async () => 'unknown' }) as never
      const store = { ...transacting(a, away), within }
      const call = withIdempotency(
        { ...options(a), store, leaseMs: 60_000, storeWhen: (it) => it !== 'failed' },
        async (operation) => {
          a.wire.cut('throttle')
          await operation.checkpoint('charge', () => 'first charge')
          await sleep(a.client.timer, 15_000) // it is sent in the background for a while
          await outcome(book(operation))
          a.wire.heal()
          if (end === 'thrown') throw new Error('Not booked.')
          return end
        },
      )
      await s.world.run(outcome(call))
      await s.world.advance(120_000)
      const retry = withIdempotency(options(s.actor()), (operation) => operation.checkpoint('charge', () => 'second charge'))
      expect(await s.world.run(retry)).toBe('first charge')
    })
  })

  test('I34 a function that swallows the doubt: its caller gets what is in the record', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const call = withIdempotency(options(a), async (operation): Promise<unknown> => {
      a.wire.cut('drop-answer')
      await outcome(operation.transact([s.accounts.add('alice', 5)], 'paid'))
      a.wire.heal()
      return 'as if it had worked'
    })
    expect(await s.world.run(call)).toBe('paid')
  })

  test.each<[string, (TableName: string) => unknown, RegExp]>([
    ['no array', () => 'items', /array of at most 99/],
    [
      'a hundred items',
      (TableName) => Array.from({ length: 100 }, () => ({ Delete: { TableName, Key: { pk: 'x', sk: 'x' } } })),
      /at most 99/,
    ],
    ['holes, which map() leaves as they are', () => new Array(3), /item 0 has none/],
    [
      'an item at an id that is too large for an index',
      (TableName) => Object.assign([], { 5000000000: { Delete: { TableName, Key: { pk: 'x', sk: 'x' } } } }),
      /array of at most 99/,
    ],
    [
      'a Put that was meant as an Update',
      (TableName) => [{ Put: { TableName, Item: { pk: 'x', sk: 'x' }, UpdateExpression: 'REMOVE n' } }],
      /"UpdateExpression"/,
    ],
    [
      'an Update that was meant as a Put',
      (TableName) => [{ Update: { TableName, Key: { pk: 'x', sk: 'x' }, Item: { n: 1 } } }],
      /"UpdateExpression"/,
    ],
    [
      'an Item beside an update, which the SDK would drop',
      (TableName) => [{ Update: { TableName, Key: { pk: 'x', sk: 'x' }, UpdateExpression: 'REMOVE m', Item: { n: 1 } } }],
      /"Item" in each Put, and nowhere else/,
    ],
    [
      'a ConditionCheck that was meant as a Put',
      (TableName) => [
        { ConditionCheck: { TableName, Key: { pk: 'x', sk: 'x' }, ConditionExpression: 'attribute_not_exists(pk)', Item: {} } },
      ],
      /"Item" in each Put, and nowhere else/,
    ],
    [
      'a Key beside a Put, which would write the item that its Item names',
      (TableName) => [{ Put: { TableName, Key: { pk: 'y', sk: 'y' }, Item: { pk: 'x', sk: 'x' } } }],
      /"Key" in each Update, Delete, ConditionCheck, and nowhere else/,
    ],
    ['an item without an action', () => [{}], /item 0 has none/],
    ['an item with two', (TableName) => [{ Put: { TableName, Item: {} }, Delete: { TableName, Key: {} } }], /item 0 has 2/],
    ['an item without a table', () => [{ Put: { TableName: undefined, Item: {} } }], /no "TableName"/],
    [
      'a class instance',
      (TableName) => [{ Put: { TableName, Item: { pk: 'x', sk: 'x', at: new URL('http://secret.example') } } }],
      /no type for, in "Item"/,
    ],
    [
      'numbers in a typed array, which the SDK takes and then fails to send',
      (TableName) => [{ Put: { TableName, Item: { pk: 'x', sk: 'x', deep: [{ vector: new Float64Array(2) }] } } }],
      /Uint8Array/,
    ],
    [
      'a misspelt condition, which the SDK would drop',
      (TableName) => [{ Delete: { TableName, Key: { pk: 'x', sk: 'x' }, ConditionExpresion: 'attribute_exists(secret)' } }],
      /"ConditionExpresion" in item 0/,
    ],
    [
      'an inherited condition, which a copy would drop',
      (TableName) => [
        { Delete: { __proto__: { ConditionExpression: 'attribute_exists(secret)' }, TableName, Key: { pk: 'x', sk: 'x' } } },
      ],
      /plain objects/,
    ],
    [
      'a condition that is not enumerable, which a copy would drop',
      (TableName) => {
        const write = { TableName, Key: { pk: 'x', sk: 'x' } }
        return [{ Delete: Object.defineProperty(write, 'ConditionExpression', { value: 'attribute_exists(secret)' }) }]
      },
      /plain objects/,
    ],
    [
      'a condition that only a proxy shows',
      (TableName) => {
        const get = (write: object, name: string) => (name === 'ConditionExpression' ? 'a = b' : Reflect.get(write, name))
        return [{ Delete: new Proxy({ TableName, Key: { pk: 'x', sk: 'x' } }, { get }) }]
      },
      /plain objects/,
    ],
    [
      'a condition under any name',
      (TableName) => [{ Delete: { TableName, Key: { pk: 'x', sk: 'x' }, where: { secret: 1 } } }],
      /"where" in item 0/,
    ],
    [
      'a condition under any name beside its write',
      (TableName) => [{ Delete: { TableName, Key: { pk: 'x', sk: 'x' } }, ifAbsent: true }],
      /"ifAbsent" in item 0/,
    ],
    [
      'a condition beside its write',
      (TableName) => [{ Delete: { TableName, Key: { pk: 'x', sk: 'x' } }, ConditionExpression: 'attribute_exists(secret)' }],
      /"ConditionExpression" in item 0/,
    ],
    [
      'the condition of another library beside its write',
      (TableName) => [{ Delete: { TableName, Key: { pk: 'x', sk: 'x' } }, condition: { attr: 'secret', exists: true } }],
      /"condition" in item 0/,
    ],
    [
      'a guard beside its write',
      (TableName) => [{ Delete: { TableName, Key: { pk: 'x', sk: 'x' } }, guard: { ConditionCheck: { TableName } } }],
      /"guard" in item 0/,
    ],
    [
      'a condition beside its write that was not spread',
      (TableName) => [{ Delete: { TableName, Key: { pk: 'x', sk: 'x' } }, once: { ConditionExpression: 'a = b' } }],
      /"once" in item 0/,
    ],
    ...Object.entries({
      lock: (write: object) => ({ ConditionCheck: { ...write, ConditionExpression: 'a = b' } }),
      audit: (write: object) => ({ Delete: write }),
      delete: (write: object) => write,
      others: (write: object) => [{ Delete: write }],
    }).map(([name, beside]): [string, (TableName: string) => unknown, RegExp] => [
      `a second write as "${name}" beside the first`,
      (TableName) => [
        { Put: { TableName, Item: { pk: 'x', sk: 'x' } }, [name]: beside({ TableName, Key: { pk: 'y', sk: 'y' } }) },
      ],
      new RegExp(`"${name}" in item 0`),
    ]),
    ['a key that is no object', (TableName) => [{ Delete: { TableName, Key: 'x' } }], /"Key" of item 0/],
    [
      'more than 4 MB',
      (TableName) =>
        Array.from({ length: 14 }, (_, n) => ({ Put: { TableName, Item: { pk: `x${n}`, sk: 'x', d: 'x'.repeat(320_000) } } })),
      /at most 4194304/,
    ],
    [
      'one item twice',
      (TableName) => [1, 2].map(() => ({ Delete: { TableName, Key: { pk: 'x', sk: 'x' } } })),
      /no transaction that DynamoDB takes/,
    ],
  ])('%s is CONFIG_INVALID, and the operation goes on', async (_, items, sentence) => {
    const s = await effectsStage()
    const a = s.actor()
    const seen: { error?: AlonceError }[] = []
    const call = withIdempotency(options(a), async (operation) => {
      seen.push((await outcome(operation.transact(items(s.accounts.TableName) as never, 'x'))) as never)
      return operation.transact([s.accounts.add('alice', 1)], 'otherwise')
    })
    expect(await s.world.run(call)).toBe('otherwise')
    expect(seen[0]?.error).toMatchObject({ code: 'CONFIG_INVALID', option: 'items' })
    expect(seen[0]?.error?.message).toMatch(sentence)
    expect(JSON.stringify(seen[0]?.error)).not.toContain('secret')
  })

  test('a write or a guard in the place of the result is refused: it would be stored, and not sent', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const [debit, credit] = [s.accounts.add('alice', -5), s.accounts.add('bob', 5)]
    const guard = { ConditionCheck: { TableName: s.accounts.TableName, Key: s.accounts.key('bob') } }
    for (const result of [credit, [credit], guard]) {
      const call = withIdempotency(options(a), (o) => o.transact([debit], result))
      await expect(s.world.run(call)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'result' })
    }
    const onHttp = httpIdempotency((_event: object, _context: object) => currentOperation().transact([debit], [credit]), {
      store: a.store,
      operation: 'pay',
    })
    const event = { rawPath: '/', headers: { 'idempotency-key': 'k1' }, requestContext: { http: { method: 'POST' } }, body: '{}' }
    await expect(s.world.run(onHttp(event, lambda))).rejects.toMatchObject({ option: 'result' })
    expect(sent(a, 'transact')).toBe(0)
    const result = [{ Update: 'none', TableName: 'accounts' }, null]
    expect(await s.world.run(withIdempotency(options(a), (o) => o.transact([debit], result)))).toEqual(result)
  })

  test('a write in another form in that place is stored and not sent, as the guide says', async () => {
    const s = await effectsStage()
    const credit = s.accounts.add('bob', 5)
    for (const [key, result] of Object.entries({ list: { TransactItems: [credit] }, bare: credit.Update })) {
      const call = withIdempotency({ ...options(s.actor()), key }, (o) => o.transact([s.accounts.add('alice', -5)], result))
      expect(await s.world.run(call)).toEqual(result)
    }
    expect([await s.accounts.read('alice'), await s.accounts.read('bob')]).toMatchObject([{ cents: -10 }, undefined])
  })

  test('a result that is a list is not walked to its end: with a client’s id as an index, that would end every lease', async () => {
    const s = await effectsStage()
    const codec = { id: 'none', encode: () => new Uint8Array(1), decode: () => undefined }
    const get = vi.fn()
    const result = Object.defineProperty([], 1000, { get })
    await s.world.run(withIdempotency({ ...options(s.actor()), codec }, (o) => o.transact([], result)))
    expect(get).not.toHaveBeenCalled()
  })

  test('with a retention shorter than the lease it is a second transaction that says so, and both live as long as they must', async () => {
    const s = await effectsStage()
    const a = s.actor()
    const call = withIdempotency({ ...options(a), retainMs: 1000, leaseMs: 60_000 }, (o) =>
      o.transact([s.accounts.add('alice', 5)], 'paid'),
    )
    expect(await s.world.run(call)).toBe('paid')
    expect(sent(a, 'transact')).toBe(2)
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
    const record = await s.record('pay', 'p1')
    expect((record?.purgeAtMs ?? 0) - s.world.now).toBeGreaterThanOrEqual(60_000 + 86_400_000 - 5000)
  })
})

const record = {
  messageId: 'm1',
  body: '',
  attributes: { ApproximateReceiveCount: '1' },
  eventSourceARN: 'arn:aws:sqs:eu-central-1:1:q',
}
const lambda = { getRemainingTimeInMillis: () => 30_000, awsRequestId: 'r1' }

describe.skipIf(dynamodbMissing)('through every entrance', () => {
  type Pay = (operation: Operation) => Promise<unknown>
  test.each<[string, (actor: Actor, pay: Pay) => () => Promise<unknown>, unknown]>([
    ['makeIdempotent', (actor, pay) => makeIdempotent(() => pay(currentOperation()), options(actor)), 'paid'],
    [
      'middy',
      (actor, pay) => {
        const handler = middy(aloncePlugin())
          .use(idempotent(options(actor)))
          .handler(async (_event, { alonce }) => {
            await pay(alonce.operation)
            return 'something else'
          })
        return () => handler({}, lambda as never) as Promise<unknown>
      },
      'paid',
    ],
    [
      'a batch',
      (actor, pay) => {
        const handler = idempotentBatch(() => pay(currentOperation()), options(actor))
        return () => handler({ Records: [record] }, lambda)
      },
      { batchItemFailures: [] },
    ],
    ...entrances.map(({ standard, once }): [string, (actor: Actor, pay: Pay) => () => Promise<unknown>, unknown] => [
      `a decorator (${standard})`,
      (actor, pay) => {
        const method = once(() => pay(currentOperation()), options(actor))
        return () => method({})
      },
      'paid',
    ]),
  ])('I34 %s: two requests, one effect, and duplicates get the transaction’s result', async (_, make, answer) => {
    const s = await effectsStage()
    const a = await s.actorAtWork()
    const call = make(a, (operation) => operation.transact([s.accounts.add('alice', 5)], 'paid'))
    expect(await s.world.run(call())).toEqual(answer)
    expect(a.wire.sent).toEqual(['once.begin', 'transact'])
    expect(await s.world.run(call())).toEqual(answer)
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5 })
  })
})

test('on a store whose records are not in DynamoDB, transact() is CONFIG_INVALID in a clear sentence', async () => {
  const { memoryStore } = await import('alonce/memory')
  let seen: unknown
  const use = async (operation: Operation) => {
    seen = await outcome(operation.transact([], 'x'))
    return 'goes on'
  }
  expect(await withIdempotency({ store: memoryStore(), operation: 'pay', key: 'p1' }, use)).toBe('goes on')
  expect(seen).toMatchObject({ error: { code: 'CONFIG_INVALID', option: 'store' } })
  expect(String((seen as { error: Error }).error)).toMatch(/"memory", which has no transactions.* dynamodbStore\(\)/)
})

const cancelled = (codes: readonly string[]) => ({
  __type: 'com.amazonaws.dynamodb.v20120810#TransactionCanceledException',
  Message: `Transaction cancelled, please refer cancellation reasons for specific reasons [${codes.join(', ')}]`,
  CancellationReasons: codes.map((Code) => ({ Code })),
})
