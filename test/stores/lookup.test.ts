import dns from 'node:dns'
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { notInstalled } from '../../lib/stores/clients/connected.ts'
import { withPg } from '../../lib/stores/clients/postgres.ts'
import { withIoredis, withNodeRedis } from '../../lib/stores/clients/redis.ts'
import { askOf } from '../../lib/stores/postgres/client.ts'
import { endpointAt, get } from '../../lib/stores/raft/endpoint.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'

interface Question {
  readonly name: string
  readonly answer: (error: Error) => void
}

/** Stands in for a name server that answers only when the test says so. */
function silentNameServer(): Question[] {
  const asked: Question[] = []
  const silent = vi.spyOn(dns, 'lookup').mockImplementation(((name: string, _: object, answer: () => void) => {
    asked.push({ name, answer })
  }) as never)
  onTestFinished(() => silent.mockRestore())
  return asked
}

// Node has two threads for look-ups, and a connection that is given up does not end its own.
test('a name that gets no answer is looked up once at a time, so that the names of the other members get their turn', async () => {
  const asked = silentNameServer()
  const failureAt = (address: string) => once(get(endpointAt(address, {}), '/'), 'error').then(([error]) => error.message)
  const refuseAll = (): string[] =>
    asked.splice(0).map(({ name, answer }) => {
      answer(new Error(name))
      return name
    })

  const failures = ['lost.test:1', 'lost.test:2', 'other.test:1', 'lost.test:1'].map(failureAt)
  await new Promise(setImmediate)
  expect(refuseAll()).toEqual(['lost.test', 'other.test'])
  expect(await Promise.all(failures)).toEqual(['lost.test', 'lost.test', 'other.test', 'lost.test'])

  // No answer is kept: a member may come back at another address.
  const later = failureAt('lost.test:1')
  await new Promise(setImmediate)
  expect(refuseAll()).toEqual(['lost.test'])
  await later
})

/** Connects as `openStore` does, and gives a function that sends a request. */
type Connect = (url: string, timeoutMs: number) => Promise<() => Promise<unknown>>

const pg: Connect = async (url, timeoutMs) => {
  const { client, close } = (await withPg(url, timeoutMs)) ?? notInstalled('PostgreSQL', 'pg')
  onTestFinished(close)
  return () => askOf(client)('SELECT 1', [])
}

const redis =
  (connected: typeof withIoredis): Connect =>
  async (url, timeoutMs) => {
    const { client, close } = (await connected(url, timeoutMs)) ?? notInstalled('Redis', 'a client')
    onTestFinished(close)
    return () => client.sendCommand(['PING'])
  }

describe.each([
  ['pg', 'postgres', pg],
  ['ioredis', 'redis', redis(withIoredis)],
  ['redis', 'redis', redis(withNodeRedis)],
] as const)('%s', (_client, database, connect) => {
  const secure = database === 'redis' ? 'rediss://lost.test' : 'postgres://lost.test/shop?sslmode=verify-full'

  test.each([`${database}://lost.test`, secure])('tries that have timed out leave one look-up behind: %s', async (url) => {
    const ask = await connect(url, 20)
    const asked = silentNameServer()
    for (let tries = 0; tries < 3; tries++) await expect(ask()).rejects.toThrow(/time/i)
    expect(asked.map(({ name }) => name)).toEqual(['lost.test'])
    for (const { answer } of asked) answer(new Error('No answer'))
  })

  test.skipIf(serverMissing(database))('reaches a server by its name', async () => {
    const url = Object.assign(new URL(serverUrl(database)), { hostname: 'localhost' })
    await expect((await connect(url.href, 60_000))()).resolves.toBeDefined()
  })
})

test.each([
  ['ioredis', redis(withIoredis)],
  ['redis', redis(withNodeRedis)],
])('%s begins with the handshake of TLS for rediss://, and not with the password', async (_client, connect) => {
  const first = Promise.withResolvers<Buffer>()
  const server = createServer((socket) => socket.once('data', first.resolve).once('data', () => socket.destroy()))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const ask = await connect(`rediss://:secret@cache.test.:${(server.address() as AddressInfo).port}`, 60_000)
  const { lookup } = dns
  const here = (_name: string, ...rest: [never, never]) => lookup('127.0.0.1', ...rest)
  using _everyName = vi.spyOn(dns, 'lookup').mockImplementation(here as never)
  await expect(ask()).rejects.toThrow()
  const HANDSHAKE = 22
  expect((await first.promise)[0]).toBe(HANDSHAKE)
  // A router in front of many servers goes by this name (SNI).
  expect((await first.promise).includes('\0\x0acache.test')).toBe(true) // ten bytes: without the final dot
})
