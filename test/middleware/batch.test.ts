import middy from '@middy/core'
import { AlonceError, currentOperation, makeIdempotent, makeLocked, type Operation, type Store, tryAcquireLock } from 'alonce'
import { idempotentBatch, idempotentDynamoDBBatch, idempotentKinesisBatch, type RecordFailure } from 'alonce/batch'
import { memoryStore } from 'alonce/memory'
import { aloncePlugin, idempotent, locked } from 'alonce/middy'
import type { DynamoDBRecord, KinesisStreamRecord } from 'aws-lambda'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { type RecordOutcome, runInOrder } from '../../lib/middleware/batch/in-order.ts'
import { message, orderOf } from '../scenarios/batch/stage.ts'
import { World } from '../support/world.ts'

const context = { getRemainingTimeInMillis: () => 60_000 }
const once = (store: Store = memoryStore()) => ({ store, operation: 'ship', onRecordFailure: () => undefined })
const identifiers = (response: { batchItemFailures: { itemIdentifier: string }[] }): string[] =>
  response.batchItemFailures.map(({ itemIdentifier }) => itemIdentifier)

describe('options are checked when the handler is made', () => {
  const valid = { ...once(), key: () => 'k' }
  const fine = async (): Promise<void> => undefined
  test.each([
    ['options', () => idempotentBatch(fine, undefined as never)],
    ['recordHandler', () => idempotentBatch({} as never, valid)],
    ['key', () => idempotentBatch(fine, once() as never)],
    ['operation', () => idempotentBatch(fine, { ...valid, operation: '' })],
    ['store', () => idempotentBatch(fine, { ...valid, store: {} as never })],
    ['concurrency', () => idempotentBatch(fine, { ...valid, concurrency: 0 })],
    ['concurrency', () => idempotentBatch(fine, { ...valid, concurrency: 1.5 })],
    ['concurrency', () => idempotentBatch(fine, { ...valid, concurrency: 1001 })],
    ['minRemainingMs', () => idempotentBatch(fine, { ...valid, minRemainingMs: -1 })],
    ['onRecordFailure', () => idempotentBatch(fine, { ...valid, onRecordFailure: 'log' as never })],
    ['isRefusal', () => idempotentBatch(fine, { ...valid, isRefusal: () => true } as never)],
    ['codec', () => idempotentBatch(fine, { ...valid, codec: {} } as never)],
    ['fingerprnt', () => idempotentKinesisBatch(fine, { ...valid, fingerprnt: 1 } as never)],
    ['operation', () => idempotentDynamoDBBatch(fine, { ...valid, operation: undefined as never })],
  ])('%s', (option, make) => {
    expect(make).toThrowError(expect.objectContaining({ code: 'CONFIG_INVALID', option }))
  })
})

