import { randomUUID } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import { DynamoDBClient, ScanCommand } from '@aws-sdk/client-dynamodb'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { runtimeClient } from '../../dev/lambda/runtime-client.ts'
import { untilUp } from '../../scripts/dynamodb-local.ts'
import { dynamodbMissing, localConfig } from '../support/dynamodb-table.ts'
import { Dev, type Path, pathWithoutJava } from './run-dev.ts'

const PAYMENT = { paymentId: 'p1', accountId: 'a1', amountMinor: 1250, currency: 'EUR' }
const ORDER = { orderId: 'o1', merchantId: 'm1', amountMinor: 500, day: '2026-11-23' }

/** Runs the real command in a separate process, until Ctrl-C. */
describe.concurrent('npm run dev', () => {
  const started: Dev[] = []
  let path: Path
  beforeAll(() => {
    path = pathWithoutJava()
    runtimeClient()
  })
  afterAll(() => {
    for (const dev of started) dev.kill()
    path.remove()
  })

  function start(args: readonly string[], env: NodeJS.ProcessEnv = {}): Dev {
    const dev = new Dev(args, env)
    started.push(dev)
    return dev
  }

  const charges = async (dev: Dev): Promise<unknown> => JSON.parse((await dev.ask('GET /provider/charges')).text)

  test.skipIf(dynamodbMissing)('charges once, books once, settles, and leaves no process behind', { tags: 'slow' }, async () => {
    const dev = start(['--store', 'dynamodb-local', '--no-schedule'])
    expect(await dev.ready).toMatchObject({ tables: 'dynamodb-local' })

    const [first, again] = [
      await dev.ask('POST /payments', JSON.stringify(PAYMENT)),
      await dev.ask('POST /payments', JSON.stringify(PAYMENT)),
    ]
    expect(first).toMatchObject({ status: 200, text: '{"paymentId":"p1","chargeId":"ch_1"}' })
    expect(first.headers).not.toHaveProperty('idempotency-replayed')
    expect(again).toMatchObject({ status: 200, text: first.text, headers: { 'idempotency-replayed': 'true' } })
    expect(await charges(dev)).toMatchObject([{ paymentId: 'p1', chargeId: 'ch_1' }])

    for (const message of [ORDER, ORDER, 'no order']) {
      expect(await dev.ask('POST /queues/orders', JSON.stringify(message))).toMatchObject({ status: 202 })
    }
    const batches = (): readonly unknown[] =>
      dev.lines.filter(({ event }) => event === 'batch').flatMap((line) => line['deleted'])
    while (batches().length < 2) await delay(50)
    expect(JSON.parse((await dev.ask('GET /queues/orders')).text)).toEqual({ waiting: 1, dead: [] })
    const settled = await dev.ask('POST /schedules/settlement', '{"time":"2026-11-24T02:00:00Z"}')
    expect(JSON.parse(settled.text)).toEqual({ day: '2026-11-23', outcome: 'settled', merchants: 1 })

    const alonce = dev.lines.filter(({ event }) => event === 'alonce').map(({ source, text }) => `${source} ${text}`)
    expect(alonce).toContainEqual(expect.stringMatching(/^payments · replayed once\/charge \(1 request, \d+ ms\)$/))
    expect(alonce).toContainEqual(expect.stringMatching(/^orders · replayed once\/book-order /))
    expect(alonce).toContainEqual(expect.stringMatching(/^settlement · acquired lock\/settlement\/2026-11-23 /))

    expect(await dev.interrupt()).toEqual({ stopped: true, left: false })
  })

  test.each(['npm', 'dev'] as const)('O13 leaves no process behind when %s is killed', async (which) => {
    const dev = start(['--no-schedule'])
    await dev.ready
    // One environment is frozen now.
    expect(await dev.ask('POST /payments', JSON.stringify(PAYMENT))).toMatchObject({ status: 200 })
    expect(await dev.killOnly(which)).toBe(false)
  })

  test('without Java and AWS, payments use an SQLite file, and the log says what is off', async () => {
    const dev = start([], { PATH: path.folder })
    expect(await dev.ready).toMatchObject({ tables: 'sqlite', routes: ['POST /payments', 'GET /provider/charges'] })
    expect(dev.lines.find(({ event }) => event === 'only-payments')?.text).toMatch(/^Orders and settlement .* are off/)

    const form = 'application/x-www-form-urlencoded'
    const [first, again] = [
      await dev.ask('POST /payments', JSON.stringify(PAYMENT)),
      await dev.ask('POST /payments', JSON.stringify(PAYMENT), form),
    ]
    expect([first.headers['idempotency-replayed'], again.headers['idempotency-replayed']]).toEqual([undefined, 'true'])
    expect([again.status, again.text]).toEqual([200, first.text])
    expect(await charges(dev)).toHaveLength(1)
    expect(await dev.ask('POST /queues/orders', JSON.stringify(ORDER))).toMatchObject({ status: 404 })
    expect(await dev.interrupt()).toEqual({ stopped: true, left: false })
  })

  test.skipIf(dynamodbMissing)('AWS_ENDPOINT_URL: the tables are created there, and used', { tags: 'slow' }, async () => {
    const { endpoint } = localConfig()
    await untilUp(String(endpoint))
    const [ALONCE_TABLE, ORDERS_TABLE] = [`alonce-${randomUUID()}`, `orders-${randomUUID()}`]
    const dev = start(['--every', '1'], { AWS_ENDPOINT_URL: String(endpoint), ALONCE_TABLE, ORDERS_TABLE })
    expect(await dev.ready).toMatchObject({ tables: 'endpoint' })
    expect(await dev.ask('POST /payments', JSON.stringify(PAYMENT))).toMatchObject({ status: 200 })
    const { Items = [] } = await new DynamoDBClient(localConfig()).send(new ScanCommand({ TableName: ALONCE_TABLE }))
    expect(Items.map(({ pk }) => pk?.S)).toContainEqual(expect.stringMatching(/^default\/once\/charge\//))
    while (!dev.lines.some(({ source, event }) => source === 'settlement' && event === 'alonce')) await delay(50)
    expect(await dev.interrupt()).toEqual({ stopped: true, left: false })
  })

  test('AWS_ENDPOINT_URL without a server: a message, and status 1', async () => {
    const dev = start([], { AWS_ENDPOINT_URL: 'http://127.0.0.1:9' })
    await expect(dev.ready).rejects.toThrow(
      /ended with 1:\nThe tables could not be created at http:\/\/127.0.0.1:9 \(from AWS_ENDPOINT_URL\)/,
    )
  })
})
