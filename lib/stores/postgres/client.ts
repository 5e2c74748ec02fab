import { isProxy } from 'node:util/types'
import { isObject, readable } from '../../check.ts'
import { AlonceError, configInvalid, type ErrorCode, isAlonceError } from '../../errors.ts'
import { wasConnected } from '../call.ts'
import { refusedRow, transactionOpen, unanswered } from '../rows/rows.ts'

/**
 * A connection to PostgreSQL, or a pool of them: `Pool` or `Client` of `pg`, `sql` of `postgres`, or a PGlite. Statements have no names
 * and leave nothing in the session, so that a pooler in transaction mode changes nothing.
 */
export type PostgresClient = QueryClient | UnsafeClient

/** `pg` and PGlite; and what resolves to the rows themselves, as `pg-promise` and TypeORM do. */
interface QueryClient {
  query(text: string, values: unknown[]): Promise<{ readonly rows: readonly unknown[] } | readonly unknown[]>
}

/** `postgres`. */
interface UnsafeClient {
  // biome-ignore lint/suspicious/noExplicitAny: its own type of a value depends on its options
  unsafe(text: string, values: any[]): PromiseLike<readonly unknown[]>
}

export type Value = string | number | null
/** All columns are asked for as text: each client has its own idea of a bigint, and users change it. */
export type Answer = { readonly [column: string]: string | null }
export type Ask = (text: string, values: Value[]) => Promise<readonly Answer[]>

/** `pg` tells by the first whether a transaction is open, its versions before 2026 by the second only, and PGlite by the third. */
interface Connection extends QueryClient {
  getTransactionStatus?(): string | null
  readonly connection?: { on?(event: 'readyForQuery', listener: (message: { readonly status: string }) => void): unknown }
  isInTransaction?(): boolean
}

interface Borrowed extends Connection {
  readonly readyForQuery?: boolean
  release(error?: unknown): void
  on(event: 'error', listener: () => void): unknown
  removeListener(event: 'error', listener: () => void): unknown
}

interface Pool {
  readonly options?: { readonly pipeline?: unknown }
  readonly _clients?: readonly Login[]
  connect(): Promise<Borrowed>
  connect(callback: (error: unknown, connection: Borrowed) => void): void
}

/** What `pg` keeps to itself of a client. */
interface Login {
  readonly _connectionError?: boolean
  readonly connection?: { readonly stream?: { destroy?(): unknown } }
}

const isPool = (client: object): client is Pool => 'totalCount' in client && 'connect' in client

/** That of the class which counts the connections, whatever a subclass or a proxy has put in its place. */
function originalConnect(pool: object): unknown {
  const prototype: Partial<Pool> | null = Object.getPrototypeOf(pool)
  return prototype && (Object.hasOwn(prototype, 'totalCount') ? prototype.connect : originalConnect(prototype))
}

const isPlain = (pool: Pool): boolean => pool.connect === originalConnect(pool)

/** A proxy of the `sql` of `postgres`, or a copy of its members. */
const isWrappedSql = (client: object): boolean => isProxy(client) || (typeof client === 'object' && 'begin' in client)

/**
 * Plain pools only. A wrapper may choose its database by who calls it (`AsyncLocalStorage`), and on a single connection the caller may have begun
 * a transaction by the time that the batch is sent.
 */
export const takesBatches = (client: PostgresClient): boolean =>
  isOnePool(client) && !('unsafe' in client && isWrappedSql(client))

/** Any other client may have a pool for each tenant. */
export const isOnePool = (client: PostgresClient): boolean =>
  (isPool(client) && isPlain(client)) ||
  // Bun gives a reserved connection the options of its pool.
  ('unsafe' in client &&
    !('release' in client) &&
    Number((client as { readonly options?: { readonly max?: number } }).options?.max) > 1)

/**
 * A wrapper may run our statements in its caller's transaction, as ORMs do, and so does a single connection of `postgres`. One of `pg`
 * that pipelines may tell the status of a later statement.
 */
export const hidesTransactions = (client: PostgresClient): boolean =>
  ('pipeline' in client && client.pipeline === true) ||
  (isPool(client) && Boolean(client.options?.pipeline)) ||
  !(
    isPool(client) ||
    takesBatches(client) ||
    ['getTransactionStatus', 'isInTransaction', 'processID'].some((name) => name in client)
  )

