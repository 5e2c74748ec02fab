import { acquireLock, type Store, tryAcquireLock, withIdempotency } from 'alonce'
import { describe, expect, test } from 'vitest'
import type { Command } from '../../lib/records/command.ts'
import type { AlonceRecord, Fence, RecordKey } from '../../lib/records/record.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { type Fault, faultyStore, type Wire } from '../../lib/testing/faulty-store.ts'
import { type Exchange, recordingStore } from '../support/recording-store.ts'
import { World } from '../support/world.ts'
import type { Wish } from './lock-caller.ts'
import { locks } from './lock-model.ts'
import type { Request } from './operation-caller.ts'
import { operations } from './operation-model.ts'
import { firstUnknown } from './path.ts'
import type { Subject } from './subject.ts'

/**
 * The callers of the models are written by hand. Here the library's own callers send what they send, through faults of all kinds, and
 * every sequence of commands has to be a path of the model: else the walk would prove something about other callers than ours.
 */
interface Client {
  readonly store: Store
  readonly wire: Wire
  freeze(): void
}
interface Play {
  readonly world: World
  readonly exchanges: Exchange[]
  client(): Client
}

function play(): Play {
  const world = new World()
  const source = memoryStore({ runtime: world.client() })
  const exchanges: Exchange[] = []
  const client = (): Client => {
    const runtime = world.client()
    const faulty = faultyStore(source, { runtime })
    const store = recordingStore(faulty, source, exchanges)
    return { store, wire: faulty.wire, freeze: () => runtime.freeze() }
  }
  return { world, exchanges, client }
}

/** The sequences of commands that no caller of the model would send, as far as the first such command. */
function strange<R extends AlonceRecord, W>(
  subject: Subject<R, W>,
  wishOf: (first: Command) => W,
  exchanges: readonly Exchange[],
): readonly string[] {
  const byOwner = Map.groupBy(exchanges, ({ command }) => command.owner)
  return [...byOwner.values()].flatMap((sequence) => {
    const [first] = sequence as [Exchange, ...Exchange[]]
    const unknown = firstUnknown(subject, wishOf(first.command), sequence)
    const told = sequence.map(({ command, reply }) => `${JSON.stringify(command)} ${reply?.outcome}`)
    return unknown ? [`${unknown.type} in ${told.join(', ')}`] : []
  })
}

const lockWish = (first: Command): Wish =>
  first.type === 'lock.acquire' ? { fair: first.queueMs !== undefined, ...(first.share && { share: first.share }) } : {}

const request = (first: Command): Request =>
  first.type === 'once.begin'
    ? {
        ...(first.fingerprint !== undefined && { payload: first.fingerprint }),
        ...(first.hold && { hold: true }),
        ...(first.reconcile && { reconcile: true }),
        saves: true,
      }
    : {}

const faults: readonly (Fault | undefined)[] = [undefined, 'drop-request', 'drop-answer', 'throttle']
/** Faults may fail them, and a frozen process never ends: what counts is what they have sent. */
const start = (promises: readonly Promise<unknown>[]): void => void Promise.allSettled(promises)

