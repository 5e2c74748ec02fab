import { AsyncLocalStorage } from 'node:async_hooks'
import { randomBytes } from 'node:crypto'
import { expect, test } from 'vitest'
import { acquireLock, type Operation, releaseAll, tryAcquireLock, withIdempotency, withLock } from '../../lib/index.ts'
import { sleep } from '../../lib/runtime.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Rows, unanswered } from '../../lib/stores/rows/rows.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

type Tenant = 'payer' | 'payee'

const tenant = new AsyncLocalStorage<Tenant>()

/** One store, whose client chooses the database by the async context. */
function setUp() {
  const world = new World()
  const databases = { payer: new MemoryRows(() => world.now), payee: new MemoryRows(() => world.now) }
  const current = () => databases[tenant.getStore() ?? expect.unreachable()]
  const line = { isCut: false }
  const swap: Rows['swap'] = (key, version, row) =>
    line.isCut || row.body.length > 60_000
      ? Promise.reject(unanswered('tenants', new Error('Too much for the line'), false))
      : current().swap(key, version, row)
  const rows: Rows = { name: 'tenants', load: (key) => current().load(key), swap }
  const store = rowStore(rows, { runtime: world.client() })
  const options = { store, key: 1, onEvent: () => undefined }
  const at = <R>(name: Tenant, fn: () => Promise<R>) => world.run(tenant.run(name, fn))
  const once = (fn: (operation: Operation) => unknown) => withIdempotency({ ...options, operation: 'transfer', waitMs: 0 }, fn)
  const call = (fn: (operation: Operation) => unknown, name: Tenant = 'payer') => at(name, () => once(fn))
  return { world, store, line, options, at, once, call }
}

test.each<[string, (operation: Operation) => unknown]>([
  ['takes a step for', ({ checkpoint }) => tenant.run('payee', () => checkpoint('credit', () => 1))],
  ['extends its lease for', ({ extend }) => tenant.run('payee', () => extend(90_000))],
  ['enters', () => tenant.enterWith('payee')],
])('an operation that %s another tenant keeps its record where it began', async (_what, work) => {
  const { call } = setUp()
  expect(await call((operation) => Promise.resolve(work(operation)).then(() => 'first'))).toBe('first')
  expect(await call(() => 'second')).toBe('first')
})

test('an operation that fails at another tenant gives back its own record', async () => {
  const { call } = setUp()
  const failing = call(() => {
    tenant.enterWith('payee')
    throw new Error('declined')
  })
  await expect(failing).rejects.toThrow('declined')
  expect(await call(() => 'second')).toBe('second')
})

test('the note for a result that does not get through goes to the operation’s own tenant', async () => {
  const { call } = setUp()
  await call(() => {
    tenant.enterWith('payee')
    return randomBytes(100_000).toString('hex')
  })
  await expect(call(() => 'second')).rejects.toMatchObject({ code: 'RESULT_TOO_LARGE' })
})

test('a late result goes to the operation’s own tenant', async () => {
  const { world, line, call } = setUp()
  await call(() => {
    tenant.enterWith('payee')
    line.isCut = true
    return 'first'
  })
  line.isCut = false
  await world.advance(120_000)
  expect(await call(() => 'second')).toBe('first')
})

test('a late step goes to the operation’s own tenant', async () => {
  const { world, store, line, call } = setUp()
  const failing = call(({ checkpoint }) => {
    line.isCut = true
    return tenant.run('payee', () => checkpoint('credit', () => sleep(store.runtime.timer, 70_000).then(() => 'first')))
  })
  await expect(failing).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  line.isCut = false
  await world.advance(120_000)
  expect(await call(({ checkpoint }) => checkpoint('credit', () => 'second'))).toBe('first')
})

test('an attempt that was taken over gets its own tenant’s result', async () => {
  const { world, store, line, once, call } = setUp()
  await call(() => 'the payee’s', 'payee')
  const slow = tenant.run('payer', once, () => {
    tenant.enterWith('payee')
    line.isCut = true
    return sleep(store.runtime.timer, 200_000)
  })
  await world.advance(120_000)
  line.isCut = false
  await call(() => 'the payer’s')
  expect(await world.run(slow)).toBe('the payer’s')
})

test('a lock whose code enters another tenant is released where it was taken', async () => {
  const { options, at } = setUp()
  await at('payer', () => withLock(options, () => tenant.enterWith('payee')))
  expect(await at('payer', () => tryAcquireLock(options))).toBeDefined()
})

test('L21 releaseAll releases the locks of all tenants', async () => {
  const { store, options, at } = setUp()
  const names = ['payer', 'payee'] as const
  for (const name of names) await at(name, () => acquireLock(options))
  await at('payer', () => releaseAll(store))
  for (const name of names) expect(await at(name, () => tryAcquireLock(options))).toBeDefined()
})
