import { AlonceError, isAlonceError } from '../errors.ts'
import { systemClock } from '../runtime.ts'
import type { DatabaseAddress, MemberAddress, QuorumAddress } from './address.ts'
import { type Connected, notInstalled } from './clients/connected.ts'
import { withPg, withPostgres } from './clients/postgres.ts'
import { withIoredis, withNodeRedis } from './clients/redis.ts'
import type { PostgresClient } from './postgres/store.ts'
import type { NodeRedis } from './redis.ts'
import { type RowStoreOptions, rowStore } from './rows/row-store.ts'
import type { Rows } from './rows/rows.ts'
import type { Store } from './store.ts'

/** What has rows, open. None of them keeps the process alive. */
export type Database =
  | SingleDatabase
  | (Opened & { readonly kind: 'quorum'; readonly members: readonly SingleDatabase[]; readonly keepMs: number | undefined })

/** With the client that reaches it. */
export type SingleDatabase = Opened &
  (
    | { readonly kind: 'sqlite'; readonly path: string }
    | {
        readonly kind: 'postgres'
        readonly client: PostgresClient
        readonly table: string | undefined
        /** Makes another client. */
        connect(): Promise<Connected<PostgresClient>>
      }
    | { readonly kind: 'redis'; readonly client: NodeRedis; readonly prefix: string | undefined }
  )

interface Opened {
  /** For messages. */
  readonly name: string
  readonly rows: Rows
  readonly store: Store
  close(): Promise<void>
}

/**
 * Loads what this kind of database needs, and nothing of the others.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export const openDatabase = (address: DatabaseAddress, options: RowStoreOptions): Promise<Database> =>
  address.kind === 'quorum' ? openQuorum(address, options) : openSingle(address, options)

async function openSingle(address: MemberAddress, options: RowStoreOptions): Promise<SingleDatabase> {
  const { kind, name } = address
  if (kind === 'sqlite') {
    const { sqliteRows } = await import('./sqlite.ts')
    const rows = sqliteRows({ path: address.path })
    return { kind, name, path: address.path, rows, store: rowStore(rows, options), close: async () => rows.close() }
  }
  const { requestTimeoutMs = 1000 } = options
  if (kind === 'postgres') {
    const { postgresRows } = await import('./postgres/store.ts')
    const { url, table } = address
    const connect = async () =>
      (await withPg(url, requestTimeoutMs)) ??
      (await withPostgres(url, requestTimeoutMs)) ??
      notInstalled('PostgreSQL', 'pg (or postgres)')
    const connected = await connect()
    const rows = postgresRows({ client: connected.client, table })
    return { kind, name, table, connect, rows, store: rowStore(rows, options), ...connected }
  }
  const { redisRows } = await import('./redis.ts')
  const { url, prefix } = address
  const connected =
    (await withIoredis(url, requestTimeoutMs)) ??
    (await withNodeRedis(url, requestTimeoutMs)) ??
    notInstalled('Redis', 'ioredis (or redis)')
  const rows = redisRows({ client: connected.client, prefix })
  return { kind, name, prefix, rows, store: rowStore(rows, options), ...connected }
}

async function openQuorum(
  { kind, name, members: addresses, keepMs }: QuorumAddress,
  options: RowStoreOptions,
): Promise<Database> {
  const { quorumRows, quorumStore } = await import('./quorum/store.ts')
  const { EMPTIED } = await import('./quorum/identity.ts')
  const members = await Promise.all(addresses.map((address) => openSingle(address, options))).catch((cause: unknown) => {
    if (!isAlonceError(cause) || cause.option !== 'path') throw cause
    throw new AlonceError(cause.code, `${cause.message} ${EMPTIED}`, { option: 'path', cause })
  })
  const { reopened } = await import('./quorum/reopened.ts')
  const { requestTimeoutMs, runtime } = options
  const all: Rows[] = []
  const voters = members.map((member, seat) => {
    const open = () => openSingle(addresses[seat] as MemberAddress, options)
    return member.kind === 'sqlite' ? member : reopened(member, open, { clock: runtime?.clock ?? systemClock, seats: all })
  })
  all.push(...voters.map(({ rows }) => rows))
  const close = async (): Promise<void> => {
    await Promise.all(voters.map((voter) => voter.close()))
  }
  const rows = quorumRows(all, { requestTimeoutMs, runtime, keepMs })
  return { kind, name, members, keepMs, rows, store: quorumStore(all, { ...options, keepMs }), close }
}
