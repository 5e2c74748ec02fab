import { AsyncLocalStorage } from 'node:async_hooks'
import { randomUUID } from 'node:crypto'
import { inspect } from 'node:util'
import pg from 'pg'
import postgres from 'postgres'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { askOf, askWithin, hidesTransactions } from '../../../lib/stores/postgres/client.ts'
import { postgresRows, postgresTable } from '../../../lib/stores/postgres/store.ts'
import type { NextRow, Rows } from '../../../lib/stores/rows/rows.ts'
import { EVER } from '../../support/memory-rows.ts'
import { serverMissing, serverUrl } from '../../support/servers.ts'

const next = (version: number, body = `"é\\ ${version}'`): NextRow => ({ version, body, purgeAtMs: undefined, untilMs: EVER })
const insert = (rows: Rows, keys: Iterable<string>) => [...keys].map((key) => rows.swap(key, undefined, next(1, key)))

describe.skipIf(serverMissing('postgres') ?? serverMissing('pgbouncer')).each([
  ['pg', 'postgres'],
  ['pg', 'pgbouncer'],
  ['postgres', 'postgres'],
  ['postgres', 'pgbouncer'],
] as const)('writes of one turn, through %s to %s', (library, server) => {
  async function open() {
    const table = `t_${randomUUID().replaceAll('-', '')}`
    const url = serverUrl(server)
    const client = library === 'pg' ? new pg.Pool({ connectionString: url }) : postgres(url, { max_pipeline: 1 })
    if (client instanceof pg.Pool) client.on('error', () => undefined)
    const other = new pg.Client(serverUrl('postgres'))
    await other.connect()
    onTestFinished(async () => void (await Promise.all([other.end(), client.end()])))
    await other.query(postgresTable(table))
    /** The keys that each transaction has written, in the order in which it did. */
    const together = async (): Promise<string[]> => {
      const { rows } = await other.query(`SELECT string_agg(key, '' ORDER BY ctid) AS keys FROM ${table} GROUP BY xmin::text`)
      return rows.map(({ keys }) => keys).sort()
    }
    return { table, client, other, together, rows: postgresRows({ client, table }) }
  }

  test('are one statement, in the order of their keys; a large one goes alone', async () => {
    const { rows, together } = await open()
    await Promise.all([...insert(rows, 'cab'), rows.swap('d', undefined, next(1, 'x'.repeat(20_000)))])
    expect(await together()).toEqual(['abc', 'd'])
    await Promise.all([...'bd'].map((key) => rows.swap(key, 1, next(2))))
    expect(await together()).toEqual(['ac', expect.stringMatching(/^(bd|db)$/)])
  })

  test('have each their own outcome, and none waits for a row that is locked', async () => {
    const { rows, other, table } = await open()
    const large = 'x'.repeat(20_000)
    await Promise.all([...insert(rows, ['right', 'stale', 'late', 'locked']), rows.swap('large', undefined, next(1, large))])
    await other.query(`BEGIN; UPDATE ${table} SET version = 9 WHERE key = 'locked'`)
    const cases = [
      ['stale', 7, next(8), false, 'stale'],
      ['right', 1, { ...next(2), purgeAtMs: 3_600_000 }, true, next(2).body],
      ['late', 1, { ...next(2), untilMs: 0 }, false, 'late'],
      ['locked', 1, next(2), false, 'locked'],
      ['large', 7, next(8), false, large],
      ['gone', 1, next(2), false, undefined],
      ['new', undefined, { ...next(3), purgeAtMs: 7_200_000 }, true, next(3).body],
      ['new and late', undefined, { ...next(3), untilMs: 0 }, false, undefined],
      ['locked', undefined, next(3), false, 'locked'],
      ['large', undefined, next(3), false, large],
    ] as const
    const answers = await Promise.all(cases.map(([key, version, row]) => rows.swap(key, version, row)))
    expect(answers.map(({ applied, row }) => [applied, row?.body])).toEqual(cases.map((one) => one.slice(3)))
    for (const [at, [key]] of cases.entries()) expect(answers[at]).toMatchObject({ row: (await rows.load(key)).row })
  })

  test('V1 of those who want the same rows, one gets each, and the others see what it has written', async () => {
    const { rows, client, table } = await open()
    const keys = Array.from({ length: 40 }, (_, at) => `k${at}`)
    const rivals = [rows, rows, postgresRows({ client, table }), postgresRows({ client, table })]
    for (const version of [undefined, 1]) {
      const race = (key: string) => rivals.map((rival, at) => rival.swap(key, version, next((version ?? 0) + 1, `of ${at}`)))
      for (const [at, answers] of (await Promise.all(keys.map((key) => Promise.all(race(key))))).entries()) {
        const { row } = await rows.load(`k${at}`)
        expect(answers.filter(({ applied }) => applied)).toMatchObject([{ row }])
        // An update that meets a locked row is refused with the row as it was.
        if (version === undefined) expect(answers).toMatchObject(rivals.map(() => ({ row })))
      }
    }
  })

  test('a row that the server refuses fails alone', async () => {
    const { rows } = await open()
    const written = { value: { applied: true } }
    expect(await Promise.allSettled(insert(rows, 'a\0b'))).toMatchObject([written, { reason: { maybeApplied: false } }, written])
  })

  test('when the connection is lost, each may have been applied; the next go alone until one is answered', async () => {
    const { rows, other, table, together } = await open()
    await other.query(`BEGIN; LOCK TABLE ${table}`)
    const lost = Promise.allSettled(insert(rows, 'ab'))
    const waiting = `FROM pg_locks WHERE relation = '${table}'::regclass AND NOT granted`
    await expect.poll(async () => (await other.query(`SELECT pg_terminate_backend(pid) ${waiting}`)).rowCount).toBe(1)
    const doubt = { reason: { code: 'STORE_UNAVAILABLE', maybeApplied: true } }
    expect(await lost).toMatchObject([doubt, doubt])
    await other.query('ROLLBACK')
    for (const keys of ['cd', 'ef']) await Promise.all(insert(rows, keys))
    expect(await together()).toEqual(['c', 'd', 'ef'])
  })

  if (library !== 'pg') return

  test.each(['BEGIN', 'BEGIN; SELECT pg_current_xact_id()'])('are all refused after a forgotten %s', async (begin) => {
    const { rows, client } = await open()
    await (client as pg.Pool).query(begin)
    const refused = { reason: { code: 'CONFIG_INVALID', option: 'client' } }
    expect(await Promise.allSettled(insert(rows, 'ab'))).toMatchObject([refused, refused])
  })

  test('are sent under fake timers', async () => {
    const { rows } = await open()
    vi.useFakeTimers()
    onTestFinished(() => void vi.useRealTimers())
    expect(await Promise.all(insert(rows, 'ab'))).toMatchObject([{ applied: true }, { applied: true }])
  })
})

