import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { currentOperation, makeIdempotent } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { transform } from 'esbuild'
import pg from 'pg'
import { describe, expect, onTestFinished, test } from 'vitest'
import { serverMissing, serverUrl } from '../support/servers.ts'

const guide = readFileSync(new URL('../../docs/guides/invoices.md', import.meta.url), 'utf8')
const [, RECIPE = ''] = guide.split(/```.*/)

/** Runs the example with its assertions, and gives its database and its statements. */
async function onPostgres(recipe: string) {
  const schema = `invoices_${randomUUID().slice(0, 8)}`
  const pool = new pg.Pool({ connectionString: serverUrl('postgres'), options: `-c search_path=${schema}` })
  onTestFinished(() => pool.query(`DROP SCHEMA ${schema} CASCADE`).then(() => pool.end()))
  const sql = async (text: string, ...values: unknown[]) => (await pool.query(text, values)).rows
  await sql(`CREATE SCHEMA ${schema}`)
  const { code } = await transform(recipe.replace(/^(import|const database|const sql) .*/gm, ''), { loader: 'ts' })
  const given = { assert, currentOperation, makeIdempotent, memoryStore, sql }
  const run = new Function(...Object.keys(given), `return (async () => { ${code}; return { PLAN, WENT_BACK } })()`)
  const statements: { PLAN: string; WENT_BACK: string } = await run(...Object.values(given))
  return { pool, sql, ...statements }
}

describe.skipIf(serverMissing('postgres'))('docs/guides/invoices.md', () => {
  test('runs on PostgreSQL too', async () => {
    const { sql } = await onPostgres(RECIPE)
    expect(await sql('SELECT cents, pending FROM debits WHERE cents > 0 ORDER BY number')).toEqual([
      { cents: 30, pending: false },
      { cents: 100, pending: true },
    ])
  })

  test('collects a part that went back, whatever the order of its notices', async () => {
    const { sql, PLAN, WENT_BACK } = await onPostgres(RECIPE)
    for (const left of [20, 5, 20]) await sql(WENT_BACK, 'i7', 3, left)
    await sql(PLAN)
    expect(await sql('SELECT cents FROM debits WHERE number > 4')).toEqual([{ cents: 25 }])
  })

  test('a run that waits for another one has taken no row that this still needs: they would deadlock', async () => {
    const { pool, sql, PLAN } = await onPostgres(RECIPE)
    await sql(`INSERT INTO invoices SELECT 'a' || n, 1 FROM generate_series(199, 100, -1) n`)
    const other = await pool.connect()
    onTestFinished(() => other.release(true))
    const [{ pid }] = (await other.query('SELECT pg_backend_pid() AS pid')).rows
    await other.query(`BEGIN; INSERT INTO debits VALUES ('a100', 1, 1, true)`)
    const waiting = sql(PLAN)
    await expect.poll(() => sql('SELECT FROM pg_stat_activity WHERE $1 = ANY (pg_blocking_pids(pid))', pid)).toHaveLength(1)
    await Promise.all([waiting, other.query(`${PLAN}; COMMIT`)])
    expect(await sql(`SELECT FROM debits WHERE invoice LIKE 'a%'`)).toHaveLength(100)
  })

  test.each([
    ['the hold', "onCrash: 'hold',", ''],
    ['the number in its key', '[debit.invoice, debit.number]', 'debit.invoice'],
    ['counting what is pending', 'sum(cents)', 'sum(cents) FILTER (WHERE NOT pending)'],
  ])('notices if it lacks %s', async (_what, right, wrong) => {
    await expect(onPostgres(RECIPE.replaceAll(right, wrong))).rejects.toMatchObject({ code: 'ERR_ASSERTION' })
  })
})
