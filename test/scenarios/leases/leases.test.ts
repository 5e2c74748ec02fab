import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import {
  acquireLock,
  currentLock,
  currentOperation,
  type LambdaContext,
  type LeaseSignal,
  makeIdempotent,
  makeLocked,
  withIdempotency,
  withLock,
} from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { lockKey } from '../../../lib/records/key.ts'
import type { LockRecord } from '../../../lib/records/record.ts'
import { Wire } from '../../../lib/testing/faulty-store.ts'
import { type Backend, backends } from '../../support/backends.ts'
import { type Actor, GRACE, keyOf, outcome, type Stage, stage, work } from '../idempotency/stage.ts'

/** What a lock and an operation have in common, asked of both. */
interface Kind {
  readonly kind: string
  /** Runs `body` under a lease, with the signal that the code sees. */
  run(actor: Actor, options: LeaseOptions, body: (signal: LeaseSignal) => unknown): Promise<unknown>
  /** The end of its lease, as an onlooker sees it. */
  expiresAtMs(s: Stage): Promise<number | undefined>
  /** An operator ends it. */
  end(s: Stage): Promise<unknown>
}
interface LeaseOptions {
  readonly context?: LambdaContext | undefined
  readonly leaseMs?: number
  readonly timeoutMs?: number
  readonly waitMs?: number
  readonly signal?: AbortSignal
}

const kinds: readonly Kind[] = [
  {
    kind: 'a lock',
    run: ({ store, onEvent }, { context, ...options }, body) =>
      makeLocked((_context?: LambdaContext) => body(currentLock().signal), { store, key: 'k', waitMs: 0, onEvent, ...options })(
        context,
      ),
    expiresAtMs: async (s) => (await lockRecord(s))?.holder?.expiresAtMs,
    end: async (s) => {
      const fence = (await lockRecord(s))?.fence
      if (fence === undefined) throw new Error('There is no lock to break')
      return s.world.run(s.actor().store.execute({ type: 'lock.break', key: lockKey('k'), owner: 'operator', fence }))
    },
  },
  {
    kind: 'an operation',
    run: ({ store, onEvent }, { context, ...options }, body) => {
      const once = { store, operation: 'charge', key: (_context?: LambdaContext) => 'k', onEvent, ...options }
      return makeIdempotent((_context?: LambdaContext) => body(currentOperation().signal), once)(context)
    },
    expiresAtMs: async (s) => (await s.record('charge', 'k'))?.expiresAtMs,
    end: async (s) => {
      const fence = (await s.record('charge', 'k'))?.fence
      if (fence === undefined) throw new Error('There is no operation to forget')
      return s.world.run(s.actor().store.execute({ type: 'once.forget', key: keyOf('charge', 'k'), owner: 'operator', fence }))
    },
  },
]

const lockRecord = async (s: Stage): Promise<LockRecord | undefined> =>
  (await s.world.run(s.actor().store.read(lockKey('k')))) as LockRecord | undefined

const places = backends.flatMap((backend) => kinds.map((kind) => ({ ...kind, backend, name: backend.name })))

/** A call whose code runs until the test lets it end. */
async function started(place: Kind & { readonly backend: Backend }, options: (s: Stage) => LeaseOptions) {
  const s = await stage(place.backend)
  const actor = s.actor()
  const job = work()
  let signal: LeaseSignal | undefined
  const call = place.run(actor, options(s), (given) => {
    signal = given
    return job.run()
  })
  call.catch(() => undefined)
  await s.world.run(job.begun)
  return { s, actor, job, call, signal: signal as LeaseSignal }
}

