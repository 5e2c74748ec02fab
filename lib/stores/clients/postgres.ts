import { readFileSync } from 'node:fs'
import { Socket } from 'node:net'
import type { Sql } from 'postgres'
import { readable } from '../../check.ts'
import { configInvalid } from '../../errors.ts'
import { systemRuntime } from '../../runtime.ts'
import { lookup } from '../lookup.ts'
import type { PostgresClient } from '../postgres/store.ts'
import { type Connected, ifMissing } from './connected.ts'
import { PgLogins } from './pg-logins.ts'

/** Few, because each connection costs the server memory, and a request takes a millisecond. */
const MAX_CONNECTIONS = 10

/** Connections that are not asked after a time-out or a reset: the server may only stand still, and refuse new logins afterwards. */
const SPARED_CONNECTIONS = 3

/** For `pg`, which has no option for look-ups. It connects to a port and a host, or to the path of a Unix socket. */
function pgSocket(): Socket {
  const socket = new Socket()
  const connect = socket.connect.bind(socket)
  return Object.assign(socket, {
    connect: (port: number | string, host?: string) =>
      connect(host === undefined ? { path: String(port) } : { port: Number(port), host, lookup }),
  })
}

export async function withPg(connectionString: string, timeoutMs: number): Promise<Connected<PostgresClient> | undefined> {
  const found = await import('pg').catch(ifMissing('pg'))
  if (!found) return undefined
  const { Client, Pool } = found.default
  const logins = new PgLogins(Client, timeoutMs)
  const pool = new Pool({
    Client: logins.forPool() as never,
    connectionString,
    stream: pgSocket,
    max: MAX_CONNECTIONS,
    allowExitOnIdle: true,
    // For the next renewal: a login takes many turns of the event loop and the thread pool, which a busy process does not get in time.
    min: 1,
    connectionTimeoutMillis: timeoutMs,
    // Without it, a connection whose other end has gone is missing to the pool for minutes.
    query_timeout: timeoutMs,
    application_name: 'alonce',
  })
  // An idle connection has broken: the pool makes another one.
  pool.on('error', () => undefined)
  // A firewall or a failover drops all connections at once, and the pool would try them one by one, a failure each. They are asked, not
  // closed: the request may only have been slow, and a new login may be refused.
  pool.on('release', (error: NodeJS.ErrnoException | undefined) => {
    if (!/^Query read timeout|^Connection terminated unexpectedly|ECONNRESET/.test(`${error?.message} ${error?.code}`)) return
    for (let idle = pool.idleCount; idle > SPARED_CONNECTIONS; idle--) pool.query('SELECT 1').catch(() => undefined)
  })
  let ended: Promise<void> | undefined
  const close = (): Promise<void> => {
    logins.close()
    ended ??= pool.end()
    return ended
  }
  return { client: pool, close }
}

export async function withPostgres(url: string, timeoutMs: number): Promise<Connected<PostgresClient> | undefined> {
  const found = await import('postgres').catch(ifMissing('postgres'))
  if (!found) return undefined
  const { isFromReplica, isAstray, isDenied, isPostgres3 } = await import('../postgres/client.ts')
  const seconds = timeoutMs / 1000
  const connect = () =>
    found.default(url, {
      max: MAX_CONNECTIONS,
      // PgBouncer 1.18 loses the answers to pipelined requests.
      max_pipeline: 1,
      unref_sockets: true,
      connect_timeout: seconds,
      // By default it closes working connections within an hour, and a new login may be refused.
      max_lifetime: null,
      // By default it waits up to 20 seconds before it connects again, and leases end meanwhile.
      backoff: () => 0.5,
      // Asks the server for its types before the first request: ours are all text.
      fetch_types: false,
      connection: { application_name: 'alonce' },
      onnotice: () => undefined,
    })
  const files = new URLSearchParams(url.slice(url.indexOf('?') + 1))
  const certificates = (): string =>
    ['sslrootcert', 'sslcert', 'sslkey'].map((name) => readable(() => readFileSync(files.get(name) ?? ''))).join()
  const pool = new ReplacedPool({ connect, certificates }, timeoutMs)
  if (isPostgres3(pool.current))
    throw configInvalid(
      'url',
      'would be opened with "postgres" 3, which can end the process. Update it to 4, or install "pg" beside it.',
    )
  // It takes the next host for each new connection. Several in the URL itself do not get here.
  if (pool.current.options.host.length > 1)
    throw configInvalid('url', 'has no host, and PGHOST has several. Name one that leads to the primary.')
  // Its own `query_timeout` cancels. A commit that waits for a synchronous replica then counts without it, and a failover forgets it.
  const unsafe = (text: string, values: never[]): Promise<readonly unknown[]> => {
    const asked = pool.current
    const onSlow = (): void => pool.replace(asked, answered)
    const answered = asked.unsafe(text, values).finally(systemRuntime.timer.after(timeoutMs, onSlow, 'background'))
    answered.then(
      ([answer]) => isFromReplica(answer) && pool.replace(asked),
      (error) => {
        if (isAstray(error)) pool.replace(asked)
        else if (isDenied(error) && !text.includes(';')) pool.tryAnother(asked, (sql) => explain(sql, text, values.length))
        // A refused login, and what the server has not said, may be a certificate's fault. Only a new pool reads those again.
        else if (error?.severity === undefined || error.code === '28000') pool.renew(asked)
      },
    )
    return answered
  }
  const client = { unsafe, options: { max: MAX_CONNECTIONS } }
  return { client, close: () => pool.close() }
}

