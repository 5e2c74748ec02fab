import { randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { PGlite } from '@electric-sql/pglite'
import pg from 'pg'
import postgres from 'postgres'
import postgres3 from 'postgres3'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { lockKey } from '../../../lib/records/key.ts'
import { type PostgresClient, postgresRows, postgresStore, postgresTable } from '../../../lib/stores/postgres/store.ts'
import { rowStore } from '../../../lib/stores/rows/row-store.ts'
import type { Row, Rows } from '../../../lib/stores/rows/rows.ts'
import { startPostgres } from '../../../scripts/servers.ts'
import { EVER } from '../../support/memory-rows.ts'
import { serverMissing, serverUrl } from '../../support/servers.ts'

const HOUR_MS = 3_600_000
const row = (version: number, purgeAtMs?: number): Row => ({ version, body: `{"é":"\\\\${version}"}`, purgeAtMs })
/** Each test has a table of its own, so that it may lock it and count its rows. */
const table = (): string => `t_${randomUUID().replaceAll('-', '')}`

interface Connected {
  readonly client: PostgresClient
  run(sql: string): Promise<unknown>
  end(): Promise<unknown>
}

const connectPg = async (name: 'postgres' | 'pgbouncer'): Promise<Connected> => {
  const client = new pg.Pool({ connectionString: serverUrl(name) })
  return { client, run: (sql) => client.query(sql), end: () => client.end() }
}
const connectPostgres = async (
  name: 'postgres' | 'pgbouncer',
  options: Parameters<typeof postgres>[1] = {},
): Promise<Connected> => {
  const client = postgres(serverUrl(name), { ...options, onnotice: () => undefined })
  return { client, run: (sql) => client.unsafe(sql), end: () => client.end() }
}

const clients: { readonly [name: string]: () => Promise<Connected> } = {
  PGlite: async () => {
    const client = await PGlite.create()
    return { client, run: (sql) => client.exec(sql), end: () => client.close() }
  },
  ...(serverMissing('postgres') === undefined && {
    'a Pool of pg': () => connectPg('postgres'),
    'a Client of pg': async () => {
      const client = new pg.Client(serverUrl('postgres'))
      await client.connect()
      return { client, run: (sql) => client.query(sql), end: () => client.end() }
    },
    postgres: () => connectPostgres('postgres'),
    'postgres with names in camel case and numbers as bigint': () =>
      connectPostgres('postgres', { transform: postgres.camel, types: { bigint: postgres.BigInt } }),
  }),
  ...(serverMissing('pgbouncer') === undefined && {
    'pg behind PgBouncer': () => connectPg('pgbouncer'),
    'postgres behind PgBouncer': () => connectPostgres('pgbouncer'),
  }),
}

describe.each(Object.entries(clients))('rows through %s', (_name, connect) => {
  let connected: Connected
  beforeAll(async () => {
    connected = await connect()
  })
  afterAll(() => connected.end())

  const open = async (): Promise<Rows> => {
    const name = table()
    await connected.run(postgresTable(name))
    return postgresRows({ client: connected.client, table: name })
  }

  test('V1 of the swaps of one moment, each obeys its own guard, also in a batch', async () => {
    const rows = await open()
    await rows.swap('guard', undefined, { ...row(1), untilMs: EVER })
    const [right, wrong] = [row(1).body, row(2).body]
    const swaps = (round: string, bodies: readonly string[]) =>
      Promise.all(
        bodies.map(async (body, at) => {
          const next = { ...row(1), untilMs: EVER, guard: { key: 'guard', body } }
          const { applied, guardBody } = await rows.swap(`${round}${at}`, undefined, next)
          return guardBody === right && applied
        }),
      )
    expect(await swaps('a', [right, right])).toEqual([true, true])
    expect(await swaps('b', [wrong, wrong])).toEqual([false, false])
    expect(await swaps('c', [right, wrong])).toEqual([true, false])
    expect(await swaps('d', [wrong, right])).toEqual([false, true])
  })

  test('V1 let the event loop turn in a loop of calls: no lease would be renewed', async () => {
    const store = rowStore(await open())
    let hasTurned = false
    setImmediate(() => {
      hasTurned = true
    })
    for (let reads = 0; reads < 1000 && !hasTurned; reads++) await store.read(lockKey('k'))
    expect(hasTurned).toBe(true)
  })

  test('are written only by who knows their version', async () => {
    const rows = await open()
    const nowMs = Date.now()
    expect(await rows.load('k')).toEqual({ row: undefined, now: expect.anything() })
    expect(await rows.swap('k', undefined, { ...row(nowMs, nowMs), untilMs: EVER })).toMatchObject({
      applied: true,
      row: row(nowMs, nowMs),
    })
    const there = row(nowMs, Math.ceil(nowMs / HOUR_MS) * HOUR_MS)
    expect(await rows.swap('k', undefined, { ...row(nowMs + 1), untilMs: EVER })).toMatchObject({ applied: false, row: there })
    expect(await rows.swap('k', nowMs - 1, { ...row(nowMs + 1), untilMs: EVER })).toMatchObject({ applied: false, row: there })
    expect(await rows.swap('k', nowMs, { ...row(nowMs + 1), untilMs: EVER })).toMatchObject({ applied: true })
    const { row: last, now } = await rows.load('k')
    expect(last).toEqual(row(nowMs + 1))
    expect(Math.abs(now.earliest - nowMs)).toBeLessThan(60_000)
    expect(Number.isInteger(now.earliest)).toBe(true)
  })

  test('a swap that comes too late is refused, with what is there', async () => {
    const rows = await open()
    const nowMs = Date.now()
    expect(await rows.swap('k', undefined, { ...row(nowMs), untilMs: nowMs - 1 })).toMatchObject({
      applied: false,
      row: undefined,
    })
    expect(await rows.swap('k', undefined, { ...row(nowMs), untilMs: nowMs + 60_000 })).toMatchObject({ applied: true })
    expect(await rows.swap('k', nowMs, { ...row(nowMs + 1), untilMs: nowMs - 1 })).toMatchObject({
      applied: false,
      row: row(nowMs),
    })
  })

  test('are purged when their time has come, so many at once', async () => {
    const rows = await open()
    const nowMs = Date.now()
    for (const key of ['a', 'b', 'c']) await rows.swap(key, undefined, { ...row(nowMs, nowMs - HOUR_MS), untilMs: EVER })
    await rows.swap('later', undefined, { ...row(nowMs, nowMs + HOUR_MS), untilMs: EVER })
    await rows.swap('never', undefined, { ...row(nowMs), untilMs: EVER })
    expect(await rows.purge?.(2)).toBe(2)
    expect(await rows.purge?.(2)).toBe(1)
    expect(await rows.purge?.(2)).toBe(0)
    expect((await rows.list?.({ prefix: '', from: undefined, most: 9 }))?.rows.map(({ key }) => key)).toEqual(['later', 'never'])
  })

  test('are listed by what their keys begin with, page by page, in the order of their bytes', async () => {
    const rows = await open()
    for (const key of ['a_b/é', 'a_b/Z', 'a_b/a', 'axb/1', 'a_b/%', 'b'])
      await rows.swap(key, undefined, { ...row(Date.now()), untilMs: EVER })
    const first = await rows.list?.({ prefix: 'a_b/', from: undefined, most: 3 })
    expect(first).toMatchObject({ rows: [{ key: 'a_b/%' }, { key: 'a_b/Z' }, { key: 'a_b/a' }], scanned: 3 })
    const second = await rows.list?.({ prefix: 'a_b/', from: first?.next, most: 3 })
    expect(second).toMatchObject({ rows: [{ key: 'a_b/é', body: expect.any(String) }], next: undefined })
    expect(second?.now.earliest).toBeGreaterThan(Date.now() - 60_000)
  })
})

const missing = serverMissing('postgres')
if (missing) test.skip(`several connections (${missing})`, () => undefined)
else
  describe('several connections', () => {
    const pool = new pg.Pool({ connectionString: serverUrl('postgres') })
    pool.on('error', () => undefined)
    afterAll(() => pool.end())

    async function open(): Promise<{ readonly name: string; readonly rows: Rows }> {
      const name = table()
      await pool.query(postgresTable(name))
      return { name, rows: postgresRows({ client: pool, table: name }) }
    }

    test.each(['COMMIT', 'ROLLBACK'])('a row that an open transaction has changed makes nobody wait; then %s', async (end) => {
      const { name, rows } = await open()
      const nowMs = Date.now()
      await rows.swap('k', undefined, { ...row(nowMs), untilMs: EVER })
      const other = await pool.connect()
      await other.query('BEGIN')
      await other.query(`UPDATE ${name} SET version = version + 1`)
      expect(await rows.load('k')).toMatchObject({ row: row(nowMs) })
      expect(await rows.swap('k', nowMs, { ...row(nowMs + 2), untilMs: EVER })).toMatchObject({ applied: false, row: row(nowMs) })
      expect(await rows.swap('k', undefined, { ...row(nowMs + 2), untilMs: EVER })).toMatchObject({
        applied: false,
        row: row(nowMs),
      })
      await other.query(end)
      other.release()
      expect(await rows.swap('k', nowMs, { ...row(nowMs + 2), untilMs: EVER })).toMatchObject({ applied: end === 'ROLLBACK' })
    })

    test.each([
      ['a Client in a transaction', 'BEGIN', 1],
      ['a Client of an older pg in a transaction', 'BEGIN', 1, { getTransactionStatus: undefined }],
      ['a Client in a transaction that has written', 'BEGIN; CREATE TEMP TABLE x ()', 1],
      ['a Pool on whose only connection a COMMIT was forgotten', 'BEGIN', 0],
    ])('%s is refused: a ROLLBACK would forget what was acknowledged', async (_name, begin, isClient, older: object = {}) => {
      const { name, rows } = await open()
      const nowMs = Date.now()
      await rows.swap('there', undefined, { ...row(nowMs), untilMs: EVER })
      const own = new pg.Pool({ connectionString: serverUrl('postgres'), max: 1 })
      const requests = [
        (careless: Rows) => careless.swap('new', undefined, { ...row(nowMs), untilMs: EVER }),
        (careless: Rows) => careless.swap('there', nowMs, { ...row(nowMs + 1), untilMs: EVER }),
        (careless: Rows) => careless.load('there'),
      ]
      for (const request of requests) {
        const client = Object.assign(await own.connect(), older)
        await client.query(begin)
        if (!isClient) client.release()
        const refused = { code: 'CONFIG_INVALID', option: 'client', message: expect.stringContaining('Give the store a pool') }
        await expect(request(postgresRows({ client: isClient ? client : own, table: name }))).rejects.toMatchObject(refused)
        if (isClient) client.release(true)
      }
      // The connection is closed, but the server may still have its transaction open: whoever locks the row waits for the end of that.
      await pool.query(`SELECT FROM ${name} FOR UPDATE`)
      expect(
        await postgresRows({ client: own, table: name }).swap('there', nowMs, { ...row(nowMs + 1), untilMs: EVER }),
      ).toMatchObject({
        applied: true,
      })
      await own.end()
    })

    test('nothing is sent into the transaction of a Client: a statement that fails there would turn its COMMIT into a ROLLBACK', async () => {
      const client = await pool.connect()
      await client.query('BEGIN')
      const loaded = await postgresRows({ client, table: 'missing' })
        .load('k')
        .catch((error) => error)
      const { command } = await client.query('COMMIT').finally(() => client.release())
      expect([loaded.code, command]).toEqual(['CONFIG_INVALID', 'COMMIT'])
    })

    test.each(['a Pool', 'a Client'])('%s whose COMMIT is under way has no transaction open, and is not closed', async (kind) => {
      const { name } = await open()
      const own = new pg.Pool({ connectionString: serverUrl('postgres'), max: 1 })
      const client = await own.connect()
      await client.query('BEGIN')
      const committed = client.query('SELECT pg_sleep(0.05); COMMIT').then(() => 'committed', String)
      if (kind === 'a Pool') client.release()
      const rows = postgresRows({ client: kind === 'a Pool' ? own : client, table: name })
      const outcomes = await Promise.all([committed, rows.load('k').then(() => 'loaded', String)])
      if (kind === 'a Client') client.release()
      await own.end()
      expect(outcomes).toEqual(['committed', 'loaded'])
    })

    test('a connection that was released too early is not closed under its COMMIT', async () => {
      const { name } = await open()
      const own = new pg.Pool({ connectionString: serverUrl('postgres'), max: 1 })
      const client = await own.connect()
      await client.query('BEGIN')
      const committed = client.query('SELECT pg_sleep(0.05)').then(() => client.query('SELECT pg_sleep(0.05); COMMIT'))
      client.release()
      const loaded = postgresRows({ client: own, table: name }).load('k')
      const outcomes = await Promise.all([committed.then(() => 'committed', String), loaded.catch(({ code }) => code)])
      const kept = own.totalCount
      await own.end()
      expect([...outcomes, kept]).toEqual(['committed', 'CONFIG_INVALID', 1])
    })

    test('where the client can’t tell, the server refuses what follows a write', async () => {
      const { name } = await open()
      const sql = postgres(serverUrl('postgres'), { max: 1, onnotice: () => undefined })
      const rows = postgresRows({ client: sql, table: name })
      await sql.unsafe(`BEGIN; INSERT INTO ${name} VALUES ('there', 1, '')`)
      const refused = { code: 'CONFIG_INVALID', option: 'client' }
      await expect(rows.load('there')).rejects.toMatchObject(refused)
      await expect(rows.swap('there', 1, { ...row(2), untilMs: EVER })).rejects.toMatchObject(refused)
      await expect(rows.swap('new', undefined, { ...row(Date.now()), untilMs: EVER })).rejects.toMatchObject(refused)
      expect(await sql.unsafe(`SELECT key, version::int FROM ${name}`)).toEqual([{ key: 'there', version: 1 }])
      await sql.end()
    })

    test('so is the first write in a transaction that a wrapper hides', async () => {
      const { name } = await open()
      const connection = await pool.connect()
      const rows = postgresRows({ client: { query: (text, values) => connection.query(text, values) }, table: name })
      await connection.query('BEGIN')
      const written = rows.swap('k', undefined, { ...row(1), untilMs: EVER }).finally(() => connection.release(true))
      await expect(written).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'client' })
    })

    test.each([
      ['BEGIN', 'ROLLBACK', { code: 'CONFIG_INVALID' }],
      ['BEGIN', 'COMMIT', { applied: true }],
      ['BEGIN; SAVEPOINT s', 'ROLLBACK TO s; COMMIT', { code: 'CONFIG_INVALID' }],
      ['BEGIN; SAVEPOINT s', 'RELEASE s', { code: 'CONFIG_INVALID' }],
      ['BEGIN; SAVEPOINT s', 'COMMIT', { applied: true }],
      ['SELECT', 'BEGIN; CREATE TEMP TABLE x ()', { applied: true }],
    ])('V1 a wrapper’s write between another’s %s and %s counts only if it was committed', async (before, after, expected) => {
      const { name } = await open()
      const connection = await pool.connect()
      const others = [before, after]
      const query = (text: string, values: unknown[]) =>
        connection.query(others.shift() ?? '').then(() => connection.query(text, values))
      const written = postgresRows({ client: { query }, table: name }).swap('k', undefined, { ...row(1), untilMs: EVER })
      expect(await written.catch((error) => error).finally(() => connection.release(true))).toMatchObject(expected)
    })

    test('V1 a higher version of another’s does not show that a wrapper’s write was committed', async () => {
      const { name } = await open()
      const connection = await pool.connect()
      const others = ['BEGIN; SAVEPOINT s', `ROLLBACK TO s; INSERT INTO ${name} VALUES ('k', 2, 'other'); COMMIT`]
      const query = (text: string, values: unknown[]) =>
        connection.query(others.shift() ?? '').then(() => connection.query(text, values))
      const written = postgresRows({ client: { query }, table: name }).swap('k', undefined, { ...row(1), untilMs: EVER })
      expect(await written.finally(() => connection.release(true))).toMatchObject({ applied: 'unknown', row: { body: 'other' } })
    })

    test('V1 postgres 3, whose pool hands out connections with an open transaction, is refused', () => {
      expect(() => postgresRows({ client: postgres3(serverUrl('postgres')) })).toThrow(/Update it to 4/)
    })

    test('V1 a client that pipelines may have heard of the ROLLBACK already: its write does not count', async () => {
      const { name } = await open()
      const connection = await pool.connect()
      await connection.query('BEGIN')
      const query = (text: string, values: unknown[]) =>
        connection.query(text, values).finally(() => connection.query('ROLLBACK'))
      const client = { query, pipeline: true, getTransactionStatus: () => 'I' }
      const written = postgresRows({ client, table: name }).swap('k', undefined, { ...row(1), untilMs: EVER })
      await expect(written.finally(() => connection.release(true))).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
    })

    test.each([true, 'true'])('V1 nor does that of a pool with pipeline: %j', async (pipeline) => {
      const { name } = await open()
      const own = new pg.Pool({ connectionString: serverUrl('postgres'), max: 1, pipeline: pipeline as boolean })
      const client = await own.connect()
      await client.query('BEGIN')
      const query = client.query.bind(client)
      const rolledBack = (text: string, values: unknown[]) => query(text, values).finally(() => query('ROLLBACK'))
      Object.assign(client, { query: rolledBack }).release()
      const written = postgresRows({ client: own, table: name }).swap('k', undefined, { ...row(1), untilMs: EVER })
      await expect(written.finally(() => own.end())).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
    })

    test.each(['cause', 'original'])(
      'I33 a missing table is no outage where an ORM has wrapped the error as %s',
      async (member) => {
        const query = (text: string, values: unknown[]) =>
          pool
            .query(text, values)
            .catch((error) => Promise.reject(Object.assign(new Error('params: secret'), { [member]: error })))
        const loaded = postgresRows({ client: { query }, table: 'missing' }).load('k')
        await expect(loaded).rejects.toMatchObject({ code: 'STORE_NOT_FOUND', message: expect.not.stringContaining('secret') })
      },
    )

    test('I33 nor is a query that resolves to rows and metadata, as that of Sequelize', async () => {
      const query = (text: string, values: unknown[]) => pool.query(text, values).then((result) => [result.rows, result])
      const rows = postgresRows({ client: { query }, table: (await open()).name })
      await expect(rows.load('k')).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
    })

    test.each<[string, (result: pg.QueryResult) => unknown]>([
      ['its first row', ({ rows }) => rows[0]],
      ['the first column', ({ rows }) => rows.map((row) => Object.values(row)[0])],
    ])('I33 nor is a query that resolves to %s', async (_, take) => {
      const query = (text: string, values: unknown[]) => pool.query(text, values).then(take) as never
      const rows = postgresRows({ client: { query }, table: (await open()).name })
      await expect(rows.load('k')).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
    })

    test('a table may be partitioned', async () => {
      const [plain, name] = [(await open()).name, table()]
      await pool.query(`CREATE TABLE ${name} (LIKE ${plain}, PRIMARY KEY (key)) PARTITION BY HASH (key);
        CREATE TABLE ${name}_0 PARTITION OF ${name} FOR VALUES WITH (MODULUS 1, REMAINDER 0)`)
      const rows = postgresRows({ client: { query: (text, values) => pool.query(text, values) }, table: name })
      expect(await rows.swap('k', undefined, { ...row(1), untilMs: EVER })).toMatchObject({ applied: true })
    })

    test.each([
      ['SASL authentication failed', '08P01', 'STORE_DENIED'],
      ['no such database: shop', '08P01', 'STORE_NOT_FOUND'],
      ['SASL: SCRAM-SERVER-FIRST-MESSAGE: client password must be a string', undefined, 'STORE_DENIED'],
      ['query_wait_timeout', '08P01', 'STORE_UNAVAILABLE'],
    ])('I33 PgBouncer and pg tell a refused login from an outage in words only: %s', async (message, code, expected) => {
      const query = () => Promise.reject(Object.assign(new Error(message), { code }))
      await expect(postgresRows({ client: { query } }).load('k')).rejects.toMatchObject({ code: expected })
    })

    test('I33 a failed transaction on the store’s connection is no outage', async () => {
      const { name } = await open()
      const client = await pool.connect()
      await expect(client.query('BEGIN; SELECT 1 / 0')).rejects.toThrow()
      const loaded = postgresRows({ client, table: name }).load('k')
      await expect(loaded.finally(() => client.release(true))).rejects.toMatchObject({ key: 'k' })
    })

    test('a row that the server minds is no outage', async () => {
      const rows = postgresRows({ client: pool, table: (await open()).name })
      await expect(rows.swap('k', undefined, { ...row(1), body: '\0', untilMs: EVER })).rejects.toMatchObject({ key: 'k' })
    })

    test('V1 the answer to another request, as a pooler may hand it to a client that pipelines, is no answer', async () => {
      const { name } = await open()
      let first: Promise<pg.QueryResult> | undefined
      const query = (text: string, values: unknown[]) => (first ??= pool.query(text, values))
      const client = { query, isInTransaction: () => false }
      const rows = postgresRows({ client, table: name })
      const swap = (version?: number) => rows.swap('k', version, { ...row(1), untilMs: EVER })
      expect(await swap()).toMatchObject({ applied: true })
      for (const request of [swap, () => swap(7), () => rows.load('k')])
        await expect(request()).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
    })

    test('of twenty who insert at once one succeeds, and the others see its row', async () => {
      const { rows } = await open()
      const nowMs = Date.now()
      const answers = await Promise.all(
        Array.from({ length: 20 }, (_, i) => rows.swap('k', undefined, { ...row(nowMs + i), untilMs: EVER })),
      )
      const winner = answers.filter(({ applied }) => applied)
      expect(winner).toHaveLength(1)
      const { version, body } = winner[0]?.row ?? {}
      expect(answers.map((answer) => answer.row)).toMatchObject(answers.map(() => ({ version, body })))
    })

    test('a renewal within the hour leaves the indexes alone', async () => {
      const { name, rows } = await open()
      const hour = (Math.floor(Date.now() / HOUR_MS) + 30) * HOUR_MS
      const first = Date.now()
      await rows.swap('k', undefined, { ...row(first, hour + 1), untilMs: EVER })
      const client = await pool.connect()
      await client.query('BEGIN')
      const within = rows.within?.(client)
      await within?.lock('k', 'write')
      for (let i = 1; i <= 5; i++) await within?.write('k', row(first + i, hour + 1 + i))
      const updates = 'SELECT n_tup_upd::int AS all, n_tup_hot_upd::int AS hot FROM pg_stat_xact_user_tables WHERE relname = $1'
      expect((await client.query(updates, [name])).rows).toEqual([{ all: 5, hot: 5 }])
      await client.query('COMMIT')
      client.release()
    })

    test('a replica answers nothing: it may be behind', async () => {
      const server = await startPostgres()
      const before = new pg.Pool({ connectionString: server.url }).on('error', () => undefined)
      await before.query(postgresTable())
      const folder = (await before.query('SHOW data_directory')).rows[0].data_directory
      await before.end()
      await server.kill()
      // It now waits for a primary, and serves reads meanwhile.
      writeFileSync(join(folder, 'standby.signal'), '')
      await server.start()
      const client = new pg.Pool({ connectionString: server.url }).on('error', () => undefined)
      const rows = postgresRows({ client })
      await expect(rows.load('k')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
      const swap = rows.swap('k', undefined, { ...row(Date.now()), untilMs: EVER })
      await expect(swap).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
      await expect
        .soft(rows.list?.({ prefix: '', from: undefined, most: 9 }))
        .rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
      await client.end()
      await server.stop()
    })

    // As PostgreSQL 15 says it when the commit's fdatasync fails. It replays that commit when it starts again.
    test.each([
      ['ERROR', 'md.c', false],
      ['PANIC', 'slru.c', true],
      ['PANIK', 'xlog.c', true],
    ])('a full disk that is told as %s by %s: the write may have been applied: %s', async (severity, file, maybeApplied) => {
      const full = Object.assign(new Error('No space left on device'), { code: '53100', severity, file })
      const rows = postgresRows({ client: { query: () => Promise.reject(full) } })
      const swap = rows.swap('k', undefined, { ...row(Date.now()), untilMs: EVER })
      await expect(swap).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied })
    })

    test('an internal error may follow the commit: Pgpool-II tells so of a connection that it has lost', async () => {
      const lost = Object.assign(new Error('unable to read data from DB node 0'), { code: 'XX000', severity: 'FATAL' })
      const rows = postgresRows({ client: { query: () => Promise.reject(lost) } })
      await expect(rows.swap('k', undefined, { ...row(1), untilMs: EVER })).rejects.toMatchObject({ maybeApplied: true })
    })

    test.each([
      ['SELECT, INSERT', 1],
      ['SELECT, INSERT', 20],
      ['SELECT, INSERT, UPDATE (version, body)', 1],
    ])('I33 a role with only %s could store no result, and so begins nothing: %i at once', async (rights, length) => {
      const [{ name }, username] = [await open(), table()]
      await pool.query(`CREATE ROLE ${username} LOGIN; GRANT ${rights} ON ${name} TO ${username}`)
      const client = new pg.Pool({ connectionString: Object.assign(new URL(serverUrl('postgres')), { username }).href })
      onTestFinished(() => client.end())
      const rows = postgresRows({ client, table: name })
      const swap = (_: unknown, key: number) =>
        rows.swap(`${key}`, undefined, { ...row(1), untilMs: EVER }).catch(({ code }) => code)
      expect(new Set(await Promise.all(Array.from({ length }, swap)))).toEqual(new Set(['STORE_DENIED']))
    })

    test('what is missing or denied is said, with what to do', async () => {
      const rows = postgresRows({ client: pool, table: 'nowhere' })
      await expect(rows.load('k')).rejects.toMatchObject({
        code: 'STORE_NOT_FOUND',
        message: expect.stringMatching(/"nowhere" does not exist.*alonce table create/),
      })
      const { name } = await open()
      const role = table()
      await pool.query(`CREATE ROLE ${role} LOGIN`)
      const url = new URL(serverUrl('postgres'))
      url.username = role
      const stranger = new pg.Pool({ connectionString: url.href })
      await expect(postgresRows({ client: stranger, table: name }).load('k')).rejects.toMatchObject({ code: 'STORE_DENIED' })
      url.pathname = '/elsewhere'
      const astray = new pg.Pool({ connectionString: url.href })
      await expect(postgresRows({ client: astray }).load('k')).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
      await Promise.all([stranger.end(), astray.end()])
      await pool.query(`CREATE TABLE ${name}_other (key text, value int)`)
      await expect(postgresRows({ client: pool, table: `${name}_other` }).load('k')).rejects.toMatchObject({
        code: 'STORE_SCHEMA',
      })
    })

    test.each([
      ['pg', (url: string) => new pg.Pool({ connectionString: url })],
      ['postgres', (url: string) => postgres(url)],
    ])('%s: where nobody listens, nothing was applied', async (_name, connect) => {
      const client = connect('postgres://postgres@127.0.0.1:1/postgres')
      const swap = postgresRows({ client }).swap('k', undefined, { ...row(Date.now()), untilMs: EVER })
      await expect(swap).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
      await client.end()
    })

    test.each([
      ['pg', (url: string) => new pg.Pool({ connectionString: url }).on('error', () => undefined)],
      ['postgres', (url: string) => postgres(url)],
    ])('%s: when the connection is lost after the request was sent, it may have been applied', async (_name, connect) => {
      const { name } = await open()
      const blocker = await pool.connect()
      await blocker.query(`BEGIN; LOCK TABLE ${name}`)
      const client = connect(serverUrl('postgres'))
      const swap = postgresRows({ client, table: name }).swap('k', undefined, { ...row(Date.now()), untilMs: EVER })
      const said = expect(swap).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
      const end = `SELECT pg_terminate_backend(pid) FROM pg_locks WHERE relation = '${name}'::regclass AND NOT granted`
      await expect.poll(async () => (await blocker.query(end)).rowCount).toBe(1)
      await said
      await blocker.query('ROLLBACK')
      blocker.release()
      await client.end()
    })
  })