describe('what comes in', () => {
  test('a key of DynamoDB that a middleware has made a BigInt of', async () => {
    const handler = idempotentDynamoDBBatch(() => undefined, { ...once(), key: () => 'k' })
    const Records = [{ dynamodb: { SequenceNumber: '1', Keys: { id: 2n ** 60n } } }]
    expect(identifiers(await handler({ Records }, context))).toEqual([])
  })

  test('an empty batch has no failures', async () => {
    expect(await idempotentBatch(() => expect.unreachable(), { ...once(), key: () => 'k' })({ Records: [] }, context)).toEqual({
      batchItemFailures: [],
    })
  })

  test.each([[undefined], [null], [{}], [{ Records: 'none' }]])('an event that is no batch is refused: %j', async (event) => {
    const handler = idempotentBatch(() => expect.unreachable(), { ...once(), key: () => 'k' })
    await expect(handler(event as never, context)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'event' })
  })

  test('malformed records fail, the others run', async () => {
    const ran: unknown[] = []
    const failures: RecordFailure<unknown>[] = []
    const options = {
      ...once(),
      key: orderIdOf,
      onRecordFailure: (failure: RecordFailure<unknown>) => void failures.push(failure),
    }
    const handler = idempotentBatch((record) => ran.push(record.body), options)
    const bare = { messageId: 'bare', body: '{"id":"bare"}' } // no attributes, no ARN
    const records = [message('o1'), { ...message('o2'), body: '{not JSON' }, null, 'text', {}, bare]
    expect(identifiers(await handler({ Records: records as never }, context))).toEqual(['m-o2', '', '', ''])
    expect(ran).toEqual(['{"id":"o1"}', '{"id":"bare"}'])
    expect(failures.map(({ error }) => (error as Error).name)).toEqual([
      'SyntaxError',
      'AlonceKeyInvalid',
      'AlonceKeyInvalid',
      'SyntaxError',
    ])
  })

  test('a record without messageId runs; when it fails, the whole batch is returned, as it can’t be named', async () => {
    const { messageId: _, ...nameless } = message('o1')
    let fails = false
    const handler = idempotentBatch(
      async () => {
        if (fails) throw new Error('no stock')
      },
      { ...once(), key: orderIdOf },
    )
    expect(identifiers(await handler({ Records: [nameless as never] }, context))).toEqual([])
    fails = true
    const { messageId: __, ...another } = message('o2')
    expect(identifiers(await handler({ Records: [another as never] }, context))).toEqual([''])
  })

  test.each([{ EventSource: 'aws:sns' }, { eventSource: 'aws:s3' }])(
    'I31 %o is refused: nobody would read the failures, and the event would be lost',
    async (record) => {
      const handler = idempotentBatch(() => Promise.reject(new Error('not paid')), { ...once(), key: () => 'p1' })
      await expect(handler({ Records: [record as never] }, context)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
    },
  )

  test.each([
    ['aws:kinesis', idempotentBatch],
    ['aws:dynamodb', idempotentKinesisBatch],
    ['aws:sqs', idempotentDynamoDBBatch],
  ])('I31 records of %s are refused by another source’s handler: they would run out of order', async (eventSource, batch) => {
    const handle = vi.fn()
    const handler = (batch as typeof idempotentBatch)(handle, { ...once(), key: () => 'p1' })
    await expect(handler({ Records: [{ eventSource } as never] }, context)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
    expect(handle).not.toHaveBeenCalled()
  })

  test('a standard queue’s message group (fair queues) is no order: its messages do not stop after a failure', async () => {
    const fair = ['bad', 'good'].map((id) => {
      const record = message(id)
      return { ...record, attributes: { ...record.attributes, MessageGroupId: 'tenant' } }
    })
    const handler = idempotentBatch(
      (record) => {
        if (orderIdOf(record) === 'bad') throw new Error('no stock')
      },
      { ...once(), key: orderIdOf },
    )
    expect(identifiers(await handler({ Records: fair }, context))).toEqual(['m-bad'])
  })
})

describe('failures are told', () => {
  afterEach(() => vi.restoreAllMocks())
  const failing = (error: unknown, more: object = {}) =>
    idempotentBatch(
      () => {
        throw error
      },
      { store: memoryStore(), operation: 'ship', key: () => 'k', ...more },
    )

  test('by a line on the console, unless somebody listens', async () => {
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => undefined)
    await failing(new RangeError('no stock'))({ Records: [message('o1')] }, context)
    await failing('a string')({ Records: [message('o1')] }, context)
    expect(warn.mock.calls.map(([line]) => JSON.parse(line as string))).toEqual([
      {
        alonce: 'record-failed',
        operation: 'ship',
        itemIdentifier: 'm-o1',
        reason: 'failed',
        name: 'RangeError',
        message: 'no stock',
      },
      { alonce: 'record-failed', operation: 'ship', itemIdentifier: 'm-o1', reason: 'failed', message: 'a string' },
    ])
  })

  test.each([
    ['with a message', { name: 'Declined', message: 'no funds', card: '4242' }, { name: 'Declined', message: 'no funds' }],
    ['without a prototype', Object.create(null), {}],
    ['that makes a text of itself', { message: { card: '4242' }, toString: (): string => 'declined' }, { message: 'declined' }],
  ])('also a thrown object %s, of which nothing else is printed', async (_, thrown, told) => {
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => undefined)
    await failing(thrown)({ Records: [message('o1')] }, context)
    expect(warn.mock.calls.map(([line]) => JSON.parse(line as string))).toEqual([
      { alonce: 'record-failed', operation: 'ship', itemIdentifier: 'm-o1', reason: 'failed', ...told },
    ])
  })

  test('to a listener, whose own error changes nothing', async () => {
    const warning = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
    const onRecordFailure = (): never => {
      throw new Error('the listener')
    }
    const handler = failing(new Error('no stock'), { onRecordFailure })
    expect(identifiers(await handler({ Records: [message('o1')] }, context))).toEqual(['m-o1'])
    expect(warning).toHaveBeenCalledOnce()
  })
})

