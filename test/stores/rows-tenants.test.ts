import { AsyncLocalStorage } from 'node:async_hooks'
import { randomBytes } from 'node:crypto'
import { expect, test } from 'vitest'
import { type Operation, withIdempotency } from '../../lib/index.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

const tenant = new AsyncLocalStorage<'payer' | 'payee'>()

/** One store, whose client chooses the database by the async context. */
function setUp() {
  const world = new World()
  const databases = { payer: new MemoryRows(() => world.now), payee: new MemoryRows(() => world.now) }
  const current = () => databases[tenant.getStore() ?? expect.unreachable()]
  const swap: Rows['swap'] = (key, version, row) =>
    row.body.length > 60_000
      ? Promise.reject(unanswered('tenants', new Error('Too much for the line'), false))
      : current().swap(key, version, row)
  const rows: Rows = { name: 'tenants', load: (key) => current().load(key), swap }
  const options = { store: rowStore(rows, { runtime: world.client() }), operation: 'transfer', key: 1, waitMs: 0 }
  return (fn: (operation: Operation) => unknown) => world.run(tenant.run('payer', () => withIdempotency(options, fn)))
}

test.each<[string, (operation: Operation) => unknown]>([
  ['takes a step for', ({ checkpoint }) => tenant.run('payee', () => checkpoint('credit', () => 1))],
  ['extends its lease for', ({ extend }) => tenant.run('payee', () => extend(90_000))],
  ['enters', () => tenant.enterWith('payee')],
])('an operation that %s another tenant keeps its record where it began', async (_what, work) => {
  const call = setUp()
  expect(await call((operation) => Promise.resolve(work(operation)).then(() => 'first'))).toBe('first')
  expect(await call(() => 'second')).toBe('first')
})

test('an operation that fails at another tenant gives back its own record', async () => {
  const call = setUp()
  const failing = call(() => {
    tenant.enterWith('payee')
    throw new Error('declined')
  })
  await expect(failing).rejects.toThrow('declined')
  expect(await call(() => 'second')).toBe('second')
})

test('the note for a result that does not get through goes to the operation’s own tenant', async () => {
  const call = setUp()
  await call(() => {
    tenant.enterWith('payee')
    return randomBytes(100_000).toString('hex')
  })
  await expect(call(() => 'second')).rejects.toMatchObject({ code: 'RESULT_TOO_LARGE' })
})
