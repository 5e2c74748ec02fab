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

/** Runs the example with its assertions, and gives the rows that it leaves. */
async function onPostgres(recipe: string): Promise<unknown[]> {
  const schema = `invoices_${randomUUID().slice(0, 8)}`
  const pool = new pg.Pool({ connectionString: serverUrl('postgres'), options: `-c search_path=${schema}` })
  onTestFinished(() => pool.query(`DROP SCHEMA ${schema} CASCADE`).then(() => pool.end()))
  const sql = async (text: string, ...values: unknown[]) => (await pool.query(text, values)).rows
  await sql(`CREATE SCHEMA ${schema}`)
  const { code } = await transform(recipe.replace(/^(import|const database|const sql) .*/gm, ''), { loader: 'ts' })
  const given = { assert, currentOperation, makeIdempotent, memoryStore, sql }
  await new Function(...Object.keys(given), `return (async () => { ${code} })()`)(...Object.values(given))
  return sql('SELECT cents, pending FROM debits WHERE cents > 0 ORDER BY number')
}

describe.skipIf(serverMissing('postgres'))('docs/guides/invoices.md', () => {
  test('runs on PostgreSQL too', async () => {
    expect(await onPostgres(RECIPE)).toEqual([
      { cents: 30, pending: false },
      { cents: 100, pending: true },
    ])
  })

  test.each([
    ['the hold', "onCrash: 'hold',", ''],
    ['the number in its key', '[debit.invoice, debit.number]', 'debit.invoice'],
    ['counting what is pending', 'sum(cents)', 'sum(cents) FILTER (WHERE NOT pending)'],
  ])('notices if it lacks %s', async (_what, right, wrong) => {
    await expect(onPostgres(RECIPE.replaceAll(right, wrong))).rejects.toMatchObject({ code: 'ERR_ASSERTION' })
  })
})
