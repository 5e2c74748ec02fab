import { withLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency, httpIdempotency } from 'alonce/http'
import { idempotent } from 'alonce/middy'
import { describe, expect, test } from 'vitest'
import { withIdempotency } from '../../lib/idempotency/once.ts'
import { planOf } from '../../lib/idempotency/options.ts'
import { jsonCodec } from '../../lib/idempotency/result-encoding.ts'
import { makeIdempotent, makeLocked } from '../../lib/middleware/wrap.ts'
import { memoryStore } from '../../lib/stores/memory.ts'

const store = memoryStore()
const valid = { store, operation: 'charge', key: () => 'p1' }
const codec = { id: 'mine', encode: jsonCodec.encode, decode: jsonCodec.decode }

test.each<[string, object]>([
  ['store', { store: undefined }],
  ['store', { store: {} }],
  ['operation', { operation: undefined }],
  ['operation', { operation: '' }],
  ['operation', { operation: 'undefined' }],
  ['operation', { operation: 'undefined-order' }],
  ['operation', { operation: 'charge-[object Promise]' }],
  ['operation', { operation: 'x'.repeat(129) }],
  ['operation', { operation: '\ud800' }],
  ['onMissingKey', { onMissingKey: 'ignore' }],
  ['fingerprint', { fingerprint: 'body' }],
  ['leaseMs', { leaseMs: 0 }],
  ['leaseMs', { leaseMs: Number.NaN }],
  ['leaseMs', { leaseMs: '30s' }],
  ['leaseMs', { leaseMs: 86_400_001 }],
  ['waitMs', { waitMs: -1 }],
  ['waitMs', { waitMs: Number.POSITIVE_INFINITY }],
  ['retainMs', { retainMs: 0 }],
  ['onError', { onError: 'ignore' }],
  ['onError', { onError: 'hold' }],
  ['onCrash', { onCrash: 'reconcile' }],
  ['onStoreUnavailable', { onStoreUnavailable: 'retry' }],
  ['onUnstorable', { onUnstorable: 'drop' }],
  ['codec', { codec: { id: 'x' } }],
  ['codec', { codec: { ...codec, id: 'json' } }],
  ['codec', { codec: { ...codec, id: 2 } }],
  ['codec', { codec: { ...codec, id: 'a+b' } }],
  ['onEvent', { onEvent: 'log' }],
  ['fingerprnt', { fingerprnt: () => 1 }],
])('a wrong %s is CONFIG_INVALID at construction: %o', (option, wrong) => {
  const make = () => makeIdempotent(async () => 1, { ...valid, ...wrong } as never)
  expect(make).toThrow(
    expect.objectContaining({ code: 'CONFIG_INVALID', option, message: expect.stringContaining(`"${option}"`) }),
  )
})

describe('options that are an instance of a class would lose its methods: refused', () => {
  class Options {
    readonly store = store
    readonly operation = 'charge'
    scope(): string {
      return 'acme'
    }
  }
  const keyed = Object.assign(new Options(), { key: () => 'p1' })
  const lock = Object.assign(Object.create({ leaseMs: 1000 }), { store, key: 'a' })
  test.each<[string, () => unknown]>([
    ['makeIdempotent', () => makeIdempotent(() => 1, keyed)],
    ['withIdempotency', () => withIdempotency(keyed, () => 1)],
    ['httpIdempotency', () => httpIdempotency(async (_event: object) => 1, new Options())],
    ['fetchIdempotency', () => fetchIdempotency(() => new Response(), new Options())],
    ['idempotentBatch', () => idempotentBatch(() => 1, keyed)],
    ['middy', () => idempotent(keyed)],
    ['makeLocked', () => makeLocked(() => 1, lock)],
    ['withLock', () => withLock(lock, () => 1)],
  ])('%s', async (_name, use) => {
    await expect((async () => use())()).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'options' })
  })

  test('but the methods of onCrash may use "this"', async () => {
    const onCrash = { answer: 'hold', reconcile: reconcileByThis }
    function reconcileByThis(this: { readonly answer: string }): never {
      return this.answer as never
    }
    expect(await planOf({ ...valid, onCrash }).reconcile?.({} as never)).toBe('hold')
  })
})

test('a missing key option is CONFIG_INVALID, a key that happens to be undefined is KEY_MISSING', async () => {
  const { key: _, ...without } = valid
  expect(() => planOf(without as never)).toThrow(expect.objectContaining({ code: 'CONFIG_INVALID', option: 'key' }))
  const call = withIdempotency({ ...valid, key: undefined }, () => 1)
  await expect(call).rejects.toMatchObject({ code: 'KEY_MISSING' })
})

test('withIdempotency rejects, and never throws', async () => {
  const call = withIdempotency({ ...valid, operation: '' }, () => 1)
  await expect(call).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'operation' })
})

test('a lease below the store’s least is refused with the number in the sentence', () => {
  const slow = {
    ...store,
    capabilities: { minLeaseMs: 3000, maxResultBytes: 1 },
    execute: store.execute,
    read: store.read,
    now: store.now,
  }
  expect(() => planOf({ ...valid, store: slow, leaseMs: 2999 })).toThrow(/from 3000/)
  expect(planOf({ ...valid, store: slow, leaseMs: 3000.2 }).leaseMs).toBe(3001)
})

test('the defaults', () => {
  const { store: _, key, onError, ...rest } = planOf(valid)
  expect(rest).toEqual({
    operation: 'charge',
    scope: undefined,
    fingerprint: undefined,
    fingerprintVersion: 0,
    storeWhen: undefined,
    onMissingKey: 'reject',
    leaseMs: 60_000,
    waitMs: 0,
    retainMs: 86_400_000,
    hold: false,
    onFailure: 'retry',
    onStoreUnavailable: 'reject',
    onUnstorable: 'hold',
    codec: jsonCodec,
    label: undefined,
    onEvent: undefined,
  })
  expect([key([]), onError(new Error('x'))]).toEqual(['p1', 'retry'])
})

describe('the wrapped function', () => {
  test('keeps this, name and arguments, and of an async function shows at most two parameters', async () => {
    class Shop {
      readonly fee = 1
      pay = makeIdempotent(
        async function pay(this: Shop, _id: string, amount: number, _three: number) {
          return this.fee + amount
        },
        { store, operation: 'pay', key: (id) => id },
      )
    }
    const shop = new Shop()
    expect(await shop.pay('a', 5, 0)).toBe(6)
    expect([shop.pay.name, shop.pay.length]).toEqual(['pay', 2])
    expect(makeIdempotent((_a: string) => 1, { store, operation: 'one', key: (a) => a })).toHaveLength(1)
  })

  test('a function that throws before its first await rejects', async () => {
    const broken = makeIdempotent(
      (_id: string): number => {
        throw new Error('at once')
      },
      { store, operation: 'broken', key: (id) => id },
    )
    await expect(broken('a')).rejects.toThrow('at once')
  })

  test('an error of the key function comes out as it is, and nothing runs', async () => {
    const wrapped = makeIdempotent(async (event: { body?: { id: string } }) => event, {
      store,
      operation: 'deep',
      key: (event) => (event.body as { id: string }).id,
    })
    await expect(wrapped({})).rejects.toThrow(TypeError)
  })
})
