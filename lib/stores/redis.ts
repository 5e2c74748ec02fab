import { refuseUnknown, shortText } from '../check.ts'
import { AlonceError, configInvalid, isAlonceError } from '../errors.ts'
import { exactly } from '../records/time.ts'
import { systemDefer, systemRuntime } from '../runtime.ts'
import { parameterIn, refuseOtherPlace } from './client-url.ts'
import { FETCH, LARGE, LOAD, RUN, rowIn, SWAP, textOf } from './redis-scripts.ts'
import { slotOf } from './redis-slot.ts'
import { type RowStoreOptions, rowStore } from './rows/row-store.ts'
import {
  type GuardKey,
  type ListRows,
  type NextRow,
  type Row,
  type Rows,
  type Seen,
  type Swapped,
  transactionOpen,
  unanswered,
  type Watcher,
  withoutArguments,
} from './rows/rows.ts'
import type { Store } from './store.ts'

export interface RedisOptions {
  /** A connected client of `ioredis` (also its `Cluster`) or `redis`, for Redis 5 or Valkey. */
  readonly client: Ioredis | NodeRedis
  /** What all keys begin with, after the client's own `keyPrefix`. Default: `alonce:`. */
  readonly prefix?: string | undefined
}

export interface RedisStoreOptions extends RedisOptions, RowStoreOptions {}

/** What we need of a client of `ioredis`. */
export interface Ioredis {
  call(command: string, ...args: string[]): Promise<unknown>
  readonly options?: object | undefined
  /** Its socket. */
  readonly stream?: unknown
  /** Of a cluster: one client for each server. */
  nodes?(): readonly { readonly stream?: unknown }[]
  /** Of a cluster: the addresses of each slot's servers, the primary first. */
  readonly slots?: readonly (readonly string[])[]
}

/** What we need of a client of `redis`. */
export interface NodeRedis {
  sendCommand(args: string[]): Promise<unknown>
  readonly options?: object | undefined
}

/**
 * Records in Redis or Valkey. The server must not forget what it has acknowledged: `docs/reference/stores.md` says how to set it up.
 *
 * @example
 * const store = redisStore({ client: new Redis(process.env.REDIS_URL) })
 * await withLock({ store, key: 'nightly' }, async (lock) => settle(lock.fence))
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function redisStore({ client, prefix, ...options }: RedisStoreOptions): Store {
  refuseUnknown(options, 'redisStore', ['client', 'prefix', 'requestTimeoutMs', 'totalTimeoutMs', 'runtime'])
  return rowStore(new RedisRows({ client, prefix }, 'alone'), options)
}

/** The rows alone, for a quorum. @throws AlonceError `CONFIG_INVALID` */
export function redisRows(options: RedisOptions): Rows {
  refuseUnknown(options, 'redisRows', ['client', 'prefix'])
  return new RedisRows(options, 'member')
}

interface Connection {
  /** The client's own, by which applications keep apart. `evaluate` puts it before the keys. */
  readonly keyPrefix: string
  evaluate(script: string, keys: readonly string[], args: readonly string[]): Promise<unknown>
  send(...parts: string[]): Promise<unknown>
  /** If they change during a command, the client may have sent it twice, without a word. */
  sockets(): readonly unknown[]
}

type Answer = Seen & { readonly applied: boolean }

interface Place {
  readonly key: string
  readonly guard?: GuardKey | undefined
}

/** What Redis says of a large row in its place. */
type Told = Omit<Answer, 'row'> & Pick<Row, 'version'>

/** How far apart the clocks of a cluster's primaries may be. */
const CLUSTER_SKEW_MS = 1000

const CROSS_SLOT = Symbol('the keys are in different slots')
const ifCrossSlot = (error: unknown) => (/CROSSSLOT/.test(String(error)) ? CROSS_SLOT : Promise.reject(error))

