import { randomBytes } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { Redis } from 'ioredis'
import pg from 'pg'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { AlonceError, acquireLock, makeIdempotent, releaseAll, withIdempotency, withLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import { type Runtime, sleep } from '../../lib/runtime.ts'
import { postgresRows, postgresTable } from '../../lib/stores/postgres/store.ts'
import { quorumRows, quorumStore } from '../../lib/stores/quorum/store.ts'
import { redisRows } from '../../lib/stores/redis.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { MAX_LATE_MS, type Row, type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { sqliteRows } from '../../lib/stores/sqlite.ts'
import { type Server, startPostgres, startRedis } from '../../scripts/servers.ts'
import { founded } from '../support/founded.ts'
import { problems, Recorder } from '../support/history.ts'
import { EVER, MemoryRows } from '../support/memory-rows.ts'
import { PATIENCE_MS } from '../support/patience.ts'
import { serverMissing } from '../support/servers.ts'
import { World } from '../support/world.ts'

const DAY_MS = 86_400_000
const three = (now = Date.now) => founded([new MemoryRows(now, 'a'), new MemoryRows(now, 'b'), new MemoryRows(now, 'c')])
const row = (version: number, more: Partial<Row> = {}): Row => ({ version, body: `of ${version}`, purgeAtMs: undefined, ...more })

/** Whatever it is asked, it fails like this. */
function failing(name: string, error: unknown): Rows {
  const fail = () => Promise.reject(error)
  return { name, load: fail, swap: fail }
}
const down = (name: string): Rows => failing(name, unanswered(name, new Error('connect ECONNREFUSED'), false))
const unlisted = (rows: Rows): Rows => ({
  name: rows.name,
  load: (key) => rows.load(key),
  swap: (...swap) => rows.swap(...swap),
  list: () => Promise.reject(unanswered(rows.name, new Error('timeout'), false)),
})

/** With a round trip of 150 ms. */
function far(rows: Rows, { timer }: Runtime, oneWayMs = 75): Rows {
  const later = <T>(work: () => Promise<T>): Promise<T> => sleep(timer, oneWayMs).then(work)
  return {
    name: rows.name,
    load: (...load) => later(() => rows.load(...load)).then((seen) => later(async () => seen)),
    swap: (...swap) => later(() => rows.swap(...swap)).then((swapped) => later(async () => swapped)),
  }
}

async function keysOf(rows: Rows, from?: string): Promise<string[]> {
  const page = await rows.list?.({ prefix: 'lock/', from, most: 1 })
  return [...(page?.rows ?? []).map(({ key }) => key), ...(page?.next ? await keysOf(rows, page.next) : [])]
}

afterEach(() => vi.restoreAllMocks())

describe('requests to the databases', () => {
  let requests = 0
  const counted = (rows: Rows): Rows => ({
    name: rows.name,
    load: (...load) => {
      requests++
      return rows.load(...load)
    },
    swap: (...swap) => {
      requests++
      return rows.swap(...swap)
    },
  })
  const costOf = async (work: () => Promise<unknown>): Promise<number> => {
    requests = 0
    await work()
    return requests
  }

  test('a reader that meets a change half way writes nothing: with one member lost, each promise would void the owner’s round', async () => {
    const world = new World()
    const runtime = world.client()
    const [a, b] = await three(() => world.now)
    const owner = quorumRows([a, far(b, runtime), down('c')], { runtime })
    const reader = quorumRows([far(a, runtime), b, down('c')], { runtime })
    const first = row(world.now)
    await world.run(owner.swap('k', undefined, { ...first, untilMs: EVER }))
    const writes = [vi.spyOn(a, 'swap'), vi.spyOn(b, 'swap')]
    const renewed = owner.swap('k', first.version, { ...row(first.version + 1), untilMs: EVER })
    const seen = await world.run(sleep(runtime.timer, 10).then(() => reader.load('k')))
    expect([seen.row?.version, (await world.run(renewed)).applied]).toEqual([first.version + 1, true])
    expect(writes.map(({ mock }) => mock.calls.length)).toEqual([1, 1])
  })

  test('nor does one whose near members disagree for good, as when one is full: it waits for the far one', async () => {
    const world = new World()
    const runtime = world.client()
    const [a, b, c] = await three(() => world.now)
    const members = [a, { ...down('b'), load: (key: string) => b.load(key) }, far(c, runtime)]
    const first = row(world.now)
    await world.run(quorumRows(members, { runtime }).swap('k', undefined, { ...first, untilMs: EVER }))
    const writes = vi.spyOn(a, 'swap')
    expect((await world.run(quorumRows(members, { runtime }).load('k'))).row?.version).toBe(first.version)
    expect(writes).not.toHaveBeenCalled()
  })

  test.each([
    [170, 'at once'],
    [400, 'once it has heard from it'],
  ])('and for one that is %i ms away, %s', async (oneWayMs, when) => {
    const world = new World()
    const runtime = world.client()
    const [a, b, c] = await three(() => world.now)
    await world.run(quorumRows([a, down('b'), c], { runtime }).swap('k', undefined, { ...row(world.now), untilMs: EVER }))
    const rows = quorumRows([a, { ...down('b'), load: (key) => b.load(key) }, far(c, runtime, oneWayMs)], { runtime })
    if (when !== 'at once') await world.run(rows.load('another'))
    await world.advance(1000)
    const writes = vi.spyOn(a, 'swap')
    expect((await world.run(rows.load('k'))).row).toBeDefined()
    expect(writes).not.toHaveBeenCalled()
  })

  test('beside a full member, the look after a pause waits for the far one: no round is sent that it must refuse', async () => {
    const world = new World()
    const runtime = world.client()
    const [a, b, c] = await three(() => world.now)
    const full = { ...down('b'), load: (key: string) => b.load(key) }
    const first = row(world.now)
    await world.run(quorumRows([a, full, c], { runtime }).swap('k', undefined, { ...first, untilMs: EVER }))
    const promiseToRival = (now = c.peek('k') as Row) =>
      c.swap('k', now.version, { ...now, version: now.version + 1, untilMs: EVER })
    const applied: unknown[] = []
    const contested: Rows = {
      name: 'c',
      load: (key) => c.load(key),
      swap: async (...swap) => {
        if (applied.length === 0) await promiseToRival()
        const answer = await c.swap(...swap)
        if (applied.push(answer.applied) <= 2) await promiseToRival()
        return answer
      },
    }
    const rows = quorumRows([a, full, far(contested, runtime)], { runtime })
    await world.run(rows.swap('k', first.version, { ...row(first.version + 1), untilMs: EVER }))
    expect(applied).toEqual([false, false, true, true])
  })

  test('for one that hangs it waits half a second, however long a request may take, and a list not at all', async () => {
    const world = new World()
    const runtime = world.client()
    const [a, b, c] = await three(() => world.now)
    const before = quorumRows([a, down('b'), c], { runtime })
    for (const key of ['read', 'lock/listed']) await world.run(before.swap(key, undefined, { ...row(world.now), untilMs: EVER }))
    const hang = () => new Promise<never>(() => undefined)
    const rows = quorumRows([a, b, { name: 'c', load: hang, swap: hang }], { runtime, requestTimeoutMs: 5000 })
    const tookMs = async (work: Promise<unknown> | undefined, sinceMs = world.now) => {
      await world.run(Promise.resolve(work))
      return world.now - sinceMs
    }
    expect(await tookMs(rows.load('read'))).toBeLessThan(600)
    expect(await tookMs(rows.list?.({ prefix: 'lock/listed', from: undefined, most: 10 }))).toBeLessThan(100)
  })

  test('six to acquire a new lock, three to renew, to release and to replay, nine for a first guarded call', async () => {
    // In virtual time: a renewal in the millisecond of its grant may have nothing to write, and reads first.
    const world = new World()
    const members = ['a', 'b', 'c'].map((name) => counted(new MemoryRows(() => world.now, name)))
    const [store, another] = [
      quorumStore(members, { runtime: world.client() }),
      quorumStore(members, { runtime: world.client() }),
    ]
    // Each learns the time.
    for (const one of [store, another]) await withLock({ store: one, key: 'warm' }, () => undefined)

    const lock = await acquireLock({ store, key: 'a', leaseMs: 60_000 })
    const acquired = requests
    expect(acquired).toBeGreaterThan(0)
    await world.advance(1000)
    expect(await costOf(() => lock.renew())).toBe(3)
    expect(await costOf(() => lock.release())).toBe(3)
    expect(await costOf(() => acquireLock({ store, key: 'b' }))).toBe(6)
    const charge = (from: typeof store) => () => withIdempotency({ store: from, operation: 'charge', key: 'p1' }, () => 'charged')
    expect(await costOf(charge(store))).toBe(9)
    expect(await costOf(charge(another))).toBe(3)
  })
})

describe('members that fail', () => {
  test('one of three may be down; with two down nothing is promised', async () => {
    const [a, b] = await three()
    const store = quorumStore([a, down('b'), b])
    expect(await withLock({ store, key: 'k' }, () => 'done')).toBe('done')
    const alone = quorumStore([a, down('b'), down('c')], { totalTimeoutMs: 100, requestTimeoutMs: 50 })
    const refused = withLock({ store: alone, key: 'other' }, () => 'done')
    await expect(refused).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false })
  })

  /** Three members in virtual time, as one site sees them. `lagMs`: how long a member takes for a body of that length. */
  async function site(lagMs: (member: number, chars: number) => number, change = (rows: Rows, _member: number) => rows) {
    const world = new World()
    const runtime = world.client()
    const members = (await three(() => world.now)).map((database, index): Rows => {
      const { name } = database
      const rows = change(database, index)
      return {
        name,
        load: (key) => sleep(runtime.timer, lagMs(index, 0)).then(() => rows.load(key)),
        swap: async (key, version, next) => {
          const ms = lagMs(index, next.body.length)
          await sleep(runtime.timer, Math.min(ms, 1000))
          // As the clients of `openStore` do.
          if (ms > 1000) throw unanswered(name, new Error('timeout'), true)
          return rows.swap(key, version, next)
        },
      }
    })
    return { world, store: quorumStore(members, { runtime }) }
  }

  test('I40 a member whose row stays locked says no at once: the one that is far away is heard all the same', async () => {
    const locked = (rows: Rows): Rows => ({
      name: rows.name,
      load: (key) => rows.load(key),
      swap: async (key) => ({ ...(await rows.load(key)), applied: false }),
    })
    const { world, store } = await site(
      (member) => (member === 2 ? 150 : 1),
      (rows, member) => (member === 0 ? locked(rows) : rows),
    )
    const charge = vi.fn(() => 'receipt')
    const pay = () => world.run(withIdempotency({ store, operation: 'charge', key: 'p1' }, charge))
    expect(await pay()).toBe('receipt')
    await world.advance(120_000)
    expect(await pay()).toBe('receipt')
    expect(charge).toHaveBeenCalledOnce()
  })

  test.each([
    [350_000, 'replayed'],
    [2_000_000, 'RESULT_TOO_LARGE'],
  ])(
    'I40 with two members behind a line of 8 Mbit/s, a result of %i bytes is %s, and nothing runs again',
    async (bytes, told) => {
      const sending = new EventEmitter()
      const { world, store } = await site((member, chars) => {
        sending.emit('request')
        return member === 0 ? 1 : 80 + chars / 1000
      })
      const charge = vi.fn(() => {
        // The result is compressed in real time: virtual time waits for the next request.
        void world.track(once(sending, 'request'))
        return randomBytes(bytes).toString('base64')
      })
      const pay = () => world.run(withIdempotency({ store, operation: 'charge', key: 'p1' }, charge))
      const first = await pay()
      await world.advance(120_000)
      expect(
        await pay().then(
          (again) => again === first && 'replayed',
          (error) => error.code,
        ),
      ).toBe(told)
      expect(charge).toHaveBeenCalledOnce()
    },
  )

  test('a member that hangs costs no time-out', async () => {
    const [a, b] = await three()
    const never = () => new Promise<never>(() => undefined)
    const store = quorumStore([a, { name: 'hanging', load: never, swap: never }, b], { requestTimeoutMs: 60_000 })
    const since = performance.now()
    await withLock({ store, key: 'k' }, () => undefined)
    expect(performance.now() - since).toBeLessThan(30_000)
  })

  test('a member that was closed is told of', async () => {
    const warning = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const [a, b] = await three()
    const closed = sqliteRows({ path: ':memory:' })
    await closed.load('k')
    closed.close()
    warning.mockClear()
    await withLock({ store: quorumStore([a, closed, b]), key: 'k' }, () => undefined)
    expect(warning.mock.calls).toEqual([['alonce: the quorum has to do without sqlite: SQLite: database is not open.']])
  })

  test('what somebody has to mend is told: once by a warning, and by the error where a majority has it', async () => {
    const warning = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const [a, b] = await three()
    const missing = failing('postgres', new AlonceError('STORE_NOT_FOUND', 'There is no table "alonce".'))
    const store = quorumStore([a, missing, b])
    for (const key of ['k', 'l']) await withLock({ store, key }, () => undefined)
    const told = expect.stringMatching(/^alonce: the quorum has to do without postgres: There is no table "alonce".$/)
    expect(warning.mock.calls).toEqual([[told]])
    const denied = failing('redis', new AlonceError('STORE_DENIED', 'NOAUTH'))
    await expect(quorumRows([a, missing, denied]).load('k')).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
  })

  test.each(['STORE_UNAVAILABLE', 'STORE_DENIED'] as const)(
    'I11 a result is sent again while one member is damaged, and another says %s',
    async (code) => {
      vi.spyOn(process, 'emitWarning').mockReturnValue()
      const damaged = failing('sqlite', new AlonceError('STORE_SCHEMA', 'The file is not a database.'))
      const [a, b] = await three()
      const away = failing('redis', new AlonceError(code, 'Not now.'))
      let refusals = 0
      const now = (): Rows => (refusals-- > 0 ? away : b)
      const flaky: Rows = { name: 'redis', load: (key) => now().load(key), swap: (...swap) => now().swap(...swap) }
      const options = { store: quorumStore([a, damaged, flaky]), operation: 'pay', key: 'p1', onEvent: () => undefined }
      await withIdempotency(options, async ({ extend }) => {
        // After a failed write the next begins with a prepare, whose failure leaves nothing in doubt.
        refusals = Number.POSITIVE_INFINITY
        await expect(extend(120_000)).rejects.toThrow()
        refusals = 1
        return 'first'
      })
      await releaseAll(options.store)
      expect(await withIdempotency(options, () => 'second')).toBe('first')
    },
  )

  test.each([
    [2500, 'ran'],
    [60_000, { code: 'STORE_UNAVAILABLE', maybeApplied: true }],
  ])(
    'I8 beside a member that is denied, another stands still for %i ms: the begin is not said to be refused',
    async (ms, end) => {
      vi.spyOn(process, 'emitWarning').mockReturnValue()
      const world = new World()
      const runtime = world.client()
      const [a, b] = await three(() => world.now)
      let stall: Promise<void> | undefined
      const stalling: Rows = {
        name: 'b',
        load: (key) => Promise.resolve(stall).then(() => b.load(key)),
        swap(key, version, next) {
          if (next.body.includes('owner')) stall ??= sleep(runtime.timer, ms)
          return Promise.resolve(stall).then(() => b.swap(key, version, next))
        },
      }
      const store = quorumStore([a, stalling, failing('c', new AlonceError('STORE_DENIED', 'NOAUTH'))], { runtime })
      const options = {
        store,
        operation: 'pay',
        key: 1,
        onStoreUnavailable: 'run-unprotected',
        onEvent: () => undefined,
      } as const
      const paid = withIdempotency(options, () => 'ran')
      expect(await world.run(paid.catch(({ code, maybeApplied }) => ({ code, maybeApplied })))).toEqual(end)
    },
  )

  test('L8 beside a member that is denied, another restarts: a release is sent again', async () => {
    vi.spyOn(process, 'emitWarning').mockReturnValue()
    const world = new World()
    const [a, b] = await three(() => world.now)
    let backAtMs = 0
    const now = (): Rows => (world.now < backAtMs ? down('b') : b)
    const restarting: Rows = { name: 'b', load: (key) => now().load(key), swap: (...swap) => now().swap(...swap) }
    const members = [a, restarting, failing('c', new AlonceError('STORE_DENIED', 'NOAUTH'))]
    const store = () => quorumStore(members, { runtime: world.client() })
    const lock = { key: lockKey('job'), owner: 'A' }
    await world.run(store().execute({ ...lock, type: 'lock.acquire', leaseMs: 60_000 }))
    backAtMs = world.now + 300
    // Another store begins with a read, whose failure leaves nothing in doubt.
    expect(await world.run(store().execute({ ...lock, type: 'lock.release' }))).toMatchObject({ outcome: 'released' })
  })

  test('a member that is used as a store by itself says that it may be one, and not that Alonce is too old', async () => {
    const members = await three()
    await withLock({ store: quorumStore(members), key: 'k' }, () => undefined)
    await expect(rowStore(members[0] as Rows).read(lockKey('k'))).rejects.toThrow('a member of a quorum')
  })

  test('a table that another store writes to is refused, not misread', async () => {
    vi.spyOn(process, 'emitWarning').mockReturnValue()
    const members = await three()
    for (const member of members)
      await member.swap('k', undefined, { ...row(Date.now(), { body: '{"schema":1}' }), untilMs: EVER })
    await expect(quorumRows(members).load('k')).rejects.toMatchObject({ code: 'STORE_SCHEMA' })
  })
})

