import { join } from 'node:path'
import { Cluster, Redis } from 'ioredis'
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { diagnose } from '../../lib/cli/rows/doctor.ts'
import { type AlonceEvent, acquireLock, tryAcquireLock, withIdempotency } from '../../lib/index.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { type Runtime, sleep } from '../../lib/runtime.ts'
import { notInstalled } from '../../lib/stores/clients/connected.ts'
import { withIoredis, withNodeRedis } from '../../lib/stores/clients/redis.ts'
import { admitMembers } from '../../lib/stores/quorum/admit.ts'
import { IDENTITY_KEY } from '../../lib/stores/quorum/identity.ts'
import { quorumStore } from '../../lib/stores/quorum/store.ts'
import { redisRows, redisStore } from '../../lib/stores/redis.ts'
import { SWAP } from '../../lib/stores/redis-scripts.ts'
import { slotOf } from '../../lib/stores/redis-slot.ts'
import { unanswered } from '../../lib/stores/rows/rows.ts'
import type { Store } from '../../lib/stores/store.ts'
import { openStore } from '../../lib/stores/url.ts'
import { freePort } from '../../scripts/dynamodb-local.ts'
import { type Server, startRedis } from '../../scripts/servers.ts'
import { alonce, newFolder } from '../server/running.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { PATIENT } from '../support/patience.ts'
import { serverMissing } from '../support/servers.ts'
import { World } from '../support/world.ts'

const missing = serverMissing('redis')
if (missing) test.skip(`Redis Cluster (${missing})`, () => undefined)

interface Primary {
  readonly server: Server
  readonly admin: Redis
  readonly id: string
  readonly port: string
  readonly busPort: string
}

let first: Primary
let second: Primary

async function startPrimary(slots: readonly [from: number, to: number]): Promise<Primary> {
  const busPort = String(await freePort())
  // A primary that is slow on a busy machine has not failed.
  const server = await startRedis(['--cluster-enabled', 'yes', '--cluster-port', busPort, '--cluster-node-timeout', '600000'])
  const admin = new Redis(server.url)
  await admin.call('CLUSTER', 'ADDSLOTSRANGE', ...slots)
  return { server, admin, id: await admin.cluster('MYID'), port: new URL(server.url).port, busPort }
}

beforeAll(async () => {
  if (missing) return
  first = await startPrimary([0, 8191])
  second = await startPrimary([8192, 16_383])
  await first.admin.call('CLUSTER', 'MEET', '127.0.0.1', second.port, second.busPort)
})
afterAll(async () => {
  for (const primary of [first, second]) {
    primary?.admin.disconnect()
    await primary?.server.stop()
  }
})

async function clusterStore(prefix: string): Promise<Store> {
  for (const { admin } of [first, second]) await expect.poll(() => admin.cluster('INFO')).toContain('cluster_state:ok')
  const client = new Cluster([first.server.url], { slotsRefreshTimeout: PATIENT.requestTimeoutMs })
  onTestFinished(() => client.disconnect())
  return redisStore({ client, prefix, ...PATIENT })
}

const ORDERS = Array.from({ length: 20 }, (_, index) => `order-${index}`)

const pay = (store: Store, key: string, charged: string[]): Promise<string> =>
  withIdempotency(
    { store, operation: 'charge', key, waitMs: PATIENT.totalTimeoutMs },
    () => `${key}: charge ${charged.push(key)}`,
  )

test.skipIf(missing)('the Cluster of ioredis spreads records over its primaries, and duplicates run once', async () => {
  const stores = [await clusterStore('spread:'), await clusterStore('spread:')]
  const charged: string[] = []
  const [one, other] = await Promise.all(stores.map((store) => Promise.all(ORDERS.map((key) => pay(store, key, charged)))))
  expect(charged.toSorted()).toEqual(ORDERS.toSorted())
  expect(one).toEqual(other)
  for (const { admin } of [first, second]) expect(await admin.keys('spread:*')).not.toEqual([])
})

