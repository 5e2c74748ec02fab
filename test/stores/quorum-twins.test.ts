import { expect, test } from 'vitest'
import { quorumRows } from '../../lib/stores/quorum/store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { founded } from '../support/founded.ts'
import { EVER, MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

const refuse = () => Promise.reject(unanswered('rows', new Error('connect ECONNREFUSED'), false))

async function setUp() {
  const world = new World()
  const databases = new Map([...'abc'].map((name) => [name, new MemoryRows(() => world.now, name)]))
  await founded([...databases.values()])
  const firstMs = world.now
  /** A process whose three connections lead to these databases; `-`: to none. */
  function through(names: string) {
    const members = [...names].map(
      (name): Rows => ({
        name,
        load: (key) => databases.get(name)?.load(key) ?? refuse(),
        swap: (...swap) => databases.get(name)?.swap(...swap) ?? refuse(),
      }),
    )
    const rows = quorumRows(members, { runtime: world.client() })
    const write = async (version: number | undefined, body: string) => {
      const next = { version: firstMs + (version ?? 0) + 1, body, purgeAtMs: undefined, untilMs: EVER }
      return (await world.run(rows.swap('k', version && firstMs + version, next))).applied
    }
    return { write, read: async () => (await world.run(rows.load('k'))).row?.body }
  }
  return { databases, through }
}

test.each(['abb', 'bab', 'bba'])('V1 a database that a stale name leads to as well has one vote: %s', async (names) => {
  const { through } = await setUp()
  const astray = through(names)
  expect(await astray.write(undefined, 'free')).toBe(true)
  expect(await through('a-c').write(1, 'held by one')).toBe(true)
  expect(await astray.write(1, 'held by two')).not.toBe(true)
  expect(await astray.read()).toBe('held by one')
})

test('V1 nor is its old value a majority for a read', async () => {
  const { through } = await setUp()
  await through('abc').write(undefined, 'old')
  await through('a-c').write(1, 'new')
  expect(await through('bba').read()).toBe('new')
})

test('processes may name the members in any order', async () => {
  const { through } = await setUp()
  await through('abc').write(undefined, 'first')
  expect(await through('c-a').write(1, 'second')).toBe(true)
  expect(await through('-cb').read()).toBe('second')
})

test('rows that name no seat, as earlier versions wrote them, are read without a write', async () => {
  const { databases, through } = await setUp()
  await through('abc').write(undefined, 'first')
  for (const database of databases.values()) {
    const row = database.peek('k') ?? expect.unreachable()
    await database.swap('k', row.version, { ...row, body: row.body.replace(/"seat":\d,/, ''), untilMs: EVER })
    expect(database.peek('k')?.body).not.toContain('seat')
    database.swap = refuse
  }
  expect(await through('abc').read()).toBe('first')
})
