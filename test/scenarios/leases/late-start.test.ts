import { makeLocked, type Store, withIdempotency, withLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { describe, expect, test } from 'vitest'
import { sleep } from '../../../lib/runtime.ts'
import { World } from '../../support/world.ts'
import { message } from '../batch/stage.ts'
import { entrances } from '../idempotency/entrances.ts'

type Start = (store: Store, id: string, run: () => void) => Promise<unknown>
const LEASE = { leaseMs: 3000, onEvent: () => undefined }
const LONG = { leaseMs: 60_000 }
const ONCE = { ...LEASE, operation: 'pay' }

const starts: readonly (readonly [string, Start])[] = [
  // Middy calls the handler some turns after its middleware.
  ...entrances
    .filter(({ name }) => name !== 'middy')
    .map(({ name, wrap }): [string, Start] => [name, (store, id, run) => wrap(run, { store, ...ONCE, key: () => id })({ id })]),
  [
    'fetchIdempotency',
    (store, id, run) =>
      fetchIdempotency(async () => Response.json([run()]), { store, ...ONCE, scope: () => 'ann' })(
        new Request('https://example.com', { method: 'POST', headers: { 'Idempotency-Key': id } }),
      ),
  ],
  [
    'idempotentBatch',
    (store, id, run) =>
      idempotentBatch(run, { store, ...ONCE, key: () => id, onRecordFailure: () => undefined })(
        { Records: [message(id)] },
        { getRemainingTimeInMillis: () => 60_000 },
      ),
  ],
  ['withLock', (store, key, run) => withLock({ store, ...LEASE, key }, run)],
  [
    'a lock within an operation',
    (store, key, run) => withIdempotency({ store, ...ONCE, key }, () => withLock({ store, key, ...LEASE, ...LONG }, run)),
  ],
  [
    'an operation within a lock',
    (store, key, run) => withLock({ store, ...LEASE, key }, () => withIdempotency({ store, key, ...ONCE, ...LONG }, run)),
  ],
  ['makeLocked', (store, key, run) => makeLocked(run, { store, ...LEASE, key })()],
]

test.each(starts)(
  'L5 %s: a function does not start when another has blocked the event loop beyond its lease',
  async (_, start) => {
    const world = new World()
    const client = world.client()
    let blockedMs = 0
    const clock = { wall: () => client.clock.wall() + blockedMs, monotonic: () => client.clock.monotonic() + blockedMs }
    const store = memoryStore({ runtime: { ...client, clock } })
    const started: string[] = []
    const blocking = (id: string) =>
      start(store, id, () => {
        started.push(id)
        blockedMs += 2 * LEASE.leaseMs
      })
    await world.run(Promise.allSettled([blocking('a'), blocking('b')]))
    expect(started).toEqual(['a'])

    await world.run(start(store, 'b', () => void started.push('b')))
    expect(started).toEqual(['a', 'b'])
  },
)

describe('L5 nothing starts when a lease around the call has ended during a wait of the entrance itself', () => {
  const SHORT = { key: 'ledger', leaseMs: 1000, timeoutMs: 1000, onEvent: () => undefined }

  test('a message that waits for its turn in a batch', async () => {
    const world = new World()
    const store = memoryStore({ runtime: world.client() })
    const started: string[] = []
    const credit = ({ messageId }: { messageId: string }) => {
      started.push(messageId)
      return sleep(store.runtime.timer, 700)
    }
    const batch = idempotentBatch(credit, {
      store,
      operation: 'credit',
      key: (record) => record.messageId,
      concurrency: 1,
      onRecordFailure: () => undefined,
    })
    const Records = ['a', 'b', 'c', 'd'].map((id) => message(id, {}, id))
    const context = { getRemainingTimeInMillis: () => 60_000 }
    const { batchItemFailures } = await world.run(withLock({ store, ...SHORT }, () => batch({ Records }, context)))
    expect(started).toEqual(['a', 'b'])
    expect(batchItemFailures).toEqual([{ itemIdentifier: 'c' }, { itemIdentifier: 'd' }])
  })

  test('a request whose body comes slowly', async () => {
    const world = new World()
    const store = memoryStore({ runtime: world.client() })
    const pay = fetchIdempotency(() => new Response('paid'), { store, operation: 'pay' })
    const body = new ReadableStream({ start: (stream) => sleep(store.runtime.timer, 2000).then(() => stream.close()) })
    const sent = { method: 'POST', headers: { 'Idempotency-Key': 'k' }, body, duplex: 'half' } as const
    const answer = withLock({ store, ...SHORT }, () => pay(new Request('http://shop/pay', sent)))
    await expect(world.run(answer)).rejects.toMatchObject({ code: 'LEASE_ENDED' })
  })
})