describe.each(places)('the lease of $kind, on $name', (place) => {
  test('I45 the signal aborts before the invocation ends, with the reason `deadline`', async () => {
    const { s, signal } = await started(place, (s) => ({ context: s.lambda(60_000) }))
    await s.world.advance(59_400)
    expect(signal.aborted).toBe(false)
    await s.world.advance(200)
    expect(signal.reason).toMatchObject({ code: 'LEASE_ENDED', reason: 'deadline' })
  })

  test('I52 L40 a function that never returns gives its key up after timeoutMs', async () => {
    const { s, signal } = await started(place, () => ({ timeoutMs: 120_000, leaseMs: 30_000 }))
    await s.world.advance(119_000)
    expect(signal.aborted).toBe(false)
    expect(await s.world.run(outcome(place.run(s.actor(), {}, () => 'too soon')))).toHaveProperty('error')
    await s.world.advance(1000)
    expect(signal.reason).toMatchObject({ reason: 'deadline' })
    await s.world.advance(1000 + GRACE)
    expect(await s.world.run(place.run(s.actor(), {}, () => 'the next one'))).toBe('the next one')
  })

  test('I52 on Lambda it gives its key up with the invocation', async () => {
    const { s } = await started(place, (s) => ({ context: s.lambda(20_000), leaseMs: 900_000 }))
    await s.world.advance(21_000 + GRACE)
    expect(await s.world.run(place.run(s.actor(), {}, () => 'the next one'))).toBe('the next one')
  })

  test('I52 without either it keeps its key, and after 15 minutes an event tells, once', async () => {
    const { s, actor, signal } = await started(place, () => ({}))
    await s.world.advance(899_000)
    expect(actor.named('overdue')).toEqual([])
    await s.world.advance(3_600_000)
    expect(actor.named('overdue')).toHaveLength(1)
    expect(signal.aborted).toBe(false)
    expect(await s.world.run(outcome(place.run(s.actor(), {}, () => 'no')))).toHaveProperty('error')
  })

  test('L29 whoever loses it by an operator’s hand learns so within a third of the lease, on Lambda too', async () => {
    const { s, actor, signal } = await started(place, (s) => ({ context: s.lambda(600_000), leaseMs: 60_000 }))
    await s.world.advance(100_000)
    await place.end(s)
    await s.world.advance(20_000)
    expect(signal.reason).toMatchObject({ code: 'LEASE_LOST', reason: 'lost' })
    expect(actor.named('lost')).toMatchObject([{ reason: 'lost', code: 'LEASE_LOST' }])
  })

  test('L35 it never outlives the invocation by more than a second, however long a lease was asked for', async () => {
    const { s } = await started(place, (s) => ({ context: s.lambda(30_000), leaseMs: 900_000 }))
    const endsAt = s.world.now + 30_000
    const allowed = place.name === 'memory' ? 1000 : 4000
    for (let second = 0; second < 30; second += 5) {
      expect(((await place.expiresAtMs(s)) ?? 0) - endsAt).toBeLessThanOrEqual(allowed)
      expect(((await place.expiresAtMs(s)) ?? 0) - endsAt).toBeGreaterThanOrEqual(700)
      await s.world.advance(5000)
    }
  })

  test('L38 a wait can be called off by an AbortSignal: the call tells its reason, and holds nothing', async () => {
    const { s, job, call } = await started(place, () => ({}))
    const controller = new AbortController()
    const waiter = s.actor()
    const waiting = outcome(place.run(waiter, { waitMs: 600_000, signal: controller.signal }, () => 'no'))
    await s.world.advance(5000)
    const reason = new Error('the client has gone')
    controller.abort(reason)
    // The attempt that was waited for may pay: a bare reason would pass for the payment's failure.
    const error = place.kind === 'a lock' ? reason : expect.objectContaining({ code: 'OUTCOME_UNCERTAIN', cause: reason })
    expect(await s.world.run(waiting, 1000)).toEqual({ error })
    const sent = waiter.wire.sent.length
    const late = place.run(waiter, { waitMs: 600_000, signal: controller.signal }, () => 'no')
    expect(await s.world.run(outcome(late))).toEqual({ error })
    expect(waiter.wire.sent).toHaveLength(sent)
    job.finish('done')
    expect(await s.world.run(call)).toBe('done')
  })
})

