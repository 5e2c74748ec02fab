import { runInNewContext } from 'node:vm'
import middy from '@middy/core'
import { acquireLock, makeLocked, tryAcquireLock, withIdempotency, withLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency, httpIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { idempotent, locked } from 'alonce/middy'
import { expect, test, vi } from 'vitest'

const common = () => ({ store: memoryStore(), onEvent: () => undefined })
const once = () => ({ ...common(), operation: 'charge' })
const sloppy = new Function('return this.id + ":may"') as () => string
const post = () => new Request('http://shop/', { method: 'POST', headers: { 'idempotency-key': 'k' } })

test.each<[string, (work: () => Promise<Response>) => Promise<unknown>]>([
  ['withLock', (work) => withLock({ ...common(), key: sloppy }, work)],
  ['acquireLock', (work) => acquireLock({ ...common(), key: sloppy }).then(work)],
  ['makeLocked', (work) => makeLocked(work, { ...common(), key: sloppy })()],
  ['locked', (work) => middy(work).use(locked({ ...common(), key: sloppy }))({}, {} as never)],
  ['fetchIdempotency', (work) => fetchIdempotency(work, { ...once(), fingerprint: sloppy })(post())],
  ['a spread', (work) => withIdempotency({ ...once(), key: 1, fingerprint: new Function('return { ...this }') as never }, work)],
])('a method that has lost its object names nothing: %s', async (_where, call) => {
  const work = vi.fn(async () => new Response())
  await expect(call(work)).rejects.toThrow('without this')
  expect(work).not.toHaveBeenCalled()
})

const scope = (_: unknown, session?: { readonly user: string }) => session?.user ?? 'guest'

test.each<[string, () => unknown]>([
  ['fetchIdempotency', () => fetchIdempotency(async () => new Response(), { ...once(), scope })],
  ['httpIdempotency', () => httpIdempotency(async () => ({ statusCode: 200 }), { ...once(), scope })],
  ['idempotentBatch', () => idempotentBatch(async () => undefined, { ...once(), key: () => 1, scope })],
  ['idempotent', () => idempotent({ ...once(), key: () => 1, scope })],
])('I22 %s refuses a scope that waits for a second argument: all callers would be one', (_where, wrap) => {
  expect(wrap).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', option: 'scope' }))
})

test('a fingerprint may not hide members in an array, but may be a match', async () => {
  const pay = (payload: unknown) => withIdempotency({ ...once(), key: 1, fingerprint: () => payload as never }, () => 'paid')
  await expect(pay(Object.assign(['voucher'], { cents: 5 }))).rejects.toMatchObject({ code: 'KEY_INVALID' })
  await expect(pay({ byEan: Object.assign([], { 17: 1, 4006381333931: 5 }) })).rejects.toMatchObject({ code: 'KEY_INVALID' })
  await expect(pay(Object.assign([1], { '-1': 5 }))).rejects.toMatchObject({ code: 'KEY_INVALID' })
  class Cart extends Array {
    readonly #cents = 5
    get cents(): number {
      return this.#cents
    }
  }
  await expect(pay(new Cart())).rejects.toMatchObject({ code: 'KEY_INVALID' })
  expect(await pay('5 EUR'.match(/\d+/))).toBe('paid')
})

test('a getter that a polyfill has given to all arrays, as core-js does, hides nothing', async () => {
  const list = runInNewContext('Object.defineProperty(Array.prototype, "lastItem", { get() {} }); [5]')
  expect(await withIdempotency({ ...once(), key: 1, fingerprint: () => list }, () => 'paid')).toBe('paid')
})

test('a form’s field `x[1000000]` is refused before its holes are walked; `x[1]` is not', async () => {
  let looks = 0
  const count = (how: 'get' | 'has') => (list: string[], name: string | symbol) => ++looks && Reflect[how](list, name)
  const sparse = new Proxy<string[]>(Object.assign([], { 1000000: 'a' }), { get: count('get'), has: count('has') })
  const pay = (x: string[]) => withIdempotency({ ...once(), key: 1, fingerprint: () => ({ x }) }, () => 'paid')
  await expect.soft(pay(sparse)).rejects.toMatchObject({ code: 'KEY_INVALID' })
  await expect.soft(withIdempotency({ ...once(), key: sparse }, () => 1)).rejects.toMatchObject({ code: 'KEY_MISSING' })
  await expect.soft(acquireLock({ ...common(), keys: sparse })).rejects.toMatchObject({ code: 'KEY_INVALID' })
  expect(looks).toBeLessThan(100_000)
  expect(await pay(Object.assign([], { 1: 'a' }))).toBe('paid')
})

test.each(['key', 'scope', 'fingerprint'])(
  'I36 withIdempotency refuses a %s with a parameter: it gets no value',
  async (option) => {
    const given = { ...once(), key: 1, [option]: (id: string) => `order-${id}` }
    await expect(withIdempotency(given, () => 'paid')).rejects.toMatchObject({ code: 'CONFIG_INVALID', option })
  },
)

const account = (id?: string) => ['account', id ?? 'house']

test.each<[string, string, () => Promise<unknown>]>([
  ['withLock', 'key', () => withLock({ ...common(), key: account }, () => 'paid')],
  ['withLock', 'keys', () => withLock({ ...common(), keys: account }, () => 'paid')],
  ['acquireLock', 'key', () => acquireLock({ ...common(), key: account })],
  ['tryAcquireLock', 'key', () => tryAcquireLock({ ...common(), key: account })],
])(
  '%s refuses a %s with a parameter: it would lock another name than makeLocked with the same options',
  async (_, option, call) => {
    await expect(call()).rejects.toMatchObject({ code: 'CONFIG_INVALID', option })
  },
)

test.each<[string, string, () => unknown]>([
  ['key', 'idempotentBatch', () => idempotentBatch(async () => undefined, { ...once(), key: scope })],
  [
    'fingerprint',
    'idempotentBatch',
    () => idempotentBatch(async () => undefined, { ...once(), key: () => 1, fingerprint: scope }),
  ],
  ['key', 'idempotent', () => idempotent({ ...once(), key: scope })],
  ['fingerprint', 'idempotent', () => idempotent({ ...once(), key: () => 1, fingerprint: scope })],
  ['key', 'locked', () => locked({ store: once().store, key: scope })],
])('I22 a %s that waits for a second argument is refused by %s', (option, _where, make) => {
  expect(make).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', option }))
})

test('I38 a client can’t hide the amount behind __proto__, nor in an array that poses as a match', async () => {
  const pay = (payload: object) => withIdempotency({ ...once(), key: 1, fingerprint: () => payload }, () => 'paid')
  const copied = Object.assign({ currency: 'EUR' }, JSON.parse('{"__proto__":{"cents":1000,"constructor":1}}'))
  await expect.soft(pay(copied)).rejects.toMatchObject({ code: 'KEY_INVALID' })
  const farther = Object.assign(Object.create(Object.create({ cents: 1000 })), { currency: 'EUR' })
  await expect.soft(pay(farther)).rejects.toMatchObject({ code: 'KEY_INVALID' })
  await expect
    .soft(pay(Object.assign(['x'], { cents: 1000, index: 0, input: '', groups: '' })))
    .rejects.toMatchObject({ code: 'KEY_INVALID' })
  for (const prototype of [null, Object.create(null), { kind: 'order', total: () => 5 }])
    expect(await pay(Object.assign(Object.create(prototype), { cents: 5 }))).toBe('paid')
  expect(await pay({ match: /(?<cents>5)(x)?/d.exec('5 EUR') })).toBe('paid')
})

test.each([
  ['one name with commas', Object.assign([], { 2: 'x', cents: 1000, '2,index,input,groups': '' })],
  ['__proto__', Object.assign(['x'], JSON.parse('{"__proto__":{"cents":1000}}'))],
])('I38 nor in an array, by %s', async (_how, payload) => {
  const paid = withIdempotency({ ...once(), key: 1, fingerprint: () => payload }, () => 'paid')
  await expect(paid).rejects.toMatchObject({ code: 'KEY_INVALID' })
})

test('I21 a client’s __proto__ can’t pose as that of plain objects: all ids would be one key', async () => {
  const key = Object.assign({ shop: 1 }, JSON.parse('{"__proto__":{"isPrototypeOf":1,"id":7}}'))
  await expect(withIdempotency({ ...once(), key }, () => 'paid')).rejects.toMatchObject({ code: 'KEY_INVALID' })
})
