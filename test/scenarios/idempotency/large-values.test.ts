import { randomBytes } from 'node:crypto'
import { type Operation, withIdempotency } from 'alonce'
import { describe, expect, test } from 'vitest'
import { sleep } from '../../../lib/runtime.ts'
import { TransactionRefusedError } from '../../../lib/stores/transaction.ts'
import type { RequestType } from '../../../lib/testing/faulty-store.ts'
import { dynamodb } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { type Actor, GRACE, LEASE, outcome, stage } from './stage.ts'

const options = (actor: Actor) => ({ store: actor.store, operation: 'charge', key: 'p1', onEvent: actor.onEvent }) as const
/** Of 1.5 KB that do not compress: kept beside the head. */
const receipt = (): string => randomBytes(750).toString('hex')

describe.skipIf(dynamodbMissing)('values that are kept beside the head, while only the reads of the table are throttled', () => {
  test.each(['throttle', 'drop-request'] as const)(
    'I33 a call that was told "completed" does not run unprotected, though the result can’t be read (%s)',
    async (fault) => {
      const s = await stage(dynamodb)
      const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
      let charges = 0
      const charge = async () => {
        charges++
        return receipt()
      }
      await s.world.run(withIdempotency(options(a), charge))
      expect(charges).toBe(1)
      b.wire.inject(fault, 'read', 100)
      const again = await s.world.run(outcome(withIdempotency({ ...options(b), onStoreUnavailable: 'run-unprotected' }, charge)))
      expect(charges).toBe(1)
      expect(again).toMatchObject({ error: { code: 'STORE_UNAVAILABLE' } })
    },
  )

  test('I33 a checkpointed charge is not made again because its checkpoint can’t be read', async () => {
    const s = await stage(dynamodb)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    let charges = 0
    const order = async (operation: { checkpoint<T>(name: string, fn: () => T): Promise<Awaited<T>> }, fails: boolean) => {
      await operation.checkpoint('charge', async () => {
        charges++
        return receipt()
      })
      if (fails) throw new Error('no courier')
      return 'sent'
    }
    await s.world.run(outcome(withIdempotency(options(a), (operation) => order(operation, true))))
    expect(charges).toBe(1)
    b.wire.inject('throttle', 'read', 100)
    await s.world.run(
      outcome(withIdempotency({ ...options(b), onStoreUnavailable: 'run-unprotected' }, (operation) => order(operation, false))),
    )
    expect(charges).toBe(1)
  })

  test('I33 an attempt whose checkpoints can’t be read is given back, and does not hold the operation', async () => {
    const s = await stage(dynamodb)
    const [a, b, c] = [await s.actorAtWork(), await s.actorAtWork(), await s.actorAtWork()]
    const run = (actor: Actor, fails: boolean) =>
      outcome(
        withIdempotency({ ...options(actor), onCrash: 'hold', onError: 'retry' }, async (operation) => {
          await operation.checkpoint('charge', receipt)
          if (fails) throw new Error('no courier')
          return 'sent'
        }),
      )
    expect(await s.world.run(run(a, true))).toMatchObject({ error: { message: 'no courier' } })
    b.wire.inject('throttle', 'read', 100)
    expect(await s.world.run(run(b, false))).toMatchObject({ error: { code: 'STORE_UNAVAILABLE' } })
    // Nothing has run in B's name. Hours later the operation must be free.
    await s.world.advance(3 * 3_600_000)
    expect(await s.world.run(run(c, false))).toEqual({ value: 'sent' })
  })
})

/** The next requests of this type take so long each. */
function slowDown({ wire, client }: Actor, type: RequestType, { ms, times }: { ms: number; times: number }): void {
  let left = times
  const through = wire.through.bind(wire)
  wire.through = (sent, send) =>
    through(sent, async () => {
      if (sent === type && left-- > 0) await sleep(client.timer, ms)
      return send()
    })
}

describe.skipIf(dynamodbMissing)('a large result on a slow line', () => {
  test.each([
    { how: 'by itself', type: 'once.complete', end: (_: Operation, result: string) => result },
    { how: 'in a transaction', type: 'transact', end: (operation: Operation, result: string) => operation.transact([], result) },
  ] as const)('I3 nobody takes the operation over while its process stores a large result, $how', async ({ type, end }) => {
    const s = await stage(dynamodb)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    // Twelve parts, of which four go out together, on the slowest line that is provided for.
    const result = randomBytes(4_500_000).toString('base64')
    slowDown(a, type, { ms: 4000, times: 12 })
    const first = withIdempotency({ ...options(a), leaseMs: LEASE }, (operation) => end(operation, result))
    await expect.poll(() => a.wire.sent).toContain(type) // compressed in real time
    await s.world.advance(LEASE + GRACE + 1000)
    const second = outcome(withIdempotency(options(b), () => 'another run'))
    expect(await s.world.run(second)).toMatchObject({ error: { code: 'IN_PROGRESS' } })
    expect((await s.world.run(first)) === result).toBe(true)
  })

  test('I26 a result of two parts is replayed', async () => {
    const s = await stage(dynamodb)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    const result = randomBytes(600_000).toString('base64')
    await s.world.run(withIdempotency(options(a), () => result))
    slowDown(b, 'read', { ms: 2000, times: 100 })
    expect((await s.world.run(withIdempotency(options(b), () => 'another run'))) === result).toBe(true)
  })
})

describe.skipIf(dynamodbMissing)('two results of one attempt', () => {
  test('I34 after a refused transaction with a larger result, the result that was returned is replayed', async () => {
    const s = await stage(dynamodb)
    const [a, b] = [await s.actorAtWork(), await s.actorAtWork()]
    const small = receipt()
    const first = await s.world.run(
      outcome(
        withIdempotency(options(a), async (operation) => {
          try {
            const mustExist = s.shared.counters?.mustExist('none')
            if (!mustExist) throw new Error('no counters')
            return await operation.transact([mustExist], randomBytes(400 * 1024).toString('hex'))
          } catch (error) {
            if (!(error instanceof TransactionRefusedError)) throw error
            return small
          }
        }),
      ),
    )
    expect(first).toEqual({ value: small })
    expect(await s.world.run(outcome(withIdempotency(options(b), async () => 'again')))).toEqual({ value: small })
  })
})
