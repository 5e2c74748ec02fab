import { currentOperation, type OnEvent, type Store } from 'alonce'
import { type BatchResponse, idempotentBatch, type RecordFailure } from 'alonce/batch'
import type { Context, SQSEvent, SQSRecord } from 'aws-lambda'
import { type Order, parseOrder } from './order.ts'

export interface OrdersOptions {
  readonly store: Store
  /** The table for orders and balances, with the keys `pk` and `sk`. */
  readonly tableName: string
  readonly onEvent?: OnEvent
  readonly onRecordFailure?: (failure: RecordFailure<SQSRecord>) => void
}

export type OrdersHandler = (event: SQSEvent, context: Context) => Promise<BatchResponse>

/** Books each order of an SQS queue once, even if it is sent or delivered several times. */
export function ordersHandler({ store, tableName, ...alonce }: OrdersOptions): OrdersHandler {
  // The bookings and the completed record are one transaction, so a crash can't separate them. After its lease has ended, an
  // attempt can't book, because another one may have booked the order.
  const book = async ({ body }: SQSRecord): Promise<void> => {
    const order = parseOrder(body)
    await currentOperation().transact([bookedOrder(tableName, order), raisedBalance(tableName, order)], undefined)
  }

  return idempotentBatch<SQSRecord, Context>(book, {
    ...alonce,
    store,
    operation: 'book-order',
    key: ({ body }) => parseOrder(body).orderId,
    fingerprint: ({ body }) => parseOrder(body),
    label: ({ body }) => `order ${parseOrder(body).orderId}`,
    // A message lives for up to 14 days, and for 14 more once somebody has redriven it from the dead-letter queue.
    retainMs: 30 * DAY_MS,
  })
}

const DAY_MS = 86_400_000

const bookedOrder = (TableName: string, { day, orderId, merchantId, amountMinor }: Order) => ({
  Put: {
    TableName,
    Item: { pk: `orders#${day}`, sk: orderId, merchantId, amountMinor },
    // Also where Alonce's record is gone: forgotten by an operator, or missing in a restored table.
    ConditionExpression: 'attribute_not_exists(pk)',
  },
})

/** If it ran twice, the merchant would be paid twice. */
const raisedBalance = (TableName: string, { merchantId, amountMinor }: Order) => ({
  Update: {
    TableName,
    Key: { pk: 'balances', sk: merchantId },
    UpdateExpression: 'ADD balanceMinor :amount, orders :one',
    ExpressionAttributeValues: { ':amount': amountMinor, ':one': 1 },
  },
})