test('a client that chooses the database by its caller gets each write from that caller', async () => {
  const tenant = new AsyncLocalStorage<string>()
  const sent: string[] = []
  const query = async (_text: string, [key, ...rest]: unknown[]) => {
    if (key !== '') sent.push(`${key} by ${tenant.getStore()}`)
    return [{ seen: '1 written', whole: 'committed', there: 'true', tag: rest.at(-1) }]
  }
  const rows = postgresRows({ client: { query } })
  await Promise.all([...'ab'].flatMap((name) => tenant.run(name, () => insert(rows, name))))
  expect(sent).toEqual(['a by a', 'b by b'])
  expect(rows.followsCaller).toBe(true)
})

test.skipIf(serverMissing('postgres'))('I22 so does a pool whose connect() chooses the tenant’s schema', async () => {
  const tenant = new AsyncLocalStorage<string>()
  class TenantPool extends pg.Pool {
    override async connect(): Promise<pg.PoolClient> {
      const connection = await super.connect()
      await connection.query(`SET search_path = ${tenant.getStore()}`)
      return connection
    }
  }
  const client = new TenantPool({ connectionString: serverUrl('postgres') })
  const admin = new pg.Pool({ connectionString: serverUrl('postgres') })
  onTestFinished(async () => void (await Promise.all([admin.end(), client.end()])))
  const names = [...'ab'].map((name) => name + randomUUID().replaceAll('-', ''))
  for (const name of names) await admin.query(`CREATE SCHEMA ${name}; ${postgresTable(`${name}.alonce`)}`)
  const rows = postgresRows({ client })
  await Promise.all(names.flatMap((name) => tenant.run(name, () => insert(rows, [name]))))
  for (const name of names) expect((await admin.query(`SELECT key FROM ${name}.alonce`)).rows).toEqual([{ key: name }])
})

test.skipIf(serverMissing('postgres')).each([
  [
    'a proxy',
    (pool: postgres.Sql, current: () => postgres.Sql) => new Proxy(pool, { get: (_, name) => Reflect.get(current(), name) }),
  ],
  [
    'a copy',
    (pool: postgres.Sql, current: () => postgres.Sql) => ({
      ...pool,
      unsafe: (text: string, values: never[]) => current().unsafe(text, values),
    }),
  ],
])('I22 %s of postgres that joins its caller’s transaction is refused there, and takes no bystander along', async (_, wrap) => {
  const pool = postgres(serverUrl('postgres'), { onnotice: () => undefined })
  onTestFinished(() => pool.end())
  const table = `t${randomUUID().replaceAll('-', '')}`
  await pool.unsafe(postgresTable(table))
  const ambient = new AsyncLocalStorage<postgres.Sql>()
  const rows = postgresRows({ client: wrap(pool, () => ambient.getStore() ?? pool), table })
  const rolledBack = pool.begin(async (transaction) => {
    const writes = [...ambient.run(transaction as never, () => insert(rows, ['mine'])), ...insert(rows, ['bystander'])]
    throw await Promise.allSettled(writes)
  })
  await expect(rolledBack).rejects.toMatchObject([{ reason: { code: 'CONFIG_INVALID' } }, { value: { applied: true } }])
  expect((await rows.load('bystander')).row).toBeDefined()
  // All stores on it stand in one line, or a burst would cost their leases.
  expect(rows.queue).toBeDefined()
})