export const isPostgres3 = (client: object): boolean =>
  'unsafe' in client && 'largeObject' in client && !(Symbol.asyncDispose in client)

/**
 * For records: each statement is a transaction of its own.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function askOf(client: PostgresClient): Ask {
  const send = sendOf(client, 'client')
  // What begin() and transaction() hand over.
  if ('savepoint' in client || 'rollback' in client) throw inTransaction()
  if (isPostgres3(client))
    throw configInvalid(
      'client',
      'is of "postgres" 3, whose pool may run a statement in somebody else’s transaction. Update it to 4, or give the store a pool of "pg".',
    )
  // Bun names its statements P0, P1 and so on, on every connection alike.
  if ('beginDistributed' in client && Object(client).options?.prepare !== false)
    throw configInvalid('client', 'is a Bun.SQL that would run others’ statements behind a pooler. Make it with prepare: false.')
  if (isPool(client)) return (text, values) => askPool(client, text, values)
  if (!('unsafe' in client || typeof client.query === 'function'))
    throw configInvalid('client', 'is a proxy that hides what it stands for. Give the store the sql of "postgres" itself.')
  // Of `postgres`, only one with `max: 1` lets others into a transaction.
  if ('unsafe' in client) return async (text, values) => rowsIn(await send(text, values))
  return (text, values) => askSingle(client, text, values)
}

/** In place of a row: the server may be behind. Its connection is closed: after a failover, a new one leads to the primary. */
export const REPLICA = 'replica'

export const isFromReplica = (answer: Answer | undefined): boolean => answer?.['seen']?.split(' ', 2)[1] === REPLICA

/** As `pool.query` does it, which does not say who has answered. After an error the pool closes the connection. */
async function askPool(pool: Pool, text: string, values: Value[]): Promise<readonly Answer[]> {
  const borrowing = borrow(pool)
  watchLogins(pool)
  // While it has an idle connection, the pool serves its queue only then.
  process.nextTick(watchLogins, pool)
  const connection = await borrowing.catch((error: unknown) => {
    watchLogins(pool)
    throw error
  })
  let failure: unknown
  try {
    const answers = await askAlone(connection, text, values)
    if (isFromReplica(answers[0])) failure = true
    return answers
  } catch (error) {
    failure = error
    if (!isAlonceError(error, 'CONFIG_INVALID')) throw error
    // It may have been released too early. Closed under its COMMIT, it would commit and tell of a failure.
    while (connection.readyForQuery === false) await connection.query('', [])
    failure = isOpen(connection)
    throw error
  } finally {
    connection.removeListener('error', ignore)
    connection.release(failure)
  }
}

/**
 * A connection that breaks tells it twice: to the request, and to listeners, without which the process ends. It may break in the very
 * chunk that makes it ready, so only a callback is early enough. Another `connect` than that of `pg` may know none.
 */
function borrow(pool: Pool): Promise<Borrowed> {
  const heard = (connection: Borrowed): Borrowed => {
    connection.on('error', ignore)
    return connection
  }
  if (!isPlain(pool) || pool.connect.length === 0) return Promise.resolve(pool.connect()).then(heard)
  return new Promise((resolve, reject) => {
    void pool.connect((error, connection) => (error ? reject(error) : resolve(heard(connection))))
  })
}

const ignore = (): void => undefined

const logins = new WeakMap<Pool, readonly Login[]>()

/**
 * The pool forgets a login that has failed on our side, as when `password` throws, and leaves its socket open. The server waits a minute
 * for each, and our tries would soon take all its connections.
 */
function watchLogins(pool: Pool): void {
  for (const login of logins.get(pool) ?? []) if (login._connectionError) login.connection?.stream?.destroy?.()
  logins.set(pool, [...(readable(() => pool._clients) ?? [])])
}

const statuses = new WeakMap<Connection, string | undefined>()

/** As of the last statement that has ended. */
const isOpen = (client: Connection): boolean => (client.getTransactionStatus?.() ?? statuses.get(client)) === 'T'

