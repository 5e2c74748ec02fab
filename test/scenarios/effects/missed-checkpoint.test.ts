import { randomBytes } from 'node:crypto'
import { AlonceError, type AlonceEvent, type CrashedAttempt, currentOperation, type Reconcile, withIdempotency } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { describe, expect, test } from 'vitest'
import { onceKey } from '../../../lib/idempotency/key.ts'
import { sleep } from '../../../lib/runtime.ts'
import { backends } from '../../support/backends.ts'
import { World } from '../../support/world.ts'
import { type Actor, outcome, type Stage, stage } from '../idempotency/stage.ts'
import { overriding } from '../locks/distant.ts'

const never = new Promise<never>(() => undefined)

// In real time: so large a value is compressed in another thread.
test('I11 the next turn of a loop gets a value anew that is too large to be stored', async () => {
  const options = { store: memoryStore(), operation: 'order', key: 1, onEvent: () => undefined }
  const listed = withIdempotency(options, async ({ checkpoint }) => {
    const due = () => checkpoint('due', () => ['first', randomBytes(300_000).toString('base64')])
    ;(await due()).shift()
    return (await due()).length
  })
  expect(await listed).toBe(2)
})

test('I11 large steps that an outage has bunched are sent again in turn, and the line recovers', async () => {
  const world = new World()
  const runtime = world.client()
  const memory = memoryStore({ runtime })
  // It carries one step in 140 ms, and is shared by all that are under way. A request is given up after 1.36 s, as on DynamoDB.
  let [underWay, isDead] = [0, false]
  const store = overriding(memory, {
    async execute(command, options) {
      if (command.type !== 'once.checkpoint') return memory.execute(command, options)
      let carriedMs = 0
      underWay++
      for (let ms = 0; ms < 3000 && carriedMs < 140; ms += 20) {
        await sleep(runtime.timer, 20)
        carriedMs = ms % 1360 === 1340 || isDead ? 0 : carriedMs + 20 / underWay
      }
      underWay--
      if (carriedMs < 140) throw new AlonceError('STORE_UNAVAILABLE', 'No answer.')
      return memory.execute(command, options)
    },
  })
  const value = randomBytes(30_000).toString('base64')
  const missedAt: number[] = []
  for (let key = 0; key < 80; key++) {
    isDead = key >= 25 && key < 30
    const onEvent = ({ event }: AlonceEvent) => void (event === 'checkpoint-failed' && missedAt.push(key))
    void withIdempotency({ store, operation: 'order', key, onEvent }, async ({ checkpoint }) => {
      for (const name of 'abcd') await checkpoint(name, () => sleep(runtime.timer, 10_000).then(() => value))
    })
    await world.advance(2000)
  }
  expect(missedAt.filter((key) => key > 50)).toEqual([])
})

test('I11 an inner operation has all of its timeoutMs, though the record around it takes no step', async () => {
  const world = new World()
  const runtime = world.client()
  const memory = memoryStore({ runtime })
  const store = overriding(memory, {
    execute: (command, options) =>
      command.type === 'once.checkpoint'
        ? sleep(runtime.timer, 5000).then(() => Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'No answer.')))
        : memory.execute(command, options),
  })
  const once = { store, key: 1, onEvent: () => undefined }
  const payroll = withIdempotency({ ...once, operation: 'payroll' }, async ({ checkpoint }) => {
    await checkpoint('list', () => ['ann'])
    return withIdempotency({ ...once, operation: 'payout', timeoutMs: 12_000 }, ({ signal }) =>
      sleep(runtime.timer, 9000).then(() => (signal.aborted ? 'cut off' : 'paid')),
    )
  })
  expect(await world.run(payroll)).toBe('paid')
})

test('I11 a large step that never gets through is not sent for as long as its attempt lasts: its tries may keep renewals out', async () => {
  const world = new World()
  const runtime = world.client()
  const memory = memoryStore({ runtime })
  const sentAtMs: number[] = []
  const store = overriding(memory, {
    execute: (command, options) =>
      command.type === 'once.checkpoint' && sentAtMs.push(world.now)
        ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'No answer.'))
        : memory.execute(command, options),
  })
  void withIdempotency({ store, operation: 'order', key: 1, onEvent: () => undefined }, async ({ checkpoint }) => {
    await checkpoint('list', () => randomBytes(20_000).toString('base64'))
    await never
  })
  await world.advance(120_000)
  expect(Math.max(...sentAtMs) - Math.min(...sentAtMs)).toBeLessThanOrEqual(20_000)
  expect(sentAtMs.length).toBeGreaterThan(5)
})

