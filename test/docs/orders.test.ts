import { randomUUID } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { DatabaseSync, type SQLInputValue } from 'node:sqlite'
import { currentOperation, makeIdempotent } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { faultyStore } from 'alonce/testing'
import { transform } from 'esbuild'
import pg from 'pg'
import { assert, expect, onTestFinished, test } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { jsonCodec, storedValue } from '../../lib/idempotency/result-encoding.ts'
import { DAY_MS } from '../../lib/records/time.ts'
import { sleep } from '../../lib/runtime.ts'
import { SeededRandom } from '../simulation/random.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'
import { World } from '../support/world.ts'

const guide = readFileSync(new URL('../../docs/guides/orders.md', import.meta.url), 'utf8')
const [, TABLE = '', , RECIPE = '', , MARK = '', , JOB = ''] = guide.split(/```\w*/)
const DUE = `SELECT id FROM payments ${/`(WHERE .*?)`/.exec(guide)?.[1]}`
const WITHOUT_HOLD = RECIPE.replace(/^ {2}on(Crash|Error):.*$/gm, '')

type Recipe = (given: object) => (orderId: string, key?: string) => Promise<string>

async function compiled(text: string, name = 'pay'): Promise<Recipe> {
  const { code } = await transform(text.replace(/^import .*/m, '').replace('  store,', 'store, waitMs: 0, onEvent() {},'), {
    loader: 'ts',
  })
  const make = new Function(
    'currentOperation',
    'makeIdempotent',
    '{ store, sql, provider, sendToWarehouse }',
    `${code}; return ${name}`,
  )
  return (given) => make(currentOperation, makeIdempotent, given)
}

const sqlOf =
  (database: DatabaseSync) =>
  (text: string, ...values: SQLInputValue[]) =>
    database.prepare(text.replaceAll('$', '?')).all(...values)

/** How long Linux sends a request again on an open connection, with the default `tcp_retries2`. */
const RETRANSMITS_MS = 940_000

/** One order. Requests are lost, unanswered or late, and machines lose the store. */
class Shop {
  readonly world = new World()
  readonly charges: { id: string; key: string; status: string }[] = []
  readonly told: { key: string; status: string }[] = []
  readonly database = new DatabaseSync(':memory:')
  readonly #late: (() => unknown)[] = []
  readonly #store = memoryStore({ runtime: this.world.client() })
  readonly #random: SeededRandom
  readonly #recipe: Recipe
  readonly #takesKeys: boolean

  constructor(seed: number, recipe: Recipe, takesKeys: boolean) {
    this.#random = new SeededRandom(seed, 'shop')
    this.#recipe = recipe
    this.#takesKeys = takesKeys
    this.database.exec(TABLE)
  }

  /** Repeats until it has had two answers: the second is a late duplicate's. The faults end after a while. */
  async client(key: string): Promise<void> {
    for (let tries = 0, answers = 0; tries < 60 && answers < 2; tries++) {
      await this.#pause(200_000)
      const status = await this.#call(key, tries < 12 ? 0.25 : 0).catch(() => undefined)
      if (status && ++answers) this.told.push({ key, status })
    }
  }

  #call(key: string, faults: number): Promise<string> {
    const runtime = this.world.client()
    const store = faultyStore(this.#store, { runtime, attempts: 1 })
    const send = async (request: () => unknown, share: number, putOff: (request: () => unknown) => unknown) => {
      await this.#pause(1000)
      if (this.#random.happens(faults)) store.wire.cut()
      if (!this.#random.happens(share)) return request()
      if (this.#random.happens(0.7)) putOff(request)
      else if (this.#random.happens(0.5)) request()
      throw new Error('no answer')
    }
    const sql = (text: string, ...values: SQLInputValue[]) => {
      if (this.#random.happens(0.3)) this.#late.pop()?.()
      return send(
        () => sqlOf(this.database)(text, ...values),
        faults,
        (request) => this.#late.push(request),
      )
    }
    const provider = {
      charge: (id: string) =>
        send(
          () => this.#charge(id, key),
          faults,
          (request) => this.#pause(RETRANSMITS_MS).then(request),
        ),
      find: async (id: string) => this.charges.filter((charge) => charge.id === id).map(({ status }) => status),
    }
    // As on Lambda.
    return this.#recipe({ store, sql, provider })('o1', key).finally(() => runtime.freeze())
  }

  #charge(id: string, key: string): string {
    const earlier = this.#takesKeys && this.charges.find((charge) => charge.id === id)
    if (earlier) return earlier.status
    const status = this.#random.happens(0.5) ? 'paid' : 'declined'
    this.charges.push({ id, key, status })
    return status
  }

  #pause(mostMs: number): Promise<void> {
    return sleep(this.#store.runtime.timer, Math.ceil(this.#random.fraction() * mostMs))
  }
}

const KEYS = ['a', 'b', 'c']
const SEEDS = 100

async function firstFault(text: string, takesKeys = false): Promise<string | undefined> {
  const recipe = await compiled(text)
  for (let seed = 1; seed <= SEEDS; seed++) {
    const shop = new Shop(seed, recipe, takesKeys)
    using database = shop.database
    await shop.world.run(Promise.all(KEYS.map((key) => shop.client(key))), 86_400_000)
    await shop.world.advance(RETRANSMITS_MS)
    const [paid, twice] = shop.charges.filter(({ status }) => status === 'paid')
    const truths = (key: string) => (key === paid?.key ? ['paid'] : ['declined', paid && 'already paid'])
    if (twice) return `charged twice with seed ${seed}`
    if (shop.told.some(({ key, status }) => !truths(key).includes(status))) return `a wrong answer with seed ${seed}`
    if (shop.told.length < 2 * KEYS.length) return `no answer with seed ${seed}`
    const row = database.prepare(`SELECT id FROM payments WHERE status <> 'declined'`).get()
    if (row?.['id'] !== paid?.id) return `a wrong row with seed ${seed}`
  }
  return undefined
}

test('under faults, the guide’s recipe charges an order at most once, and tells each client the truth', async () => {
  expect(await firstFault(RECIPE)).toBeUndefined()
})

test('it does without a hold only if the provider takes keys', async () => {
  expect(await firstFault(WITHOUT_HOLD, true)).toBeUndefined()
  expect(await firstFault(WITHOUT_HOLD, false)).toMatch(/twice|wrong/)
})

test('it fails if it waits only five minutes for a late charge', async () => {
  expect(await firstFault(RECIPE.replace('20 * 60_000', '5 * 60_000'))).toMatch(/twice|wrong/)
})

// Chance does not find this.
test.each([
  ['does not free the order', RECIPE, 'paid'],
  ['would free the order without the fence', RECIPE.replace('AND fence =', 'AND 0 <'), 'declined'],
])('the late note of a decline, while the next attempt charges, %s', async (_, text, status) => {
  const [world, recipe] = [new World(), await compiled(text)]
  using database = new DatabaseSync(':memory:')
  database.exec(TABLE)
  const store = memoryStore({ runtime: world.client() })
  const [cutOff, sql] = [faultyStore(store), sqlOf(database)]
  let late = (): unknown => expect.unreachable()
  const first = recipe({
    store: cutOff,
    provider: { charge: () => Promise.resolve('declined').finally(() => cutOff.wire.cut()) },
    sql: (...sent: Parameters<typeof sql>) => {
      late = () => sql(...sent)
      return sent.includes('declined') ? Promise.reject(new Error('no answer')) : late()
    },
  })
  await expect(world.run(first('o1', 'a'))).rejects.toThrow('no answer')
  await world.advance(1_300_000)
  const next = recipe({ store, sql, provider: { find: () => [], charge: () => Promise.resolve('paid').finally(late) } })
  await world.run(Promise.allSettled([next('o1', 'a')]))
  expect(sql('SELECT status FROM payments')).toMatchObject([{ status }])
})

function oneMachine(recipe: Recipe, provider: object) {
  const [world, database] = [new World(), new DatabaseSync(':memory:')]
  onTestFinished(() => database.close())
  database.exec(TABLE)
  const sql = sqlOf(database)
  const store = memoryStore({ runtime: world.client() })
  const pay = recipe({ store, sql, provider })
  const payLater = (ms = 1_300_000) => world.advance(ms).then(() => world.run(pay('o1', 'a')))
  return { world, sql, store, payLater }
}

test.each([
  ['pending', 2],
  ['paid', 1],
])('after the store’s restore, a charged order whose row is %s ends with %i charges', async (status, count) => {
  const charges: string[] = []
  const provider = { charge: () => charges.push('paid') && Promise.reject(new Error('no answer')), find: () => charges }
  const recipe = await compiled(RECIPE)
  const { sql, payLater } = oneMachine(recipe, provider)
  await expect(payLater()).rejects.toThrow('no answer')
  sql('UPDATE payments SET status = $1', status)
  // As after `fences raise`.
  sql('UPDATE payments SET fence = 0')
  const restored = memoryStore({ runtime: new World().client() })
  await recipe({ store: restored, sql, provider })('o1', 'a').catch(() => undefined)
  expect(charges).toHaveLength(count)
})

test.each(['paid', 'declined'])('a charge that is pending is waited for, and then told as %s', async (status) => {
  const charges: string[] = []
  const charge = () => charges.push('pending') && Promise.reject(new Error('pending'))
  const { payLater } = oneMachine(await compiled(RECIPE), { charge, find: () => charges })
  await expect(payLater()).rejects.toThrow('pending')
  await expect(payLater()).rejects.toMatchObject({ code: 'IN_PROGRESS' })
  charges.fill(status)
  expect([await payLater(), charges.length]).toEqual([status, 1])
})

test('an attempt whose row a newer one has taken tells no decline, and does not take it back', async () => {
  const charge = (): string => sql('UPDATE payments SET fence = fence + 100') && 'declined'
  const { sql, payLater } = oneMachine(await compiled(RECIPE), { charge, find: () => [] })
  await expect(payLater()).rejects.toThrow('taken this payment over')
  await expect(payLater()).rejects.toThrow('is being paid')
  // Its own payment is not told as another's.
  sql(`UPDATE payments SET status = 'paid'`)
  await expect(payLater()).rejects.toThrow('is being paid')
})

test('a payment that has met another one need not wait when that is declined', async () => {
  const { sql, payLater } = oneMachine(await compiled(RECIPE), { charge: () => 'paid', find: () => [] })
  sql(`INSERT INTO payments VALUES ('other', 'o1', 'pending', 1)`)
  await expect(payLater()).rejects.toThrow('is being paid')
  sql(`UPDATE payments SET status = 'declined'`)
  expect(await payLater(1)).toBe('paid')
})

test('an order that is settled as declined is due for shipping all the same: the row alone decides', async () => {
  const killed = await compiled(RECIPE.replace('return status\n', `throw new Error('killed')\n`))
  const { world, sql, store, payLater } = oneMachine(killed, { charge: () => 'paid' })
  sql(MARK)
  await expect(payLater()).rejects.toThrow('killed')
  await world.advance(600_000)
  const key = onceKey('pay-order', { scope: 'o1', key: 'a' })
  const stuck = await store.read(key)
  assert(stuck)
  const result = await storedValue('declined', jsonCodec, 1000)
  const settle = { type: 'once.settle', key, fence: stuck.fence, owner: 'ann', result, retainMs: DAY_MS } as const
  expect(await store.execute(settle)).toEqual({ outcome: 'settled' })
  expect([await payLater(), sql(DUE).length]).toEqual(['declined', 1])
})

test.each(['paid', 'declined'])('a row that is decided by hand as %s answers its client, however late', async (status) => {
  const charge = () => Promise.reject(new Error('no answer'))
  const { sql, store, payLater } = oneMachine(await compiled(RECIPE), { charge, find: () => ['pending'] })
  await expect(payLater()).rejects.toThrow('no answer')
  await expect(payLater()).rejects.toMatchObject({ code: 'IN_PROGRESS', holder: 'o1' })
  sql('UPDATE payments SET status = $1', status)
  const key = onceKey('pay-order', { scope: 'o1', key: 'a' })
  const stuck = await store.read(key)
  assert(stuck)
  await store.execute({ type: 'once.unhold', key, fence: stuck.fence, owner: 'ann', by: 'ann', reason: 'decided' })
  expect([await payLater(), await payLater(100 * DAY_MS)]).toEqual([status, status])
})

test.each([
  ['nothing', 100, []],
  ['the mark', 100, []],
  ['a commit', 0.6, []],
  ['the answer', 100, ['p1']],
  ['the mark and the store', 100, ['p1']],
])('two jobs ship each paid order once when they lose %s, and run every %d days', async (lost, days, stuck) => {
  const [world, job] = [new World(), await compiled(JOB, 'ship')]
  using database = new DatabaseSync(':memory:')
  database.exec(
    `${TABLE} INSERT INTO payments VALUES ('p1', 'o1', 'paid', 1), ('p2', 'o2', 'pending', 1), ('p3', 'o3', 'declined', 1); ${MARK}`,
  )
  const [records, sql] = [memoryStore({ runtime: world.client() }), sqlOf(database)]
  const due = () => sql(DUE)
  const sent: string[] = []
  for (const fault of [lost, '', '']) {
    const runtime = world.client()
    const store = faultyStore(records, { runtime })
    const sendToWarehouse = async (id: string) => {
      sent.push(id)
      if (fault.includes('store')) store.wire.cut()
      if (fault.includes('answer')) throw new Error('no answer')
    }
    const ship = job({ store, sendToWarehouse, sql: fault.includes('mark') ? () => Promise.reject(new Error('away')) : sql })
    await world.run(Promise.allSettled([...due(), ...due()].map(({ id }) => ship(String(id)))))
    runtime.freeze()
    if (fault.includes('commit')) sql('UPDATE payments SET shipped = false')
    sql(`UPDATE payments SET status = 'paid' WHERE id = 'p2'`)
    await world.advance(days * DAY_MS)
  }
  expect({ sent, stuck: due().map(({ id }) => id) }).toEqual({ sent: ['p1', 'p2'], stuck })
  for (const key of stuck) expect(await records.read(onceKey('ship', { key }))).toMatchObject({ label: key })
})

test.each([
  ['nothing', '', ['old', 'new']],
  ['it', `UPDATE payments SET shipped = true WHERE id = 'old'`, ['new']],
])('in a live shop the job sends an old order again unless it is marked first: %s is marked', async (_, marking, expected) => {
  const job = await compiled(JOB, 'ship')
  using database = new DatabaseSync(':memory:')
  database.exec(`${TABLE} INSERT INTO payments VALUES ('old', 'o1', 'paid', 1), ('new', 'o2', 'paid', 1); ${MARK} ${marking}`)
  const [sql, sent] = [sqlOf(database), [] as string[]]
  const ship = job({ store: memoryStore(), sql, sendToWarehouse: async (id: string) => sent.push(id) })
  for (const { id } of sql(DUE)) await ship(String(id))
  expect(sent).toEqual(expected)
})

test.each([
  ['exec', 'integer', 'already paid'],
  ['exec', 'text', 'paid'],
  ['prepare', 'integer', 'ERR_SQLITE_ERROR'],
] as const)(
  'on SQLite, after %s of a table with an order_id of %s, a paid order with a number is %s',
  async (send, type, told) => {
    using database = new DatabaseSync(':memory:')
    database[send](TABLE.replace('order_id text', `order_id ${type}`))?.run()
    const sql = sqlOf(database)
    sql(`INSERT INTO payments VALUES ('old', $1, 'paid', 0)`, 7)
    const pay = (await compiled(RECIPE))({ store: memoryStore(), sql, provider: { charge: async () => 'paid' } })
    expect(await pay('7', 'a').catch(({ code }) => code)).toBe(told)
  },
)

// Needs PostgreSQL.
test.skipIf(serverMissing('postgres')).each(['text', 'varchar'])(
  'on PostgreSQL with %s, one of many keys pays an order, and none a cancelled one',
  async (type) => {
    const schema = `orders_${randomUUID().slice(0, 8)}`
    const pool = new pg.Pool({ connectionString: serverUrl('postgres'), options: `-c search_path=${schema}`, max: 4 })
    onTestFinished(() => pool.end())
    await pool.query(`CREATE SCHEMA ${schema}; ${TABLE.replaceAll('text', type)} ${MARK}`)
    const sql = async (text: string, ...values: unknown[]) => (await pool.query(text, values)).rows
    const pay = (await compiled(RECIPE))({ store: memoryStore(), sql, provider: { charge: async () => 'paid' } })
    const payAll = () => KEYS.map((key) => pay('o1', key))
    await Promise.allSettled(payAll())
    expect((await Promise.all(payAll())).sort()).toEqual(['already paid', 'already paid', 'paid'])
    const cancel = (orderId: string) => sql(`INSERT INTO payments VALUES ($1, $1, 'cancelled', 0)`, orderId)
    await expect(cancel('o1')).rejects.toThrow('one_for_an_order')
    await cancel('o2')
    expect(await pay('o2', 'a')).toBe('already cancelled')
    await sql('DROP INDEX one_for_an_order')
    await expect(pay('o1', 'another tab')).rejects.toMatchObject({ code: '42P10' })
  },
)
