import { randomUUID } from 'node:crypto'
import type { SQSEvent } from 'aws-lambda'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { RequestLost } from '../../demo/network.ts'
import { bundleFunction, type TaskRoot } from '../../dev/lambda/bundle.ts'
import { LambdaFunction } from '../../dev/lambda/lambda.ts'
import { Queue, type QueueOptions } from '../../dev/lambda/queue.ts'
import type { Invocation } from '../../dev/lambda/runtime-api.ts'
import { runtimeClient } from '../../dev/lambda/runtime-client.ts'
import type { Order } from '../../functions/orders/order.ts'
import { onceKey } from '../../lib/idempotency/key.ts'
import { dynamodbStore } from '../../lib/stores/dynamodb/store.ts'
import type { Store } from '../../lib/stores/store.ts'
import { seeds } from '../conformance/seeds.ts'
import { dynamodbMissing, localConfig, testTable } from '../support/dynamodb-table.ts'
import { type OrdersTable, ordersTable } from '../support/orders-table.ts'
import { DYNAMODB, EnvironmentNetwork, type InjectFault } from './network.ts'
import { RandomFaults } from './random-faults.ts'

const LONG = process.env['ALONCE_LONG'] === '1'
const ORDERS = LONG ? 1000 : 30
const BATCH = 5
const SEED = seeds(2)[1]?.seed ?? 2
/** The function's time-out. Its leases are one second longer. */
const TIMEOUT_MS = 3000
const VISIBILITY_MS = 3000

/** `functions/orders` behind a queue, under AWS's own runtime client, in real time and on DynamoDB Local. */
describe.skipIf(dynamodbMissing).concurrent('functions/orders on Lambda', () => {
  let task: TaskRoot
  let table: OrdersTable
  let store: Store
  const functions: LambdaFunction[] = []
  beforeAll(async () => {
    runtimeClient()
    ;[task, table] = await Promise.all([bundleFunction('orders'), ordersTable()])
    store = dynamodbStore({ tableName: (await testTable()).tableName, clientConfig: localConfig() })
  })
  afterAll(async () => {
    await Promise.all(functions.map((fn) => fn.stop()))
    task?.remove()
  })

  async function open(
    injectFault: InjectFault,
    { environments = 2, ...options }: Partial<QueueOptions> & { environments?: number } = {},
  ) {
    const network = new EnvironmentNetwork({ [DYNAMODB]: String(localConfig().endpoint) }, injectFault)
    const fn = new LambdaFunction({
      name: 'orders',
      taskRoot: task.folder,
      timeoutMs: TIMEOUT_MS,
      environments,
      variables: { ALONCE_TABLE: (await testTable()).tableName, ORDERS_TABLE: table.tableName },
      connect: network.connect,
      onStart: network.onStart,
    })
    functions.push(fn)
    return new Queue(fn, {
      batchSize: BATCH,
      visibilityMs: VISIBILITY_MS,
      maxReceiveCount: 40,
      pollers: environments,
      ...options,
    })
  }

  /** Each test uses its own day and its own merchant. */
  function newOrders(day: string, count: number): readonly Order[] {
    const merchantId = randomUUID()
    return Array.from({ length: count }, () => ({ orderId: randomUUID(), merchantId, amountMinor: 1250, day }))
  }

  const isCompleted = async ({ orderId }: Order): Promise<boolean> => {
    const record = await store.read(onceKey('book-order', { key: orderId }))
    return record?.kind === 'once' && record.status === 'completed'
  }

  const isBooked = async ({ day, orderId }: Order): Promise<boolean> =>
    (await table.booked(day)).some((row) => row['sk'] === orderId)

  test.each([
    {
      side: 'before',
      day: '2026-01-01',
      left: { booked: false, completed: false },
      title: 'before its transaction writes nothing',
    },
    {
      side: 'after',
      day: '2026-01-02',
      left: { booked: true, completed: true },
      title: 'after its transaction has written everything',
    },
  ] as const)('a process that dies $title', async ({ side, day, left }) => {
    let [order] = newOrders(day, 1) as [Order]
    let found: Promise<unknown> | undefined
    const look = async () => ({ booked: await isBooked(order), completed: await isCompleted(order) })
    const queue = await open(async ({ environment, operation, side: now }) => {
      if (operation !== 'TransactWriteItems' || now !== side || found !== undefined) return
      // Its successor comes when it is dead, so nothing of it is to be seen yet.
      environment.freeze()
      found = look()
      await found
      environment.kill()
      throw new RequestLost('killed')
    })
    // On a busy machine the function may not wait for the answer that it is to die at. Then another order is sent.
    while (found === undefined) {
      order = newOrders(day, 1)[0] as Order
      queue.send(order)
      await queue.drain()
    }
    expect(await found).toEqual(left)
    expect(await table.balance(order.merchantId)).toMatchObject({ balanceMinor: 1250, orders: 1 })
    expect(queue.dead).toEqual([])
  })

  test('a transaction that arrives late, after another process booked the order, is cancelled as a whole', async () => {
    const [order] = newOrders('2026-01-03', 1) as [Order]
    const booked = Promise.withResolvers<void>()
    let held: Promise<void> | undefined
    const arrived = Promise.withResolvers<void>()
    const queue = await open(async ({ environment, operation, side }) => {
      if (operation !== 'TransactWriteItems') return
      if (side === 'after' && environment.dead) arrived.resolve()
      if (side === 'after' || held !== undefined) return
      held = booked.promise
      environment.kill()
      await held
    })
    queue.send(order)
    await queue.drain()
    expect(await table.balance(order.merchantId)).toMatchObject({ orders: 1 })
    booked.resolve()
    await arrived.promise
    expect(await table.balance(order.merchantId)).toMatchObject({ balanceMinor: 1250, orders: 1 })
    expect(await isCompleted(order)).toBe(true)
  })

  const title = `${ORDERS} orders, each sent twice, with random faults are booked once each (replay with ALONCE_SEED=${SEED})`
  test(title, { concurrent: !LONG }, async () => {
    const orders = newOrders('2026-01-04', ORDERS)
    const faults = new RandomFaults({ seed: SEED, workOf, maxPerWork: 1, share: LONG ? 0.4 : 0.8, requests: 2 * BATCH })
    const queue = await open(faults.inject, { environments: LONG ? 8 : 4 })
    for (const order of [...orders, ...orders]) queue.send(order)
    await queue.drain()
    await faults.settled()
    if (LONG) console.log(`${ORDERS} orders, ${faults.total} faults:`, Object.fromEntries([...faults.injected].sort()))

    expect(faults.total).toBeGreaterThan(0)
    expect(queue.dead).toEqual([])
    const [{ day, merchantId }] = orders as [Order]
    const ids = (rows: readonly { readonly [name: string]: unknown }[]): unknown[] => rows.map((row) => row['sk']).sort()
    expect(ids(await table.booked(day))).toEqual(orders.map(({ orderId }) => orderId).sort())
    expect(await table.balance(merchantId)).toMatchObject({ balanceMinor: 1250 * ORDERS, orders: ORDERS })
    for (const order of orders) expect([order.orderId, await isCompleted(order)]).toEqual([order.orderId, true])
  })
})

/** A retried batch has the same messages, perhaps in another order. */
function workOf({ event }: Invocation): string {
  const { Records } = event as SQSEvent
  return Records.map(({ messageId }) => messageId).sort()[0] ?? ''
}