/** Looks before too: if our statement failed in the caller's transaction, its COMMIT would roll back without an error. */
async function askSingle(client: Connection, text: string, values: Value[]): Promise<readonly Answer[]> {
  // The COMMIT may be under way. An empty statement waits for it, and can't fail.
  if (isOpen(client)) await client.query('', [])
  if (isOpen(client)) throw inTransaction()
  return await askAlone(client, text, values)
}

async function askAlone(client: Connection, text: string, values: Value[]): Promise<readonly Answer[]> {
  if (!client.getTransactionStatus && !statuses.has(client)) {
    statuses.set(client, undefined)
    client.connection?.on?.('readyForQuery', ({ status }) => statuses.set(client, status))
  }
  const answers = rowsIn(await client.query(text, values))
  if (isOpen(client) || client.isInTransaction?.()) throw inTransaction()
  return answers
}

/** A ROLLBACK would forget what was acknowledged: a payment would run again, a lock would have two holders. */
export const inTransaction = (): AlonceError =>
  transactionOpen(
    'client',
    'whose ROLLBACK would take the record back. Give the store a pool; end each BEGIN with COMMIT or ROLLBACK.',
  )

export const isPglite = (client: PostgresClient): boolean => 'waitReady' in client

/**
 * For statements in a transaction of the caller's.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function askWithin(client: PostgresClient): Ask {
  const send = sendOf(client, 'within')
  const isSql = 'begin' in client && 'unsafe' in client && !('savepoint' in client)
  // They would run each statement elsewhere, or wait until this transaction has ended.
  if (isPool(client) || isSql || isPglite(client)) throw notInTransaction()
  return async (text, values) => {
    const reply = await send(text, values)
    if (!isObject(reply)) throw noRows()
    return rowsIn(reply).map(inLowerCase)
  }
}

/** The caller's client may rename columns, as `postgres.pascal` does. Ours are single words. */
const inLowerCase = (answer: Answer): Answer =>
  Object.fromEntries(Object.entries(answer).map(([column, value]) => [column.toLowerCase(), value]))

export const notInTransaction = (): AlonceError =>
  configInvalid(
    'within',
    'must be the client of an open transaction: what you wrote outside of one stays. Take the one on which you have sent BEGIN, or what begin() or transaction() hands you; not the pool.',
  )

const isOldBun = (): boolean => (process.versions['bun']?.localeCompare('1.4.5', 'en', { numeric: true }) ?? 0) < 0

type Reply = Awaited<ReturnType<QueryClient['query']>>

function sendOf(client: PostgresClient, option: string): (...statement: Parameters<Ask>) => PromiseLike<Reply> {
  const either: Partial<QueryClient & UnsafeClient> = Object(client)
  if ('beginDistributed' in either && isOldBun())
    throw configInvalid(
      option,
      'is a Bun.SQL that may run a statement in somebody else’s transaction. Take Bun 1.4.5 or later, or "pg".',
    )
  // First: Neon's client has an `unsafe` too, which sends nothing.
  if (typeof either.query === 'function') return (text, values) => (client as QueryClient).query(text, values)
  if (typeof either.unsafe === 'function') return (text, values) => (client as UnsafeClient).unsafe(text, values)
  const known =
    option === 'within'
      ? 'a transaction of "pg", "postgres" or PGlite'
      : 'a Pool or Client of "pg", the sql of "postgres", a PGlite'
  throw configInvalid(option, `must be ${known}, or an object whose query(text, values) resolves to the rows.`)
}

function rowsIn(reply: Reply): readonly Answer[] {
  // As from a `query` that swallows its failures: that is an outage, and a result must be sent again.
  if (!isObject(reply)) throw new Error('The query gave no rows')
  const given: unknown = 'rows' in reply ? reply.rows : reply
  const rows = isObject(given) && Symbol.iterator in given ? [...(given as Iterable<unknown>)] : undefined
  if (rows?.every((row) => isObject(row) && !Array.isArray(row))) return rows as Answer[]
  throw noRows()
}

const noRows = (): AlonceError =>
  configInvalid('query', 'must resolve to the rows as objects, or to { rows }. With Sequelize add type: "SELECT".')

