import { currentOperation, withIdempotency } from 'alonce'
import { describe, expect, test, vi } from 'vitest'
import { backends } from '../../support/backends.ts'
import { type Actor, keyOf, outcome, stage } from './stage.ts'

const DAY_MS = 86_400_000
const payment = ({ store }: Actor) => ({ store, operation: 'charge', key: 'p1', leaseMs: 5000 }) as const
const declined = () => Promise.reject(new Error('declined'))

describe.each(backends)('attempts that die or fail, on $name', (backend) => {
  test.each([
    ...[0, 1000, 2000, 3000].map((gapMs) => ({ gapMs, clockJumpMs: 0, idleMs: 0 })),
    // What it says of its sending is too late by so much.
    { gapMs: 10_000, clockJumpMs: 50_000, idleMs: 0 },
    { gapMs: 10_000, clockJumpMs: 0, idleMs: DAY_MS / 4 },
  ])(
    'I58 a begin that hung, and arrives after it was given back and others have failed $gapMs ms later, begins nothing (clock $clockJumpMs ms ahead, idle for $idleMs ms)',
    async ({ gapMs, clockJumpMs, idleMs }) => {
      const s = await stage(backend)
      const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
      await s.world.advance(idleMs)
      a.client.wallOffsetMs = clockJumpMs
      const options = (actor: Actor) => ({ ...payment(actor), onCrash: 'hold', onError: 'retry' }) as const
      const hung = a.wire.hold('once.begin')
      a.wire.inject('drop-request', 'once.begin', 100)
      const refused = outcome(withIdempotency({ ...options(a), context: s.lambda(20_000) }, declined))
      await s.world.run(hung.arrived)
      // Meanwhile the process learns the time.
      await s.world.run(a.store.read(keyOf('other', 1)))
      expect(await s.world.run(refused)).toMatchObject({ error: { code: 'STORE_UNAVAILABLE' } })
      await s.world.advance(gapMs)
      await s.world.run(outcome(withIdempotency(options(b), declined)))
      await s.world.run(outcome(withIdempotency(options(b), declined)))
      hung.letGo()
      await s.world.settle()
      await s.world.advance(30 * DAY_MS)
      expect(await s.world.run(outcome(withIdempotency(options(b), async () => 'charged')))).toEqual({ value: 'charged' })
    },
  )

  test('I58 an old record that was to be deleted stays for a day after a begin was given back', async () => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    await s.world.run(withIdempotency(payment(a), async () => 'charged'))
    await s.world.advance(3 * DAY_MS)
    a.wire.inject('drop-request', 'once.begin', 100)
    const refused = outcome(withIdempotency(payment(a), async () => 'charged'))
    expect(await s.world.run(refused)).toMatchObject({ error: { code: 'STORE_UNAVAILABLE' } })
    expect((await s.record('charge', 'p1'))?.purgeAtMs).toBeGreaterThan(s.world.now + 0.9 * DAY_MS)
  })

  test('I58 a begin that was sent twice and got an old result begins nothing once that result is gone', async () => {
    const s = await stage(backend)
    const [a, b, c] = [await s.actorAtWork(), await s.actorAtWork(), await s.actorAtWork()]
    const options = (actor: Actor) => ({ ...payment(actor), retainMs: 60_000, onCrash: 'hold', onError: 'retry' }) as const
    await s.world.run(withIdempotency(options(a), async () => 'charged'))
    // By the clock of DynamoDB, which is known to a second or two, the result may still be kept.
    await s.world.advance(61_500)
    const hung = b.wire.hold('once.begin')
    const replay = withIdempotency(options(b), async () => 'charged')
    await s.world.run(hung.arrived)
    // On memory the call itself waits for the one request.
    if (backend.name === 'memory') hung.letGo()
    expect(await s.world.run(replay)).toBe('charged')
    await s.world.advance(700)
    await s.world.run(outcome(withIdempotency(options(c), declined)))
    hung.letGo()
    await s.world.settle()
    await s.world.advance(30 * DAY_MS)
    expect(await s.world.run(outcome(withIdempotency(options(c), async () => 'charged anew')))).toEqual({ value: 'charged anew' })
  })

  test('I59 what a dead attempt did is found out, though the next one got no answer to its begin', async () => {
    const s = await stage(backend)
    const [a, b, c] = [s.actor(), s.actor(), s.actor()]
    let charges = 0
    const reconcile = () => ({ result: 'it was charged' })
    const options = (actor: Actor) => ({ ...payment(actor), onCrash: { reconcile } })
    // A charges, and dies before it can say so.
    const dying = withIdempotency(options(a), () => {
      charges++
      return new Promise(() => undefined)
    })
    dying.catch(() => undefined)
    await s.world.advance(100)
    a.client.freeze()
    await s.world.advance(12_000)
    // B takes over to find out, and hears nothing of it.
    b.wire.inject('drop-answer', 'once.begin', 100)
    const unheard = await s.world.run(outcome(withIdempotency(options(b), async () => ++charges)))
    expect(unheard).toMatchObject({ error: { code: 'STORE_UNAVAILABLE' } })
    // On DynamoDB the time is known to a second or two, so C may have to wait for a moment.
    const patient = { ...options(c), waitMs: 3000 }
    const result = await s.world.run(outcome(withIdempotency(patient, async () => `charge ${++charges}`)))
    expect({ result, charges }).toEqual({ result: { value: 'it was charged' }, charges: 1 })
  })

  test.each(['retry', 'hold', 'reconcile'] as const)(
    'I60 with onCrash "%s" the record of a failed attempt lives as long as retainMs says',
    async (kind) => {
      const s = await stage(backend)
      const onCrash = kind === 'reconcile' ? { reconcile: () => 'retry' as const } : kind
      const options = { ...payment(s.actor()), retainMs: 15 * DAY_MS, onCrash, onError: 'retry' as const }
      await s.world.run(outcome(withIdempotency(options, declined)))
      const { purgeAtMs = 0 } = (await s.record('charge', 'p1')) ?? {}
      expect((purgeAtMs - s.world.now) / DAY_MS).toBeCloseTo(16)
    },
  )

  test.each([
    [401, 'fails', 'hold'],
    [401, 'is taken back', 'hold'],
    [2, 'fails', 'retry'],
  ] as const)('I60 a step that was held lasts %i days when the next attempt %s, with onCrash %s', async (days, how, onCrash) => {
    const s = await stage(backend)
    const { store, ...rest } = payment(s.actor())
    const options = { store, ...rest, onCrash: 'hold' } as const
    const key = keyOf('charge', 'p1')
    const charge = vi.fn(() => 'ch_1')
    const pay = () => currentOperation().checkpoint('charge', charge)
    const payAndFail = () => pay().then(declined)
    await s.world.run(outcome(withIdempotency(options, payAndFail)))
    await s.world.advance(30 * DAY_MS)
    const { fence } = (await s.record('charge', 'p1')) ?? expect.unreachable()
    await s.world.run(store.execute({ type: 'once.unhold', key, owner: 'operator', fence }))
    await s.world.advance(60_000)
    const execute = store.execute.bind(store)
    if (how === 'is taken back')
      vi.spyOn(store, 'execute').mockImplementationOnce((begin) =>
        execute(begin).then(() => Promise.reject(new Error('no answer'))),
      )
    await s.world.run(outcome(withIdempotency({ ...options, onCrash, onError: 'retry' }, declined)))
    const { status, attempt, purgeAtMs = 0 } = (await s.record('charge', 'p1')) ?? {}
    expect([status, attempt, Math.round((purgeAtMs - s.world.now) / DAY_MS)]).toEqual([undefined, 2, days])
    expect(await s.world.run(withIdempotency(options, pay))).toBe('ch_1')
    expect(charge).toHaveBeenCalledOnce()
  })
})