test('I11 a code of Prisma is no word of the server: the write may have been applied', async () => {
  const query = () => Promise.reject(Object.assign(new Error('Server has closed the connection.'), { code: 'P1017' }))
  await expect(Promise.all(insert(postgresRows({ client: { query } }), 'a'))).rejects.toMatchObject({ maybeApplied: true })
})

test.each([
  ['connect', false],
  ['read', true],
])('V6 a connection is refused at %s: the write may have been applied: %s', async (syscall, maybeApplied) => {
  const query = () => Promise.reject(Object.assign(new Error('refused'), { code: 'ECONNREFUSED', syscall }))
  await expect(Promise.all(insert(postgresRows({ client: { query } }), 'a'))).rejects.toMatchObject({ maybeApplied })
})

test('a client may be a function that has a query, as that of @vercel/postgres is', async () => {
  const client = Object.assign(() => undefined, { query: () => Promise.reject(new Error('reached')) })
  await expect(postgresRows({ client }).load('a')).rejects.toMatchObject({ cause: { message: 'reached' } })
})

test.for([
  ['1.3.14', false],
  ['1.4.3', false],
  ['1.4.5', true],
  ['1.10.0', true],
] as const)('Bun.SQL of Bun %s is taken: %s. Older pools put a statement into another’s transaction', ([bun, isTaken]) => {
  Object.assign(process.versions, { bun })
  onTestFinished(() => void Reflect.deleteProperty(process.versions, 'bun'))
  const client = { unsafe: async () => [], beginDistributed: () => undefined, options: { prepare: false } }
  for (const use of [askOf, askWithin]) {
    if (isTaken) expect(() => use(client)).not.toThrow()
    else expect(() => use(client)).toThrow('Bun 1.4.5')
  }
})

test('a Bun.SQL that prepares is refused: behind a pooler, its P1 is whatever another client has prepared', () => {
  const client = { unsafe: async () => [], beginDistributed: () => undefined, options: { prepare: true } }
  expect(() => askOf(client)).toThrow('prepare: false')
})

test.each(['params', 'parameters', 'query'])(
  'an error does not show the record that an ORM has put into its %s',
  async (name) => {
    const query = () => Promise.reject(Object.assign(new Error('disk full'), { code: '53100', [name]: ['SECRET-4242'] }))
    const error = await Promise.all(insert(postgresRows({ client: { query } }), 'a')).catch((thrown) => thrown)
    expect(error).toMatchObject({ code: 'STORE_UNAVAILABLE', cause: { message: 'disk full', code: '53100' } })
    expect(inspect(error, { depth: 9 })).not.toContain('SECRET')
  },
)

test('nor the one that `postgres` hides in its error, which %o prints', async () => {
  const thrown = Object.defineProperty(new Error('disk full'), 'parameters', { value: ['SECRET-4242'] })
  const error = await Promise.all(insert(postgresRows({ client: { query: () => Promise.reject(thrown) } }), 'a')).catch(
    (is) => is,
  )
  expect(inspect(error, { depth: 9, showHidden: true })).toMatch(/^(?!.*SECRET).*disk full/s)
})

test('I34 a missing table is no outage with Bun.SQL either, which has the SQLSTATE in errno', async () => {
  const query = () => Promise.reject(Object.assign(new Error('no table'), { code: 'ERR_POSTGRES_SERVER_ERROR', errno: '42P01' }))
  await expect(postgresRows({ client: { query } }).load('a')).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
})

test('a reserved connection of Bun.SQL, which has the options of its pool, is checked for transactions as a single one', () => {
  const pool = { unsafe: async () => [], options: { max: 10 } }
  const clients = [pool, { ...pool, release: () => undefined }]
  expect(clients.map(hidesTransactions)).toEqual([false, true])
})

test('a lazy proxy of postgres, which has no members until they are read, is refused: it would count as an outage', () => {
  const client = new Proxy({} as postgres.Sql, { get: (_, name) => (name === 'unsafe' ? async () => [] : undefined) })
  expect(() => postgresRows({ client })).toThrow('itself')
})