/** What can't be helped by another try, by SQLSTATE: https://www.postgresql.org/docs/current/errcodes-appendix.html */
const LASTING: readonly (readonly [RegExp, ErrorCode, string])[] = [
  [/^42P01$/, 'STORE_NOT_FOUND', 'Name the table that has your records (?table=). For a new store: alonce table create'],
  [/^3F000$/, 'STORE_NOT_FOUND', 'Name the table that has your records (?table=). For a new store, create the schema first.'],
  [/^3D000$/, 'STORE_NOT_FOUND', 'Create the database, or correct its name.'],
  [
    /^(28...|42501)$/,
    'STORE_DENIED',
    'Check the login. The role needs SELECT, INSERT, UPDATE and DELETE on the table, and USAGE on its schema.',
  ],
  [/^42704$/, 'STORE_SCHEMA', 'Check the table, and take ?table= and ?schema= out of the URL of a client of your own.'],
  [/^(42...|0A000)$/, 'STORE_SCHEMA', 'The table is not one of Alonce, or of another version.'],
]
/**
 * It said itself that the statement has no effect. Not so when the connection or the server went down: it may have committed before.
 * Pgpool-II tells that as `XX000`. `P1…` and up are Prisma's.
 */
const UNDONE = /^(?!08|57P|58|40003|XX000|P[1-9])(?=.*\d)[0-9A-Z]{5}$/
/** It was never sent. */
const UNSENT = /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|CONNECT_TIMEOUT|57P03)$/

/** The server works, and minds this row: its data, its size, or others who are changing it. Or a failed transaction is still open. */
const OF_THE_ROW = /^(22...|23...|25P02|54...|40001|40P01)$/

/** Drizzle and Sequelize wrap the driver's error in one without a code, which may show the statement's values. */
function ofDriver(error: unknown): unknown {
  const { code, cause, original = cause } = Object(error)
  return code === undefined ? (original ?? error) : error
}

/** pg-promise, TypeORM and Sequelize write the statement's values into the error, and so the record. */
function withoutValues(error: unknown): unknown {
  const { message, code, params, parameters, query } = Object(error)
  return params || parameters || query ? Object.assign(new Error(message), { code }) : error
}

const READ_ONLY = '25006'
const NO_TABLE = '42P01'

/** What a former primary says after a failover. Where all is serializable it refuses sooner, with the code of any unsupported feature. */
function isReadOnly(error: unknown): boolean {
  const { code, routine } = Object(error)
  return code === READ_ONLY || (code === '0A000' && routine === 'GetSerializableTransactionSnapshot')
}

/** A new connection may fare better: an old one keeps its server, and its `search_path`. */
export const isAstray = (error: unknown): boolean => isReadOnly(error) || Object(error).code === NO_TABLE

/** A connection keeps its role too, though that may have been made anew. */
export const isDenied = (error: unknown): boolean => Object(error).code === '42501'

type Fields = { readonly [field: string]: unknown }

/** PgBouncer has one code for all that it says itself, and the clients have none. Bun has the server's in `errno`. */
function stateOf(error: Fields): string {
  const code = error[error['code'] === 'ERR_POSTGRES_SERVER_ERROR' ? 'errno' : 'code']
  const message = String(error['message'])
  if (code !== undefined && code !== '08P01') return String(code)
  if (/authentication failed|no such user|login rejected|SSL required|client password must/.test(message)) return '28000'
  return /no such database|database .{1,200} does not exist/.test(message) ? '3D000' : String(code)
}

export function failure(thrown: unknown, key?: string): AlonceError {
  if (isAlonceError(thrown)) return thrown
  const original = ofDriver(thrown)
  const cause = withoutValues(original)
  const fields: Fields = Object(original)
  const { message, severity, file } = fields
  const code = isReadOnly(original) ? READ_ONLY : stateOf(fields)
  const lasting = LASTING.find(([states]) => states.test(code))
  if (lasting) return new AlonceError(lasting[1], `PostgreSQL refused the request: ${message}. ${lasting[2]}`, { cause })
  // `pg` has the severity in the server's language only. What fails in the log's own code is a panic.
  const isPanic = severity === 'PANIC' || file === 'xlog.c'
  const error = unanswered('PostgreSQL', cause, isPanic || wasConnected(original) || !(UNDONE.test(code) || UNSENT.test(code)))
  return key !== undefined && OF_THE_ROW.test(code) ? refusedRow(key, error) : error
}
