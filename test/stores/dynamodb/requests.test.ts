import { describe, expect, test } from 'vitest'
import { lockKey } from '../../../lib/records/key.ts'
import type { Fence, RecordKey, StoredResult } from '../../../lib/records/record.ts'
import type { Store } from '../../../lib/stores/store.ts'
import { openDynamoDB } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { World } from '../../support/world.ts'

const LEASE = 30_000
const onceKey = 'once/charge/1' as RecordKey
const result: StoredResult = { form: 'value', codec: 'json', body: Buffer.from('{"ok":true}') }

/** A client that knows the time. */
async function client() {
  const world = new World()
  const shared = await openDynamoDB(world)
  const runtime = world.client()
  const { store, wire } = await shared.connectAtWork(runtime)
  return { world, shared, runtime, store, sent: wire.sent }
}

const begin = (store: Store, owner: string) =>
  store.execute({ type: 'once.begin', key: onceKey, owner, leaseMs: LEASE, retainMs: 86_400_000 })

describe.skipIf(dynamodbMissing)(`requests on DynamoDB Local (${dynamodbMissing ?? 'running'})`, () => {
  test('acquire, renew, held and release cost one request each', async () => {
    const { store, sent } = await client()
    const key = lockKey('a')
    const acquired = await store.execute({ type: 'lock.acquire', key, owner: 'A', leaseMs: LEASE })
    expect(acquired).toMatchObject({ outcome: 'acquired', tookOver: false })
    const fence = 'fence' in acquired ? acquired.fence : (0 as Fence)
    expect(await store.execute({ type: 'lock.renew', key, owner: 'A', leaseMs: LEASE + 1, fence })).toMatchObject({
      outcome: 'renewed',
    })
    expect(await store.execute({ type: 'lock.acquire', key, owner: 'B', leaseMs: LEASE })).toMatchObject({
      outcome: 'held',
      fence,
    })
    expect(await store.execute({ type: 'lock.release', key, owner: 'A' })).toEqual({ outcome: 'released' })
    expect(sent).toEqual(['lock.acquire', 'lock.renew', 'lock.acquire', 'lock.release'])
  })

  test('a first call costs two requests, a replay one, a duplicate in progress one', async () => {
    const { store, sent } = await client()
    const started = await begin(store, 'A')
    expect(started).toMatchObject({ outcome: 'started', attempt: 1, tookOver: false, checkpoints: {}, epoch: 0 })
    expect(await begin(store, 'B')).toMatchObject({ outcome: 'in-progress' })
    expect(await store.execute({ type: 'once.complete', key: onceKey, owner: 'A', result, retainMs: 86_400_000 })).toEqual({
      outcome: 'completed',
    })
    const replay = await begin(store, 'C')
    expect(replay).toMatchObject({ outcome: 'completed', result: { form: 'value', codec: 'json' } })
    expect('result' in replay && Buffer.from(replay.result.body as Uint8Array).toString()).toBe('{"ok":true}')
    expect(sent).toEqual(['once.begin', 'once.begin', 'once.complete', 'once.begin'])
  })

  test('a command that is answered at once reads the clocks when its request leaves and is answered, and at no other time', async () => {
    const { store, runtime, sent } = await client()
    const { monotonic, wall } = runtime.clock
    const reads: string[] = []
    Object.assign(runtime.clock, {
      monotonic: () => reads.push('monotonic') && monotonic(),
      wall: () => reads.push('wall') && wall(),
    })
    const sentAt = { monotonic: monotonic(), wall: wall() }
    const answers: object[] = []
    const onAnswer = (at: object): unknown => answers.push(at)
    const key = lockKey('a')
    await store.execute({ type: 'lock.acquire', key, owner: 'A', leaseMs: LEASE }, { sentAt, onAnswer })
    await store.execute({ type: 'lock.release', key, owner: 'A' }, { sentAt, onAnswer })
    expect(sent).toEqual(['lock.acquire', 'lock.release'])
    expect(reads).toEqual(Array(4).fill(['monotonic', 'wall']).flat())
    expect(answers).toEqual([sentAt, sentAt])
  })
})