test('I31 messages of one group run in order also if a parser has dropped what tells a FIFO queue', async () => {
  const handler = idempotentBatch(({ messageId }) => (messageId === 'm1' ? Promise.reject(new Error('no stock')) : undefined), {
    ...once(),
    key: ({ messageId }) => messageId,
  })
  const Records = ['a', 'a', 'b'].map((MessageGroupId, at) => ({
    messageId: `m${at + 1}`,
    body: '',
    attributes: { MessageGroupId },
  }))
  expect(identifiers(await handler({ Records } as never, context))).toEqual(['m1', 'm2'])
})

describe('streams', () => {
  const kinesis = (sequenceNumber: string, partitionKey: string) =>
    ({ eventID: sequenceNumber, kinesis: { sequenceNumber, partitionKey, data: '' } }) as KinesisStreamRecord
  const change = (SequenceNumber: string, id: string) =>
    ({ eventID: SequenceNumber, eventName: 'MODIFY', dynamodb: { SequenceNumber, Keys: { id: { S: id } } } }) as DynamoDBRecord

  test('Kinesis: the lowest failed number is returned; a key’s records run in order; what is done is not run again', async () => {
    const ran: string[] = []
    let bad = ['102', '103']
    const handler = idempotentKinesisBatch(
      (record: KinesisStreamRecord) => {
        const { sequenceNumber } = record.kinesis
        ran.push(sequenceNumber)
        if (bad.includes(sequenceNumber)) throw new Error('no stock')
      },
      { ...once(), key: (record) => record.kinesis.sequenceNumber },
    )
    const records = [kinesis('101', 'a'), kinesis('102', 'a'), kinesis('103', 'b'), kinesis('104', 'a'), kinesis('105', 'c')]
    expect(identifiers(await handler({ Records: records }, context))).toEqual(['102'])
    expect(ran.sort()).toEqual(['101', '102', '103', '105'])
    bad = []
    ran.length = 0
    expect(identifiers(await handler({ Records: records.slice(1) }, context))).toEqual([])
    expect(ran.sort()).toEqual(['102', '103', '104'])
  })

  test('a record that is not stored holds its key back; the stream delivers again, and others that are not stored run again', async () => {
    const world = new World()
    const store = memoryStore({ runtime: world.client() })
    const execute = store.execute.bind(store)
    const away = new AlonceError('STORE_UNAVAILABLE', 'Away.', { maybeApplied: false })
    const outage = vi.spyOn(store, 'execute')
    outage.mockImplementation((command, options) =>
      command.type === 'once.complete' ? Promise.reject(away) : execute(command, options),
    )
    const ran: string[] = []
    const handler = idempotentKinesisBatch((record: KinesisStreamRecord) => void ran.push(record.eventID), {
      ...once(store),
      key: (record) => record.eventID,
      onEvent: () => undefined,
    })
    const records = [kinesis('1', 'a'), kinesis('2', 'a'), kinesis('3', 'b')]
    expect(identifiers(await world.run(handler({ Records: records }, context)))).toEqual(['2'])
    expect(ran.splice(0)).toEqual(['1', '3'])
    await world.advance(3_600_000)
    outage.mockRestore()
    expect(identifiers(await world.run(handler({ Records: records.slice(1) }, context)))).toEqual([])
    expect(ran).toEqual(['2', '3'])
  })

  test('telling of thousands that were not started does not use up the invocation: its whole batch would come again', async () => {
    const world = new World()
    const runtime = world.client()
    let [spentMs, told] = [0, 0]
    const clock = { ...runtime.clock, monotonic: () => spentMs, wall: () => spentMs }
    const handler = idempotentKinesisBatch(() => undefined, {
      ...once(memoryStore({ runtime: { ...runtime, clock } })),
      key: (record: KinesisStreamRecord) => record.eventID,
      minRemainingMs: 5000,
      onRecordFailure: () => {
        spentMs++
        told++
      },
    })
    const Records = Array.from({ length: 9000 }, (_, index) => kinesis(String(index), String(index)))
    expect(identifiers(await handler({ Records }, { getRemainingTimeInMillis: () => 5000 }))).toEqual(['0'])
    expect(told).toBeGreaterThan(1000)
    expect(spentMs).toBeLessThan(2500)
  })

  test('records whose keys a parser has dropped all run in order: they may be of one item', async () => {
    const ran: unknown[] = []
    const fail = (record: { eventID?: string | undefined }) => Promise.reject(ran.push(record.eventID))
    const options = () => ({ ...once(), key: (record: { eventID?: string | undefined }) => record.eventID })
    const changes = ['1', '2'].map((eventID) => ({ eventID, dynamodb: { SequenceNumber: eventID } }))
    const events = ['3', '4'].map((eventID) => kinesis(eventID, undefined as never))
    await idempotentDynamoDBBatch(fail, options())({ Records: changes }, context)
    await idempotentKinesisBatch<KinesisStreamRecord>(fail, options())({ Records: events }, context)
    expect(ran).toEqual(['1', '3'])
  })

  test('the stream does not pass a failed record, in whatever order a wrapper has put them', async () => {
    const handler = idempotentDynamoDBBatch(() => Promise.reject(new Error('no stock')), {
      ...once(),
      key: (record) => record.eventID,
    })
    // As texts the longest is the lowest, and as doubles the other two are equal.
    const [lowest, next, longest] = ['900000000000000000001', '900000000000000000002', '1000000000000000000000']
    const Records = [change(longest, 'x'), change(next, 'y'), change(lowest, 'z')]
    expect(identifiers(await handler({ Records }, context))).toEqual([lowest])
  })

  test('DynamoDB: records of one item run in order, others do not wait for them', async () => {
    const ran: string[] = []
    const handler = idempotentDynamoDBBatch(
      async (record: DynamoDBRecord) => {
        ran.push(String(record.eventID))
        if (record.eventID === '2') throw new Error('no stock')
      },
      { ...once(), key: (record) => record.eventID },
    )
    const records = [change('1', 'x'), change('2', 'y'), change('3', 'y'), change('4', 'x')]
    expect(identifiers(await handler({ Records: records }, context))).toEqual(['2'])
    expect(ran.sort()).toEqual(['1', '2', '4'])
  })

  test('DynamoDB: an item is the same in whatever order its keys are named', async () => {
    const ran: unknown[] = []
    const handler = idempotentDynamoDBBatch((record: DynamoDBRecord) => Promise.reject(ran.push(record.eventID)), {
      ...once(),
      key: (record) => record.eventID,
    })
    const [pk, sk] = [{ S: 'a' }, { S: 'b' }]
    const Records = [
      { pk, sk },
      { sk, pk },
    ].map((Keys, at) => ({ eventID: `${at}`, dynamodb: { SequenceNumber: `${at}`, Keys } }))
    await handler({ Records }, context)
    expect(ran).toEqual(['0'])
  })

  test.each([
    ['Kinesis', (handle: () => never) => idempotentKinesisBatch(handle, { ...once(), key: () => 'k' })],
    ['DynamoDB', (handle: () => never) => idempotentDynamoDBBatch(handle, { ...once(), key: () => 'k' })],
  ])('%s: a failed record that can’t be named makes Lambda start the batch again', async (_name, make) => {
    const handler = make(() => {
      throw new Error('no stock')
    })
    expect(identifiers(await handler({ Records: [{} as never] }, context))).toEqual([''])
  })
})

