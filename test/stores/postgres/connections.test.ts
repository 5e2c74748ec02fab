import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import pg from 'pg'
import { expect, onTestFinished, test } from 'vitest'
import { askOf } from '../../../lib/stores/postgres/client.ts'
import { serverMissing, serverUrl } from '../../support/servers.ts'

/** ReadyForQuery, outside of a transaction. */
const READY = Buffer.from('Z\0\0\0\x05I')
/** ErrorResponse, as of a server that shuts down. */
const SHUTDOWN = Buffer.from('E\0\0\0\x20SFATAL\0C57P01\0Mterminating\0\0')

/** The server ends each connection while the client is busy, which then reads the welcome and the farewell at once. */
async function shuttingDown(to: URL): Promise<string> {
  const proxy = createServer((near) => {
    const far = connect(Number(to.port), '127.0.0.1')
    let welcome = Buffer.alloc(0)
    for (const socket of [near, far]) socket.on('error', () => undefined)
    near.pipe(far).on('data', (chunk: Buffer) => {
      welcome = Buffer.concat([welcome, chunk])
      if (!welcome.includes(READY)) return
      near.end(Buffer.concat([welcome, SHUTDOWN]))
      far.destroy()
    })
  }).listen(0, '127.0.0.1')
  await once(proxy, 'listening')
  onTestFinished(() => void proxy.close())
  return Object.assign(new URL(to), { port: (proxy.address() as AddressInfo).port }).href
}

// Needs PostgreSQL.
test.skipIf(serverMissing('postgres'))(
  'a connection that ends as soon as it is made fails the request, not the process',
  async () => {
    const pool = new pg.Pool({ connectionString: await shuttingDown(new URL(serverUrl('postgres'))) })
    onTestFinished(() => pool.end())
    const uncaught: unknown[] = []
    process.setUncaughtExceptionCaptureCallback((error) => uncaught.push(error))
    onTestFinished(() => process.setUncaughtExceptionCaptureCallback(null))
    await expect(askOf(pool)('SELECT 1', [])).rejects.toThrow(/connection/i)
    expect(uncaught).toEqual([])
    expect(pool.totalCount).toBe(0)
  },
)

// Needs PostgreSQL.
test.skipIf(serverMissing('postgres'))('a pool of another make, whose connect takes no callback, is served too', async () => {
  const inner = new pg.Pool({ connectionString: serverUrl('postgres') })
  onTestFinished(() => inner.end())
  class OtherPool {
    readonly query = inner.query.bind(inner)
    get totalCount(): number {
      return inner.totalCount
    }
    connect(): Promise<pg.PoolClient> {
      return inner.connect()
    }
  }
  expect(await askOf(new OtherPool())(`SELECT 'up' AS state`, [])).toEqual([{ state: 'up' }])
})
