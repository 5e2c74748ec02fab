import { makeIdempotent, makeLocked, withIdempotency, withLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'

/** What a client has put into its JSON is data: no check for a developer's mistake may take it for one, after an effect. */
const context = { getRemainingTimeInMillis: () => 30_000 }
const common = () => ({ store: memoryStore(), key: (..._: unknown[]) => 'k' })
const book = async (..._: unknown[]) => 'booked'
const DURABLE = '{"DurableExecutionArn":"arn","CheckpointToken":"t"}'

type Order = { readonly note: string }

test.each<[string, string, (order: Order) => unknown]>([
  ['the members of a durable event', DURABLE, (order) => makeLocked(book, common())(order)],
  ['the same beside the context', DURABLE, (order) => makeIdempotent(book, { ...common(), operation: 'book' })(order, context)],
  ['those of Fastify’s reply', '{"request":0,"raw":1}', (order) => makeLocked((a, b) => book(a, b), common())('ann', order)],
  [
    'that of Lambda’s context',
    '{"getRemainingTimeInMillis":0}',
    (order) => makeLocked((a: string, b: Order, c?: object) => book(a, b, c), common())('ann', order),
  ],
  ['that of an open stream', '{"readableEnded":false}', (order) => order],
  ...['null', '17', '{}', 'true'].flatMap((note): [string, string, (order: Order) => unknown][] => [
    [`a lock’s label ${note}`, `{"note":${note}}`, (order) => withLock({ ...common(), label: order.note }, book)],
    [
      `an operation’s label ${note}`,
      `{"note":${note}}`,
      (order) => withIdempotency({ ...common(), operation: 'book', label: order.note }, book),
    ],
  ]),
])('a payout is made once, and its record succeeds, with %s', async (_, body, afterwards) => {
  let payouts = 0
  const handler = idempotentBatch(
    async (record) => {
      payouts++
      return afterwards(JSON.parse(record.body))
    },
    { ...common(), operation: 'payout', onRecordFailure: () => undefined },
  )
  const message = {
    messageId: 'm1',
    eventSourceARN: 'arn:aws:sqs:eu-west-1:1:q',
    body,
    attributes: { ApproximateReceiveCount: '1' },
  }
  const deliver = () => handler({ Records: [message] }, context)
  await deliver()
  expect([await deliver(), payouts]).toEqual([{ batchItemFailures: [] }, 1])
})

test('the members of a durable event fail no call without Lambda’s context', async () => {
  expect(await makeLocked(book, common())(JSON.parse(DURABLE))).toBe('booked')
})

test('I53 a durable event is refused wherever Lambda’s context stands', async () => {
  await expect(makeLocked(book, common())(JSON.parse(DURABLE), {}, context)).rejects.toThrow('is a durable function')
})

test('a label that is a number is shown', async () => {
  const options = common()
  const record = withLock({ ...options, label: JSON.parse('17') }, () => options.store.read('lock/k' as never))
  expect(await record).toMatchObject({ holder: { label: '17' } })
})

const deepArray = (): unknown => JSON.parse(`${'['.repeat(100_000)}${']'.repeat(100_000)}`)

test('a deep array hides no promise behind it: the lock is held until that has settled', async () => {
  const [, paid] = await withLock(common(), () => [deepArray(), book()])
  expect(paid).toBe('booked')
})

test('a deep array hides no generator behind it', async () => {
  const work = () => [deepArray(), (function* () {})()]
  await expect(withLock(common(), work).then(() => 'done')).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
})

/** As multer makes it of a field such as `items[2000000]`. */
const sparse = (at: number, item: unknown): unknown[] => Object.assign([], { [at]: item })

test('I49 a result with a client’s holes is not walked to its end, which would outlast the lease: it is held', async () => {
  const fields = Array.from({ length: 20 }, () => sparse(50_000, 'x'))
  const options = { ...common(), operation: 'pay', onEvent: () => undefined }
  await withIdempotency(options, () => fields)
  await expect(withIdempotency(options, book).then(() => 'replayed')).rejects.toMatchObject({ code: 'RESULT_NOT_SERIALIZABLE' })
  await withIdempotency({ ...options, key: 'few' }, () => sparse(2, 'x'))
  expect(await withIdempotency({ ...options, key: 'few' }, book)).toEqual([null, null, 'x'])
})

test('of an array with holes, only the items are awaited', async () => {
  const results = await withLock(common(), () => sparse(50_000, book()))
  expect([Object.keys(results).length, results.length, results.at(-1)]).toEqual([1, 50_001, 'booked'])
})