describe('the loop', () => {
  const tasksOf = (count: number, run: (index: number) => Promise<void>, orderKeys: (index: number) => string[] = () => []) =>
    Array.from({ length: count }, (_, index) => ({ orderKeys: orderKeys(index), run: () => run(index).then(() => undefined) }))
  const as = (verdicts: readonly RecordOutcome[]): string[] => verdicts.map((verdict) => verdict.as)

  test('never runs more at once than it may, and starts in order', async () => {
    let [running, most] = [0, 0]
    const started: number[] = []
    const tasks = tasksOf(40, async (index) => {
      started.push(index)
      most = Math.max(most, ++running)
      await Promise.resolve()
      running--
    })
    expect(new Set(as(await runInOrder(tasks, { concurrency: 3, mayStart: () => true })))).toEqual(new Set(['done']))
    expect(most).toBe(3)
    expect(started).toEqual([...started].sort((a, b) => a - b))
  })

  test('two lanes that cross do not wait for each other in a circle, even one at a time', async () => {
    const orderKeys = [
      ['a', 'x'],
      ['b', 'y'],
      ['a', 'y'],
      ['b', 'x'],
    ]
    const ran: number[] = []
    const tasks = tasksOf(
      4,
      async (index) => void ran.push(index),
      (index) => orderKeys[index] ?? [],
    )
    expect(as(await runInOrder(tasks, { concurrency: 1, mayStart: () => true }))).toEqual(['done', 'done', 'done', 'done'])
    expect(ran).toEqual([0, 1, 2, 3])
  })

  test.each([1, 10])(
    'of a backlog the earliest run, %i at once: a stream goes on from the first that has not',
    async (concurrency) => {
      let starts = 0
      const tasks = tasksOf(
        400,
        async () => undefined,
        (index) => [`item ${Math.floor(index / 2)}`],
      )
      const verdicts = await runInOrder(tasks, { concurrency, mayStart: () => ++starts <= 100 })
      expect(verdicts.findIndex(({ as }) => as !== 'done')).toBeGreaterThan(100 - 2 * concurrency)
    },
  )

  test('what may not start has failed, and so has its lane', async () => {
    let starts = 0
    const tasks = tasksOf(
      4,
      async () => undefined,
      (index) => [index < 3 ? 'a' : 'b'],
    )
    const verdicts = await runInOrder(tasks, { concurrency: 1, mayStart: () => ++starts === 1 })
    expect(as(verdicts)).toEqual(['done', 'out-of-time', 'behind-failure', 'out-of-time'])
  })
})

