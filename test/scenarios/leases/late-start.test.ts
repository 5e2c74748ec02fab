import { makeLocked, type Store, withIdempotency, withLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'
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
