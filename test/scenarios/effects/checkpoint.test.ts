import { randomBytes } from 'node:crypto'
import {
  AlonceError,
  type Codec,
  type CrashedAttempt,
  currentOperation,
  type Operation,
  type Store,
  withIdempotency,
} from 'alonce'
import { memoryStore } from 'alonce/memory'
import { describe, expect, test } from 'vitest'
import { DAY_MS } from '../../../lib/records/time.ts'
import { sleep } from '../../../lib/runtime.ts'
import { backends } from '../../support/backends.ts'
import { type Actor, GRACE, keyOf, LEASE, outcome, type Stage, stage, work } from '../idempotency/stage.ts'
import { sent } from './stage.ts'

const options = (actor: Actor) =>
  ({ store: actor.store, operation: 'ship', key: 'o1', leaseMs: LEASE, onEvent: actor.onEvent }) as const

/** An attempt that does `use` and then fails, as when the next step breaks. */
const failing = (s: Stage, actor: Actor, use: (operation: Operation) => Promise<unknown>) =>
  s.world.run(
    outcome(
      withIdempotency(options(actor), async (operation) => {
        await use(operation)
        throw new Error('the next step broke')
      }),
    ),
  )

test('a downstream key refuses parts: all turns of a loop would get the same one', async () => {
  const keysOf = ({ downstreamKey }: Operation) => {
    for (const parts of [['a'], [7], [undefined], [7, []], [0, ['a']]])
      expect(() => Reflect.apply(downstreamKey, undefined, ['charge', ...parts])).toThrow('takes one name')
    return [['a', 'b'].map(downstreamKey), [downstreamKey('a'), downstreamKey('b')]]
  }
  const [mapped, named] = await withIdempotency({ store: memoryStore(), operation: 'ship', key: 'o1' }, keysOf)
  expect(mapped).toEqual(named)
})

