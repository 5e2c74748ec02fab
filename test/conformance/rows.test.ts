import { hash, randomUUID } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { Redis } from 'ioredis'
import pg from 'pg'
import { describe, expect, it, onTestFinished, test } from 'vitest'
import { postgresRows, postgresTable } from '../../lib/stores/postgres/store.ts'
import { quorumRows } from '../../lib/stores/quorum/store.ts'
import { redisRows } from '../../lib/stores/redis.ts'
import type { Rows, Seen } from '../../lib/stores/rows/rows.ts'
import { sqliteRows } from '../../lib/stores/sqlite.ts'
import { rowsConformance } from '../../lib/testing/index.ts'
import { EVER, MemoryRows } from '../support/memory-rows.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'

function onSqlite(): Rows {
  const folder = mkdtempSync(join(tmpdir(), 'alonce-rows-'))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  return sqliteRows({ path: join(folder, 'rows.db') })
}

function onRedis(): Rows {
  const client = new Redis(serverUrl('redis'))
  onTestFinished(() => client.disconnect())
  return redisRows({ client, prefix: 'contract-of-rows:' })
}

async function onPostgres(): Promise<Rows> {
  const [client, table] = [new pg.Pool({ connectionString: serverUrl('postgres') }), 'contract_of_rows']
  onTestFinished(() => client.end())
  await client.query(postgresTable(table))
  return postgresRows({ client, table })
}

rowsConformance('SQLite', onSqlite, { describe, it })
// These need their servers.
rowsConformance('Redis', onRedis, { describe: describe.skipIf(serverMissing('redis')), it })
rowsConformance('PostgreSQL', onPostgres, { describe: describe.skipIf(serverMissing('postgres')), it })

test.for([
  ['SQLite', onSqlite, undefined],
  ['Redis', onRedis, serverMissing('redis')],
  ['PostgreSQL', onPostgres, serverMissing('postgres')],
  ['a quorum', () => quorumRows([onSqlite(), onSqlite(), onSqlite()]), undefined],
] as const)('V1 a spread of %s does not say that all callers reach the same rows', async ([, open, missing], { skip }) => {
  skip(missing !== undefined, missing)
  const own = await open()
  expect([own.followsCaller, { ...own }.followsCaller]).toEqual([false, undefined])
})

// The suite lets rows ignore guards. Ours must not.
test.for([
  ['SQLite', onSqlite, undefined],
  ['Redis', onRedis, serverMissing('redis')],
  ['PostgreSQL', onPostgres, serverMissing('postgres')],
] as const)('V1 %s tells the guard beside a large row too, and beside a refusal', async ([, open, missing], { skip }) => {
  skip(missing !== undefined, missing)
  const [own, key] = [await open(), randomUUID()]
  const guard = { key: `${key}/guard`, body: 'identity' }
  const large = { version: Date.now(), body: 'x'.repeat(100_000), purgeAtMs: undefined, untilMs: EVER }
  await own.swap(guard.key, undefined, { ...large, body: guard.body })
  const answers = [
    await own.swap(key, large.version, { ...large, guard }),
    await own.swap(key, undefined, { ...large, guard }),
    await own.swap(key, undefined, { ...large, guard }),
    await own.load(key, guard),
  ]
  expect(answers.map(({ guardBody, row }) => [guardBody, row?.body.length])).toEqual(
    [undefined, 100_000, 100_000, 100_000].map((length) => ['identity', length]),
  )
})

const rows = new MemoryRows(Date.now)
const swapping = (swap: Rows['swap']): Rows => ({ name: 'planted', load: (key) => rows.load(key), swap })
const cutting = swapping((key, version, next) => rows.swap(key, version, { ...next, body: next.body.slice(0, 8e6) }))
const coarse = new MemoryRows(() => Math.floor(Date.now() / 1000) * 1000)
const widened = <S extends Seen>(seen: S): S => ({ ...seen, now: { ...seen.now, latest: seen.now.latest + 999 } })

const keyedBy = (idOf: (key: string) => string): Rows => ({
  name: 'planted',
  load: (key) => rows.load(idOf(key)),
  swap: (key, ...rest) => rows.swap(idOf(key), ...rest),
})

function neverAsZero(statement: 'insert' | 'update'): Rows {
  const own = new MemoryRows(Date.now)
  return {
    name: 'planted',
    load: (key) => own.load(key).then(({ row, now }) => ({ now, row: row && { ...row, purgeAtMs: row.purgeAtMs || undefined } })),
    swap: (key, version, next) =>
      own.swap(key, version, {
        ...next,
        purgeAtMs: next.purgeAtMs ?? ((version ? 'update' : 'insert') === statement ? 0 : undefined),
      }),
    purge: (most) => own.purge(most),
  }
}

function purgingByKeys(): Rows {
  const own = new MemoryRows(Date.now)
  const purge = async () => {
    const all = await own.list({ prefix: '', from: undefined, most: 1000 })
    const due = all.rows.filter(({ purgeAtMs = EVER }) => purgeAtMs < Date.now())
    for (const { key } of due) own.delete(key)
    return due.length
  }
  return Object.assign(own, { purge })
}

async function failuresOf(planted: Rows): Promise<readonly string[]> {
  const cases = new Map<string, () => Promise<void>>()
  rowsConformance('planted', () => planted, { describe: (_title, body) => body(), it: (title, body) => cases.set(title, body) })
  const failed: string[] = []
  for (const [title, body] of cases) await body().catch(() => failed.push(title))
  return failed
}

