import { Readable } from 'node:stream'
import { DynamoDBClient, ListTablesCommand } from '@aws-sdk/client-dynamodb'
import { describe, expect, test, vi } from 'vitest'
import type { LockAcquire } from '../../../lib/records/command.ts'
import { lockKey } from '../../../lib/records/key.ts'
import type { RecordKey, StoredResult } from '../../../lib/records/record.ts'
import { sleep, systemRuntime } from '../../../lib/runtime.ts'
import { dynamodbStore } from '../../../lib/stores/dynamodb/store.ts'
import { PATIENT } from '../../support/patience.ts'
import { World } from '../../support/world.ts'

/**
 * The client that the store makes for itself: one middleware for all commands, so each must find its own watch. The HTTP handler
 * is the test's; all above it is the SDK.
 */

const LEASE = 10_000
const DATE = 'Tue, 24 Nov 2026 12:00:00 GMT'
const SECOND = Date.parse(DATE)

interface HandlerRequest {
  readonly headers: { readonly [name: string]: string }
  readonly body: string | Uint8Array
}
interface Reply {
  readonly status?: number
  readonly body?: object
  /** The connection breaks in the middle of the body. */
  readonly breaks?: boolean
  /** Not DynamoDB's: that of a filter on the way, which has no request id, and a clock of its own. */
  readonly filterDate?: string
}
type Answer = Reply | Error
type Handle = (request: HandlerRequest, options: { readonly abortSignal?: AbortSignal }) => Answer | Promise<Answer>

function configOver(handle: Handle) {
  const requestHandler = {
    handle: async (request: HandlerRequest, options: { readonly abortSignal?: AbortSignal }) => {
      const answer = await handle(request, options)
      if (answer instanceof Error) throw answer
      const { status = 200, body = {}, breaks = false, filterDate } = answer
      const bytes = Buffer.from(JSON.stringify(body))
      const headers = filterDate === undefined ? { date: DATE, 'x-amzn-requestid': 'id' } : { date: filterDate }
      return { response: { statusCode: status, headers, body: breaks ? Readable.from(halfOf(bytes)) : bytes } }
    },
    updateHttpClientConfig: () => undefined,
    httpHandlerConfigs: () => ({}),
  }
  const credentials = { accessKeyId: 'local', secretAccessKey: 'local' }
  return { region: 'eu-central-1', credentials, requestHandler: requestHandler as never, maxAttempts: 5 }
}

const storeOver = (handle: Handle, runtime = systemRuntime) =>
  dynamodbStore({ tableName: 'alonce', clientConfig: configOver(handle), runtime })

const acquire = (name: string): LockAcquire => ({
  type: 'lock.acquire',
  key: lockKey(name),
  owner: `owner-${name}`,
  leaseMs: LEASE,
})
async function* halfOf(bytes: Buffer) {
  yield bytes.subarray(0, bytes.length / 2)
  throw resetByPeer()
}
const resetByPeer = (): Error => Object.assign(new Error('read ECONNRESET'), { code: 'ECONNRESET' })