describe('the port', () => {
  test('an insert that was on its way for an hour is refused', async () => {
    const rows = quorumRows(await three())
    expect(await rows.swap('k', undefined, { ...row(Date.now() - MAX_LATE_MS - 1000), untilMs: EVER })).toMatchObject({
      applied: false,
      row: undefined,
    })
    expect(await rows.swap('k', undefined, { ...row(Date.now()), untilMs: EVER })).toMatchObject({ applied: true })
  })

  test('so is a member’s request that was: the row that it would have met may be deleted', async () => {
    const members = await three()
    const swap = vi.spyOn(members[0], 'swap')
    await quorumRows(members).swap('k', undefined, { ...row(Date.now()), untilMs: EVER })
    const [key, version, next] = swap.mock.calls[0] ?? expect.unreachable()
    const arriving = (lateMs: number) =>
      new MemoryRows(() => Date.now() + lateMs).swap(key, version, { ...next, guard: undefined })
    expect([(await arriving(0)).applied, (await arriving(2 * MAX_LATE_MS)).applied]).toEqual([true, false])
  })

  test('a ballot is at least the time: what a deleted row had promised is older', async () => {
    const members = [new MemoryRows(Date.now), new MemoryRows(Date.now), new MemoryRows(Date.now)] as const
    const sinceMs = Date.now()
    await quorumRows(members, { keepMs: 2 * DAY_MS }).swap('k', undefined, {
      ...row(sinceMs, { purgeAtMs: sinceMs }),
      untilMs: EVER,
    })
    expect(members[0].peek('k')?.version).toBeGreaterThanOrEqual(sinceMs)
  })

  test('a result may be as large as a majority can hold', () => {
    const sized = (name: string, maxBodyBytes?: number): Rows => ({ ...down(name), maxBodyBytes })
    const members = [sized('dynamodb', 400_000), sized('postgres'), sized('redis', 5_000_000)]
    const rows = quorumRows(members, { requestTimeoutMs: 20_000 })
    expect(rows.maxBodyBytes).toBeGreaterThan(4_900_000)
    expect(rows.maxBodyBytes).toBeLessThan(5_000_000)
    const slow = members.map((member, at) => ({ ...member, maxResultBytes: 1000 * (at + 1) }))
    expect(quorumStore(slow).capabilities.maxResultBytes).toBe(2000)
  })

  test('keepMs: what is forgotten is deleted a day later, and what is to be kept longer is refused', async () => {
    let nowMs = Date.now()
    const clock = { wall: () => nowMs, monotonic: () => nowMs }
    const members = ['a', 'b', 'c'].map((name) => new MemoryRows(() => nowMs, name))
    const runtime = { ...quorumStore(members).runtime, clock }
    const rows = quorumRows(members, { keepMs: 2 * DAY_MS, runtime })
    await rows.swap('k', undefined, { ...row(nowMs, { purgeAtMs: nowMs + DAY_MS }), untilMs: EVER })
    const forever = rows.swap('l', undefined, { ...row(nowMs), untilMs: EVER })
    await expect(forever).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'keepMs' })
    nowMs += 2.5 * DAY_MS
    expect((await rows.load('k')).row).toBeUndefined()
    expect(await rows.purge?.(100)).toBe(0)
    nowMs += DAY_MS
    expect(await rows.purge?.(100)).toBe(3)
  })

  test('a purge that reaches no member fails', async () => {
    const away = (name: string): Rows => ({
      ...down(name),
      purge: () => Promise.reject(unanswered(name, new Error('refused'), false)),
    })
    await expect(quorumRows(['a', 'b', 'c'].map(away)).purge?.(100)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    // Redis needs no purge, and is not asked.
    const { name, load, swap } = down('redis')
    const mixed = quorumRows([away('a'), away('b'), { name, load, swap }])
    await expect(mixed.purge?.(100)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    expect(await quorumRows(['a', 'b', 'c'].map((name) => ({ name, load, swap }))).purge?.(100)).toBe(0)
  })

  test('a key is listed though a reader has brought it to a member whose turn is over', async () => {
    const [a, b, c] = await three()
    await quorumRows([down('a'), b, c]).swap('lock/1', undefined, { ...row(Date.now()), untilMs: EVER })
    const rows = quorumRows([a, down('b'), c])
    const first = await rows.list?.({ prefix: '', from: undefined, most: 9 })
    expect(first?.rows).toEqual([])
    await rows.load('lock/1')
    expect(await keysOf(rows, first?.next)).toEqual(['lock/1'])
  })

  test('a key that nobody writes meanwhile is listed once', async () => {
    let aheadMs = 0
    const members = await three(() => Date.now() + aheadMs)
    await quorumRows(members).swap('lock/1', undefined, { ...row(Date.now()), untilMs: EVER })
    aheadMs = 60_000
    expect(await keysOf(quorumRows(members))).toEqual(['lock/1'])
  })

  test('all keys are listed, also those that one member has missed', async () => {
    const file = (): Rows => sqliteRows({ path: ':memory:' })
    const [a, b, c] = await founded([file(), file(), file()])
    await quorumRows([down('a'), b, c]).swap('lock/1', undefined, { ...row(Date.now()), untilMs: EVER })
    await quorumRows([a, b, down('c')]).swap('lock/2', undefined, { ...row(Date.now()), untilMs: EVER })
    await quorumRows([a, b, c]).swap('once/3', undefined, { ...row(Date.now()), untilMs: EVER })
    for (const members of [
      [a, b, c],
      [down('a'), b, c],
      [c, a, b],
      [unlisted(b), a, c],
    ])
      expect(new Set(await keysOf(quorumRows(members)))).toEqual(new Set(['lock/1', 'lock/2']))
    const halfBlind = quorumRows([unlisted(a), unlisted(b), c])
    const first = await halfBlind.list?.({ prefix: '', from: undefined, most: 9 })
    await expect(halfBlind.list?.({ prefix: '', from: first?.next, most: 9 })).rejects.toMatchObject({
      code: 'STORE_UNAVAILABLE',
    })
  })

  test('wrong members and options are refused at once', async () => {
    const [a, b, c] = await three()
    const refused = (option: string) => expect.objectContaining({ code: 'CONFIG_INVALID', option })
    expect(() => quorumStore([a, b])).toThrow(refused('members'))
    expect(() => quorumStore([a, b, { ...down('c'), maxRetainMs: 1e9 }])).toThrow(refused('members'))
    expect(() => quorumStore([a, b, b])).toThrow(refused('members'))
    expect(() => quorumStore([quorumStore([a, b, c]), b, c] as never)).toThrow(/not stores/)
    expect(() => quorumStore([a, b, c], { keepMs: 1000 })).toThrow(refused('keepMs'))
    const keeping = (days: number) => ({ store: quorumStore([a, b, c], { keepMs: days * DAY_MS }), operation: 'o', key: () => 1 })
    expect(() => makeIdempotent(() => 1, keeping(2))).toThrow(refused('retainMs'))
    expect(() => makeIdempotent(() => 1, keeping(3))).not.toThrow()
    expect(() => makeIdempotent(() => 1, { ...keeping(1000), retainMs: Infinity })).toThrow(refused('retainMs'))
    expect(() => quorumStore([a, b, c], { requestTimeoutMs: 0 })).toThrow(refused('requestTimeoutMs'))
    expect(() => quorumStore([a, b, c], { requestTimeoutMs: 500, totalTimeoutMs: 100 })).toThrow(refused('totalTimeoutMs'))
    expect(() => quorumStore([a, b, c], { keep: 3 } as never)).toThrow(refused('keep'))
  })
})

