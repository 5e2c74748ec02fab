import { spawnSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { Redis } from 'ioredis'
import pg from 'pg'
import { afterAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import type { Finding } from '../../lib/cli/backend.ts'
import type { CliHost } from '../../lib/cli/host.ts'
import { alonce } from '../../lib/cli/program.ts'
import { redisFindings } from '../../lib/cli/rows/redis.ts'
import { onceKey } from '../../lib/idempotency/key.ts'
import { acquireLock, type CrashedAttempt, type Operation, withIdempotency, withLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { OnceRecord } from '../../lib/records/record.ts'
import { DAY_MS } from '../../lib/records/time.ts'
import { postgresTable } from '../../lib/stores/postgres/store.ts'
import { redisRows } from '../../lib/stores/redis.ts'
import { openStore } from '../../lib/stores/url.ts'
import { startPgBouncer, startPostgres, startRedis } from '../../scripts/servers.ts'
import { embedded } from '../server/running.ts'
import { EVER } from '../support/memory-rows.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'
import { PROGRAM, until } from './command-line.ts'

const folder = mkdtempSync(join(tmpdir(), 'alonce-stores-'))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

interface Printed {
  readonly status: number
  readonly out: string
  readonly err: string
}

/** Types a command at a pipe, not at a terminal. */
async function type(env: CliHost['env'], ...args: readonly string[]): Promise<Printed> {
  const printed = { out: '', err: '' }
  const output = (stream: 'out' | 'err'): CliHost['out'] => ({ isTTY: false, write: (text) => (printed[stream] += text) })
  const status = await alonce(args, {
    env: { PATH: process.env['PATH'], ...env },
    out: output('out'),
    err: output('err'),
    ask: undefined,
    user: 'ann@desk',
    label: 'desk pid 1',
    stateFolder: join(folder, 'state'),
    versions: { alonce: '0.0.0', node: process.versions.node },
    onSignals: () => () => undefined,
  })
  return { status, ...printed }
}

const name = (): string => `t_${randomUUID().replaceAll('-', '').slice(0, 12)}`
const STORES = {
  sqlite: { missing: undefined, url: () => `sqlite:${join(folder, `${name()}.db`)}` },
  postgres: { missing: serverMissing('postgres'), url: () => `${serverUrl('postgres')}?table=${name()}` },
  redis: { missing: serverMissing('redis'), url: () => `${serverUrl('redis')}?prefix=${name()}:` },
  raft: { missing: undefined, url: async () => `raft://${(await embedded()).address}` },
  quorum: {
    missing: serverMissing('postgres') ?? serverMissing('redis'),
    url: () => `quorum: ${STORES.sqlite.url()} ${STORES.postgres.url()} ${STORES.redis.url()}`,
  },
}

describe.each(Object.entries(STORES))('alonce on %s', (kind, { missing, url }) => {
  /** The command line with `ALONCE_URL`, and the same store as an application has it. */
  async function opened() {
    const ALONCE_URL = await url()
    const run = (...args: readonly string[]): Promise<Printed> => type({ ALONCE_URL }, ...args)
    expect(await run('table', 'create')).toMatchObject({ status: 0 })
    const store = await openStore(ALONCE_URL, { requestTimeoutMs: 10_000, totalTimeoutMs: 20_000 })
    onTestFinished(() => store.close())
    return { run, store }
  }

  test.skipIf(missing)('ls, get, run and break know the application’s locks', async () => {
    const { run, store } = await opened()
    const lock = await acquireLock({ store, key: ['account', 7], label: 'settlement', leaseMs: 60_000 })
    await acquireLock({ store, key: 'nightly' }).then((free) => free.release())
    expect((await run('ls')).out).toMatch(/^STATE.*\nheld +lock\/account\/=7 +settlement.*\n$/)
    expect((await run('ls', '--all')).out).toMatch(/^STATE.*\nheld .*\nfree +lock\/nightly *\n$/)
    expect((await run('ls', 'nigh', '--all', '--json')).out).toContain('"records":[{"kind":"lock","key":"lock/nightly"')
    expect((await run('get', 'account/=7')).out).toContain(`fence   ${lock.fence}`)
    expect(await run('run', 'account/=7', '--', 'true')).toMatchObject({
      status: 3,
      err: expect.stringContaining('"settlement"'),
    })
    expect(await run('break', 'account/=7', '--reason', 'hung', '--yes')).toMatchObject({ status: 0 })
    // A quorum may not know whether some member has taken the renewal before.
    await expect(lock.renew()).rejects.toMatchObject({ code: expect.stringMatching(/^(LEASE_LOST|OUTCOME_UNCERTAIN)$/) })
    expect(await run('run', 'account/=7', '--', 'sh', '-c', 'exit 9')).toMatchObject({ status: 9 })
  })

  test.skipIf(missing)('settle, forget and purge', async () => {
    const { run, store } = await opened()
    const operation = { store, operation: 'charge', key: 'pay-1' }
    const begin = {
      type: 'once.begin',
      key: onceKey('charge', { key: 'pay-1' }),
      owner: 'a',
      leaseMs: 100,
      retainMs: DAY_MS,
    } as const
    expect(await store.execute({ ...begin, hold: true })).toMatchObject({ outcome: 'started' })
    await until(async () => (await run('ls')).out.includes('stuck'))
    const decided = ['--reason', 'seen', '--yes']
    expect(await run('settle', 'charge', 'pay-1', '--result', '"ch_1"', ...decided)).toMatchObject({ status: 0 })
    expect(await withIdempotency(operation, async () => 'again')).toBe('ch_1')
    expect(await run('settle', 'charge', 'pay-1', '--error', '{"name":"Declined"}', '--again', ...decided)).toMatchObject({
      status: 0,
    })
    await expect(withIdempotency(operation, async () => 'again')).rejects.toMatchObject({ name: 'Declined' })
    expect(await run('forget', 'charge', 'pay-1', '--completed', ...decided)).toMatchObject({ status: 0 })
    expect(await withIdempotency(operation, async () => 'again')).toBe('again')
    expect(await run('purge')).toMatchObject(
      kind === 'redis' || kind === 'raft' ? { status: 4 } : { status: 0, out: 'Deleted 0 old records.\n' },
    )
  })

  test.skipIf(missing ?? ['raft', 'sqlite'].includes(kind))(
    'O14 fences raise says that it leaves out other tables and prefixes',
    async () => {
      const [{ run }, { store }] = [await opened(), await opened()]
      await using lock = await acquireLock({ store, key: 'nightly' })
      expect((await run('fences', 'raise', '--yes')).err).toContain('Run it for each ?table= or ?prefix=')
      await lock.renew()
    },
  )

  // On a server of our own, alonce restore raises them.
  test.skipIf(missing ?? kind === 'raft')('fences raise takes held locks away, and the next fences are higher', async () => {
    const { run, store } = await opened()
    const lock = await acquireLock({ store, key: 'nightly' })
    const { records, fence } = JSON.parse((await run('fences', 'raise', '--yes', '--json')).out) as Record<string, number>
    expect(records).toBe(1)
    expect(fence).toBeGreaterThan(lock.fence)
    // Of a quorum, a slow member may leave open whether it has taken the renewal.
    const code = kind === 'quorum' ? expect.stringMatching(/^(LEASE_LOST|OUTCOME_UNCERTAIN)$/) : 'LEASE_LOST'
    await expect(lock.renew()).rejects.toMatchObject({ code })
  })

  test.skipIf(missing ?? kind === 'raft')(
    'I59 after fences raise, reconcile is told the fence that the attempt had',
    async () => {
      const { run, store } = await opened()
      const key = onceKey('charge', { key: 'p1' })
      const begun = await store.execute({ type: 'once.begin', key, owner: 'A', leaseMs: 100, retainMs: DAY_MS, hold: true })
      await run('fences', 'raise', '--yes')
      const onCrash = { reconcile: ({ fence }: CrashedAttempt) => ({ result: fence }) }
      const told = await withIdempotency({ store, operation: 'charge', key: 'p1', onCrash, waitMs: 30_000 }, () => 0)
      expect(begun).toMatchObject({ fence: told })
    },
  )

  test.skipIf(missing)('O14 what a restore has lost is held and forgotten again, as its page says', async () => {
    const { run, store } = await opened()
    const options = { store, operation: 'charge', key: 'p1', onEvent: () => undefined }
    const pay = () => withIdempotency(options, (operation) => operation.downstreamKey('charge'))
    const refunded = await pay()
    expect((await run('forget', 'charge', 'p1', '--completed', '--reason', 'refunded', '--yes')).status).toBe(0)
    const unknown = withIdempotency({ ...options, onCrash: 'hold', leaseMs: 2000 }, () => Promise.reject(new Error('Unknown.')))
    await expect(unknown).rejects.toThrow('Unknown.')
    await until(async () => JSON.parse((await run('get', 'charge', 'p1', '--json')).out).state === 'stuck')
    await expect(pay()).rejects.toMatchObject({ code: 'IN_PROGRESS' })
    await run('retry', 'charge', 'p1', '--reason', 'not paid', '--yes')
    expect(await pay()).not.toBe(refunded)
  })

  test.skipIf(missing)('O14 settle keeps the digits of a long number, for clients in other languages', async () => {
    const { run, store } = await opened()
    const [key, result] = [onceKey('charge', { key: 'p1' }), '{"id":12345678901234567891}']
    await store.execute({ type: 'once.begin', key, owner: 'A', leaseMs: 100, retainMs: DAY_MS, hold: true })
    await until(async () => (await run('settle', 'charge', 'p1', '--result', result, '--reason', 'paid', '--yes')).status === 0)
    expect(await store.read(key)).toMatchObject({ result: { codec: 'json' } })
    expect(Buffer.from(((await store.read(key)) as OnceRecord).result?.body as Uint8Array).toString()).toBe(result)
  })

  test.skipIf(missing)('O14 settle keeps its result for good: it does not know the retainMs of the operation', async () => {
    const { run, store } = await opened()
    const key = onceKey('charge', { key: 'p1' })
    await store.execute({ type: 'once.begin', key, owner: 'A', leaseMs: 100, retainMs: DAY_MS, hold: true })
    await until(async () => (await run('settle', 'charge', 'p1', '--result', '1', '--reason', 'paid', '--yes')).status === 0)
    const { retainUntilMs = 0, sinceMs = 0 } = (await store.read(key)) as OnceRecord
    expect((retainUntilMs - sinceMs) / (365 * DAY_MS)).toBeCloseTo(100)
  })

  test.skipIf(missing)('O14 settle ends an operation that has failed, so that a refunded order is not shipped', async () => {
    const { run, store } = await opened()
    const order = (fn: (operation: Operation) => unknown) => withIdempotency({ store, operation: 'order', key: 'o1' }, fn)
    await expect(
      order(({ checkpoint }) => checkpoint('charge', () => 1).then(() => Promise.reject(new Error('out of stock')))),
    ).rejects.toThrow('stock')
    const settle = ['settle', 'order', 'o1', '--result', '"refunded"', '--reason', 'case 7', '--retain', '2678400000ms', '--yes']
    expect(await run(...settle, '--fence', '1')).toMatchObject({ status: 4 })
    expect(await run(...settle)).toMatchObject({ status: 0, err: expect.stringContaining('checkpoints: charge') })
    expect(await order(() => 'shipped')).toBe('refunded')
  })

  test.skipIf(missing)('doctor finds no error', async () => {
    const { run } = await opened()
    const { findings } = JSON.parse((await run('doctor', '--json')).out) as { readonly findings: readonly Finding[] }
    expect(findings.length).toBeGreaterThan(2)
    // The tests' servers do not wait for their disks.
    expect(findings.filter(({ severity, check }) => severity === 'error' && !check.endsWith('durability'))).toEqual([])
  })
})

test('alonce run needs no store: it takes a file of this machine, and says so', async () => {
  const file = join(folder, 'state/alonce.db')
  const first = await type({}, 'run', 'nightly', '--', 'true')
  expect(first).toMatchObject({ status: 0, err: expect.stringContaining(`sqlite:${file}`) })
  expect(existsSync(file)).toBe(true)
  expect((await type({}, 'get', 'nightly', '--store', `sqlite:${file}`)).out).toContain('free')
})

test('a key that begins with -V does not print the version and end with status 0', async () => {
  expect(await type({}, 'retry', 'charge', '-Vx', '--reason', 'x', '--yes')).toMatchObject({ status: 2, out: '' })
})

test.each([[['true', '-h']], [['true', '--version']], [['true', '--label', 'x']], [['true', '--json', '--', 'x']]])(
  'alonce run refuses a command without "--", whose options it would take for its own: %j',
  async (command) => {
    expect(await type({}, 'run', 'nightly', ...command)).toMatchObject({ status: 2, out: '', err: expect.stringContaining('--') })
  },
)

test('alonce run takes no command for a lock that was left out, and no empty variable for a lock of this machine', async () => {
  expect(await type({}, 'run', '--', 'nice', 'true')).toMatchObject({ status: 2 })
  expect(await type({}, 'run', '', '--', 'true')).toMatchObject({ status: 2 })
  expect(await type({}, 'run', 'nightly', '--label', '--', 'true', '-h')).toMatchObject({ status: 2 })
  expect(await type({}, 'run', 'nightly', '--label', '--json', '--', 'true', '-h')).toMatchObject({ status: 2 })
  for (const env of [{ ALONCE_URL: '' }, { ALONCE_TABLE: '' }])
    expect(await type(env, 'run', 'nightly', '--', 'true')).toMatchObject({
      status: 2,
      err: expect.stringContaining('ALONCE_URL'),
    })
})

test.each([
  ['retry pay p1 --reason --fence=7 --yes', '--reason has no value'],
  ['break job --reason x --by --fence=7 --yes', '--by has no value'],
  ['run job --store memory: --store=sqlite:/none/b -- true', '--store is given twice'],
  ['serve --members a --members b --listen none:x', '--members is given twice'],
])('no option is dropped without a word: %s', async (line, why) => {
  const ended = await type({ ALONCE_URL: STORES.sqlite.url() }, ...line.split(' '))
  expect(ended).toMatchObject({ status: 2, err: expect.stringContaining(why) })
})

test.each([
  'run job --label=--x -- true --label --label',
  'run job --wait 1s --wait=1s -- true',
  'ls --state held --state stuck',
])('where none is dropped, the line runs: %s', async (line) => {
  const env = { ALONCE_URL: STORES.sqlite.url(), PATH: process.env['PATH'] }
  await type(env, 'run', 'first', '--', 'true')
  expect(await type(env, ...line.split(' '))).toMatchObject({ status: 0 })
})

test('ls refuses a pattern: an alarm with it would never fire', async () => {
  const ended = await type({ ALONCE_URL: STORES.sqlite.url() }, 'ls', 'once/charge/*', '--state', 'stuck')
  expect(ended).toMatchObject({ status: 2, err: expect.stringContaining('no pattern') })
})

test('L28 alonce run does not skip for a lock that the job around it holds', async () => {
  const ALONCE_URL = STORES.sqlite.url()
  const store = await openStore(ALONCE_URL)
  onTestFinished(() => store.close())
  await using lock = await acquireLock({ store, key: 'cron:nightly' })
  const run = (fence: number) =>
    type({ ALONCE_URL, ALONCE_HELD: `${lock.name}=${fence} other=1` }, 'run', 'cron:nightly', '--on-held', 'skip', '--', 'true')
  expect([await run(lock.fence), await run(lock.fence - 1)]).toMatchObject([{ status: 3 }, { status: 0 }])
})

test('L28 alonce run tells its command of all locks around it', async () => {
  const env = { ALONCE_URL: STORES.sqlite.url(), ALONCE_HELD: 'outer=7' }
  const script = 'test "$ALONCE_HELD" = "outer=7 a%20b=$ALONCE_FENCE"'
  expect(await type(env, 'run', 'a b', '--', '/bin/sh', '-c', script)).toMatchObject({ status: 0 })
})

test('alonce run gives its help, and releases the lock of a command that can’t be started', async () => {
  expect(await type({}, 'run', '--help')).toMatchObject({ status: 0, out: expect.stringContaining('--grace') })
  expect(await type({}, 'run', 'unstartable', '--', join(import.meta.filename, 'x'))).toMatchObject({ status: 126 })
  expect(await type({}, 'run', 'unstartable', '--', 'true')).toMatchObject({ status: 0 })
})

describe('the store', () => {
  const unreachable = 'postgres://ann:geheim@127.0.0.1:1/shop'
  test.each([
    ['is --store, before ALONCE_URL', { ALONCE_URL: 'redis://x' }, ['--store', unreachable], 1, '127.0.0.1:1 refused'],
    ['is --store, before ALONCE_TABLE', { ALONCE_TABLE: 'shop' }, ['--store', unreachable], 1, '127.0.0.1:1 refused'],
    ['is ALONCE_URL', { ALONCE_URL: unreachable }, [], 1, '127.0.0.1:1 refused'],
    ['is not guessed: two variables', { ALONCE_URL: unreachable, ALONCE_TABLE: 'shop' }, [], 2, 'both set'],
    ['is not guessed: two options', {}, ['--store', unreachable, '--table', 'shop'], 2, 'two stores'],
    ['is --table, and it says so', { ALONCE_URL: unreachable }, ['--table', 'shop', '--region', ''], 2, 'write ?table='],
    ['has a parameter, no flag', {}, ['--store', 'redis://db?name=a'], 2, '--store has the unknown parameter "name"'],
    ['has no --region of its own', {}, ['--store', unreachable, '--region', 'eu-central-1'], 2, 'belong to --table'],
    ['is not guessed: an empty endpoint', {}, ['--table', 'shop', '--endpoint', ''], 2, '--endpoint is empty'],
    ['is not guessed: an empty namespace', {}, ['--store', unreachable, '--namespace', ''], 2, '--namespace is empty'],
    ['must be known', {}, ['--store', 'mysql://ann:geheim@db'], 2, 'not with "mysql:"'],
    ['can’t be another process’s memory', {}, ['--store', 'memory:'], 2, 'No other process sees it'],
    ['is missing', {}, [], 2, 'ALONCE_URL'],
    ['is away: Redis', {}, ['--store', 'redis://ann:geheim@127.0.0.1:1'], 1, '127.0.0.1:1 refused'],
  ])('%s', async (_what, env, args, status, reason) => {
    const printed = await type({ ...env, ALONCE_DEBUG: '1' }, 'ls', ...args)
    expect(printed).toMatchObject({ status, err: expect.stringContaining(reason) })
    expect(printed.err).not.toContain('geheim')
  })
})

test.each(['--endpoint', '--region'])('powertools refuses an empty %s too', async (option) => {
  const printed = await type({}, 'powertools', 'p1', '--key-prefix', 'charge', '--table', 'old', option, '')
  expect(printed).toMatchObject({ status: 2, err: expect.stringContaining(`${option} is empty`) })
})

test.skipIf(STORES.postgres.missing)('table create tells of a schema that is missing', async () => {
  const ALONCE_URL = `${serverUrl('postgres')}?table=${name()}.records`
  expect(await type({ ALONCE_URL }, 'table', 'create')).toMatchObject({
    status: 1,
    err: expect.stringContaining('create the schema'),
  })
})

test('forget leaves the results of inner operations, which ls finds by their label', async () => {
  const ALONCE_URL = STORES.sqlite.url()
  await using store = await openStore(ALONCE_URL)
  await withIdempotency({ store, operation: 'order', key: 'o1' }, ({ downstreamKey }) =>
    withIdempotency({ store, operation: 'item', key: downstreamKey('a'), label: 'of o1' }, () => 'an address'),
  )
  const forget = (...key: string[]) => type({ ALONCE_URL }, 'forget', ...key, '--reason', 'erasure', '--completed', '--yes')
  const completed = async () => JSON.parse((await type({ ALONCE_URL }, 'ls', '--state', 'completed', '--json')).out).records
  await forget('order', 'o1')
  const left = await completed()
  expect(left).toMatchObject([{ label: 'of o1' }])
  await forget(left[0].key)
  expect(await completed()).toEqual([])
})

test('doctor takes a URI of SQLite, as the store does', async () => {
  expect((await type({}, 'doctor', '--store', `sqlite:file:${join(folder, 'uri.db')}`)).status).toBe(0)
})

describe('doctor finds what is wrong', () => {
  async function wrongWith(url: string): Promise<{ readonly [check: string]: Finding }> {
    const { out } = await type({}, 'doctor', '--store', url, '--json')
    const { findings } = JSON.parse(out) as { readonly findings: readonly Finding[] }
    // Where the temporary folder lies is up to the machine.
    const wrong = findings.filter(({ check, severity }) => severity !== 'ok' && !check.endsWith('sqlite.file-system'))
    return Object.fromEntries(wrong.map((finding) => [finding.check, finding]))
  }

  test.skipIf(serverMissing('postgres'))(
    'PostgreSQL: no table, old records, idle transactions that hold some',
    { tags: 'slow' },
    async () => {
      const url = STORES.postgres.url()
      expect(await wrongWith(url)).toMatchObject({
        'postgres.table': { severity: 'error', remedy: expect.stringMatching(/\?table=.*alonce table create/) },
      })
      await type({}, 'table', 'create', '--store', url)
      const table = new URL(url).searchParams.get('table')
      const client = new pg.Client({ connectionString: serverUrl('postgres'), application_name: 'forgetful' })
      await client.connect()
      onTestFinished(() => client.end())
      await client.query(`INSERT INTO ${table} SELECT n, 1, '{}', now() - interval '2 days' FROM generate_series(1, 10001) n`)
      // A client that has vanished within a request: its session is "active".
      const halfway = new pg.Client({ connectionString: serverUrl('postgres'), application_name: 'halfway' })
      await halfway.connect()
      await halfway.query(`BEGIN; SELECT FROM ${table} WHERE key = '2' FOR UPDATE`)
      halfway.connection.parse({ name: '', text: 'SELECT 1', types: [] }, false)
      halfway.connection.flush()
      await once(halfway.connection.removeAllListeners('parseComplete'), 'parseComplete')
      await client.query('BEGIN')
      await client.query(`SELECT FROM ${table} WHERE key = '1' FOR UPDATE`)
      await until(async () => JSON.stringify(await wrongWith(url)).includes('(forgetful)'))
      expect(await wrongWith(url)).toMatchObject({
        'postgres.old-rows': { severity: 'warning', remedy: 'Run: alonce purge' },
        'postgres.idle-transactions': { severity: 'warning', found: expect.stringContaining('(halfway)') },
      })
      await halfway.end()
      await client.query('ROLLBACK')
      expect((await type({}, 'purge', '--store', url)).out).toBe('Deleted 10001 old records.\n')
      expect(Object.keys(await wrongWith(url))).toEqual(['postgres.durability'])
      await client.query(`ALTER TABLE ${table} DROP COLUMN key, ADD COLUMN key text`)
      await client.query(String((await wrongWith(url))['postgres.table']?.remedy))
      expect(await wrongWith(url)).not.toHaveProperty(['postgres.table'])
      await client.query(`ALTER TABLE ${table} SET UNLOGGED`)
      expect(await wrongWith(url)).toMatchObject({ 'postgres.table': { severity: 'error' } })
    },
  )

  test.skipIf(serverMissing('postgres'))('PostgreSQL: a primary that is read-only, as some hosts make a full one', async () => {
    const url = new URL(serverUrl('postgres'))
    url.searchParams.set('options', '-c default_transaction_read_only=on')
    expect(await wrongWith(url.href)).toMatchObject({ 'postgres.server': { severity: 'error' } })
  })

  test.skipIf(serverMissing('pgbouncer'))('PostgreSQL: a pooler in session mode, and no other', async () => {
    const poolerAt = async (url: string) => (await wrongWith(url))['postgres.connections']
    const behind = async (mode: 'session' | 'transaction') => {
      const pooler = await startPgBouncer(serverUrl('postgres'), mode)
      return poolerAt(pooler.url).finally(() => pooler.stop())
    }
    expect(await behind('session')).toMatchObject({ severity: 'warning', remedy: expect.stringContaining('pool_mode') })
    expect([await behind('transaction'), await poolerAt(serverUrl('postgres'))]).toEqual([undefined, undefined])
  })

  test.skipIf(serverMissing('postgres'))('PostgreSQL: no room for another connection', async () => {
    const [username, client] = [name(), new pg.Pool({ connectionString: serverUrl('postgres') })]
    onTestFinished(() => client.end())
    await client.query(`CREATE ROLE ${username} LOGIN CONNECTION LIMIT 1`)
    const wrong = await wrongWith(Object.assign(new URL(serverUrl('postgres')), { username, search: `table=${username}` }).href)
    expect(wrong['postgres.connections']).toMatchObject({ severity: 'warning', found: expect.stringContaining('second') })
    expect(wrong).not.toHaveProperty(['postgres.server'])
  })

  test.skipIf(serverMissing('postgres'))('PostgreSQL: a role that may not see the server’s processes', async () => {
    const username = name()
    const url = Object.assign(new URL(serverUrl('postgres')), { pathname: username })
    const [shared, own] = [new pg.Pool({ connectionString: serverUrl('postgres') }), new pg.Pool({ connectionString: url.href })]
    onTestFinished(async () => void (await Promise.all([shared.end(), own.end()])))
    await shared.query(`CREATE DATABASE ${username}`)
    await own.query(`CREATE ROLE ${username} LOGIN; REVOKE ALL ON pg_stat_activity FROM PUBLIC`)
    expect(await wrongWith(Object.assign(url, { username }).href)).toMatchObject({
      'postgres.table': { severity: 'error' },
      'postgres.connections': { severity: 'note' },
    })
  })

  test.skipIf(serverMissing('redis'))('Redis: a user without INFO is no fault of the network', async () => {
    const redis = await startRedis('--user default on nopass ~* +@all -info'.split(' '))
    onTestFinished(() => redis.stop())
    expect(await wrongWith(redis.url)).toMatchObject({ 'redis.server': { remedy: expect.stringContaining('ACL SETUSER') } })
  })

  test.skipIf(serverMissing('postgres')).each([
    ['table', (role: string) => role],
    ['schema', (role: string) => `${role}.records`],
  ])('PostgreSQL: a role without rights on the %s is no fault of the network', async (_what, tableOf) => {
    const [username, client] = [name(), new pg.Pool({ connectionString: serverUrl('postgres') })]
    onTestFinished(() => client.end())
    await client.query(`CREATE ROLE ${username} LOGIN; CREATE SCHEMA ${username}; ${postgresTable(tableOf(username))}`)
    const url = Object.assign(new URL(serverUrl('postgres')), { username, search: `table=${tableOf(username)}` })
    expect(JSON.stringify(await wrongWith(url.href))).toMatch(/The role needs SELECT.* USAGE on its schema/)
  })

  test.skipIf(serverMissing('postgres'))('PostgreSQL: a replica, also with the role of an application', async () => {
    const server = await startPostgres()
    onTestFinished(() => server.stop())
    const replica = new pg.Client({ connectionString: server.url, replication: 'database' } as pg.ClientConfig)
    await replica.connect()
    replica.on('error', () => undefined)
    await replica.query('CREATE ROLE app LOGIN')
    const url = Object.assign(new URL(server.url), { username: 'app' }).href
    expect(await wrongWith(url)).toMatchObject({ 'postgres.replicas': { severity: 'warning' } })
    await replica.query(`${postgresTable()} GRANT ALL ON alonce TO app; ALTER TABLE alonce ENABLE ROW LEVEL SECURITY`)
    expect.soft(await wrongWith(url)).toMatchObject({ 'postgres.permissions': { found: expect.stringContaining('row level') } })
    await replica.query(`ALTER SYSTEM SET synchronous_standby_names = 'gone'`)
    await replica.query('SELECT pg_reload_conf()')
    // One of another name is no help.
    await expect.poll(() => wrongWith(server.url)).toMatchObject({ 'postgres.replicas': { severity: 'error' } })
    for (const [names, severity] of [
      ['ANY 1 (*, gone)', 'warning'],
      ['ANY 2 (*, gone)', 'error'],
    ]) {
      await replica.query(`ALTER SYSTEM SET synchronous_standby_names = '${names}'`)
      await replica.query('SELECT pg_reload_conf()')
      await expect.poll(() => wrongWith(url)).toMatchObject({ 'postgres.replicas': { severity } })
    }
    await replica.end()
    await expect.poll(() => wrongWith(url)).toMatchObject({ 'postgres.replicas': { severity: 'error' } })
  })

  test.skipIf(serverMissing('redis'))('Redis: what it may forget, and a replica', async () => {
    const primary = await startRedis(['--appendfsync', 'everysec', '--maxmemory', '100mb', '--maxmemory-policy', 'allkeys-lru'])
    onTestFinished(() => primary.stop())
    const replica = await startRedis(['--replicaof', '127.0.0.1', new URL(primary.url).port])
    onTestFinished(() => replica.stop())
    await until(async () => 'redis.replicas' in (await wrongWith(primary.url)))
    expect(await wrongWith(primary.url)).toMatchObject({
      'redis.appendfsync': {
        severity: 'warning',
        found: expect.stringContaining('"everysec"'),
        remedy: expect.stringContaining('command line'),
      },
      'redis.maxmemory-policy': { severity: 'error', found: expect.stringContaining('"allkeys-lru"') },
      'redis.replicas': { severity: 'warning' },
    })
    // While it loads the primary's data, it says only that.
    await expect
      .poll(() => wrongWith(replica.url))
      .toMatchObject({
        'redis.server': { severity: 'error', remedy: 'Name the primary in the URL.' },
      })
  })

  test.skipIf(serverMissing('redis'))('Redis: a server that would take writes as a replica', async () => {
    const redis = await startRedis(['--replica-read-only', 'no'])
    onTestFinished(() => redis.stop())
    expect(await wrongWith(redis.url)).toMatchObject({ 'redis.replica-read-only': { severity: 'error' } })
  })

  test.skipIf(serverMissing('redis'))('Redis: a user who may not do all that a write takes', async () => {
    const redis = await startRedis(['--user', 'default', 'on', 'nopass', '~shop:*', '+@all', '-renamenx'])
    onTestFinished(() => redis.stop())
    expect(await wrongWith(`${redis.url}?prefix=shop:`)).toMatchObject({
      'redis.permissions': { found: 'this user may not run RENAMENX on shop:*' },
    })
  })

  test.skipIf(serverMissing('redis'))('I33 Redis: a command that is turned off is told, and is no outage', async () => {
    const redis = await startRedis(['--rename-command', 'RENAMENX', 'KEEP'])
    onTestFinished(() => redis.stop())
    await using store = await openStore(redis.url, { requestTimeoutMs: 10_000, totalTimeoutMs: 20_000 })
    const pay = () => withIdempotency({ store, operation: 'pay', key: 'p1', onStoreUnavailable: 'run-unprotected' }, () => 'paid')
    await pay()
    await expect(pay()).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
    expect((await wrongWith(redis.url))['redis.permissions']?.found).toContain('RENAMENX')
  })

  test.skipIf(serverMissing('redis'))('Redis: permissions that can’t be asked for', async () => {
    const redis = await startRedis(['--rename-command', 'EVAL', 'RUN'])
    onTestFinished(() => redis.stop())
    expect(await wrongWith(redis.url)).toMatchObject({ 'redis.permissions': { found: expect.stringContaining('not checked') } })
  })

  test.skipIf(serverMissing('redis')).each([
    ['off', '+@all', 'error'],
    ['on nopass ~cache:* +@all', '+@all', 'error'],
    ['off', '+@all -acl', 'warning'],
    ['off ~alonce:* +select +set', '+@all', undefined],
  ])('Redis: the default user is "%s", and ours has "%s"', async (theirs, ours, severity) => {
    const redis = await startRedis(`--enable-debug-command yes --user default ${theirs} --user app on >pw ~* ${ours}`.split(' '))
    onTestFinished(() => redis.stop())
    const url = `${redis.url.replace('//', '//app:pw@')}/3`
    const client = new Redis(url, { maxRetriesPerRequest: null }).on('error', () => undefined)
    onTestFinished(() => client.disconnect())
    const rows = redisRows({ client })
    const write = (purgeAtMs?: number) => rows.swap('k', undefined, { version: 1, body: '', purgeAtMs, untilMs: EVER })
    const finding = (await wrongWith(url))['redis.default-user']
    // The second write deletes the expired row, and Redis logs both as a transaction.
    await client.call('DEBUG', 'SET-ACTIVE-EXPIRE', '0')
    await write(1)
    await client.call('DEBUG', 'SLEEP', '0.01')
    expect(await write()).toMatchObject({ applied: true })
    await redis.kill()
    await redis.start()
    // Not every version forgets.
    const isForgotten = !(await rows.load('k')).row
    expect(finding?.severity).toBe(isForgotten ? severity : undefined)
    expect(isForgotten && !severity).toBe(false)
  })

  test.each([
    ['redis_version:8.8.0', '4', true],
    ['redis_version:8.8.0', '1', false],
    ['redis_version:7.2.4\nvalkey_version:9.1.0', '4', false],
  ])('Redis: %j with %s io-threads', async (info, threads, isTold) => {
    // Debian has no such server.
    const sendCommand = async ([command, , name]: string[]) =>
      command === 'INFO' ? info : name === 'io-threads' ? [name, threads] : ''
    const findings = await redisFindings({ client: { sendCommand } } as never)
    expect(findings.some(({ check }) => check === 'redis.io-threads')).toBe(isTold)
  })

  test.each(['CONFIG', 'ACL', 'EVAL', 'CLUSTER'])(
    'O8 Redis: a lost answer to %s is no refusal, which would pass',
    async (lost) => {
      const findingsWith = (error: Error) => {
        const info = 'redis_version:7.4.7\naof_enabled:1\ncluster_enabled:1'
        const sendCommand = async ([command]: string[]) =>
          command === lost ? Promise.reject(error) : command === 'INFO' ? info : ''
        return redisFindings({ client: { sendCommand } } as never)
      }
      for (const said of [
        'Connection is closed.',
        'ERR Connection timed out',
        'ERR Broken pipe',
        'ERR No route to host',
        'ERR Network is unreachable',
        'ERR Host is down',
      ])
        await expect(findingsWith(new Error(said))).rejects.toThrow(said)
      expect(await findingsWith(new Error('ERR unknown command'))).toContainEqual(
        expect.objectContaining({ check: 'redis.server' }),
      )
    },
  )

  test.skipIf(serverMissing('redis'))('Redis: a full one tells that to run, and has its fences raised', async () => {
    const redis = await startRedis([])
    const admin = new Redis(redis.url)
    onTestFinished(() => admin.quit().then(() => redis.stop()))
    const run = (...args: readonly string[]) => type({ ALONCE_URL: redis.url }, ...args)
    await run('run', 'job', '--', 'true')
    await admin.config('SET', 'maxmemory', '1')
    expect.soft((await run('run', 'job', '--', 'true')).err).toContain('OOM')
    expect(await run('fences', 'raise', '--yes', '--json')).toMatchObject({
      status: 0,
      out: expect.stringContaining('"records":1'),
    })
  })

  test.each([
    ['without SELECT, for which 7.4 loads records into another database', /SELECT/],
    ['that Valkey 9.1 keeps to database 0, where it then loads another’s FLUSHDB', /SELECT [^0]/],
  ])('Redis: a default user %s', async (_what, denied) => {
    const sendCommand = async (parts: string[]) =>
      parts[0] === 'INFO' ? 'redis_version:7.4.7\naof_enabled:1' : denied.test(parts.join(' ')) ? 'no permissions' : 'OK'
    const findings = await redisFindings({ client: { sendCommand } } as never)
    expect(findings).toContainEqual(expect.objectContaining({ check: 'redis.default-user', severity: 'error' }))
  })

  test.skipIf(serverMissing('redis'))('Redis: no append-only file, also if the clock can’t be read', async () => {
    const redis = await startRedis(['--appendonly', 'no', '--rename-command', 'TIME', 'CLOCK'])
    onTestFinished(() => redis.stop())
    expect(await wrongWith(redis.url)).toMatchObject({
      'redis.server': { severity: 'error' },
      'redis.appendfsync': { remedy: expect.stringMatching(/appendonly yes; wait.*command line/) },
    })
  })

  test.skipIf(serverMissing('redis'))('Redis: no fsync during a rewrite', async () => {
    const redis = await startRedis(['--appendfsync', 'always', '--no-appendfsync-on-rewrite', 'yes'])
    onTestFinished(() => redis.stop())
    expect(await wrongWith(redis.url)).toMatchObject({ 'redis.appendfsync': { found: expect.stringContaining('rewrite') } })
  })

  test.skipIf(serverMissing('redis')).each([
    ['PING', 'no'],
    ['BGSAVE', 'no'],
    ['PING', 'yes'],
  ])('Redis: an append-only file that is not written yet, after %s; there was one before: %s', async (command, before) => {
    const redis = await startRedis(['--appendonly', before, '--appendfsync', 'always', '--rdb-key-save-delay', '60000000'])
    onTestFinished(() => redis.stop())
    const admin = new Redis(redis.url)
    onTestFinished(() => admin.disconnect())
    if (before === 'yes') await admin.bgrewriteaof()
    await expect.poll(() => admin.info()).toContain('aof_rewrite_in_progress:0')
    await admin.set('a', 1)
    await admin.config('SET', 'appendonly', 'no')
    await admin.call(command)
    await admin.config('SET', 'appendonly', 'yes')
    const wrong = await wrongWith(redis.url)
    await admin.config('SET', 'appendonly', 'no')
    expect(wrong).toMatchObject({ 'redis.appendfsync': { found: expect.stringContaining('still being written') } })
  })

  test('SQLite: another journal mode', async () => {
    const url = STORES.sqlite.url()
    expect(await wrongWith(url)).toEqual({})
    const file = new DatabaseSync(url.slice('sqlite:'.length))
    file.exec('PRAGMA journal_mode = DELETE')
    file.close()
    // The store sets it right when it opens the file.
    expect(await wrongWith(url)).toEqual({})
  })

  test.skipIf(STORES.quorum.missing)('O14 a member of a quorum that has lost its table gets a new one, and no vote', async () => {
    const { sqlite, postgres, redis } = STORES
    const [kept, emptied] = [sqlite.url(), postgres.url()]
    const others = `${kept} ${redis.url()}`
    const first = `quorum: ${others} ${postgres.url()}`
    expect((await type({}, 'table', 'create', '--store', first)).status).toBe(0)
    expect((await type({}, 'run', 'job', '--store', first, '--', 'true')).status).toBe(0)
    const url = `quorum: ${others} ${emptied}`
    const told = expect.stringContaining('lost its data')
    expect(await wrongWith(url)).toMatchObject({ 'member-3.postgres.table': { severity: 'error', remedy: told } })
    expect((await type({}, 'table', 'create', '--store', url)).status).toBe(0)
    expect(await wrongWith(url)).toMatchObject({ 'member-3.identity': { severity: 'error', found: told } })
    const warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
    onTestFinished(() => warn.mockRestore())
    const { status } = await type({}, 'get', 'job', '--store', `quorum: ${kept} redis://127.0.0.1:1 ${emptied}`)
    expect([status, warn.mock.calls.join()]).toEqual([1, told])
  })

  /** Three files of SQLite that have served as a quorum. */
  async function quorumOfFiles() {
    const files = [name(), name(), name()].map((file) => join(folder, `${file}.db`)) as [string, string, string]
    const url = `quorum: ${files.map((file) => `sqlite:${file}`).join(' ')}`
    expect((await type({}, 'ls', '--store', url)).status).toBe(0)
    return { files, url }
  }

  /** Text in the place of its file keeps a member stopped. */
  async function without<R>(file: string, use: () => Promise<R>): Promise<R> {
    const kept = existsSync(file) ? readFileSync(file) : ''
    writeFileSync(file, 'stopped\n')
    return use().finally(() => writeFileSync(file, kept))
  }

  test('O14 a member of a quorum that comes back empty votes only after alonce admit, and the payment is remembered', async () => {
    const { files, url } = await quorumOfFiles()
    const [lost, behind, whole] = files
    async function pay(result: string): Promise<string> {
      await using store = await openStore(url, { requestTimeoutMs: 10_000, totalTimeoutMs: 20_000 })
      return await withIdempotency({ store, operation: 'pay', key: 1 }, () => result)
    }
    await without(behind, () => pay('first'))
    rmSync(lost)
    await expect(without(whole, () => pay('second'))).rejects.toMatchObject({ code: expect.stringMatching(/^STORE_/) })
    expect(await wrongWith(url)).toMatchObject({ 'quorum.majority': { found: '2 of 3 members answer and have a vote' } })
    const admit = (...flags: string[]) => type({}, 'admit', '--store', url, ...flags)
    expect(await admit()).toMatchObject({ status: 2, err: expect.stringContaining('--yes') })
    expect((await without(whole, () => admit('--yes'))).status).toBe(1)
    expect(await admit('--yes', '--page-rows', '1')).toMatchObject({
      status: 0,
      out: 'Rows read from the others: 1.\nMember 1 has its vote again.\n',
    })
    expect(await without(whole, () => pay('second'))).toBe('first')
    expect(await wrongWith(url)).toEqual({})
    expect(JSON.parse((await admit('--yes', '--json')).out)).toEqual({ members: [], rows: 0 })
  })

  test('O14 an admitted member begins empty', async () => {
    const { files, url } = await quorumOfFiles()
    await using store = await openStore(url, { requestTimeoutMs: 10_000, totalTimeoutMs: 20_000 })
    await withIdempotency({ store, operation: 'pay', key: 1 }, () => 'paid')
    const added = join(folder, `${name()}.db`)
    const moved = url.replace(files[0], added)
    await type({}, 'admit', '--yes', '--store', moved)
    using database = new DatabaseSync(added)
    expect(database.prepare('SELECT key FROM alonce').all()).toEqual([{ key: 'quorum' }])
  })

  test('O14 doctor tells why a quorum whose members have no identities can’t begin', async () => {
    const { files, url } = await quorumOfFiles()
    await type({}, 'run', 'job', '--store', url, '--', 'true')
    for (const file of files) {
      using database = new DatabaseSync(file)
      database.exec(`DELETE FROM alonce${file === files[2] ? '' : " WHERE key = 'quorum'"}`)
    }
    const found = expect.stringContaining('Member 3 has no records, and others have')
    expect(await wrongWith(url)).toMatchObject({ 'quorum.identity': { severity: 'error', found } })
  })

  test('O14 doctor tells of a member that is named as a store by itself, and of another keepMs', async () => {
    const { files, url } = await quorumOfFiles()
    const found = (words: string) => ({ severity: 'error', found: expect.stringContaining(words) })
    expect(await wrongWith(`sqlite:${files[0]}`)).toEqual({ 'quorum.identity': expect.objectContaining(found('a member of')) })
    const other = url.replace('quorum:', `quorum: keepMs=${3 * DAY_MS}`)
    expect(await wrongWith(other)).toMatchObject({ 'member-1.identity': found('founded without keepMs') })
    expect(await type({}, 'get', 'job', '--store', other)).toMatchObject({ err: expect.stringContaining('without keepMs') })
  })

  test('O14 alonce admit refuses a store that is no quorum', async () => {
    const refused = { status: 2, err: expect.stringContaining('is no quorum') }
    expect(await type({}, 'admit', '--yes', '--store', STORES.sqlite.url())).toMatchObject(refused)
  })

  test('O14 fences raise works beside a member that has missed every record, as a slow one may', async () => {
    const { files, url } = await quorumOfFiles()
    await without(files[2], () => type({}, 'run', 'job', '--store', url, '--', 'true'))
    expect(await type({}, 'fences', 'raise', '--yes', '--store', url)).toMatchObject({
      status: 0,
      out: expect.stringContaining('the fences of 1 record.'),
    })
    expect(await wrongWith(url)).toEqual({})
  })

  test('O14 fences raise finds a lock that only one restored member has, when that member is needed for the majority', async () => {
    const [early, also, late] = [name(), name(), name()].map((file) => join(folder, `${file}.db`)) as [string, string, string]
    const url = `quorum: sqlite:${early} sqlite:${also} sqlite:${late}`
    const raise = () => type({}, 'fences', 'raise', '--yes', '--store', url)
    const fence = async () => JSON.parse((await type({}, 'get', 'job', '--json', '--store', url)).out).fence
    await type({}, 'run', 'earlier', '--store', url, '--', 'true')
    const backup = readFileSync(also)
    expect((await without(early, () => type({}, 'run', 'job', '--store', url, '--', 'true'))).status).toBe(0)
    const granted = await fence()
    writeFileSync(also, backup)
    await without(late, raise)
    expect(await without(early, fence)).toBe(granted)
    await without(early, raise)
    expect(await without(late, fence)).toBeGreaterThan(granted)
  })

  test.each([[['get', 'job']], [['ls', '--all']], [['run', 'job', '--', 'true']], [['fences', 'raise', '--yes']]])(
    'O14 %j with a member under a wrong name erases nothing, be it empty or of another quorum',
    async (words) => {
      const { files, url } = await quorumOfFiles()
      const [behind, whole, right] = files
      const job = () => type({}, 'run', 'job', '--store', url, '--', 'true')
      const fence = async () => JSON.parse((await type({}, 'get', 'job', '--json', '--store', url)).out).fence
      await job()
      const granted = await without(behind, () => job().then(fence))
      const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
      onTestFinished(() => warn.mockRestore())
      for (const [other, told] of [
        [STORES.sqlite.url(), 'Member 3 has lost its data, or is another database'],
        [`sqlite:${(await quorumOfFiles()).files[0]}`, 'Member 3 belongs to another quorum'],
      ] as const) {
        const ALONCE_URL = `quorum: sqlite:${behind} sqlite:${whole} ${other}`
        const { status } = await without(whole, () => type({ ALONCE_URL }, ...words))
        expect(status).toBe(1)
        expect(await wrongWith(ALONCE_URL)).toMatchObject({ 'member-3.identity': { found: expect.stringContaining(told) } })
      }
      expect(await without(right, fence)).toBe(granted)
    },
  )

  test.skipIf(STORES.redis.missing)('O14 a member of Redis under half of its prefix has no vote', async () => {
    const first = join(folder, `${name()}.db`)
    const wrong = `quorum: sqlite:${first} ${STORES.sqlite.url()} ${STORES.redis.url()}`
    const job = (url: string) => type({}, 'run', 'job', '--store', url, '--', 'true').then(({ status }) => status)
    expect(await job(`${wrong}shop:`)).toBe(0)
    expect(await without(first, async () => [await job(`${wrong}shop:`), await job(wrong)])).toEqual([0, 1])
    expect(await wrongWith(wrong)).toMatchObject({
      'member-3.rows': { severity: 'warning' },
      'member-3.identity': { severity: 'error' },
    })
  })

  test.skipIf(STORES.redis.missing)(
    'O14 ls and fences raise leave the rows of a longer prefix alone, and doctor sees other keys',
    async () => {
      const [away, longer] = [join(folder, `${name()}.db`), join(folder, `${name()}.db`)]
      const [whole, behind] = [STORES.redis.url(), STORES.redis.url()]
      const url = (...others: string[]) => `quorum: sqlite:${away} ${others.join(' ')}`
      const ofShop = `quorum: sqlite:${longer} ${whole}shop: ${behind}shop:`
      for (const quorum of [ofShop, url(whole, behind)]) await type({}, 'ls', '--store', quorum)
      await without(longer, () => type({}, 'run', 'job', '--store', ofShop, '--', 'true'))
      // The two disagree, so a reader would write.
      const other = new Redis(behind.split('?')[0] as string)
      expect(
        await other.del(`${new URL(behind).searchParams.get('prefix')}shop:lock/job`).finally(() => other.disconnect()),
      ).toBe(1)
      const { host, searchParams } = new URL(whole)
      const client = new Redis(`redis://${host}`, { keyPrefix: searchParams.get('prefix') ?? '' })
      onTestFinished(() => client.disconnect())
      const real = async () => (await redisRows({ client, prefix: 'shop:' }).load('lock/job')).row
      const before = await real()
      await without(away, () => type({}, 'ls', '--all', '--store', url(whole, behind)))
      expect([before?.body, await real()]).toEqual([expect.any(String), before])
      for (const words of [
        ['run', 'own', '--', 'true'],
        ['fences', 'raise', '--yes'],
      ])
        expect((await without(away, () => type({ ALONCE_URL: url(whole, behind) }, ...words))).status).toBe(0)
      expect(await real()).toEqual(before)

      await client.set('session', '{}')
      expect(await wrongWith(url(whole, behind))).toMatchObject({ 'member-2.rows': { severity: 'warning' } })
    },
  )

  test.for([
    ['get', 'job'],
    ['ls', '--all'],
  ])('O14 %j shows no fence that is granted again', async (look) => {
    const { files, url } = await quorumOfFiles()
    const [alone, other, away] = files
    const job = () => type({}, 'run', 'job', '--store', url, '--', 'true')
    const fence = async () => Number(/"fence":(\d+)/.exec((await type({}, ...look, '--json', '--store', url)).out)?.[1])
    await without(away, job)
    // As if the second grant had reached one member only.
    const before = readFileSync(other)
    await without(away, job)
    writeFileSync(other, before)
    const shown = await without(away, fence)
    expect(await without(alone, () => job().then(fence))).toBeGreaterThan(shown)
  })

  test.skipIf(STORES.redis.missing)(
    'O14 with all members under half of their prefix, fences raise says that it found nothing',
    async () => {
      const halves = [STORES.redis.url(), STORES.redis.url(), STORES.redis.url()]
      await type({}, 'run', 'job', '--store', `quorum: ${halves.map((half) => `${half}shop:`).join(' ')}`, '--', 'true')
      const wrong = `quorum: ${halves.join(' ')}`
      expect((await type({}, 'fences', 'raise', '--yes', '--store', wrong)).err).toContain('No fence was raised')
      expect(Object.values(await wrongWith(wrong)).map(({ found }) => found)).toContainEqual(
        expect.stringContaining('the beginning of another'),
      )
    },
  )

  test('O14 break frees a lock with a member that has missed every write', async () => {
    const { files, url } = await quorumOfFiles()
    const [first, , last] = files
    await without(last, async () => {
      await using store = await openStore(url, { requestTimeoutMs: 10_000, totalTimeoutMs: 20_000 })
      await store.execute({ type: 'lock.acquire', key: lockKey('job'), owner: 'a', leaseMs: 600_000 })
    })
    expect((await without(first, () => type({}, 'break', 'job', '--reason', 'hung', '--yes', '--store', url))).status).toBe(0)
  })

  test('O14 run takes its lock with a member that has missed every write', async () => {
    const { files, url } = await quorumOfFiles()
    const [first, , last] = files
    const job = () => type({}, 'run', 'job', '--store', url, '--', 'true')
    expect([(await without(last, job)).status, (await without(first, job)).status]).toEqual([0, 0])
  })

  test('O14 a member of SQLite that has lost its folder is told of, and has no vote in a new one', async () => {
    const lost = join(folder, name(), 'q.db')
    const url = `quorum: ${STORES.sqlite.url()} ${STORES.sqlite.url()} sqlite:${lost}`
    const job = () => type({}, 'run', 'job', '--store', url, '--', 'true')
    mkdirSync(dirname(lost))
    await job()
    rmSync(dirname(lost), { recursive: true })
    expect((await job()).err).toContain('lost its data')
    mkdirSync(dirname(lost))
    expect((await job()).status).toBe(0)
    expect(await wrongWith(url)).toMatchObject({ 'member-3.identity': { severity: 'error' } })
  })

  test('SQLite: a file that is damaged where the first request does not read', async () => {
    const url = STORES.sqlite.url()
    const path = url.slice('sqlite:'.length)
    await type({}, 'run', 'job', '--store', url, '--', 'true')
    const file = new DatabaseSync(path)
    file.exec('CREATE TABLE other AS SELECT zeroblob(20000); PRAGMA wal_checkpoint(TRUNCATE)')
    file.close()
    const bytes = readFileSync(path)
    writeFileSync(path, bytes.fill(0xff, bytes.length - 3 * 4096))
    expect(await wrongWith(url)).toMatchObject({ 'sqlite.integrity': { severity: 'error' } })
  })

  test.skipIf(serverMissing('redis'))('Redis: a memory that is full', async () => {
    const redis = await startRedis(['--maxmemory', '1'])
    onTestFinished(() => redis.stop())
    expect(await wrongWith(redis.url)).toMatchObject({ 'redis.maxmemory': { severity: 'error' } })
  })

  test.skipIf(serverMissing('redis')).each(['noeviction', 'allkeys-lru'])(
    'Redis: a memory that is nearly full, with %s',
    async (policy) => {
      const redis = await startRedis(['--maxmemory-policy', policy, '--appendonly', 'no'])
      onTestFinished(() => redis.stop())
      const client = new Redis(redis.url)
      onTestFinished(() => client.disconnect())
      await client.setrange('filling', 20_000_000, 'x')
      const used = Number(/used_memory:(\d+)/.exec(await client.info('memory'))?.[1])
      await client.config('SET', 'maxmemory', Math.round(used / 0.95))
      expect((await wrongWith(redis.url))['redis.maxmemory']).toMatchObject({
        severity: 'warning',
        remedy: expect.stringContaining('Raise maxmemory'),
      })
    },
  )

  test.skipIf(serverMissing('postgres'))(
    'PostgreSQL: a table of that name in another schema, which another role may take',
    async () => {
      const [table, schema] = [name(), name()]
      const client = new pg.Client(serverUrl('postgres'))
      await client.connect()
      onTestFinished(() => client.end())
      await client.query(`CREATE SCHEMA ${schema}; ${postgresTable(`${schema}.${table}`)}`)
      const url = (named: string): string => `${serverUrl('postgres')}?table=${named}`
      const told = expect.stringContaining(`${schema}.${table}`)
      expect(await type({}, 'table', 'create', '--store', url(table))).toMatchObject({ status: 2, err: told })
      expect((await type({}, 'table', 'create', '--store', url(`public.${table}`))).status).toBe(0)
      expect(await wrongWith(url(table))).toMatchObject({ 'postgres.schema': { severity: 'warning', found: told } })
      expect(await wrongWith(url(`public.${table}`))).not.toHaveProperty(['postgres.schema'])
    },
  )

  test.skipIf(serverMissing('postgres')).each([
    ['a narrow column', 'ALTER TABLE $t ALTER body TYPE varchar(400)', 'error'],
    ['a narrow version', 'ALTER TABLE $t ALTER version TYPE int', 'error'],
    ['a narrow domain', 'CREATE DOMAIN $t_d varchar(400); ALTER TABLE $t ALTER body TYPE $t_d', 'error'],
    ['an index of the body', 'CREATE INDEX ON $t (key) INCLUDE (body)', 'error'],
    ['an index of an expression', 'CREATE INDEX ON $t (lower(body))', 'warning'],
    ['a check', 'ALTER TABLE $t ADD CONSTRAINT "Is short" CHECK (length(body) < 400)', 'warning'],
    [
      'a domain with a check',
      'CREATE DOMAIN $t_d text CHECK (length(VALUE) < 400); ALTER TABLE $t ALTER body TYPE $t_d',
      'warning',
    ],
  ])('PostgreSQL: %s does not take every record', async (_what, change, severity) => {
    const table = name()
    const client = new pg.Client(serverUrl('postgres'))
    await client.connect()
    onTestFinished(() => client.end())
    await client.query(`${postgresTable(table)}; ${change.replaceAll('$t', table)}`)
    const url = `${serverUrl('postgres')}?table=${table}`
    const finding = (await wrongWith(url))['postgres.table']
    expect(finding).toMatchObject({ severity })
    await client.query(finding?.remedy ?? '')
    expect(await wrongWith(url)).not.toHaveProperty(['postgres.table'])
  })

  test.skipIf(serverMissing('postgres'))('PostgreSQL: a logical replica takes writes of its own', async () => {
    const [table, url] = [name(), serverUrl('postgres')]
    const client = new pg.Client(url)
    await client.connect()
    onTestFinished(() => client.end())
    await client.query(`${postgresTable(table)}; CREATE PUBLICATION ${table} FOR TABLE ${table}`)
    expect(await wrongWith(`${url}?table=${table}`)).not.toHaveProperty(['postgres.table'])
    await client.query(
      `CREATE SUBSCRIPTION ${table} CONNECTION '${url}' PUBLICATION ${table} WITH (create_slot = false, enabled = false, slot_name = NONE)`,
    )
    const wrong = await wrongWith(`${url}?table=${table}`)
    await client.query(`DROP SUBSCRIPTION ${table}`)
    expect(wrong).toMatchObject({ 'postgres.table': { severity: 'error', found: expect.stringContaining('logical replica') } })
  })

  test.skipIf(serverMissing('postgres'))('PostgreSQL: of two roles that create the table at once, one is refused', async () => {
    const [table, schemas] = [name(), [name(), name()]]
    const client = new pg.Client(serverUrl('postgres'))
    await client.connect()
    onTestFinished(() => client.end())
    await client.query(`CREATE SCHEMA ${schemas[0]}; CREATE SCHEMA ${schemas[1]}; SELECT pg_advisory_lock(hashtext('alonce'))`)
    const options = (schema: string) =>
      encodeURIComponent(`-c search_path=${schema} -c default_transaction_isolation=serializable`)
    const url = (schema: string): string => `${serverUrl('postgres')}?table=${table}&options=${options(schema)}`
    const ended = Promise.all(schemas.map((schema) => type({}, 'table', 'create', '--store', url(schema))))
    const waiting = "SELECT FROM pg_stat_activity WHERE wait_event = 'advisory' AND position($1 IN query) > 0"
    await expect.poll(async () => (await client.query(waiting, [table])).rowCount).toBe(2)
    await client.query('SELECT pg_advisory_unlock_all()')
    expect((await ended).map(({ status }) => status).sort()).toEqual([0, 2])
    expect((await client.query('SELECT FROM pg_class WHERE relname = $1', [table])).rowCount).toBe(1)
  })

  test.skipIf(serverMissing('redis'))(
    'a Redis that knows no login, and repeats its arguments: the password is not shown',
    async () => {
      const redis = await startRedis(['--rename-command', 'AUTH', '', '--rename-command', 'HELLO', ''])
      onTestFinished(() => redis.stop())
      const shown = JSON.stringify(await wrongWith(redis.url.replace('//', '//ann:hunter2@')))
      expect(shown).toContain('unknown command')
      expect(shown).not.toContain('hunter2')
    },
  )

  test('purge goes on to the end on a quorum, whose members together delete more than it asks of each', async () => {
    const urls = [1, 2, 3].map(() => `sqlite:${join(folder, `${name()}.db`)}`)
    for (const url of urls) {
      await using store = await openStore(url)
      await store.read(onceKey('charge', { key: 1 })) // makes the table
      using database = new DatabaseSync(url.slice('sqlite:'.length))
      database.exec(
        "WITH RECURSIVE s(n) AS (SELECT 1 UNION SELECT n + 1 FROM s WHERE n < 1001) INSERT INTO alonce SELECT n, 1, '{}', 1 FROM s",
      )
    }
    expect((await type({}, 'purge', '--store', `quorum: ${urls.join(' ')}`)).out).toBe('Deleted 3003 old records.\n')
  })

  test('ls shows a record of a quorum once, though it has to repair it', async () => {
    const urls = [1, 2, 3].map(() => `sqlite:${join(folder, `${name()}.db`)}`)
    await using store = await openStore(`quorum: ${urls.join(' ')}`)
    for (const key of ['job', 'other']) await withLock({ store, key }, () => undefined)
    using database = new DatabaseSync(urls[1]?.slice('sqlite:'.length) ?? '')
    expect(database.prepare("DELETE FROM alonce WHERE key = 'lock/job'").run().changes).toBe(1)
    const { out } = await type({}, 'ls', 'job', '--all', '--json', '--store', `quorum: ${urls[0]} ${urls[1]} redis://127.0.0.1:1`)
    expect(JSON.parse(out).records).toMatchObject([{ key: 'lock/job' }])
  })

  test('O14 a quorum with a member that has been a store by itself: the others would outvote its records', async () => {
    const urls = [1, 2, 3].map(STORES.sqlite.url)
    const url = `quorum: ${urls.join(' ')}`
    await type({}, 'run', 'first', '--store', url, '--', 'true')
    expect(await wrongWith(url)).not.toHaveProperty(['member-2.rows'])
    await type({}, 'run', 'second', '--store', urls[1] as string, '--', 'true')
    expect(await wrongWith(url)).toMatchObject({ 'member-2.rows': { severity: 'error' } })
  })

  test('a quorum with two members on one server', async () => {
    const withRedis = (other: string) => wrongWith(`quorum: redis://127.0.0.1:1/0 ${STORES.sqlite.url()} ${other}`)
    expect(await withRedis('redis://127.0.0.1:1/1')).toMatchObject({
      'member-3.address': { severity: 'note', found: expect.stringContaining('member 1') },
    })
    expect(await withRedis('redis://127.0.0.1:2/0')).not.toHaveProperty(['member-3.address'])
    expect(await withRedis(STORES.sqlite.url())).not.toHaveProperty(['member-3.address'])
  })

  test('a quorum whose members are away', async () => {
    const away = 'redis://127.0.0.1:1'
    const { sqlite } = STORES
    expect(await wrongWith(`quorum: ${sqlite.url()} ${sqlite.url()} ${away}`)).toMatchObject({
      'quorum.majority': { severity: 'error', found: expect.stringContaining('a new quorum needs all') },
    })
    const { files } = await quorumOfFiles()
    expect(await wrongWith(`quorum: sqlite:${files[0]} sqlite:${files[1]} ${away}`)).toMatchObject({
      'member-3.redis.server': { severity: 'error' },
      'quorum.majority': { severity: 'warning', found: '2 of 3 members answer' },
    })
    expect(await wrongWith(`quorum: ${sqlite.url()} postgres://127.0.0.1:1/x ${away}`)).toMatchObject({
      'quorum.majority': { severity: 'error' },
    })
  })
})

test('V1 a relative XDG_STATE_HOME is ignored, as its specification says: jobs in two folders would have two locks', async () => {
  const home = mkdtempSync(join(folder, 'home-'))
  const env = { HOME: home, XDG_STATE_HOME: 'relative' }
  const job = [PROGRAM, 'run', 'report', '--', process.execPath, '--version']
  expect(spawnSync(process.execPath, job, { cwd: home, env }).status).toBe(0)
  expect(readdirSync(home)).toEqual(['.local'])
})

test('V1 without a home, and without a store, a job is refused: its lock would be in its working folder', async () => {
  const cwd = mkdtempSync(join(folder, 'home-'))
  const job = [PROGRAM, 'run', 'report', '--', process.execPath, '--version']
  const ended = spawnSync(process.execPath, job, { cwd, env: { HOME: '' }, encoding: 'utf8' })
  expect(ended).toMatchObject({ status: 2, stdout: '', stderr: expect.stringContaining('Set ALONCE_URL') })
  expect(readdirSync(cwd)).toEqual([])
})

const asNobody = (...command: string[]) =>
  spawnSync('unshare', ['--map-user=54321', ...command], { env: { PATH: process.env['PATH'] }, encoding: 'utf8' })

// Needs Linux, and the right to make a user namespace.
test.skipIf(asNobody('true').status !== 0)('a user without a name and a home, as in a container, can name a store', async () => {
  expect(asNobody(process.execPath, PROGRAM, 'run', 'job', '--store', STORES.sqlite.url(), '--', 'true').status).toBe(0)
})

function doctorOnDisk(size: string, meanwhile = 'true') {
  const script = `mount -t tmpfs -o size=${size} none "$2" && touch "$2/db" && ln -s "$2/db" "$2.db" && "$0" "$1" run job -- true && ${meanwhile} && "$0" "$1" doctor`
  const disk = mkdtempSync(join(folder, 'disk'))
  const env = { PATH: process.env['PATH'], ALONCE_URL: `sqlite:${disk}.db` }
  return spawnSync('unshare', ['-rm', 'sh', '-c', script, process.execPath, PROGRAM, disk], { env, encoding: 'utf8' }).stdout
}

// Needs Linux, and the right to make a mount namespace.
test.skipIf(spawnSync('unshare', ['-rm', 'true']).status !== 0)(
  'doctor tells when SQLite’s disk is full, nearly so, or in memory, by a link',
  () => {
    expect(doctorOnDisk('1m')).toMatch(/sqlite.disk +1.0 MB free/)
    expect(doctorOnDisk('1m', 'rm -f "$2/db-shm" && ! head -c 2M /dev/zero > "$2/filler"')).toMatch(
      /error.*sqlite.disk +0.0 MB free/s,
    )
    expect(doctorOnDisk('1g')).toMatch(/^(ok .*\n)+note +sqlite.file-system .* a reboot forgets .*\n.*\n$/)
  },
)

test.each([
  ['doctor', 'postgres://u:hunter2@db/x'],
  ['restore', 'raft://:hunter2@db:7420'],
  ['ls', '--url=redis://db?password=hunter2'],
])('a URL in the wrong place is not printed: %s %s', async (...args) => {
  // Not in the checkout: a restore that fails leaves its folder reserved, and no server starts there.
  const ended = spawnSync(process.execPath, [PROGRAM, ...args], { encoding: 'utf8', cwd: folder })
  expect(ended).toMatchObject({ status: 2, stderr: expect.stringContaining('://…') })
  expect(ended.stderr).not.toContain('hunter2')
})

// Needs /dev/full.
test.skipIf(!existsSync('/dev/full'))(
  'output that can’t be written is a failure: a monitor would see no stuck operation',
  async () => {
    const script = '"$0" "$1" --version > /dev/full'
    const ended = spawnSync('sh', ['-c', script, process.execPath, PROGRAM], { encoding: 'utf8' })
    expect(ended).toMatchObject({ status: 1, stderr: expect.stringContaining('ENOSPC') })
  },
)

test('O14 on a quorum with keepMs, settle keeps its result for as long as it can', async () => {
  const url = `quorum: keepMs=${30 * DAY_MS} ${[1, 2, 3].map(() => STORES.sqlite.url()).join(' ')}`
  const store = await openStore(url)
  onTestFinished(() => store.close())
  const key = onceKey('charge', { key: 'p1' })
  await store.execute({ type: 'once.begin', key, owner: 'A', leaseMs: 100, retainMs: DAY_MS })
  const settle = () => type({ ALONCE_URL: url }, 'settle', 'charge', 'p1', '--result', '1', '--reason', 'paid', '--yes')
  await until(async () => (await settle()).status === 0)
  const { retainUntilMs = 0, sinceMs = 0 } = (await store.read(key)) as OnceRecord
  expect((retainUntilMs - sinceMs) / DAY_MS).toBeCloseTo(28)
})

test('the URL of a quorum carries its keepMs', async () => {
  const store = await openStore(`quorum: keepMs=${3 * DAY_MS} ${[1, 2, 3].map(() => STORES.sqlite.url()).join(' ')}`)
  onTestFinished(() => store.close())
  const forever = {
    type: 'once.begin',
    key: onceKey('charge', { key: 'p1' }),
    owner: 'A',
    leaseMs: 100,
    retainMs: 9 * DAY_MS,
  } as const
  await expect(store.execute(forever)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'keepMs' })
})

test('a list that continues on another process of the server, which has another order, misses nothing', async () => {
  const keys = Array.from({ length: 40 }, (_, index) => `job-${index}`)
  const listed = async (...options: string[]) => {
    const ALONCE_URL = await STORES.raft.url()
    await using store = await openStore(ALONCE_URL, { requestTimeoutMs: 10_000, totalTimeoutMs: 20_000 })
    await Promise.all(keys.map((key) => withLock({ store, key }, () => undefined)))
    return JSON.parse((await type({ ALONCE_URL }, 'ls', '--all', '--json', ...options)).out)
  }
  const first = await listed('--limit', '10')
  const rest = await listed('--from', first.next)
  expect(new Set([...first.records, ...rest.records].map(({ key }) => key)).size).toBe(40)
})

test.each(['sqlite', 'raft'] as const)(
  'a list on %s comes to its end, though other records come between its parts',
  async (kind) => {
    const ALONCE_URL = await STORES[kind].url()
    await using store = await openStore(ALONCE_URL, { requestTimeoutMs: 10_000, totalTimeoutMs: 20_000 })
    const names = (length: number): string[] => Array.from({ length }, name)
    await using _held = await acquireLock({ store, keys: names(9) })
    const listed: string[] = []
    for (let from: string[] = [], parts = 0; parts < 3; parts++) {
      const { records, next } = JSON.parse((await type({ ALONCE_URL }, 'ls', '--limit', '3', '--json', ...from)).out)
      listed.push(...records.map(({ key }: { key: string }) => key))
      if (!next) break
      from = ['--from', next]
      await Promise.all(names(30).map((key) => withLock({ store, key }, () => undefined)))
    }
    if (kind === 'sqlite') expect(listed).toHaveLength(9)
    expect(new Set(listed).size).toBe(9)
  },
)

test('a key that ls writes with an escape is taken from --json', async () => {
  const env = { ALONCE_URL: `sqlite:${join(folder, 'invisible.db')}` }
  await using store = await openStore(env.ALONCE_URL)
  await using _lock = await acquireLock({ store, key: 'a\u200db' })
  expect((await type(env, 'ls')).out).toContain('a\\u200db')
  const [{ key }] = JSON.parse((await type(env, 'ls', '--json')).out).records
  expect((await type(env, 'get', key)).status).toBe(0)
})
