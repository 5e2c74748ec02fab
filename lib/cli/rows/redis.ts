import type { Database } from '../../stores/databases.ts'
import type { Finding } from '../backend.ts'

type Redis = Extract<Database, { readonly kind: 'redis' }>

/** Nearly everything comes from `INFO`: hosted servers refuse `CONFIG`, but for what it alone can tell. */
export async function redisFindings(redis: Redis): Promise<readonly Finding[]> {
  const { client } = redis
  const info = await serverInfo(redis)
  const setting = (name: string): Promise<string | undefined> =>
    client.sendCommand(['CONFIG', 'GET', name]).then(settingIn, ifRefused(undefined))
  const fsync = await setting('appendfsync')
  const all = [server(info), durability(info, fsync, await setting('no-appendfsync-on-rewrite')), eviction(info), replicas(info)]
  if ((await setting('replica-read-only')) === 'no') all.push(writableReplica(info))
  if (isFrom(info, '8.2') && Number(await setting('io-threads')) > 1) all.push(THREADS)
  if (await isShard(redis, info)) all.push(SHARD)
  return [...all, ...fullMemory(info), ...(await defaultUser(redis, info)), ...(await permissions(redis))]
}

/**
 * The server's own errors begin with a word in capitals. A lost answer must not pass for one: the check would be left out. A proxy such as
 * twemproxy tells one by `ERR` and the system's text.
 */
const isRefusal = (error: unknown): boolean =>
  /^(?!ERR (Connection|Broken pipe|No route|Network is|Host is))[A-Z]{3,} /.test(Object(error).message)

const ifRefused =
  <T>(instead: T) =>
  (error: unknown): T => {
    if (isRefusal(error)) return instead
    throw error
  }

/** Every Valkey calls itself Redis 7.2. */
const isFrom = (info: Info, version: string): boolean =>
  (info.get('redis_version') ?? '').localeCompare(version, 'en', { numeric: true }) >= 0

const serverInfo = async ({ client }: Redis): Promise<Info> => infoOf(String(await client.sendCommand(['INFO'])))

/** Whether other primaries may have records that this one does not list. */
async function isShard(redis: Redis, info: Info): Promise<boolean> {
  if (info.get('cluster_enabled') !== '1') return false
  return infoOf(await redis.client.sendCommand(['CLUSTER', 'INFO']).then(String, ifRefused(''))).get('cluster_size') !== '1'
}

const SHARD: Finding = {
  check: 'redis.cluster',
  severity: 'warning',
  found: 'this is a node of a cluster: openStore and the command line reach only its keys',
  remedy: 'With several primaries, pass the Cluster of ioredis to redisStore, and run this for each.',
}

const THREADS: Finding = {
  check: 'redis.io-threads',
  severity: 'warning',
  found: 'with io-threads, this version may acknowledge a write before it is on disk: after a crash, a lock can be granted twice',
  remedy: 'Start it with io-threads 1.',
}

/**
 * Transactions in the append-only file are loaded with this user's rights (redis/redis#14541). Our write is in one if it meets a row that
 * has just expired, and later ones depend on the SELECT in anybody's.
 */
async function defaultUser({ client, prefix = 'alonce:' }: Redis, info: Info): Promise<readonly Finding[]> {
  if (info.get('aof_enabled') !== '1' || !isFrom(info, '7') || isFrom(info, '8.6')) return []
  const check = 'redis.default-user'
  const found = `the user "default" lacks a right for writing ${prefix}*, even an orderly restart can forget locks and results`
  const remedy = `Before the next restart, give it "+select +set" where the server reads its users, and "~${prefix}*" unless it has "~*"; on Valkey 9.1 and later, "alldbs" too. Turn it "off" once no client needs it.`
  try {
    for (const write of [
      // Valkey has rights for each database from 9.1 on.
      ...['0', '1', '15'].map((database) => ['SELECT', database]),
      ['SET', prefix, ''],
    ])
      if (String(await client.sendCommand(['ACL', 'DRYRUN', 'default', ...write])) !== 'OK')
        return [{ check, severity: 'error', found: `since ${found}`, remedy }]
    return []
  } catch (error) {
    if (!isRefusal(error)) throw error
    const severity = String(error).includes('NOPERM') ? 'warning' : 'note'
    return [{ check, severity, found: `not checked, for that takes ACL|DRYRUN: if ${found}`, remedy }]
  }
}

/** The commands that the user lacks, or the server. Redis tells that from version 7 on. No key: it may be another shard's. */
const DENIED = `local denied, may, key = {}, assert(redis.acl_check_cmd), ARGV[1]
for _, command in ipairs({{'TYPE', key}, {'GET', key}, {'SET', key, ''}, {'HDEL', key, key}, {'RENAMENX', key, key}}) do
  local isKnown, isAllowed = pcall(may, unpack(command))
  if not (isKnown and isAllowed) then table.insert(denied, command[1]) end
end
return table.concat(denied, ', ')`