/** Checks the rights that one statement needs, and does not run it. */
const explain = (sql: Sql, text: string, values: number): Promise<unknown> =>
  sql.unsafe(`EXPLAIN ${text}`, Array(values).fill(null))

/** Between two looks at the certificates. In an outage every request fails, and reading blocks the process. */
const READ_PAUSE_MS = 1000

interface PoolMaker {
  connect(): Sql
  /** What the files of the URL hold now. */
  certificates(): string
}

/** A pool of `postgres` can't give up single connections, so it is replaced as a whole: at most once in a time-out. */
class ReplacedPool {
  current: Sql
  readonly #maker: PoolMaker
  /** What each pool was made with. */
  readonly #certificates = new WeakMap<Sql, string>()
  readonly #timeoutMs: number
  #tried: Sql | undefined
  #readAtMs = 0
  #isClosed = false

  constructor(maker: PoolMaker, timeoutMs: number) {
    this.#maker = maker
    this.#timeoutMs = timeoutMs
    this.current = this.#connect()
  }

  #connect(): Sql {
    const certificates = this.#maker.certificates()
    const sql = this.#maker.connect()
    this.#certificates.set(sql, certificates)
    return sql
  }

  /** Leaves the old pool at once. After a request that may only have been `slow`, it comes back if it answers and the new one does not. */
  replace(old: Sql, slow?: Promise<unknown>): void {
    const answering = new Set<Sql>()
    const next = this.#tryBeside(old, (tried) => (answering.has(old) && !answering.has(tried) ? old : tried))
    if (!next) return
    this.current = next
    if (slow === undefined) return
    slow.then(() => answering.add(old), ignore)
    for (const sql of [old, next]) sql.unsafe('SELECT 1').then(() => answering.add(sql), ignore)
  }

  /** If there are new certificates. */
  renew(old: Sql): void {
    const nowMs = systemRuntime.clock.monotonic()
    if (nowMs < this.#readAtMs) return
    this.#readAtMs = nowMs + READ_PAUSE_MS
    if (this.#certificates.get(old) !== this.#maker.certificates()) this.tryAnother(old, (sql) => sql.unsafe('SELECT 1'))
  }

  /** Leaves the old pool only for one that passes the `probe`: it may have working connections. */
  tryAnother(old: Sql, probe: (sql: Sql) => Promise<unknown>): void {
    const next = this.#tryBeside(old, () => this.current)
    if (!next) return
    probe(next).then(() => {
      if (this.#tried === next && !this.#isClosed) this.current = next
    }, ignore)
  }

  /** Makes a second pool. After a time-out, `choose` says which of the two stays. */
  #tryBeside(old: Sql, choose: (tried: Sql) => Sql): Sql | undefined {
    if (this.#isClosed || this.#tried !== undefined || this.current !== old) return undefined
    // It reads the certificates of the URL, and nobody could catch an error here.
    const next = readable(() => this.#connect())
    if (!next) return undefined
    this.#tried = next
    const decide = (): void => {
      this.#tried = undefined
      if (!this.#isClosed) this.current = choose(next)
      const left = this.current === old ? next : old
      // Its requests have had their time.
      left.end({ timeout: 0 }).catch(ignore)
    }
    // In two halves: if the process stands still for one, answers are read in the other.
    const wait = (then: () => void) => systemRuntime.timer.after(this.#timeoutMs / 2, then, 'background')
    wait(() => wait(decide))
    return next
  }

  close(): Promise<void> {
    this.#isClosed = true
    return this.current.end({ timeout: this.#timeoutMs / 1000 })
  }
}

const ignore = (): void => undefined
