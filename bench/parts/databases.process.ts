import { DatabaseSync } from 'node:sqlite'
import { makeIdempotent } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { postgresStore } from 'alonce/postgres'
import { redisStore } from 'alonce/redis'
import { sqliteStore } from 'alonce/sqlite'
import { DATABASE_LOCKS, type Database, poolTo, redisTo } from '../products/database-locks.ts'
import { median, spreadOf } from '../statistics.ts'
import { reportToParent } from './child.ts'
import { breakLocks } from './database-faults.ts'
import type { DatabaseFigure, DatabasesReport, DatabasesWish } from './databases.ts'

type Act = (key: string) => Promise<unknown>

interface Contender {
  readonly database: DatabaseFigure['database']
  readonly what: string
  readonly act: Act
}

interface Sample {
  readonly ms: number
  readonly cpuMicros: number
  readonly aloneMicros: number
}

const BARE = 'two bare requests'
const AT_ONCE = 20
const WARM_UP_ROUNDS = 4
/** As long as a record's text. */
const BODY = 'x'.repeat(290)

await reportToParent(async ({ urls, rounds, calls }: DatabasesWish): Promise<DatabasesReport> => {
  const contenders = [...(await bareRequests(urls)), ...(await locks(urls)), ...guardedCalls(urls)]
  const samples = new Map<Contender, Sample[]>(contenders.map((contender) => [contender, []]))
  for (let round = -WARM_UP_ROUNDS; round < rounds; round++) {
    for (const contender of contenders) {
      const sample = await measure(contender.act, calls, `${contender.database}-${contender.what}-${round}`)
      if (round >= 0) samples.get(contender)?.push(sample)
    }
  }
  return { databases: figures(samples), databaseFaults: await breakLocks(urls) }
})

async function measure(act: Act, calls: number, name: string): Promise<Sample> {
  const times: number[] = []
  const atFirst = process.cpuUsage()
  for (let call = 0; call < calls / 10; call++) {
    const startedAt = performance.now()
    await act(`${name}-alone-${call}`)
    times.push(performance.now() - startedAt)
  }
  const alone = process.cpuUsage(atFirst)
  const before = process.cpuUsage()
  for (let call = 0; call < calls; call += AT_ONCE)
    await Promise.all(Array.from({ length: AT_ONCE }, (_, at) => act(`${name}-${call + at}`)))
  const { user, system } = process.cpuUsage(before)
  return { ms: median(times), cpuMicros: (user + system) / calls, aloneMicros: (alone.user + alone.system) / times.length }
}

function figures(samples: ReadonlyMap<Contender, readonly Sample[]>): DatabaseFigure[] {
  const all = [...samples]
  return all.map(([{ database, what }, measured]) => {
    const bare = all.find(([other]) => other.database === database && other.what === BARE)?.[1]
    const ratio = (of: (sample: Sample) => number) =>
      bare && spreadOf(measured.map((sample, round) => of(sample) / of(bare[round] ?? sample)))
    return {
      database,
      what,
      ms: spreadOf(measured.map(({ ms }) => ms)),
      cpuMicros: spreadOf(measured.map(({ cpuMicros }) => cpuMicros)),
      timeRatio: ratio(({ ms }) => ms),
      aloneRatio: ratio(({ aloneMicros }) => aloneMicros),
      cpuRatio: ratio(({ cpuMicros }) => cpuMicros),
    }
  })
}

/** What one would write by hand, without any library: a row or key that is made, then changed or deleted. */
async function bareRequests(urls: DatabasesWish['urls']): Promise<Contender[]> {
  const pool = poolTo(urls.PostgreSQL)
  const redis = redisTo(urls.Redis)
  const file = new DatabaseSync(urls.SQLite)
  const table = 'CREATE TABLE bare (key text PRIMARY KEY, version bigint, body text)'
  await pool.query(table)
  file.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; ${table}`)
  const insert = file.prepare('INSERT INTO bare VALUES (?, ?, ?) RETURNING version')
  const update = file.prepare('UPDATE bare SET version = ?, body = ? WHERE key = ? RETURNING version')
  const acts: { readonly [database in Database]: Act } = {
    PostgreSQL: async (key) => {
      await pool.query('INSERT INTO bare VALUES ($1, $2, $3) RETURNING version', [key, 1, BODY])
      await pool.query('UPDATE bare SET version = $1, body = $2 WHERE key = $3 RETURNING version', [2, BODY, key])
    },
    Redis: async (key) => {
      await redis.set(key, BODY, 'PX', 60_000, 'NX')
      await redis.del(key)
    },
    SQLite: async (key) => {
      insert.get(key, 1, BODY)
      update.get(2, BODY, key)
    },
  }
  return Object.entries(acts).map(([database, act]) => ({ database: database as Database, what: BARE, act }))
}

function locks(urls: DatabasesWish['urls']): Promise<Contender[]> {
  return Promise.all(
    DATABASE_LOCKS.map(async ({ database, name, open }) => {
      const lock = await open(urls[database])
      return { database, what: `lock and unlock: ${name}`, act: async (key: string) => (await lock.acquire(key))?.release() }
    }),
  )
}

function guardedCalls(urls: DatabasesWish['urls']): Contender[] {
  const stores = {
    PostgreSQL: postgresStore({ client: poolTo(urls.PostgreSQL) }),
    Redis: redisStore({ client: redisTo(urls.Redis) }),
    SQLite: sqliteStore({ path: urls.SQLite }),
    memory: memoryStore({ oneProcess: true }),
  }
  return Object.entries(stores).map(([database, store]) => {
    const charge = async (id: string): Promise<object> => ({ chargeId: id, status: 'succeeded' })
    const act = makeIdempotent(charge, { store, operation: 'charge', key: (id) => id, onEvent: () => undefined })
    return { database: database as keyof typeof stores, what: 'guarded call: Alonce', act }
  })
}
