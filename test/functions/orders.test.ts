import { randomUUID } from 'node:crypto'
import type { Context, SQSEvent, SQSRecord } from 'aws-lambda'
import { beforeAll, describe, expect, test } from 'vitest'
import { type OrdersHandler, ordersHandler } from '../../functions/orders/handler.ts'
import type { Order } from '../../functions/orders/order.ts'
import { isAlonceError } from '../../lib/errors.ts'
import { onceKey } from '../../lib/idempotency/key.ts'
import type { OnceRecord } from '../../lib/records/record.ts'
import { dynamodbStore } from '../../lib/stores/dynamodb/store.ts'
import type { Store } from '../../lib/stores/store.ts'
import { dynamodbMissing, localConfig, testTable } from '../support/dynamodb-table.ts'
import { type OrdersTable, ordersTable } from '../support/orders-table.ts'

const DAY = '2026-11-24'
const context = { awsRequestId: 'r1', getRemainingTimeInMillis: () => 10_000 } as Context

const order = (overrides: Partial<Order> = {}): Order => ({
  orderId: randomUUID(),
  merchantId: randomUUID(),
  amountMinor: 1250,
  day: DAY,
  ...overrides,
})

const message = (messageId: string, body: unknown): SQSRecord =>
  ({
    messageId,
    body: typeof body === 'string' ? body : JSON.stringify(body),
    attributes: { ApproximateReceiveCount: '1' },
    eventSourceARN: 'arn:aws:sqs:eu-central-1:000000000000:orders',
  }) as SQSRecord

const batch = (...Records: SQSRecord[]): SQSEvent => ({ Records })

describe.skipIf(dynamodbMissing)('functions/orders', () => {
  let table: OrdersTable
  let handler: OrdersHandler
  let store: Store
  const failures: { readonly messageId: string; readonly why: string }[] = []

  beforeAll(async () => {
    table = await ordersTable()
    store = dynamodbStore({ tableName: (await testTable()).tableName, clientConfig: localConfig() })
    const onRecordFailure: Parameters<typeof ordersHandler>[0]['onRecordFailure'] = ({ itemIdentifier, error }) =>
      failures.push({ messageId: itemIdentifier, why: isAlonceError(error) ? error.code : (error as Error).name })
    handler = ordersHandler({ store, tableName: table.tableName, onRecordFailure })
  })

  test.each(['2026-24-11', '2026-02-30'])('an order of %s, a day that no settlement has, is not booked', async (day) => {
    expect(await handler(batch(message('m1', order({ day }))), context)).toEqual({
      batchItemFailures: [{ itemIdentifier: 'm1' }],
    })
  })

  test('an order and its merchant’s balance are booked together', async () => {
    const sold = order({ day: '2026-01-01' })
    expect(await handler(batch(message('m1', sold)), context)).toEqual({ batchItemFailures: [] })
    expect(await table.booked('2026-01-01')).toMatchObject([{ sk: sold.orderId, amountMinor: 1250 }])
    expect(await table.balance(sold.merchantId)).toMatchObject({ balanceMinor: 1250, orders: 1 })
  })

  test('an order that is sent three times, in two batches, is booked once', async () => {
    const sold = order()
    await handler(batch(message('m1', sold), message('m2', sold)), context)
    await handler(batch(message('m3', sold)), context)
    expect(await table.balance(sold.merchantId)).toMatchObject({ balanceMinor: 1250, orders: 1 })
  })

  test('O4 an order whose record is gone is not booked again', async () => {
    const sold = order()
    await handler(batch(message('m1', sold)), context)
    // As after an operator's "forget", or with a restored table.
    const { tableName } = await testTable()
    const elsewhere = dynamodbStore({ tableName, clientConfig: localConfig(), namespace: randomUUID() })
    const forgetful = ordersHandler({ store: elsewhere, tableName: table.tableName, onRecordFailure: () => undefined })
    expect(await forgetful(batch(message('m2', sold)), context)).toEqual({ batchItemFailures: [{ itemIdentifier: 'm2' }] })
    expect(await table.balance(sold.merchantId)).toMatchObject({ balanceMinor: 1250, orders: 1 })
  })

  test('I46 an order is remembered until a message can’t come back: 14 days, and 14 days after somebody has redriven it', async () => {
    const sold = order()
    await handler(batch(message('m1', sold)), context)
    const record = await store.read(onceKey('book-order', { key: sold.orderId }))
    expect(record).toMatchObject({ kind: 'once', status: 'completed' })
    expect((record as OnceRecord).retainUntilMs ?? 0).toBeGreaterThan(Date.now() + 28 * 86_400_000)
  })

  test('several orders of one merchant in one batch all count', async () => {
    const merchantId = randomUUID()
    const orders = [1, 2, 3, 4, 5].map((amountMinor) => order({ merchantId, amountMinor }))
    const event = batch(...orders.map((sold, index) => message(`m${index}`, sold)))
    expect(await handler(event, context)).toEqual({ batchItemFailures: [] })
    expect(await table.balance(merchantId)).toMatchObject({ balanceMinor: 15, orders: 5 })
  })

  test('wrong messages, and a known order with another amount, fail; the others are booked', async () => {
    const known = order()
    await handler(batch(message('m0', known)), context)
    const fresh = order()
    const event = batch(
      message('m1', 'not JSON'),
      message('m2', { ...order(), amountMinor: -1 }),
      message('m3', { ...known, amountMinor: 1 }),
      message('m4', fresh),
    )
    failures.length = 0
    const failed = ['m1', 'm2', 'm3'].map((itemIdentifier) => ({ itemIdentifier }))
    expect(await handler(event, context)).toEqual({ batchItemFailures: failed })
    expect(failures).toEqual([
      { messageId: 'm1', why: 'SyntaxError' },
      { messageId: 'm2', why: 'TypeError' },
      { messageId: 'm3', why: 'FINGERPRINT_MISMATCH' },
    ])
    expect(await table.balance(known.merchantId)).toMatchObject({ balanceMinor: 1250, orders: 1 })
    expect(await table.balance(fresh.merchantId)).toMatchObject({ balanceMinor: 1250, orders: 1 })
  })
})
