import { expect, test } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { quorumRows } from '../../lib/stores/quorum/store.ts'
import { type Rows, type Seen, unanswered } from '../../lib/stores/rows/rows.ts'
import { EVER, MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

/** How long a request takes to each member, in milliseconds. */
type Distances = readonly (number | 'down')[]

/** Two processes in the very same state, as copies of one memory snapshot are: each has written "first", and has the next ballot. */
async function twoCopies() {
  const world = new World()
  const databases = () => ['a', 'b', 'c'].map((name) => new MemoryRows(() => world.now, name))
  const [shared, copied] = [databases(), databases()]
  await world.run(quorumRows(shared, { runtime: world.client() }).load(''))
  for (const [at, database] of copied.entries())
    await database.swap('quorum', undefined, { ...(shared[at]?.peek('quorum') ?? expect.unreachable()), untilMs: EVER })
  function start(members: readonly Rows[]) {
    const runtime = world.client()
    const place = { members, distances: [0, 0, 0] as Distances }
    async function reach(at: number): Promise<Rows> {
      const ms = place.distances[at]
      if (ms === 'down') throw unanswered('rows', new Error('connect ECONNREFUSED'), false)
      if (ms) await sleep(runtime.timer, ms)
      return place.members[at] as Rows
    }
    const wired = members.map(
      ({ name }, at): Rows => ({
        name,
        load: async (...load) => (await reach(at)).load(...load),
        swap: async (...swap) => (await reach(at)).swap(...swap),
      }),
    )
    return { place, rows: quorumRows(wired, { runtime }) }
  }
  const first = { version: world.now, body: 'first', purgeAtMs: undefined, untilMs: EVER }
  const copies = [start(shared), start(copied)] as const
  await world.run(Promise.all(copies.map(({ rows }) => rows.swap('k', undefined, first))))
  expect(copies[1].place.members.map((one) => (one as MemoryRows).peek('k'))).toEqual(shared.map((one) => one.peek('k')))
  async function write(copy: 0 | 1, distances: Distances) {
    Object.assign(copies[copy].place, { members: shared, distances })
    const next = { ...first, version: first.version + 1, body: `of copy ${copy}` }
    return (await copies[copy].rows.swap('k', first.version, next)).applied
  }
  async function read(distances: Distances) {
    const { place, rows } = start(shared)
    place.distances = distances
    return (await world.run(rows.load('k'))).row?.body
  }
  return { world, write, read }
}

const ORDERS: readonly Distances[] = [
  [1, 10, 20],
  [1, 20, 10],
  [10, 1, 20],
  [20, 1, 10],
  [10, 20, 1],
  [20, 10, 1],
]

test.each(ORDERS.map((order) => [order]))('V1 of two copies of a process that write at once, one wins: %j', async (one) => {
  for (const other of ORDERS) {
    for (const reader of ORDERS) {
      const { world, write, read } = await twoCopies()
      const applied = await world.run(Promise.all([write(0, one), write(1, other)]))
      expect(applied.filter((is) => is === true)).toHaveLength(1)
      await world.advance(100)
      expect(await read(reader)).toBe(`of copy ${applied.indexOf(true)}`)
    }
  }
})

test('V1 a copy that comes later, and finds a member that was away, undoes nothing', async () => {
  const { world, write, read } = await twoCopies()
  expect(await world.run(write(0, ['down', 1, 1]))).toBe(true)
  expect(await world.run(write(1, [1, 10, 10]))).not.toBe(true)
  // These two differ under one ballot, and only the third can tell which of them counts.
  await expect(read([1, 10, 'down'])).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  expect(await read([1, 10, 300])).toBe('of copy 0')
})

test('members whose driver gives a body as bytes agree with each other', async () => {
  const members = ['a', 'b', 'c'].map((name) => new MemoryRows(Date.now, name))
  await quorumRows(members).swap('k', undefined, { version: Date.now(), body: 'paid', purgeAtMs: undefined, untilMs: EVER })
  const binary = members.map(
    (rows): Rows => ({
      name: rows.name,
      load: async (key) => {
        const { row, now } = await rows.load(key)
        return { now, row: row && { ...row, body: Buffer.from(row.body) as never } }
      },
      swap: () => expect.fail('There is nothing to write'),
    }),
  )
  expect((await quorumRows(binary).load('k')).row?.body).toBe('paid')
})

test('V2 a member whose driver gives versions as texts is left out, and spoils no ballot', async () => {
  const [faulty, ...sound] = ['a', 'b', 'c'].map((name) => new MemoryRows(Date.now, name)) as [MemoryRows, ...MemoryRows[]]
  const asText = <A extends Seen>({ row, ...answer }: A) =>
    ({ ...answer, row: row && { ...row, version: `${row.version}` } }) as never
  const member: Rows = {
    name: 'a',
    load: (key) => faulty.load(key).then(asText),
    swap: (...swap) => faulty.swap(...swap).then(asText),
  }
  const first = Date.now()
  for (let version = first; version < first + 3; version++) {
    const next = { version, body: 'paid', purgeAtMs: undefined, untilMs: EVER }
    const before = version === first ? undefined : version - 1
    expect(await quorumRows([member, ...sound]).swap('k', before, next)).toMatchObject({ applied: true })
  }
  for (const rows of sound) expect(rows.peek('k')?.version).toBeLessThan(Date.now() + 60_000)
})
