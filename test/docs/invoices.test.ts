import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { AlonceError, currentOperation, makeIdempotent, type Store } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { transform } from 'esbuild'
import pg from 'pg'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { overriding } from '../scenarios/locks/distant.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'
import { World } from '../support/world.ts'

const guide = readFileSync(new URL('../../docs/guides/invoices.md', import.meta.url), 'utf8')
const [, RECIPE = ''] = guide.split(/```.*/)

interface Parts {
  readonly PLAN: string
  readonly WENT_BACK: string
  nightly(): Promise<void>
  decline(): void
}

/** Runs the example with its assertions, and gives its database and its parts. */
async function onPostgres(recipe: string, store: Store = memoryStore()) {
  const schema = `invoices_${randomUUID().slice(0, 8)}`
  const pool = new pg.Pool({ connectionString: serverUrl('postgres'), options: `-c search_path=${schema}` })
  onTestFinished(() => pool.query(`DROP SCHEMA ${schema} CASCADE`).then(() => pool.end()))
  const sql = async (text: string, ...values: unknown[]) => (await pool.query(text, values)).rows
  await sql(`CREATE SCHEMA ${schema}`)
  const { code } = await transform(recipe.replace(/^(import|const database|const sql) .*/gm, ''), { loader: 'ts' })
  const given = { assert, currentOperation, makeIdempotent, memoryStore: () => store, sql }
  const run = new Function(
    ...Object.keys(given),
    `return (async () => { ${code}; return { PLAN, WENT_BACK, nightly, decline: () => { mood = 'declines' } } })()`,
  )
  const parts: Parts = await run(...Object.values(given))
  return { pool, sql, ...parts }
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
    ['stays pending', RECIPE, true],
    ['would be booked without isRefusal', RECIPE.replace(/^ *isRefusal:.*/m, ''), false],
  ])('a decline that the store has not taken %s', async (_what, recipe, pending) => {
    const world = new World()
    const memory = memoryStore({ runtime: world.client() })
    let isFull = false
    const store = overriding(memory, {
      execute: (command, options) =>
        isFull && command.type === 'once.complete'
          ? Promise.reject(new AlonceError('CONFIG_INVALID', 'It takes no results.'))
          : memory.execute(command, options),
    })
    const { sql, nightly, decline } = await onPostgres(recipe, store)
    await sql(`INSERT INTO invoices VALUES ('i8', 50)`)
    isFull = true
    decline()
    using _ = vi.spyOn(console, 'warn').mockReturnValue()
    await expect(nightly()).rejects.toThrow('still pending') // as the example's last debit is
    expect(await sql(`SELECT pending FROM debits WHERE invoice = 'i8'`)).toEqual([{ pending }])
  })

  test.each([
    ['the hold', "onCrash: 'hold',", ''],
    ['the number in its key', '[String(debit.invoice), debit.number]', 'debit.invoice'],
    ['counting what is pending', 'sum(cents)', 'sum(cents) FILTER (WHERE NOT pending)'],
  ])('notices if it lacks %s', async (_what, right, wrong) => {
    await expect(onPostgres(RECIPE.replaceAll(right, wrong))).rejects.toMatchObject({ code: 'ERR_ASSERTION' })
  })
})
