import { setTimeout as delay } from 'node:timers/promises'
import type { BatchResponse } from 'alonce/batch'
import type { SQSEvent, SQSRecord } from 'aws-lambda'
import type { Order } from '../functions/orders/order.ts'
import { RequestLost } from './network.ts'
import { SCENARIO_TIMEOUT_MS, type Scenario, startWorkers } from './scenario.ts'
import type { Outcome, Worker } from './workers.ts'

export interface OrdersResult {
  readonly messages: number
  readonly deliveries: number
  /** How often a merchant's balance was raised for an order. */
  readonly bookings: number
  readonly doubleBookings: number
  /** Ids of orders that were never booked. */
  readonly unbooked: readonly string[]
}

const DAY = '2026-11-24'
const MERCHANTS = ['m1', 'm2']
/** When the queue delivers a message again that was not confirmed. */
const VISIBILITY_MS = 3500
const RETRY_MS = 400

/**
 * `functions/orders` receives two batches of three orders.
 *
 * 1. The first batch is delivered twice at the same time. One worker is killed right after it booked an order.
 * 2. The second batch's worker is frozen while it sends a booking. The booking arrives after another worker booked the order.
 */
export async function runOrders(scenario: Scenario): Promise<OrdersResult> {
  const { faults, print, accounts, freezeMs } = scenario
  const [first, second, third] = (await startWorkers(scenario, 'orders', 3)) as [Worker, Worker, Worker]
  const booking = Promise.withResolvers<void>()
  const struck = new Set<Worker>()
  const firstBooking = { delivery: 'batch-1.1', step: /transact/i, nth: 1 }
  faults.at({ ...firstBooking, side: 'before' }, async () => {
    struck.add(first)
    booking.resolve()
  })
  faults.at({ ...firstBooking, side: 'after' }, async () => {
    print('orders      KILLED a worker after it booked an order, before it had the answer')
    first.kill()
    throw new RequestLost('killed')
  })
  faults.at({ delivery: 'batch-2.1', step: /transact/i, nth: 1, side: 'before' }, async () => {
    struck.add(second)
    print(`orders      FROZEN a worker for ${freezeMs} ms while it sends a booking`)
    await second.freeze(freezeMs)
    print('orders      RESUMED: the booking arrives late')
  })
  const queue = new Queue(third, struck)
  const [one, two] = [messagesOf('batch-1'), messagesOf('batch-2')]
  const firstDelivery = queue.deliver('batch-1', one, first)
  const duplicate = Promise.race([booking.promise, firstDelivery]).then(() => queue.deliver('batch-1-again', one, third))
  await Promise.all([firstDelivery, duplicate, queue.deliver('batch-2', two, second)])
  await queue.settled
  const booked = new Set((await accounts.orders(DAY)).map(({ sk }) => sk))
  const bookings = (await accounts.balances()).reduce((sum, { orders = 0 }) => sum + orders, 0)
  const all = [...one, ...two].map(({ body }) => (JSON.parse(body) as Order).orderId)
  const unbooked = all.filter((orderId) => !booked.has(orderId))
  return { messages: all.length, deliveries: queue.deliveries, bookings, doubleBookings: bookings - booked.size, unbooked }
}

/** Delivers messages again until they are confirmed, as SQS does. */
class Queue {
  deliveries = 0
  readonly #retryWorker: Worker
  readonly #struck: ReadonlySet<Worker>
  readonly #pending: Promise<unknown>[] = []
  readonly #giveUpAt = performance.now() + SCENARIO_TIMEOUT_MS

  /** `struck`: the workers whose fault has begun. */
  constructor(retryWorker: Worker, struck: ReadonlySet<Worker>) {
    this.#struck = struck
    this.#retryWorker = retryWorker
  }

  /** Resolves when every delivery has ended, including those whose messages were delivered again meanwhile. */
  get settled(): Promise<unknown> {
    return Promise.all(this.#pending)
  }

  /** Delivers to `worker` first, and then to the retry worker. */
  async deliver(name: string, messages: readonly SQSRecord[], worker: Worker): Promise<void> {
    let left = await this.#deliverOnce(`${name}.1`, messages, worker)
    // On a busy machine a delivery may fail before the booking, where its fault waits.
    while (left.length > 0 && worker !== this.#retryWorker && !this.#struck.has(worker) && performance.now() < this.#giveUpAt) {
      await delay(RETRY_MS)
      if (!this.#struck.has(worker)) left = await this.#deliverOnce(`${name}.1`, left, worker)
    }
    for (let attempt = 2; left.length > 0 && performance.now() < this.#giveUpAt; attempt++) {
      await delay(RETRY_MS)
      left = await this.#deliverOnce(`${name}.${attempt}`, left, this.#retryWorker)
    }
  }

  /** @returns the messages that were not confirmed */
  async #deliverOnce(delivery: string, messages: readonly SQSRecord[], worker: Worker): Promise<readonly SQSRecord[]> {
    this.deliveries++
    const answering = worker.deliver<BatchResponse>(delivery, { Records: [...messages] } satisfies SQSEvent)
    this.#pending.push(answering)
    const outcome = await Promise.race([answering, delay(VISIBILITY_MS, { kind: 'crashed' } as Outcome<BatchResponse>)])
    if (outcome.kind !== 'answered') return messages
    const failed = new Set(outcome.answer.batchItemFailures.map(({ itemIdentifier }) => itemIdentifier))
    return messages.filter(({ messageId }) => failed.has(messageId))
  }
}

const messagesOf = (batch: string): readonly SQSRecord[] =>
  [1, 2, 3].map((number) => {
    const orderId = `${batch}-o${number}`
    const order: Order = { orderId, merchantId: MERCHANTS[number % 2] ?? 'm1', amountMinor: 100 * number, day: DAY }
    return {
      messageId: orderId,
      receiptHandle: orderId,
      body: JSON.stringify(order),
      attributes: {
        ApproximateReceiveCount: '1',
        SentTimestamp: '0',
        SenderId: 'demo',
        ApproximateFirstReceiveTimestamp: '0',
      },
      messageAttributes: {},
      md5OfBody: '',
      eventSource: 'aws:sqs',
      eventSourceARN: 'arn:aws:sqs:eu-central-1:000000000000:orders',
      awsRegion: 'eu-central-1',
    }
  })
