import { currentOperation, makeIdempotent, withIdempotency, withLock } from 'alonce'
import { describe, expect, test, vi } from 'vitest'
import { backends } from '../../support/backends.ts'
import { entrances } from './entrances.ts'
import { type Actor, GRACE, LEASE, outcome, type Stage, stage, work } from './stage.ts'

const options = (actor: Actor) =>
  ({ store: actor.store, operation: 'charge', key: 'p1', leaseMs: LEASE, onEvent: actor.onEvent }) as const

/** A begins and falls asleep until its lease has ended for everybody. */
async function sleeping({ world }: Stage, a: Actor, onError?: 'store') {
  const job = work()
  const call = withIdempotency({ ...options(a), onError }, job.run)
  call.catch(() => undefined)
  await world.run(job.begun)
  a.client.freeze()
  await world.advance(LEASE + GRACE)
  return { ...job, call }
}

describe.each(backends)('ownership on $name', (backend) => {
  test('I1 zombie success: the record is the newer attempt’s, the zombie is told, its caller gets what counts', async () => {
    const s = await stage(backend)
    const [a, b, c] = [s.actor(), s.actor(), s.actor()]
    const zombie = await sleeping(s, a)
    expect(await s.world.run(withIdempotency(options(b), async () => 'of B'))).toBe('of B')
    const completed = await s.record('charge', 'p1')

    a.client.thaw()
    zombie.finish('of A')
    expect(await s.world.run(zombie.call)).toBe('of B')
    expect(a.named('lost').length).toBeGreaterThan(0)
    expect(a.named('completed')).toEqual([])
    expect(await s.record('charge', 'p1')).toEqual(completed)
    expect(await s.world.run(withIdempotency(options(c), async () => 'a third run'))).toBe('of B')
  })

  test('I1 a zombie that ran past its invocation is told `lost` by the store', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const job = work()
    const call = withIdempotency({ ...options(a), context: s.lambda(LEASE) }, job.run)
    await s.world.run(job.begun)
    await s.world.advance(LEASE + 1000 + GRACE)
    await s.world.run(withIdempotency(options(b), async () => 'of B'))
    job.finish('of A')
    expect(await s.world.run(call)).toBe('of B')
    expect(a.named('lost')).toMatchObject([{ reason: 'lost', code: 'LEASE_LOST', attempt: 1 }])
  })

  test('I1 a zombie gets the newer attempt’s final error as every replay does', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const zombie = await sleeping(s, a)
    const declined = async (): Promise<never> => {
      throw new RangeError('card declined')
    }
    await s.world.run(outcome(withIdempotency({ ...options(b), onError: 'store' }, declined)))
    a.client.thaw()
    zombie.finish('of A')
    await expect(s.world.run(zombie.call)).rejects.toMatchObject({ name: 'RangeError', message: 'card declined' })
  })

  test('I2 zombie failure: the newer record is untouched, and nobody runs a third time', async () => {
    const s = await stage(backend)
    const [a, b, c] = [s.actor(), s.actor(), s.actor()]
    const zombie = await sleeping(s, a)
    await s.world.run(withIdempotency(options(b), async () => 'of B'))
    const completed = await s.record('charge', 'p1')

    a.client.thaw()
    const mine = new Error('of A')
    zombie.fail(mine)
    expect(await s.world.run(outcome(zombie.call))).toEqual({ error: mine })
    expect(a.named('abandoned')).toEqual([])
    expect(a.named('lost').at(-1)).toMatchObject({ reason: 'lost' })
    expect(await s.record('charge', 'p1')).toEqual(completed)
    expect(await s.world.run(withIdempotency(options(c), async () => 'a third run'))).toBe('of B')
  })

  test.each([
    ['is not final for its caller, if another has taken over', true],
    ['is final, if nobody has taken over', false],
  ])('I2 a zombie’s error that is to be stored %s', async (_, isTakenOver) => {
    const s = await stage(backend)
    const [a, b, declined] = [s.actor(), s.actor(), new Error('declined')]
    const zombie = await sleeping(s, a, 'store')
    const retry = () => s.world.run(outcome(withIdempotency(options(b), () => 'charged')))
    if (isTakenOver) await retry()
    a.client.thaw()
    zombie.fail(declined)
    expect([await s.world.run(outcome(zombie.call)), await retry()]).toMatchObject(
      isTakenOver
        ? [{ error: { code: 'OUTCOME_UNCERTAIN', cause: declined } }, { value: 'charged' }]
        : [{ error: declined }, { error: { message: 'declined' } }],
    )
  })

  test.each(['there', 'away'])(
    'I2 nor is it final if the store is %s after a takeover, and a warning tells of it',
    async (store) => {
      using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
      const s = await stage(backend)
      const [a, declined] = [s.actor(), new Error(`declined while ${backend.name} is ${store}`)]
      const zombie = await sleeping(s, a, 'store')
      await s.world.run(withIdempotency(options(s.actor()), () => 'charged'))
      if (store === 'away') a.wire.cut()
      a.client.thaw()
      zombie.fail(declined)
      expect(await s.world.run(outcome(zombie.call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN', cause: declined } })
      expect(warned.mock.calls.join()).toContain(declined.message)
    },
  )

  test('V6 an error that the store has not taken is not final: the next attempt may pay', async () => {
    const s = await stage(backend)
    const [a, declined] = [s.actor(), Object.assign(new Error('declined'), { status: 402 })]
    const call = withIdempotency({ ...options(a), onError: 'store' }, () => {
      a.wire.cut()
      throw declined
    })
    const error = { code: 'OUTCOME_UNCERTAIN', status: 503, cause: declined }
    expect(await s.world.run(outcome(call))).toMatchObject({ error })
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(withIdempotency(options(s.actor()), () => 'charged'))).toBe('charged')
  })

  test('V6 an operation around it does not store that either: it repeats what is in no checkpoint', async () => {
    const s = await stage(backend)
    const [a, done] = [s.actor(), [] as string[]]
    const order = (pay: () => Promise<string>) =>
      withIdempotency({ ...options(s.actor()), operation: 'order', onError: 'store' }, async ({ checkpoint }) => {
        await checkpoint('step', () => done.push('step'))
        done.push('bare')
        return pay()
      })
    const declined = () =>
      withIdempotency({ ...options(a), onError: 'store' }, () => {
        a.wire.cut()
        throw new Error('declined')
      })
    expect(await s.world.run(outcome(order(declined)))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN' } })
    expect(await s.world.run(order(async () => 'charged'))).toBe('charged')
    expect(done).toEqual(['step', 'bare', 'bare'])
  })

  test.each([
    ['store', { value: 'charged' }],
    ['hold', { error: { code: 'OUTCOME_UNCERTAIN' } }],
  ] as const)('I30 where its own function says %s, the next call gets %j', async (policy, next) => {
    const s = await stage(backend)
    const order = (pay: () => unknown) =>
      s.world.run(outcome(withIdempotency({ ...options(s.actor()), operation: 'order', onError: () => policy }, pay)))
    await order(() => withIdempotency({ ...options(s.actor()), signal: AbortSignal.abort() }, () => 'charged'))
    expect(await order(() => 'charged')).toMatchObject(next)
  })

  test('a mistake that the store has not taken still says that the function has run', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const call = withIdempotency(options(a), async () => {
      a.wire.cut()
      return (function* () {})()
    })
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'CONFIG_INVALID', maybeApplied: true } })
  })

  test('without isRefusal, a refusal that is returned comes out while the store is away, though another has paid, as the options say', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const zombie = await sleeping(s, a)
    await s.world.run(withIdempotency(options(s.actor()), () => 'charged'))
    a.wire.cut()
    a.client.thaw()
    zombie.finish('declined')
    expect(await s.world.run(zombie.call)).toBe('declined')
  })

  test.each(['returned', 'thrown'])(
    'I3 a zombie’s refusal that is %s is not final, also if its first sending is lost',
    async (how) => {
      const s = await stage(backend)
      const [a, newer] = [s.actor(), work()]
      const zombie = await sleeping(s, a, 'store')
      const charging = withIdempotency(options(s.actor()), newer.run)
      await s.world.run(newer.begun)
      a.client.thaw()
      a.wire.inject('drop-answer', 'once.complete')
      if (how === 'thrown') zombie.fail(new Error('declined'))
      else zombie.finish('declined')
      expect(await s.world.run(outcome(zombie.call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN' } })
      newer.finish('charged')
      expect(await s.world.run(charging)).toBe('charged')
    },
  )

  test('I3 zombie while the newer attempt runs: refused and uncertain, and a waiter gets the newer one’s', async () => {
    const s = await stage(backend)
    const [a, b, c] = [s.actor(), s.actor(), s.actor()]
    const zombie = await sleeping(s, a)
    const newer = work()
    const second = withIdempotency(options(b), newer.run)
    await s.world.run(newer.begun)
    const waiter = withIdempotency({ ...options(c), waitMs: 60_000 }, async () => 'a third run')
    await s.world.advance(100)

    a.client.thaw()
    zombie.finish('of A')
    await expect(s.world.run(zombie.call)).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN' })
    newer.finish('of B')
    expect(await s.world.run(second)).toBe('of B')
    expect(await s.world.run(waiter)).toBe('of B')
    expect(b.named('took-over')).toHaveLength(1)
  })

  test('I3 zombie whose successor has failed: uncertain, and the record is left as it is', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const zombie = await sleeping(s, a)
    await s.world.run(outcome(withIdempotency(options(b), () => Promise.reject(new Error('of B')))))
    const givenBack = await s.record('charge', 'p1')
    a.client.thaw()
    zombie.finish('of A')
    await expect(s.world.run(zombie.call)).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN' })
    expect(await s.record('charge', 'p1')).toEqual(givenBack)
  })

  test('I4 no takeover until 0.7 s after the deadline: Lambda kills late', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const job = work()
    const charge = makeIdempotent(async (_event: string, _context: unknown) => job.run(), {
      store: a.store,
      operation: 'charge',
      key: (event) => event,
    })
    const dying = charge('p1', s.lambda(6000))
    dying.catch(() => undefined)
    await s.world.run(job.begun)
    await s.world.advance(6700)
    a.client.kill()
    const early = await s.world.run(outcome(withIdempotency(options(b), async () => 'a second run')))
    expect(early).toMatchObject({ error: { code: 'IN_PROGRESS' } })
    await s.world.advance(300 + GRACE)
    expect(await s.world.run(withIdempotency(options(b), async () => 'a second run'))).toBe('a second run')
  })

  test('I5 a rejected duplicate touches nothing', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const job = work()
    const first = withIdempotency(options(a), job.run)
    await s.world.run(job.begun)
    const before = await s.record('charge', 'p1')
    const duplicate = await s.world.run(outcome(withIdempotency(options(b), async () => 'a second run')))
    expect(duplicate).toMatchObject({ error: { code: 'IN_PROGRESS', statusCode: 409 } })
    expect(await s.record('charge', 'p1')).toEqual(before)
    expect(b.events.map((event) => event.event)).toEqual(['rejected'])
    job.finish('of A')
    expect(await s.world.run(first)).toBe('of A')
  })

  test.each(['in progress', 'completed'])('I5 a fingerprint mismatch touches nothing of a record that is %s', async (status) => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const job = work()
    const first = withIdempotency({ ...options(a), fingerprint: () => ({ amount: 1 }) }, job.run)
    await s.world.run(job.begun)
    if (status === 'completed') {
      job.finish('of A')
      await s.world.run(first)
    }
    const before = await s.record('charge', 'p1')
    const other = withIdempotency({ ...options(b), fingerprint: () => ({ amount: 2 }) }, async () => 'another run')
    expect(await s.world.run(outcome(other))).toMatchObject({ error: { code: 'FINGERPRINT_MISMATCH', statusCode: 422 } })
    expect(await s.record('charge', 'p1')).toEqual(before)
    expect(b.events.map((event) => event.event)).toEqual(['mismatch'])
    job.finish('of A')
    expect(await s.world.run(first)).toBe('of A')
  })

  test('I6 what throws after the completion leaves it complete', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const charge = makeIdempotent(async (id: string) => id.toUpperCase(), { ...options(a), key: (id) => id })
    const handler = async (id: string): Promise<never> => {
      throw new Error(`no answer for ${await charge(id)}`)
    }
    expect(await s.world.run(outcome(handler('p1')))).toMatchObject({ error: { message: 'no answer for P1' } })
    expect(await s.record('charge', 'p1')).toMatchObject({ status: 'completed', attempt: 1 })
    expect(a.named('abandoned')).toEqual([])
    expect(await s.world.run(charge('p1'))).toBe('P1')
  })

  test('I7 a promise left over from an earlier invocation is refused when a frozen environment thaws', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const charge = makeIdempotent(
      async (_id: string, run: () => Promise<string>, _context: unknown) => {
        const value = await run()
        // The left-over code uses its handle, too.
        return `${value} ${await currentOperation()
          .extend(LEASE)
          .then(
            () => 'extended',
            (error) => error.code,
          )}`
      },
      { store: a.store, operation: 'charge', key: (id) => id, onEvent: a.onEvent },
    )
    const leftOver = work()
    const earlier = charge('p1', leftOver.run, s.lambda(LEASE))
    await s.world.run(leftOver.begun)
    a.client.freeze()
    await s.world.advance(LEASE + 1000 + GRACE)
    await s.world.run(withIdempotency(options(b), async () => 'of B'))
    const completed = await s.record('charge', 'p1')

    a.client.thaw()
    // The same environment serves its next invocation while the left-over promise runs on.
    const next = charge('p2', async () => 'next', s.lambda(60_000))
    leftOver.finish('of A')
    expect(await s.world.run(earlier)).toBe('of B')
    expect(await s.world.run(next)).toBe('next extended')
    expect(await s.record('charge', 'p1')).toEqual(completed)
    // First by its own clock, then by the store's word.
    expect(a.named('lost').map(({ reason }) => reason)).toEqual(['expired', 'lost'])
  })

  test.each(entrances)('I7 a waiter that thaws in another invocation runs nothing, through $name', async ({ wrap }) => {
    const s = await stage(backend)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    const running = work()
    const first = outcome(withIdempotency(options(b), running.run))
    await s.world.run(running.begun)
    let charges = 0
    const charge = wrap(() => ++charges, { ...options(a), key: ({ id }) => id, waitMs: 10_000 })
    const leftOver = outcome(charge({ id: 'p1' }, s.lambda(20_000)))
    await s.world.advance(1000)
    a.client.freeze()
    running.fail(new Error('declined'))
    await s.world.run(first)
    await s.world.advance(120_000)
    a.client.thaw()
    expect(await s.world.run(leftOver)).toMatchObject({ error: { code: 'IN_PROGRESS' } })
    const record = await s.record('charge', 'p1')
    expect([charges, record?.attempt, record?.status]).toEqual([0, 1, undefined])
  })

  test('I7 a begin that is answered after its invocation runs nothing', async () => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    const begin = a.wire.hold('once.begin')
    let charges = 0
    const leftOver = outcome(withIdempotency({ ...options(a), context: s.lambda(1000) }, () => ++charges))
    await s.world.run(begin.arrived)
    a.client.freeze()
    await s.world.advance(1500)
    begin.letGo()
    await s.world.settle()
    a.client.thaw()
    expect(await s.world.run(leftOver)).toMatchObject({ error: { code: 'LEASE_EXPIRED' } })
    expect([charges, (await s.record('charge', 'p1'))?.status]).toEqual([0, undefined])
  })

  test.each(['an operation', 'a lock'])('I7 without a store %s lets nothing run after its invocation', async (what) => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    a.wire.cut()
    let charges = 0
    const charge = () => ++charges
    const both = { store: a.store, key: 'p1', onStoreUnavailable: 'run-unprotected', context: s.lambda(5000) } as const
    const leftOver = outcome(
      what === 'a lock' ? withLock(both, charge) : withIdempotency({ ...both, operation: 'charge' }, charge),
    )
    await s.world.advance(20)
    a.client.freeze()
    await s.world.advance(6000)
    a.client.thaw()
    expect(await s.world.run(leftOver)).toMatchObject({ error: { code: 'STORE_UNAVAILABLE' } })
    expect(charges).toBe(0)
  })
})
