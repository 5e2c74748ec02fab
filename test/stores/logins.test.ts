import { execFileSync } from 'node:child_process'
import { EventEmitter, once } from 'node:events'
import files, { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Duplex } from 'node:stream'
import { getCACertificates, setDefaultCACertificates, TLSSocket } from 'node:tls'
import { queryObjects } from 'node:v8'
import { postgresStore, postgresTable } from 'alonce/postgres'
import { Client, Pool } from 'pg'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { lockKey } from '../../lib/records/key.ts'
import { systemClock } from '../../lib/runtime.ts'
import { notInstalled } from '../../lib/stores/clients/connected.ts'
import { withPg, withPostgres } from '../../lib/stores/clients/postgres.ts'
import { withIoredis, withNodeRedis } from '../../lib/stores/clients/redis.ts'
import { askOf } from '../../lib/stores/postgres/client.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'

const CLIENTS = [
  ['pg', withPg],
  ['postgres', withPostgres],
] as const

async function askerOf(connected: typeof withPg, url: string, timeoutMs: number) {
  const { client, close } = (await connected(url, timeoutMs)) ?? notInstalled('PostgreSQL', 'pg')
  onTestFinished(close)
  return async (text: string) => (await askOf(client)(text, []))[0]
}

/** @returns the URL of a server that does this with a connection after its first message */
async function serving(serve: (socket: Socket, first: Buffer) => void): Promise<URL> {
  const server = createServer((socket) =>
    socket.on('error', () => undefined).once('data', (first) => serve(socket, first as Buffer)),
  )
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  return Object.assign(new URL(serverUrl('postgres')), { port: (server.address() as AddressInfo).port })
}

function certificate() {
  const cwd = mkdtempSync(join(tmpdir(), 'alonce-logins-'))
  onTestFinished(() => rmSync(cwd, { recursive: true }))
  const made = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=localhost'
  execFileSync('openssl', `${made} -addext subjectAltName=DNS:localhost,IP:127.0.0.1`.split(' '), { cwd, stdio: 'ignore' })
  return { file: join(cwd, 'cert'), pem: { cert: readFileSync(join(cwd, 'cert')), key: readFileSync(join(cwd, 'key')) } }
}

/** An ErrorResponse of 23 bytes. */
const LOGIN_REFUSED = 'E\0\0\0\x17SFATAL\0C28000\0Mno\0\0'