/** The primaries tell the world's time, but that of the keys with `fast` is a second ahead. That one does not answer while `isCut`. */
function skewed<C extends Cluster | Redis>(client: C, world: World, isCut: () => boolean = () => false): C {
  onTestFinished(() => client.disconnect())
  const call = client.call.bind(client) as (...args: string[]) => Promise<unknown[]>
  const told = async (...args: string[]) => {
    const isFast = args[3]?.includes('fast')
    if (isCut() && isFast) throw new Error('CLUSTERDOWN')
    // The script tells the time in its answer's second place.
    return (await world.track(call(...args))).with(1, world.now + (isFast ? 1000 : 0))
  }
  return Object.assign(client, { call: told })
}

const newCluster = (): Cluster => new Cluster([first.server.url], { slotsRefreshTimeout: PATIENT.requestTimeoutMs })

async function skewedWorld(): Promise<World> {
  await clusterStore('clocks:')
  // The servers refuse a write that is late by their real clocks.
  return Object.assign(new World(), { now: Date.now() + 3_600_000 })
}

/** The tag puts all keys on the first primary. */
const alone = (client: Cluster | Redis, runtime: Runtime): Store => redisStore({ client, runtime, prefix: '{b}clocks:' })
const inQuorum = (client: Cluster | Redis, runtime: Runtime): Store =>
  quorumStore(
    ['a:', 'b:', 'c:'].map((prefix) => redisRows({ client, prefix })),
    { runtime },
  )

test.skipIf(missing).each([
  ['a client of the cluster', alone, newCluster],
  ['a quorum', inQuorum, newCluster],
  ['a client of one primary, as alonce run', alone, () => new Redis(first.server.url)],
])(
  'V5 a lease of 3 seconds, counted by a primary that is a second behind, is not taken early by %s',
  async (who, storeOn, newClient) => {
    const world = await skewedWorld()
    let isCut = false
    const options = { key: `fast ${who}`, leaseMs: 3000, onEvent: () => undefined }
    const holder = storeOn(
      skewed(newCluster(), world, () => isCut),
      world.client(),
    )
    const contender = storeOn(skewed(newClient(), world), world.client())
    const lock = await world.run(acquireLock({ ...options, store: holder }))
    const askSlow = () => world.run(holder.read('slow' as RecordKey))
    await askSlow()
    await world.advance(10_000)
    expect(lock.remainingMs()).toBeGreaterThan(0)
    isCut = true
    while (!(await world.run(tryAcquireLock({ ...options, store: contender })))) {
      await askSlow()
      await world.advance(100)
    }
    expect(lock.remainingMs()).toBe(0)
  },
)

test.skipIf(missing)(
  'a result is not late for a fast primary, though the answers of a slow one overtake all of its own',
  async () => {
    const world = await skewedWorld()
    const [client, runtime] = [skewed(newCluster(), world), world.client()]
    const call = client.call as (...args: string[]) => Promise<unknown>
    const store = alone(client, runtime)
    const onItsWay = async (...args: string[]) => {
      if (!args[3]?.includes('fast')) return call(...args)
      await sleep(runtime.timer, 400)
      await store.read('slow' as RecordKey)
      // The script of a write compares its fourth argument with the server's real clock: it gets the verdict of the world's.
      const isLate = args[1] === SWAP && Number(args[7]) < world.now + 1000
      return call(...(isLate ? args.with(7, '0') : args))
    }
    const events: string[] = []
    const options = { store, operation: 'fast', key: 'p1', onEvent: ({ event }: AlonceEvent) => events.push(event) }
    await world.run(withIdempotency(options, () => Object.assign(client, { call: onItsWay }) && store.read('slow' as RecordKey)))
    expect(events).toEqual(['started', 'completed'])
  },
)

