import { once } from 'node:events'
import middy from '@middy/core'
import {
  AlonceError,
  acquireLock,
  currentOperation,
  electLeader,
  type Operation,
  releaseAll,
  TransactionRefusedError,
  withIdempotency,
  withLock,
} from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { idempotent, locked } from 'alonce/middy'
import { describe, expect, test, vi } from 'vitest'
import { sleep, systemRuntime } from '../../../lib/runtime.ts'
import { backends } from '../../support/backends.ts'
import { type Actor, GRACE, keyOf, LEASE, outcome, stage, work } from '../idempotency/stage.ts'

/** Its failures count as outcomes, all but those that nobody can vouch for. */
const base = (actor: Actor) =>
  ({ store: actor.store, operation: 'charge', key: 'p1', leaseMs: LEASE, onEvent: actor.onEvent, onError: 'retry' }) as const
/** As it is by default: every failure stays held, whatever has brought it about. */
const held = (actor: Actor) => ({ ...base(actor), onCrash: 'hold', onError: undefined }) as const
const HELD = { error: { code: 'IN_PROGRESS' } }

/** A provider that has charged and is slow to say so, behind a client with errors of its own. */
const untilAborted = ({ signal }: Pick<Operation, 'signal'>): Promise<never> =>
  new Promise((_, reject) => signal.addEventListener('abort', () => reject(new Error('Request was aborted.'))))