test('wrong options are refused at construction', () => {
  const client = { query: async () => ({ rows: [] }) }
  const wrong = [
    {},
    { client: {} },
    { client, table: 'a b' },
    { client, table: '"x"' },
    { client, tabel: 'x' },
    { client, requestTimeoutMs: 1 },
  ]
  const refused = wrong.map((options) => {
    try {
      return postgresStore(options as never).name
    } catch (error) {
      return (error as { option?: string }).option
    }
  })
  expect(refused).toEqual(['client', 'client', 'table', 'table', 'tabel', 'requestTimeoutMs'])
})

test('a write to a broken connection says nothing about what was sent before', async () => {
  const client = { query: () => Promise.reject(Object.assign(new Error('write EPIPE'), { code: 'EPIPE' })) }
  const swapped = postgresRows({ client }).swap('lock/k', undefined, {
    version: Date.now(),
    body: '{}',
    purgeAtMs: undefined,
    untilMs: Date.now() + 1000,
  })
  await expect(swapped).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
})

test('a client that rejects with nothing is an outage too', async () => {
  const rows = postgresRows({ client: { query: () => Promise.reject(undefined) } })
  await expect(rows.load('k')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
})

test('rows refuse an option that they do not know: they would take the default table', () => {
  const client = { query: async () => [] }
  expect(() => postgresRows({ client, schema: 'shop' } as never)).toThrow('"schema" is not an option')
})

test('a URL in place of a client is refused without its password', () => {
  expect(() => postgresRows({ client: 'postgres://ann:secret@db/shop' as never })).toThrow(/^Option "client"(?!.*secret)/)
})

test('a client with both query and unsafe, as Neon’s, is asked by query', async () => {
  const client = { query: () => Promise.reject(Object.assign(new Error('no table'), { code: '42P01' })), unsafe: () => ({}) }
  await expect(postgresRows({ client }).load('k')).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
})
