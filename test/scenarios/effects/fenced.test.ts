import { inspect } from 'node:util'
import {
  BatchWriteCommand,
  DeleteCommand,
  DynamoDBDocumentClient,
  GetCommand,
  PutCommand,
  TransactWriteCommand,
  UpdateCommand,
} from '@aws-sdk/lib-dynamodb'
import { acquireLock, type Lock, tryAcquireLock, withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { describe, expect, test } from 'vitest'
import { dynamodbMissing, testTable } from '../../support/dynamodb-table.ts'
import { type Actor, GRACE, LEASE, outcome } from '../idempotency/stage.ts'
import { effectsStage } from './stage.ts'

/** Two processes that want one lock, and a client of the application's own, as an application writes it. */
async function setting() {
  const s = await effectsStage()
  const { client } = await testTable()
  const documents = DynamoDBDocumentClient.from(client)
  const send = <T>(command: T): Promise<unknown> => s.world.track(documents.send(command as never))
  const acquire = (actor: Actor): Promise<Lock> =>
    s.world.run(acquireLock({ store: actor.store, key: ['account', 'a1'], leaseMs: LEASE, onEvent: actor.onEvent }))
  const guarded = (lock: Lock, cents: number) =>
    new TransactWriteCommand({ TransactItems: [lock.guard(), { ...(s.accounts.add('alice', cents) as { Update: never }) }] })
  return { ...s, send, acquire, guarded }
}

/** A holder that freezes until its lease has ended, and another that takes over. */
async function takeover(s: Awaited<ReturnType<typeof setting>>) {
  const [a, b] = [s.actor(), s.actor()]
  const old = await s.acquire(a)
  const guard = old.guard()
  a.client.freeze()
  await s.world.advance(LEASE + GRACE)
  const lock = await s.acquire(b)
  return { a, b, old, guard, lock }
}

describe.skipIf(dynamodbMissing)('a lock’s guard in the application’s own transaction', () => {
  test('L26 it passes while the lock is held, after a renewal too', async () => {
    const s = await setting()
    const lock = await s.acquire(s.actor())
    await s.send(s.guarded(lock, 5))
    await s.world.run(lock.renew())
    await s.send(s.guarded(lock, 5))
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 10 })
  })

  test('L26 the whole transaction is cancelled when another has taken the lock over', async () => {
    const s = await setting()
    const { guard, lock } = await takeover(s)
    const stale = new TransactWriteCommand({ TransactItems: [guard, { ...(s.accounts.add('alice', 5) as { Update: never }) }] })
    expect(await outcome(s.send(stale))).toMatchObject({
      error: {
        name: 'TransactionCanceledException',
        CancellationReasons: [{ Code: 'ConditionalCheckFailed' }, { Code: 'None' }],
      },
    })
    expect(await s.accounts.read('alice')).toBeUndefined()
    await s.send(s.guarded(lock, 7))
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 7 })
  })

  test.each([
    ['a guard alone lets it through', false, 10],
    ['transact with the guard does not', true, 5],
  ])('L26 a repetition after a crash behind the write: %s', async (_, isTransacted, cents) => {
    const s = await setting()
    const credit = (actor: Actor, andThen: () => unknown) =>
      withIdempotency({ store: actor.store, operation: 'credit', key: 'c1', leaseMs: LEASE }, async ({ transact }) => {
        const lock = await acquireLock({ store: actor.store, key: 'alice', leaseMs: LEASE })
        await (isTransacted ? transact([lock.guard(), s.accounts.add('alice', 5)], 'done') : s.send(s.guarded(lock, 5)))
        return andThen()
      })
    const [a, written] = [s.actor(), Promise.withResolvers<void>()]
    void credit(a, () => new Promise(() => written.resolve()))
    await s.world.run(written.promise)
    a.client.kill()
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(credit(s.actor(), () => 'done'))).toBe('done')
    expect(await s.accounts.read('alice')).toMatchObject({ cents })
  })

  test('L26 it is cancelled after a release, and after a release and a new grant to the same process', async () => {
    const s = await setting()
    const a = s.actor()
    const first = await s.acquire(a)
    const command = s.guarded(first, 5)
    await s.world.run(first.release())
    expect(await outcome(s.send(command))).toMatchObject({ error: { name: 'TransactionCanceledException' } })
    await s.acquire(a)
    expect(await outcome(s.send(command))).toMatchObject({ error: { name: 'TransactionCanceledException' } })
    expect(await s.accounts.read('alice')).toBeUndefined()
  })

  test('L26 L1 a handle whose lease has ended gives no guard, by a look at the clocks', async () => {
    const s = await setting()
    const { a, old } = await takeover(s)
    a.client.thaw()
    expect(() => old.guard()).toThrow(expect.objectContaining({ reason: 'expired' }))
  })

  test('L26 it guards a transact() of an operation as well: the operation goes on', async () => {
    const s = await setting()
    const { guard, lock, b } = await takeover(s)
    const pay = withIdempotency({ store: b.store, operation: 'pay', key: 'p1' }, async (operation) => [
      await outcome(operation.transact([guard, s.accounts.add('alice', 5)], 'stale')),
      await operation.transact([lock.guard(), s.accounts.add('alice', 7)], 'fresh'),
    ])
    expect(await s.world.run(pay)).toBe('fresh')
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 7 })
  })

  test('a lock of another store has no guard, and says what to use', async () => {
    const lock = await tryAcquireLock({ store: memoryStore(), key: 'a1' })
    expect(() => lock?.guard()).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', option: 'store' }))
    expect(() => lock?.guard()).toThrow(/"memory".* dynamodbStore\(\); fenced\(\) works with every store/)
    await lock?.release()
  })
})

