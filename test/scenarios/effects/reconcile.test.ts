import { type CrashedAttempt, currentOperation, type Reconcile, type ReconcileDecision, withIdempotency } from 'alonce'
import { describe, expect, test } from 'vitest'
import { type Backend, backends } from '../../support/backends.ts'
import { type Actor, GRACE, LEASE, outcome, type Stage, stage, work } from '../idempotency/stage.ts'

const base = (actor: Actor) =>
  ({ store: actor.store, operation: 'charge', key: 'p1', leaseMs: LEASE, onEvent: actor.onEvent }) as const

const reconciling = (actor: Actor, reconcile: Reconcile) => ({ ...base(actor), onCrash: { reconcile } }) as const

const never: Reconcile = () => {
  throw new Error('there is nothing to find out')
}

/** An attempt that dies after its first step. */
async function crash(s: Stage, onCrash: 'retry' | 'hold' | { reconcile: Reconcile } = { reconcile: never }) {
  const a = s.actor()
  const rest = work()
  let downstreamKey = ''
  const dying = withIdempotency({ ...base(a), onCrash }, async (operation) => {
    downstreamKey = operation.downstreamKey('charge')
    await operation.checkpoint('asked', () => ({ at: 5 }))
    return rest.run()
  })
  dying.catch(() => undefined)
  await s.world.run(rest.begun)
  a.client.kill()
  await s.world.advance(LEASE + GRACE)
  return { downstreamKey, fence: a.named('started')[0]?.fence }
}

