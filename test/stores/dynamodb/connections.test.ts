import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { DynamoDBClient } from '@aws-sdk/client-dynamodb'
import { acquireLock, withIdempotency } from 'alonce'
import { dynamodbStore } from 'alonce/dynamodb'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { lockKey } from '../../../lib/records/key.ts'
import { sleep } from '../../../lib/runtime.ts'
import { dynamodbMissing, localConfig, testTable } from '../../support/dynamodb-table.ts'
import { type SimulatedClient, World } from '../../support/world.ts'

const credentials = { accessKeyId: 'local', secretAccessKey: 'local' }

/** An idle connection whose other end is gone. */
interface Idle {
  readonly isDead: boolean
  bytesRead: number
  destroy(): void
}

/** The SDK's HTTP handler in virtual time, over an agent that keeps its connections and has a line for them, as Node's does. */
function simulatedHandler(process: SimulatedClient, answerMs: number) {
  const idle: Idle[] = []
  const line: (() => void)[] = []
  const agent = { maxSockets: 50, freeSockets: { dynamodb: idle } }
  const seen = { busy: 0, most: 0 }
  const connect = (isDead: boolean): Idle => {
    const socket = { isDead, bytesRead: 0, destroy: () => void idle.splice(idle.indexOf(socket), 1) }
    return socket
  }
  const exchange = async ({ isDead }: Idle, dies: 'reset' | 'silent', signal?: AbortSignal): Promise<void> => {
    if (isDead && dies === 'reset') throw Object.assign(new Error('read ECONNRESET'), { code: 'ECONNRESET' })
    if (isDead) await new Promise((_, reject) => signal?.addEventListener('abort', () => reject(new Error('aborted'))))
    await sleep(process.timer, answerMs)
  }
  return {
    seen,
    /** What the environment finds after a freeze. */
    die: (count: number) => idle.push(...Array.from({ length: count }, () => connect(true))),
    dies: 'reset' as 'reset' | 'silent',
    /** As without a name server. */
    canConnect: true,
    httpHandlerConfigs: () => ({ httpsAgent: agent }),
    updateHttpClientConfig: () => undefined,
    async handle(_request: unknown, { abortSignal }: { readonly abortSignal?: AbortSignal }) {
      if (seen.busy >= agent.maxSockets) await new Promise<void>((resolve) => line.push(resolve))
      seen.most = Math.max(seen.most, ++seen.busy)
      const socket = idle.pop() ?? connect(!this.canConnect)
      try {
        await exchange(socket, this.dies, abortSignal)
        socket.bytesRead++
        idle.push(socket)
      } finally {
        seen.busy--
        line.shift()?.()
      }
      const headers = { date: new Date(process.world.now).toUTCString(), 'x-amzn-requestid': 'id' }
      return { response: { statusCode: 200, headers, body: new TextEncoder().encode('{}') } }
    },
  }
}

const clients: readonly [string, (config: object) => object][] = [
  ['the store’s own client', (clientConfig) => ({ clientConfig })],
  ['a client of the caller’s', (config) => ({ client: new DynamoDBClient({ ...config, maxAttempts: 1 }) })],
]

