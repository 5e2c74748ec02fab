import { createHash, randomBytes } from 'node:crypto'
import { withIdempotency } from 'alonce'
import { describe, expect, test } from 'vitest'
import { onceKey } from '../../../lib/idempotency/key.ts'
import type { RecordKey, StoredResult } from '../../../lib/records/record.ts'
import type { Store } from '../../../lib/stores/store.ts'
import { type Item, openDynamoDB } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { World } from '../../support/world.ts'

const KB = 1024
const DAY = 86_400_000
const key = 'once/export/1' as RecordKey
const resultOf = (body: Uint8Array): StoredResult => ({ form: 'value', codec: 'json', body })

async function stage() {
  const world = new World()
  const shared = await openDynamoDB(world)
  return { world, shared, ...(await shared.connectAtWork(world.client())) }
}

const begin = (store: Store, owner: string) => store.execute({ type: 'once.begin', key, owner, leaseMs: 10_000, retainMs: DAY })
const complete = (store: Store, owner: string, body: Uint8Array) =>
  store.execute({ type: 'once.complete', key, owner, result: resultOf(body), retainMs: DAY })

/** Of a part of A's result. */
const partKey = (body: Uint8Array, index: number): string =>
  `result#A#${createHash('sha256').update(body).digest('base64url')}#000${index}`

/** Runs the operation once, and gives what a duplicate then gets. */
async function replayed(store: Store, body: Uint8Array): Promise<Uint8Array> {
  await begin(store, 'A')
  expect(await complete(store, 'A', body)).toEqual({ outcome: 'completed' })
  const replay = await begin(store, 'B')
  if (replay.outcome !== 'completed' || !(replay.result.body instanceof Uint8Array)) throw new Error(replay.outcome)
  return replay.result.body
}

describe.skipIf(dynamodbMissing)('results on DynamoDB', () => {
  test('a small one lies in the head: no item more, no request more', async () => {
    const { shared, store, wire } = await stage()
    const body = randomBytes(400)
    expect(Buffer.compare(await replayed(store, body), body)).toBe(0)
    expect([...(await shared.items(key)).keys()]).toEqual(['head'])
    expect(wire.sent).toEqual(['once.begin', 'once.complete', 'once.begin'])
  })

  test.each([
    ['2 KB', 2 * KB, 1],
    ['420 KB', 420 * KB, 2],
    ['5.9 MB', Math.floor(5.9 * KB * KB), 16],
    ['6 MB, the most', 6 * KB * KB, 17],
  ])('I26 %s that do not compress are split, stored and replayed byte by byte; the head stays small', async (_, bytes, parts) => {
    const { shared, store, wire } = await stage()
    const body = randomBytes(bytes)
    expect(Buffer.compare(await replayed(store, body), body)).toBe(0)
    const items = await shared.items(key)
    expect(items.size).toBe(parts + 1)
    expect(items.get('head')).toMatchObject({ rp: { M: { o: { S: 'A' }, c: { N: String(parts) }, n: { N: String(bytes) } } } })
    expect(JSON.stringify(items.get('head')).length).toBeLessThan(KB)
    expect(wire.sent.filter((type) => type === 'once.complete')).toHaveLength(parts + 1)
    // The parts live as long as the head does.
    for (const item of items.values())
      expect(Number(item['ttl']?.N)).toBeGreaterThanOrEqual(Number(items.get('head')?.['ttl']?.N))
  })

  test('I26 one that is sent again does not write its parts again: they would use up the capacity that its head needs', async () => {
    const { store, wire } = await stage()
    const body = randomBytes(420 * KB)
    await replayed(store, body)
    wire.sent.length = 0
    await complete(store, 'A', body)
    expect(wire.sent).toEqual(['once.complete'])
  })

  test('a plain read brings a large result along, in one query more; a small one costs none', async () => {
    const { store, wire } = await stage()
    const body = randomBytes(2 * KB)
    await replayed(store, body)
    wire.sent.length = 0
    const record = await store.read(key)
    expect(record?.kind === 'once' && Buffer.compare(record.result?.body as Uint8Array, body)).toBe(0)
    expect(wire.sent).toEqual(['read', 'read'])
  })

  test('one byte more than the most is refused before anything is written', async () => {
    const { shared, store, wire } = await stage()
    await begin(store, 'A')
    wire.sent.length = 0
    const refused = complete(store, 'A', new Uint8Array(6 * KB * KB + 1))
    await expect(refused).rejects.toMatchObject({ code: 'RESULT_TOO_LARGE', key })
    await expect(refused).rejects.toThrow(/6291457 bytes, the store keeps at most 6291456\. Return a reference/)
    expect(wire.sent).toEqual([])
    expect((await shared.items(key)).size).toBe(1)
    expect(await complete(store, 'A', new Uint8Array(1))).toEqual({ outcome: 'completed' })
  })

  test('a part is missing: RECORD_UNREADABLE, and never another run', async () => {
    const { shared, store } = await stage()
    const body = randomBytes(500 * KB)
    await replayed(store, body)
    await shared.remove(key, partKey(body, 1))
    await expect(begin(store, 'C')).rejects.toMatchObject({ code: 'RECORD_UNREADABLE', key })
    await expect(begin(store, 'C')).rejects.toThrow(/1 of 2 parts, .* That work was done/)
    expect((await shared.items(key)).get('head')).toMatchObject({ s: { S: 'C' }, o: { S: 'A' } })
  })

  test('a part is damaged, its length right: RECORD_UNREADABLE', async () => {
    const { shared, store } = await stage()
    const body = randomBytes(2 * KB)
    await replayed(store, body)
    await shared.plant(key, { d: { B: randomBytes(2 * KB) } }, partKey(body, 0))
    await expect(begin(store, 'C')).rejects.toMatchObject({ code: 'RECORD_UNREADABLE' })
  })

  test('a part of another type: RECORD_UNREADABLE', async () => {
    const { shared, store } = await stage()
    const body = randomBytes(2 * KB)
    await replayed(store, body)
    await shared.plant(key, { d: { S: 'text' } }, partKey(body, 0))
    await expect(begin(store, 'C')).rejects.toMatchObject({ code: 'RECORD_UNREADABLE' })
  })

  test('I1 a zombie’s parts touch nobody’s: the successor’s result is replayed', async () => {
    const { world, store } = await stage()
    await begin(store, 'A')
    await world.advance(15_000)
    await store.read(key)
    expect(await begin(store, 'B')).toMatchObject({ outcome: 'started', tookOver: true })
    const body = randomBytes(500 * KB)
    expect(await complete(store, 'B', body)).toEqual({ outcome: 'completed' })
    expect(await complete(store, 'A', randomBytes(500 * KB))).toEqual({ outcome: 'lost' })
    const replay = await begin(store, 'C')
    expect('result' in replay && Buffer.compare(replay.result.body as Uint8Array, body)).toBe(0)
  })

  test('I9 an answer lost while the parts are written does not make the completion uncertain', async () => {
    const { world, store, wire } = await stage()
    await begin(store, 'A')
    wire.inject('drop-answer', 'once.complete')
    expect(await world.run(complete(store, 'A', randomBytes(2 * KB)))).toEqual({ outcome: 'completed' })
    // Written twice, and the head once.
    expect(wire.sent).toEqual(['once.begin', 'once.complete', 'once.complete', 'once.complete'])
  })
})

