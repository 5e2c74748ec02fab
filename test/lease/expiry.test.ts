import { type Store, withIdempotency, withLock } from 'alonce'
import { rowStore } from 'alonce/rows'
import { describe, expect, test, vi } from 'vitest'
import type { LambdaContext } from '../../lib/lease/invocation.ts'
import { lockKey } from '../../lib/records/key.ts'
import { unanswered } from '../../lib/stores/rows/rows.ts'
import { openDynamoDB } from '../support/dynamodb-backend.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

interface Options {
  readonly store: Store
  readonly leaseMs?: number
  readonly timeoutMs?: number
  readonly context?: LambdaContext
}
type Hold = (options: Options, work: (handle: { readonly signal: AbortSignal }) => unknown) => Promise<unknown>

const onEvent = () => undefined
const lock: Hold = (options, work) => withLock({ ...options, key: 'k', waitMs: 0, onEvent }, work)
const operation: Hold = (options, work) => withIdempotency({ ...options, operation: 'pay', key: 'k', onEvent }, work)

describe.each([
  { what: 'a lock', hold: lock, grant: 'lock.acquire', renewal: 'lock.renew', refusal: 'LOCK_HELD' },
  { what: 'an operation', hold: operation, grant: 'once.begin', renewal: 'once.extend', refusal: 'IN_PROGRESS' },
] as const)('$what', ({ hold, grant, renewal, refusal }) => {
  const begin = (options: Options) =>
    new Promise<AbortSignal>((handOn, fail) => {
      hold(options, (handle) => new Promise(() => handOn(handle.signal))).catch(fail)
    })

  /** The store's last `Date` was made at the end of its second, so its latest time is hardly ahead. The next may be by a second. */
  async function onDynamoDB() {
    const world = new World()
    world.now += 990
    const table = await openDynamoDB(world)
    const connection = await table.connectAtWork(world.client())
    const contextFor = (ms: number, endMs = world.now + ms) => ({ getRemainingTimeInMillis: () => endMs - world.now })
    return { world, table, contextFor, ...connection }
  }

  const askForAnother = (store: Store) => store.read(lockKey('another'))

  test.each([3000, 15_000, 30_000])(
    'I45 keeps its signal until 500 ms before the end of %i ms, whatever the Date',
    async (ms) => {
      const { world, store, contextFor } = await onDynamoDB()
      const signal = await begin({ store, context: contextFor(ms) })
      await world.advance(ms - 990)
      await askForAnother(store)
      await world.advance(480)
      expect(() => signal.throwIfAborted()).not.toThrow()
      await world.advance(500)
      expect(signal.reason).toMatchObject({ reason: 'deadline' })
    },
  )

  test.each([
    [10, 0],
    [910, 1],
  ])('I45 does so after a grant that took %i ms, with %i renewals', async (tookMs, renewals) => {
    const { world, store, wire, contextFor } = await onDynamoDB()
    // The grant's stamp is the first of a second.
    await world.advance((1010 - tookMs) % 1000)
    const held = wire.hold(grant)
    const begun = begin({ store, context: contextFor(15_000) })
    await held.arrived
    await world.advance(tookMs)
    held.letGo()
    const signal = await begun
    await world.advance(14_490 - tookMs)
    expect(signal.reason).toBeUndefined()
    expect(wire.sent.filter((type) => type === renewal)).toHaveLength(renewals)
  })

  test.each(['its grant', 'another request'])('L1 outlasts a host that is 950 ms ahead, and answers %s', async (which) => {
    const { world, table, store, server } = await onDynamoDB()
    await world.advance(60)
    if (which === 'its grant') server.dateOffsetMs = 950
    const signal = await begin({ store, leaseMs: 3000 })
    server.dateOffsetMs = 950
    if (which !== 'its grant') await askForAnother(store)
    await world.advance(10_000)
    expect(signal.reason).toBeUndefined()
    await expect(hold({ store: table.connect(world.client()).store }, () => 'taken over')).rejects.toMatchObject({
      code: refusal,
    })
  })

  test.each([
    [3000, 0],
    [5000, 950],
  ])('L1 outlasts a lost renewal in %i ms, whatever the Date, with a host that is %i ms ahead', async (leaseMs, aheadMs) => {
    const { world, store, server, wire } = await onDynamoDB()
    await world.advance(aheadMs ? 60 : 10)
    server.dateOffsetMs = aheadMs
    const signal = await begin({ store, leaseMs })
    wire.hold(renewal)
    await world.advance(10_000)
    expect(signal.reason).toBeUndefined()
  })

  test('I45 keeps its signal in the longest invocation, though its one lease is counted with drift', async () => {
    const { world, store, contextFor } = await onDynamoDB()
    await world.advance(10)
    const signal = await begin({ store, leaseMs: 3_600_000, context: contextFor(900_000) })
    await world.advance(899_490)
    expect(signal.reason).toBeUndefined()
  })

  test('L1 outlasts the slow answer to another request', async () => {
    const { world, store, wire } = await onDynamoDB()
    await world.advance(20)
    const signal = await begin({ store, leaseMs: 3000 })
    const held = wire.hold('read')
    const asked = askForAnother(store)
    await held.arrived
    await world.advance(990)
    held.letGo()
    await asked
    await world.advance(10_000)
    expect(signal.reason).toBeUndefined()
  })

  test('L1 keeps its whole margin if a suspension during the grant lets the lease end before timeoutMs', async () => {
    const world = new World()
    const machine = world.client()
    const rows = new MemoryRows(() => world.now)
    const endMs = world.now + 60_000
    const swap = rows.swap.bind(rows)
    vi.spyOn(rows, 'swap')
      .mockImplementationOnce((...given) => swap(...given).finally(() => machine.suspend(15_000)))
      .mockRejectedValue(unanswered('rows', undefined, false))
    const signal = await begin({ store: rowStore(rows, { runtime: machine }), timeoutMs: 50_000 })
    await world.advance(endMs - 500 - world.now)
    expect(signal.reason).toMatchObject({ code: 'LEASE_EXPIRED' })
  })

  test('L1 believes its own count by two seconds at most: a stop that it has missed may hide in a wide interval', async () => {
    const world = new World()
    const rows = new MemoryRows(() => world.now)
    const store = rowStore(rows, { runtime: world.client() })
    const signal = await begin({ store })
    const signalAfter = async (aheadMs: number) => {
      vi.spyOn(rows, 'load').mockResolvedValueOnce({ row: undefined, now: { earliest: world.now, latest: world.now + aheadMs } })
      await askForAnother(store)
      return () => signal.throwIfAborted()
    }
    expect(await signalAfter(60_900)).not.toThrow()
    expect(await signalAfter(61_100)).toThrow(expect.objectContaining({ code: 'LEASE_EXPIRED' }))
  })

  describe('goes by the store as soon as its own count is in doubt:', () => {
    async function onRows(leaseMs: number) {
      const world = new World()
      const machine = world.client()
      const ahead = { ms: 0 }
      const store = rowStore(new MemoryRows(() => world.now + ahead.ms), { runtime: machine })
      return { machine, ahead, store, signal: await begin({ store, leaseMs }) }
    }

    test.each([60_000, 3000])('L1 both of its clocks have stood still for a lease of %i ms', async (leaseMs) => {
      const { ahead, store, signal } = await onRows(leaseMs)
      ahead.ms = leaseMs + 100
      await askForAnother(store)
      expect(() => signal.throwIfAborted()).toThrow(expect.objectContaining({ code: 'LEASE_EXPIRED' }))
    })

    test.each([
      [3_600_000, 60_000],
      [61_000, 60_000],
      // Its margin is less than the two seconds for which a sound count is believed.
      [3100, 3000],
    ])(
      'L1 its wall clock was set back by %i ms before the last answer, and then it was suspended for a lease of %i ms',
      async (ms, leaseMs) => {
        const { machine, store, signal } = await onRows(leaseMs)
        machine.wallOffsetMs = -ms
        await askForAnother(store)
        await machine.suspend(leaseMs + 100)
        expect(() => signal.throwIfAborted()).toThrow(expect.objectContaining({ code: 'LEASE_EXPIRED' }))
      },
    )
  })
})