test.each<[string, string, Rows]>([
  ['a clock in seconds', 'the time', new MemoryRows(() => Date.now() / 1000)],
  ['a clock that is read in the local time zone', 'the time', new MemoryRows(() => Date.now() - 3_600_000)],
  ['a clock of whole seconds', 'the time', coarse],
  [
    'purge times in 32 bits of seconds',
    'purgeAtMs',
    swapping((key, version, next) =>
      rows.swap(key, version, { ...next, purgeAtMs: next.purgeAtMs && Math.min(next.purgeAtMs, 2 ** 32 * 1000) }),
    ),
  ],
  [
    'late updates',
    'untilMs',
    swapping((key, version, next) => rows.swap(key, version, version ? { ...next, untilMs: EVER } : next)),
  ],
  [
    'a swap that reads back whether it was applied',
    'its own row',
    swapping(async (key, version, next) => {
      const seen = await rows.swap(key, version, next)
      return { ...seen, applied: seen.row?.body === next.body }
    }),
  ],
  [
    'an update that is not atomic',
    'twenty',
    swapping(async (key, version, next) => {
      const isSame = version !== undefined && (await rows.load(key)).row?.version === version
      return rows.swap(key, isSame ? rows.peek(key)?.version : version, next)
    }),
  ],
  [
    'a column that is skipped',
    'purgeAtMs',
    swapping((key, version, next) =>
      rows.swap(key, version, { ...next, purgeAtMs: next.purgeAtMs ?? rows.peek(key)?.purgeAtMs }),
    ),
  ],
  [
    'a version that counts up',
    'version',
    swapping((key, version, next) => rows.swap(key, version, version ? { ...next, version: version + 1 } : next)),
  ],
  [
    'a comparison by <=',
    'a later version',
    swapping((key, version, next) => rows.swap(key, version && Math.min(version, rows.peek(key)?.version ?? version), next)),
  ],
  ['an id of the last part', 'keys', keyedBy((key) => key.replace(/.*\//, ''))],
  ['an id of three parts', 'keys', keyedBy((key) => key.split('/', 3).join())],
  ['an id without slashes', 'keys', keyedBy((key) => key.replaceAll('/', '_'))],
  [
    'a guard that is told, and not obeyed',
    'a guard',
    {
      name: 'planted',
      load: (...load) => rows.load(...load),
      swap: async (key, version, { guard, ...next }) => ({
        ...(await rows.swap(key, version, next)),
        guardBody: (await rows.load(key, guard)).guardBody,
      }),
    },
  ],
  [
    'a list that shows keys as they are stored',
    'a list',
    { ...keyedBy((key) => `eu:${key}`), list: (query) => rows.list(query) },
  ],
  [
    'a list that skips a row between its pages',
    'a list',
    {
      ...keyedBy(String),
      list: (query) =>
        rows.list({ ...query, most: query.most + 1 }).then((page) => ({ ...page, rows: page.rows.slice(0, query.most) })),
    },
  ],
  [
    'a list that shows long keys as they are shortened',
    'a list',
    {
      ...keyedBy((key) => (key.length > 255 ? key.slice(0, 191) + hash('sha256', key) : key)),
      list: (query) => rows.list(query),
    },
  ],
  ['an upsert', 'a row that is gone', swapping((key, version, next) => rows.swap(key, rows.peek(key) && version, next))],
  ['a purge that does not look again', 'a purge', purgingByKeys()],
  ['a never that is inserted as 0', 'purgeAtMs', neverAsZero('insert')],
  ['a never that is updated to 0', 'purgeAtMs', neverAsZero('update')],
  ['a body that is cut', 'largest', cutting],
  [
    'a small column behind gzip',
    'largest',
    swapping((key, version, next) => rows.swap(key, version, gzipSync(next.body).length > 8e6 ? { ...next, body: '' } : next)),
  ],
])('the suite finds %s', async (_fault, title, planted) => {
  expect(await failuresOf(planted)).toEqual([expect.stringContaining(title)])
})

test.each<[string, Rows]>([
  ['their limit', { ...cutting, maxBodyBytes: 8e6 }],
  [
    'how coarse their clock is',
    { name: 'coarse', load: (key) => coarse.load(key).then(widened), swap: (...swap) => coarse.swap(...swap).then(widened) },
  ],
])('it passes rows that tell %s', async (_what, honest) => {
  expect(await failuresOf(honest)).toEqual([])
})

test.skipIf(serverMissing('redis'))('V1 Redis shares no large row between two servers that one pool leads to', async () => {
  const redis = new Redis(serverUrl('redis'))
  onTestFinished(() => redis.disconnect())
  const servers = [`${randomUUID()}:`, `${randomUUID()}:`]
  const row = { version: Date.now(), purgeAtMs: undefined, untilMs: EVER }
  for (const prefix of servers) {
    const own = redisRows({ client: redis, prefix })
    await own.swap('guard', undefined, { ...row, body: prefix })
    await own.swap('k', undefined, { ...row, body: prefix.repeat(2000) })
  }
  let turn = 0
  const sendCommand = ([command = '', ...parts]: string[]) => {
    const prefix = servers[turn++ % 2] as string
    return redis.call(command, ...parts.map((part) => part.replace(/^pool:/, prefix)))
  }
  const pooled = redisRows({ client: { sendCommand }, prefix: 'pool:' })
  const seen = await Promise.all(servers.map(() => pooled.load('k', { key: 'guard' })))
  expect(seen.map((one) => one.row?.body.slice(0, 37))).toEqual(seen.map(({ guardBody }) => guardBody))
})