describe.skipIf(serverMissing('postgres'))('the logins of openStore', () => {
  test.each(CLIENTS)('I11 %s takes up a certificate that was renewed in its file', async (_, connected) => {
    const [old, renewed] = [certificate(), certificate()]
    const url = await serving((socket) => {
      socket.write('S')
      const near = new TLSSocket(socket, { isServer: true, ...renewed.pem })
      const far = connect(Number(new URL(serverUrl('postgres')).port), '127.0.0.1')
      for (const side of [near, far]) side.on('error', () => undefined).on('close', () => [near.destroy(), far.destroy()])
      near.pipe(far).pipe(near)
    })
    const ask = await askerOf(connected, `${url}?sslmode=verify-full&sslrootcert=${old.file}`, 2000)
    await expect(ask('SELECT 1')).rejects.toThrow('certificate')
    copyFileSync(renewed.file, old.file)
    await expect.poll(() => ask('SELECT 1 AS one')).toEqual({ one: 1 })
  })

  test.each(CLIENTS)('I11 %s reads its own certificate anew when the server has refused the login', async (_, connected) => {
    const [server, old, renewed] = [certificate(), certificate(), certificate()]
    const url = await serving((socket) => {
      socket.write('S')
      const near = new TLSSocket(socket, { isServer: true, requestCert: true, ...server.pem }).on('error', () => undefined)
      near.once('data', (first) => {
        if (`${near.getPeerX509Certificate()}` !== `${renewed.pem.cert}`) return void near.end(LOGIN_REFUSED)
        const far = connect(Number(new URL(serverUrl('postgres')).port), '127.0.0.1').on('error', () => undefined)
        far.write(first)
        near
          .on('close', () => far.destroy())
          .pipe(far)
          .pipe(near)
      })
    })
    const use = ({ pem }: typeof old) => writeFileSync(old.file, `${pem.cert}${pem.key}`)
    use(old)
    const own = `sslcert=${old.file}&sslkey=${old.file}`
    const ask = await askerOf(connected, `${url}?sslmode=verify-full&sslrootcert=${server.file}&${own}`, 60_000)
    await expect(ask('SELECT 1')).rejects.toMatchObject({ code: '28000' })
    use(renewed)
    await expect.poll(() => ask('SELECT 1 AS one')).toEqual({ one: 1 })
  })

  test.each(CLIENTS)('I11 %s leaves a connection that was made under a wrong search_path', async (client, connected) => {
    const admin = await askerOf(withPg, serverUrl('postgres'), 60_000)
    const username = `astray_${client}`
    await admin(`CREATE ROLE ${username} LOGIN SUPERUSER; ALTER ROLE ${username} SET search_path = nowhere`)
    await admin(`CREATE TABLE ${username} AS SELECT 1 AS one`)
    const ask = await askerOf(connected, Object.assign(new URL(serverUrl('postgres')), { username }).href, 60_000)
    await expect(ask(`TABLE ${username}`)).rejects.toThrow('does not exist')
    await admin(`ALTER ROLE ${username} RESET ALL`)
    expect(await ask(`TABLE ${username}`)).toEqual({ one: 1 })
  })

  test.each(CLIENTS)('I11 %s leaves a connection whose role was made anew', async (client, connected) => {
    const admin = await askerOf(withPg, serverUrl('postgres'), 60_000)
    const username = `anew_${client}`
    const role = `CREATE ROLE ${username} LOGIN; GRANT SELECT ON ${username} TO ${username}`
    await admin(`CREATE TABLE ${username} AS SELECT 1 AS one; ${role}`)
    const ask = await askerOf(connected, Object.assign(new URL(serverUrl('postgres')), { username }).href, 60_000)
    await ask(`TABLE ${username}`)
    await admin(`DROP OWNED BY ${username}; DROP ROLE ${username}; ${role}`)
    await expect(ask(`TABLE ${username}`)).rejects.toThrow('permission denied')
    await expect.poll(() => ask(`TABLE ${username}`)).toEqual({ one: 1 })
  })

  test.each(CLIENTS)('I11 %s does not close a connection for its age: the password may have changed', async (_, connected) => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'], shouldAdvanceTime: true })
    onTestFinished(() => void vi.useRealTimers())
    const ask = await askerOf(connected, serverUrl('postgres'), 60_000)
    const session = await ask('SELECT pg_backend_pid()')
    await vi.advanceTimersByTimeAsync(2 * 3_600_000)
    expect(await ask('SELECT pg_backend_pid()')).toEqual(session)
  })

  test('I11 postgres keeps a connection that was denied a table, if new logins are refused', async () => {
    const admin = await askerOf(withPg, serverUrl('postgres'), 60_000)
    await admin('CREATE ROLE denied_once LOGIN')
    const ask = await askerOf(
      withPostgres,
      Object.assign(new URL(serverUrl('postgres')), { username: 'denied_once' }).href,
      60_000,
    )
    const session = await ask('SELECT pg_backend_pid()')
    await admin('ALTER ROLE denied_once NOLOGIN')
    await expect(ask('TABLE pg_authid')).rejects.toThrow('permission denied')
    expect(await ask('SELECT pg_backend_pid()')).toEqual(session)
  })

  test('I11 and if new connections are denied it too: they may be worse', async () => {
    const admin = await askerOf(withPg, serverUrl('postgres'), 60_000)
    const username = 'denied_all'
    await admin(`CREATE ROLE ${username} LOGIN`)
    const ask = await askerOf(withPostgres, Object.assign(new URL(serverUrl('postgres')), { username }).href, 60_000)
    await ask('SELECT 1')
    await admin(`ALTER ROLE ${username} SET default_transaction_read_only = on`)
    await expect(ask('TABLE pg_authid')).rejects.toThrow('permission denied')
    const answered = `SELECT count(*)::int FROM pg_stat_activity WHERE usename = '${username}' AND state = 'idle' AND query <> ''`
    await expect.poll(() => admin(answered)).toEqual({ count: 2 })
    await ask('SELECT 1')
    expect(await ask('SHOW transaction_read_only')).toEqual({ transaction_read_only: 'off' })
  })

  test('I11 postgres goes back to its connections after a request that was only slow, if new logins are refused', async () => {
    const admin = await askerOf(withPg, serverUrl('postgres'), 60_000)
    await admin('CREATE ROLE slow_once LOGIN')
    const ask = await askerOf(withPostgres, Object.assign(new URL(serverUrl('postgres')), { username: 'slow_once' }).href, 60_000)
    const session = await ask('SELECT pg_backend_pid()')
    await admin('ALTER ROLE slow_once NOLOGIN')
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'], shouldAdvanceTime: true })
    onTestFinished(() => void vi.useRealTimers())
    const slow = ask('SELECT 1')
    vi.advanceTimersByTime(60_000)
    await slow
    await expect(ask('SELECT 1')).rejects.toThrow('not permitted to log in')
    await vi.advanceTimersByTimeAsync(60_000)
    expect(await ask('SELECT pg_backend_pid()')).toEqual(session)
  })

  test.each([
    ['without', (_file: string) => ''],
    ['with', (file: string) => `?sslmode=disable&sslrootcert=${file}`],
  ])(
    'I11 postgres keeps a working connection when others break and no new one can be made, %s a renewed certificate',
    async (_, query) => {
      const { file } = certificate()
      const sockets: Socket[] = []
      const url = await serving((near, first) => {
        const far = connect(Number(new URL(serverUrl('postgres')).port), '127.0.0.1').on('error', () => undefined)
        near.on('close', () => far.destroy())
        if (sockets.push(near) > 2) near.resetAndDestroy()
        else {
          far.write(first)
          near.pipe(far).pipe(near)
        }
      })
      const ask = await askerOf(withPostgres, `${url}${query(file)}`, 60_000)
      await Promise.all([1, 2].map(() => ask('SELECT pg_sleep(0.05)')))
      copyFileSync(certificate().file, file)
      sockets[1]?.once('data', () => sockets[1]?.resetAndDestroy())
      const both = await Promise.allSettled([1, 2].map(() => ask('SELECT pg_backend_pid()')))
      const [working, ...others] = both.filter((one) => one.status === 'fulfilled')
      expect(others).toEqual([])
      expect(await ask('SELECT pg_backend_pid()')).toEqual(working?.value)
    },
  )

  test('I11 postgres trades no pool for a new one while its certificates are the same: the server may have one slot left', async () => {
    const sockets: Socket[] = []
    const url = await serving((near, first) => {
      const far = connect(Number(new URL(serverUrl('postgres')).port), '127.0.0.1').on('error', () => undefined)
      sockets.push(near.on('close', () => far.destroy()))
      far.write(first)
      near.pipe(far).pipe(near)
    })
    const ask = await askerOf(withPostgres, `${url}?sslmode=disable&sslrootcert=${certificate().file}`, 60_000)
    await Promise.all([1, 2].map(() => ask('SELECT pg_sleep(0.05)')))
    sockets[1]?.once('data', () => sockets[1]?.resetAndDestroy())
    await Promise.allSettled([1, 2].map(() => ask('SELECT 1')))
    await ask('SELECT pg_sleep(0.1)')
    expect(sockets).toHaveLength(2)
  })

  test('postgres does not read its certificates for each request that fails', async () => {
    const { file } = certificate()
    const url = await serving((socket) => socket.resetAndDestroy())
    const ask = await askerOf(withPostgres, `${url}?sslmode=disable&sslrootcert=${file}`, 60_000)
    using _frozen = vi.spyOn(systemClock, 'monotonic').mockReturnValue(0)
    const read = vi.spyOn(files, 'readFileSync')
    syncBuiltinESMExports()
    onTestFinished(() => {
      read.mockRestore()
      syncBuiltinESMExports()
    })
    await Promise.allSettled([1, 2, 3].map(() => ask('SELECT 1')))
    expect(read.mock.calls.filter(([path]) => path === file)).toHaveLength(1)
  })

  /** Serves the connections with these numbers, and the others only when it is told to. */
  async function servingOnly(served: readonly number[], timeoutMs = 5000) {
    const sockets: Socket[] = []
    const serve: (() => void)[] = []
    const logins = new EventEmitter()
    const url = await serving((near, first) => {
      serve.push(() => {
        const far = connect(Number(new URL(serverUrl('postgres')).port), '127.0.0.1').on('error', () => undefined)
        near.on('close', () => far.destroy())
        far.write(first)
        near.pipe(far).pipe(near)
      })
      if (served.includes(sockets.push(near))) serve.at(-1)?.()
      logins.emit('begun')
    })
    const { client, close } = (await withPg(url.href, timeoutMs)) ?? notInstalled('PostgreSQL', 'pg')
    onTestFinished(close)
    const ask = async () => (await askOf(client)('SELECT 1 AS one', []))[0]
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date'] })
    onTestFinished(() => {
      vi.useRealTimers()
      // The pool waits for a login whose timer has gone with the fake ones.
      for (const socket of sockets) socket.destroy()
    })
    const reached = async (count: number): Promise<void> => {
      while (sockets.length < count) await once(logins, 'begun')
    }
    return { sockets, serve, reached, close, ask: () => ask().catch(String) }
  }

  test.each([
    ['gets in, as when a whole fleet comes back', 3, true, { one: 1 }],
    ['ends after 20 seconds', 4, true, expect.stringContaining('timeout')],
    ['ends sooner if nobody wants it: it may lead to a former primary', 3, false, expect.stringContaining('timeout')],
  ])('I11 after a failure one login of pg may be slow, and %s', async (_, timeouts, isWanted, answer) => {
    const { sockets, serve, reached, ask } = await servingOnly([])
    async function fail(): Promise<void> {
      const failing = ask()
      await reached(sockets.length + 1)
      vi.advanceTimersByTime(5000)
      expect(await failing).toContain('timeout')
    }
    await fail()
    const slow = ask()
    await reached(2)
    if (isWanted) for (let count = 0; count < timeouts; count++) await fail()
    else vi.advanceTimersByTime(timeouts * 5000)
    serve[1]?.()
    expect(await slow).toEqual(answer)
  })

  test.each(['resetAndDestroy', 'destroy'] as const)(
    'I48 a gateway has forgotten all connections of pg, and ends each (%s): they are not tried one by one',
    async (end) => {
      const ten = Array.from({ length: 10 }, (_, at) => at + 1)
      const { sockets, ask } = await servingOnly([...ten, 11])
      await Promise.all(ten.map(ask))
      for (const socket of sockets) socket.once('data', () => socket[end]())
      let failures = 0
      while (failures < 10 && typeof (await ask()) === 'string') failures++
      expect(failures).toBeOneOf([1, 2, 3, 4, 5])
    },
  )

  test.each([
    [5, 'read'],
    [6, 'STORE_UNAVAILABLE'],
  ])('I48 in a pool of the user’s, %i such connections make a call end with: %s', async (max, outcome) => {
    const sockets: Socket[] = []
    const url = await serving((near, first) => {
      const far = connect(Number(new URL(serverUrl('postgres')).port), '127.0.0.1').on('error', () => undefined)
      sockets.push(near.on('close', () => far.destroy()))
      far.write(first)
      near.pipe(far).pipe(near)
    })
    const client = new Pool({ connectionString: `${url}`, max, idleTimeoutMillis: 0 })
    onTestFinished(() => client.end())
    const store = postgresStore({ client, table: `resets_${max}`, requestTimeoutMs: 30_000, totalTimeoutMs: 60_000 })
    await client.query(postgresTable(`resets_${max}`))
    await Promise.all(Array.from({ length: max }, () => client.query('SELECT 1')))
    for (const socket of sockets) socket.once('data', () => socket.resetAndDestroy())
    const read = () =>
      store.read(lockKey('nightly')).then(
        () => 'read',
        ({ code }) => code,
      )
    expect([await read(), await read()]).toEqual([outcome, 'read'])
  })

  test('I11 the slow login of pg does not outlast a freeze', async () => {
    const { serve, reached, ask } = await servingOnly([])
    const first = ask()
    await reached(1)
    vi.advanceTimersByTime(5000)
    await first
    const slow = ask()
    await reached(2)
    vi.setSystemTime(Date.now() + 60_000)
    vi.advanceTimersByTime(5000)
    serve[1]?.()
    expect(await slow).toContain('timeout')
  })

  test('I11 pg ends its slow login when another has succeeded: it may lead to a former primary', async () => {
    const { sockets, reached, ask } = await servingOnly([3])
    const first = ask()
    await reached(1)
    vi.advanceTimersByTime(5000)
    await first
    void ask()
    await reached(2)
    const closed = once(sockets[1] as Socket, 'close')
    expect(await ask()).toEqual({ one: 1 })
    await closed
  })

  test('I11 a slow login of pg does not make the pool close its working connection as one too many', async () => {
    const { sockets, reached, ask } = await servingOnly([1])
    await ask()
    for (const count of [2, 3]) {
      const [working, hanging] = [ask(), ask()]
      await Promise.all([working, reached(count)])
      const closed = count === 2 && once(sockets[1] as Socket, 'close')
      vi.advanceTimersByTime(count === 2 ? 5000 : 11_000)
      await Promise.all([hanging, closed])
    }
    expect(await Promise.race([ask(), reached(4)])).toEqual({ one: 1 })
  })

  test('I11 nor does a login that hangs within a long time-out', async () => {
    const { reached, ask } = await servingOnly([1], 15_000)
    await ask()
    const [working] = [ask(), ask()]
    await Promise.all([working, reached(2)])
    vi.advanceTimersByTime(11_000)
    expect(await Promise.race([ask(), reached(3)])).toEqual({ one: 1 })
  })

  test.each([
    [0, { one: 1 }],
    [5000, expect.stringContaining('timeout')],
  ])('closing pg leaves the slow login one time-out: served after %i ms', async (ms, answer) => {
    const { serve, reached, ask, close } = await servingOnly([])
    const first = ask()
    await reached(1)
    vi.advanceTimersByTime(5000)
    await first
    const slow = ask()
    await reached(2)
    const closed = close()
    vi.advanceTimersByTime(ms)
    serve[1]?.()
    expect(await slow).toEqual(answer)
    await closed
  })

  async function askingForPassword() {
    const askForScram = Buffer.from('R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0', 'latin1')
    const challenge = Buffer.from('R\0\0\0\x09\0\0\0\x0br', 'latin1')
    const sockets: Socket[] = []
    const url = await serving((socket) => {
      sockets.push(socket.once('data', () => socket.write(challenge)))
      socket.write(askForScram)
    })
    return { url, closed: () => sockets.map(({ closed }) => closed) }
  }

  test('pg leaves no half login on the server when it has no password: they would take all its connections', async () => {
    const { url, closed } = await askingForPassword()
    const ask = await askerOf(withPg, url.href, 60_000)
    await expect(ask('SELECT 1')).rejects.toThrow('password')
    await expect.poll(closed).toEqual([true])
  })

  test('I11 nor does it while one connection still works: the pool then begins its logins a tick later', async () => {
    const { url, closed } = await askingForPassword()
    const { hostname: host, port, username: user, password, pathname } = new URL(serverUrl('postgres'))
    const pool = new Pool({ host, port: Number(port), user, password, database: pathname.slice(1), idleTimeoutMillis: 0 })
    onTestFinished(() => pool.end())
    const ask = askOf(pool)
    await ask('SELECT 1', [])
    Object.assign(pool.options, { port: Number(url.port), password: () => Promise.reject(new Error('the vault is away')) })
    await Promise.all([ask('SELECT 1', []), expect(ask('SELECT 1', [])).rejects.toThrow('vault')])
    await expect.poll(closed).toEqual([true])
  })

  test('I11 logins that the server has ended are not kept in memory', async () => {
    const url = await serving((socket) => socket.end())
    class Counted extends Client {}
    const ask = askOf(new Pool({ host: url.hostname, port: Number(url.port), Client: Counted }))
    for (let call = 0; call < 30; call++) await ask('SELECT 1', []).catch(() => undefined)
    expect(queryObjects(Counted, { format: 'count' })).toBeLessThan(10)
    await expect(ask('SELECT 1', [])).rejects.toThrow('terminated')
  })

  class OwnPool extends Pool {
    override connect(): never {
      return super.connect() as never
    }
  }

  test.each([
    ['pool', Pool],
    ['pool with a connect of its own', OwnPool],
  ])('I11 nor does your %s when its password function fails, for calls that wait too', async (_, Made) => {
    const { url, closed } = await askingForPassword()
    const password = () => Promise.reject(new Error('the vault is away'))
    const ask = askOf(new Made({ host: url.hostname, port: Number(url.port), password, max: 2 }))
    await Promise.all([1, 2, 3, 4, 5].map(() => expect(ask('SELECT 1', [])).rejects.toThrow('vault')))
    await expect.poll(closed).toEqual(Array(5).fill(true))
  })
})