describe.skipIf(dynamodbMissing)('a fenced write', () => {
  test('L1 the write of a holder that was taken over is refused; the newer one’s stays', async () => {
    const s = await setting()
    const { old, lock } = await takeover(s)
    const { TableName, key } = s.accounts
    const write = { TableName, Item: { ...key('alice'), cents: 7 } }
    await s.send(new PutCommand(lock.fenced(write)))
    expect(await outcome(s.send(new PutCommand(old.fenced({ ...write, Item: { ...write.Item, cents: 5 } }))))).toMatchObject({
      error: { name: 'ConditionalCheckFailedException' },
    })
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 7, fence: lock.fence })
    const update = { TableName, Key: key('alice'), UpdateExpression: 'ADD cents :c', ExpressionAttributeValues: { ':c': 1 } }
    await s.send(new UpdateCommand(lock.fenced(update)))
    expect(await outcome(s.send(new UpdateCommand(old.fenced(update))))).toMatchObject({
      error: { name: 'ConditionalCheckFailedException' },
    })
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 8, fence: lock.fence })
  })

  test.each([
    ['undoes the same holder’s next one', false, 900],
    ['is refused by a condition on a version', true, 200],
  ])('its late copy %s, as the guide says', async (_what, isVersioned, left) => {
    const s = await setting()
    const lock = await s.acquire(s.actor())
    const { TableName, key } = s.accounts
    const put = (cents: number, read: number) => {
      const ConditionExpression = 'attribute_not_exists(version) OR version = :read'
      const condition = isVersioned && { ConditionExpression, ExpressionAttributeValues: { ':read': read } }
      return s.send(new PutCommand(lock.fenced({ TableName, Item: { ...key('alice'), cents, version: read + 1 }, ...condition })))
    }
    await put(900, 0)
    await put(200, 1)
    await outcome(put(900, 0))
    expect(await s.accounts.read('alice')).toMatchObject({ cents: left })
  })

  /** A holder that writes the ids of its bookings, if the item has the version that it has read. */
  async function bookings() {
    const s = await setting()
    const lock = await s.acquire(s.actor())
    const { TableName, key } = s.accounts
    const put = (ids: string[], read: number) => {
      const Item = { ...key('alice'), cents: 999 * ids.length, version: read + 1, ids }
      const ConditionExpression = 'attribute_not_exists(version) OR version = :read'
      return s.send(
        new PutCommand(lock.fenced({ TableName, Item, ConditionExpression, ExpressionAttributeValues: { ':read': read } })),
      )
    }
    return { fence: lock.fence, put, read: async () => Object(await s.accounts.read('alice')) }
  }

  test.each([
    ['its own first copy', 'b', ['b']],
    ['the late write of another booking', 'a', ['a', 'b']],
  ])('a write that is refused for %s is booked once by its id, as the guide says', async (_what, early, booked) => {
    const { fence, put, read } = await bookings()
    await put([early], 0)
    expect(await outcome(put(['b'], 0))).toMatchObject({ error: { name: 'ConditionalCheckFailedException' } })
    const found = await read()
    // In both cases all that the refused write would have left, but for the id.
    expect(found).toMatchObject({ cents: 999, version: 1, fence })
    if (!found.ids.includes('b')) await put([...found.ids, 'b'], found.version)
    expect(await read()).toMatchObject({ ids: booked })
  })

  test.each([
    [false, ['a', 'late']],
    [true, ['a']],
  ])('the fence lets a holder’s late write in until the version has moved on (%s), as the guide says', async (moves, booked) => {
    const { put, read } = await bookings()
    await put(['a'], 0)
    if (moves) await put(['a'], 1)
    await outcome(put(['a', 'late'], 1))
    expect(await read()).toMatchObject({ ids: booked })
  })

  test.each(['(attribute_not_exists(pk))', '(cents = cents2) OR (attribute_not_exists(pk))', undefined])(
    'L39 may be fenced by two locks, with the condition %s',
    async (ConditionExpression) => {
      const s = await setting()
      const lock = await s.acquire(s.actor())
      const write = { TableName: s.accounts.TableName, Item: s.accounts.key('alice'), ConditionExpression }
      await s.send(new PutCommand(lock.fenced(lock.fenced(write, { attribute: 'a' }), { attribute: 'b' })))
      expect(await s.accounts.read('alice')).toMatchObject({ a: lock.fence, b: lock.fence })
    },
  )

  test('L39 the item in the error tells a refused fence from the application’s own condition', async () => {
    const s = await setting()
    const { old, lock } = await takeover(s)
    const book = (holder: Lock, id: string) => {
      const write = holder.fenced({
        TableName: s.accounts.TableName,
        Key: s.accounts.key('alice'),
        UpdateExpression: `SET ${id} = :paid`,
        ConditionExpression: `attribute_not_exists(${id})`,
        ExpressionAttributeValues: { ':paid': true },
        ReturnValuesOnConditionCheckFailure: 'ALL_OLD' as const,
      })
      return s.send(new UpdateCommand(write)).then(
        () => 'booked',
        (error) => (Number(error.Item?.fence?.N) > holder.fence ? 'taken over' : 'booked before'),
      )
    }
    expect([await book(lock, 'p1'), await book(lock, 'p1'), await book(old, 'p2')]).toEqual([
      'booked',
      'booked before',
      'taken over',
    ])
  })

  test('L39 a transaction has that item among its reasons', async () => {
    const s = await setting()
    const { old, lock } = await takeover(s)
    const write = {
      TableName: s.accounts.TableName,
      Item: s.accounts.key('alice'),
      ReturnValuesOnConditionCheckFailure: 'ALL_OLD',
    } as const
    await s.send(new PutCommand(lock.fenced(write)))
    const error = await s
      .send(new TransactWriteCommand({ TransactItems: [{ Put: old.fenced(write) }] }))
      .catch((thrown) => thrown)
    expect(error).not.toHaveProperty('Item')
    expect(error).toHaveProperty('CancellationReasons.0.Item.fence.N', `${lock.fence}`)
  })

  test.each(['ALL_OLD', 'NONE'] as const)('L39 transact gives that item if it is asked to, but to no log: %s', async (asked) => {
    const s = await setting()
    const { old, lock } = await takeover(s)
    const write = { TableName: s.accounts.TableName, Item: s.accounts.key('alice'), ReturnValuesOnConditionCheckFailure: asked }
    await s.send(new PutCommand(lock.fenced(write)))
    const booked = withIdempotency({ store: s.actor().store, operation: 'book', key: 1 }, ({ transact }) =>
      transact([s.accounts.open('bob'), { Put: old.fenced(write) }], 'booked'),
    )
    const error = await s.world.run(booked.catch((thrown) => thrown))
    expect(error).toMatchObject({ code: 'TRANSACTION_REFUSED', index: 1 })
    expect(error.Item?.fence.N).toBe(asked === 'ALL_OLD' ? `${lock.fence}` : undefined)
    expect(inspect(error, { showHidden: true }) + JSON.stringify(error)).not.toContain('alice')
  })

  test('under permits the latest holder fences the others off, and guard() does not', async () => {
    const s = await setting()
    const permit = () => s.world.run(acquireLock({ store: s.actor().store, key: 'pool', limit: 2 }))
    const [first, second] = [await permit(), await permit()]
    const Put = { TableName: s.accounts.TableName, Item: { ...s.accounts.key('alice'), cents: 5 } }
    await s.send(new PutCommand(second.fenced(Put)))
    await expect(s.send(new PutCommand(first.fenced(Put)))).rejects.toMatchObject({ name: 'ConditionalCheckFailedException' })
    await s.send(new TransactWriteCommand({ TransactItems: [first.guard(), s.accounts.add('alice', 2)] }))
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 7 })
  })

  test('it holds together with the application’s own condition and names', async () => {
    const s = await setting()
    const lock = await s.acquire(s.actor())
    const write = {
      TableName: s.accounts.TableName,
      Key: s.accounts.key('alice'),
      UpdateExpression: 'SET #alonceFence = :alonceFence REMOVE note',
      ConditionExpression: 'cents >= :least OR cents < :zero',
      ExpressionAttributeNames: { '#alonceFence': 'name' },
      ExpressionAttributeValues: { ':alonceFence': 'Alice', ':least': 5, ':zero': 0 },
    }
    await s.send(new PutCommand({ TableName: s.accounts.TableName, Item: { ...s.accounts.key('alice'), cents: 3 } }))
    expect(await outcome(s.send(new UpdateCommand(lock.fenced(write))))).toMatchObject({
      error: { name: 'ConditionalCheckFailedException' },
    })
    await s.send(new PutCommand({ TableName: s.accounts.TableName, Item: { ...s.accounts.key('alice'), cents: 5 } }))
    await s.send(new UpdateCommand(lock.fenced(write, { attribute: 'settledBy' })))
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5, name: 'Alice', settledBy: lock.fence })
  })

  test('it goes into a transaction, with a guard or without', async () => {
    const s = await setting()
    const lock = await s.acquire(s.actor())
    const { TableName, key } = s.accounts
    const Put = lock.fenced({ TableName, Item: { ...key('alice'), cents: 1 } })
    await s.send(new TransactWriteCommand({ TransactItems: [lock.guard(), { Put }] }))
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 1, fence: lock.fence })
  })

  test('L39 a delete that would take the fence with it is refused, alone and in a transaction', async () => {
    const s = await setting()
    const lock = await s.acquire(s.actor())
    const { TableName, key } = s.accounts
    await s.send(new PutCommand(lock.fenced({ TableName, Item: { ...key('alice'), cents: 7 } })))
    const Delete = lock.fenced({ TableName, Key: key('alice') })
    const refused = { error: { name: 'ValidationException', message: expect.stringContaining(':alonceFenceIsNotForDeletes') } }
    expect(await outcome(s.send(new DeleteCommand(Delete)))).toMatchObject(refused)
    expect(await outcome(s.send(new TransactWriteCommand({ TransactItems: [{ Delete }] })))).toMatchObject(refused)
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 7, fence: lock.fence })
  })

  test('L39 docs/guides/effects.md: a batch writes without the condition, and a transaction with it', async () => {
    const s = await setting()
    const { old, lock } = await takeover(s)
    const { TableName, key } = s.accounts
    await s.send(new PutCommand(lock.fenced({ TableName, Item: { ...key('alice'), cents: 7 } })))
    const late = old.fenced({ TableName, Item: { ...key('alice'), cents: 5 } })
    expect(await outcome(s.send(new TransactWriteCommand({ TransactItems: [{ Put: late }] })))).toMatchObject({
      error: { name: 'TransactionCanceledException' },
    })
    await s.send(new BatchWriteCommand({ RequestItems: { [TableName]: [{ PutRequest: late }] } }))
    expect(await s.accounts.read('alice')).toMatchObject({ cents: 5, fence: old.fence })
  })

  test('L39 an item that is replaced by its key is gone but for its fence, which refuses the former holder', async () => {
    const s = await setting()
    const { old, lock } = await takeover(s)
    const { TableName, key } = s.accounts
    await s.send(new PutCommand(old.fenced({ TableName, Item: { ...key('alice'), cents: 5 } })))
    await s.send(new PutCommand(lock.fenced({ TableName, Item: key('alice') })))
    expect(await s.accounts.read('alice')).toEqual({ ...key('alice'), fence: lock.fence })
    const late = old.fenced({ TableName, Item: { ...key('alice'), cents: 6 } })
    expect(await outcome(s.send(new PutCommand(late)))).toMatchObject({ error: { name: 'ConditionalCheckFailedException' } })
    expect(await s.accounts.read('alice')).toEqual({ ...key('alice'), fence: lock.fence })
  })
})

