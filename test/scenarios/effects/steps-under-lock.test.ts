import middy from '@middy/core'
import { currentOperation, type Operation, tryAcquireLock, withIdempotency, withLock } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { idempotent, locked } from 'alonce/middy'
import { type Rows, rowStore } from 'alonce/rows'
import { describe, expect, test, vi } from 'vitest'
import { sleep } from '../../../lib/runtime.ts'
import { type Backend, backends } from '../../support/backends.ts'
import { MemoryRows } from '../../support/memory-rows.ts'
import { World } from '../../support/world.ts'
import { type Actor, LEASE, outcome, stage, work } from '../idempotency/stage.ts'

const base = ({ store, onEvent }: Actor) => ({ store, onEvent, operation: 'pay', key: () => 'p1', leaseMs: LEASE })
const account = ({ store }: Actor) => ({ store, key: 'account' })
const declined = (): Promise<never> => Promise.reject(new Error('declined'))

type Body = (operation: Operation) => Promise<unknown>
type Wrap = (actor: Actor, body: Body) => Promise<unknown>

const wrapped: Wrap = (a, body) => withIdempotency(base(a), (operation) => withLock(account(a), () => body(operation)))
const twice: Wrap = (a, body) => wrapped(a, (operation) => withLock({ store: a.store, key: 'till' }, () => body(operation)))
const outerFails: Wrap = (a, body) =>
  wrapped(a, (operation) => {
    const { promise: begun, resolve } = Promise.withResolvers<void>()
    const inner = withLock({ store: a.store, key: 'till' }, () => Promise.all([body(operation), resolve()]))
    return Promise.all([inner, begun.then(declined)])
  })
const chained: Wrap = async (a, body) =>
  middy()
    .use(idempotent(base(a)))
    .use(locked(account(a)))
    .handler((_, context) => body(context.alonce.operation))({}, {} as never)

const onlyOuterSees: Wrap = async (a, body) =>
  middy()
    .use(idempotent(base(a)))
    .handler((_, context) =>
      withLock({ ...account(a), context }, () => withLock({ store: a.store, key: 'till' }, () => body(context.alonce.operation))),
    )({}, { getRemainingTimeInMillis: () => 600_000 } as never)

const answering: Wrap = async (a, body) => {
  const error = await chained(a, (operation) => body(operation).catch(({ message }) => ({ message })))
  throw error
}

