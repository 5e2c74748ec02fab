import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import pg from 'pg'
import { expect, onTestFinished, test } from 'vitest'
import { askOf } from '../../../lib/stores/postgres/client.ts'
import { postgresTable } from '../../../lib/stores/postgres/store.ts'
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
test.skipIf(serverMissing('postgres'))(
  'a schema that comes first later does not get an empty table that hides the records',
  async () => {
    const client = new pg.Client(serverUrl('postgres'))
    await client.connect()
    onTestFinished(() => client.end())
    const name = `t_${randomUUID().replaceAll('-', '')}`
    await client.query(postgresTable(name))
    await client.query(`CREATE SCHEMA ${name}; SET search_path = ${name}, public`)
    await client.query(postgresTable(name))
    const { rows } = await client.query('SELECT schemaname FROM pg_tables WHERE tablename = $1', [name])
    expect(rows).toEqual([{ schemaname: 'public' }])
  },
)
