import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer } from 'node:net'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { inspect, promisify } from 'node:util'
import { createPool, type Pool } from 'mysql2/promise'
import { afterAll, describe, expect, it, onTestFinished, test } from 'vitest'
import type { Rows } from '../../lib/stores/rows/rows.ts'
import { rowsConformance, storeConformance } from '../../lib/testing/index.ts'
import { missing, startMariaDB } from '../../scripts/servers.ts'
import { EVER } from '../support/memory-rows.ts'
import { rowsBackend } from '../support/rows-backend.ts'
import { silentNetwork } from '../support/silent-network.ts'
import { World } from '../support/world.ts'

interface Example {
  readonly TABLE: string
  storePool(url: string): Pool
  readonly MysqlRows: new (pool: Pool) => Rows
}

const page = readFileSync(join(import.meta.dirname, '../../docs/guides/own-store.md'), 'utf8')
const [STORE = '', TRY_IT = ''] = Array.from(page.matchAll(/```ts\n([\s\S]+?)```/g), ([, text]) => text)

/** An example, as readers copy it. */
async function inFile<R>(use: (file: string) => Promise<R>, text = STORE): Promise<R> {
  const folder = mkdtempSync(join(import.meta.dirname, '.own-store-'))
  try {
    writeFileSync(join(folder, 'example.ts'), text)
    return await use(join(folder, 'example.ts'))
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

const reason = missing('mariadb')
if (reason !== undefined) test.skip(`the store for MySQL in docs/guides/own-store.md (${reason})`, () => undefined)
else {
  const [{ TABLE, MysqlRows, storePool }, server] = await Promise.all([inFile<Example>((file) => import(file)), startMariaDB()])
  const pool = createPool(server.url)
  await pool.query(TABLE)
  await pool.query('CREATE DATABASE other')
  await pool.query('CREATE TABLE other.alonce (id INT)')
  await pool.query('CREATE USER locked@localhost, locked@`127.0.0.1` ACCOUNT LOCK')
  afterAll(async () => {
    await pool.end()
    await server.stop()
  })
  test('I11 the store for MySQL gives up a connection that has fallen silent', async () => {
    const network = await silentNetwork(new URL(server.url))
    const single = createPool({ uri: network.url, connectionLimit: 1 })
    onTestFinished(() => single.end().finally(network.close))
    const rows = new MysqlRows(single)
    await rows.load('silent')
    network.silence()
    await expect(rows.load('silent')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
    expect(await rows.load('silent')).toMatchObject({ row: undefined })
  })
  test('the store for MySQL reads nothing from a former primary, whose rows may be old', async () => {
    await pool.query('SET GLOBAL read_only = 1')
    onTestFinished(async () => void (await pool.query('SET GLOBAL read_only = 0')))
    await expect(new MysqlRows(pool).load('old')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })
  test('the store for MySQL commits also on a server whose autocommit is off', async () => {
    await pool.query('SET GLOBAL autocommit = 0')
    onTestFinished(async () => void (await pool.query('SET GLOBAL autocommit = 1')))
    const own = storePool(server.url)
    await new MysqlRows(own).swap('committed', undefined, { version: 1, body: '{}', purgeAtMs: undefined, untilMs: EVER })
    await own.end()
    expect(await new MysqlRows(pool).load('committed')).toMatchObject({ row: { version: 1 } })
  })
  test('the store for MySQL acknowledges no write in an open transaction, as after a reset of its connection', async () => {
    const single = createPool({ uri: server.url, connectionLimit: 1 })
    onTestFinished(() => single.end())
    const rows = new MysqlRows(single)
    await rows.load('open')
    await single.query('SET autocommit = 0')
    const row = { version: 1, body: '{}', purgeAtMs: undefined, untilMs: EVER }
    await expect(rows.swap('open', undefined, row)).rejects.toMatchObject({ code: 'STORE_SCHEMA' })
  })
  /** The store's rows, beside somebody else's connection that has sent these statements. */
  async function beside(...statements: string[]): Promise<Rows> {
    const [own, other] = [storePool(server.url), await pool.getConnection()]
    onTestFinished(async () => {
      await other.query('ROLLBACK')
      await other.query('UNLOCK TABLES')
      other.release()
      await own.end()
    })
    for (const statement of statements) await other.query(statement)
    return new MysqlRows(own)
  }
  const UNCOMMITTED = ['BEGIN', "INSERT INTO alonce VALUES ('locked', 1, '{}', NULL)"]
  test.each([
    ['row', UNCOMMITTED],
    ['table', ['LOCK TABLES alonce READ']],
  ])('I11 the store for MySQL leaves no statement waiting for a locked %s, to use up connections', async (_, statements) => {
    const row = { version: 1, body: '{}', purgeAtMs: undefined, untilMs: EVER }
    const refusal = { code: 'STORE_UNAVAILABLE', maybeApplied: false, cause: { code: 'ER_LOCK_WAIT_TIMEOUT' } }
    await expect((await beside(...statements)).swap('locked', undefined, row)).rejects.toMatchObject(refusal)
  })
  test('the store for MySQL shows no write that is not committed, whatever its server’s default', async () => {
    await pool.query('SET GLOBAL TRANSACTION ISOLATION LEVEL READ UNCOMMITTED')
    onTestFinished(async () => void (await pool.query('SET GLOBAL TRANSACTION ISOLATION LEVEL REPEATABLE READ')))
    expect(await (await beside(...UNCOMMITTED)).load('locked')).toMatchObject({ row: undefined })
  })
  test('I33 the store for MySQL does not take a dialect in which its statements are wrong for an outage', async () => {
    const single = createPool({ uri: server.url, connectionLimit: 1 })
    onTestFinished(() => single.end())
    await single.query('SET sql_mode = ORACLE')
    await expect(new MysqlRows(single).load('k')).rejects.toMatchObject({ code: 'STORE_SCHEMA' })
  })
  test('the store for MySQL keeps names and results apart, whatever character set its URL or its server names', async () => {
    // `init_connect` spares root.
    await pool.query(
      'GRANT SELECT, INSERT, UPDATE ON alonce TO plain@localhost IDENTIFIED BY "p", plain@`127.0.0.1` IDENTIFIED BY "p"',
    )
    await pool.query("SET GLOBAL init_connect = 'SET NAMES latin1'")
    onTestFinished(async () => void (await pool.query("SET GLOBAL init_connect = ''")))
    const own = storePool(Object.assign(new URL(server.url), { username: 'plain', password: 'p', search: 'charset=latin1' }).href)
    onTestFinished(() => own.end())
    await new MysqlRows(own).swap('口座', undefined, { version: 1, body: '"5 €"', purgeAtMs: undefined, untilMs: EVER })
    expect(await new MysqlRows(pool).load('口座')).toMatchObject({ row: { body: '"5 €"' } })
  })
  test('I11 the store for MySQL gives up connecting in time for a result on Lambda, which has 10 seconds', async () => {
    const mute = createServer().listen(0, '127.0.0.1')
    await once(mute, 'listening')
    const own = storePool(`mysql://root@127.0.0.1:${(mute.address() as AddressInfo).port}/app`)
    onTestFinished(() => void mute.close())
    // The driver's own limit would end later than this timer.
    const load = new MysqlRows(own).load('k').catch(({ code }) => code)
    expect(await Promise.race([load, setTimeout(5000, 'still connecting', { ref: false })])).toBe('STORE_UNAVAILABLE')
  })
  test.each([
    ['table', { pathname: '/sys' }, 'STORE_NOT_FOUND'],
    ['database', { pathname: '/missing' }, 'STORE_NOT_FOUND'],
    ['name of a database', { pathname: '/' }, 'STORE_NOT_FOUND'],
    ['right to log in', { username: 'locked', pathname: '/' }, 'STORE_DENIED'],
    ['column', { pathname: '/other' }, 'STORE_SCHEMA'],
    ['login', { username: 'nobody', password: 'wrong' }, 'STORE_DENIED'],
  ])('I33 the store for MySQL does not take a missing %s for an outage', async (_what, wrong, code) => {
    const own = storePool(Object.assign(new URL(server.url), wrong).href)
    onTestFinished(() => own.end())
    await expect(new MysqlRows(own).load('k')).rejects.toMatchObject({ code })
  })
  test.each([
    ['may not update, and so could store no result', 'inserter', ['GRANT SELECT, INSERT ON alonce TO $']],
    ['has an expired password', 'expired', ['GRANT ALL ON alonce TO $', 'ALTER USER $ PASSWORD EXPIRE']],
  ])('I33 the store for MySQL begins nothing for a user who %s', async (_, username, statements) => {
    for (const host of ['localhost', '`127.0.0.1`'])
      for (const statement of ['CREATE USER $', ...statements]) await pool.query(statement.replace('$', `${username}@${host}`))
    const own = storePool(Object.assign(new URL(server.url), { username }).href)
    onTestFinished(() => own.end())
    const row = { version: 1, body: '{}', purgeAtMs: undefined, untilMs: EVER }
    await expect(new MysqlRows(own).swap(username, undefined, row)).rejects.toMatchObject({ code: 'STORE_DENIED' })
  })
  test('I33 the store for MySQL begins nothing more once its user has lost the right to update', async () => {
    const user = 'demoted@localhost, demoted@`127.0.0.1`'
    await pool.query(`CREATE USER ${user}`)
    await pool.query(`GRANT SELECT, INSERT, UPDATE ON alonce TO ${user}`)
    const own = storePool(Object.assign(new URL(server.url), { username: 'demoted' }).href)
    onTestFinished(() => own.end())
    const [rows, row] = [new MysqlRows(own), { version: 1, body: '{}', purgeAtMs: undefined, untilMs: EVER }]
    expect(await rows.swap('before', undefined, row)).toMatchObject({ applied: true })
    await pool.query(`REVOKE UPDATE ON alonce FROM ${user}`)
    await expect(rows.swap('after', undefined, row)).rejects.toMatchObject({ code: 'STORE_DENIED' })
  })
  test('I33 the store for MySQL does not take a user whom wrong passwords have blocked for an outage', async () => {
    await pool.query("CREATE USER blocked@localhost IDENTIFIED BY 'new', blocked@`127.0.0.1` IDENTIFIED BY 'new'")
    await pool.query('SET GLOBAL max_password_errors = 1')
    const own = storePool(Object.assign(new URL(server.url), { username: 'blocked', password: 'old' }).href)
    onTestFinished(() => own.end())
    const load = () => new MysqlRows(own).load('k').catch((error) => error)
    await load()
    expect(await load()).toMatchObject({ code: 'STORE_DENIED', cause: { message: expect.stringMatching(/is blocked/) } })
  })
  test('I33 the store for MySQL does not take a host that is not allowed for an outage', async () => {
    const stream = () => connect({ host: '127.0.0.1', port: Number(new URL(server.url).port), localAddress: '127.0.0.9' })
    const own = createPool({ uri: server.url, stream })
    onTestFinished(() => own.end())
    await expect(new MysqlRows(own).load('k')).rejects.toMatchObject({
      code: 'STORE_DENIED',
      cause: { code: 'ER_HOST_NOT_PRIVILEGED' },
    })
  })
  test.each([
    ['a blocked host', 1129],
    ['a login without TLS', 3159],
  ])('I33 the store for MySQL does not take %s for an outage', async (_, errno) => {
    // The greeting alone: a real server blocks a host only if a name server has answered for its address.
    const error = Buffer.concat([Buffer.of(0xff, errno % 256, errno >> 8), Buffer.from('Refused')])
    const blocking = createServer((socket) => socket.end(Buffer.concat([Buffer.of(error.length, 0, 0, 0), error])))
    await once(blocking.listen(0, '127.0.0.1'), 'listening')
    onTestFinished(() => void blocking.close())
    const own = storePool(`mysql://root@127.0.0.1:${(blocking.address() as AddressInfo).port}/app`)
    await expect(new MysqlRows(own).load('k')).rejects.toMatchObject({ code: 'STORE_DENIED' })
  })
  test('an error of the store for MySQL does not show the record', async () => {
    const own = storePool(Object.assign(new URL(server.url), { pathname: '/sys' }).href)
    onTestFinished(() => own.end())
    const row = { version: 1, body: 'SECRET', purgeAtMs: undefined, untilMs: EVER }
    const error = await new MysqlRows(own).swap('k', undefined, row).catch((thrown) => thrown)
    expect(inspect(error, { depth: 9 })).toMatch(/^(?!.*SECRET).*ER_NO_SUCH_TABLE/s)
  })
  test('the store for MySQL passes "Try it", under node:test and in real time', { tags: 'slow' }, async () => {
    const rows = `const pool = storePool('${server.url}'), connectRows = () => new MysqlRows(pool)`
    const text = STORE + TRY_IT.replace(/.*'alonce\/rows'/, '').replace(/declare .*/, rows)
    const flags = ['--conditions=@alonce/source', '--test', '--test-force-exit', '--test-reporter=tap']
    const run = (file: string) => promisify(execFile)(process.execPath, [...flags, file], { env: {} })
    // The error's message does not say which of its tests has failed.
    const { stdout } = await inFile(run, text).catch((error) => expect.fail(`${error.message}\n${error.stdout}`))
    expect(stdout).toMatch(/^# pass \d{2,}\n# fail 0$/m)
  })
  rowsConformance('the store for MySQL', () => new MysqlRows(pool), { describe, it })
  const backend = rowsBackend('mysql', async () => ({
    rows: new MysqlRows(pool),
    delete: async (key) => void (await pool.query('DELETE FROM alonce WHERE id = ?', [key])),
  }))
  storeConformance(
    'the store for MySQL in docs/guides/own-store.md',
    async () => {
      const world = new World()
      const shared = await backend.open(world)
      return {
        connect: () => shared.connect(world.client()),
        advance: (ms) => world.advance(ms),
        remove: (key) => shared.remove(key),
        run: (promise) => world.run(promise),
      }
    },
    { describe, it, skip: { counters: 'items of DynamoDB are written in its own transactions only' } },
  )
}