test.skipIf(missing).each([
  [{}, 'sent again'],
  [{ retryDelayOnFailover: 0 }, 'Connection is closed.'],
])('docs/guides/redis.md: with %j, a command of a Cluster whose connection ends is: %s', async (options, expected) => {
  await clusterStore('resent:')
  const redisOptions = { autoResendUnfulfilledCommands: false }
  const client = new Cluster([first.server.url], { ...options, redisOptions, slotsRefreshTimeout: PATIENT.requestTimeoutMs })
  onTestFinished(() => client.disconnect())
  const list = `{b}${expected}`
  const answer = client.blpop(list, 0).then(
    (popped) => popped?.[1],
    ({ message }) => message,
  )
  const blocked = async () => /id=(\d+) .*flags=b .*cmd=blpop/.exec(String(await first.admin.client('LIST')))?.[1]
  await expect.poll(blocked).toBeDefined()
  await first.admin.call('CLIENT', 'KILL', 'ID', String(await blocked()))
  await first.admin.lpush(list, 'sent again')
  expect(await answer).toBe(expected)
})

test.skipIf(missing)(
  'in a quorum, a cluster raises the latest time by no more than its clock is ahead, and shortens no earlier lease',
  async () => {
    const world = await skewedWorld()
    let isCut = false
    const cluster = redisRows({ client: skewed(newCluster(), world, () => isCut), prefix: 'mixed:' })
    const [one, other] = [new MemoryRows(() => world.now), new MemoryRows(() => world.now)]
    const store = quorumStore([cluster, one, other], { runtime: world.client() })
    await world.run(acquireLock({ store, key: 'founding' }))
    isCut = true
    const lock = await world.run(acquireLock({ store, key: 'fast', leaseMs: 3000, onEvent: () => undefined }))
    const [leftMs, { latest }] = [lock.remainingMs(), store.now()]
    isCut = false
    using _ = vi.spyOn(other, 'load').mockRejectedValue(unanswered('rows', undefined, false))
    await world.run(store.read('fast too' as RecordKey))
    expect(store.now().latest - latest).toBeCloseTo(1000, -2)
    expect(lock.remainingMs()).toBeCloseTo(leftMs, -2)
  },
)

/** The second member has missed the payments, and the third has lost them. A plain client reaches the primary with the identity. */
async function quorumAfterLoss(prefix: string) {
  await clusterStore(prefix)
  const [kept, emptied] = [new MemoryRows(Date.now), new MemoryRows(Date.now)]
  const store = quorumStore([redisRows({ client: newCluster(), prefix }), kept, emptied], PATIENT)
  await pay(store, 'founding', [])
  vi.spyOn(kept, 'swap').mockRejectedValue(unanswered('rows', undefined, false))
  for (const key of ORDERS) await pay(store, key, [])
  vi.mocked(kept.swap).mockRestore()
  emptied.lose()
  const { admin } = slotOf(prefix + IDENTITY_KEY) < 8192 ? first : second
  return [redisRows({ client: admin, prefix }), kept, emptied]
}

test.skipIf(missing)('admitMembers refuses to copy one shard of a member for all of it', async () => {
  const members = await quorumAfterLoss('admit:')
  await expect(admitMembers(members, { requestTimeoutMs: PATIENT.requestTimeoutMs })).rejects.toMatchObject({
    code: 'CONFIG_INVALID',
    message: expect.stringContaining('Member 1 may be one of several primaries'),
  })
})

test.skipIf(missing)('alonce admit refuses a shard too, with status 2', async () => {
  await clusterStore('command:')
  const files = [1, 2].map(() => `sqlite:${join(newFolder(), 'member.db')}`)
  const { status, err } = await alonce(['admit', '--yes', '--store', `quorum: ${first.server.url} ${files.join(' ')}`])
  expect([status, err]).toEqual([2, expect.stringContaining('Member 1 may be one of several primaries')])
})

