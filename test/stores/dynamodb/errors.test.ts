import { randomBytes, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { CreateTableCommand, DynamoDBClient, UpdateItemCommand } from '@aws-sdk/client-dynamodb'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { onceKey } from '../../../lib/idempotency/key.ts'
import { acquireLock, withIdempotency, withLock } from '../../../lib/index.ts'
import { lockKey } from '../../../lib/records/key.ts'
import { type Runtime, systemRuntime } from '../../../lib/runtime.ts'
import { judge } from '../../../lib/stores/dynamodb/errors.ts'
import { createTable, dynamodbStore } from '../../../lib/stores/dynamodb/store.ts'
import { ofTransaction } from '../../../lib/stores/dynamodb/transact.ts'
import type { Store } from '../../../lib/stores/store.ts'
import { openDynamoDB } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing, localConfig, testTable } from '../../support/dynamodb-table.ts'
import { PATIENCE_MS, PATIENT } from '../../support/patience.ts'
import { World } from '../../support/world.ts'

const key = lockKey('a')
const acquire = { type: 'lock.acquire', key, owner: 'A', leaseMs: 10_000 } as const

/** The recipe of `guarantees.md`. */
function madeAnew() {
  const make = () => new DynamoDBClient().config.credentialDefaultProvider({}) as DynamoDBClient['config']['credentials']
  let source = make()
  return (options?: object) => {
    if (Object(options).forceRefresh) source = make()
    return source(options)
  }
}

async function stage() {
  const world = new World()
  const shared = await openDynamoDB(world)
  return { world, shared, ...(await shared.connectAtWork(world.client())) }
}

/** DynamoDB's error bodies as AWS sends them. */
const body = (type: string, message: string) => ({ __type: `com.amazonaws.dynamodb.v20120810#${type}`, message })
const coral = (type: string, message: string) => ({ __type: `com.amazon.coral.service#${type}`, message })

const operation = { operation: 'taken', key: 'a' }
const TAKERS = [
  ['a lock', lockKey('taken'), 'lock.acquire', (store: Store): Promise<unknown> => acquireLock({ store, key: 'taken' })],
  [
    'an operation',
    onceKey('taken', operation),
    'once.begin',
    (store: Store) => withIdempotency({ store, ...operation }, () => 1),
  ],
] as const