describe.skipIf(dynamodbMissing)('checkpoints on DynamoDB', () => {
  test.each([
    [1000, 3],
    [250_000, 1],
  ])(
    'I11 of three steps of %i bytes, a later attempt reads %i at once: each has time for its own bytes only',
    async (bytes, count) => {
      const { world, store, wire } = await stage()
      const steps = Object.fromEntries([...'abc'].map((name) => [name, name.repeat(bytes)]))
      await begin(store, 'A')
      for (const [name, value] of Object.entries(steps))
        await store.execute({ type: 'once.checkpoint', key, owner: 'A', name, value, retainMs: DAY })
      await store.execute({ type: 'once.abandon', key, owner: 'A', retainMs: DAY })
      const before = wire.sent.length
      const held = wire.hold('read')
      const resumed = begin(store, 'B')
      await held.arrived
      await world.settle()
      expect(wire.sent.slice(before).filter((type) => type === 'read')).toHaveLength(count)
      held.letGo()
      expect(await resumed).toMatchObject({ outcome: 'started', checkpoints: steps })
    },
  )

  const checkpoint = (store: Store, value: string) =>
    store.execute({ type: 'once.checkpoint', key, owner: 'A', name: 'step', value, retainMs: DAY })
  const partOf = (items: ReadonlyMap<string, Item>): Item | undefined =>
    [...items].find(([sk]) => sk.startsWith('checkpoint#'))?.[1]

  test('one of more than 256 bytes lies beside the head, for as long as the record, and longer with each attempt', async () => {
    const { world, shared, store } = await stage()
    const value = `json:${'é'.repeat(300_000)}`
    await begin(store, 'A')
    expect(await checkpoint(store, value)).toEqual({ outcome: 'saved' })
    expect(await checkpoint(store, value)).toEqual({ outcome: 'exists', value })
    const first = await shared.items(key)
    expect(first.size).toBe(3)
    expect(JSON.stringify(first.get('head')).length).toBeLessThan(KB)
    expect(Number(partOf(first)?.['ttl']?.N)).toBeGreaterThanOrEqual(Number(first.get('head')?.['ttl']?.N))
    await store.execute({ type: 'once.abandon', key, owner: 'A' })
    await world.advance(DAY / 2)
    await store.read(key)
    expect(await begin(store, 'B')).toMatchObject({ outcome: 'started', attempt: 2, checkpoints: { step: value } })
    const second = await shared.items(key)
    expect(Number(partOf(second)?.['ttl']?.N)).toBeGreaterThanOrEqual(Number(second.get('head')?.['ttl']?.N))
  })

  test('a retry within the hour does not write it anew: a partition takes a megabyte a second', async () => {
    const { world, store, wire } = await stage()
    await begin(store, 'A')
    await checkpoint(store, 'x'.repeat(257))
    await store.execute({ type: 'once.abandon', key, owner: 'A' })
    await world.advance(60_000)
    const before = wire.sent.length
    expect(await begin(store, 'B')).toMatchObject({ outcome: 'started', attempt: 2 })
    expect(wire.sent.slice(before).at(-1)).toBe('read')
  })

  test('one lives as long as the record, also when its attempt is renewed for a week', async () => {
    const { world, shared, store } = await stage()
    await begin(store, 'A')
    await checkpoint(store, 'x'.repeat(257))
    await world.advance(7 * DAY)
    expect(await store.execute({ type: 'once.extend', key, owner: 'A', leaseMs: 3_600_000 })).toMatchObject({
      outcome: 'extended',
    })
    const items = await shared.items(key)
    expect(Number(partOf(items)?.['ttl']?.N)).toBeGreaterThanOrEqual(Number(items.get('head')?.['ttl']?.N))
  })

  test('one lives as long as a record that was once forgotten, which is over a year', async () => {
    const { world, shared, store } = await stage()
    const own = onceKey('export', { key: 1 })
    const options = { store, operation: 'export', key: 1 }
    const fence = await world.run(withIdempotency(options, (operation) => operation.fence))
    await store.execute({ type: 'once.forget', key: own, owner: 'ann', fence, reason: 'again' })
    for (const days of [0, 100]) {
      await world.advance(days * DAY)
      const failing = withIdempotency(options, ({ checkpoint }) =>
        checkpoint('step', () => 'x'.repeat(257)).then(() => Promise.reject(new Error('down'))),
      )
      await expect(world.run(failing)).rejects.toThrow('down')
      const items = await shared.items(own)
      expect(Number(partOf(items)?.['ttl']?.N)).toBeGreaterThanOrEqual(Number(items.get('head')?.['ttl']?.N))
    }
  })

  test.each([[[Infinity]], [[DAY, Infinity]]])(
    'one lives as long as a held record after attempts with retainMs %s',
    async (times) => {
      const { world, shared, store } = await stage()
      for (const retainMs of times) {
        const options = { store, operation: 'export', key: 1, retainMs, onCrash: 'hold', onError: 'retry' } as const
        const failing = withIdempotency(options, ({ checkpoint }) =>
          checkpoint('step', () => 'x'.repeat(257)).then(() => Promise.reject(new Error('down'))),
        )
        await expect(world.run(failing)).rejects.toThrow('down')
      }
      const items = await shared.items(onceKey('export', { key: 1 }))
      expect(Number(partOf(items)?.['ttl']?.N)).toBeGreaterThanOrEqual(Number(items.get('head')?.['ttl']?.N))
    },
  )

  test('under a hold one lasts for 431 days from its attempt, as the pages for operators say', async () => {
    const { world, shared, store } = await stage()
    const fromMs = store.now().latest
    const failing = withIdempotency({ store, operation: 'export', key: 1, onCrash: 'hold' }, ({ checkpoint }) =>
      checkpoint('step', () => 'x'.repeat(257)).then(() => Promise.reject(new Error('down'))),
    )
    await expect(world.run(failing)).rejects.toThrow('down')
    const items = await shared.items(onceKey('export', { key: 1 }))
    expect((1000 * Number(partOf(items)?.['ttl']?.N) - fromMs) / DAY).toBeCloseTo(431, 1)
  })

  test('one of 256 bytes lies in the head', async () => {
    const { shared, store } = await stage()
    await begin(store, 'A')
    await checkpoint(store, 'x'.repeat(256))
    expect([...(await shared.items(key)).keys()]).toEqual(['head'])
  })

  test('a part is missing: RECORD_UNREADABLE, because the step would run again', async () => {
    const { shared, store } = await stage()
    await begin(store, 'A')
    await checkpoint(store, 'x'.repeat(257))
    const [sk = ''] = [...(await shared.items(key)).keys()].filter((name) => name !== 'head')
    await shared.remove(key, sk)
    await store.execute({ type: 'once.abandon', key, owner: 'A' })
    await expect(begin(store, 'B')).rejects.toMatchObject({ code: 'RECORD_UNREADABLE', key })
  })
})