const missing = serverMissing('postgres') ?? serverMissing('redis')
if (missing) test.skip(`a quorum of real databases that are killed (${missing})`, () => undefined)

describe.skipIf(missing)('PostgreSQL, Redis and SQLite', () => {
  test('V1 V2 each server is killed under load and comes back: no caller gets an error, nobody is inside with another', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'alonce-quorum-'))
    const [postgres, redis] = await Promise.all([startPostgres(), startRedis()])
    const pool = new pg.Pool({ connectionString: postgres.url, allowExitOnIdle: true }).on('error', () => undefined)
    const client = new Redis(redis.url).on('error', () => undefined)
    try {
      await pool.query(postgresTable())
      const members = [postgresRows({ client: pool }), redisRows({ client }), sqliteRows({ path: join(folder, 'alonce.db') })]
      const load = new Load(members)
      for (const server of [postgres, redis]) await load.during(server)
      await load.end()
      expect(problems(load.recorder.entries)).toEqual([])
    } finally {
      client.disconnect()
      await pool.end()
      await Promise.all([postgres.stop(), redis.stop()])
      rmSync(folder, { recursive: true, force: true })
    }
  })
})

/** Eight processes, as it were, that take turns at three locks. */
class Load {
  readonly recorder = new Recorder(() => performance.now())
  readonly #clients: readonly Promise<void>[]
  #isOver = false