async function permissions({ client, prefix = 'alonce:' }: Redis): Promise<readonly Finding[]> {
  const check = 'redis.permissions'
  const denied = await client.sendCommand(['EVAL', DENIED, '0', prefix]).then(String, ifRefused(undefined))
  if (denied === '') return []
  if (denied === undefined) {
    const remedy = 'An application’s user needs GET, SET and RENAMENX too.'
    return [{ check, severity: 'note', found: 'not checked: this server does not tell them', remedy }]
  }
  const found = `this user may not run ${denied} on ${prefix}*`
  return [
    {
      check,
      severity: 'warning',
      found,
      remedy: 'If an application has this user, allow that with ACL SETUSER, or undo its rename-command.',
    },
  ]
}

type Info = ReadonlyMap<string, string>

/** `name:value` on each line. */
const infoOf = (text: string): Info =>
  new Map(text.split(/\r?\n/).map((line) => [line.split(':', 1)[0] ?? '', line.slice(line.indexOf(':') + 1)]))

/** The answer is a list, or with RESP3 an object. */
const settingIn = (answer: unknown): string | undefined => {
  const value: unknown = Object.values(answer ?? {}).at(-1)
  return value === undefined ? undefined : String(value)
}

const forGood = (info: Info, commands: string): string =>
  info.get('config_file')
    ? `${commands}; CONFIG REWRITE`
    : `${commands}. Then add the same to the server's command line: it has no file, and a restart would undo it.`

function server(info: Info): Finding {
  const check = 'redis.server'
  const found = info.has('valkey_version') ? `Valkey ${info.get('valkey_version')}` : `Redis ${info.get('redis_version')}`
  if (info.get('role') !== 'slave') return { check, severity: 'ok', found }
  return { check, severity: 'error', found: `${found}, a replica: it refuses writes`, remedy: 'Name the primary in the URL.' }
}

function durability(info: Info, fsync: string | undefined, notOnRewrite: string | undefined): Finding {
  const check = 'redis.appendfsync'
  const isLogged = info.get('aof_enabled') === '1'
  // INFO does not tell a routine rewrite from the one after `appendonly yes`, before whose end nothing is logged.
  if (isLogged && ['aof_rewrite_in_progress', 'aof_rewrite_scheduled'].some((name) => info.get(name) === '1'))
    return {
      check,
      severity: 'warning',
      found: 'a new append-only file is still being written: if appendonly was off before, a restart may forget everything since',
      remedy: 'Wait for it, and run this again. If it stays so, read the log of Redis: its disk may be full.',
    }
  if (isLogged && fsync === 'always' && notOnRewrite === 'yes')
    return {
      check,
      severity: 'warning',
      found: 'no-appendfsync-on-rewrite is "yes": a crash during a rewrite forgets the last writes',
      remedy: forGood(info, 'CONFIG SET no-appendfsync-on-rewrite no'),
    }
  if (isLogged && fsync === 'always') return { check, severity: 'ok', found: 'a write is on disk before it is acknowledged' }
  if (isLogged && fsync === undefined)
    return {
      check,
      severity: 'note',
      found: 'not checked: this server does not tell appendfsync',
      remedy: 'It should be "always".',
    }
  return {
    check,
    severity: 'warning',
    found: isLogged
      ? `appendfsync is "${fsync}": a crash forgets the last writes, and a lock can be granted twice`
      : 'there is no append-only file: a restart forgets locks and results',
    remedy: forGood(
      info,
      `CONFIG SET appendfsync always${isLogged ? '' : '; CONFIG SET appendonly yes; wait until alonce doctor passes this check'}`,
    ),
  }
}

function eviction(info: Info): Finding {
  const check = 'redis.maxmemory-policy'
  const policy = info.get('maxmemory_policy') ?? 'unknown'
  if (policy === 'noeviction') return { check, severity: 'ok', found: 'a full memory refuses writes, and forgets nothing' }
  const isBounded = info.get('maxmemory') !== '0'
  return {
    check,
    severity: isBounded ? 'error' : 'warning',
    found: `"${policy}": ${isBounded ? 'when' : 'if it gets a maxmemory, and'} the memory is full, locks and results are forgotten`,
    remedy: forGood(info, 'CONFIG SET maxmemory-policy noeviction'),
  }
}

/** A little below the limit too: results are refused before it is reached. Also where it evicts: it is told to stop that. */
function fullMemory(info: Info): readonly Finding[] {
  const [used, most] = [Number(info.get('used_memory')), Number(info.get('maxmemory'))]
  if (!(most > 0 && used >= 0.9 * most)) return []
  const found = `${Math.floor((100 * used) / most)} % of maxmemory is in use: with noeviction, a full Redis takes no new work`
  return [
    {
      check: 'redis.maxmemory',
      severity: used >= most ? 'error' : 'warning',
      found,
      remedy: 'Raise maxmemory, before you change its policy.',
    },
  ]
}

const writableReplica = (info: Info): Finding => ({
  check: 'redis.replica-read-only',
  severity: 'error',
  found: 'replica-read-only is "no": after a failover this server would go on granting locks, beside its successor',
  remedy: forGood(info, 'CONFIG SET replica-read-only yes'),
})

function replicas(info: Info): Finding {
  const check = 'redis.replicas'
  const count = Number(info.get('connected_slaves') ?? 0)
  if (count === 0) return { check, severity: 'ok', found: 'none' }
  return {
    check,
    severity: 'warning',
    found: `${count}: they are asynchronous, so a failover can forget a lock that was just granted`,
    remedy: 'Use a quorum of databases, or let the effect bear a repetition. Such a failover can grant a fence twice.',
  }
}