describe.each(clients)('%s', (_name, clientOptions) => {
  function open(answerMs: number) {
    const world = new World()
    const runtime = world.client()
    const handler = simulatedHandler(runtime, answerMs)
    const config = { region: 'eu-central-1', credentials, requestHandler: handler as never }
    return { world, handler, store: dynamodbStore({ tableName: 'alonce', runtime, ...clientOptions(config) }) }
  }

  test('I55 1,200 first calls at once on 50 sockets all succeed: the line for a socket is no time-out', async () => {
    const { world, handler, store } = open(200)
    const keys = Array.from({ length: 1200 }, (_, key) => key)
    const calls = keys.map((key) => withIdempotency({ store, operation: 'charge', key }, () => key))
    expect(await world.run(Promise.all(calls))).toEqual(keys)
    expect(handler.seen.most).toBe(50)
  })

  test('I55 what has begun goes before new calls, whose line is longer than its lease', async () => {
    const { world, store } = open(200)
    const lock = await world.run(acquireLock({ store, key: 'job', leaseMs: 3000, onEvent: () => undefined }))
    const calls = Array.from({ length: 1200 }, (_, key) => withIdempotency({ store, operation: 'charge', key }, () => key))
    await world.run(Promise.all(calls))
    expect(lock.signal.reason).toBeUndefined()
  })

  test.each([
    ['answers', 400, [true, 'STORE_UNAVAILABLE']],
    ['is away', 1e9, [false]],
  ])('I33 a line of more than ten seconds is an outage only if nobody is served: the table %s', async (_, answerMs, outcomes) => {
    const { world, store } = open(answerMs)
    const options = { store, operation: 'charge', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
    const calls = Array.from({ length: 1000 }, (_, key) =>
      withIdempotency({ ...options, key }, ({ isProtected }) => isProtected).catch(({ code }) => code),
    )
    expect(new Set(await world.run(Promise.all(calls)))).toEqual(new Set<unknown>(outcomes))
  })

  test('I48 a line does not move while the process stands still, and is not given up for that', async () => {
    const { world, store } = open(900)
    const reads = Promise.allSettled(Array.from({ length: 200 }, (_, index) => store.read(lockKey(`${index}`))))
    await world.advance(100)
    world.now += 11_000
    expect((await world.run(reads)).filter(({ status }) => status === 'rejected')).toHaveLength(0)
  })

  test('I55 a call that has little time leaves the line when it is over, and nothing was sent', async () => {
    const { world, handler, store } = open(900)
    const others = Array.from({ length: 100 }, (_, index) => store.read(lockKey(`${index}`)))
    const hurried = store.execute({ type: 'lock.release', key: lockKey('a'), owner: 'A' }, { timeoutMs: 500 })
    await expect(world.run(hurried)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
    await world.run(Promise.all(others))
    expect(handler.seen).toEqual({ busy: 0, most: 50 })
  })

  test.each([
    ['reset', 1000],
    ['silent', 1200],
  ] as const)('I48 six idle connections died in a freeze (%s): the next call succeeds within %i ms', async (dies, ms) => {
    const { world, handler, store } = open(10)
    await world.run(store.read(lockKey('first')))
    handler.die(6)
    handler.dies = dies
    const startedAt = world.now
    expect(await world.run(withIdempotency({ store, operation: 'charge', key: 1 }, () => 'charged'))).toBe('charged')
    expect(world.now - startedAt).toBeLessThan(ms)
  })

  test('I11 a new connection that can’t be made costs none that works', async () => {
    const { world, handler, store } = open(10)
    await world.run(store.read(lockKey('first')))
    Object.assign(handler, { canConnect: false, dies: 'silent' })
    await world.run(Promise.allSettled([1, 2].map((key) => store.read(lockKey(key)))))
    expect(await world.run(withIdempotency({ store, operation: 'charge', key: 1 }, () => 'charged'))).toBe('charged')
  })
})

test.each(clients)(
  'I55 %s: a region that is silent holds up no other, though they share an HTTP handler',
  async (_, optionsOf) => {
    const world = new World()
    const runtime = world.client()
    // An agent's limit counts for each host.
    const [silent, healthy] = [simulatedHandler(runtime, 60_000), simulatedHandler(runtime, 10)]
    const handle = (request: { hostname: string }, options: object) =>
      (request.hostname.includes('us-east-1') ? silent : healthy).handle(request, options)
    const requestHandler = { ...healthy, handle }
    const storeIn = (region: string) =>
      dynamodbStore({ tableName: 'alonce', runtime, ...optionsOf({ region, credentials, requestHandler }) })
    const [away, near] = [storeIn('us-east-1'), storeIn('eu-central-1')]
    const stuck = Promise.allSettled(Array.from({ length: 100 }, () => away.read(lockKey('job'))))
    const startMs = world.now
    await world.run(near.read(lockKey('job')))
    expect(world.now - startMs).toBeLessThan(100)
    await world.run(stuck)
  },
)

test.each(['a client', 'an agent'])(
  'I55 stores that share %s, one for each tenant, share its line: a holder keeps its lock through their burst',
  async (shared) => {
    const world = new World()
    const runtime = world.client()
    const handler = simulatedHandler(runtime, 200)
    // Of `{ httpsAgent }`, each client makes a handler of its own.
    const config = () => ({ region: 'eu-central-1', credentials, requestHandler: { ...handler } as never, maxAttempts: 1 })
    const client = new DynamoDBClient(config())
    const storeOf = (namespace: string) =>
      dynamodbStore({
        tableName: 'alonce',
        runtime,
        namespace,
        ...(shared === 'a client' ? { client } : { clientConfig: config() }),
      })
    const lock = await world.run(acquireLock({ store: storeOf('jobs'), key: 'job', leaseMs: 3000, onEvent: () => undefined }))
    const stores = Array.from({ length: 30 }, (_, tenant) => storeOf(`tenant-${tenant}`))
    // Only its first request shows which sockets a client has.
    if (shared === 'an agent') await world.run(Promise.all(stores.map((store) => store.read(lockKey('job')))))
    const calls = stores.flatMap((store) =>
      Array.from({ length: 30 }, (_, key) =>
        withIdempotency({ store, operation: 'charge', key, onEvent: () => undefined }, () => 1),
      ),
    )
    const outcomes = await world.run(Promise.allSettled(calls))
    expect(lock.signal.reason).toBeUndefined()
    expect(outcomes.filter(({ status }) => status === 'rejected')).toEqual([])
  },
)

test('I55 on Cloudflare nobody waits in line: the requests that it drops would never give their places back', async () => {
  vi.stubGlobal('navigator', { userAgent: 'Cloudflare-Workers' })
  onTestFinished(() => void vi.unstubAllGlobals())
  const world = new World()
  let requests = 0
  const requestHandler = { httpHandlerConfigs: () => ({}), handle: () => new Promise(() => requests++) }
  const clientConfig = { region: 'eu-central-1', credentials, requestHandler: requestHandler as never }
  const store = dynamodbStore({ tableName: 'alonce', runtime: world.client(), clientConfig })
  for (let index = 0; index < 60; index++) void store.read(lockKey(`${index}`))
  await world.advance(100)
  expect(requests).toBe(60)
})

test('I48 on real sockets: one request finds out that six connections are dead', async () => {
  const sockets = new Set<Socket>()
  const server = createServer((request, response) => {
    request.resume()
    setTimeout(() => response.setHeader('x-amzn-requestid', 'id').end('{}'), 50)
  })
  server.on('connection', (socket) => sockets.add(socket))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const clientConfig = { region: 'eu-central-1', endpoint, credentials }
  // Real time, on a machine that may be busy.
  const store = dynamodbStore({ tableName: 'alonce', clientConfig, requestTimeoutMs: 10_000 })
  await Promise.all(Array.from({ length: 6 }, (_, index) => store.read(lockKey(`${index}`))))
  expect(sockets.size).toBe(6)
  // The client hears of it when it sends.
  for (const socket of sockets) socket.removeAllListeners('data').on('data', () => socket.resetAndDestroy())
  let requests = 0
  await store.read(lockKey('next'), { onRequest: () => requests++ })
  expect(requests).toBe(2)
  server.closeAllConnections()
  server.close()
})

/** The process does nothing for longer than a call may take, as soon as the next one is on its way. */
function standStill(): void {
  const stall = (): void => {
    const since = performance.now()
    while (performance.now() - since < 2100);
  }
  const onSent = (): void => {
    unsubscribe('http.client.request.start', onSent)
    setImmediate(stall)
  }
  subscribe('http.client.request.start', onSent)
}

describe('a process that has stood still', () => {
  test.skipIf(dynamodbMissing)('takes the answer that has arrived meanwhile', async () => {
    const { tableName } = await testTable()
    const store = dynamodbStore({ tableName, clientConfig: localConfig(), totalTimeoutMs: 1900 })
    await store.read(lockKey('first'))
    standStill()
    let requests = 0
    await store.read(lockKey('next'), { onRequest: () => requests++ })
    expect(requests).toBe(1)
  })

  test.each([1000, 1900])('has time for another request when no answer has arrived in %i ms', async (requestTimeoutMs) => {
    let served = 0
    const server = createServer((request, response) => {
      request.resume()
      if (++served > 1) response.setHeader('x-amzn-requestid', 'id').end('{}')
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    const clientConfig = { region: 'eu-central-1', endpoint, credentials }
    const store = dynamodbStore({ tableName: 'alonce', clientConfig, requestTimeoutMs, totalTimeoutMs: 1900 })
    standStill()
    expect(await store.read(lockKey('a'))).toBeUndefined()
    expect(served).toBe(2)
    server.closeAllConnections()
    server.close()
  })
})

describe.each(clients)('%s, on real sockets', (_name, clientOptions) => {
  test.each([
    ['leaves a connection that keeps answering with errors', [500, 500, 500], 2],
    ['keeps one that has an error now and then', [500, 200, 500, 200], 1],
  ])('I48 %s', async (_what, statuses, connections) => {
    const sockets: Socket[] = []
    let served = 0
    const server = createServer((request, response) => {
      const status = request.resume().socket === sockets[0] ? statuses[served++] : undefined
      response.writeHead(status ?? 200, { 'x-amzn-requestid': 'id' }).end('{}')
    }).on('connection', (socket) => sockets.push(socket))
    await once(server.listen(0, '127.0.0.1'), 'listening')
    onTestFinished(() => server.close().closeAllConnections())
    const config = { region: 'eu-central-1', endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, credentials }
    const store = dynamodbStore({ tableName: 'alonce', requestTimeoutMs: 10_000, ...clientOptions(config) })
    for (const key of ['a', 'b']) await store.read(lockKey(key))
    expect(sockets).toHaveLength(connections)
  })

  test.each([
    [100, 'errors', 11],
    [2, 'errors', 10],
    [100, 'errors that close', 11],
    [100, 'answers that break off', 11],
  ])('I48 leaves all but one that were idle beside it too: after up to %i %s, %i were used', async (errors, kind, used) => {
    const sockets: Socket[] = []
    const all = Promise.withResolvers<void>()
    let sick: readonly Socket[] = []
    const server = createServer(async (request, response) => {
      if (sockets.push(request.resume().socket) === 11) all.resolve()
      if (sockets.length > 1) await all.promise
      response.setHeader('x-amzn-requestid', 'id')
      if (!sick.includes(request.socket) || sockets.length - sick.length > errors) response.end('{}')
      else if (kind === 'answers that break off') response.write('{', () => request.socket.end())
      else response.writeHead(500, kind === 'errors' ? {} : { connection: 'close' }).end('{}')
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    onTestFinished(() => server.close().closeAllConnections())
    const config = { region: 'eu-central-1', endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}`, credentials }
    const store = dynamodbStore({ tableName: 'alonce', requestTimeoutMs: 10_000, ...clientOptions(config) })
    await store.read(lockKey('first'))
    await Promise.all(Array.from({ length: 10 }, (_, key) => store.read(lockKey(key))))
    sick = [...sockets]
    await store.read(lockKey('last'))
    expect(sockets.length - sick.length).toBeLessThan(7)
    expect(new Set(sockets.slice(1)).size).toBe(used)
  })
})