describe.each(backends)('a lock within an operation, on $name', (backend) => {
  test.each(Object.entries({ wrapped, twice, outerFails, chained, answering, onlyOuterSees }))(
    'V1 is kept for a step that is under way when another fails: %s',
    async (_, wrap) => {
      const s = await stage(backend)
      const [debit, b] = [work(), s.actor()]
      const call = outcome(wrap(s.actor(), ({ checkpoint }) => Promise.all([checkpoint('debit', debit.run), declined()])))
      await s.world.run(debit.begun)
      await s.world.advance(500)
      expect(await s.world.run(tryAcquireLock(account(b)))).toBeUndefined()
      debit.finish('debited')
      expect(await s.world.run(call)).toMatchObject({ error: { message: 'declined' } })
      expect(await s.world.run(withLock({ ...account(b), waitMs: 0 }, () => 'free'))).toBe('free')
    },
  )

  test('V1 lets no other step begin then, but those within a step', async () => {
    const s = await stage(backend)
    const [first, ran] = [work(), [] as string[]]
    const step = (name: string) => currentOperation().checkpoint(name, () => ran.push(name))
    const steps: Body = ({ checkpoint }) =>
      checkpoint('first', () => first.run().then(() => step('within'))).then(() => step('next'))
    const call = outcome(wrapped(s.actor(), (operation) => Promise.all([steps(operation), declined()])))
    await s.world.run(first.begun)
    await s.world.advance(500)
    first.finish('done')
    expect(await s.world.run(call)).toMatchObject({ error: { message: 'declined' } })
    expect(ran).toEqual(['within'])
  })

  test('V1 nor after it is given back, while the function still handles the failure', async () => {
    const s = await stage(backend)
    const [a, lookUp, debit] = [s.actor(), work(), vi.fn()]
    const call = withIdempotency(base(a), async ({ checkpoint }) => {
      let branch: Promise<unknown> = Promise.resolve()
      const failing = withLock(account(a), () => {
        branch = lookUp.run().then(() => checkpoint('debit', debit))
        return declined()
      })
      await outcome(failing)
      lookUp.finish('found')
      return branch
    })
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'LEASE_ENDED' } })
    expect(debit).not.toHaveBeenCalled()
  })

  test('V1 nor under an inner lock that was still being taken', async () => {
    const s = await stage(backend)
    const [a, debit] = [s.actor(), vi.fn()]
    const busy = await s.world.run(tryAcquireLock({ store: a.store, key: 'till' }))
    const call = withIdempotency(base(a), async ({ checkpoint }) => {
      let inner: Promise<unknown> = Promise.resolve()
      const failing = withLock(account(a), () => {
        inner = withLock({ store: a.store, key: 'till' }, () => checkpoint('debit', debit))
        return declined()
      })
      await outcome(failing)
      await busy?.release()
      return inner
    })
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'LEASE_ENDED' } })
    expect(debit).not.toHaveBeenCalled()
  })

  test('V1 nor under one that is asked for while the outer lock waits', async () => {
    const s = await stage(backend)
    const [a, mail, lookUp, debit] = [s.actor(), work(), work(), vi.fn()]
    const call = wrapped(a, ({ checkpoint }) => {
      const branch = lookUp.run().then(() => withLock({ store: a.store, key: 'till' }, () => checkpoint('debit', debit)))
      return Promise.all([branch.finally(() => mail.finish('sent')), checkpoint('mail', mail.run), declined()])
    }).catch(String)
    await s.world.run(mail.begun)
    await s.world.advance(100)
    lookUp.finish('found')
    await s.world.run(call)
    expect(debit).not.toHaveBeenCalled()
  })

  test('V1 nor after its function has caught a failure, and left a step behind', async () => {
    const s = await stage(backend)
    const [a, debit] = [s.actor(), vi.fn()]
    const pause = () => sleep(a.client.timer, 100)
    const call = withIdempotency(base(a), async ({ checkpoint }) => {
      let branch: Promise<unknown> = Promise.resolve()
      await withLock(account(a), () => {
        branch = checkpoint('risk', pause)
          .then(pause)
          .then(() => checkpoint('debit', debit))
        return Promise.all([branch, declined()]).catch(() => ({ statusCode: 500 }))
      })
      return branch
    })
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'LEASE_ENDED' } })
    expect(debit).not.toHaveBeenCalled()
  })

  test('refuses no step of a later attempt that was planned under it', async () => {
    const s = await stage(backend)
    const a = s.actor()
    let retry: Promise<string> | undefined
    const again = () => withIdempotency(base(a), ({ checkpoint }) => checkpoint('ship', () => 'shipped'))
    const first = wrapped(a, () => {
      retry = sleep(a.client.timer, 1000).then(again)
      return declined()
    })
    expect(await s.world.run(first.catch(() => retry))).toBe('shipped')
  })

  test('refuses no step that a queue starts from its context after its success', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const call = withIdempotency(base(a), async ({ checkpoint }) => {
      let next: Promise<string> | undefined
      await withLock(account(a), () => {
        next = sleep(a.client.timer, 100).then(() => checkpoint('next', () => 'paid'))
        return checkpoint('first', () => 'paid')
      })
      return next
    })
    expect(await s.world.run(call)).toBe('paid')
  })

  test('does not wait for the step that it is taken in, and takes no later step for its own', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const call = withIdempotency(base(a), async ({ checkpoint }) => {
      const { promise: released, resolve } = Promise.withResolvers<void>()
      let later: Promise<string> | undefined
      const debited = await checkpoint('debit', () =>
        withLock(account(a), () => {
          later = released.then(() => checkpoint('mail', () => 'sent'))
          return 'debited'
        }),
      )
      resolve()
      return [debited, await later]
    })
    expect(await s.world.run(call)).toEqual(['debited', 'sent'])
  })
})

