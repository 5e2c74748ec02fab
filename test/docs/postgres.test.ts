import { randomUUID } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { withIdempotency } from 'alonce'
import { postgresStore, postgresTable } from 'alonce/postgres'
import { transform } from 'esbuild'
import pg from 'pg'
import { expect, onTestFinished, test } from 'vitest'
import { PATIENT } from '../support/patience.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'

/** The guide's function `transfer` for `pg`, word for word. */
async function transferOfGuide(given: object): Promise<(id: string, cents: number) => Promise<unknown>> {
  const guide = readFileSync(new URL('../../docs/guides/postgres.md', import.meta.url), 'utf8')
  const block = guide.split('```').find((text) => text.includes('pool.connect()')) ?? ''
  const { code } = await transform(block.slice(block.indexOf('const transfer')), { loader: 'ts' })
  return new Function(...Object.keys(given), `${code}; return transfer`)(...Object.values(given))
}

// Needs PostgreSQL.
test.skipIf(serverMissing('postgres'))('the guide’s transaction books once after its ROLLBACK has timed out', async () => {
  const schema = `guide_${randomUUID().slice(0, 8)}`
  const config = { connectionString: serverUrl('postgres'), options: `-c search_path=${schema}` }
  const [own, impatient, migration] = [new pg.Pool(config), new pg.Pool(config), new pg.Client(config)]
  onTestFinished(async () => void (await Promise.all([own.end(), impatient.end(), migration.end()])))
  await own.query(`CREATE SCHEMA ${schema}; ${postgresTable()} CREATE TABLE transfers (id text, cents int)`)
  await migration.connect()
  await migration.query('BEGIN; LOCK transfers IN SHARE MODE')
  let timeoutMs: number | undefined = 100
  const connect = async () => {
    const client = await impatient.connect()
    const query = (text: string, values?: unknown[]) =>
      client.query({ text, values, query_timeout: text === 'BEGIN' ? undefined : timeoutMs } as pg.QueryConfig)
    return { query, release: client.release }
  }
  const transfer = await transferOfGuide({
    withIdempotency,
    store: postgresStore({ client: own, ...PATIENT }),
    pool: { connect },
  })

  await expect(transfer('t1', 500)).rejects.toThrow('timeout')
  await migration.query('COMMIT')
  timeoutMs = undefined
  await transfer('t1', 500)
  expect((await own.query('SELECT * FROM transfers')).rows).toEqual([{ id: 't1', cents: 500 }])
})