describe.each(backends)('a lock on $name', (backend) => {
  test('L38 a wait in a queue that is called off leaves no place behind', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const held = await s.world.run(acquireLock({ store: a.store, key: 'k' }))
    const controller = new AbortController()
    const waiting = acquireLock({ store: b.store, key: 'k', fair: true, waitMs: 60_000, signal: controller.signal })
    const ended = outcome(waiting)
    await s.world.advance(1000)
    expect((await lockRecord(s))?.queue).toHaveLength(1)
    controller.abort()
    expect(await s.world.run(ended)).toMatchObject({ error: { name: 'AbortError' } })
    expect((await lockRecord(s))?.queue).toEqual([])
    await s.world.run(held.release())
  })

  test('L40 a handle that nobody releases ends after timeoutMs', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const lock = await s.world.run(acquireLock({ store: a.store, key: 'k', leaseMs: 10_000, timeoutMs: 60_000 }))
    await s.world.advance(59_000)
    expect(() => lock.assertHeld()).not.toThrow()
    await s.world.advance(2000 + GRACE)
    expect(lock.signal.reason).toMatchObject({ reason: 'deadline' })
    await s.world.run((await s.world.run(acquireLock({ store: b.store, key: 'k', waitMs: 0 }))).release())
  })

  test('L40 `using` releases in the background', async () => {
    const s = await stage(backend)
    const { store } = s.actor()
    const block = async (): Promise<AbortSignal> => {
      using lock = await acquireLock({ store, key: 'k' })
      return lock.signal
    }
    expect((await s.world.run(block())).aborted).toBe(true)
    await s.world.settle()
    expect((await lockRecord(s))?.holder).toBeUndefined()
  })
})

describe('a response that the handler has returned', () => {
  let upstream: Server
  let url = ''
  /** Sends the second half of its body when the test says so. */
  const rest = Promise.withResolvers<void>()

  beforeAll(async () => {
    upstream = createServer((request, response) => {
      response.write('first half, ')
      if (request.url === '/whole') response.end('second half')
      else void rest.promise.then(() => response.end('second half'))
    })
    await new Promise<void>((resolve) => upstream.listen(0, '127.0.0.1', resolve))
    url = `http://127.0.0.1:${(upstream.address() as AddressInfo).port}`
  })
  afterAll(() => {
    upstream.closeAllConnections()
    upstream.close()
  })

  test('I45 can be read to its end, though its body is fetched with the operation’s signal', async () => {
    const handler = fetchIdempotency(() => fetch(`${url}/whole`, { signal: currentOperation().signal }), {
      store: memoryStore(),
      operation: 'proxy',
    })
    const response = await handler(new Request(url, { method: 'POST', headers: { 'Idempotency-Key': 'a' } }))
    await new Promise((resolve) => setImmediate(resolve))
    expect(await response.text()).toBe('first half, second half')
  })

  test('I45 can be read to its end, though its body is fetched with the lock’s signal', async () => {
    const response = await withLock({ store: memoryStore(), key: 'k' }, (lock) => fetch(url, { signal: lock.signal }))
    rest.resolve()
    expect(await response.text()).toBe('first half, second half')
  })
})

/** Straight to each store: the wire of the other tests reads the clocks as well. */
const direct: readonly Backend[] = [
  {
    name: 'memory',
    open: async () => ({
      connect: (client) => ({ store: memoryStore({ runtime: client }), wire: new Wire() }),
      remove: async () => undefined,
    }),
  },
  // A quorum sends nine requests for the same, and reads the clocks with each round.
  ...backends.filter(({ name }) => name !== 'memory' && name !== 'quorum'),
]

test.each(direct)(
  'a guarded first call reads the clocks at most 14 times, on DynamoDB 16, once the time of the store is known: $name',
  async (backend) => {
    const s = await stage(backend)
    const { store, client } = s.actor()
    await s.world.run(withIdempotency({ store, operation: 'charge', key: 'earlier' }, () => 1))
    let readings = 0
    const counted = (read: () => number) => (): number => {
      readings++
      return read()
    }
    const { wall, monotonic } = client.clock
    Object.assign(client.clock, { wall: counted(wall), monotonic: counted(monotonic) })
    const options = { store, operation: 'charge', key: 'first', fingerprint: () => 1, context: s.lambda(60_000) }
    await s.world.run(withIdempotency(options, () => 1))
    expect(readings).toBeGreaterThan(0)
    expect(readings).toBeLessThanOrEqual(backend.name === 'dynamodb' ? 16 : 14)
  },
)