describe.skipIf(dynamodbMissing)('errors of DynamoDB say what to do', () => {
  test('an absent table', async () => {
    const { world, shared } = await stage()
    const { wire, store } = shared.connect(world.client(), { tableName: 'no-such-table' })
    const failed = world.run(store.execute(acquire))
    await expect(failed).rejects.toMatchObject({
      name: 'AlonceStoreNotFound',
      code: 'STORE_NOT_FOUND',
      cause: { name: 'ResourceNotFoundException' },
    })
    await expect(failed).rejects.toThrow(/"no-such-table" does not exist in this account and region/)
    expect(wire.sent).toHaveLength(1)
  })

  test.each([
    [
      'AccessDeniedException',
      coral('AccessDeniedException', 'User: arn:aws:iam::1:user/a is not authorized to perform: dynamodb:UpdateItem'),
    ],
    [
      'UnrecognizedClientException',
      coral('UnrecognizedClientException', 'The security token included in the request is invalid.'),
    ],
    ['ExpiredTokenException', coral('ExpiredTokenException', 'The security token included in the request is expired')],
    ['IncompleteSignatureException', coral('IncompleteSignatureException', 'Authorization header requires ...')],
  ])('refused credentials or permissions: %s', async (name, answer) => {
    const { world, server, wire, store } = await stage()
    server.answer = () => ({ status: 400, body: answer })
    const failed = world.run(store.execute(acquire))
    await expect(failed).rejects.toMatchObject({ code: 'STORE_DENIED', cause: { name } })
    await expect(failed).rejects.toThrow(/Grant GetItem, UpdateItem and Query/)
    // The client may have a new key by then.
    expect(wire.sent).toHaveLength(/^(Expired|Unrecognized)/.test(name) ? 2 : 1)
  })

  test('L1 a client that turns errors into values grants no lock', async () => {
    const [{ tableName }, real] = [await testTable(), new DynamoDBClient(localConfig())]
    const send = (command: never, options: never) => real.send(command, options).catch((error) => ({ error }))
    const store = dynamodbStore({ tableName, client: { send } as never, ...PATIENT })
    const mine = { ...acquire, key: lockKey(randomUUID()) }
    await store.execute(mine)
    await expect(store.execute({ ...mine, owner: 'B' })).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'client' })
  })

  test.each([
    ['a fallback, and sends nothing', async () => ({ fallback: true })],
    ['the output within an object of its own', async (send: () => Promise<unknown>) => ({ data: await send() })],
  ])('L1 nor does one that returns %s', async (_, wrap) => {
    const [{ tableName }, real] = [await testTable(), new DynamoDBClient(localConfig())]
    let calls = 0
    const send = (command: never, options: never) =>
      calls++ === 0 ? real.send(command, options) : wrap(() => real.send(command, options))
    const store = dynamodbStore({ tableName, client: { send } as never, ...PATIENT })
    await store.read(key)
    const mine = { ...acquire, key: lockKey(randomUUID()) }
    await expect(store.execute(mine)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'client' })
  })

  test.each([500, 'reset'])('L1 nor does it where the answer was %s', async (statusCode) => {
    const headers = { 'x-amzn-requestid': 'id', date: new Date().toUTCString() }
    let requests = 0
    const handle = async () => {
      const isFirst = requests++ === 0
      if (!isFirst && statusCode === 'reset') throw new Error('socket hang up')
      return { response: { statusCode: isFirst ? 200 : statusCode, headers, body: Buffer.from('{}') } }
    }
    const real = new DynamoDBClient(localConfig({ maxAttempts: 1, requestHandler: { handle } as never }))
    const send = (command: never, options: never) => real.send(command, options).catch((error) => ({ error }))
    const store = dynamodbStore({ tableName: 'alonce', client: { send } as never })
    await store.read(key)
    await expect(store.execute(acquire)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'client' })
  })

  test('no credentials at all: nothing is sent', async () => {
    const credentials = async (): Promise<never> => {
      throw Object.assign(new Error('Could not load credentials from any providers'), { name: 'CredentialsProviderError' })
    }
    const store = dynamodbStore({ tableName: 'alonce', clientConfig: localConfig({ credentials }) })
    await expect(store.execute(acquire)).rejects.toMatchObject({ code: 'STORE_DENIED' })
  })

  test.each([{ name: 'CredentialsProviderError' }, { code: 'ECONNREFUSED' }, { name: 'Throttling' }])(
    'an answer is lost, and the client’s own retry gets no credentials (%j): the write may be applied',
    async (failure) => {
      const client = new DynamoDBClient(localConfig({ maxAttempts: 2 }))
      const store = dynamodbStore({ ...(await testTable()), client, ...PATIENT, maxAttempts: 1 })
      const key = lockKey(randomUUID())
      await store.read(key)
      const { requestHandler } = client.config
      const handle = requestHandler.handle.bind(requestHandler)
      vi.spyOn(requestHandler, 'handle').mockImplementationOnce(async (request) => {
        await handle(request)
        vi.spyOn(client.config, 'signer').mockRejectedValueOnce(Object.assign(new Error('away'), failure))
        throw Object.assign(new Error('socket hang up'), { code: 'ECONNRESET' })
      })
      await expect(store.execute({ ...acquire, key })).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
      expect(await store.read(key)).toMatchObject({ holder: { owner: 'A' } })
    },
  )

  const refusingFirstKey = (refusal = 'ExpiredTokenException') =>
    ({
      handle: async ({ headers: { authorization, 'x-amz-target': target = '' } }: { headers: Record<string, string> }) => {
        const has = (id: string) => authorization?.includes(`Credential=${id}/`)
        const isDenied = has('role') || (has('reader') && !target.endsWith('GetItem'))
        const name = has('key1') ? refusal : isDenied && 'AccessDeniedException'
        const answer = Buffer.from(JSON.stringify(name ? coral(name, 'old') : {}))
        const headers = { 'x-amzn-requestid': 'id', date: new Date().toUTCString() }
        return { response: { statusCode: name ? 400 : 200, headers, body: answer } }
      },
    }) as never

  async function storeWithout(action: string) {
    const world = new World()
    const { server, store } = (await openDynamoDB(world)).connect(world.client())
    const denial = { status: 400, body: coral('AccessDeniedException', 'not authorized') }
    server.answer = (target) => (target.endsWith(action) ? denial : undefined)
    return { world, store }
  }

  test.each(['GetItem', 'UpdateItem'])('I33 a role without %s runs no operation, and gets no lock', async (action) => {
    const { world, store } = await storeWithout(action)
    const denied = { code: 'STORE_DENIED' }
    for (const [, , , take] of [...TAKERS, ...TAKERS]) await expect(world.run(take(store))).rejects.toMatchObject(denied)
  })

  test('I33 a role without Query refuses the duplicate of a large result, and does not run it again', async () => {
    const { world, store } = await storeWithout('Query')
    const charge = vi.fn(() => randomBytes(5000).toString('hex'))
    const deliver = () => world.run(withIdempotency({ store, ...operation, onStoreUnavailable: 'run-unprotected' }, charge))
    await deliver()
    await expect(deliver()).rejects.toMatchObject({ code: 'STORE_DENIED' })
    expect(charge).toHaveBeenCalledOnce()
  })

  test('a role needs no PutItem, also for a large step, a retry and a large result', async () => {
    const { world, store } = await storeWithout('PutItem')
    const receipt = randomBytes(5000).toString('hex')
    const [charge, ship] = [vi.fn(() => receipt), vi.fn().mockRejectedValueOnce(new Error('no van'))]
    const deliver = () =>
      world.run(
        withIdempotency({ store, ...operation }, async (order) => {
          const charged = await order.checkpoint('charge', charge)
          await ship()
          return charged
        }),
      )
    await expect(deliver()).rejects.toThrow('no van')
    for (const _ of ['retry', 'duplicate']) expect(await deliver()).toBe(receipt)
    expect([charge.mock.calls.length, ship.mock.calls.length]).toEqual([1, 2])
  })

  test.for([
    ['have expired', 'ExpiredTokenException'],
    ['were revoked', 'UnrecognizedClientException'],
  ])('I40 credentials that %s are read anew from their file', async ([, refusal], { onTestFinished }) => {
    const file = join(tmpdir(), `alonce-credentials-${randomUUID()}`)
    const issue = (id: string): void => writeFileSync(file, `[default]\naws_access_key_id=${id}\naws_secret_access_key=secret\n`)
    vi.stubEnv('AWS_SHARED_CREDENTIALS_FILE', file)
    onTestFinished(() => {
      vi.unstubAllEnvs()
      rmSync(file)
    })
    let nowMs = 0
    const store = dynamodbStore({
      tableName: 'alonce',
      clientConfig: { region: 'us-east-1', requestHandler: refusingFirstKey(refusal) },
      runtime: { ...systemRuntime, clock: { monotonic: () => nowMs, wall: () => Date.now() } },
    })
    issue('key1')
    await expect(store.read(key)).rejects.toMatchObject({ code: 'STORE_DENIED' })
    issue('key2')
    nowMs += 1500
    // Within the call that has met the old key: nobody sends a release again.
    expect(await store.read(key)).toBeUndefined()
  })

  test.each([
    ['has failed once', {}, {}],
    ['was late with the new key', { AccessKeyId: 'key1' }, {}],
    ['is named as the guarantees say, and has failed once', {}, { credentials: madeAnew() }],
  ])('I40 a source that %s is asked again at once: the SDK would wait a minute', async (_, mishap, named) => {
    let issued: object = { AccessKeyId: 'key1' }
    const rest = { SecretAccessKey: 'secret', Token: 'token', Expiration: '2100-01-01T00:00:00Z' }
    const source = createServer((_request, response) => response.end(JSON.stringify({ ...issued, ...rest })))
    await once(source.listen(0, '127.0.0.1'), 'listening')
    vi.stubEnv('AWS_CONTAINER_CREDENTIALS_FULL_URI', `http://127.0.0.1:${(source.address() as AddressInfo).port}/`)
    vi.stubEnv('AWS_SHARED_CREDENTIALS_FILE', randomUUID())
    onTestFinished(() => {
      vi.unstubAllEnvs()
      source.close().closeAllConnections()
    })
    source.once('request', () => {
      issued = mishap
    })
    const clientConfig = { region: 'us-east-1', requestHandler: refusingFirstKey(), ...named }
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, maxAttempts: 1, ...PATIENT })
    await expect(store.read(key)).rejects.toThrow()
    issued = { AccessKeyId: 'key2' }
    await store.read(key).catch(String)
    expect(await store.read(key)).toBeUndefined()
  })

  test('I40 a new key keeps what the SDK has learned of our wrong clock', async () => {
    let issued = 0
    const credentials = async () => ({ accessKeyId: `key${++issued}`, secretAccessKey: 'secret' })
    const gate: { handle(request: object): Promise<{ response: { headers: { date: string } } }> } = refusingFirstKey()
    const years: string[] = []
    const handle = async (request: { headers: { 'x-amz-date': string } }) => {
      years.push(request.headers['x-amz-date'].slice(0, 4))
      const answer = await gate.handle(request)
      answer.response.headers.date = new Date('2090-06-01').toUTCString()
      return answer
    }
    await dynamodbStore({
      tableName: 'alonce',
      clientConfig: localConfig({ credentials, requestHandler: { handle } as never }),
      ...PATIENT,
    }).read(key)
    expect([issued, years.at(-1)]).toEqual([2, '2090'])
  })

  test('L8 all requests that meet a deleted key wait for the new one, however slow its source', async () => {
    const keys = ['key1', 'key2']
    const credentials = async () => {
      await new Promise((resolve) => systemRuntime.timer.after(200, () => resolve(0)))
      return { accessKeyId: keys.shift() ?? 'key2', secretAccessKey: 'secret' }
    }
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey('UnrecognizedClientException') })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, ...PATIENT })
    expect(await Promise.all([1, 2, 3].map(() => store.read(key)))).toEqual([undefined, undefined, undefined])
  })

  test('I33 a key that was refused is no outage, though the new one takes longer than the call', async () => {
    const world = new World()
    const keys = [{ accessKeyId: 'key1', secretAccessKey: 'secret' }]
    const asked = Promise.withResolvers<void>()
    const credentials = async () => keys.pop() ?? new Promise<never>(() => asked.resolve())
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey('UnrecognizedClientException') })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime: world.client() })
    const failure = store.execute(acquire).catch((error: unknown) => error)
    await asked.promise
    expect(await world.run(failure)).toMatchObject({ code: 'STORE_UNAVAILABLE', key })
  })

  test('a token that has expired at the source of the credentials is a denial: nothing was written', async () => {
    const last = { accessKeyId: 'key2', secretAccessKey: 'secret', expiration: new Date(0) }
    const credentials = async () => {
      if (last.accessKeyId === 'key1') throw Object.assign(new Error('Token expired'), { name: 'ExpiredTokenException' })
      return last
    }
    const store = dynamodbStore({
      tableName: 'alonce',
      clientConfig: localConfig({ credentials, requestHandler: refusingFirstKey() }),
    })
    await store.read(key)
    last.accessKeyId = 'key1'
    await expect(store.execute(acquire)).rejects.toMatchObject({ code: 'STORE_DENIED' })
  })

  test('I40 a source that comes back with the last sending has denied nothing: that would end an election', async () => {
    const ids = ['key1', undefined, 'key2']
    const credentials = async () => ({ accessKeyId: ids.shift() ?? expect.unreachable('away'), secretAccessKey: 'secret' })
    const runtime = { ...systemRuntime, clock: { monotonic: () => 0, wall: () => Date.now() } }
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey() })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime, ...PATIENT, maxAttempts: 2 })
    await expect(store.read(key)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', key })
    expect(await store.read(key)).toBeUndefined()
  })

  test.each([
    ['DynamoDB', refusingFirstKey('IncompleteSignatureException')],
    ['Node', undefined],
  ])('I40 a malformed key that %s refuses is not kept', async (_, requestHandler) => {
    let [issued, nowMs] = [0, 0]
    const credentials = async () => ({
      accessKeyId: `key${++issued}`,
      secretAccessKey: 'secret',
      sessionToken: issued === 1 ? '\0' : 'a',
    })
    const runtime = { ...systemRuntime, clock: { monotonic: () => nowMs, wall: () => Date.now() } }
    const clientConfig = localConfig({ credentials, ...(requestHandler === undefined ? {} : { requestHandler }) })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime, ...PATIENT, maxAttempts: 1 })
    for (nowMs of [0, 2000]) await expect(store.read(key)).rejects.toThrow()
    expect(issued).toBe(2)
  })

  test.each([
    ['in four minutes', 240_000, [1, 1, 1, 2]],
    ['in the past, by our fast clock', -1000, [1, 1, 2, 3]],
  ])('I40 a key that ends %s is not replaced each second: AWS would know none of them', async (_, lifeMs, asked) => {
    let [issued, nowMs] = [0, 0]
    const credentials = async () => ({
      accessKeyId: `new${++issued}`,
      secretAccessKey: 'secret',
      expiration: new Date(Date.now() + lifeMs),
    })
    const runtime = { ...systemRuntime, clock: { monotonic: () => nowMs, wall: () => Date.now() } }
    const store = dynamodbStore({
      tableName: 'alonce',
      clientConfig: localConfig({ credentials, requestHandler: refusingFirstKey() }),
      runtime,
    })
    const keys = new Set<number>()
    const counts: number[] = []
    for (nowMs of [0, 10_000, 100_000, 140_000]) counts.push(await store.read(key).then(() => keys.add(issued).size))
    expect(counts).toEqual(asked)
  })

  test('L3 credentials that have expired are fetched anew, although they are still good by our slow clock', async () => {
    let issued = 0
    const expiration = new Date(Date.now() + 3_600_000)
    const credentials = async () => ({ accessKeyId: `key${++issued}`, secretAccessKey: 'secret', expiration })
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey() })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig })
    expect(await store.read(key)).toBeUndefined()
    expect(issued).toBe(2)
  })

  test.each([
    ['a new key that AWS does not know yet is kept for a while: its source may make another each time', true, [2, 2, 2, 3]],
    ['a source that still has the revoked key is asked once a second', false, [2, 2, 3, 4]],
  ])('I40 %s', async (_, makesKeys, asked) => {
    let [issued, nowMs] = [0, 0]
    const credentials = async () => ({ secretAccessKey: `secret${++issued}`, accessKeyId: `key1/${makesKeys ? issued : 0}` })
    const runtime = { ...systemRuntime, clock: { monotonic: () => nowMs, wall: () => Date.now() } }
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey('UnrecognizedClientException') })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime })
    const counts: number[] = []
    for (nowMs of [0, 500, 10_000, 20_000]) counts.push(await store.read(key).then(Number, () => issued))
    expect(counts).toEqual(asked)
  })

  test('I40 a new key is kept no longer in a process that was frozen, whose monotonic clock has stood still', async () => {
    let [issued, frozenMs] = [0, 0]
    const credentials = async () => ({ secretAccessKey: 'secret', accessKeyId: ++issued < 3 ? `key1/${issued}` : 'key2' })
    const runtime = { ...systemRuntime, clock: { monotonic: () => 0, wall: () => Date.now() + frozenMs } }
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey('UnrecognizedClientException') })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime })
    await expect(store.read(key)).rejects.toMatchObject({ code: 'STORE_DENIED' })
    frozenMs = 20_000
    expect(await store.read(key)).toBeUndefined()
  })

  test.each(['awake', 'frozen'])(
    'I40 where the machine’s role stands in without rights, the source is asked again: %s',
    async (state) => {
      let nowMs = 0
      const keys = ['key1', 'role', 'key2']
      const credentials = async () => ({ accessKeyId: keys.shift() as string, secretAccessKey: 'secret' })
      const clock = { monotonic: () => (state === 'awake' ? nowMs : 0), wall: () => Date.now() + (state === 'awake' ? 0 : nowMs) }
      const runtime = { ...systemRuntime, clock }
      const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey('UnrecognizedClientException') })
      const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime })
      for (nowMs of [0, 1000, 16_000]) await expect(store.read(key)).rejects.toMatchObject({ code: 'STORE_DENIED' })
      expect(await store.read(key)).toBeUndefined()
    },
  )

  const release = { type: 'lock.release', key, owner: 'A' } as const

  test.each([
    ['is of a session that was revoked', 'key1', 'AccessDeniedException'],
    ['has the secret of another, from a file that was half written', 'key1', 'InvalidSignatureException'],
    ['is that of a role that may only read', 'reader', undefined],
  ])('I40 so it is where no write passes any more, because the key %s', async (_, id, refusal) => {
    let nowMs = 0
    const first = { accessKeyId: 'key2', secretAccessKey: 'secret' }
    const answers = [first, { ...first }]
    const credentials = async () => answers.shift() as never
    const runtime = { ...systemRuntime, clock: { monotonic: () => nowMs, wall: () => nowMs } }
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey(refusal) })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime, maxAttempts: 1 })
    await store.execute(release)
    first.accessKeyId = id
    for (nowMs of [1000, 4000]) {
      await expect(store.execute(release)).rejects.toThrow()
      await store.read(key).catch(String)
    }
    expect(await store.execute(release)).toMatchObject({ outcome: 'released' })
  })

  test('I40 a source that has once answered without a key is asked again: the SDK would keep that answer for good', async () => {
    const answers = [{}, { accessKeyId: 'key2', secretAccessKey: 'secret' }]
    const clientConfig = localConfig({ credentials: async () => answers.shift() as never, requestHandler: refusingFirstKey() })
    expect(await dynamodbStore({ tableName: 'alonce', clientConfig }).read(key)).toBeUndefined()
  })

  test('I40 a key that writes is kept, though it lacks the right for another request', async () => {
    let [issued, nowMs, isDenied] = [0, 0, false]
    const credentials = async () => ({ accessKeyId: `good${++issued}`, secretAccessKey: 'secret' })
    const gate: { handle(request: object): unknown } = refusingFirstKey()
    const handle = (request: object) => gate.handle(isDenied ? { headers: { authorization: 'Credential=role/' } } : request)
    const runtime = { ...systemRuntime, clock: { monotonic: () => nowMs, wall: () => nowMs } }
    const clientConfig = localConfig({ credentials, requestHandler: { handle } as never })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime })
    for (nowMs of [0, 20_000, 40_000]) {
      isDenied = false
      await store.execute(release)
      isDenied = true
      for (const _ of [1, 2]) await expect(store.read(key)).rejects.toMatchObject({ code: 'STORE_DENIED' })
    }
    expect(issued).toBe(1)
  })

  /** A store that has worked, and whose first credentials have ended. `next` says when the later ones come. */
  async function refreshing(
    next: (issued: number, options?: object) => Promise<void> | undefined,
    whoKnows = 'the SDK',
    config = {},
  ) {
    let [issued, nowMs, patienceMs] = [0, 0, 0]
    const issue = () => ({ accessKeyId: 'key2', secretAccessKey: 'secret', expiration: new Date('2100-01-01') })
    const [first, startMs] = [issue(), Date.now()]
    const credentials = async (options?: object) => {
      if (++issued > 1) await next(issued, options)
      return issued > 1 ? issue() : first
    }
    const runtime: Runtime = {
      ...systemRuntime,
      clock: { monotonic: () => nowMs, wall: () => startMs + nowMs },
      timer: { after: (ms, work) => systemRuntime.timer.after(ms && patienceMs, work) },
    }
    const clientConfig = { ...localConfig({ credentials, requestHandler: refusingFirstKey() }), ...config }
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, maxAttempts: 1, runtime })
    const readAt = (seconds: number, ms = PATIENCE_MS) => {
      ;[nowMs, patienceMs] = [seconds * 1000, ms]
      return store.read(key)
    }
    await readAt(0)
    if (whoKnows === 'the SDK') first.expiration.setTime(startMs + 1)
    first.accessKeyId = 'key1'
    const failsAt = async (seconds: number, withIssued: number): Promise<void> => {
      await expect(readAt(seconds, 20)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
      await expect.poll(() => issued).toBe(withIssued)
    }
    return { readAt, failsAt, issued: () => issued }
  }

  test.each(['the SDK', 'only DynamoDB'])(
    'L3 a lost request for credentials does not stop the store for good, if %s knows of their end',
    async (who) => {
      const { readAt, failsAt, issued } = await refreshing(
        (issued) => (issued === 2 ? new Promise(() => undefined) : undefined),
        who,
      )
      await failsAt(60, 2)
      if (who === 'only DynamoDB') await failsAt(64, 2)
      expect([await readAt(66), issued()]).toEqual([undefined, 3])
    },
  )

  test('L3 after a lost request a provider of the user’s is told to begin anew: it would wait for that request too', async () => {
    const { readAt, failsAt } = await refreshing((issued, options) =>
      issued > 2 && Object(options).forceRefresh ? undefined : new Promise(() => undefined),
    )
    await failsAt(60, 2)
    expect(await readAt(66)).toBeUndefined()
  })

  test.each([
    ['fails', 200_000, () => Promise.reject(new Error('away'))],
    ['is silent', 200_000, () => new Promise(() => undefined)],
    ['answers with nothing', 200_000, async () => undefined],
    ['answers without a key', 200_000, async () => ({})],
    ['is silent, and our clock two hours ahead', -3_600_000, () => new Promise(() => undefined)],
  ])('I40 a key that DynamoDB takes is kept while its source %s', async (_, leftMs, mishap) => {
    let [nowMs, asked] = [0, 0]
    const good = { accessKeyId: 'key2', secretAccessKey: 'secret', expiration: new Date(Date.now() + leftMs) }
    const credentials = async () => (nowMs > 0 && ++asked ? mishap() : good) as never
    const runtime = { ...systemRuntime, clock: { monotonic: () => nowMs, wall: () => Date.now() } }
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey() })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime, maxAttempts: 1, ...PATIENT })
    for (nowMs of [0, 2000, 10_000, 100_000]) expect(await store.read(key)).toBeUndefined()
    expect(asked).toBeGreaterThan(0)
  })

  test.each([
    ['before the old one ends', [0, 100, 101, 250]],
    ['after a pause in which the old one has ended', [0, 250]],
  ])('I40 the next key is fetched %s, and no request is refused', async (_, times) => {
    let seconds = 0
    const startMs = Date.now()
    const first = { accessKeyId: 'first', secretAccessKey: 'secret', expiration: new Date(startMs + 200_000) }
    const credentials = async () => (seconds ? setImmediate({ accessKeyId: 'key2', secretAccessKey: 'secret' }) : first)
    const clock = { monotonic: () => seconds * 1000, wall: () => startMs + seconds * 1000 }
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey() })
    const store = dynamodbStore({
      tableName: 'alonce',
      clientConfig,
      runtime: { ...systemRuntime, clock },
      maxAttempts: 1,
      ...PATIENT,
    })
    for (seconds of times) {
      if (seconds > 200) first.accessKeyId = 'key1'
      expect(await setImmediate(await store.read(key))).toBeUndefined()
    }
  })

  test('credentials may hide their secret, as those of version 2 of the SDK do', async () => {
    const credentials = Object.defineProperty({ accessKeyId: 'key2' }, 'secretAccessKey', { value: 'secret' }) as never
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey() })
    expect(await dynamodbStore({ tableName: 'alonce', clientConfig, ...PATIENT }).read(key)).toBeUndefined()
  })

  test.each([
    ['by our clock', 200_000],
    ['as only DynamoDB knows', 250_000],
  ])('I40 a source that was long silent is asked at once when the key ends, %s', async (_, lifeMs) => {
    let seconds = 0
    const startMs = Date.now()
    const first = { accessKeyId: 'first', secretAccessKey: 'secret', expiration: new Date(startMs + lifeMs) }
    const later = () => (seconds > 200 ? { accessKeyId: 'key2', secretAccessKey: 'secret' } : new Promise<never>(() => undefined))
    const clock = { monotonic: () => seconds * 1000, wall: () => startMs + seconds * 1000 }
    const clientConfig = localConfig({ credentials: async () => (seconds ? later() : first), requestHandler: refusingFirstKey() })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, runtime: { ...systemRuntime, clock }, ...PATIENT })
    for (seconds of [0, 100, 110, 190, 201]) {
      if (seconds > 200) first.accessKeyId = 'key1'
      expect(await store.read(key)).toBeUndefined()
    }
  })

  test('I33 a source that is away when the key ends is no denial, which would end an election; nor may anything run unprotected', async () => {
    const keys = [{ accessKeyId: 'key1', secretAccessKey: 'secret' }]
    const away = Object.assign(new Error('Status 500'), { name: 'CredentialsProviderError' })
    const credentials = async () => keys.pop() ?? Promise.reject(away)
    const clientConfig = localConfig({ credentials, requestHandler: refusingFirstKey() })
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, maxAttempts: 2, ...PATIENT })
    await expect(store.execute(acquire)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', key, cause: { cause: away } })
  })

  test('I40 a new key changes no endpoint: the file that names it may be away just then', async () => {
    onTestFinished(() => void vi.unstubAllEnvs())
    vi.stubEnv('AWS_ENDPOINT_URL_DYNAMODB', 'http://private.invalid')
    const [hosts, gate]: [Set<string>, { handle(request: object): unknown }] = [new Set(), refusingFirstKey()]
    const handle = (request: { hostname: string }) => hosts.add(request.hostname) && vi.unstubAllEnvs() && gate.handle(request)
    const credentials = async () => ({ accessKeyId: `key${hosts.size + 1}`, secretAccessKey: 'secret' })
    const clientConfig = { region: 'us-east-1', credentials, requestHandler: { handle } as never }
    await dynamodbStore({ tableName: 'alonce', clientConfig, ...PATIENT }).read(key)
    expect([...hosts]).toEqual(['private.invalid'])
  })

  test('L3 the client that asks again keeps the region: its source may be away too', async () => {
    onTestFinished(() => void vi.unstubAllEnvs())
    vi.stubEnv('AWS_REGION', 'eu-west-1')
    const lost = (issued: number) => (issued === 2 ? new Promise<void>(() => undefined) : undefined)
    const { readAt, failsAt } = await refreshing(lost, 'the SDK', { region: undefined })
    vi.stubEnv('AWS_REGION', 'not a region!')
    await failsAt(60, 2)
    expect(await readAt(66)).toBeUndefined()
  })

  test('L3 a lost request that follows refusals does not stop it either', async () => {
    const refusal = () => Promise.reject(Object.assign(new Error('STS is away'), { name: 'TimeoutError' }))
    const { readAt, failsAt, issued } = await refreshing((n) => (n <= 5 ? refusal() : n === 6 ? new Promise(() => 0) : undefined))
    for (const seconds of [60, 66]) await expect(readAt(seconds)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    await failsAt(66.5, 6)
    expect([await readAt(73), issued()]).toEqual([undefined, 7])
  })

  test('L3 nor do two in a row', async () => {
    const { readAt, failsAt, issued } = await refreshing((issued) => (issued <= 3 ? new Promise(() => undefined) : undefined))
    await failsAt(60, 2)
    await failsAt(66, 3)
    expect([await readAt(87), issued()]).toEqual([undefined, 4])
  })

  test('L3 after a long silence, their source is still asked every 80 seconds', async () => {
    const { readAt, failsAt, issued } = await refreshing((issued) => (issued <= 5 ? new Promise(() => undefined) : undefined))
    for (const [index, second] of [60, 66, 87, 168].entries()) await failsAt(second, 2 + index)
    expect([await readAt(249), issued()]).toEqual([undefined, 6])
  })

  test('L3 credentials that are only slow are waited for longer each time', async () => {
    const slow = Promise.withResolvers<void>()
    const { readAt, failsAt, issued } = await refreshing(() => slow.promise)
    await failsAt(60, 2)
    await failsAt(66, 3)
    await failsAt(85, 3)
    await failsAt(87, 4)
    await failsAt(166, 4)
    slow.resolve()
    expect([await readAt(166), issued()]).toEqual([undefined, 4])
  })

  test('no region: the option is named', async () => {
    const store = dynamodbStore({
      tableName: 'alonce',
      clientConfig: { ...localConfig(), region: (async () => Promise.reject(new Error('Region is missing'))) as never },
    })
    await expect(store.execute(acquire)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'clientConfig' })
  })

  test('L3 a signature refused because our clock is wrong: the SDK has learned the time, so it is signed anew, once', async () => {
    const { world, server, wire, store } = await stage()
    const skewed = {
      status: 400,
      body: coral('InvalidSignatureException', 'Signature expired: 20260115T110000Z is now earlier than ...'),
    }
    let refusals = 1
    server.answer = () => (refusals-- > 0 ? skewed : undefined)
    expect(await world.run(store.execute(acquire))).toMatchObject({ outcome: 'acquired' })
    expect(wire.sent).toHaveLength(2)
    refusals = 9
    await expect(world.run(store.execute(acquire))).rejects.toMatchObject({ code: 'STORE_DENIED' })
    expect(wire.sent).toHaveLength(4)
  })

  test('I33 a key that was refused is no outage, though the second try fails otherwise', async () => {
    const { world, server, store } = await stage()
    const refusals = [{ status: 400, body: coral('ExpiredTokenException', 'old') }]
    server.answer = () => refusals.pop() ?? { status: 500, body: coral('InternalServerError', 'away') }
    await expect(world.run(store.execute(acquire))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', key })
  })

  async function tableWithKey(AttributeName: string): Promise<Store> {
    const { client } = await testTable()
    const TableName = `alonce-${randomUUID()}`
    await client.send(
      new CreateTableCommand({
        TableName,
        BillingMode: 'PAY_PER_REQUEST',
        AttributeDefinitions: [{ AttributeName, AttributeType: 'S' }],
        KeySchema: [{ AttributeName, KeyType: 'HASH' }],
      }),
    )
    return dynamodbStore({ tableName: TableName, clientConfig: localConfig() })
  }

  test('I33 nothing runs on a table without the sort key', async () => {
    const options = { store: await tableWithKey('pk'), operation: 'pay', key: 1, onEvent: () => undefined }
    const pay = () => withIdempotency(options, () => 'charged').catch(({ code }) => code)
    expect([await pay(), await pay()]).toEqual(['STORE_SCHEMA', 'STORE_SCHEMA'])
  })

  test('a table with other keys', async () => {
    const store = await tableWithKey('id')
    await expect(store.execute(acquire)).rejects.toMatchObject({ code: 'STORE_SCHEMA' })
    await expect(store.read(key)).rejects.toThrow(/partition key "pk" and the sort key "sk"/)
  })

  test('a record that would burst the item', async () => {
    const { store } = await stage()
    const labelled = store.execute({ ...acquire, label: 'x'.repeat(410_000) })
    await expect(labelled).rejects.toMatchObject({ code: 'RESULT_TOO_LARGE' })
  })

  test('an error that nobody knows is told with its cause, and not tried again', async () => {
    const { world, server, wire, store } = await stage()
    server.answer = () => ({ status: 400, body: coral('SomethingNewException', 'new') })
    await expect(world.run(store.execute(acquire))).rejects.toMatchObject({
      code: 'STORE_UNAVAILABLE',
      maybeApplied: false,
      cause: { name: 'SomethingNewException' },
    })
    expect(wire.sent).toHaveLength(1)
  })

  test.each(['TransactionConflictException', 'ReplicatedWriteConflictException', 'ThrottlingException', 'RequestLimitExceeded'])(
    '%s is tried again, and was not applied',
    async (name) => {
      const { world, server, wire, store } = await stage()
      let refusals = 2
      server.answer = () => (refusals-- > 0 ? { status: 400, body: body(name, 'busy') } : undefined)
      expect(await world.run(store.execute({ type: 'lock.release', key, owner: 'A' }))).toEqual({ outcome: 'lost' })
      // Twice refused, then sent; nothing is there, which takes one read to know.
      expect(wire.sent).toEqual(['lock.release', 'lock.release', 'lock.release', 'read'])
    },
  )

  test('L26 a record that its holder’s transactions keep locked is no outage: nobody runs beside them', async () => {
    const { world, server, store } = await stage()
    server.answer = () => ({ status: 400, body: body('TransactionConflictException', 'Transaction is ongoing for the item') })
    const options = { store, key: 'a', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
    const calls = [withLock(options, () => 'ran'), withIdempotency({ ...options, operation: 'charge' }, () => 'ran')]
    const told = await world.run(Promise.all(calls.map((call) => call.catch(({ code }) => code))))
    expect(told).toEqual(['STORE_UNAVAILABLE', 'STORE_UNAVAILABLE'])
  })

  test.each([
    ['InternalServerError', 'AccessDeniedException'],
    ['TransactionConflictException', 'InternalServerError'],
    ['InvalidIdentityTokenException', 'InvalidIdentityTokenException'],
  ])('I33 %s and then %s is no outage', async (first, later) => {
    const { world, server, store } = await stage()
    const names = [first]
    server.answer = () => {
      const name = names.shift() ?? later
      return { status: name === 'InternalServerError' ? 500 : 400, body: body(name, 'no') }
    }
    const call = withIdempotency({ store, ...operation, onStoreUnavailable: 'run-unprotected' }, () => 'ran')
    await expect(world.run(call)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('V6 an internal error may hide that it was applied: a refusal after it is no loss', async () => {
    const { world, server, store } = await stage()
    let failures = 1
    server.answer = () => (failures-- > 0 ? { status: 500, body: body('InternalServerError', 'oops') } : undefined)
    expect(await world.run(store.execute({ type: 'lock.release', key, owner: 'A' }))).toEqual({ outcome: 'gone' })
  })

  test.each([
    ['a proxy', { status: 429, body: { message: 'rate limit' } }, 6],
    ['DynamoDB, with a word that nobody knows', { status: 400, body: coral('SomethingNewException', 'new') }, 2],
    ['DynamoDB, because the credentials have expired', { status: 400, body: coral('ExpiredTokenException', 'old') }, 3],
  ])('V6 the answer to a write is lost, and then it is refused by %s: maybe applied', async (_by, refusal, requests) => {
    const { world, server, wire, store } = await stage()
    wire.inject('drop-answer', 'lock.acquire')
    let sent = 0
    server.answer = () => (++sent > 1 ? refusal : undefined)
    await expect(world.run(store.execute(acquire))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
    expect(wire.sent).toHaveLength(requests)
    server.answer = undefined
    expect(await world.run(store.read(key))).toMatchObject({ holder: { owner: 'A' } })
  })

  test.each(TAKERS)('L6 I8 %s whose answer was lost, and then refused, is given back', async (_, name, type, take) => {
    const { world, server, wire, store } = await stage()
    wire.inject('drop-answer', type)
    const refusal = { status: 400, body: coral('AccessDeniedException', 'revoked') }
    let writes = 0
    server.answer = (target) => (target !== 'GetItem' && ++writes === 2 ? refusal : undefined)
    await expect(world.run(take(store))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
    expect(wire.sent.slice(0, 2)).toEqual([type, type])
    const record = await world.run(store.read(name))
    expect(record?.kind === 'lock' ? record.holder : record?.owner).toBeUndefined()
    // It was granted, or there would be nothing to give back.
    expect(record?.tombstone).toBeDefined()
  })

  test('the same of a transaction: the function is not told that nothing was written', async () => {
    const { world, shared, server, wire, store } = await stage()
    const counters = shared.counters ?? expect.unreachable()
    wire.inject('drop-answer', 'transact')
    let sent = 0
    server.answer = (target) => {
      const isRefused = target === 'TransactWriteItems' && ++sent > 1
      return isRefused ? { status: 400, body: coral('SomethingNewException', 'new') } : undefined
    }
    const debit = withIdempotency({ store, operation: 'debit', key: 1 }, (operation) =>
      operation.transact([counters.increment('debits')], 'debited').catch((error: unknown) => {
        expect(error).toMatchObject({ maybeApplied: true })
        throw error
      }),
    )
    await expect(world.run(debit)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    expect(await world.run(counters.read('debits'))).toBe(1)
  })

  test.each([
    ['throttle', false],
    ['drop-request', true],
    ['drop-answer', true],
  ] as const)('an outage by %s: STORE_UNAVAILABLE within the bound, maybe applied: %s', async (fault, maybeApplied) => {
    const { world, wire, store } = await stage()
    wire.cut(fault)
    const start = world.now
    await expect(world.run(store.execute(acquire))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied })
    expect(world.now - start).toBeLessThanOrEqual(3000)
    expect(wire.sent).toHaveLength(6)
  })
})

describe.skipIf(dynamodbMissing)('createTable', () => {
  test('makes a table that works, with its TTL, and leaves one that is there as it is', async () => {
    const tableName = `alonce-${randomUUID()}`
    await createTable({ tableName, clientConfig: localConfig() })
    await createTable({ tableName, clientConfig: localConfig() })
    const store = dynamodbStore({ tableName, client: new DynamoDBClient(localConfig()) })
    expect(await store.execute(acquire)).toMatchObject({ outcome: 'acquired' })
    const ours = new UpdateItemCommand({ TableName: tableName, Key: { pk: { S: 'x' }, sk: { S: 'y' } } })
    expect((await new DynamoDBClient(localConfig()).send(ours)).$metadata.httpStatusCode).toBe(200)
  })

  test('a wrong name is refused', async () => {
    await expect(createTable({ tableName: '' })).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'tableName' })
  })
})

test('I40 a disabled key of KMS is a refusal that may pass, not a table that does not fit', () => {
  const thrown = { name: 'ValidationException', message: 'KMS key disabled error: …' }
  expect(judge(thrown, 'shop')).toMatchObject({ error: { code: 'STORE_DENIED' } })
  const { error } = Object(judge(Object.assign(new Error(), thrown), 'shop'))
  expect(ofTransaction(error)).toMatchObject({ code: 'STORE_DENIED', message: expect.stringContaining('ConditionCheckItem') })
})

test.each(['EHOSTUNREACH', 'ENETUNREACH', 'ECONNREFUSED'])('V6 %s on an open connection leaves the request in doubt', (code) => {
  const verdicts = ['connect', 'read', 'write'].map((syscall) =>
    judge(Object.assign(new Error(code), { code, syscall }), 'table'),
  )
  expect(verdicts).toMatchObject([{ sent: false }, { sent: true }, { sent: true }])
})