test('a store that reads first can do whatever the store can do', async () => {
  class Counting {
    #reads = 0
    name = 'counting'
    inner = memoryStore()
    runtime = this.inner.runtime
    get capabilities() {
      return { ...this.inner.capabilities, reads: this.#reads }
    }
    now = () => this.inner.now()
    execute = this.inner.execute.bind(this.inner) as Store['execute']
    read(...args: Parameters<Store['read']>) {
      this.#reads++
      return this.inner.read(...args)
    }
  }
  const store = new Counting()
  const handler = idempotentBatch((record) => [orderOf(record as never), currentOperation().fence], {
    ...once(store),
    key: () => 'k',
  })
  expect(identifiers(await handler({ Records: [message('o1', { receiveCount: 2 })] }, context))).toEqual([])
  expect(store.capabilities.reads).toBe(1)
})

test('a record that is too busy to be read is no outage: its message does not run unprotected', async () => {
  const store = memoryStore()
  vi.spyOn(store, 'read').mockImplementation((key) => Promise.reject(new AlonceError('STORE_UNAVAILABLE', 'Busy.', { key })))
  let runs = 0
  const handler = idempotentBatch(() => ++runs, { ...once(store), key: orderIdOf, onStoreUnavailable: 'run-unprotected' })
  for (const receiveCount of [1, 2]) await handler({ Records: [message('o1', { receiveCount })] }, context)
  expect(runs).toBe(1)
})

test.each(['aws:sqs', 'aws:kinesis', 'aws:dynamodb'])(
  'a held lock does not skip a batch of %s, which would be lost',
  async (eventSource) => {
    const alone = { store: memoryStore(), key: 'ledger' }
    await using _held = await tryAcquireLock(alone)
    const skipping = { ...alone, waitMs: 0, onHeld: 'skip' } as const
    const handler = async (_event: object) => undefined
    const event = { Records: [{ eventSource }] }
    await expect(makeLocked(handler, skipping)(event)).rejects.toMatchObject({ code: 'LOCK_HELD' })
    await expect(middy(handler).use(locked(skipping))(event, context as never)).rejects.toMatchObject({ code: 'LOCK_HELD' })
  },
)

function orderIdOf(record: { readonly body: string }): string {
  return (JSON.parse(record.body) as { id: string }).id
}

describe('a function that fills one object anew for each record', () => {
  const Records = ['o1', 'o2', 'o3'].map((id) => message(id))
  const shared = { id: '' }
  const filled = (record: { readonly body: string }) => Object.assign(shared, { id: orderIdOf(record) })

  test.each([
    ['key', { key: filled }],
    ['scope', { key: () => 'k', scope: filled }],
  ])('as the %s: no message is taken for a duplicate of another', async (_, identity) => {
    const ran: string[] = []
    const handler = idempotentBatch((record) => ran.push(orderIdOf(record)), { ...once(), ...identity, concurrency: 1 })
    expect(identifiers(await handler({ Records }, context))).toEqual([])
    expect(ran.sort()).toEqual(['o1', 'o2', 'o3'])
  })

  test('as the fingerprint: another payload under the same key is returned', async () => {
    const handler = idempotentBatch(() => undefined, { ...once(), key: () => 'k', fingerprint: filled })
    const returned = identifiers(await handler({ Records }, context))
    expect(returned).toEqual(Records.slice(1).map(({ messageId }) => messageId))
  })
})

test('a context without a remaining time sets no limit, as in the other entrances', async () => {
  let runs = 0
  const handler = idempotentBatch(() => ++runs, { ...once(), key: orderIdOf })
  expect(identifiers(await handler({ Records: [message('o1')] }, {} as never))).toEqual([])
  expect(runs).toBe(1)
})

test('a record has the same fingerprint in a batch and in a wrapped function', async () => {
  const payload = { b: Buffer.from('x'), 10: [undefined, -0], a: new Date(0), 2: { gone: undefined } }
  const options = { store: memoryStore(), operation: 'ship', key: () => 'k', fingerprint: () => payload }
  await makeIdempotent(() => undefined, options)()
  const handler = idempotentBatch(() => expect.unreachable(), options)
  expect(identifiers(await handler({ Records: [message('o1')] }, context))).toEqual([])
})

describe('a handler of middy that each record calls with the batch’s context', () => {
  const Records = ['a', 'b', 'c'].map((id) => message(id))
  const key = ({ messageId }: { messageId: string }) => messageId

  test('has downstream keys of its own, also through a context that a middleware has kept', async () => {
    const kept: object[] = []
    const pay = middy<{ messageId: string }>(aloncePlugin())
      .before((request) => void kept.push(request.context))
      .use(idempotent({ store: memoryStore(), operation: 'pay', key }))
    await idempotentBatch((record, own) => pay(record, own as never), { ...once(), key })({ Records }, { ...context })
    const keys = (kept as { alonce: { operation: Operation } }[]).map(({ alonce }) => alonce.operation.downstreamKey('charge'))
    expect(new Set(keys).size).toBe(3)
  })

  test('waits for its neighbour’s lock, and does not take it for its caller’s', async () => {
    const world = new World()
    const store = memoryStore({ runtime: world.client() })
    const pause = (ms: number) => new Promise<void>((resolve) => void store.runtime.timer.after(ms, resolve))
    const book = middy(() => pause(100)).use(locked({ store, key: () => 'account' }))
    let charges = 0
    const handler = idempotentBatch((record, own) => pause(20 * ++charges).then(() => book(record, own as never)), {
      ...once(store),
      key,
    })
    expect(identifiers(await world.run(handler({ Records }, { ...context })))).toEqual([])
  })
})

test('I31 duplicates of a message that has run but is not stored are done too: returned, they would run it again', async () => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const execute = store.execute.bind(store)
  const away = new AlonceError('STORE_UNAVAILABLE', 'Away.', { maybeApplied: false })
  vi.spyOn(store, 'execute').mockImplementation((command) =>
    command.type === 'once.complete' ? Promise.reject(away) : execute(command),
  )
  const ship = vi.fn()
  const handler = idempotentBatch(ship, {
    ...once(store),
    key: ({ messageId }) => (messageId === 'between' ? 'other' : 'k'),
    fingerprint: ({ body }) => body,
    onEvent: () => undefined,
  })
  const Records = Object.entries({ m1: 'a', m2: 'a', between: 'b', m3: 'a', m4: 'another payload', m5: 'a' }).map(([id, body]) =>
    message(body, { group: 'g' }, id),
  )
  expect(identifiers(await world.run(handler({ Records }, context)))).toEqual(['between', 'm4'])
  expect(ship).toHaveBeenCalledOnce()
})

