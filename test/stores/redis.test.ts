import { once } from 'node:events'
import { appendFileSync, mkdirSync } from 'node:fs'
import { type AddressInfo, connect as connectTo, createServer } from 'node:net'
import { inspect } from 'node:util'
import { Redis } from 'ioredis'
import {
  createClient,
  createClientPool,
  createCluster,
  createMultiDbClient,
  createMultiDbClientPool,
  createSentinel,
} from 'redis'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { withIdempotency, withLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import { type RedisOptions, redisRows, redisStore } from '../../lib/stores/redis.ts'
import type { Row, Rows } from '../../lib/stores/rows/rows.ts'
import type { Store } from '../../lib/stores/store.ts'
import { type Server, startRedis } from '../../scripts/servers.ts'
import { EVER } from '../support/memory-rows.ts'
import { PATIENT } from '../support/patience.ts'
import { serverMissing } from '../support/servers.ts'

const missing = serverMissing('redis')
if (missing) test.skip(`Redis (${missing})`, () => undefined)

const row = (version: number, purgeAtMs?: number): Row => ({ version, body: `{"é":${version}}`, purgeAtMs })

/** In its time, and for all that these tests do to it: not the server that others use. */
let server: Server
let admin: Redis
const open: { [Symbol.dispose](): void }[] = []

beforeAll(async () => {
  if (missing) return
  // So slow to load that it is seen loading.
  server = await startRedis(['--key-load-delay', '300'])
  admin = quiet(new Redis(server.url))
})
afterAll(async () => {
  for (const client of open) client[Symbol.dispose]()
  await server?.stop()
})

function quiet(client: Redis): Redis {
  client.on('error', () => undefined)
  open.push({ [Symbol.dispose]: () => client.disconnect() })
  return client
}

const clients: { readonly [name: string]: (url: string, options?: { keyPrefix: string }) => Promise<RedisOptions['client']> } = {
  ioredis: async (url, options) => quiet(new Redis(url, { ...options, enableReadyCheck: false })),
  redis: async (url, options) => {
    const client = createClient({ ...options, url }).on('error', () => undefined)
    open.push({ [Symbol.dispose]: () => client.destroy() })
    return client.connect()
  },
}

// Needs Redis.
test.skipIf(missing)('I22 the keyPrefix of a pool keeps shops apart too', async () => {
  for (const shop of ['pool-a', 'pool-b']) {
    const client = createClientPool({ url: server.url, keyPrefix: `${shop}:` }).on('error', () => undefined)
    open.push({ [Symbol.dispose]: () => client.destroy() })
    await client.connect()
    expect(await withIdempotency({ store: redisStore({ client, ...PATIENT }), operation: 'charge', key: 1 }, () => shop)).toBe(
      shop,
    )
  }
})

// Needs Redis.
describe.skipIf(missing)('a server that runs out of memory during a payment', () => {
  async function payments(key: string, after: (store: Store) => unknown) {
    onTestFinished(async () => void (await admin.config('SET', 'maxmemory', '0')))
    const store = redisStore({ client: quiet(new Redis(server.url)), ...PATIENT })
    const charge = vi.fn(() => admin.config('SET', 'maxmemory', '1'))
    const pay = () => withIdempotency({ store, operation: 'full', key }, () => charge().then(() => after(store)))
    return { charge, outcomes: [await pay().catch(({ code }) => code), await pay().catch(({ code }) => code)] }
  }

  test('I11 takes its result', async () => {
    const { charge, outcomes } = await payments('result', () => 'paid')
    expect(outcomes).toEqual(['paid', 'paid'])
    expect(charge).toHaveBeenCalledOnce()
  })

  test('I33 begins no further attempt, whose lock it would refuse after the charge again', async () => {
    const { charge, outcomes } = await payments('lock', (store) => withLock({ store, key: 'unknown order' }, () => 'paid'))
    expect(outcomes).toEqual(['STORE_UNAVAILABLE', 'STORE_UNAVAILABLE'])
    expect(charge).toHaveBeenCalledOnce()
  })
})

// Needs Redis.
test.skipIf(missing)('I11 a large row is read again after a copy that the client never settles, as ioredis 5 does', async () => {
  const large = { version: 1, body: 'x'.repeat(100_000), purgeAtMs: undefined }
  const { promise: lost, resolve: lose } = Promise.withResolvers<void>()
  const { promise: fetched, resolve: onFetched } = Promise.withResolvers<void>()
  let [copies, requests] = [0, 0]
  const call = async (command: string, ...args: string[]): Promise<unknown> => {
    const isLastLook = ++requests === 6
    const answer = await admin.call(command, ...args)
    // Its answer comes in one chunk with the second copy, just before it.
    if (isLastLook) await fetched
    if (!String(answer).includes(large.body)) return answer
    if (++copies === 1) return new Promise(() => lose())
    onFetched()
    return fetched.then(() => answer)
  }
  const rows = redisRows({ client: { call } as never, prefix: 'lost:' })
  await rows.swap('large', undefined, { ...large, untilMs: EVER })
  void rows.load('large')
  await lost
  const seen = await Promise.all([1, 2, 3].map(() => rows.load('large')))
  expect([copies, ...seen.map((one) => one.row)]).toEqual([2, large, large, large])
})

// Needs Redis.
test.skipIf(missing).each(['off', 'on nopass ~cache:* +@all'])(
  'I1 a result survives a restart if the default user is "%s"',
  async (rights) => {
    const redis = await startRedis(`--user default ${rights} --user app on >pw ~* +@all`.split(' '))
    onTestFinished(() => redis.stop())
    const pay = (receipt: string) => {
      const client = quiet(new Redis(`${redis.url.replace('//', '//app:pw@')}/3`, { retryStrategy: () => null }))
      return withIdempotency({ store: redisStore({ client, ...PATIENT }), operation: 'pay', key: 'p1' }, () => receipt)
    }
    await pay('first')
    await redis.kill()
    await redis.start()
    expect(await pay('second')).toBe('first')
  },
)

// Needs Redis.
test.skipIf(missing)('I1 docs/guides/redis.md: after a crash within a transaction, a rewrite keeps later results', async () => {
  const redis = await startRedis()
  onTestFinished(() => redis.stop())
  const client = quiet(new Redis(redis.url, { maxRetriesPerRequest: null }))
  const pay = (receipt: string) =>
    withIdempotency({ store: redisStore({ client, ...PATIENT }), operation: 'pay', key: 'p1' }, () => receipt)
  const folder = Object.values(Object(await client.config('GET', 'dir'))).at(-1)
  await client.set('other', 1)
  await redis.kill()
  appendFileSync(`${folder}/appendonlydir/appendonly.aof.1.incr.aof`, '*1\r\n$5\r\nMULTI\r\n*2\r\n$4\r\nIN')
  await redis.start()
  await pay('first')
  await client.bgrewriteaof()
  await expect.poll(() => client.info()).toContain('aof_rewrite_in_progress:0')
  await redis.kill()
  await redis.start()
  expect(await pay('second')).toBe('first')
})

// Needs Redis.
test.skipIf(missing)('a server whose snapshot has failed replays, but tells no holder of a loss: it may be deposed', async () => {
  const redis = await startRedis(['--save', '3600 1'])
  onTestFinished(() => redis.stop())
  const client = quiet(new Redis(redis.url))
  const rows = redisRows({ client })
  const next = { ...row(1), untilMs: EVER }
  await rows.swap('done', undefined, next)
  mkdirSync(`${Object.values(Object(await client.config('GET', 'dir'))).at(-1)}/dump.rdb`)
  await client.bgsave()
  await expect.poll(() => client.info()).toContain('rdb_last_bgsave_status:err')
  await client.config('SET', 'min-replicas-to-write', '1')
  expect.soft(await rows.swap('done', undefined, next)).toMatchObject({ applied: false })
  await expect.soft(rows.swap('held', 7, next)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
  await redis.kill()
})

// Needs Redis.
test.skipIf(missing).each(['+info', '-info'])(
  'O14 a list does not go on after a restart, with %s: it would skip records',
  async (info) => {
    const redis = await startRedis(`--user default on nopass ~* +@all ${info}`.split(' '))
    onTestFinished(() => redis.stop())
    const rows = redisRows({ client: quiet(new Redis(redis.url, { enableReadyCheck: false })) })
    await Promise.all(Array.from({ length: 100 }, (_, key) => rows.swap(`${key}`, undefined, { ...row(1), untilMs: EVER })))
    const pageAt = async (from?: string) => rows.list?.({ prefix: '', from, most: 10 })
    const from = (await pageAt((await pageAt())?.next))?.next
    await redis.kill()
    await redis.start()
    await expect.poll(() => rows.load('1')).toBeDefined()
    await expect(pageAt(from)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', message: expect.stringContaining('anew') })
  },
)

// Needs Redis.
test.skipIf(missing)('a user without INFO still gets a whole list', async () => {
  await admin.acl('SETUSER', 'lister', 'on', '>pw', '~*', '+@all', '-info')
  const client = quiet(new Redis(server.url.replace('//', '//lister:pw@'), { enableReadyCheck: false }))
  const rows = redisRows({ client, prefix: 'lister:' })
  await Promise.all(Array.from({ length: 50 }, (_, key) => rows.swap(`${key}`, undefined, { ...row(1), untilMs: EVER })))
  const keys = new Set<string>()
  let from: string | undefined
  do {
    const page = await rows.list?.({ prefix: '', from, most: 10 })
    for (const { key } of page?.rows ?? []) keys.add(key)
    from = page?.next
  } while (from)
  expect(keys.size).toBe(50)
})

// Needs Redis. The promotion is Sentinel's first step: it tells the other replica and the old primary only later.
test.skipIf(missing).each([
  [1, 2],
  [2, 1],
])('one of two replicas is promoted under min-replicas-to-write %i: a payment is made %i times', async (least, times) => {
  const primary = await startRedis(['--min-replicas-to-write', `${least}`, '--repl-diskless-sync-delay', '0'])
  onTestFinished(() => primary.stop())
  const follow = async () => {
    const replica = await startRedis(['--replicaof', '127.0.0.1', new URL(primary.url).port])
    onTestFinished(() => replica.stop())
    const client = quiet(new Redis(replica.url))
    await expect.poll(() => client.info('replication')).toContain('master_link_status:up')
    return client
  }
  const [promoted, old] = [await follow(), quiet(new Redis(primary.url))]
  await follow()
  await expect.poll(() => old.info('replication')).toContain('min_slaves_good_slaves:2')
  await promoted.replicaof('NO', 'ONE')
  await expect.poll(() => old.info('replication')).toContain('min_slaves_good_slaves:1')
  const charge = vi.fn()
  const pay = (client: Redis) => withIdempotency({ store: redisStore({ client }), operation: 'pay', key: 'p1' }, charge)
  await pay(old).catch((error) => expect(error.code).toBe('STORE_UNAVAILABLE'))
  await pay(promoted)
  expect(charge).toHaveBeenCalledTimes(times)
})

// Needs Redis.
test.skipIf(missing)('a user who can’t tell a replica from a primary believes no row', async () => {
  await admin.acl('SETUSER', 'blind', 'on', '>pw', '~*', '+@all', '-renamenx')
  const rows = redisRows({ client: quiet(new Redis(server.url.replace('//', '//blind:pw@'))) })
  const insert = () => rows.swap('blind', undefined, { ...row(1), untilMs: EVER })
  await insert()
  await expect(insert()).rejects.toMatchObject({ code: 'STORE_DENIED' })
})

describe.skipIf(missing).each(Object.entries(clients))('Redis through %s', (name, connect) => {
  let client: RedisOptions['client']
  let rows: Rows
  beforeAll(async () => {
    client = await connect(server.url)
    rows = redisRows({ client, prefix: `${name}:` })
  })

  test('an operation runs once', async () => {
    const store = redisStore({ client, prefix: `${name}:`, ...PATIENT })
    const charge = () => withIdempotency({ store, operation: 'charge', key: 'p1' }, async () => Math.random())
    expect(await charge()).toBe(await charge())
  })

  test('I22 shops that the client’s own keyPrefix keeps apart get their own receipts', async () => {
    for (const shop of [`${name}-a`, `${name}-b`]) {
      const client = await connect(server.url, { keyPrefix: `${shop}:` })
      expect(await withIdempotency({ store: redisStore({ client }), operation: 'charge', key: 1 }, () => shop)).toBe(shop)
      expect(await admin.keys(`${shop}:alonce:once/*`)).toHaveLength(1)
      expect((await redisRows({ client }).list?.({ prefix: 'once/', from: undefined, most: 10_000 }))?.rows).toHaveLength(1)
    }
  })

  test('I11 tries that overlap share one copy of a large row, but never get an older one', async () => {
    const large = (version: number) => ({ version, body: `${version}`.repeat(100_000), purgeAtMs: undefined })
    const own = redisRows({ client, prefix: `${name}:` })
    await rows.swap('large', undefined, { ...large(1), untilMs: EVER })
    const copies: unknown[] = []
    own.watch?.((rest) => copies.push(rest))
    const seen = await Promise.all([1, 2, 3].map(() => own.load('large')))
    expect([copies.length, ...seen.map((one) => one.row)]).toEqual([1, large(1), large(1), large(1)])

    const { promise: later, resolve } = Promise.withResolvers<{ readonly row: Row | undefined }>()
    own.watch?.(() => {
      if (copies.length > 2) return
      void rows.swap('large', 1, { ...large(2), untilMs: EVER })
      resolve(own.load('large'))
    })
    expect([(await own.load('large')).row?.version, (await later).row]).toEqual([1, large(2)])
  })

  test('rows tell the server’s time', async () => {
    const before = Date.now()
    const { now } = await rows.load('time')
    expect(now.earliest).toBeGreaterThanOrEqual(before)
    expect(now.latest).toBeLessThanOrEqual(Date.now())
  })

  test('a swap that comes too late is refused, with what is there', async () => {
    const now = Date.now()
    expect(await rows.swap('late', undefined, { ...row(now), untilMs: now - 1 })).toMatchObject({
      applied: false,
      row: undefined,
    })
    expect(await rows.swap('late', undefined, { ...row(now), untilMs: now + 60_000 })).toMatchObject({ applied: true })
    expect(await rows.swap('late', now, { ...row(now + 1), untilMs: now - 1 })).toMatchObject({ applied: false, row: row(now) })
  })

  test('Redis deletes a row in its time, and not if the last write wants it kept', async () => {
    const now = Date.now()
    await rows.swap('expires', undefined, { ...row(now, now + 60_000), untilMs: EVER })
    expect(Math.abs((await admin.pexpiretime(`${name}:expires`)) - now - 60_000)).toBeLessThanOrEqual(Date.now() - now + 1)
    await rows.swap('expires', now, { ...row(now + 1), untilMs: EVER })
    expect(await admin.pttl(`${name}:expires`)).toBe(-1)
    expect((await rows.load('expires')).row).toEqual(row(now + 1))
  })

  test.each([1, 8.64e15])('a row may be due at %i', async (purgeAtMs) => {
    expect(await rows.swap(`due-${purgeAtMs}`, undefined, { ...row(1, purgeAtMs), untilMs: EVER })).toMatchObject({
      applied: true,
    })
  })

  test.each([undefined, 8e12])('a row that an earlier version has kept as a hash still counts, due at %s', async (purgeAtMs) => {
    const [key, old] = [`hash-${purgeAtMs}`, row(7, purgeAtMs)]
    await admin.hset(`${name}:${key}`, { ...old, purgeAtMs: purgeAtMs ?? '' })
    expect((await rows.load(key)).row).toEqual(old)
    expect(await rows.swap(key, undefined, { ...row(8), untilMs: EVER })).toMatchObject({ applied: false, row: old })
    await rows.swap(key, 7, { ...row(8), untilMs: EVER })
    expect((await rows.load(key)).row).toEqual(row(8))
  })

  test.each([
    ['SET', ''],
    ['SET', '12'],
    ['RPUSH', 'x'],
    ['HSET', 'a', 'b'],
  ])('what another program has put there stays: %s %j', async (command, ...args) => {
    const key = `foreign-${command}${args}`
    await admin.call(command, `${name}:${key}`, ...args)
    const before = await admin.dump(`${name}:${key}`)
    await expect(rows.swap(key, undefined, { ...row(1), untilMs: EVER })).rejects.toMatchObject({
      code: 'STORE_SCHEMA',
      message: expect.stringContaining(key),
    })
    expect(await admin.dump(`${name}:${key}`)).toBe(before)
  })

  test('reading a row changes nothing, and counts as no error', async () => {
    const counts = async () => (await admin.info()).match(/(rdb_changes_since_last_save|total_error_replies):\d+/g)
    await rows.swap('read', undefined, { ...row(1), untilMs: EVER })
    await admin.del(`${name}:due-1`)
    const before = await counts()
    await Promise.all([rows.load('read'), rows.load('none'), rows.swap('read', undefined, { ...row(2), untilMs: EVER })])
    expect([before?.length, await counts()]).toEqual([2, before])
  })

  test('lists every row whose key begins so, and no other', async () => {
    const keys = Array.from({ length: 50 }, (_, i) => `list*/${i}`)
    await Promise.all([...keys, 'listed/not'].map((key) => rows.swap(key, undefined, { ...row(Date.now()), untilMs: EVER })))
    const found = new Set<string>()
    for (let from: string | undefined, pages = 0; pages === 0 || from !== undefined; pages++) {
      const page = await rows.list?.({ prefix: 'list*', from, most: 10 })
      for (const { key } of page?.rows ?? []) found.add(key)
      from = page?.next
    }
    expect([...found].sort()).toEqual(keys.sort())
  })

  test.each([
    ['a replica', ['REPLICAOF', '127.0.0.1', '1'], ['REPLICAOF', 'NO', 'ONE']],
    [
      'a server without its replicas',
      ['CONFIG', 'SET', 'min-replicas-to-write', '1'],
      ['CONFIG', 'SET', 'min-replicas-to-write', '0'],
    ],
  ])('%s neither writes nor tells what may be old', async (_, [begin = '', ...args], [end = '', ...ends]) => {
    await rows.swap('done', undefined, { ...row(Date.now()), untilMs: EVER })
    await admin.call(begin, ...args)
    const refused = { code: 'STORE_UNAVAILABLE', maybeApplied: false }
    await expect(rows.swap('replica', undefined, { ...row(Date.now()), untilMs: EVER })).rejects.toMatchObject(refused)
    // A primary that takes no writes still replays.
    const looked = await rows.swap('done', undefined, { ...row(Date.now()), untilMs: EVER }).catch((error) => error)
    expect.soft(looked).toMatchObject(begin === 'REPLICAOF' ? refused : { applied: false })
    // But it may have been deposed, and a holder would take its row for the end of the lease.
    const held = await rows.swap('replica', 7, { ...row(Date.now()), untilMs: EVER }).catch((error) => error)
    expect.soft(held).toMatchObject(refused)
    await expect(rows.load('replica')).rejects.toMatchObject(refused)
    await admin.call(end, ...ends)
  })

  test('a server without memory has written nothing', async () => {
    await admin.config('SET', 'maxmemory', '1')
    const refused = { code: 'STORE_UNAVAILABLE', maybeApplied: false, cause: { message: expect.stringMatching(/^OOM/) } }
    await expect(rows.swap('memory', undefined, { ...row(Date.now()), untilMs: EVER })).rejects.toMatchObject(refused)
    // As when an acquire is taken back.
    await expect(rows.swap('memory', undefined, { ...row(1), untilMs: EVER, isBegun: true })).rejects.toMatchObject(refused)
    await admin.config('SET', 'maxmemory', '0')
    expect(await rows.load('memory')).toMatchObject({ row: undefined })
  })

  test('I33 a command of the script that is not allowed is no outage', async () => {
    await admin.call('ACL', 'SETUSER', 'default', '-time')
    const loaded = rows.load('denied').finally(() => admin.call('ACL', 'SETUSER', 'default', '+time'))
    await expect(loaded).rejects.toMatchObject({ code: 'STORE_DENIED' })
  })

  test('who may not is told so at once', async () => {
    await admin.call('ACL', 'SETUSER', 'default', '-eval')
    await expect(rows.load('denied')).rejects.toMatchObject({ code: 'STORE_DENIED', message: expect.stringContaining('NOPERM') })
    await admin.call('ACL', 'SETUSER', 'default', '+eval')
  })

  test('a swap whose answer is lost may have been applied', async () => {
    await using proxy = await cutter(new URL(server.url))
    const behind = redisRows({ client: await connect(proxy.url), prefix: `${name}:` })
    await behind.load('cut')
    proxy.cutNextAnswer()
    // ioredis sends it again without a word, and Redis refuses the second.
    const answer = await behind.swap('cut', undefined, { ...row(1e13), untilMs: EVER }).catch((error: unknown) => error)
    expect(answer).toMatchObject(name === 'ioredis' ? { applied: 'unknown' } : { code: 'STORE_UNAVAILABLE', maybeApplied: true })
    expect((await rows.load('cut')).row).toEqual(row(1e13))
  })
})

describe.skipIf(missing)('a server that is killed', () => {
  test('is loading for a while, and then knows what it has acknowledged', async () => {
    // A minute of loading, which is cut short when it has been seen.
    await admin.eval("for i = 1, 200000 do redis.call('INCR', 'fill') end", 0)
    const last = row(Date.now())
    await redisRows({ client: admin }).swap('killed', undefined, { ...last, untilMs: EVER })
    await server.kill()
    await server.start()
    const client = quiet(new Redis(server.url, { enableReadyCheck: false }))
    const rows = redisRows({ client })
    await expect(rows.load('killed')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
    await client.config('SET', 'key-load-delay', '0')
    await expect.poll(async () => (await rows.load('killed')).row).toEqual(last)
  })
})

test.skipIf(missing)('a MULTI that is open on the client is a refusal that passes', async () => {
  const client = quiet(new Redis(server.url))
  await client.call('MULTI')
  await expect(redisRows({ client }).load('k')).rejects.toMatchObject({ code: 'CONFIG_INVALID', retryAfterMs: 100 })
})

test.each(["ERR unknown command 'eval'", 'MOVED 3999 127.0.0.1:6381'])('%s is no outage', async (message) => {
  const client = { sendCommand: () => Promise.reject(new Error(message)) }
  await expect(redisRows({ client }).load('k')).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
})

test.skipIf(missing)(
  'L8 a release that meets MOVED is sent again: after a failover, the next connection leads to the primary',
  async () => {
    let moves = 0
    const sendCommand = ([name = '', ...args]: readonly string[]) =>
      moves-- > 0 ? Promise.reject(new Error('MOVED 3999 127.0.0.1:6381')) : admin.call(name, ...args)
    const options = { store: redisStore({ client: { sendCommand }, ...PATIENT }), key: 'moved', onHeld: 'skip' } as const
    await withLock(options, () => {
      moves = 1
    })
    // So is the request of a new call, and a look: else one failover would end the election for all followers.
    moves = 1
    expect(await withLock(options, () => 'ran')).toBe('ran')
    moves = 1
    expect(await options.store.read(lockKey('moved'))).toMatchObject({ kind: 'lock' })
  },
)

test('a full Redis 6 has written nothing, though its refusal begins with ERR', async () => {
  const said =
    "ERR Error running script (call to f_0): @user_script:9: @user_script: 9: -OOM command not allowed when used memory > 'maxmemory'."
  const rows = redisRows({ client: { sendCommand: () => Promise.reject(new Error(said)) } })
  await expect(rows.swap('k', undefined, { ...row(1), untilMs: EVER })).rejects.toMatchObject({ maybeApplied: false })
})

test('I8 a write whose answer twemproxy has given up on may have been applied', async () => {
  const client = { sendCommand: () => Promise.reject(new Error('ERR Connection timed out')) }
  const written = redisRows({ client }).swap('k', undefined, { ...row(1), untilMs: EVER })
  await expect(written).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: true })
})

test('the arguments that Redis repeats of an unknown command are left out: they may be the password', async () => {
  const message = "ERR unknown command 'HELLO', with args beginning with: '3' 'AUTH' 'default' 'hunter2'"
  const client = { sendCommand: () => Promise.reject(new Error(message)) }
  const shown = await redisRows({ client }).load('k').catch(inspect)
  expect(shown).toContain('HELLO')
  expect(shown).not.toContain('hunter2')
})

test('a wrong option is told at construction', () => {
  const client = { sendCommand: async () => undefined }
  expect(() => redisStore({ client: {} as never })).toThrow('client')
  expect(() => redisStore({ client: undefined as never })).toThrow('client')
  // Each function has a `call`, as ioredis does.
  expect(() => redisStore({ client: (() => undefined) as never })).toThrow('client')
  expect(() => redisStore({ client: 'redis://:secret@cache' as never })).toThrow(/^Option "client"(?!.*secret)/)
  expect(() => redisStore({ client, keyPrefix: 'a' } as never)).toThrow('"keyPrefix" is not an option of redisStore')
  expect(() => redisStore({ client, prefix: 1 as never })).toThrow('prefix')
})

/** A network that can lose an answer, and the connection with it. */
async function cutter({ port }: URL) {
  let isCutting = false
  const proxy = createServer((near) => {
    const far = connectTo(Number(port), '127.0.0.1')
    for (const socket of [near, far]) socket.on('error', () => undefined)
    near.pipe(far)
    near.on('close', () => far.destroy())
    far.on('close', () => near.destroy())
    far.on('data', (data) => {
      if (isCutting) near.destroy()
      else near.write(data)
      isCutting = false
    })
  }).listen(0, '127.0.0.1')
  await once(proxy, 'listening')
  return {
    url: `redis://127.0.0.1:${(proxy.address() as AddressInfo).port}`,
    cutNextAnswer: () => {
      isCutting = true
    },
    [Symbol.asyncDispose]: async () => void proxy.close(),
  }
}

test.skipIf(missing)('a page without a record asks for no key: in a cluster, another server may have it', async () => {
  const call = (command: string, ...args: string[]) =>
    command === 'eval' ? Promise.reject(new Error('MOVED 0 elsewhere')) : admin.call(command, ...args)
  const page = await redisRows({ client: { call }, prefix: 'nothing:' }).list?.({ prefix: '', from: undefined, most: 9 })
  expect(Math.abs(Number(page?.now.latest) - Date.now())).toBeLessThan(60_000)
})

// As `redis` 4 does after a connection has broken within an answer.
test.skipIf(missing)('the answer to another request is not believed: it would be another customer’s receipt', async () => {
  const sendCommand = ([command = '', ...parts]: string[]): Promise<unknown> => admin.call(command, ...parts)
  const answers: unknown[] = []
  const shifted = async (parts: string[]): Promise<unknown> => answers[answers.push(await sendCommand(parts)) - 2] ?? answers[0]
  const rows = redisRows({ client: { sendCommand: shifted }, prefix: 'shifted:' })
  expect(await rows.swap('ann', undefined, { ...row(1), untilMs: EVER })).toMatchObject({ applied: true })
  const refused = { code: 'STORE_UNAVAILABLE', maybeApplied: true }
  await expect(rows.swap('ann', undefined, { ...row(2), untilMs: EVER })).rejects.toMatchObject(refused)
  await expect(rows.load('bob')).rejects.toMatchObject(refused)
})

test.each([
  ['WRONGPASS invalid username-password pair or user is disabled.', 'STORE_DENIED'],
  ['ERR max number of clients reached', 'STORE_UNAVAILABLE'],
])('a refused login does not show its password, which ioredis 5 puts into its error: %s', async (message, code) => {
  const refusal = Object.assign(new Error(message), {
    command: { name: 'auth', args: ['ann', 'hunter2'] },
  })
  const error = await redisRows({ client: { call: () => Promise.reject(refusal) } })
    .load('k')
    .catch((denied) => denied)
  expect(error).toMatchObject({ code, cause: { message } })
  expect(inspect(error, { depth: 9 })).not.toContain('hunter2')
})

test('I33 the clients of redis for Sentinel and for a cluster are refused: each of their requests would pass for an outage', () => {
  const nodes = [{ host: '127.0.0.1', port: 1 }]
  for (const client of [createSentinel({ name: 'main', sentinelRootNodes: nodes }), createCluster({ rootNodes: [] })])
    expect(() => redisStore({ client: client as never })).toThrow('Take ioredis')
})

test('a client that fails over between databases is refused: each of them would grant the same lock', () => {
  for (const create of [createMultiDbClient as unknown, createMultiDbClientPool as unknown] as ((
    config: object,
  ) => RedisOptions)[])
    expect(() => redisStore({ client: create({ databases: [{ options: {} }] }).client })).toThrow('between databases')
})

test('the error of a refused script does not show the record, which ioredis puts into its own', async () => {
  const refused = Object.assign(new Error('OOM command not allowed'), { command: { name: 'eval', args: ['SECRET-4242'] } })
  const client = new Redis({ lazyConnect: true })
  client.sendCommand = () => Promise.reject(refused)
  const error = await redisRows({ client })
    .load('a')
    .catch((thrown) => thrown)
  expect(error).toMatchObject({ code: 'STORE_UNAVAILABLE', cause: { message: refused.message } })
  expect(inspect(error, { depth: 9 })).not.toContain('SECRET')
})
