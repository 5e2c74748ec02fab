import { setImmediate as turn } from 'node:timers/promises'
import { AlonceError, acquireLock, withIdempotency, withLock } from 'alonce'
import { admitMembers, type QuorumStoreOptions, quorumRows, quorumStore } from 'alonce/quorum'
import { redisRows } from 'alonce/redis'
import { type Rows, rowStore, unanswered } from 'alonce/rows'
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { lockKey } from '../../lib/records/key.ts'
import { sleep } from '../../lib/runtime.ts'
import { identityOf } from '../../lib/stores/quorum/identity.ts'
import { EMPTY, registerOf, rowOf } from '../../lib/stores/quorum/register.ts'
import { EVER, MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

const DAY_MS = 86_400_000

beforeEach(() => void vi.spyOn(process, 'emitWarning').mockReturnValue())
afterEach(() => vi.restoreAllMocks())

/** Databases are named by letters, and come into being when they are first named. */
function stage(guards: 'look for guards' | 'ignore guards' = 'look for guards') {
  const world = new World()
  const databases = new Map<string, MemoryRows>()
  const database = (name: string): MemoryRows => databases.getOrInsertComputed(name, () => new MemoryRows(() => world.now, name))
  const network = { away: '', tripMs: 0 }
  const { timer } = world.client()
  async function reach(name: string): Promise<MemoryRows> {
    if (network.away.includes(name)) throw unanswered(name, new Error('connect ECONNREFUSED'), false)
    if (network.tripMs > 0) await sleep(timer, network.tripMs)
    return database(name)
  }
  const members = (names: string): Rows[] =>
    [...names].map((name) => ({
      name,
      load: async (key, guard) => (await reach(name)).load(key, guards === 'look for guards' ? guard : undefined),
      swap: async (...swap) => (await reach(name)).swap(...swap),
      list: async (query) => (await reach(name)).list(query),
    }))
  let charges = 0
  /** A process. Its payment gives the number of the charge, or the error. */
  function start(names: string | readonly Rows[], options: QuorumStoreOptions = {}) {
    const rows = typeof names === 'string' ? members(names) : names
    const store = quorumStore(rows, { ...options, runtime: world.client() })
    const charge = (key: string, more = {}) =>
      withIdempotency({ store, operation: 'pay', key, onEvent: () => undefined, ...more }, () => ++charges).catch(
        (error) => error,
      )
    return { store, charge, pay: (key: string, more = {}) => world.run(charge(key, more)) }
  }
  /** Member `b` has missed the payment "p", which is the first charge. */
  async function paidWithoutB(names = 'abc', options: QuorumStoreOptions = {}) {
    const first = start(names, options)
    await world.run(withLock({ store: first.store, key: 'earlier' }, () => undefined))
    network.away = 'b'
    expect(await first.pay('p')).toBe(1)
    network.away = ''
    return first
  }
  return { world, database, network, members, start, paidWithoutB }
}

const paid = ({ now }: World) => ({ version: now, body: 'paid', purgeAtMs: undefined, untilMs: EVER })
const refusal = (code: string, words: string) => ({ code, message: expect.stringContaining(words) })

describe.each(['look for guards', 'ignore guards'] as const)('a member that has lost its data, with rows that %s', (guards) => {
  test.each(['that has known it', 'that starts later'])('V1 outvotes no payment, in a process %s', async (which) => {
    const { database, network, start, paidWithoutB } = stage(guards)
    const earlier = start('abc')
    await paidWithoutB()
    await earlier.store.read(lockKey('earlier'))
    database('a').lose()
    network.away = 'c'
    const { pay } = which === 'that has known it' ? earlier : start('abc')
    expect(await pay('p')).toMatchObject({ code: 'STORE_UNAVAILABLE' })
    network.away = ''
    expect([await pay('p'), await pay('q')]).toEqual([1, 2])
    expect(process.emitWarning).toHaveBeenCalledWith(expect.stringContaining('has to do without a: Member 1 has lost'))
  })

  test('V1 has no vote in the very millisecond of its last answer', async () => {
    const { world, database, network, start, paidWithoutB } = stage(guards)
    await paidWithoutB()
    const { store } = start('abc')
    await store.read(lockKey('earlier'))
    network.away = 'c'
    database('a').lose()
    await expect(world.run(store.read(onceKey('pay', { key: 'p' })))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('V1 has no vote on a new machine whose clock is behind', async () => {
    const { world, network, members, start, paidWithoutB } = stage(guards)
    await paidWithoutB()
    let [a, ...others] = members('abc') as [Rows, ...Rows[]]
    const { store } = start([{ ...a, load: (...load) => a.load(...load) }, ...others])
    await world.run(store.read(lockKey('earlier')))
    a = new MemoryRows(() => world.now - 60_000)
    await world.advance(1000)
    network.away = 'c'
    await expect(world.run(store.read(onceKey('pay', { key: 'p' })))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('V1 has no vote after a second, by a clock that counts whole seconds', async () => {
    const { world, database, network, members, start, paidWithoutB } = stage(guards)
    await paidWithoutB()
    const [a, ...others] = members('abc') as [Rows, ...Rows[]]
    const second = () => world.now - (world.now % 1000)
    const load: Rows['load'] = async (key) => ({ ...(await a.load(key)), now: { earliest: second(), latest: second() + 999 } })
    const { store } = start([{ ...a, load }, ...others])
    await world.run(store.read(lockKey('earlier')))
    database('a').lose()
    await world.advance(1000)
    network.away = 'c'
    await expect(world.run(store.read(onceKey('pay', { key: 'p' })))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test.each([0, 1, 2])('V1 gets no vote by the founder’s write number %i, which its client sends again', async (write) => {
    const { database, network, start, paidWithoutB } = stage(guards)
    const swap = vi.spyOn(database('a'), 'swap')
    await paidWithoutB()
    database('a').lose()
    await database('a').swap(...(swap.mock.calls[write] ?? expect.unreachable()))
    network.away = 'c'
    await start('abc').pay('p')
    network.away = ''
    await start('abc').pay('q')
    network.away = 'c'
    expect(await start('abc').pay('p')).toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('V1 does not seem to remember by any write from before the loss that arrives after it', async () => {
    const { world, database, network, start } = stage(guards)
    const { store } = start('abc')
    await world.run(store.read(lockKey('earlier')))
    const swap = vi.spyOn(database('a'), 'swap')
    network.away = 'a'
    await world.run(withLock({ store, key: 'job' }, () => world.advance(100).then(() => Object.assign(network, { away: '' }))))
    await world.settle()
    expect(registerOf(database('a').peek('lock/job')).accepted).toBeGreaterThan(0)
    for (const late of [...swap.mock.calls]) {
      database('a').lose()
      await database('a').swap(...late)
      expect(registerOf(database('a').peek('lock/job')).accepted).toBe(0)
    }
  })

  test('V1 has no vote with a promise on top of one that has arrived late', async () => {
    const { world, database, network, members, start } = stage(guards)
    const runtime = world.client()
    const [key, promise] = ['once/pay/p', { ...rowOf({ ...EMPTY, promised: world.now }, undefined), untilMs: EVER }]
    await start('abc').pay('earlier')
    await database('a').swap(key, undefined, promise)
    const stale = quorumRows(members('abc'), { runtime })
    await world.run(stale.load(key))
    network.away = 'b'
    await world.run(quorumRows(members('abc'), { runtime }).swap(key, undefined, paid(world)))
    database('a').lose()
    await database('a').swap(key, undefined, promise)
    await world.advance(1000)
    network.away = 'c'
    await expect(world.run(stale.swap(key, undefined, paid(world)))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('V1 has no vote with a request that its client has sent again after the restart', async () => {
    const { world, database, network, members, start, paidWithoutB } = stage(guards)
    await paidWithoutB()
    const [a, ...others] = members('abc') as [Rows, ...Rows[]]
    const restart = async (): Promise<void> => {
      await sleep(world.client().timer, 300)
      database('a').lose()
    }
    const resending: Rows = { ...a, load: (key) => (key === 'quorum' ? a.load(key) : restart().then(() => a.load(key))) }
    network.away = 'c'
    const read = start([resending, ...others]).store.read(onceKey('pay', { key: 'p' }))
    await expect(world.run(read)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('V1 gets no value from a process that had not reached it for that key: it would seem to remember', async () => {
    const { world, database, network, start, paidWithoutB } = stage(guards)
    const { store } = await paidWithoutB()
    network.away = 'a'
    const lock = await world.run(acquireLock({ store, key: 'held' }))
    network.away = ''
    database('a').lose()
    await world.advance(1000)
    await world.run(lock.release())
    await world.settle()
    expect([registerOf(database('a').peek('lock/held')).accepted, await start('abc').pay('p')]).toEqual([0, 1])
  })

  test('V1 has no vote though the caller has sorted its list of members since', async () => {
    const { database, members, start, paidWithoutB } = stage(guards)
    await paidWithoutB()
    const list = members('acb')
    const { pay } = start(list)
    list.reverse()
    database('a').lose()
    expect(await pay('p')).toBe(1)
    expect(database('a').peek(onceKey('pay', { key: 'p' }))).toBeUndefined()
    expect(process.emitWarning).toHaveBeenCalledWith(expect.stringContaining('without a: Member 1 has lost'))
  })

  test('V1 is not vouched for by an answer that has lain in a socket while the process stood still', async () => {
    const { world, database, network, members, start, paidWithoutB } = stage(guards)
    await paidWithoutB()
    const [a, ...others] = members('abc') as [Rows, ...Rows[]]
    let lying: Promise<void> | undefined
    const load: Rows['load'] = (key) =>
      a.load(key).then(async (seen) => (key === 'quorum' ? Promise.resolve(lying).then(() => seen) : seen))
    const { store } = start([{ ...a, load }, ...others])
    await world.run(store.read(lockKey('earlier')))
    await world.advance(1000)
    const socket = Promise.withResolvers<void>()
    lying = socket.promise
    await world.run(store.read(lockKey('earlier')))
    database('a').lose()
    await world.advance(700)
    lying = sleep(world.client().timer, 5)
    socket.resolve()
    await world.settle()
    network.away = 'c'
    await expect(world.run(store.read(onceKey('pay', { key: 'p' })))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('V1 nor by one that it gave before the process stood still, with a request still to send', async () => {
    const { world, database, network, members, start, paidWithoutB } = stage(guards)
    await paidWithoutB()
    const [a, ...others] = members('abc') as [Rows, ...Rows[]]
    const key = onceKey('pay', { key: 'p' })
    const standstill = Promise.withResolvers<void>()
    let isStill = false
    const load: Rows['load'] = async (asked) => {
      if (asked === key) return standstill.promise.then(() => a.load(asked))
      const seen = await a.load(asked)
      return isStill ? standstill.promise.then(() => seen) : seen
    }
    const { store } = start([{ ...a, load }, ...others])
    await world.run(store.read(lockKey('earlier')))
    await world.advance(1000)
    Object.assign(network, { away: 'c' })
    isStill = true
    const read = store.read(key).catch(({ code }) => code)
    await world.settle()
    database('a').lose()
    world.now += 700
    standstill.resolve()
    expect(await world.run(read)).toBe('STORE_UNAVAILABLE')
  })

  test('V1 two of three found no new quorum, whether the third answers or not', async () => {
    const { database, network, start, paidWithoutB } = stage(guards)
    await paidWithoutB()
    for (const name of 'ab') database(name).lose()
    const unprotected = { onStoreUnavailable: 'run-unprotected' }
    expect(await start('abc').pay('p', unprotected)).toMatchObject(refusal('STORE_NOT_FOUND', 'has lost its data'))
    network.away = 'c'
    expect(await start('abc').pay('p')).toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })

  test('does not hide the records of the others from a list', async () => {
    const { world, database, network, members, paidWithoutB } = stage(guards)
    await paidWithoutB()
    database('a').lose()
    const rows = quorumRows(members('abc'), { runtime: world.client() })
    const first = await rows.list?.({ prefix: '', from: undefined, most: 9 })
    const second = await rows.list?.({ prefix: '', from: first?.next, most: 9 })
    network.away = 'c'
    await expect(rows.list?.({ prefix: '', from: second?.next, most: 9 })).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })
})

describe('a member whose rows look for guards', () => {
  test.each(['an empty server', 'a member of another quorum'])(
    'V1 gets no vote for %s that its name leads to as well',
    async (which) => {
      const { database, network, members, start, paidWithoutB } = stage()
      await paidWithoutB()
      if (which !== 'an empty server') await start('xyz').pay('other')
      const [a, b, c, x] = members('abcx') as [Rows, Rows, Rows, Rows]
      const { pay } = start([{ ...x, load: (key, guard) => (key === 'quorum' ? a : x).load(key, guard) }, b, c])
      network.away = 'c'
      expect(await pay('p')).toMatchObject({ code: 'STORE_UNAVAILABLE' })
      network.away = ''
      expect([await pay('p'), database('x').peek(onceKey('pay', { key: 'p' }))]).toEqual([1, undefined])
      expect(process.emitWarning).toHaveBeenCalledWith(expect.stringContaining('leads to more than one database'))
    },
  )

  test('V1 takes none of the writes from before its loss, though all arrive in their order', async () => {
    const { database, start } = stage()
    await start('abc').pay('earlier')
    const swap = vi.spyOn(database('a'), 'swap')
    await start('abc').pay('p')
    database('a').lose()
    for (const late of [...swap.mock.calls]) await database('a').swap(...late)
    expect([swap.mock.calls.length > 0, database('a').peek(onceKey('pay', { key: 'p' }))]).toEqual([true, undefined])
  })

  test('V1 has one vote if it moves to the name of another, and its own name comes back', async () => {
    const { world, network, members, start, paidWithoutB } = stage()
    await paidWithoutB()
    const names = [...'abc']
    const at = (seat: number) => members(names[seat] as string)[0] as Rows
    const { store, pay } = start(
      names.map((name, seat) => ({ name, load: (...load) => at(seat).load(...load), swap: (...swap) => at(seat).swap(...swap) })),
    )
    await pay('q')
    network.away = 'x'
    names.splice(0, 2, 'b', 'x')
    expect(await pay('r')).toBe(3)
    names.splice(1, 2, 'b', 'x')
    await expect(world.run(store.read(onceKey('pay', { key: 'p' })))).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  })
})

test('a wrapper may change the keys of a member, and pass the guard on as it is', async () => {
  const { members, start } = stage()
  const under = (rows: Rows): Rows => ({
    name: rows.name,
    load: (key, ...rest) => rows.load(`eu:${key}`, ...rest),
    swap: (key, ...rest) => rows.swap(`eu:${key}`, ...rest),
  })
  expect(await start('abc').pay('p')).toBe(1)
  const pay = () => start(members('abc').map(under)).pay('p')
  expect([await pay(), await pay()]).toEqual([2, 2])
})

test.each(['fails', 'refuses without a reason'])(
  'a member that %s for a minute is told of, and again after it was well',
  async (how) => {
    const { world, database, start } = stage()
    const { pay } = start('abc')
    const c = database('c')
    const refuse: Rows['swap'] = async (key, _version, { guard }) => ({ ...(await c.load(key, guard)), applied: false })
    const fail = () => Promise.reject(unanswered('c', new Error('OOM'), false))
    const told: number[] = []
    for (const round of 'pq') {
      await pay(round)
      const swap = vi.spyOn(c, 'swap').mockImplementation(how === 'fails' ? fail : refuse)
      for (const step of [0, 1, 2, 3]) {
        await pay(round + step)
        told.push(vi.mocked(process.emitWarning).mock.calls.length)
        await world.advance(35_000)
      }
      swap.mockRestore()
    }
    expect(told).toEqual([0, 0, 1, 1, 1, 1, 2, 2])
    expect(process.emitWarning).toHaveBeenLastCalledWith(expect.stringContaining('member 3 (c) has refused writes for a minute'))
  },
)

describe('a wrong list of members', () => {
  test('V1 a member of another quorum has no vote, and its records stay as they are', async () => {
    const { database, network, start, paidWithoutB } = stage()
    await paidWithoutB()
    expect(await start('xyz').pay('p')).toBe(2)
    const swap = vi.spyOn(database('x'), 'swap')
    network.away = 'c'
    expect(await start('xbc').pay('p')).toMatchObject({ code: expect.stringMatching(/^STORE_/) })
    network.away = ''
    expect(await start('xbc').pay('p')).toBe(1)
    expect(swap).not.toHaveBeenCalled()
  })

  test.each([
    ['abc', 'abcde'],
    ['abcde', 'bde'],
  ])('V1 a quorum of %s is not used as %s', async (right, wrong) => {
    const { start, paidWithoutB } = stage()
    await paidWithoutB(right)
    expect(await start(wrong).pay('p')).toMatchObject({ code: expect.stringMatching(/^(CONFIG_INVALID|STORE_NOT_FOUND)$/) })
    expect(process.emitWarning).toHaveBeenCalledWith(expect.stringContaining(`has ${right.length} members`))
  })

  test('V1 a database that is named twice has one vote, also where it has no record', async () => {
    const { world, network, start, paidWithoutB } = stage()
    await paidWithoutB()
    network.away = 'c'
    const read = start('bbc').store.read(onceKey('pay', { key: 'p' }))
    await expect(world.run(read)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
    network.away = ''
    expect(await start('bbc').pay('p')).toBe(1)
  })
})

describe('a new quorum', () => {
  test('needs all of its members once, and a majority from then on', async () => {
    const { network, start } = stage()
    const { pay } = start('abc')
    network.away = 'c'
    expect(await pay('p')).toMatchObject({ code: 'STORE_UNAVAILABLE' })
    expect(process.emitWarning).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('must reach all of its members once'))
    network.away = ''
    expect(await pay('p')).toBe(1)
    network.away = 'a'
    expect([await start('abc').pay('p'), await pay('q')]).toEqual([1, 2])
  })

  test('tells why a member does not take its identity', async () => {
    const { database, start } = stage()
    vi.spyOn(database('b'), 'swap').mockRejectedValue(new AlonceError('STORE_DENIED', 'No INSERT.'))
    expect(await start('abc').pay('p')).toMatchObject(refusal('STORE_DENIED', 'No INSERT.'))
  })

  test('I12 is founded by many processes at once, in any order of members', async () => {
    const { world, network, start } = stage()
    network.tripMs = 7
    const paid = ['abc', 'bca', 'cab', 'cba', 'acb', 'bac'].map(async (names, at) => {
      await sleep(world.client().timer, 5 * at)
      return start(names).charge('p', { waitMs: 30_000 })
    })
    expect(await world.run(Promise.all(paid))).toEqual([1, 1, 1, 1, 1, 1])
  })

  test.each([0, 1, 2, 3, 5, 8, 13, 21, 34, 55])(
    'V1 is not split by two lists that differ in one member, %i ms apart',
    async (ms) => {
      const { world, members, start } = stage()
      const { timer } = world.client()
      const far = (rows: Rows): Rows => ({ ...rows, swap: (...swap) => sleep(timer, 20).then(() => rows.swap(...swap)) })
      const site = (names: string, farName: string) =>
        start(members(names).map((rows) => (rows.name === farName ? far(rows) : rows)))
      await world.run(Promise.all([site('abc', 'b').charge('x'), sleep(timer, ms).then(() => site('abx', 'a').charge('y'))]))
      expect([await start('abc').pay('p'), await start('abx').pay('p')]).toEqual([3, 3])
    },
  )

  test('V1 finds the records of a store among other keys, also if its first look fails', async () => {
    const { world, database, start } = stage()
    const filler = { version: world.now, body: '', purgeAtMs: undefined, untilMs: EVER }
    for (let n = 0; n < 2000; n++) await database('a').swap(`cache/${n}`, undefined, filler)
    await world.run(
      withIdempotency({ store: rowStore(database('a'), { runtime: world.client() }), operation: 'pay', key: 'p' }, () => 0),
    )
    vi.spyOn(database('a'), 'list').mockRejectedValueOnce(unanswered('a', new Error('reset'), false))
    expect(await start('abc').pay('p')).toMatchObject(refusal('STORE_SCHEMA', 'Member 1 has records of a store'))
  })

  test('begins with a member that answers but never lists, as behind a proxy without SCAN', async () => {
    const { database, start } = stage()
    vi.spyOn(database('a'), 'list').mockRejectedValue(unanswered('a', new Error('closed'), false))
    expect(await start('abc').pay('p')).toBe(1)
  })

  test.each([1, 2, 3, 4, 5, 6, 7, 8])('is finished by the next process if the first has died after %i writes', async (writes) => {
    const { members, start } = stage()
    let left = writes
    const dying = members('abc').map(
      (rows): Rows => ({
        ...rows,
        swap: (...swap) => (left-- > 0 ? rows.swap(...swap) : Promise.reject(unanswered('rows', undefined, false))),
      }),
    )
    expect(await start(dying).pay('p')).toMatchObject({ code: 'STORE_UNAVAILABLE' })
    expect(await start('cab').pay('p')).toBe(1)
  })

  test('V1 is refused if a member has been a store by itself, or is named twice', async () => {
    const { world, database, start } = stage()
    const store = rowStore(database('a'), { runtime: world.client() })
    await world.run(withIdempotency({ store, operation: 'pay', key: 'old' }, () => 'paid'))
    expect(await start('bac').pay('old')).toMatchObject(refusal('STORE_SCHEMA', 'Member 2 has records of a store'))
    expect(await start('xyx').pay('p')).toMatchObject(refusal('CONFIG_INVALID', 'Members 1 and 3 are one database'))
  })

  test('V1 is not founded on the records of one member and two empty ones that can’t list', async () => {
    const { database, members, start, paidWithoutB } = stage()
    await paidWithoutB()
    for (const name of 'abc') database(name).delete('quorum')
    const unlisting = (names: string) => [...members(names).map(({ list: _, ...rows }) => rows), ...members('c')]
    expect(await start(unlisting('xy')).pay('p')).toMatchObject(refusal('STORE_SCHEMA', 'Member 1 has no records'))
    expect(await start(unlisting('ab')).pay('p')).toBe(1)
  })

  test('keeps the records of one that was made before members had an identity', async () => {
    const { database, start, paidWithoutB } = stage()
    await paidWithoutB()
    for (const name of 'abc') database(name).delete('quorum')
    expect(await start('xbc').pay('p')).toMatchObject(refusal('STORE_SCHEMA', 'Member 1 has no records, and others have'))
    expect(await start('abc').pay('p')).toBe(1)
  })

  test('O14 is founded on three copies of one backup, once their identities are deleted', async () => {
    const { database, start, paidWithoutB } = stage()
    await paidWithoutB()
    const { rows } = await database('c').list({ prefix: '', from: undefined, most: 9 })
    for (const name of 'xyz')
      for (const { key, ...row } of rows) await database(name).swap(key, undefined, { ...row, untilMs: EVER })
    expect(await start('xyz').pay('p')).toMatchObject(refusal('CONFIG_INVALID', 'or copies of one'))
    for (const name of 'xyz') database(name).delete('quorum')
    expect(await start('xyz').pay('p')).toBe(1)
  })

  test('may have a quorum as a member', async () => {
    const { world, network, members, start } = stage()
    const nested = () => [quorumRows(members('xyz'), { runtime: world.client() }), ...members('bc')]
    expect(await start(nested()).pay('p')).toBe(1)
    network.away = 'bx'
    expect([await start(nested()).pay('p'), await start(nested()).pay('q')]).toEqual([1, 2])
  })
})

test.each([
  ['look for guards', 3, 0],
  ['ignore guards', 4, 1],
] as const)(
  'I45 with rows that %s, a burst of first calls takes %i round trips, and %i questions',
  async (guards, trips, questions) => {
    const { world, database, network, paidWithoutB } = stage(guards)
    const { charge } = await paidWithoutB()
    await world.advance(1000)
    network.tripMs = 300
    const [sinceMs, load] = [world.now, vi.spyOn(database('a'), 'load')]
    await world.run(Promise.all(Array.from({ length: 50 }, (_, n) => charge(`burst-${n}`))))
    expect([world.now - sinceMs, load.mock.calls.filter(([key]) => key === 'quorum').length]).toEqual([trips * 300, questions])
  },
)

test.each(['refused', 'left unanswered'])('I33 one connection to each member will do, if further logins are %s', async (how) => {
  const { world, network, members, start, paidWithoutB } = stage()
  await paidWithoutB()
  network.tripMs = 70
  const single = members('abc').map((rows): Rows => {
    let isBusy = false
    const login = (): Promise<never> =>
      how === 'refused'
        ? Promise.reject(unanswered(rows.name, new Error('too many clients'), false))
        : new Promise(() => undefined)
    const through = <A>(request: () => Promise<A>): Promise<A> => {
      if (isBusy) return login()
      isBusy = true
      return request().finally(() => {
        isBusy = false
      })
    }
    // PostgreSQL's writes leave at the end of the turn.
    const swap: Rows['swap'] = (...write) => turn().then(() => through(() => rows.swap(...write)))
    return { ...rows, load: (...load) => through(() => rows.load(...load)), swap }
  })
  const { pay } = start(single)
  const charges = []
  for (const key of 'pqq') charges.push(await world.advance(1000).then(() => pay(key, { onStoreUnavailable: 'run-unprotected' })))
  expect(charges).toEqual([1, 2, 2])
})

test('a member that has no room for new records is told of, though it takes the renewals of a lock', async () => {
  const { world, database, start } = stage()
  const { store, pay } = start('abc')
  await world.run(acquireLock({ store, key: 'leader' }))
  const c = database('c')
  const swap = c.swap.bind(c)
  vi.spyOn(c, 'swap').mockImplementation((key, version, next) =>
    version === undefined ? Promise.reject(unanswered('c', new Error('No space left'), false)) : swap(key, version, next),
  )
  for (const key of 'pqrstuvw') await world.advance(25_000).then(() => pay(key))
  expect(vi.mocked(process.emitWarning).mock.calls).toEqual([[expect.stringContaining('member 3 (c) has refused writes')]])
})

describe('keepMs', () => {
  test.each([
    [undefined, 3 * DAY_MS, 'founded without keepMs'],
    [30 * DAY_MS, 3 * DAY_MS, 'founded with keepMs=2592000000'],
    [30 * DAY_MS, undefined, 'founded with keepMs=2592000000'],
  ])('V1 a quorum that has %s serves no process that has %s', async (keepMs, other, words) => {
    const { world, network, start } = stage()
    const first = start('abc', { keepMs })
    expect(await first.pay('p', { retainMs: 20 * DAY_MS })).toBe(1)
    await world.advance(4 * DAY_MS)
    for (network.away of ['', 'b'])
      expect(await start('abc', { keepMs: other }).pay('p', { onStoreUnavailable: 'run-unprotected' })).toMatchObject({
        ...refusal('CONFIG_INVALID', words),
        option: 'keepMs',
      })
    expect(await first.pay('p')).toBe(1)
  })

  test('I8 behind a wrapper that hides it, no work begins whose result would be refused', async () => {
    const { world, network, members } = stage()
    network.tripMs = 3
    const quorum = quorumRows(members('abc'), { keepMs: 3 * DAY_MS, runtime: world.client() })
    const wrapped: Rows = { name: 'wrapped', load: (key) => quorum.load(key), swap: (...swap) => quorum.swap(...swap) }
    const store = rowStore(wrapped, { runtime: world.client() })
    const charges: number[] = []
    // From what is too long down to what is kept.
    for (const lessMs of [0, 1, 2, 5, 10, 100, 2 * 3_600_000]) {
      const charge = vi.fn(() => sleep(store.runtime.timer, 50))
      const options = { store, operation: 'pay', key: lessMs, retainMs: 2 * DAY_MS - lessMs, onEvent: () => undefined }
      for (const _ of ['first', 'duplicate']) {
        await world.run(withIdempotency(options, charge).catch(() => undefined))
        await world.advance(120_000)
      }
      charges.push(charge.mock.calls.length)
    }
    expect(charges).toEqual([0, 0, 0, 0, 0, 0, 1])
  })

  test.each([
    ['a shared lock', 4, { mode: 'shared' }],
    ['a permit', 4, { limit: 2 }],
    ['a lease of a day', 3, { leaseMs: DAY_MS }],
  ] as const)('%s needs %i days of it', async (_what, days, options) => {
    const { world, start } = stage()
    const take = (names: string, keepMs: number) =>
      world.run(withLock({ store: start(names, { keepMs }).store, key: 'k', ...options }, () => 'ran'))
    await expect(take('abc', (days - 1) * DAY_MS)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'keepMs' })
    expect(await take('xyz', days * DAY_MS)).toBe('ran')
  })

  test('a key that was forgotten runs again with 402 days of it', async () => {
    const { world, start } = stage()
    const { store, pay } = start('abc', { keepMs: 402 * DAY_MS })
    await pay('p')
    const key = onceKey('pay', { key: 'p' })
    const { fence } = (await world.run(store.read(key))) ?? expect.unreachable()
    await world.run(store.execute({ type: 'once.forget', key, owner: 'operator', fence }))
    expect([await pay('p'), await pay('p')]).toEqual([2, 2])
  })

  test('O14 is chosen again by deleting the identities of a quorum that has no record yet', async () => {
    const { world, database, start } = stage()
    await world.run(start('abc').store.read(lockKey('none')))
    const pay = () => start('abc', { keepMs: 30 * DAY_MS }).pay('p')
    expect(await pay()).toMatchObject({ code: 'CONFIG_INVALID' })
    for (const name of 'abc') database(name).delete('quorum')
    expect([await pay(), await pay()]).toEqual([1, 1])
  })

  test('V1 of two founders that differ in it, one gets all members, and the other none', async () => {
    const { world, network, start } = stage()
    network.tripMs = 5
    const founders = [start('abc', { keepMs: 3 * DAY_MS }), start('cba')]
    await world.run(Promise.all(founders.map(({ charge }) => charge('p'))))
    for (network.away of 'abc') {
      const answers = await world.run(Promise.all(founders.map(({ charge }) => charge('p'))))
      expect(answers.map((answer) => answer.code ?? answer).sort()).toEqual([1, 'CONFIG_INVALID'])
    }
  })
})

describe('admitMembers', () => {
  test('O14 brings each record to the others, and gives the vote back, in processes that have run on too', async () => {
    const { world, database, network, members, paidWithoutB } = stage()
    const { pay } = await paidWithoutB()
    database('a').lose()
    await world.advance(100)
    expect(await pay('q')).toBe(2)
    const onProgress = vi.fn()
    const admitted = await world.run(admitMembers(members('abc'), { runtime: world.client(), onProgress }))
    expect(admitted.members).toEqual([1])
    expect(onProgress).toHaveBeenLastCalledWith(admitted.rows)
    network.away = 'c'
    expect([await pay('p'), await pay('q'), await pay('r')]).toEqual([1, 2, 3])
  })

  test('V1 brings back the promises too: a value that only one member has got does not outvote a later one', async () => {
    const { world, database, network, members, paidWithoutB } = stage()
    await paidWithoutB('abcde')
    const [key, runtime] = ['once/pay/q', world.client()]
    // A process at the site of `e`, whose clock is ahead, has died between the two phases.
    const ballot = world.now + 18_000
    const promise = { promised: ballot, accepted: 0, value: undefined }
    const vote = { promised: ballot + 1, accepted: ballot, value: { ...paid(world), body: 'begun' } }
    for (const [name, register] of Object.entries({ c: promise, d: promise, e: vote }))
      await database(name).swap(key, undefined, { ...rowOf(register, undefined), untilMs: EVER })
    // It is far, too.
    const e = database('e')
    const load = e.load.bind(e)
    vi.spyOn(e, 'load').mockImplementation((asked) => sleep(runtime.timer, 100).then(() => load(asked)))
    await world.run(admitMembers(members('abxde'), { runtime }))
    network.away = 'de'
    const { row } = await world.run(quorumRows(members('abxde'), { runtime }).swap(key, undefined, paid(world)))
    network.away = 'ab'
    const later = await world.run(quorumRows(members('abxde'), { runtime }).load(key))
    expect(later.row?.body).toBe(row?.body ?? expect.unreachable())
  })

  test('V1 gives no vote if it has stood still while the member was admitted by another, and lost its data again', async () => {
    const { world, database, members, paidWithoutB } = stage()
    await paidWithoutB()
    const runtime = world.client()
    const standstill = Promise.withResolvers<void>()
    const list = database('c').list.bind(database('c'))
    // The first page only tells whether the list is whole.
    vi.spyOn(database('c'), 'list')
      .mockImplementationOnce(list)
      .mockImplementationOnce((query) => standstill.promise.then(() => list(query)))
    const first = admitMembers(members('xbc'), { runtime }).catch((error) => error)
    await world.advance(1000)
    expect((await world.run(admitMembers(members('xbc'), { runtime }))).members).toEqual([1])
    database('x').lose()
    standstill.resolve()
    expect(await world.run(first)).toMatchObject(refusal('STORE_NOT_FOUND', 'Member 1 has lost'))
  })

  test('O14 asks the emptied member no more for many records than for few: its pool would fill, and the last step fail', async () => {
    const { world, database, members, paidWithoutB } = stage()
    const { pay } = await paidWithoutB()
    async function requestsTo(name: string): Promise<number> {
      const load = vi.spyOn(database(name), 'load')
      await world.run(admitMembers(members(`${name}bc`), { runtime: world.client() }))
      return load.mock.calls.length
    }
    const few = await requestsTo('x')
    for (const key of 'qrstuvw') await pay(key)
    expect(await requestsTo('y')).toBe(few)
  })

  test('O14 may take hours', async () => {
    const { world, members, paidWithoutB } = stage()
    await paidWithoutB()
    const onProgress = () => Object.assign(world, { now: world.now + 2 * 3_600_000 })
    expect((await world.run(admitMembers(members('xbc'), { runtime: world.client(), onProgress }))).members).toEqual([1])
  })

  test('O14 takes two of five, on new servers', async () => {
    const { world, network, members, start, paidWithoutB } = stage()
    await paidWithoutB('abcde')
    expect((await world.run(admitMembers(members('xbcye'), { runtime: world.client() }))).members).toEqual([1, 4])
    network.away = 'ce'
    expect(await start('xbcye').pay('p')).toBe(1)
  })

  test.each([
    ['xyc', '', 'STORE_NOT_FOUND', 'No majority'],
    ['xbc', 'c', 'STORE_UNAVAILABLE', 'c did not serve'],
    ['pbc', '', 'STORE_NOT_FOUND', 'Member 1 belongs to another quorum'],
    ['bbc', '', 'CONFIG_INVALID', 'one database'],
    ['abcxy', '', 'CONFIG_INVALID', 'has 3 members'],
  ])('O14 refuses %s, with "%s" away, and gives no identity', async (names, away, code, words) => {
    const { world, database, network, members, start, paidWithoutB } = stage()
    await paidWithoutB()
    await start('pqr').pay('p')
    network.away = away
    await expect(world.run(admitMembers(members(names), { runtime: world.client() }))).rejects.toMatchObject(refusal(code, words))
    expect((await identityOf(database('x'))).id).toBeUndefined()
  })

  test('O14 stops if another member loses its data meanwhile', async () => {
    const { world, database, members, paidWithoutB } = stage()
    await paidWithoutB()
    const onProgress = (rows: number) => rows > 1 && database('c').lose()
    const admitting = admitMembers(members('xbc'), { runtime: world.client(), onProgress })
    await expect(world.run(admitting)).rejects.toMatchObject(refusal('STORE_NOT_FOUND', 'Member 3 has lost'))
    expect((await identityOf(database('x'))).id).toBeUndefined()
  })

  test.each([
    ['behind a prefix, beside another quorum', (key: string) => `shop:${key}`],
    ['with a word within', (key: string) => key.replace('/', '/shop/')],
  ])('V1 does not believe a list that shows keys %s', async (how, stored) => {
    const { world, members, start } = stage()
    const wrapped = (names: string) =>
      members(names).map(
        (rows): Rows => ({
          ...rows,
          load: (key) => rows.load(stored(key)),
          swap: (key, ...swap) => rows.swap(stored(key), ...swap),
        }),
      )
    if (how.includes('beside')) await start('abc').pay('other')
    await start(wrapped('abc')).pay('p')
    const admitting = admitMembers(wrapped('xbc'), { runtime: world.client() })
    await expect(world.run(admitting)).rejects.toMatchObject(refusal('CONFIG_INVALID', 'must list the rows that they load'))
  })

  test('O14 goes on if a row that it has listed is purged before it is loaded', async () => {
    const { world, database, members, paidWithoutB } = stage()
    const keepMs = 3 * DAY_MS
    await paidWithoutB('abc', { keepMs })
    await world.advance(keepMs + 2 * DAY_MS)
    const c = database('c')
    const list = c.list.bind(c)
    const purged: number[] = []
    vi.spyOn(c, 'list')
      .mockImplementationOnce(list)
      .mockImplementation((query) => list(query).finally(async () => purged.push(await c.purge(100))))
    const admitted = await world.run(admitMembers(members('xbc'), { keepMs, runtime: world.client() }))
    expect([admitted.members, purged]).toEqual([[1], [2]])
  })

  test('O14 needs no list of the member that has lost its data: nothing is copied from it', async () => {
    const { world, database, members, paidWithoutB } = stage()
    await paidWithoutB()
    vi.spyOn(database('x'), 'list').mockRejectedValue(unanswered('x', new Error('closed'), false))
    expect(await world.run(admitMembers(members('xbc'), { runtime: world.client() }))).toMatchObject({ members: [1] })
  })

  test('O14 does not believe a list that misses rows', async () => {
    const { world, database, members, paidWithoutB } = stage()
    await paidWithoutB()
    const list = vi.spyOn(database('c'), 'list').mockImplementation((query) => database('y').list(query))
    const admitting = admitMembers(members('xbc'), { runtime: world.client(), pageRows: 2 })
    await expect(world.run(admitting)).rejects.toMatchObject(refusal('CONFIG_INVALID', 'c has left out'))
    expect([(await identityOf(database('x'))).id, list.mock.lastCall?.[0].most]).toEqual([undefined, 2])
  })

  test.each(['no other record', 'other records'])('O14 refuses a prefix around a quorum that has %s', async (which) => {
    const { world, database, members, paidWithoutB } = stage()
    const runtime = world.client()
    if (which === 'other records') await paidWithoutB()
    await world.run(quorumRows(members('abc'), { runtime }).swap('eu/once/pay/p', undefined, paid(world)))
    await expect(world.run(admitMembers(members('xbc'), { runtime }))).rejects.toMatchObject(refusal('CONFIG_INVALID', 'prefix'))
    expect((await identityOf(database('x'))).id).toBeUndefined()
  })

  test('O14 leaves the rows of a quorum and of a store alone whose prefixes begin with its own', async () => {
    const { world, database, members, paidWithoutB } = stage()
    const runtime = world.client()
    await paidWithoutB()
    const under = (rows: Rows): Rows => ({
      name: rows.name,
      load: (key) => rows.load(`eu:${key}`),
      swap: (key, ...swap) => rows.swap(`eu:${key}`, ...swap),
    })
    await world.run(quorumRows(members('bcz').map(under), { runtime }).swap('once/pay/p', undefined, paid(world)))
    await database('b').swap('us:once/pay/p', undefined, paid(world))
    expect((await world.run(admitMembers(members('xbc'), { runtime }))).members).toEqual([1])
    expect(database('c').peek('us:once/pay/p')).toBeUndefined()
  })

  test('O14 refuses another keepMs than the quorum’s, which would copy nothing', async () => {
    const { world, database, members, paidWithoutB } = stage()
    await paidWithoutB()
    await world.advance(4 * DAY_MS)
    const admitting = admitMembers(members('xbc'), { runtime: world.client(), keepMs: 3 * DAY_MS })
    await expect(world.run(admitting)).rejects.toMatchObject(refusal('CONFIG_INVALID', 'founded without keepMs'))
    expect((await identityOf(database('x'))).id).toBeUndefined()
  })

  test('O14 refuses a database that has records', async () => {
    const { world, database, members, start, paidWithoutB } = stage()
    const runtime = world.client()
    await paidWithoutB()
    await start('xyz').pay('p')
    database('x').delete('quorum')
    await expect(world.run(admitMembers(members('xbc'), { runtime }))).rejects.toMatchObject(
      refusal('STORE_SCHEMA', 'Member 1 has'),
    )
  })

  test('O14 names a row that it can’t read', async () => {
    const { world, database, members, paidWithoutB } = stage()
    await paidWithoutB()
    await world.run(withLock({ store: rowStore(database('b'), { runtime: world.client() }), key: 'stray' }, () => undefined))
    await expect(world.run(admitMembers(members('xbc'), { runtime: world.client() }))).rejects.toThrow('lock/stray')
  })

  test('a cluster of Redis has no list: it would be that of one shard', () => {
    const call = async () => null
    expect([redisRows({ client: { call } }).list, redisRows({ client: { call, nodes: () => [] } }).list]).toEqual([
      expect.any(Function),
      undefined,
    ])
  })

  test('O14 members that can’t list their rows need a keepMs, and word that it has passed', async () => {
    const { world, members, start, paidWithoutB } = stage()
    const keepMs = 3 * DAY_MS
    await paidWithoutB('abc', { keepMs })
    const unlisted = members('xbc').map(({ list: _, ...rows }) => rows)
    const wanted = { code: 'CONFIG_INVALID', option: 'members' }
    await expect(admitMembers(unlisted, { keepMs })).rejects.toMatchObject(wanted)
    await start('klm').pay('p')
    const forEver = members('nlm').map(({ list: _, ...rows }) => rows)
    await expect(admitMembers(forEver, { hasWaited: true })).rejects.toMatchObject(wanted)
    expect(await world.run(admitMembers(unlisted, { keepMs, hasWaited: true, runtime: world.client() }))).toEqual({
      members: [1],
      rows: 0,
    })
  })
})