describe('what a lock’s callers send is a path of the model', () => {
  const kinds = { exclusive: {}, fair: { fair: true }, shared: { mode: 'shared' }, permits: { limit: 2 } } as const
  const types = ['lock.acquire', 'lock.renew', 'lock.release', 'read'] as const
  const cases = Object.keys(kinds).flatMap((kind) => types.map((type) => [kind as keyof typeof kinds, type] as const))

  test.each(cases)('%s, faults at %s', async (kind, type) => {
    for (const fault of faults)
      for (const times of [1, 3, 20]) {
        const { world, exchanges, client } = play()
        const work = async ({ store }: Client, options: object, holdMs: number): Promise<void> => {
          const lock = await acquireLock({ store, key: 'k', leaseMs: 9000, waitMs: 60_000, ...kinds[kind], ...options })
          await new Promise<void>((done) => void store.runtime.timer.after(holdMs, done))
          await lock.release()
        }
        const [a, b, c, d] = [client(), client(), client(), client()]
        if (fault) for (const one of [a, b, c]) one.wire.inject(fault, type, times)
        start([work(a, {}, 20_000), work(b, {}, 3000), work(c, { waitMs: 5000 }, 1000)])
        await world.advance(1000)
        // A writer among readers; one that does not wait; and one that dies.
        const tries = tryAcquireLock({ store: d.store, key: 'k', ...kinds[kind] }).then((lock) => lock?.release())
        start([work(d, kind === 'shared' ? { mode: undefined } : {}, 1000), tries])
        await world.advance(500)
        b.freeze()
        await world.advance(200_000)
        expect(strange(locks(), lockWish, exchanges)).toEqual([])
        expect(exchanges.length).toBeGreaterThan(3)
      }
  })
})

describe('what an operation’s callers send is a path of the model', () => {
  const reconcile = (): 'retry' => 'retry'
  const kinds = {
    retry: {},
    hold: { onCrash: 'hold', onError: 'retry' },
    reconcile: { onCrash: { reconcile }, onError: 'retry' },
    'reconcile after a failure too': { onCrash: { reconcile } },
  } as const
  const types = ['once.begin', 'once.extend', 'once.checkpoint', 'once.complete', 'once.abandon', 'read'] as const
  const cases = Object.keys(kinds).flatMap((kind) => types.map((type) => [kind as keyof typeof kinds, type] as const))

  test.each(cases)('%s, faults at %s', async (kind, type) => {
    for (const fault of faults)
      for (const times of [1, 3, 20]) {
        const { world, exchanges, client } = play()
        const work = ({ store }: Client, workMs: number, fails = false): Promise<unknown> =>
          withIdempotency(
            { store, operation: 'o', key: 'k', leaseMs: 9000, waitMs: 60_000, ...kinds[kind] },
            async (operation) => {
              await operation.checkpoint('paid', () => 1)
              await new Promise<void>((done) => void store.runtime.timer.after(workMs, done))
              if (fails) throw new Error('declined')
              return 1
            },
          )
        const [a, b, c, d] = [client(), client(), client(), client()]
        if (fault) for (const one of [a, b, c]) one.wire.inject(fault, type, times)
        start([work(a, 20_000, true), work(b, 3000), work(c, 1000)])
        await world.advance(22_000)
        b.freeze()
        await world.advance(60_000)
        start([work(d, 1000)])
        await world.advance(200_000)
        expect(strange(operations(), request, exchanges)).toEqual([])
        expect(exchanges.length).toBeGreaterThan(3)
      }
  })
})

describe('what a careless caller sends is no path of the model', () => {
  const key = 'lock/k' as RecordKey
  const acquire = { type: 'lock.acquire', key, owner: 'a', leaseMs: 9000 } as const

  test('a release that does not say that the acquire may still be on its way', () => {
    const release = { type: 'lock.release', key, owner: 'a' } as const
    const sent = (pending: boolean): Exchange[] => [
      { command: acquire, record: undefined },
      { command: { ...release, pending }, record: undefined },
    ]
    expect(firstUnknown(locks(), {}, sent(false))).toMatchObject(release)
    expect(firstUnknown(locks(), {}, sent(true))).toBeUndefined()
  })

  test('an acquire under the name of an owner that has released', () => {
    const granted = { outcome: 'acquired', fence: 1 as Fence, expiresAtMs: Number.MAX_SAFE_INTEGER, tookOver: false } as const
    const exchanges: Exchange[] = [
      { command: acquire, record: undefined, reply: granted },
      { command: { type: 'lock.release', key, owner: 'a' }, record: undefined, reply: { outcome: 'released' } },
      { command: acquire, record: undefined, reply: granted },
    ]
    expect(firstUnknown(locks(), {}, exchanges)).toBe(acquire)
  })
})