describe('the store’s own client', () => {
  test('learns the server’s time from its replies, errors too', async () => {
    const refusal = { __type: 'com.amazonaws.dynamodb.v20120810#ConditionalCheckFailedException', message: 'no' }
    for (const answer of [{}, { status: 400, body: refusal }]) {
      const store = storeOver(() => answer)
      await store.execute({ type: 'lock.release', key: lockKey('a'), owner: 'A' })
      const { earliest, latest } = store.now()
      expect(latest).toBeGreaterThanOrEqual(SECOND + 1000)
      expect(latest).toBeLessThan(SECOND + 10_000)
      expect(earliest).toBeLessThanOrEqual(SECOND)
    }
  })

  test('counts the requests of each command, though twenty are under way together', async () => {
    const failOnce = new Set(Array.from({ length: 10 }, (_, index) => `owner-${index * 2}`))
    const store = storeOver(async ({ body }) => {
      await new Promise(setImmediate)
      const owner = /owner-\d+/.exec(typeof body === 'string' ? body : new TextDecoder().decode(body))?.[0] ?? ''
      return failOnce.delete(owner) ? resetByPeer() : {}
    })
    await store.read(lockKey('first')) // so that the time is known
    const counted = await Promise.all(
      Array.from({ length: 20 }, async (_, index) => {
        let requests = 0
        await store.execute(acquire(String(index)), { onRequest: () => requests++ })
        return requests
      }),
    )
    expect(counted).toEqual(Array.from({ length: 20 }, (_, index) => (index % 2 === 0 ? 2 : 1)))
  })

  test('V3 does not retry behind our back, whatever its configuration says', async () => {
    let sent = 0
    let isDown = false
    const store = storeOver(({ headers }) => {
      expect(headers).not.toHaveProperty('amz-sdk-request') // of the SDK's retries: they are not even there
      if (!isDown) return {}
      sent++
      return resetByPeer()
    })
    await store.read(lockKey('first'))
    isDown = true
    let counted = 0
    const error: unknown = await store
      .execute({ type: 'lock.release', key: lockKey('a'), owner: 'A' }, { onRequest: () => counted++, timeoutMs: 500 })
      .catch((reason: unknown) => reason)
    expect(error).toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
    expect(sent).toBeGreaterThan(1)
    expect(counted).toBe(sent)
  })

  test('V6 a release that is refused after a lost answer is gone, not lost', async () => {
    const refusal = { __type: 'com.amazonaws.dynamodb.v20120810#ConditionalCheckFailedException', message: 'no' }
    const answers: Answer[] = [{}, resetByPeer(), { status: 400, body: refusal }]
    const store = storeOver(() => answers.shift() ?? {})
    await store.read(lockKey('first'))
    expect(await store.execute({ type: 'lock.release', key: lockKey('a'), owner: 'A' })).toEqual({ outcome: 'gone' })
  })

  test.each([101, 204])('a write is sent again after a proxy’s %i, even with a request id', async (status) => {
    const answers: Answer[] = [{}, { status }, {}]
    const store = storeOver(() => answers.shift() ?? resetByPeer())
    await store.read(lockKey('first'))
    expect(await store.execute({ type: 'lock.release', key: lockKey('a'), owner: 'A' })).toEqual({ outcome: 'released' })
    expect(answers).toEqual([])
  })

  test('V5 a success that is not DynamoDB’s sets no clock, and grants nothing', async () => {
    const filtered: Answer = { filterDate: 'Wed, 24 Nov 2027 12:00:00 GMT' }
    const answers: Answer[] = [{}, filtered, {}]
    const store = storeOver(() => answers.shift() ?? filtered)
    await store.read(lockKey('first'))
    let requests = 0
    expect(await store.execute(acquire('a'), { onRequest: () => requests++ })).toMatchObject({ outcome: 'acquired' })
    expect(requests).toBe(2)
    expect(store.now().latest).toBeLessThan(SECOND + 10_000)
    const filteredOnly = store.execute(acquire('b'), { timeoutMs: 500 })
    await expect(filteredOnly).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
  })

  test('says what is missing where the first answer is not DynamoDB’s', async () => {
    const store = storeOver(() => ({ filterDate: DATE }))
    await expect(store.read(lockKey('a'))).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: expect.stringContaining('"x-amzn-requestid"'),
    })
  })

  test('sends again when the connection breaks within a refusal', async () => {
    const refusal = { __type: 'com.amazonaws.dynamodb.v20120810#ConditionalCheckFailedException', message: 'no' }
    const answers: Answer[] = [{}, { status: 400, body: refusal, breaks: true }]
    const store = storeOver(() => answers.shift() ?? {})
    await store.read(lockKey('first'))
    expect(await store.execute(acquire('a'))).toMatchObject({ outcome: 'acquired' })
  })

  test('I26 stores a result of 6 MB over a line of 5 Mbit/s', async () => {
    const world = new World()
    const process = world.client()
    let freeAtMs = 0
    const store = storeOver(async ({ body }) => {
      const now = process.clock.monotonic()
      freeAtMs = Math.max(now, freeAtMs) + body.length / 625
      await sleep(process.timer, freeAtMs - now)
      return {}
    }, process)
    await world.run(store.read(lockKey('first')))
    const result: StoredResult = { form: 'value', codec: 'json', body: new Uint8Array(6 * 1024 * 1024) }
    const key = 'once/export/1' as RecordKey
    const completion = store.execute({ type: 'once.complete', key, owner: 'A', result, retainMs: 1000 })
    expect(await world.run(completion)).toEqual({ outcome: 'completed' })
  })

  test('aborts the HTTP request that it no longer waits for, and no other', async () => {
    const world = new World()
    const process = world.client()
    const signals: AbortSignal[] = []
    let hangs = true
    const store = storeOver((_request, { abortSignal }) => {
      if (abortSignal) signals.push(abortSignal)
      return hangs ? new Promise<never>(() => undefined) : {}
    }, process)
    const hung = world.run(store.execute(acquire('a'), { timeoutMs: 700 }))
    await expect(hung).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', cause: { name: 'TimeoutError' } })
    hangs = false
    await world.track(store.read(lockKey('b')))
    expect(signals.map((signal) => signal.aborted)).toEqual([true, false])
    expect(process.pendingTimers).toBe(0)
  })
})

test('nothing waits for the rate limiter of a caller’s client in adaptive mode, but the caller’s own requests', async () => {
  const signatures: unknown[] = []
  const config = configOver(({ headers }) => {
    const isFirst = signatures.push(headers['authorization']) === 1
    return isFirst ? { status: 400, body: { __type: 'ThrottlingException' } } : {}
  })
  const client = new DynamoDBClient({ ...config, retryMode: 'adaptive' })
  const wait = vi.spyOn(Object(await client.config.retryStrategy()).rateLimiter, 'getSendToken')
  await dynamodbStore({ tableName: 'alonce', client, ...PATIENT }).read(lockKey('a'))
  expect(signatures).toEqual([expect.any(String), expect.any(String)])
  expect(wait).not.toHaveBeenCalled()
  await client.send(new ListTablesCommand())
  expect(wait).toHaveBeenCalledOnce()
})

test('a wrapper may show the configuration as it was given', async () => {
  const real = new DynamoDBClient(configOver(() => ({})))
  const client = { send: real.send.bind(real), config: { retryStrategy: await real.config.retryStrategy() } }
  expect(await dynamodbStore({ tableName: 'alonce', client, ...PATIENT }).read(lockKey('a'))).toBeUndefined()
})