  constructor(members: readonly Rows[]) {
    this.#clients = Array.from({ length: 8 }, (_, i) => this.#work(members, i))
  }

  async during(server: Server): Promise<void> {
    await this.#progress()
    await server.kill()
    await this.#progress()
    await server.start()
    await this.#progress()
  }

  async end(): Promise<void> {
    this.#isOver = true
    await Promise.all(this.#clients)
  }

  /** Half a second at least, and until all locks have been granted some more times. A caller that fails ends it. */
  async #progress(): Promise<void> {
    const { entries } = this.recorder
    const before = entries.length
    const granted = async (): Promise<void> => {
      await delay(500)
      while (entries.length < before + 20) await delay(20)
    }
    await Promise.race([granted(), Promise.all(this.#clients)])
  }

  async #work(members: readonly Rows[], i: number): Promise<void> {
    const store = quorumStore(members, { requestTimeoutMs: 10_000, totalTimeoutMs: PATIENCE_MS })
    for (let turn = 0; !this.#isOver; turn++) {
      const key = `k${(i + turn) % 3}`
      const askedAt = this.recorder.now()
      await withLock({ store, key, leaseMs: 120_000, waitMs: PATIENCE_MS }, async ({ fence }) => {
        const grantedAt = this.recorder.now()
        await delay(2)
        const believedUntil = this.recorder.now()
        this.recorder.add({ what: 'hold', key, owner: `${i}/${turn}`, fence, askedAt, grantedAt, believedUntil })
      })
    }
  }
}

test('I48 a process that stands still while all members answer does not take that for an outage', async () => {
  const world = new World()
  const [runtime, line] = [world.client(), world.client()]
  const members = ['a', 'b', 'c'].map((name): Rows => {
    const rows = new MemoryRows(() => world.now, name)
    const arrives = <A>(answer: A): Promise<A> => sleep(line.timer, 10).then(() => answer)
    return { name, load: (key) => rows.load(key).then(arrives), swap: (...swap) => rows.swap(...swap).then(arrives) }
  })
  let charges = 0
  const pay = (): Promise<number> =>
    withIdempotency(
      { store: quorumStore(members, { runtime }), operation: 'pay', key: 1, onStoreUnavailable: 'run-unprotected' },
      () => ++charges,
    )
  await world.run(pay())
  const again = pay()
  await world.settle()
  // Its clocks go on. Afterwards its timers come first, and then the answers.
  world.now += 6000
  runtime.fireDue()
  await world.settle()
  expect(await world.run(again)).toBe(1)
})