/** One string for each key, which Redis deletes by itself. */
class RedisRows implements Rows {
  readonly name = 'redis'
  declare readonly list?: NonNullable<Rows['list']>
  readonly #client: RedisOptions['client']
  readonly #connection: Connection
  readonly #prefix: string
  readonly #isAlone: boolean
  readonly #watchers: Watcher[] = []
  /** Of large rows, by key, while they are under way. */
  readonly #fetches = new Map<string, Promise<Seen>>()
  /** In cluster mode, no script may look at a key and its guard. A plain client learns that from the server. */
  #hasSlots: boolean

  constructor({ client, prefix: given }: RedisOptions, role: 'alone' | 'member') {
    const prefix = shortText('prefix', given, 200)
    this.#isAlone = role === 'alone'
    this.#client = client
    this.#connection = connection(client)
    this.#prefix = prefix ?? 'alonce:'
    // `ioredis` makes options of a URL's parameters.
    const { url, prefix: named = parameterIn(url, 'prefix') } = Object(client.options)
    if (prefix === undefined) refuseOtherPlace('prefix', named, this.#connection.keyPrefix + this.#prefix)
    this.#hasSlots = 'nodes' in client
    // A cluster would list the keys of one shard.
    if (!this.#hasSlots) this.list = (query) => this.#list(query)
  }

  get followsCaller(): boolean {
    return false
  }

  /** A cluster has one for each shard. */
  get queue(): object | undefined {
    return 'nodes' in this.#client ? undefined : this.#client
  }

  shardOf(key: string): string | undefined {
    return (this.#client as Ioredis).slots?.[slotOf(this.#connection.keyPrefix + this.#prefix + key)]?.[0]
  }

  watch(watcher: Watcher): void {
    this.#watchers.push(watcher)
  }

  load(key: string, guard?: GuardKey): Promise<Seen> {
    return this.#run(LOAD, { key, guard }, [])
  }

  async swap(key: string, version: number | undefined, next: NextRow): Promise<Swapped> {
    const before = this.#connection.sockets()
    const { purgeAtMs = '', untilMs, isBegun, guard } = next
    const args = [version ?? '', textOf(next), purgeAtMs, untilMs, isBegun ? 'begun' : '', guard?.body ?? '']
    const answer = await this.#run(SWAP, { key, guard }, args)
    if (answer.applied) return { ...answer, row: next }
    const after = this.#connection.sockets()
    const isSame = before.length === after.length && before.every((socket, index) => socket === after[index])
    return isSame ? answer : { ...answer, applied: 'unknown' }
  }

  /** A position is a cursor and the run of the server: another run hashes the keys anew, and would skip some. */
  async #list({ prefix, from, most }: ListRows) {
    const [cursor = '0', run = await this.#runId()] = from?.split('@') ?? []
    const start = this.#connection.keyPrefix + this.#prefix
    const pattern = (start + prefix).replace(/[\\*?[\]]/g, '\\$&')
    const page = await this.#ask(({ send }) => send('SCAN', cursor, 'MATCH', `${pattern}*`, 'COUNT', String(most)))
    if (from !== undefined && run !== (await this.#runId()))
      throw new AlonceError('STORE_UNAVAILABLE', 'Redis has restarted or failed over during the list. Begin it anew.')
    const [next, found] = page as readonly [unknown, readonly unknown[]]
    const keys = [...new Set(found.map((key) => String(key).slice(start.length)))]
    const seen = await Promise.all(keys.map(async (key) => ({ key, ...(await this.load(key)) })))
    return {
      rows: seen.flatMap(({ key, row }) => (row ? [{ key, ...row }] : [])),
      scanned: most,
      next: String(next) === '0' ? undefined : `${next}@${run}`,
      now: seen[0]?.now ?? (await this.#now()),
      isPartial:
        (from === undefined || String(next) === '0') && (await this.#ask((connection) => this.#isShard(connection))) === true,
    }
  }

  /** A plain client reaches one primary of a cluster. That has all keys if there is no other, or if their prefix has a hash tag. */
  async #isShard({ evaluate, send }: Connection): Promise<boolean> {
    const refusal = await evaluate(RUN, [`${this.#prefix}a`, `${this.#prefix}b`], []).then(
      () => undefined,
      (error) => /\b(CROSSSLOT|MOVED|CLUSTERDOWN) /.exec(String(error))?.[1] ?? Promise.reject(error),
    )
    if (refusal !== 'CROSSSLOT') return refusal !== undefined
    return !/cluster_size:1\b/.test(await send('CLUSTER', 'INFO').then(String, () => ''))
  }

  async #runId(): Promise<string> {
    const info = await this.#ask(({ send }) => send('INFO', 'server')).catch((error) => {
      if (isAlonceError(error, 'STORE_UNAVAILABLE')) throw error
    })
    return (
      /run_id:(\w{8})/.exec(String(info))?.[1] ?? String(await this.#ask(({ evaluate }) => evaluate(RUN, [this.#prefix], [])))
    )
  }

  /** Without a key: in a cluster, that would be another server's. */
  async #now(): Promise<Seen['now']> {
    const [seconds, micros] = (await this.#ask(({ send }) => send('TIME'))) as readonly unknown[]
    return exactly(Number(seconds) * 1000 + Math.floor(Number(micros) / 1000))
  }

  async #run(script: string, { key, guard }: Place, args: readonly (string | number)[]): Promise<Answer> {
    if (guard && this.#hasSlots) return this.#run(script, { key }, args)
    const tag = systemRuntime.random.id()
    const ahead = this.#fetches.get(key)
    const keys = (guard ? [key, guard.key] : [key]).map((one) => this.#prefix + one)
    const answer = await this.#ask(({ evaluate }) => evaluate(script, keys, [...args.map(String), tag]).catch(ifCrossSlot))
    if (answer === CROSS_SLOT && guard) {
      this.#hasSlots = true
      return this.#run(script, { key }, args)
    }
    if (answer === 'QUEUED')
      throw transactionOpen('client', 'whose DISCARD would drop the record. Give the store a client of its own.')
    // A client may lose count of its answers when a connection breaks within one, and hand each request that of another.
    if (!Array.isArray(answer) || String(answer[0]) !== tag)
      throw unanswered('redis', new Error('The client has given the answer to another request'), true)
    const [, now, applied, found, guardBody]: readonly unknown[] = answer
    const code = Number(applied)
    const told = { now: this.#timeOf(Number(now)), applied: code === 1, ...(guard && { guardBody: String(guardBody) }) }
    if (code === LARGE) return this.#large({ key, guard }, { ...told, version: Number(found) }, ahead)
    return { ...told, row: found ? rowIn(String(found)) : undefined }
  }

  /**
   * The store counts by the primary that has answered last. So its time must hold that of any other, which may be ahead or behind.
   * For a quorum the slowest is enough: it bears members whose clocks differ, and would shorten leases by all that one is ahead.
   */
  #timeOf(nowMs: number): Seen['now'] {
    const skewMs = 'nodes' in this.#client ? CLUSTER_SKEW_MS : 0
    return { earliest: nowMs - skewMs, latest: this.#isAlone ? nowMs + skewMs : nowMs }
  }

  /**
   * A copy for each try would fill a slow line, ahead of all renewals: so tries share one. `ahead` was under way before our own request,
   * and answers come in order. So it has ended by now, or the client has lost it and may never say so.
   */
  async #large({ key, guard }: Place, { version, ...told }: Told, ahead: Promise<Seen> | undefined): Promise<Answer> {
    // A pool may lead to two members of a quorum, whose rows have equal versions.
    const rowOf = (copy: Promise<Seen | undefined>) =>
      copy.then((seen) => (seen?.guardBody === told.guardBody ? seen?.row : undefined)).catch(() => undefined)
    const turn = () => new Promise<undefined>((resolve) => void systemDefer(() => resolve(undefined)))
    const current = this.#fetches.get(key)
    let row = ahead && (await rowOf(Promise.race([ahead, turn()])))
    // In that turn one may have begun, or ended.
    const behind = this.#fetches.get(key) ?? current
    if (row?.version !== version && behind && behind !== ahead) row = await rowOf(behind)
    return row?.version === version ? { ...told, row } : this.#fetch(key, guard)
  }

  #fetch(key: string, guard: GuardKey | undefined): Promise<Answer> {
    const rest: Promise<Answer> = this.#run(FETCH, { key, guard }, []).finally(
      () => this.#fetches.get(key) === rest && this.#fetches.delete(key),
    )
    this.#fetches.set(key, rest)
    for (const watcher of this.#watchers) watcher(rest)
    return rest
  }

  async #ask(request: (connection: Connection) => Promise<unknown>): Promise<unknown> {
    try {
      return await request(this.#connection)
    } catch (error) {
      throw failure(error)
    }
  }
}

function connection(client: Ioredis | NodeRedis): Connection {
  // A pool of `redis` has no `options`.
  const keyPrefix = String(Object(client?.options).keyPrefix ?? Object(client)._keyPrefix ?? '')
  const isObject = typeof client === 'object' && client !== null
  if (isObject && 'call' in client && typeof client.call === 'function') {
    return {
      keyPrefix,
      // In small letters, or ioredis 5 does not find the key, and leaves its prefix out.
      evaluate: (script, keys, args) => client.call('eval', script, String(keys.length), ...keys, ...args),
      send: (command = '', ...args) => client.call(command, ...args),
      sockets: () => (client.nodes?.() ?? [client]).map(({ stream }) => stream),
    }
  }
  // Nothing public marks those of `createMultiDbClient`.
  if (isObject && '_mgr' in client)
    throw configInvalid(
      'client',
      'must not fail over between databases: each would grant the same lock. Take createClient, or a quorum.',
    )
  // Their `sendCommand` takes other arguments.
  if (isObject && ('getSentinelNode' in client || 'masters' in client))
    throw configInvalid('client', 'must not be that of redis for Sentinel or for a cluster. Take ioredis for these.')
  if (isObject && 'sendCommand' in client && typeof client.sendCommand === 'function')
    return {
      keyPrefix,
      evaluate: (script, keys, args) =>
        client.sendCommand(['EVAL', script, String(keys.length), ...keys.map((key) => keyPrefix + key), ...args]),
      send: (...parts) => client.sendCommand(parts),
      sockets: () => [],
    }
  throw configInvalid('client', 'must be a client of ioredis or redis.')
}

function failure(error: unknown): AlonceError {
  const said = error instanceof Error ? error.message : String(error)
  // ioredis puts the arguments of a refused command into its error: the password, or the record.
  const message = withoutArguments(said)
  const cause = Object(error).command || message !== said ? new Error(message) : error
  if (/\b(NOAUTH|WRONGPASS|NOPERM|ACL failure|user executing the script)\b/.test(message))
    return new AlonceError('STORE_DENIED', `Redis: ${message}`, { cause })
  if (/DB index|SELECT is not allowed|[Uu]nknown (\w+ )?command/.test(message))
    return new AlonceError('STORE_NOT_FOUND', `Redis: ${message}`, { cause })
  if (message.startsWith('WRONGTYPE '))
    return new AlonceError('STORE_SCHEMA', `Redis: ${message} is no record. Find the program that has written it.`)
  // It may pass: after a failover, the next connection leads to the new primary.
  if (message.startsWith('MOVED ')) return new AlonceError('STORE_NOT_FOUND', `Redis: ${message}`, { cause, retryAfterMs: 1000 })
  // Redis begins its refusals with a word in capitals: OOM, READONLY, LOADING. Then the script has written nothing.
  // But ERR is also how a proxy tells that it has given up on the answer. Before version 7, a script's OOM stands behind one.
  return unanswered('redis', cause, !/^(?!ERR )[A-Z]+ | -OOM /.test(message))
}
