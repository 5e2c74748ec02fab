import { randomUUID } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import type { ScheduledEvent } from 'aws-lambda'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { RequestLost } from '../../demo/network.ts'
import { bundleFunction, type TaskRoot } from '../../dev/lambda/bundle.ts'
import type { Outcome } from '../../dev/lambda/environment.ts'
import { LambdaFunction } from '../../dev/lambda/lambda.ts'
import { runtimeClient } from '../../dev/lambda/runtime-client.ts'
import type { Settled } from '../../functions/settlement/handler.ts'
import { dynamodbMissing, localConfig, testTable } from '../support/dynamodb-table.ts'
import { type OrdersTable, ordersTable } from '../support/orders-table.ts'
import { PATIENCE_MS } from '../support/patience.ts'
import { DYNAMODB, EnvironmentNetwork, type InjectFault } from './network.ts'

/** The shortest lease on DynamoDB. Lambda retries after one minute; these retries are sooner, because the lease is shorter. */
const LEASE_MS = 3000
const RETRIES_MS = [6000, 6000]

/** `functions/settlement` under AWS's own runtime client, in real time and on DynamoDB Local. */
describe.skipIf(dynamodbMissing).concurrent('functions/settlement on Lambda', () => {
  let task: TaskRoot
  let table: OrdersTable
  const functions: LambdaFunction[] = []
  beforeAll(async () => {
    runtimeClient()
    ;[task, table] = await Promise.all([bundleFunction('settlement'), ordersTable()])
  })
  afterAll(async () => {
    await Promise.all(functions.map((fn) => fn.stop()))
    task?.remove()
  })

  async function open(injectFault: InjectFault, leaseMs: number = LEASE_MS): Promise<LambdaFunction> {
    // Only what follows the query for the orders.
    const haveQueried = new Set<unknown>()
    const network = new EnvironmentNetwork({ [DYNAMODB]: String(localConfig().endpoint) }, (request) => {
      if (request.operation === 'Query') haveQueried.add(request.invocation)
      return haveQueried.has(request.invocation) ? injectFault(request) : undefined
    })
    const { tableName: ALONCE_TABLE } = await testTable()
    const fn = new LambdaFunction({
      name: 'settlement',
      taskRoot: task.folder,
      timeoutMs: PATIENCE_MS,
      environments: 2,
      variables: { ALONCE_TABLE, ORDERS_TABLE: table.tableName, SETTLEMENT_LEASE_MS: String(leaseMs) },
      connect: network.connect,
      onStart: network.onStart,
    })
    functions.push(fn)
    return fn
  }

  const nightAfter = (day: string): ScheduledEvent => {
    const time = new Date(Date.parse(day) + 26 * 3_600_000).toISOString()
    return { id: randomUUID(), time, 'detail-type': 'Scheduled Event' } as ScheduledEvent
  }

  const sell = (day: string, amountMinor: number): Promise<void> =>
    table.put({ orderId: randomUUID(), merchantId: 'm1', amountMinor, day })

  const settled = (outcome: Outcome): Settled | undefined =>
    outcome.kind === 'returned' ? (outcome.value as Settled) : undefined

  /** Runs the schedule until a run does not throw: on a busy machine, the store may be too slow for it. */
  async function run(fn: LambdaFunction, day: string): Promise<Settled> {
    let outcome: Outcome | undefined
    for (const until = performance.now() + PATIENCE_MS; performance.now() < until; await delay(250)) {
      outcome = await fn.invoke(nightAfter(day))
      const result = settled(outcome)
      if (result) return result
    }
    throw new Error(`No run came to its end: ${JSON.stringify(outcome)}`)
  }

  test('when the schedule fires twice, one environment settles the day and the other skips it', async () => {
    const day = '2026-02-01'
    await sell(day, 100)
    const skipped = Promise.withResolvers<void>()
    const writing = Promise.withResolvers<void>()
    const fn = await open(async ({ operation, side }) => {
      if (operation !== 'PutItem' || side !== 'before') return
      writing.resolve()
      await skipped.promise
    }, 30_000)
    const settling = async (): Promise<Settled> => {
      for (;;) {
        const result = await run(fn, day)
        // A run that threw may still have the lock.
        if (result.outcome === 'settled') return result
        await delay(250)
      }
    }
    const first = settling()
    await writing.promise
    expect(await run(fn, day)).toEqual({ day, outcome: 'skipped' })
    skipped.resolve()
    expect(await first).toEqual({ day, outcome: 'settled', merchants: 1 })
    expect(fn.started).toBe(2)
  })

  test('Lambda retries a run that crashed; after the old lease has ended, the retry settles the day', async () => {
    const day = '2026-02-02'
    await sell(day, 100)
    let crashed = false
    const fn = await open(({ environment, operation }) => {
      if (operation !== 'PutItem' || crashed) return
      crashed = true
      environment.kill()
      throw new RequestLost('killed')
    })
    const outcomes = await fn.invokeAsync(nightAfter(day), RETRIES_MS)
    expect(outcomes).toContainEqual({ kind: 'crashed', how: 'SIGKILL' })
    expect(settled(outcomes.at(-1) as Outcome)).toEqual({ day, outcome: 'settled', merchants: 1 })
    expect(await table.settled(day)).toMatchObject([{ sk: 'm1', totalMinor: 100 }])
  })

  test('a write that arrives late, after another run settled the day, is refused', async () => {
    const day = '2026-02-03'
    await sell(day, 100)
    const letGo = Promise.withResolvers<void>()
    const arrived = Promise.withResolvers<void>()
    let held = false
    const fn = await open(async ({ environment, operation, side }) => {
      if (operation !== 'PutItem') return
      if (side === 'after' && environment.dead) arrived.resolve()
      if (side === 'after' || held) return
      held = true
      environment.kill()
      await letGo.promise
    })
    while ((await fn.invoke(nightAfter(day))).kind !== 'crashed') await delay(250)
    await sell(day, 50)
    while ((await run(fn, day)).outcome !== 'settled') await delay(250)
    const [row] = await table.settled(day)
    expect(row).toMatchObject({ sk: 'm1', totalMinor: 150 })
    letGo.resolve()
    await arrived.promise
    expect(await table.settled(day)).toEqual([row])
  })
})