describe.each(backends)('recovery points on $name', (backend) => {
  // Node up to 26.12.0 reads a name with an escape as one that it has met before: nodejs/node#63785.
  test.each([
    ['überweisung', '\\u00fcberwe'],
    ['pay-12"', 'pay-12\\'],
    ['pay-\n', 'pay-\\'],
    ['%u00fc', 'ü'],
  ])('the step %j is not taken again after a client has sent JSON with %j', async (name, twin) => {
    const s = await stage(backend)
    const sentByClient = ['', '$'].map((sign) => ({ [`${sign}debit`]: sign ? {} : 'x', [sign + twin]: sign ? {} : 'x' }))
    const parsed = JSON.parse(JSON.stringify(sentByClient))
    const taken: string[] = []
    const pay = async ({ checkpoint }: Operation) => {
      for (const step of ['debit', name]) await checkpoint(step, () => taken.push(step))
    }
    await failing(s, s.actor(), pay)
    await failing(s, s.actor(), async (operation) => {
      await pay(operation)
      await operation.checkpoint(twin, () => taken.push(twin))
    })
    expect([taken, parsed]).toEqual([['debit', name, twin], sentByClient])
  })

  test('after a deployment a step has its old form, and work that has moved into it is skipped, as the guide says', async () => {
    const s = await stage(backend)
    await failing(s, s.actor(), ({ checkpoint }) => checkpoint('charge', () => 'paid'))
    const captured: string[] = []
    const charge = () => ({ status: 'paid', captures: captured.push('o1') })
    const found = await s.world.run(withIdempotency(options(s.actor()), ({ checkpoint }) => checkpoint('charge', charge)))
    expect([found, captured]).toEqual(['paid', []])
  })

  test('work that a deployment has moved out of a stored step is done again, as the guide says', async () => {
    const s = await stage(backend)
    const done: string[] = []
    await failing(s, s.actor(), ({ checkpoint }) => checkpoint('charge', () => done.push('charge', 'credit')))
    await failing(s, s.actor(), async ({ checkpoint }) => {
      for (const step of ['charge', 'credit']) await checkpoint(step, () => done.push(step))
    })
    expect(done).toEqual(['charge', 'credit', 'credit'])
  })

  test.each([
    [false, 5],
    [true, 2],
  ])(
    'operations within one that has ended still start, unless it looks at its signal (%s), as the guide says',
    async (looks, paid) => {
      const s = await stage(backend)
      const a = s.actor()
      let payouts = 0
      const payroll = withIdempotency({ ...options(a), timeoutMs: 15_000 }, async ({ signal, downstreamKey }) => {
        for (const id of 'abcde') {
          if (looks) signal.throwIfAborted()
          await withIdempotency({ ...options(a), operation: 'payout', key: downstreamKey(id) }, () => payouts++)
          await sleep(a.client.timer, 10_000)
        }
      })
      await s.world.run(outcome(payroll))
      expect(payouts).toBe(paid)
    },
  )

  test('a step keeps a result that the storeWhen of an operation within it has refused, as the guide says', async () => {
    const s = await stage(backend)
    const [a, answers] = [s.actor(), ['busy', 'booked']]
    const book = () =>
      withIdempotency({ ...options(a), operation: 'book', storeWhen: (r) => r !== 'busy' }, () => answers.shift())
    await failing(s, a, ({ checkpoint }) => checkpoint('book', book))
    expect(await s.world.run(withIdempotency(options(a), ({ checkpoint }) => checkpoint('book', book)))).toBe('busy')
  })

  test('after a deployment a result has its old form, whatever the new type says, as the guide says', async () => {
    const s = await stage(backend)
    await s.world.run(withIdempotency(options(s.actor()), () => 'paid'))
    const receipt = await s.world.run(withIdempotency(options(s.actor()), () => ({ status: 'paid' })))
    expect([receipt, receipt.status]).toEqual(['paid', undefined])
  })

  test('a race of steps keeps its winner only within a step of its own', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const winners: string[] = []
    const choose = async ({ checkpoint }: Operation) => {
      const race = async (name: string) => {
        const slow = work()
        const winner = await Promise.any([checkpoint(`${name} A`, slow.run), checkpoint(`${name} B`, () => 'B')])
        slow.finish('A')
        return winner
      }
      winners.push(`${await race('bare')} ${await checkpoint('choice', () => race('within'))}`)
    }
    await failing(s, a, choose)
    await failing(s, a, choose)
    expect(winners).toEqual(['B B', 'A B'])
  })

  test('a handle that is kept gives a later call the steps and downstream keys of the first', async () => {
    const s = await stage(backend)
    const { store } = s.actor()
    let kept: Operation | undefined
    const pay = (key: string) =>
      withIdempotency({ store, operation: 'charge', key }, async (operation) => {
        kept ??= operation
        return [await kept.checkpoint('charge', () => key), kept.downstreamKey('charge')]
      })
    const [, downstreamKey] = await s.world.run(pay('Ann'))
    expect(await s.world.run(pay('Bob'))).toEqual(['Ann', downstreamKey])
  })

  test('a step changes nothing of which operation is current, within it or after it', async () => {
    const s = await stage(backend)
    const [a, { promise: taken, resolve }] = [s.actor(), Promise.withResolvers<void>()]
    const call = withIdempotency(options(a), ({ checkpoint }) =>
      withIdempotency({ ...options(a), key: 'item' }, async () => {
        let later: Promise<string> | undefined
        const within = await checkpoint('pay', () => {
          later = taken.then(() => currentOperation().key)
          return currentOperation().key
        })
        resolve()
        return [within, await later]
      }),
    )
    expect(await s.world.run(call)).toEqual([keyOf('ship', 'item'), keyOf('ship', 'item')])
  })

  test.each([undefined, 50])(
    'I46 a step still finds its operation when the function has failed beside it (timeoutMs: %s)',
    async (timeoutMs) => {
      const s = await stage(backend)
      const [a, provider] = [s.actor(), work()]
      const charge = () => provider.run().then(() => currentOperation().attempt)
      const first = withIdempotency({ ...options(a), timeoutMs }, ({ checkpoint }) =>
        Promise.all([checkpoint('charge', charge), Promise.reject(new Error('declined'))]),
      ).catch(String)
      await s.world.run(provider.begun)
      await s.world.advance(100)
      provider.finish('charged')
      await s.world.run(first)
      await s.world.advance(LEASE + GRACE)
      expect(await s.world.run(withIdempotency(options(a), ({ checkpoint }) => checkpoint('charge', charge)))).toBe(1)
    },
  )

  test('I51 a step within itself is refused before its first await, too', async () => {
    const s = await stage(backend)
    const call = withIdempotency(options(s.actor()), ({ checkpoint }) =>
      checkpoint('pay', () => checkpoint('pay', () => 'inner')),
    )
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'HELD_BY_CALLER' } })
  })

  test('what was done before a failure is not done again: the next attempt gets its value', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    let charges = 0
    const charge = async () => ({ charge: `ch_${++charges}` })
    await failing(s, a, (operation) => operation.checkpoint('charge', charge))
    const next = withIdempotency(options(b), async (operation) => [
      operation.attempt,
      await operation.checkpoint('charge', charge),
    ])
    expect(await s.world.run(next)).toEqual([2, { charge: 'ch_1' }])
    expect(charges).toBe(1)
    expect(sent(b, 'once.checkpoint')).toBe(0)
    expect(a.named('checkpointed')).toMatchObject([{ attempt: 1, requests: 1 }])
  })

  describe('a step that is still under way when the attempt fails', () => {
    const broken = () => Promise.reject(new Error('the warehouse did not answer'))
    const sideBySide = async ({ checkpoint }: Operation, charge: () => unknown) => {
      const [receipt] = await Promise.all([checkpoint('charge', charge), checkpoint('parcel', broken)])
      return receipt
    }

    test.each<[string, (operation: Operation, charge: () => unknown) => unknown, object]>([
      ['beside one that fails', sideBySide, {}],
      ['and was not awaited', ({ checkpoint }, charge) => void checkpoint('charge', charge), { storeWhen: () => false }],
    ])('%s: it is not taken again', async (_, use, more) => {
      const s = await stage(backend)
      const [a, b] = [s.actor(), s.actor()]
      const charge = work()
      const first = outcome(withIdempotency({ ...options(a), ...more }, (operation) => use(operation, charge.run)))
      await s.world.run(charge.begun)
      await s.world.advance(2 * LEASE)
      const meanwhile = await s.world.run(outcome(withIdempotency(options(b), () => 'charged again')))
      expect(meanwhile).toMatchObject({ error: { code: 'IN_PROGRESS' } })
      charge.finish('receipt 1')
      await s.world.run(first)
      const next = withIdempotency(options(b), ({ checkpoint }) => checkpoint('charge', () => 'charged again'))
      expect(await s.world.run(next)).toBe('receipt 1')
    })

    test('until the invocation ends: the caller gets its error in time, and the lease keeps others out', async () => {
      const s = await stage(backend)
      const [a, b] = [s.actor(), s.actor()]
      const context = s.lambda(10_000)
      const call = withIdempotency({ ...options(a), context }, (operation) => sideBySide(operation, work().run))
      expect(await s.world.run(outcome(call))).toMatchObject({ error: { message: 'the warehouse did not answer' } })
      expect(context.getRemainingTimeInMillis()).toBeGreaterThan(0)
      expect(a.named('abandon-failed')).toMatchObject([{ reason: 'still-running' }])
      const meanwhile = await s.world.run(outcome(withIdempotency(options(b), () => 'charged again')))
      expect(meanwhile).toMatchObject({ error: { code: 'IN_PROGRESS' } })
    })

    test('no other step begins, but for those within it', async () => {
      const s = await stage(backend)
      const charge = work()
      const taken: string[] = []
      const call = withIdempotency(options(s.actor()), async ({ checkpoint }) => {
        const order = async () => {
          await checkpoint('charge', async () => {
            await charge.run()
            await checkpoint('receipt', () => taken.push('receipt'))
          })
          await checkpoint('mail', () => taken.push('mail'))
        }
        await Promise.all([order(), checkpoint('parcel', broken)])
      })
      const ended = outcome(call)
      await s.world.run(charge.begun)
      await s.world.settle()
      charge.finish('charged')
      await s.world.run(ended)
      expect(taken).toEqual(['receipt'])
    })
  })

  test('what was done before a crash is not done again', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const rest = work()
    let charges = 0
    const dying = withIdempotency(options(a), async (operation) => {
      await operation.checkpoint('charge', () => ++charges)
      return rest.run()
    })
    dying.catch(() => undefined)
    await s.world.run(rest.begun)
    a.client.kill()
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(withIdempotency(options(b), (operation) => operation.checkpoint('charge', () => ++charges)))).toBe(1)
    expect(charges).toBe(1)
    expect(b.named('took-over')).toHaveLength(1)
  })

  test.each([undefined, null, 0, '', false, [], { a: { b: [1] } }, 'Zürich ✓'])(
    'the value %j comes back as it was',
    async (value) => {
      const s = await stage(backend)
      await failing(s, s.actor(), (operation) => operation.checkpoint('step', () => value))
      const next = withIdempotency(options(s.actor()), (operation) => operation.checkpoint('step', (): unknown => 'done again'))
      expect(await s.world.run(next)).toEqual(value)
    },
  )

  test.each([255, 300, 2000, 200_000])('a value of %i characters is kept, and the record stays small', async (length) => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const value = Array.from({ length }, (_, index) => String.fromCharCode(33 + ((index * 7919) % 89))).join('')
    const plain: Codec = {
      id: 'plain',
      encode: (v) => Buffer.from(v as string),
      decode: (bytes) => Buffer.from(bytes).toString(),
    }
    const call = (actor: Actor, fails: boolean) =>
      withIdempotency({ ...options(actor), codec: plain }, async (operation) => {
        const kept = await operation.checkpoint('step', () => (fails ? value : 'done again'))
        if (fails) throw new Error('the next step broke')
        return kept
      })
    await s.world.run(outcome(call(a, true)))
    const [kept = ''] = Object.values((await s.record('ship', 'o1'))?.checkpoints ?? {})
    if (backend.name === 'dynamodb') expect(kept.length).toBeLessThan(360)
    expect(await s.world.run(call(b, false))).toBe(value)
  })

  test('the answer is lost: its own value is recognised, kept once', async () => {
    const s = await stage(backend)
    const a = s.actor()
    a.wire.inject('drop-answer', 'once.checkpoint')
    const call = withIdempotency(options(a), (operation) => operation.checkpoint('step', () => ({ n: 1 })))
    expect(await s.world.run(call)).toEqual({ n: 1 })
    expect(a.named('checkpoint-failed')).toEqual([])
    expect(a.named('checkpointed')).toHaveLength(1)
  })

  test('twice in one attempt it runs once, at the same time too', async () => {
    const s = await stage(backend)
    const a = s.actor()
    let runs = 0
    const call = withIdempotency(options(a), async (operation) => {
      const step = () => operation.checkpoint('step', async () => ++runs)
      return [...(await Promise.all([step(), step()])), await step()]
    })
    expect(await s.world.run(call)).toEqual([1, 1, 1])
    expect(sent(a, 'once.checkpoint')).toBe(1)
  })

  test('an id that stands twice in a list is one step, and one inner operation, as the guide warns', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const lines = [100, 500].map((cents) => ({ id: 'gift-card', cents }))
    const call = withIdempotency(options(a), async ({ checkpoint, downstreamKey }) => {
      const paid: number[] = []
      for (const { id, cents } of lines) {
        paid.push(await checkpoint(`charge-${id}`, () => cents))
        paid.push(await withIdempotency({ ...options(a), operation: 'line', key: downstreamKey(id) }, () => cents))
      }
      return paid
    })
    expect(await s.world.run(call)).toEqual([100, 100, 100, 100])
  })

  test('each call gets the value that was stored, whatever the code has done to an earlier one', async () => {
    const s = await stage(backend)
    const call = withIdempotency(options(s.actor()), async ({ checkpoint }) => {
      const cart = () => checkpoint('cart', () => ({ items: ['a'] }))
      const [first, same] = await Promise.all([cart(), cart()])
      first.items.push('b')
      return [same, await cart()]
    })
    expect(await s.world.run(call)).toEqual([{ items: ['a'] }, { items: ['a'] }])
  })

  test('one inside that of the same name hears so, and does not wait for itself', async () => {
    const s = await stage(backend)
    const call = withIdempotency(options(s.actor()), ({ checkpoint }) => {
      const charge = () => checkpoint('charge', async () => 'charged')
      return checkpoint('charge', async () => {
        await Promise.resolve()
        return checkpoint('customer', charge)
      })
    })
    expect(await s.world.run(outcome(call))).toMatchObject({ error: { code: 'HELD_BY_CALLER' } })
  })

  test('L36 a generator function is refused as a step; one that gives a generator has run, and does so once', async () => {
    const s = await stage(backend)
    let runs = 0
    function* rows() {
      yield expect.unreachable()
    }
    const call = withIdempotency(options(s.actor()), async ({ checkpoint }) => {
      const charge = () => {
        runs++
        return rows()
      }
      return [
        await outcome(checkpoint('a', rows)),
        await outcome(checkpoint('b', charge)),
        await outcome(checkpoint('b', charge)),
      ]
    })
    expect(await s.world.run(call)).toMatchObject(Array(3).fill({ error: { code: 'CONFIG_INVALID' } }))
    expect(runs).toBe(1)
  })

  test('what it throws comes out, is not kept, and may be tried again', async () => {
    const s = await stage(backend)
    const a = s.actor()
    let runs = 0
    const call = withIdempotency(options(a), async (operation) => {
      const flaky = () =>
        operation.checkpoint('step', () => (++runs === 1 ? Promise.reject(new RangeError('busy')) : Promise.resolve(runs)))
      return [await outcome(flaky()), await flaky()]
    })
    expect(await s.world.run(call)).toMatchObject([{ error: { message: 'busy' } }, 2])
    expect(sent(a, 'once.checkpoint')).toBe(1)
  })

  test('a zombie’s checkpoint is refused, and it is told; the newer attempt’s stay', async () => {
    const s = await stage(backend)
    const [a, b] = [s.actor(), s.actor()]
    const job = work()
    const told: unknown[] = []
    const zombie = withIdempotency({ ...options(a), leaseMs: 60_000 }, async (operation) => {
      await job.run()
      told.push(await outcome(operation.checkpoint('step', () => 'of A')))
      told.push(operation.signal.reason)
    })
    zombie.catch(() => undefined)
    await s.world.run(job.begun)
    // Its own clock still trusts the lease.
    await s.world.run(s.shared.remove(keyOf('ship', 'o1')))
    const newer = work()
    const second = withIdempotency(options(b), async (operation) => {
      await operation.checkpoint('other', () => 'of B')
      return newer.run()
    })
    await s.world.run(newer.begun)
    job.finish('go on')
    await s.world.run(outcome(zombie))
    expect(told).toMatchObject([{ error: { code: 'LEASE_LOST', reason: 'lost' } }, { reason: 'lost' }])
    expect(Object.keys((await s.record('ship', 'o1'))?.checkpoints ?? {})).toEqual(['other'])
    newer.finish('of B')
    await s.world.run(second)
  })

  test('V6 a checkpoint that is refused after one without an answer is uncertain', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const removed = work<void>()
    let sendings = 0
    const store: Store = {
      ...a.store,
      execute: async (command, given) => {
        if (command.type !== 'once.checkpoint' || ++sendings > 1) return a.store.execute(command, given)
        await removed.run()
        throw new AlonceError('STORE_UNAVAILABLE', 'as told', { maybeApplied: true })
      },
    }
    const told: unknown[] = []
    const call = withIdempotency({ ...options(a), store }, async (operation) => {
      told.push(await outcome(operation.checkpoint('step', () => 1)))
    })
    call.catch(() => undefined)
    await s.world.run(removed.begun)
    await s.world.run(s.shared.remove(keyOf('ship', 'o1')))
    removed.finish()
    await s.world.run(outcome(call))
    expect(told).toMatchObject([{ error: { code: 'OUTCOME_UNCERTAIN' } }])
  })

  test('the store is away: it has run, so its value is given, an event tells, and it does not run again in this attempt', async () => {
    const s = await stage(backend)
    const a = s.actor()
    let runs = 0
    const call = withIdempotency({ ...options(a), leaseMs: 30_000 }, async (operation) => {
      a.wire.cut('throttle')
      const first = await operation.checkpoint('step', () => ++runs)
      a.wire.heal()
      return [first, await operation.checkpoint('step', () => ++runs)]
    })
    expect(await s.world.run(call)).toEqual([1, 1])
    expect(a.named('checkpoint-failed')).toMatchObject([{ code: 'STORE_UNAVAILABLE' }])
  })

  test.each([
    { leaseMs: 10_000, steps: 2 },
    { leaseMs: 60_000, timeoutMs: 8000, steps: 2 },
    { leaseMs: 60_000, steps: 8 },
  ])('waiting for a store that is away leaves time for the other steps: %j', async ({ steps, ...limits }) => {
    const s = await stage(backend)
    const a = s.actor()
    const call = withIdempotency({ ...options(a), ...limits }, async ({ checkpoint }) => {
      a.wire.cut('throttle')
      for (let step = 0; step < steps; step++) await checkpoint(`step-${step}`, () => step)
      a.wire.heal()
      return 'paid'
    })
    expect(await s.world.run(call)).toBe('paid')
    expect(await s.world.run(withIdempotency(options(s.actor()), () => 'paid again'))).toBe('paid')
  })

  test.each<[string, unknown, string]>([
    ['too large', 'é'.repeat(140_000), 'RESULT_TOO_LARGE'],
    ['no JSON', 10n, 'RESULT_NOT_SERIALIZABLE'],
  ])('a value that is %s: the same', async (_, value, code) => {
    const s = await stage(backend)
    const a = s.actor()
    const incompressible: Codec = {
      id: 'plain',
      encode: (v) => {
        if (typeof v !== 'string') throw new Error('only texts')
        return randomBytes(Buffer.byteLength(v))
      },
      decode: () => undefined,
    }
    let given: unknown
    const call = withIdempotency({ ...options(a), codec: incompressible }, async (operation) => {
      given = await operation.checkpoint('step', () => value)
      return 'done'
    })
    expect(await s.world.run(call)).toBe('done')
    expect(given).toBe(value)
    expect(a.named('checkpoint-failed')).toMatchObject([{ code }])
  })

  test.each([
    ['hold', { error: { code: 'RECORD_UNREADABLE' } }],
    ['retry', { value: 'charged again' }],
  ] as const)('a value that can’t be stored, with onUnstorable %s: the next attempt gets %j', async (onUnstorable, expected) => {
    const s = await stage(backend)
    const given = { ...options(s.actor()), onUnstorable }
    const response = new Response('charged')
    const first = withIdempotency(given, async ({ checkpoint }) => {
      await checkpoint('charge', () => response)
      throw await checkpoint('charge', () => new Response('charged again'))
    })
    await expect(s.world.run(first)).rejects.toBe(response)
    const next = withIdempotency(given, ({ checkpoint }) => checkpoint('charge', () => 'charged again'))
    expect(await s.world.run(outcome(next))).toMatchObject(expected)
  })

  test.each(['hold', 'retry'] as const)('such a step counts as done after timeoutMs too (%s)', async (onUnstorable) => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    const given = { ...options(a), onUnstorable, timeoutMs: 2000 }
    const late = () => sleep(a.client.timer, 2100).then(() => 1n)
    const first = withIdempotency(given, ({ checkpoint }) => checkpoint('charge', late).then(() => 'paid'))
    expect(await s.world.run(outcome(first))).toEqual({ value: 'paid' })
    expect(await s.world.run(withIdempotency(given, () => 'charged again'))).toBe('paid')
  })

  test('I11 in an outage, the note for such a step leaves the next steps their time', async () => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    const paid = withIdempotency({ ...options(a), leaseMs: 60_000, timeoutMs: 8000 }, async ({ checkpoint }) => {
      await checkpoint('charge', () => {
        a.wire.cut('throttle')
        return 1n
      })
      a.wire.heal()
      return checkpoint('book', () => 'booked')
    })
    expect(await s.world.run(outcome(paid))).toEqual({ value: 'booked' })
  })

  test('a step that has returned an Observable is not run again, also where its error is wrapped', async () => {
    const s = await stage(backend)
    let refunds = 0
    const refund = () => ({ refund: ++refunds, pipe: () => undefined, subscribe: () => undefined })
    const cancel = () =>
      withIdempotency(options(s.actor()), ({ checkpoint }) =>
        checkpoint('refund', refund).catch((cause) => Promise.reject(new Error('cancel failed', { cause }))),
      )
    await expect(s.world.run(cancel())).rejects.toMatchObject({ cause: { code: 'CONFIG_INVALID' } })
    // Not RECORD_UNREADABLE, which may be caught because the step is done: a cold Observable has done nothing.
    const unknown = { code: 'CONFIG_INVALID', message: expect.stringContaining('may have had its effect') }
    await expect(s.world.run(cancel())).rejects.toMatchObject({ cause: unknown })
    expect(refunds).toBe(1)
  })

  test('reconcile sees the name of a step whose value could not be stored', async () => {
    const s = await stage(backend)
    const [a, rest] = [s.actor(), work()]
    const onCrash = { reconcile: ({ checkpoints }: CrashedAttempt) => ({ result: Object.keys(checkpoints) }) }
    void outcome(withIdempotency({ ...options(a), onCrash }, ({ checkpoint }) => checkpoint('charge', () => 1n).then(rest.run)))
    await s.world.run(rest.begun)
    a.client.kill()
    await s.world.advance(LEASE + GRACE)
    expect(await s.world.run(withIdempotency({ ...options(s.actor()), onCrash }, () => []))).toEqual(['charge'])
  })

  // It is sent after the step, in the background, and before the record is given back.
  test.each([
    [2, { value: 'charged' }],
    [3, { error: { code: 'IN_PROGRESS' } }],
  ])('the record is not given back without a checkpoint that the store has refused %i times', async (refusals, expected) => {
    const s = await stage(backend)
    const a = s.actor()
    let sendings = 0
    const execute: Store['execute'] = (command, given) =>
      command.type === 'once.checkpoint' && ++sendings <= refusals
        ? Promise.reject(new AlonceError('RECORD_UNREADABLE', 'as told'))
        : a.store.execute(command, given)
    await failing(s, { ...a, store: { ...a.store, execute } }, ({ checkpoint }) => checkpoint('charge', () => 'charged'))
    expect(a.client.pendingTimers).toBe(0)
    const next = withIdempotency(options(s.actor()), ({ checkpoint }) => checkpoint('charge', () => 'charged again'))
    expect(await s.world.run(outcome(next))).toMatchObject(expected)
  })

  test('at most 32, and the 33rd does not run', async () => {
    const s = await stage(backend)
    const a = s.actor()
    let ran = false
    const call = withIdempotency({ ...options(a), leaseMs: 30_000 }, async (operation) => {
      for (let n = 0; n < 32; n++) await operation.checkpoint(`step ${n}`, () => n)
      return outcome(
        operation.checkpoint('one more', () => {
          ran = true
        }),
      )
    })
    expect(await s.world.run(call)).toMatchObject({ error: { code: 'CONFIG_INVALID' } })
    expect(ran).toBe(false)
  })

  test('docs/guides/effects.md: one that has met the limit is finished by operations for the rest', async () => {
    const s = await stage(backend)
    const own = options(s.actor())
    const paid: number[] = []
    const payOut = (steps: number) =>
      withIdempotency(own, async ({ checkpoint, downstreamKey }) => {
        for (let seller = 0; seller < 34; seller++) {
          const [name, pay] = [`pay-${seller}`, () => paid.push(seller)]
          await (seller < steps ? checkpoint(name, pay) : withIdempotency({ ...own, key: downstreamKey(name) }, pay))
        }
      })
    await expect(s.world.run(payOut(34))).rejects.toThrow('make operations of the rest')
    await s.world.run(payOut(32))
    expect(paid).toEqual([...Array(34).keys()])
  })

  test.each([
    { retainMs: 2 * DAY_MS, paid: ['a', 'a', 'b'] },
    { retainMs: 4 * DAY_MS, paid: ['a', 'b'] },
  ])('I46 docs/guides/effects.md: no attempt renews an item’s retainMs of $retainMs, so three days pay $paid', async (given) => {
    const s = await stage(backend)
    const own = { ...options(s.actor()), retainMs: given.retainMs }
    const paid: string[] = []
    const payOut = (items: readonly string[]) =>
      withIdempotency(own, async ({ downstreamKey }) => {
        for (const id of items) await withIdempotency({ ...own, key: downstreamKey(id) }, () => paid.push(id))
        if (!items.includes('b')) throw new Error('the bank of b is closed')
      })
    for (const _ of [1, 2, 3]) {
      await expect(s.world.run(payOut(['a']))).rejects.toThrow('closed')
      await s.world.advance(0.9 * DAY_MS)
    }
    await s.world.run(payOut(['a', 'b']))
    expect(paid).toEqual(given.paid)
  })

  test.each([
    { by: 'its id', transfers: 1 },
    { by: 'a downstream key of the job', transfers: 2 },
  ])('docs/guides/locks.md: an open invoice that is keyed by $by gets $transfers in two nights', async ({ by, transfers }) => {
    const s = await stage(backend)
    const own = options(s.actor())
    const provider = new Set<string>()
    const pay = (key: string) =>
      withIdempotency({ ...own, operation: 'pay', key, retainMs: 9 * DAY_MS }, ({ downstreamKey }) => {
        provider.add(downstreamKey('transfer'))
        throw new Error('its answer is lost')
      })
    for (const night of ['01-16', '01-17']) {
      const job = withIdempotency({ ...own, key: night }, (run) => pay(by === 'its id' ? 'i7' : run.downstreamKey('i7')))
      await expect(s.world.run(job)).rejects.toThrow('is lost')
      await s.world.advance(DAY_MS)
    }
    expect(provider.size).toBe(transfers)
  })

  test.each(['', 'x'.repeat(129), undefined, 'cut 🎁'.slice(0, 5)])(
    'the name %j is CONFIG_INVALID, and nothing runs',
    async (name) => {
      const s = await stage(backend)
      let ran = false
      const call = withIdempotency(options(s.actor()), (operation) =>
        outcome(
          operation.checkpoint(name as string, () => {
            ran = true
          }),
        ),
      )
      expect(await s.world.run(call)).toMatchObject({ error: { code: 'CONFIG_INVALID' } })
      expect(ran).toBe(false)
    },
  )

  test('a checkpoint of another codec is not run again: RECORD_UNREADABLE', async () => {
    const s = await stage(backend)
    const secret: Codec = {
      id: 'secret',
      encode: (v) => Buffer.from(JSON.stringify(v)),
      decode: (b) => JSON.parse(Buffer.from(b).toString()),
    }
    const first = withIdempotency({ ...options(s.actor()), codec: secret }, async (operation) => {
      await operation.checkpoint('step', () => 1)
      throw new Error('the next step broke')
    })
    await s.world.run(outcome(first))
    let ran = false
    const next = withIdempotency(options(s.actor()), (operation) =>
      operation.checkpoint('step', () => {
        ran = true
      }),
    )
    const error = { code: 'RECORD_UNREADABLE', message: expect.stringContaining('The step "step" has run') }
    expect(await s.world.run(outcome(next))).toMatchObject({ error })
    expect(ran).toBe(false)
  })

  test('an unprotected run has none, and runs the step', async () => {
    const s = await stage(backend)
    const a = s.actor()
    const call = withIdempotency({ ...options(a), key: undefined, onMissingKey: 'run-unprotected' }, (operation) =>
      operation.checkpoint('step', () => 'ran'),
    )
    expect(await s.world.run(call)).toBe('ran')
    expect(a.wire.sent).toEqual([])
  })

  test('a completed operation leaves no checkpoint behind', async () => {
    const s = await stage(backend)
    await s.world.run(withIdempotency(options(s.actor()), (operation) => operation.checkpoint('step', () => 1)))
    expect((await s.record('ship', 'o1'))?.checkpoints).toEqual({})
  })
})