describe.each(backends)('an attempt that is cut short, on $name', (backend) => {
  test.each(['retry', 'store'] as const)('I45 by the end of its invocation stays held, with onError %s', async (onError) => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), onCrash: 'hold', onError } as const
    const first = withIdempotency({ ...options, context: s.lambda(5000) }, untilAborted)
    const thrown = { message: 'Request was aborted.' }
    const error = onError === 'store' ? { code: 'OUTCOME_UNCERTAIN', cause: thrown } : thrown
    expect(await s.world.run(outcome(first))).toMatchObject({ error })
    await s.world.advance(LEASE + GRACE)
    const second = withIdempotency(options, () => 'charged again')
    expect(await s.world.run(outcome(second))).toMatchObject(HELD)
  })

  test('I45 keeps an operation around it held, though its error comes out only as a cause', async () => {
    const s = await stage(backend)
    const outer = { ...base(s.actor()), operation: 'order', onCrash: 'hold' } as const
    const inner = { ...outer, operation: 'charge', onError: 'store', timeoutMs: 500 } as const
    const charge = (operation: Operation) =>
      untilAborted(operation).catch(() => Promise.reject(new Error('provider failed', { cause: operation.signal.reason })))
    await s.world.run(outcome(withIdempotency(outer, () => withIdempotency(inner, charge))))
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(outcome(withIdempotency(outer, () => 'ordered again')))).toMatchObject(HELD)
  })

  test('V6 while its failure waits for a step does not pass as final', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const options = { ...base(a), onCrash: 'hold', onError: 'store', timeoutMs: 500 } as const
    const charge = () => sleep(a.store.runtime.timer, 2000)
    const call = withIdempotency(options, ({ checkpoint }) =>
      Promise.all([checkpoint('charge', charge), Promise.reject(new Error('payment failed'))]),
    )
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN' } })
  })

  test('I52 by timeoutMs is reconciled', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), timeoutMs: 500, onCrash: { reconcile: () => ({ result: 'charged' }) } }
    await s.world.run(outcome(withIdempotency(options, untilAborted)))
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(withIdempotency(options, () => 'charged again'))).toBe('charged')
  })

  test('I45 by the signal of a lock within it stays held', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const options = { ...base(a), onCrash: 'hold' } as const
    const charge = () =>
      withLock({ store: a.store, key: 'account', timeoutMs: 500 }, ({ signal }) =>
        untilAborted({ signal }).catch(() => signal.throwIfAborted()),
      )
    await s.world.run(outcome(withIdempotency(options, charge)))
    expect(a.client.pendingTimers).toBe(0)
    const second = withIdempotency(options, () => 'charged again')
    expect(await s.world.run(outcome(second))).toMatchObject(HELD)
  })

  test('I45 and so it does where Node has made an AbortError of the lock’s reason', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), onCrash: 'hold' } as const
    const lock = { store: options.store, key: 'account', timeoutMs: 500 }
    const charge = () => withLock(lock, ({ signal }) => once(new EventTarget(), 'response', { signal }))
    await s.world.run(outcome(withIdempotency(options, charge)))
    const second = withIdempotency(options, () => 'charged again')
    expect(await s.world.run(outcome(second))).toMatchObject(HELD)
  })

  type Step = (handle: Pick<Operation, 'signal'>) => Promise<unknown>
  type Wrap = (step: Step) => Promise<unknown>
  const declined = () => Promise.reject(new Error('declined'))

  describe.each(['lock', 'operation'])('by another %s, of which its failure shows nothing', (kind) => {
    test.each<[string, (once: Wrap, other: Wrap) => Promise<unknown>]>([
      ['within it', (once, other) => once(() => other(untilAborted))],
      ['within it, and swallowed', (once, other) => once(() => other(untilAborted).catch(() => false))],
      ['around it', (once, other) => other((handle) => once(() => untilAborted(handle)))],
      [
        'in a step that it waits for',
        (once, other) =>
          once(() => Promise.all([currentOperation().checkpoint('charge', () => other(untilAborted)), declined()])),
      ],
    ])('I45 %s', async (_, call) => {
      const s = await stage(backend)
      const options = { ...held(s.actor()), storeWhen: Boolean }
      const short = { store: options.store, key: 'account', timeoutMs: 500 }
      const other: Wrap = (step) =>
        kind === 'lock' ? withLock(short, step) : withIdempotency({ ...short, operation: 'other' }, step)
      await s.world.run(outcome(call((step) => withIdempotency(options, step), other)))
      expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
    })
  })

  test.each(['a lock', 'two locks', 'an operation'])(
    'I45 by %s around it, which a failing sibling ends, stays held',
    async (kind) => {
      const s = await stage(backend)
      const options = held(s.actor())
      const { store } = options
      const begun = Promise.withResolvers<void>()
      let first: Promise<unknown> = Promise.resolve()
      const both: Step = (handle) => {
        first = withIdempotency(options, () => {
          begun.resolve()
          return untilAborted(handle)
        })
        return Promise.all([first, begun.promise.then(declined)])
      }
      const around =
        kind === 'an operation'
          ? withIdempotency({ store, operation: 'order', key: 'o1' }, both)
          : withLock({ store, keys: kind === 'a lock' ? ['a'] : ['a', 'b'] }, both)
      await s.world.run(outcome(around))
      expect(await s.world.run(outcome(first))).toMatchObject({ error: { message: 'Request was aborted.' } })
      expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
    },
  )

  test.each([
    ['an abort', AbortSignal.abort().reason, { error: { code: 'IN_PROGRESS' } }],
    [
      'a wrapped time-out',
      new Error('failed', { cause: new DOMException('', 'TimeoutError') }),
      { error: { code: 'IN_PROGRESS' } },
    ],
    ['one of several', new AggregateError([new Error(), AbortSignal.abort().reason]), { error: { code: 'IN_PROGRESS' } }],
    ['one of several causes', new Error('failed', { cause: [AbortSignal.abort().reason] }), { error: { code: 'IN_PROGRESS' } }],
    ['what Axios makes of an abort', new DOMException('', 'CanceledError'), { error: { code: 'IN_PROGRESS' } }],
    ['that of node-fetch, minified', Object.assign(new Error(), { type: 'aborted' }), { error: { code: 'IN_PROGRESS' } }],
    [
      'but not a refused transaction',
      new TransactionRefusedError({ outcome: 'refused', index: 0, reason: 'x' }, keyOf('a', 1)),
      { value: 'ran' },
    ],
    [
      'but not the time-out of a store',
      new AlonceError('STORE_UNAVAILABLE', '', { cause: new DOMException('', 'TimeoutError') }),
      { value: 'ran' },
    ],
  ])('I45 by a signal that Alonce does not know stays held: %s', async (_, error, expected) => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), onCrash: 'hold' } as const
    await s.world.run(outcome(withIdempotency(options, () => Promise.reject(error))))
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(expected)
  })

  test('I45 by the stop of its leader stays held', async () => {
    const s = await stage(backend)
    const options = held(s.actor())
    const stopping = new AbortController()
    const onLeading = () =>
      withIdempotency(options, () => {
        stopping.abort()
        throw new Error('Request was aborted.')
      })
    await s.world.run(outcome(electLeader({ store: options.store, key: 'office', signal: stopping.signal }, { onLeading })))
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
  })

  test('L38 by the signal of an operation within it is not stored, and ends a leader without an error', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), onError: 'store' } as const
    const stopping = new AbortController()
    const { signal } = stopping
    const onLeading = () =>
      withIdempotency({ ...options, operation: 'order' }, () => {
        stopping.abort(new Error('SIGTERM'))
        return withIdempotency({ ...options, signal }, () => 'charged')
      })
    await s.world.run(electLeader({ store: options.store, key: 'office', signal }, { onLeading }))
    expect(await s.world.run(withIdempotency({ ...options, operation: 'order' }, () => 'ran'))).toBe('ran')
  })

  test('I52 within another operation is reconciled by its own downstream key', async () => {
    const s = await stage(backend)
    const charges: string[] = []
    const reference = () => currentOperation().downstreamKey('charge')
    const reconcile = () => (charges.includes(reference()) ? { result: 'charged' } : 'retry')
    const options = { ...base(s.actor()), timeoutMs: 500, onCrash: { reconcile } }
    const charge = () => withIdempotency(options, (operation) => charges.push(reference()) && untilAborted(operation))
    await s.world.run(outcome(charge()))
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(withIdempotency({ store: options.store, operation: 'order', key: 'o1' }, charge))).toBe('charged')
  })

  test.each(['retry', 'store'] as const)(
    'by a failure waits for steps that begin within steps, with onError %s',
    async (onError) => {
      const s = await stage(backend)
      const a = s.actor()
      const log: string[] = []
      const order = ({ checkpoint }: Operation) => {
        const charge = () => checkpoint('charge', () => sleep(a.store.runtime.timer, 200).then(() => log.push('charged')))
        return Promise.all([
          checkpoint('item', () => sleep(a.store.runtime.timer, 50).then(() => Promise.all([charge(), declined()]))),
          declined(),
        ])
      }
      await s.world.run(withIdempotency({ ...base(a), onError }, order).catch(() => log.push('failed')))
      expect(log).toEqual(['charged', 'failed'])
    },
  )

  test('I45 by releaseAll, which takes a lock within it away, stays held', async () => {
    const s = await stage(backend)
    const options = held(s.actor())
    const { store } = options
    const charge = () => withLock({ store, key: 'account' }, (lock) => Promise.all([untilAborted(lock), releaseAll(store)]))
    await s.world.run(outcome(withIdempotency(options, charge)))
    const second = withIdempotency(options, () => 'charged again')
    expect(await s.world.run(outcome(second))).toMatchObject(HELD)
  })

  test('I45 by the middleware locked() behind idempotent() stays held', async () => {
    const s = await stage(backend)
    const options = held(s.actor())
    const handler = middy({ timeoutEarlyInMillis: 0 })
      .use(idempotent({ ...options, key: () => options.key }))
      .use(locked({ store: options.store, key: 'account', timeoutMs: 500 }))
      .handler((_, context) => untilAborted(context.alonce.lock))
    await s.world.run(outcome(handler({}, s.lambda(30_000) as never)))
    const second = withIdempotency(options, () => 'charged again')
    expect(await s.world.run(outcome(second))).toMatchObject(HELD)
  })

  test('I52 what reconcile has found is stored, whatever storeWhen makes of it', async () => {
    const s = await stage(backend)
    const onCrash = { reconcile: () => ({ result: { id: 'ch_1' } }) }
    const options = { ...base(s.actor()), timeoutMs: 500, onCrash, storeWhen: (result: { ok: boolean }) => result.ok }
    await s.world.run(outcome(withIdempotency(options, untilAborted)))
    await s.world.advance(LEASE + GRACE)
    const again = () => s.world.run(withIdempotency(options, () => 'charged again'))
    expect([await again(), await again()]).toEqual([{ id: 'ch_1' }, { id: 'ch_1' }])
  })

  test('I45 stays held though its handler makes a 500 of the error', async () => {
    const s = await stage(backend)
    const { key, ...options } = base(s.actor())
    const charge = () => untilAborted(currentOperation()).catch(() => new Response(null, { status: 500 }))
    const pay = fetchIdempotency(charge, { ...options, onCrash: 'hold', timeoutMs: 500 })
    const post = () => s.world.run(pay(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': key } })))
    expect((await post()).status).toBe(500)
    await s.world.advance(LEASE + GRACE)
    expect((await post()).status).toBe(409)
  })

  test('I45 by a client that hangs up stays held', async () => {
    const s = await stage(backend)
    const { key, ...options } = held(s.actor())
    const client = new AbortController()
    const charge = () => {
      client.abort('Client connection prematurely closed.')
      return new Response(null, { status: 500 })
    }
    const pay = fetchIdempotency(charge, options)
    const post = (signal: AbortSignal | null) =>
      s.world.run(pay(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': key }, signal })))
    expect([(await post(client.signal)).status, (await post(null)).status]).toEqual([500, 409])
  })

  test('I52 by a lock within a step: that step is not taken again', async () => {
    const s = await stage(backend)
    const options = held(s.actor())
    const charge = vi.fn(() => withLock({ store: options.store, key: 'account', timeoutMs: 500 }, untilAborted))
    await s.world.run(
      outcome(
        withIdempotency(options, ({ checkpoint }) => checkpoint('charge', charge).catch(() => checkpoint('charge', charge))),
      ),
    )
    expect(charge).toHaveBeenCalledOnce()
  })

  test('I52 under middy, while a failed attempt waits for its steps, stays held', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), key: () => 'p1', onCrash: 'hold' } as const
    const handler = middy()
      .use(idempotent({ ...options, timeoutMs: 500 }))
      .handler((_, { alonce: { operation } }) =>
        Promise.all([...[...'abcde'].map((name) => operation.checkpoint(name, () => untilAborted(operation))), declined()]),
      )
    await s.world.run(outcome(handler({}, {} as never)))
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
  })

  test('I45 in a step, by the release that its failing sibling brings about, stays held', async () => {
    const s = await stage(backend)
    const options = held(s.actor())
    const order = ({ checkpoint }: Operation) =>
      withLock({ store: options.store, key: 'account' }, (lock) =>
        Promise.all([checkpoint('charge', () => untilAborted(lock)), declined()]).finally(lock.release),
      )
    await s.world.run(outcome(withIdempotency(options, order)))
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
  })

  test.each(['functions', 'middy', 'acquireLock'])(
    'I52 while it waits for its lock does not start, and leaves the lock free: %s',
    async (entrance) => {
      const s = await stage(backend)
      const options = { ...base(s.actor()), key: () => 'p1', timeoutMs: 500 }
      const lock = { store: options.store, key: 'account' }
      const busy = await s.world.run(acquireLock(lock))
      let charges = 0
      const charge = async () => ++charges
      const call = outcome(
        entrance === 'middy'
          ? middy(charge).use(idempotent(options)).use(locked(lock))({}, {} as never)
          : withIdempotency(options, () => (entrance === 'functions' ? withLock(lock, charge) : acquireLock(lock).then(charge))),
      )
      await s.world.advance(1000)
      await s.world.run(busy.release())
      expect(await s.world.run(call)).toMatchObject({ error: { reason: 'deadline' } })
      expect(await s.world.run(withLock({ ...lock, waitMs: 0 }, charge))).toBe(1)
    },
  )

  test('I52 by the end of its lock while it waits for its record does not start, and is not held', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), onCrash: 'hold', waitMs: 5000 } as const
    const first = outcome(withIdempotency(options, () => sleep(options.store.runtime.timer, 1000).then(declined)))
    await s.world.advance(100)
    const second = withLock({ store: options.store, key: 'account', timeoutMs: 500 }, () =>
      withIdempotency(options, () => 'unlocked'),
    )
    expect(await s.world.run(outcome(second))).toMatchObject({ error: { reason: 'deadline' } })
    await first
    expect(await s.world.run(withIdempotency(options, () => 'ran'))).toBe('ran')
  })

  const timedOut = () => Promise.reject(new DOMException('', 'TimeoutError'))

  test('I45 by a time-out keeps its lease until its other steps have ended', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), onCrash: { reconcile: () => 'retry' as const } }
    const charge = () => sleep(options.store.runtime.timer, 3 * LEASE)
    const first = outcome(withIdempotency(options, ({ checkpoint }) => Promise.all([checkpoint('charge', charge), timedOut()])))
    await s.world.advance(2 * LEASE)
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
    await s.world.run(first)
  })

  test('I45 in a step beside a final error stays held', async () => {
    const s = await stage(backend)
    const options = { ...base(s.actor()), onCrash: 'hold', onError: 'store' } as const
    const charge = () => sleep(options.store.runtime.timer, 100).then(timedOut)
    const order = ({ checkpoint }: Operation) => Promise.all([checkpoint('charge', charge), declined()])
    await s.world.run(outcome(withIdempotency(options, order)))
    expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(HELD)
  })

  test('I33 by the end of its lock while its store does not answer does not run unprotected', async () => {
    const s = await stage(backend)
    const options = base(s.actor())
    const store = memoryStore({ runtime: options.store.runtime })
    store.execute = () => sleep(store.runtime.timer, 1000).then(() => Promise.reject(new AlonceError('STORE_UNAVAILABLE', '')))
    const call = withLock({ store: options.store, key: 'account', timeoutMs: 500 }, () =>
      withIdempotency({ ...options, store, onStoreUnavailable: 'run-unprotected' }, () => 'unlocked'),
    )
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { reason: 'deadline' } })
  })

  test('but what tidies up after the abort does start', async () => {
    const s = await stage(backend)
    const options = base(s.actor())
    const call = withLock({ store: options.store, key: 'account', timeoutMs: 500 }, (lock) =>
      untilAborted(lock).catch(() => withIdempotency(options, () => 'refunded')),
    )
    expect(await s.world.run(call)).toBe('refunded')
  })

  test.each(['anew', 'before'])(
    'I7 by a pause hears of it from a signal taken %s, though no timer has fired yet',
    async (when) => {
      const s = await stage(backend)
      const a = s.actor()
      const begun = Promise.withResolvers<Operation>()
      const call = outcome(
        withIdempotency(base(a), (operation) => {
          begun.resolve(operation)
          return untilAborted(operation)
        }),
      )
      const operation = await s.world.run(begun.promise)
      const { signal } = operation
      a.client.freeze()
      await s.world.advance(LEASE + GRACE)
      if (when === 'anew') expect(operation.signal.aborted).toBe(true)
      else expect(() => signal.throwIfAborted()).toThrow(/expired/)
      a.client.thaw()
      await s.world.run(call)
    },
  )

  test('I52 is reconciled though it returns its failure', async () => {
    const s = await stage(backend)
    const onCrash = { reconcile: () => ({ result: 'charged' }) }
    const options = { ...base(s.actor()), timeoutMs: 500, onCrash, storeWhen: (result: string) => result !== 'failed' }
    expect(await s.world.run(withIdempotency(options, (one) => untilAborted(one).catch(() => 'failed')))).toBe('failed')
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(withIdempotency(options, () => 'charged again'))).toBe('charged')
  })

  test('I7 by a pause takes no further step, though none of its timers has fired yet', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const before = work()
    let charges = 0
    const charge = (operation: Operation) => operation.checkpoint('charge', () => ++charges)
    const paused = outcome(withIdempotency(base(a), (operation) => before.run().then(() => charge(operation))))
    await s.world.run(before.begun)
    a.client.freeze()
    await s.world.advance(LEASE + GRACE)
    await s.world.run(withIdempotency(base(b), charge))
    before.finish('')
    await s.world.settle()
    a.client.thaw()
    expect(await s.world.run(paused)).toHaveProperty('error')
    expect(charges).toBe(1)
  })
})

test('I7 a pause while a checkpoint is written has aborted the signal when the checkpoint returns', async () => {
  let frozenMs = 0
  const clock = { ...systemRuntime.clock, wall: () => Date.now() + frozenMs }
  const store = memoryStore({ runtime: { ...systemRuntime, clock } })
  const onEvent = ({ event }: { event: string }) => {
    if (event === 'checkpointed') frozenMs = 3_600_000
  }
  const options = { store, operation: 'charge', key: 'p1', timeoutMs: 600_000, onEvent }
  expect(await withIdempotency(options, ({ checkpoint, signal }) => checkpoint('step', () => 1).then(() => signal.aborted))).toBe(
    true,
  )
})
