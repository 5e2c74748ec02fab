import { withIdempotency, withLock } from 'alonce'
import { describe, expect, test } from 'vitest'
import { sleep } from '../../../lib/runtime.ts'
import { dynamodb } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { outcome, stage } from '../idempotency/stage.ts'

const INVOCATION_MS = 10_000

describe.skipIf(dynamodbMissing)('the time that the guide for Lambda leaves after the work', () => {
  test.each([
    [2000, false, 'completed'],
    [900, false, 'in-progress'],
    [3000, true, 'completed'],
    [2000, true, 'in-progress'],
  ])('I11 with %d ms (a lock within: %s) and requests that get no answer, the record is %s', async (leftMs, isLocked, status) => {
    const s = await stage(dynamodb)
    const { store, client, wire, onEvent } = await s.actorAtWork()
    const context = s.lambda(INVOCATION_MS)
    const work = async (): Promise<void> => {
      await sleep(client.timer, INVOCATION_MS - leftMs)
      // As on idle connections that have died.
      wire.hold('lock.release')
      wire.hold('once.complete')
    }
    const locked = () => withLock({ store, key: 'account', context, onEvent }, work)
    const answered = outcome(withIdempotency({ store, operation: 'pay', key: 1, context, onEvent }, isLocked ? locked : work))
    void answered.then(() => client.freeze())
    await s.world.advance(INVOCATION_MS)
    client.freeze()
    expect(await s.record('pay', 1)).toMatchObject({ status })
  })
})