test('I11 steps that end together after an outage send those that it has missed once, not once each', async () => {
  const world = new World()
  const runtime = world.client()
  const memory = memoryStore({ runtime })
  const sent: string[] = []
  let isAway = true
  const store = overriding(memory, {
    async execute(command, options) {
      if (command.type === 'once.checkpoint' && isAway) throw new AlonceError('STORE_UNAVAILABLE', 'No answer.')
      if (command.type === 'once.checkpoint') sent.push(command.name)
      await sleep(runtime.timer, 80)
      return memory.execute(command, options)
    },
  })
  const order = withIdempotency({ store, operation: 'order', key: 1, onEvent: () => undefined }, async ({ checkpoint }) => {
    await checkpoint('missed', () => sleep(runtime.timer, 1))
    await sleep(runtime.timer, 15_000)
    isAway = false
    await Promise.all([...'abcde'].map((name) => checkpoint(name, () => 1)))
  })
  await world.run(order)
  expect(sent).toEqual([...'abcde', 'missed'])
})

/** A store whose steps take `ms`, however many are under way, and fail while `isAway`. */
function farStore(ms: number, isAway = (): boolean => false) {
  const world = new World()
  const runtime = world.client()
  const memory = memoryStore({ runtime })
  const store = overriding(memory, {
    async execute(command, options) {
      if (command.type !== 'once.checkpoint') return memory.execute(command, options)
      await sleep(runtime.timer, ms)
      if (isAway()) throw new AlonceError('STORE_UNAVAILABLE', 'No answer.')
      return memory.execute(command, options)
    },
  })
  const stepsOf = async (key: number) => Object.keys(Object(await memory.read(onceKey('order', { key }))).checkpoints)
  return { world, stepsOf, options: { store, operation: 'order', onEvent: () => undefined } }
}

test('I11 large steps that end together do not wait for each other until the time is over', async () => {
  const { world, options } = farStore(180)
  const label = randomBytes(110_000).toString('base64')
  const order = withIdempotency({ ...options, key: 1, timeoutMs: 2000 }, async ({ checkpoint, signal }) => {
    await Promise.all(Array.from({ length: 15 }, (_, index) => checkpoint(`label-${index}`, () => label)))
    return signal.aborted ? 'too late' : 'shipped'
  })
  expect(await world.run(order)).toBe('shipped')
})

test('I11 while large steps take turns, those that fail later join them at once', async () => {
  let sendings = 0
  const { world, options } = farStore(450, () => ++sendings > 0)
  const label = randomBytes(9000).toString('base64')
  for (let key = 0; key < 30; key++) {
    if (key === 10) await world.advance(11_000)
    void withIdempotency({ ...options, key }, ({ checkpoint }) => checkpoint('label', () => label).then(() => never))
  }
  await world.advance(2000)
  sendings = 0
  await world.advance(4500)
  expect(sendings).toBeGreaterThan(0)
  expect(sendings).toBeLessThanOrEqual(11)
})

test('I11 the last sending of a failed attempt’s large step does not wait for a turn', async () => {
  let isAway = true
  const { world, stepsOf, options } = farStore(450, () => isAway)
  const keys = Array.from({ length: 40 }, (_, key) => key)
  const charge = randomBytes(9000).toString('base64')
  for (const key of keys)
    withIdempotency({ ...options, key }, async ({ checkpoint }) => {
      await checkpoint('charge', () => charge)
      throw new Error('The network is out')
    }).catch(String)
  await world.advance(16_500)
  isAway = false
  await world.advance(30_000)
  expect((await Promise.all(keys.map(stepsOf))).flat()).toHaveLength(40)
})