/** The balance is read, and written anew with what was read: nothing but the fence says that it is still true. */
describe.skipIf(dynamodbMissing)('read-then-write under a lost lock', () => {
  async function stage() {
    const s = await setting()
    const { TableName, key } = s.accounts
    await s.send(new PutCommand({ TableName, Item: { ...key('alice'), cents: 100 } }))
    const read = async (): Promise<number> => {
      const get = new GetCommand({ TableName, Key: key('alice'), ConsistentRead: true })
      return ((await s.send(get)) as { Item: { cents: number } }).Item.cents
    }
    const put = (cents: number) => ({ TableName, Item: { ...key('alice'), cents } })
    /** The lock's fence on the item, and the item as it is from then on. */
    const claim = async (lock: Lock): Promise<number> => {
      const update = new UpdateCommand({ ...lock.fenced({ TableName, Key: key('alice') }), ReturnValues: 'ALL_NEW' })
      return ((await s.send(update)) as { Attributes: { cents: number } }).Attributes.cents
    }
    return { ...s, read, put, claim }
  }
  const cancelled = { error: { name: 'TransactionCanceledException' } }
  const refused = { error: { name: 'ConditionalCheckFailedException' } }

  test('L39 A read, its lease ended, B wrote: A’s fenced write is refused', async () => {
    const s = await stage()
    const [a, b] = [s.actor(), s.actor()]
    const old = await s.acquire(a)
    const seen = await s.read()
    a.client.freeze()
    await s.world.advance(LEASE + GRACE)
    const lock = await s.acquire(b)
    await s.send(new PutCommand(lock.fenced(s.put((await s.read()) - 30))))
    expect(await outcome(s.send(new PutCommand(old.fenced(s.put(seen - 50)))))).toMatchObject(refused)
    expect(await s.read()).toBe(70)
  })

  test('L39 A writes between B’s read and B’s write: fenced() alone lets it pass, and B’s claim or a guard() refuses it', async () => {
    const s = await stage()
    const { old, guard, lock } = await takeover(s)
    // Nothing of B's is on the item yet: its fence can't refuse A, and B would write over what A has done.
    await s.read()
    await s.send(new PutCommand(old.fenced(s.put(50))))
    expect(await s.read()).toBe(50)

    const stale = new TransactWriteCommand({ TransactItems: [guard, { Put: s.put(40) }] })
    expect(await outcome(s.send(stale))).toMatchObject(cancelled)
    const seen = await s.claim(lock)
    expect(await outcome(s.send(new PutCommand(old.fenced(s.put(40)))))).toMatchObject(refused)
    await s.send(new PutCommand(lock.fenced(s.put(seen - 30))))
    expect(await s.read()).toBe(20)
  })
})
