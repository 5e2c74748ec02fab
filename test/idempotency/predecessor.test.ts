import middy from '@middy/core'
import { AlonceError, type AlonceEvent, type LegacyOutcome, type LegacyRecords, makeIdempotent } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { httpIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { aloncePlugin, idempotent } from 'alonce/middy'
import { powertoolsReader } from 'alonce/powertools-reader'
import type { SQSEvent } from 'aws-lambda'
import { describe, expect, test, vi } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import type { Store } from '../../lib/stores/store.ts'
import { openDynamoDB } from '../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../support/dynamodb-table.ts'
import { World } from '../support/world.ts'

interface Order {
  readonly id: string
}

interface Scene {
  readonly pay: (id: string) => Promise<string>
  readonly runs: string[]
  readonly events: AlonceEvent[]
}

function scene(
  find: LegacyRecords<[id: string]>['find'],
  options: { store?: Store; leaseMs?: number; onStoreUnavailable?: 'reject' | 'run-unprotected'; waitMs?: number } = {},
): Scene {
  const runs: string[] = []
  const events: AlonceEvent[] = []
  const pay = makeIdempotent(
    async (id: string) => {
      runs.push(id)
      return `new ${id}`
    },
    {
      store: memoryStore({ runtime: new World().client() }),
      operation: 'pay',
      key: (id) => id,
      predecessor: { find },
      onEvent: (event) => events.push(event),
      ...options,
    },
  )
  return { pay, runs, events }
}

const knowing = (earlier: LegacyOutcome | undefined) => async (): Promise<LegacyOutcome | undefined> => earlier
const away = new AlonceError('STORE_UNAVAILABLE', 'The old table is away.')

test('what the predecessor has completed is replayed, and no record of ours begun', async () => {
  const { pay, runs, events } = scene(knowing({ status: 'completed', value: 'old' }))
  expect(await pay('p1')).toBe('old')
  expect(runs).toEqual([])
  expect(events).toMatchObject([{ event: 'replayed', reason: 'predecessor', operation: 'pay' }])
})

test('a completed `undefined` is replayed too', async () => {
  const { pay, runs } = scene(knowing({ status: 'completed', value: undefined }))
  expect(await pay('p1')).toBeUndefined()
  expect(runs).toEqual([])
})

test.each([
  { leftMs: 60_000, retryAfterMs: 5000 },
  { leftMs: 1234.5, retryAfterMs: 1235 },
  { leftMs: 0, retryAfterMs: 100 },
])(
  'an old attempt with $leftMs ms left is in progress, and not waited for: try again in $retryAfterMs ms',
  async ({ leftMs, retryAfterMs }) => {
    const { pay, runs, events } = scene(knowing({ status: 'in-progress', leftMs }), { waitMs: 60_000 })
    await expect(pay('p1')).rejects.toMatchObject({ code: 'IN_PROGRESS', retryAfterMs })
    expect(runs).toEqual([])
    expect(events).toMatchObject([{ event: 'rejected', reason: 'predecessor', code: 'IN_PROGRESS' }])
  },
)

test('another payload under the old key is a mismatch', async () => {
  const { pay, events } = scene(knowing({ status: 'mismatch' }))
  await expect(pay('p1')).rejects.toMatchObject({ code: 'FINGERPRINT_MISMATCH' })
  expect(events).toMatchObject([{ event: 'mismatch', reason: 'predecessor' }])
})

test('what it does not know begins, runs and is replayed by our own record', async () => {
  const find = vi.fn(async (_args: readonly string[]): Promise<LegacyOutcome | undefined> => undefined)
  const { pay, runs } = scene(find)
  expect([await pay('p1'), await pay('p1')]).toEqual(['new p1', 'new p1'])
  expect(runs).toEqual(['p1'])
  expect(find.mock.calls.map(([args]) => args)).toEqual([['p1'], ['p1']])
})

test('a predecessor that is away rejects: it may know that the operation has run', async () => {
  const { pay, runs, events } = scene(() => Promise.reject(away))
  await expect(pay('p1')).rejects.toBe(away)
  expect(runs).toEqual([])
  expect(events).toMatchObject([{ event: 'rejected', reason: 'predecessor', code: 'STORE_UNAVAILABLE' }])
})

test('or, for who prefers availability, leaves the call to our own record, and an event tells', async () => {
  const { pay, runs, events } = scene(() => Promise.reject(away), { onStoreUnavailable: 'run-unprotected' })
  expect([await pay('p1'), await pay('p1')]).toEqual(['new p1', 'new p1'])
  expect(runs).toEqual(['p1'])
  expect(events[0]).toMatchObject({ event: 'run-unprotected', reason: 'predecessor', code: 'STORE_UNAVAILABLE' })
})

test.skipIf(dynamodbMissing)(
  'our own record has its whole lease, however long the predecessor hangs: five calls run once',
  async () => {
    const world = new World()
    const client = world.client()
    const { store } = await (await openDynamoDB(world)).connectAtWork(client)
    const find = async (): Promise<never> => {
      await sleep(client.timer, 3100)
      throw away
    }
    const { pay, runs } = scene(find, { store, leaseMs: 3000, onStoreUnavailable: 'run-unprotected' })
    await world.run(Promise.allSettled([1, 2, 3, 4, 5].map(() => pay('p1'))))
    expect(runs).toEqual(['p1'])
  },
)

test('only an outage is excused: a refused permission rejects whatever the user prefers', async () => {
  const denied = new AlonceError('STORE_DENIED', 'No.')
  const { pay } = scene(() => Promise.reject(denied), { onStoreUnavailable: 'run-unprotected' })
  await expect(pay('p1')).rejects.toBe(denied)
})

test('its own error does not pass for the payment’s, and is no outage', async () => {
  using _ = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const cause = new Error('connect ECONNREFUSED')
  const { pay, runs, events } = scene(() => Promise.reject(cause), { onStoreUnavailable: 'run-unprotected' })
  await expect(pay('p1')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', cause })
  expect(runs).toEqual([])
  expect(events).toMatchObject([{ event: 'rejected', reason: 'predecessor', code: 'STORE_UNAVAILABLE' }])
})

test('what a reader makes of a bad payload comes out as it is: no retry would help', async () => {
  const predecessor = powertoolsReader({ tableName: 'old', keyPrefix: 'pay', payload: (body: string) => JSON.parse(body) })
  const pay = makeIdempotent((_body: string) => 'paid', { store: memoryStore(), operation: 'pay', key: () => 'p1', predecessor })
  await expect(pay('{')).rejects.toThrow(SyntaxError)
})

test('something else than a reader is refused at once', () => {
  const store = memoryStore()
  const predecessor = {} as LegacyRecords<[string]>
  expect(() => makeIdempotent(async (id: string) => id, { store, operation: 'pay', key: (id) => id, predecessor })).toThrow(
    expect.objectContaining({ code: 'CONFIG_INVALID', option: 'predecessor' }),
  )
})

describe('through other entrances', () => {
  const predecessor = {
    find: async ([{ id }]: readonly [Order]) =>
      id === 'old' ? ({ status: 'completed', value: 'old result' } as const) : undefined,
  }
  const setUp = () => {
    const runs: string[] = []
    const run = async ({ id }: Order): Promise<string> => {
      runs.push(id)
      return 'new result'
    }
    return {
      runs,
      run,
      options: { store: memoryStore(), operation: 'order', key: ({ id }: Order) => id, predecessor, onEvent: () => undefined },
    }
  }
  const context = { getRemainingTimeInMillis: () => 60_000 } as never

  test('middy', async () => {
    const { runs, run, options } = setUp()
    const handler = middy(aloncePlugin()).use(idempotent<Order>(options)).handler(run)
    expect([await handler({ id: 'old' }, context), await handler({ id: 'fresh' }, context)]).toEqual(['old result', 'new result'])
    expect(runs).toEqual(['fresh'])
  })

  test('a batch', async () => {
    const { runs, run, options } = setUp()
    const { key: _key, predecessor: _predecessor, ...rest } = options
    const order = ({ body }: { readonly body: string }): Order => ({ id: body })
    const handler = idempotentBatch((record) => run(order(record)), {
      ...rest,
      key: (record) => record.body,
      predecessor: { find: ([record]) => predecessor.find([order(record)]) },
    })
    const Records = ['old', 'fresh'].map((body) => ({
      messageId: body,
      body,
      attributes: {},
      eventSourceARN: 'arn:aws:sqs:x:1:q',
    }))
    expect(await handler({ Records } as unknown as SQSEvent, context)).toEqual({ batchItemFailures: [] })
    expect(runs).toEqual(['fresh'])
  })

  test('HTTP refuses it: it stores responses in a form of its own', () => {
    const { options } = setUp()
    const { key: _key, ...rest } = options
    expect(() => httpIdempotency(async () => ({ statusCode: 200 }), rest as never)).toThrow(
      expect.objectContaining({ code: 'CONFIG_INVALID', option: 'predecessor' }),
    )
  })
})

test('one predecessor for two operations gets a warning: a refund would replay the old charge', () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const common = { store: memoryStore(), key: () => 1, predecessor: { find: async () => undefined } }
  const warnings = ['charge', 'charge', 'refund', 'refund', 'charge'].map((operation) => {
    makeIdempotent(() => 1, { ...common, operation })
    return warned.mock.calls.length
  })
  expect(warnings).toEqual([0, 0, 1, 1, 1])
})

test('a list of predecessors is refused, though it has a find', () => {
  const options = { store: memoryStore(), operation: 'charge', key: () => 1, predecessor: [] as never }
  expect(() => makeIdempotent(() => 1, options)).toThrow(expect.objectContaining({ option: 'predecessor' }))
})
