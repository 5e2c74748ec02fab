import { withIdempotency } from 'alonce'
import { postgresTable } from 'alonce/postgres'
import { type Rows, rowStore } from 'alonce/rows'
import pg from 'pg'
import { expect, onTestFinished, test } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { statements } from '../../lib/stores/postgres/sql.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'
import { World } from '../support/world.ts'

/** How many purges 4,000 payments in 20 seconds bring. */
async function purgesIfEachTakes(ms: number, end = (): number => 0): Promise<number> {
  const world = new World()
  const runtime = world.client()
  const database = new MemoryRows(() => world.now)
  let purges = 0
  const rows: Rows = {
    name: 'rows',
    load: (key) => database.load(key),
    swap: (...swap) => database.swap(...swap),
    purge: () => {
      purges++
      return sleep(runtime.timer, ms).then(end)
    },
  }
  const store = rowStore(rows, { runtime })
  for (let key = 0; key < 4000; key += 20) {
    for (let one = key; one < key + 20; one++) void withIdempotency({ store, operation: 'pay', key: one }, () => 'paid')
    await world.advance(100)
  }
  return purges
}

test('I11 purges keep up with the payments, but slow ones do not pile up on the server', { tags: 'slow' }, async () => {
  expect(await purgesIfEachTakes(100)).toBeGreaterThan(40)
  expect(await purgesIfEachTakes(500, () => expect.fail('Query read timeout'))).toBe(1)
  expect(await purgesIfEachTakes(60_000)).toBe(1)
})

test('no purge begins after a result: Lambda would freeze it half-way, with a connection of the server', async () => {
  const database = new MemoryRows(Date.now)
  const purges = { before: 0, after: 0 }
  let when: keyof typeof purges
  const store = rowStore({
    name: 'rows',
    load: (key) => database.load(key),
    swap: (...swap) => database.swap(...swap),
    purge: async () => purges[when]++,
  })
  for (let key = 0; key < 2000; key++) {
    when = 'before'
    await withIdempotency({ store, operation: 'pay', key }, () => {
      when = 'after'
    })
  }
  expect(purges.before).toBeGreaterThan(0)
  expect(purges.after).toBe(0)
})

test.skipIf(serverMissing('postgres'))(
  'I11 a purge reads no whole table of PostgreSQL, though its statistics still count rows that were purged',
  async () => {
    const database = new pg.Client(serverUrl('postgres'))
    await database.connect()
    onTestFinished(() => database.end())
    await database.query(`BEGIN; ${postgresTable('planned')};
    INSERT INTO planned (key, version, body, purge_at)
      SELECT n, 1, '', now() + (n * 7919 % 100 - 20) * interval '1 hour' FROM generate_series(1, 30000) n;
    ANALYZE planned;
    DELETE FROM planned WHERE purge_at < now()`)
    const plan = await database.query(`EXPLAIN ${statements('planned').purge}`, [100, 'tag'])
    expect(JSON.stringify(plan.rows)).not.toContain('Seq Scan')
  },
)