test.skipIf(missing)('admitMembers gives no vote to one shard either: the others may have records', async () => {
  await clusterStore('emptied:')
  const others = [new MemoryRows(Date.now), new MemoryRows(Date.now)]
  await pay(quorumStore([redisRows({ client: newCluster(), prefix: 'emptied:' }), ...others], PATIENT), 'founding', [])
  const { admin } = slotOf(`emptied:${IDENTITY_KEY}`) < 8192 ? first : second
  for (const key of await admin.keys('emptied:*')) await admin.del(key)
  await expect(
    admitMembers([redisRows({ client: admin, prefix: 'emptied:' }), ...others], { requestTimeoutMs: PATIENT.requestTimeoutMs }),
  ).rejects.toThrow('Member 1 may be one of several primaries')
})

test.skipIf(missing)(
  'the list of a cluster’s only primary is whole, if it has all slots and may say that it is the only one',
  async () => {
    const { server, admin } = await startPrimary([0, 16_383])
    onTestFinished(() => server.stop())
    onTestFinished(() => admin.disconnect())
    await expect.poll(() => admin.cluster('INFO')).toContain('cluster_state:ok')
    const isPartial = async () => (await redisRows({ client: admin }).list?.({ prefix: '', from: undefined, most: 1 }))?.isPartial
    expect(await isPartial()).toBe(false)
    await admin.call('CLUSTER', 'DELSLOTS', slotOf('alonce:a'))
    expect(await isPartial()).toBe(true)
    await admin.call('CLUSTER', 'ADDSLOTS', slotOf('alonce:a'))
    await expect.poll(isPartial).toBe(false)
    await admin.acl('SETUSER', 'default', '-cluster')
    expect(await isPartial()).toBe(true)
  },
)

test.skipIf(missing)('admitMembers copies a shard that has all keys, by the hash tag in their prefix', async () => {
  const members = await quorumAfterLoss('{admit}:')
  expect(await admitMembers(members, { requestTimeoutMs: PATIENT.requestTimeoutMs })).toMatchObject({ members: [3] })
})

test.skipIf(missing).each([false, true])(
  'V1 a cluster votes in a quorum without guards; pipelining: %s',
  async (enableAutoPipelining) => {
    await clusterStore('member:')
    const client = new Cluster([first.server.url], { enableAutoPipelining, slotsRefreshTimeout: PATIENT.requestTimeoutMs })
    onTestFinished(() => client.disconnect())
    const [kept, emptied] = [new MemoryRows(Date.now), new MemoryRows(Date.now)]
    const store = quorumStore([redisRows({ client, prefix: `member:${enableAutoPipelining}:` }), kept, emptied], PATIENT)
    const charged: string[] = []
    await pay(store, 'earlier', [])
    emptied.lose()
    for (const key of [...ORDERS, ...ORDERS]) await pay(store, key, charged)
    expect(charged).toEqual(ORDERS)
  },
)

test.skipIf(missing)('a plain client leaves the guard out once the server has said CROSSSLOT', async () => {
  await clusterStore('plain:')
  const rows = redisRows({ client: first.admin, prefix: 'plain:' })
  expect(await rows.load('{b}', { key: '{c}' })).toEqual({ row: undefined, now: expect.anything(), applied: false })
})

test.skipIf(missing)('doctor finds no error on either primary, and says which client a cluster needs', async () => {
  await clusterStore('doctor:')
  const told: string[] = []
  for (const { server } of [first, second]) {
    const { client, close } = (await withIoredis(server.url, PATIENT.requestTimeoutMs)) ?? expect.unreachable()
    onTestFinished(close)
    const findings = await diagnose({ kind: 'redis', name: server.url, client, rows: redisRows({ client }), close } as never)
    told.push(findings.flatMap(({ check, severity }) => (severity === 'ok' ? [] : `${severity} ${check}`)).join())
  }
  expect(told).toEqual(['warning redis.cluster', 'warning redis.cluster'])
})