test.each([
  ['throughout', () => true],
  ['for the first', (request: number) => request === 1],
  ['after the first', (request: number) => request > 2],
])('I31 duplicates in a batch run once with run-unprotected too, if the store is away %s', async (_, isAway) => {
  const store = memoryStore()
  const execute = store.execute.bind(store)
  const away = new AlonceError('STORE_UNAVAILABLE', 'Away.', { maybeApplied: false })
  let requests = 0
  vi.spyOn(store, 'execute').mockImplementation((command) => (isAway(++requests) ? Promise.reject(away) : execute(command)))
  const shipped: string[] = []
  const handler = idempotentBatch(({ messageId }) => shipped.push(messageId), {
    ...once(store),
    key: ({ body }) => body,
    onStoreUnavailable: 'run-unprotected',
    onEvent: () => undefined,
  })
  const Records = [...'aaba'].map((body, at) => message(body, { group: 'g' }, `m${at}`))
  expect([identifiers(await handler({ Records }, context)), shipped]).toEqual([[], ['m0', 'm2']])
})

test('I31 nor is the duplicate of an unprotected run sent back behind a failure', async () => {
  const store = memoryStore()
  vi.spyOn(store, 'execute').mockRejectedValue(new AlonceError('STORE_UNAVAILABLE', 'Away.', { maybeApplied: false }))
  const handler = idempotentBatch(({ messageId }) => messageId === 'm1' && Promise.reject(new Error('failed')), {
    ...once(store),
    key: ({ body }) => body,
    onStoreUnavailable: 'run-unprotected',
    onEvent: () => undefined,
  })
  const Records = [...'ababc'].map((body, at) => message(body, { group: 'g' }, `m${at}`))
  expect(identifiers(await handler({ Records }, context))).toEqual(['m1', 'm3', 'm4'])
})

test('the fingerprints null and undefined are two, in a batch as in the store', async () => {
  const fingerprint = ({ messageId }: { messageId: string }) => (messageId === 'm0' ? null : undefined)
  const handler = idempotentBatch(() => undefined, { ...once(), key: () => 'k', fingerprint })
  expect(identifiers(await handler({ Records: [message('a', {}, 'm0'), message('a', {}, 'm1')] }, context))).toEqual(['m1'])
})