test.each([
  ['ioredis', withIoredis],
  ['redis', withNodeRedis],
])('I11 %s: a damaged record of TLS fails its request, and not the process', async (name, connected) => {
  const { pem } = certificate()
  let damaged = 0
  const server = createServer((raw) => {
    // A stream between the two, or TLS would take the socket for itself.
    const secure = new TLSSocket(Duplex.from({ readable: raw, writable: raw } as never) as Socket, { isServer: true, ...pem })
    for (const side of [raw, secure]) side.on('error', () => undefined)
    secure.once('data', () => {
      damaged++
      raw.write(Buffer.concat([Buffer.from([23, 3, 3, 0, 32]), Buffer.alloc(32)]))
    })
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  const trusted = getCACertificates()
  setDefaultCACertificates([pem.cert])
  onTestFinished(() => setDefaultCACertificates(trusted))
  const url = `rediss://127.0.0.1:${(server.address() as AddressInfo).port}`
  const { client, close } = (await connected(url, 1000)) ?? notInstalled('Redis', name)
  for (let request = 0; request < 2; request++) await expect(client.sendCommand(['PING'])).rejects.toThrow()
  expect(damaged).toBeGreaterThan(0)
  await close()
})

test.each([
  ['ioredis', withIoredis],
  ['redis', withNodeRedis],
])('I11 %s: nor do two errors of one socket, as when a handshake breaks and is reset', async (name, connected) => {
  const server = createServer((socket) => socket.on('error', () => undefined).once('data', () => socket.end('no handshake')))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  using made = vi.spyOn(process.getBuiltinModule('node:tls'), 'connect')
  const url = `rediss://127.0.0.1:${(server.address() as AddressInfo).port}`
  const { client, close } = (await connected(url, 60_000)) ?? notInstalled('Redis', name)
  await expect(client.sendCommand(['PING'])).rejects.toThrow()
  expect(made.mock.results[0]?.value.emit('error', new Error('reset'))).toBe(true)
  await close()
})

test('I11 redis: a connection that is given up before it is made is closed: up to 6.3 it would leave a dead client', async () => {
  const server = createServer((socket) => socket.on('error', () => undefined).resume())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void server.close())
  using made = vi.spyOn(process.getBuiltinModule('node:tls'), 'connect')
  const url = `rediss://127.0.0.1:${(server.address() as AddressInfo).port}`
  const { client, close } = (await withNodeRedis(url, 60_000)) ?? notInstalled('Redis', 'redis')
  onTestFinished(close)
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  for (const turn of [0, 1]) {
    const asked = client.sendCommand(['PING']).catch(String)
    await once(server, 'connection')
    vi.advanceTimersByTime(120_000)
    expect(made.mock.results[turn]?.value.destroyed).toBe(true)
    expect(await asked).toContain('given up')
  }
})

test('redis keeps its client, which is costly to make, and no old sockets, while connections are refused', async () => {
  using made = vi.spyOn(process.getBuiltinModule('node:net'), 'createConnection')
  const { client, close } = (await withNodeRedis('redis://127.0.0.1:1', 60_000)) ?? notInstalled('Redis', 'redis')
  onTestFinished(close)
  for (let count = 0; count < 9; count++) await expect(client.sendCommand(['PING'])).rejects.toThrow('ECONNREFUSED')
  const [signal, ...others] = new Set(made.mock.calls.map(([options]) => Object(options).signal))
  expect(others).toEqual([])
  expect(EventEmitter.getEventListeners(signal, 'abort').length).toBeLessThan(3)
})