test.skipIf(missing).each(['', 'é:', '{shop}:', '{}{a}', '}{', '{{a}}', '{a\nb}'])(
  'each key stands in the line of the primary that has it, behind the keyPrefix %j',
  async (keyPrefix) => {
    await clusterStore('lines:')
    const client = new Cluster([first.server.url], { keyPrefix, slotsRefreshTimeout: PATIENT.requestTimeoutMs })
    onTestFinished(() => client.disconnect())
    const rows = redisRows({ client, prefix: 'lines:' })
    await rows.load('first')
    for (const key of ORDERS) {
      const { port } = (await first.admin.cluster('KEYSLOT', `${keyPrefix}lines:${key}`)) < 8192 ? first : second
      expect(rows.shardOf?.(key)).toBe(`127.0.0.1:${port}`)
    }
  },
)

test.skipIf(missing)('a record counts while its slot moves to another primary, and afterwards', async () => {
  const store = await clusterStore('moving:')
  const charged: string[] = []
  const payAll = (): Promise<string[]> => Promise.all(ORDERS.map((key) => pay(store, key, charged)))
  const receipts = await payAll()
  const [key = ''] = await first.admin.keys('moving:*')
  const slot = await first.admin.cluster('KEYSLOT', key)
  await second.admin.cluster('SETSLOT', slot, 'IMPORTING', first.id)
  await first.admin.cluster('SETSLOT', slot, 'MIGRATING', second.id)
  const keys = await first.admin.cluster('GETKEYSINSLOT', slot, 100)
  await first.admin.call('MIGRATE', '127.0.0.1', second.port, '', 0, PATIENT.requestTimeoutMs, 'KEYS', ...keys)
  expect(await payAll()).toEqual(receipts)
  for (const { admin } of [second, first]) await admin.cluster('SETSLOT', slot, 'NODE', second.id)
  expect(await payAll()).toEqual(receipts)
  expect(charged).toHaveLength(ORDERS.length)
  expect(await second.admin.keys('moving:*')).toContain(key)
})

test.skipIf(missing)('openStore knows one server: what belongs to another primary is refused, and does not run', async () => {
  const charged: string[] = []
  const cluster = await clusterStore('alone:')
  for (const key of ORDERS) await pay(cluster, key, charged)
  await using store = await openStore(`${first.server.url}?prefix=alone:`, PATIENT)
  const refusals: unknown[] = []
  // It leaves the server each time, and a write that this cuts off is in doubt.
  for (const key of ORDERS)
    await pay(store, key, charged).catch((error) => refusals.push((error.maybeApplied ? error.cause : error).code))
  expect(refusals).toEqual((await second.admin.keys('alone:*')).map(() => 'STORE_NOT_FOUND'))
  expect(charged).toEqual(ORDERS)
})

// Behind one name, as of a hosted cluster with one shard, only a new connection leads to the successor of a primary.
test.skipIf(missing).each([
  ['ioredis', withIoredis],
  ['redis', withNodeRedis],
])('the %s of openStore leaves a server that says MOVED', async (name, connected) => {
  await clusterStore('moved:')
  const { client, close } = (await connected(first.server.url, PATIENT.requestTimeoutMs)) ?? notInstalled(name, name)
  onTestFinished(close)
  const connection = (): Promise<unknown> => client.sendCommand(['CLIENT', 'ID']).catch(() => undefined)
  const before = await connection()
  expect(await connection()).toBe(before)
  await expect(client.sendCommand(['GET', 'foo'])).rejects.toThrow(`MOVED 12182 127.0.0.1:${second.port}`)
  await expect.poll(connection).toBeGreaterThan(Number(before))
})

test.skipIf(missing)(
  'the last page of a shard’s list says that it is partial: the cluster may have grown meanwhile',
  async () => {
    const store = await clusterStore('paged:')
    for (const key of ORDERS) await pay(store, key, [])
    const rows = redisRows({ client: first.admin, prefix: 'paged:' })
    const pageFrom = async (from?: string) => (await rows.list?.({ prefix: '', from, most: 1 })) ?? expect.unreachable()
    let page = await pageFrom((await pageFrom()).next ?? expect.unreachable())
    while (page.next !== undefined) page = await pageFrom(page.next)
    expect(page.isPartial).toBe(true)
  },
)