describe.each(backends)('a checkpoint that an outage has missed, on $name', (backend) => {
  test('I11 the next turn of a loop gets its value anew, without what the code has done to the first', async () => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    const quoted = withIdempotency({ store: a.store, operation: 'order', key: 1, onEvent: a.onEvent }, async ({ checkpoint }) => {
      const quote = () =>
        checkpoint('quote', () => {
          a.wire.cut('throttle')
          return { cents: 1000 }
        })
      ;(await quote()).cents += 190
      a.wire.heal()
      return (await quote()).cents
    })
    expect(await s.world.run(quoted)).toBe(1000)
    expect(a.named('checkpoint-failed')).toHaveLength(1)
  })

  /** Five steps side by side over a line that carries one of them in time. @returns how long they took */
  async function sideBySide(s: Stage, a: Actor, isAway = false) {
    let underWay = 0
    const store = overriding(a.store, {
      async execute(command, options) {
        if (command.type !== 'once.checkpoint') return a.store.execute(command, options)
        const isShared = underWay++ > 0
        await sleep(a.client.timer, 600)
        const isLate = isShared || underWay > 1 || isAway
        if (isLate) await sleep(a.client.timer, 2400)
        underWay--
        if (isLate) throw new AlonceError('STORE_UNAVAILABLE', 'No answer.')
        return a.store.execute(command, options)
      },
    })
    const order = withIdempotency({ store, operation: 'order', key: 1, onEvent: a.onEvent }, async ({ checkpoint }) => {
      const sinceMs = a.client.clock.monotonic()
      await Promise.all([...'abcde'].map((name) => checkpoint(name, () => randomBytes(110_000).toString('base64'))))
      return a.client.clock.monotonic() - sinceMs
    })
    return s.world.run(order)
  }

  test('I11 large steps that end together do not crowd each other out', async () => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    await sideBySide(s, a)
    expect([a.named('checkpointed').length, a.named('checkpoint-failed').length]).toEqual([5, 0])
  })

  test('I11 in an outage they wait for the first, not each for the one before it', async () => {
    const s = await stage(backend)
    expect(await sideBySide(s, await s.actorAtWork(), true)).toBeLessThan(30_000)
  })

  test('I11 it is stored once the store answers again: the next attempt decides alike', async () => {
    const s = await stage(backend)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    const effects = new Set<string>()
    const order = (actor: Actor, lookAtStock: () => boolean): Promise<unknown> =>
      withIdempotency({ store: actor.store, operation: 'order', key: 1, onEvent: actor.onEvent }, async ({ checkpoint }) => {
        const step = (await checkpoint('in-stock', lookAtStock)) ? 'ship' : 'refund'
        await checkpoint(step, () => void effects.add(step))
        if (actor === a) await never
      })
    void outcome(
      order(a, () => {
        a.wire.cut('throttle')
        void sleep(a.client.timer, 15_000).then(() => a.wire.heal())
        return false
      }),
    )
    await s.world.advance(30_000)
    a.client.kill()
    await s.world.advance(70_000)
    await s.world.run(order(b, () => true))
    expect([...effects]).toEqual(['refund'])
  })

  /** An order is refunded, and its process ends before the store has its decision. The next attempt finds the goods in stock. */
  async function effectsAfterLostDecision(
    onCrash: 'retry' | 'hold' | { reconcile: Reconcile<void> },
    decide = (look: () => boolean, _actor: Actor) => currentOperation().checkpoint('in-stock', look),
  ): Promise<string[]> {
    const s = await stage(backend)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    const effects: string[] = []
    const order = (actor: Actor, lookAtStock: () => boolean): Promise<unknown> =>
      withIdempotency(
        { store: actor.store, operation: 'order', key: 1, onCrash, onEvent: actor.onEvent },
        async ({ checkpoint }) => {
          const step = (await decide(lookAtStock, actor)) ? 'ship' : 'refund'
          await checkpoint(step, () => void effects.push(step))
        },
      )
    const soldOut = (): boolean => {
      a.wire.cut('throttle')
      return false
    }
    void outcome(order(a, soldOut))
    await s.world.advance(25_000)
    a.client.kill()
    await s.world.advance(70_000)
    await s.world.run(outcome(order(b, () => true)))
    return effects
  }

  test.each([
    ['retry', ['refund', 'ship']],
    ['hold', ['refund']],
  ] as const)(
    'I11 if the process ends before the store is back, only a hold keeps the decision: onCrash %s',
    async (onCrash, expected) => {
      expect(await effectsAfterLostDecision(onCrash)).toEqual(expected)
    },
  )

  test.each([
    [{ refund: null }, ['refund', 'ship']],
    [{ refund: null, 'in-stock': false }, ['refund']],
  ])('I11 a reconcile keeps a decision that was not stored only if it notes that too: %j', async (notes, expected) => {
    const reconcile = async () => {
      for (const [name, value] of Object.entries(notes)) await currentOperation().checkpoint(name, () => value)
      return 'retry' as const
    }
    expect(await effectsAfterLostDecision({ reconcile })).toEqual(expected)
  })

  test.each([
    ['none', false, ['refund', 'ship']],
    ['one', true, ['refund']],
  ])('I11 a note keeps the decision of an inner operation only if a step is around it: %s', async (_, isInStep, expected) => {
    const reconcile = async () => {
      await currentOperation().checkpoint('in-stock', () => false)
      await currentOperation().checkpoint('refund', () => null)
      return 'retry' as const
    }
    const decide = (look: () => boolean, { store, onEvent }: Actor) => {
      const inner = () => withIdempotency({ store, operation: 'stock', key: 1, onEvent }, look)
      return isInStep ? currentOperation().checkpoint('in-stock', inner) : inner()
    }
    expect(await effectsAfterLostDecision({ reconcile }, decide)).toEqual(expected)
  })

  test('I11 reconcile may find an effect among the steps, and not the decision before it', async () => {
    const s = await stage(backend)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    const store = overriding(a.store, {
      execute: (command, options) =>
        command.type === 'once.checkpoint' && command.name === 'in-stock'
          ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'Throttled.', { maybeApplied: false }))
          : a.store.execute(command, options),
    })
    const seen: object[] = []
    const reconcile = ({ checkpoints }: CrashedAttempt) => {
      seen.push(checkpoints)
      return 'hold' as const
    }
    const options = { operation: 'order', key: 1, onCrash: { reconcile }, onEvent: a.onEvent }
    void outcome(
      withIdempotency({ ...options, store }, async ({ checkpoint }) => {
        await checkpoint('in-stock', () => false)
        await checkpoint('refund', () => 'refunded')
        await never
      }),
    )
    await s.world.advance(25_000)
    a.client.kill()
    await s.world.advance(70_000)
    await s.world.run(outcome(withIdempotency({ ...options, store: b.store }, () => 'shipped')))
    expect(seen).toEqual([{ refund: 'refunded' }])
  })

  test('I11 an operation within does not send it, and may act on what is not stored, as the guide says', async () => {
    const s = await stage(backend)
    const { store, wire, client, onEvent } = await s.actorAtWork()
    const order = withIdempotency({ store, operation: 'order', key: 1, onEvent }, async ({ checkpoint }) => {
      await checkpoint('in-stock', () => wire.cut('throttle'))
      await sleep(client.timer, 12_000)
      wire.heal()
      const refund = { store, operation: 'refund', key: 1, onEvent }
      return withIdempotency(refund, async () => Object.keys(Object(await store.read(onceKey('order', { key: 1 }))).checkpoints))
    })
    expect(await s.world.run(order)).toEqual([])
  })

  test('I11 it is sent until it is stored, though the store stumbles once more', async () => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    let [isRefunded, stumbles] = [false, 1]
    const store = overriding(a.store, {
      execute: (command, options) =>
        command.type === 'once.checkpoint' && command.name === 'in-stock' && (!isRefunded || stumbles-- > 0)
          ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'Throttled.', { maybeApplied: false }))
          : a.store.execute(command, options),
    })
    const order = withIdempotency({ store, operation: 'order', key: 1, onEvent: a.onEvent }, async ({ checkpoint }) => {
      await checkpoint('in-stock', () => false)
      isRefunded = true
      await checkpoint('refund', () => 'refunded')
      return s.record('order', 1)
    })
    expect(await s.world.run(order)).toHaveProperty(['checkpoints', 'in-stock'])
  })

  test('I11 one that the store keeps refusing, as a disk that is almost full does, does not use up the time of later steps', async () => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    const store = overriding(a.store, {
      execute: (command, options) =>
        command.type === 'once.checkpoint' && command.name === 'charge'
          ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'The disk is full.', { maybeApplied: false }))
          : a.store.execute(command, options),
    })
    const steps = ['charge', 'reserve', 'ship', 'mail']
    const options = { store, operation: 'order', key: 1, timeoutMs: 25_000, onEvent: a.onEvent }
    const order = withIdempotency(options, async ({ checkpoint }) => {
      for (const step of steps) await checkpoint(step, () => step)
      return 'done'
    })
    expect(await s.world.run(order)).toBe('done')
  })

  test.each([
    ['behind one that the store keeps refusing', 'quote', 'refunded'],
    ['after a step whose value can’t be stored', undefined, 10n],
  ])('I11 it is sent again %s', async (_, refused, refund) => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    let isAway = false
    const store = overriding(a.store, {
      execute: (command, options) =>
        command.type === 'once.checkpoint' && (isAway || command.name === refused)
          ? Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'No room.', { maybeApplied: false }))
          : a.store.execute(command, options),
    })
    const order = withIdempotency({ store, operation: 'order', key: 1, onEvent: a.onEvent }, async ({ checkpoint }) => {
      await checkpoint('quote', () => 5)
      isAway = true
      await checkpoint('in-stock', () => false)
      isAway = false
      await checkpoint('refund', () => refund)
      return s.record('order', 1)
    })
    expect(await s.world.run(order)).toHaveProperty(['checkpoints', 'in-stock'])
  })

  test('I11 it is sent on while the next step runs, which may never end', async () => {
    const s = await stage(backend)
    const a = await s.actorAtWork()
    const options = { store: a.store, operation: 'order', key: 1, timeoutMs: 12_000, onEvent: a.onEvent }
    void outcome(
      withIdempotency(options, async ({ checkpoint }) => {
        await checkpoint('charge', () => a.wire.cut('throttle'))
        void sleep(a.client.timer, 1000).then(() => a.wire.heal())
        await checkpoint('ship', () => never)
      }),
    )
    await s.world.advance(11_000)
    expect(await s.world.run(s.record('order', 1))).toHaveProperty(['checkpoints', 'charge'])
  })

  test('I11 later steps do not wait for it: an outage longer than the lease costs no second charge', async () => {
    const s = await stage(backend)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    const effects: string[] = []
    const order = (actor: Actor): Promise<unknown> =>
      withIdempotency({ store: actor.store, operation: 'order', key: 1, onEvent: actor.onEvent }, async ({ checkpoint }) => {
        await checkpoint('charge', () => effects.push('charge') && a.wire.cut('throttle'))
        await checkpoint('ship', () => effects.push('ship'))
      })
    void outcome(order(a))
    await s.world.advance(90_000)
    a.wire.heal()
    await s.world.advance(60_000)
    await s.world.run(order(b))
    expect(effects).toEqual(['charge', 'ship'])
  })

  test('I59 what reconcile has noted is stored before the crashed attempt is forgotten', async () => {
    const s = await stage(backend)
    const [a, b, c] = [await s.actorAtWork(), await s.actorAtWork(), await s.actorAtWork()]
    const charges: number[] = []
    const order = (actor: Actor): Promise<unknown> => {
      const reconcile = async ({ fence }: CrashedAttempt) => {
        if (actor === b) b.wire.cut('throttle')
        if (charges.includes(fence)) await currentOperation().checkpoint('charge', () => fence)
        b.wire.heal()
        return 'retry' as const
      }
      const options = { store: actor.store, operation: 'order', key: 1, onCrash: { reconcile }, onEvent: actor.onEvent }
      return withIdempotency(options, async ({ checkpoint, fence }) => {
        await checkpoint('charge', () => (charges.push(fence) && actor === a ? never : fence))
        if (actor === b) await never
      })
    }
    for (const dying of [a, b]) {
      void outcome(order(dying))
      await s.world.advance(15_000)
      dying.client.kill()
      await s.world.advance(70_000)
    }
    await s.world.run(order(c))
    expect(charges).toHaveLength(1)
  })
})