describe.each(backends)('what became of a crashed attempt, on $name', (backend) => {
  test('the function is told of the attempt, and says `retry`: the next attempt runs', async () => {
    const s = await stage(backend)
    const { downstreamKey, fence } = await crash(s)
    const b = s.actor()
    const told: Partial<CrashedAttempt>[] = []
    const call = withIdempotency(
      reconciling(b, (crashed) => {
        told.push({ ...crashed })
        expect(crashed.downstreamKey('charge')).toBe(downstreamKey)
        expect(() => Reflect.apply(crashed.downstreamKey, undefined, ['charge', 7])).toThrow('takes one name')
        return 'retry'
      }),
      async (operation) => [operation.attempt, operation.downstreamKey('charge') === downstreamKey],
    )
    expect(await s.world.run(call)).toEqual([2, true])
    expect(told).toMatchObject([{ attempt: 1, fence, checkpoints: { asked: { at: 5 } } }])
    expect(b.events.map(({ event }) => event)).toEqual(['took-over', 'reconciled', 'completed'])
    expect(b.named('reconciled')).toMatchObject([{ reason: 'retry', attempt: 2 }])
  })

  test('it says what the result is: callers get it, and nothing runs', async () => {
    const s = await stage(backend)
    await crash(s)
    const [b, c] = [s.actor(), s.actor()]
    let runs = 0
    const call = (actor: Actor) =>
      withIdempotency(
        reconciling(actor, async () => ({ result: 'charged' })),
        async () => `run ${++runs}`,
      )
    expect(await s.world.run(call(b))).toBe('charged')
    expect(await s.world.run(call(c))).toBe('charged')
    expect(runs).toBe(0)
    expect(c.events.map(({ event }) => event)).toEqual(['replayed'])
    const record = await s.record('charge', 'p1')
    expect([record?.status, record?.crashed]).toEqual(['completed', undefined])
  })

  test('I59 it is told how long ago the lease has ended, however often it has said `hold`', async () => {
    const s = await stage(backend)
    await crash(s)
    const ages: number[] = []
    const options = reconciling(s.actor(), ({ ageMs }) => (ages.push(ageMs) && ageMs < 60_000 ? 'hold' : 'retry'))
    for (const expected of [{ error: { code: 'IN_PROGRESS' } }, { error: { code: 'IN_PROGRESS' } }, { value: 'ran' }]) {
      expect(await s.world.run(outcome(withIdempotency(options, () => 'ran')))).toMatchObject(expected)
      await s.world.advance(40_000)
    }
    // Never more than has passed: the store's clock is known to some seconds only.
    for (const [turn, ageMs] of ages.entries()) {
      expect(ageMs).toBeGreaterThan(turn * 40_000)
      expect(ageMs).toBeLessThanOrEqual(turn * 40_000 + GRACE + 500)
    }
  })

  test('I59 a result that it has not waited for counts when it is there', async () => {
    const s = await stage(backend)
    await crash(s)
    const call = (lookUp: () => Promise<string>) =>
      s.world.run(
        outcome(withIdempotency({ ...base(s.actor()), onCrash: { reconcile: () => ({ result: lookUp() }) } }, () => 'ran')),
      )
    expect(await call(() => Promise.reject(new Error('no answer')))).toMatchObject({ error: { cause: { message: 'no answer' } } })
    await s.world.advance(LEASE + GRACE)
    expect(await call(async () => 'found')).toEqual({ value: 'found' })
    expect(await call(async () => 'asked again')).toEqual({ value: 'found' })
  })

  test('I59 it notes what it has found as a checkpoint, and says `retry`: only the other steps run', async () => {
    const s = await stage(backend)
    await crash(s)
    const found: Reconcile = () =>
      currentOperation()
        .checkpoint('charge', () => 'found')
        .then(() => 'retry' as const)
    const order = withIdempotency(reconciling(s.actor(), found), async ({ checkpoint }) => [
      await checkpoint('charge', () => 'charged again'),
      await checkpoint('parcel', () => 'booked'),
    ])
    expect(await s.world.run(order)).toEqual(['found', 'booked'])
  })

  test('I59 it says both, as many clients do: no failed payment counts as done', async () => {
    const s = await stage(backend)
    await crash(s)
    const call = withIdempotency(
      reconciling(s.actor(), () => ({ result: null, error: new Error('the provider is away') })),
      () => 'a run',
    )
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'CONFIG_INVALID' } })
    expect(await s.record('charge', 'p1')).toMatchObject({ status: 'in-progress', hold: true })
  })

  test('it says what the error is: it is final, and thrown again', async () => {
    const s = await stage(backend)
    await crash(s)
    const declined = new RangeError('declined')
    const call = () =>
      withIdempotency(
        reconciling(s.actor(), () => ({ error: declined })),
        async () => 'run',
      )
    expect(await s.world.run(outcome(call()))).toEqual({ error: declined })
    expect(await s.world.run(outcome(call()))).toMatchObject({ error: { name: 'RangeError', message: 'declined' } })
  })

  test('it says `hold`: nobody runs, and the next one, or an operator, need not wait for this lease', async () => {
    const s = await stage(backend)
    await crash(s)
    const [b, c] = [s.actor(), s.actor()]
    const decisions: ReconcileDecision[] = ['hold', 'retry']
    const call = (actor: Actor) =>
      withIdempotency(
        reconciling(actor, () => decisions.shift() ?? 'hold'),
        async () => 'run',
      )
    expect(await s.world.run(outcome(call(b)))).toMatchObject({ error: { code: 'IN_PROGRESS', statusCode: 409 } })
    expect(b.client.pendingTimers).toBe(0)
    const { hold, expiresAtMs } = (await s.record('charge', 'p1')) ?? {}
    expect(hold).toBe(true)
    expect(expiresAtMs).toBeLessThan(s.world.now)
    expect(await s.world.run(call(c))).toBe('run')
  })

  test('V6 its { error } is not final if the store has not taken it', async () => {
    const s = await stage(backend)
    await crash(s)
    const [b, error] = [s.actor(), new Error('declined')]
    const cutOff = () => {
      b.wire.cut()
      return { error }
    }
    const call = withIdempotency(reconciling(b, cutOff), async () => 'run')
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN', cause: error } })
  })

  test('it fails: its error comes out, nothing runs, and the record stays held', async () => {
    const s = await stage(backend)
    await crash(s)
    const [b, c] = [s.actor(), s.actor()]
    const away = new Error('the provider does not answer')
    const call = withIdempotency(
      reconciling(b, () => Promise.reject(away)),
      async () => 'run',
    )
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'OUTCOME_UNCERTAIN', cause: away } })
    expect(b.named('reconcile-failed')).toHaveLength(1)
    expect(b.named('abandoned')).toEqual([])
    await s.world.advance(LEASE + GRACE)
    const plain = withIdempotency({ ...base(c), onCrash: 'retry' }, async () => 'run')
    expect(await s.world.run(outcome(plain))).toMatchObject({ error: { code: 'IN_PROGRESS' } })
    expect(
      await s.world.run(
        withIdempotency(
          reconciling(c, () => 'retry'),
          async () => 'run',
        ),
      ),
    ).toBe('run')
  })

  test('an answer that is none of these is an error, not a run', async () => {
    const s = await stage(backend)
    await crash(s)
    let runs = 0
    const call = withIdempotency(
      reconciling(s.actor(), () => 'rerun' as never),
      async () => ++runs,
    )
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'CONFIG_INVALID', option: 'onCrash' } })
    expect(runs).toBe(0)
  })

  test('V7 whoever does not reconcile is kept out, however long ago the lease has ended', async () => {
    const s = await stage(backend)
    await crash(s)
    await s.world.advance(3_600_000)
    for (const onCrash of ['retry', 'hold'] as const) {
      const call = withIdempotency({ ...base(s.actor()), onCrash }, async () => 'run')
      expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'IN_PROGRESS' } })
    }
  })

  test.each(['hold', 'retry'] as const)(
    'an attempt that was begun with onCrash: %s is found out about as well',
    async (onCrash) => {
      const s = await stage(backend)
      await crash(s, onCrash)
      expect(
        await s.world.run(
          withIdempotency(
            reconciling(s.actor(), () => ({ result: 'charged' })),
            async () => 'run',
          ),
        ),
      ).toBe('charged')
    },
  )

  test('V1 of many at once one finds out; the others wait for what it says', async () => {
    const s = await stage(backend)
    await crash(s)
    let asked = 0
    const answer = work<ReconcileDecision>()
    const calls = Array.from({ length: 10 }, () =>
      withIdempotency(
        {
          ...reconciling(s.actor(), () => {
            asked++
            return answer.run()
          }),
          waitMs: 60_000,
        },
        async () => 'run',
      ),
    )
    await s.world.run(answer.begun)
    await s.world.advance(LEASE * 3)
    answer.finish({ result: 'charged' })
    expect(await s.world.run(Promise.all(calls))).toEqual(Array(10).fill('charged'))
    expect(asked).toBe(1)
  })

  test('the begin that takes over is applied and its answer lost: it is found out all the same', async () => {
    const s = await stage(backend)
    await crash(s)
    const b = s.actor()
    await s.world.run(b.store.read('once/none/0' as never))
    b.wire.inject('drop-answer', 'once.begin')
    let asked = 0
    const call = withIdempotency(
      reconciling(b, () => {
        asked++
        return { result: 'charged' }
      }),
      async () => 'run',
    )
    expect(await s.world.run(call)).toBe('charged')
    expect(asked).toBe(1)
  })

  test('who finds out is a zombie by then: what it says changes nothing', async () => {
    const s = await stage(backend)
    await crash(s)
    const [b, c] = [s.actor(), s.actor()]
    const answer = work<ReconcileDecision>()
    let runs = 0
    const slow = withIdempotency(
      reconciling(b, () => answer.run()),
      async () => `run ${++runs}`,
    )
    slow.catch(() => undefined)
    await s.world.run(answer.begun)
    b.client.freeze()
    await s.world.advance(LEASE + GRACE)
    expect(
      await s.world.run(
        withIdempotency(
          reconciling(c, () => ({ result: 'of C' })),
          async () => `run ${++runs}`,
        ),
      ),
    ).toBe('of C')
    b.client.thaw()
    answer.finish('retry')
    expect(await s.world.run(outcome(slow))).toMatchObject({ error: { code: expect.stringMatching(/LEASE_EXPIRED|LEASE_LOST/) } })
    expect(runs).toBe(0)
  })

  test.each([
    [{ result: 'charged' }, { value: 'charged' }],
    ['hold', { error: { code: 'OUTCOME_UNCERTAIN' } }],
  ] as const)('I59 a zombie’s caller does not get its final error, if the successor says %j', async (decision, expected) => {
    const s = await stage(backend)
    await crash(s)
    const [zombie, lookUp] = [s.actor(), work<ReconcileDecision>()]
    const late = outcome(withIdempotency(reconciling(zombie, lookUp.run), () => 'ran'))
    await s.world.run(lookUp.begun)
    zombie.client.freeze()
    await s.world.advance(LEASE + GRACE)
    await s.world.run(
      outcome(
        withIdempotency(
          reconciling(s.actor(), () => decision),
          () => 'ran',
        ),
      ),
    )
    zombie.client.thaw()
    lookUp.finish({ error: new Error('not charged') })
    expect(await s.world.run(late)).toMatchObject(expected)
  })

  test('after a failure that counts as an outcome there is nothing to find out', async () => {
    const s = await stage(backend)
    const failed = withIdempotency({ ...reconciling(s.actor(), never), onError: 'retry' }, () =>
      Promise.reject(new Error('declined')),
    )
    await s.world.run(outcome(failed))
    expect(await s.world.run(withIdempotency(reconciling(s.actor(), never), (operation) => operation.attempt))).toBe(2)
  })

  test('another payload under the key of a crashed attempt is a mismatch', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const job = work()
    const dying = withIdempotency({ ...reconciling(a, never), fingerprint: () => 'p' }, job.run)
    dying.catch(() => undefined)
    await s.world.run(job.begun)
    a.client.kill()
    await s.world.advance(LEASE + GRACE)
    const other = withIdempotency({ ...reconciling(s.actor(), never), fingerprint: () => 'q' }, async () => 'run')
    expect(await s.world.run(outcome(other))).toMatchObject({ error: { code: 'FINGERPRINT_MISMATCH' } })
  })
})

test.each([
  ['sends when it wakes', false, ['b', 'a']],
  ['is stopped by a look at its signal', true, ['b']],
])('a step that has begun before a suspension of any length %s, as the guide says', async (_what, looks, expected) => {
  const s = await stage(backends[0] as Backend)
  const [a, b, token] = [s.actor(), s.actor(), work()]
  const charges: string[] = []
  const pay = (actor: Actor, name: string, prepare: () => unknown) =>
    withIdempotency(
      reconciling(actor, () => 'retry'),
      ({ checkpoint }) =>
        checkpoint('charge', async () => {
          await prepare()
          if (looks) currentOperation().signal.throwIfAborted()
          charges.push(name)
        }),
    )
  const first = outcome(pay(a, 'a', token.run))
  await s.world.run(token.begun)
  a.client.freeze()
  await s.world.advance(21 * 60_000)
  await s.world.run(pay(b, 'b', () => undefined))
  a.client.thaw()
  token.finish('token')
  await s.world.run(first)
  expect(charges).toEqual(expected)
})