test.each([0, 1, 2, 3, 4, 5, 6, 7, 8].flatMap((ticks) => [[ticks, 'operation'] as const, [ticks, 'lock'] as const]))(
  'V1 no step begins within a failed one, %i microtasks after the last has ended, unless the %s waits for it',
  async (ticks, kind) => {
    const s = await stage(backends[0] as Backend)
    const [a, reserve] = [s.actor(), work()]
    let isCharging = false
    const payment: Body = async ({ checkpoint }) => {
      await checkpoint('reserve', reserve.run)
      for (let tick = 0; tick < ticks; tick++) await Promise.resolve()
      await checkpoint('charge', async () => {
        isCharging = true
        await sleep(a.client.timer, 500)
        isCharging = false
      })
    }
    const order: Body = (operation) => operation.checkpoint('fulfil', () => Promise.all([payment(operation), declined()]))
    const call = withIdempotency(base(a), (operation) =>
      (kind === 'lock' ? withLock(account(a), () => order(operation)) : order(operation)).finally(() => {
        if (kind === 'lock' && isCharging) throw new Error('released under a step')
      }),
    )
    await s.world.run(reserve.begun)
    await s.world.advance(100)
    reserve.finish('reserved')
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { message: 'declined' } })
    expect(isCharging).toBe(false)
  },
)

test.each(Array.from({ length: 16 }, (_, ticks) => ticks))(
  'V4 nor does a first step, %i microtasks after the failure',
  async (ticks) => {
    const s = await stage(backends[0] as Backend)
    const a = s.actor()
    let isCharging = false
    const payment: Body = async ({ checkpoint }) => {
      for (let tick = 0; tick < ticks; tick++) await Promise.resolve()
      await checkpoint('charge', async () => {
        isCharging = true
        await sleep(a.client.timer, 500)
        currentOperation() // one that has begun finds its operation
        isCharging = false
      })
    }
    await s.world.run(outcome(withIdempotency(base(a), (operation) => Promise.all([payment(operation), declined()]))))
    expect(isCharging).toBe(false)
  },
)

test('I11 releases that hang leave the operation around them the time to store its result', async () => {
  const world = new World()
  const runtime = world.client()
  const [store, rows] = [memoryStore({ runtime }), new MemoryRows(() => world.now)]
  let isDead = false
  const alive = <A>(ask: () => Promise<A>) => (isDead ? new Promise<A>(() => undefined) : ask())
  const dying: Rows = {
    name: 'rows',
    load: (key) => alive(() => rows.load(key)),
    swap: (...swap) => alive(() => rows.swap(...swap)),
  }
  const endMs = world.now + 3000
  const common = { context: { getRemainingTimeInMillis: () => endMs - world.now }, onEvent: () => undefined }
  const locks = { ...common, store: rowStore(dying, { runtime }) }
  const under = (depth: number): Promise<unknown> =>
    withLock({ ...locks, key: depth }, () => {
      isDead = depth === 1
      return isDead || under(depth - 1)
    })
  await world.run(withIdempotency({ ...common, store, operation: 'pay', key: 1 }, () => under(2)))
  expect(endMs - world.now).toBeGreaterThan(600)
})

test('L8 without an operation around it, a release is awaited through its second try: the caller may ask for the lock next', async () => {
  const world = new World()
  const rows = new MemoryRows(() => world.now)
  let swaps = 0
  const swap: Rows['swap'] = (...swap) => (++swaps === 2 ? new Promise(() => undefined) : rows.swap(...swap))
  const store = rowStore({ name: 'rows', load: (key) => rows.load(key), swap }, { runtime: world.client() })
  const endMs = world.now + 1450
  const options = {
    store,
    key: 'account',
    context: { getRemainingTimeInMillis: () => endMs - world.now },
    onEvent: () => undefined,
  }
  await world.run(withLock(options, () => 'first'))
  expect(await world.run(withLock({ ...options, waitMs: 0 }, () => 'second'))).toBe('second')
})
