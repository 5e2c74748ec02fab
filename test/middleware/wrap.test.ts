import { getEventListeners } from 'node:events'
import { createServer, IncomingMessage, ServerResponse } from 'node:http'
import { type AddressInfo, Socket } from 'node:net'
import { promisify } from 'node:util'
import { queryObjects } from 'node:v8'
import middy from '@middy/core'
import {
  acquireLock,
  currentLock,
  currentOperation,
  type LambdaContext,
  type Lock,
  makeIdempotent,
  makeLocked,
  tryAcquireLock,
  withIdempotency,
  withLock,
} from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { httpIdempotency } from 'alonce/http'
import middy6 from 'middy6'
import { describe, expect, test, vi } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { memoryStore } from '../../lib/stores/memory.ts'

const context: LambdaContext = { getRemainingTimeInMillis: () => 30_000 }
const options = () => ({ store: memoryStore(), operation: 'pay', key: (id: string) => id })

describe('L36 a generator, whose body runs after the call,', () => {
  test('is refused as the function of withLock, and nothing is sent', async () => {
    const store = memoryStore()
    const refused = withLock({ store, key: 'report' }, function* () {
      yield 1
    })
    await expect(refused).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'fn' })
    expect(await tryAcquireLock({ store, key: 'report' })).toMatchObject({ fence: 1 })
  })

  const rows = async function* (): AsyncGenerator<number> {
    yield expect.unreachable('it runs without its lock')
  }
  const store = memoryStore()
  test.each<[string, () => Promise<unknown>]>([
    ['withLock', () => withLock({ store, key: 'a' }, () => rows())],
    ['makeLocked', () => makeLocked(() => rows(), { store, key: 'a' })()],
    ['withIdempotency', () => withIdempotency({ store, operation: 'a', key: 'a' }, () => rows())],
    ['makeIdempotent', () => makeIdempotent((_id: string) => rows(), options())('a')],
  ])('is refused as a result of %s', async (_name, call) => {
    await expect(call()).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: expect.stringContaining('gives a generator'),
    })
  })
})

describe('what a function has begun is at its end when its lock is,', () => {
  const turns = (work: () => unknown) => {
    const store = memoryStore()
    return Promise.allSettled([1, 2].map(() => withLock({ store, key: 'accounts' }, work)))
  }

  test('L36 an array of promises too: all are awaited, and the first failure counts', async () => {
    const log: string[] = []
    const settle = async (account: string) => {
      log.push(`${account} begins`)
      await new Promise(setImmediate)
      log.push(`${account} ends`)
      return account === 'b' ? Promise.reject(new Error('closed')) : account
    }
    const one = ['a begins', 'c begins', 'a ends', 'c ends']
    expect(await turns(() => ['a', 'c'].map(settle))).toEqual(Array(2).fill({ status: 'fulfilled', value: ['a', 'c'] }))
    expect(log.splice(0)).toEqual([...one, ...one])
    expect(await turns(() => ['b', 'a'].map(settle))).toMatchObject(Array(2).fill({ reason: { message: 'closed' } }))
    expect(log.indexOf('a ends')).toBeLessThan(log.lastIndexOf('b begins'))
  })

  test('a sparse array is not walked hole by hole, which would block the process until its leases end', async () => {
    let looks = 0
    const has = (list: string[], name: string | symbol) => ++looks > 0 && Reflect.has(list, name)
    const items = new Proxy<string[]>(Object.assign([], { 20000: 'a' }), { has })
    expect((await withLock({ store: memoryStore(), key: 'cart' }, () => items)) === items).toBe(true)
    expect(looks).toBeLessThan(100)
  })

  test('and duplicates of an operation get the values', async () => {
    const pay = makeIdempotent((id: string) => [1, 2].map(async (part) => `${id}/${part}`), options())
    expect([await pay('p1'), await pay('p1')]).toEqual(Array(2).fill(['p1/1', 'p1/2']))
  })
})

test('an argument that has every method, as a mock or the stub of a service, is no context and no response', async () => {
  const remote = vi.fn()
  const gateway = new Proxy({}, { get: (_, name) => (name === 'then' ? undefined : name === 'alonce' ? {} : remote) }) // as behind a middleware
  const settle = async (id: string, _gateway: object) => id
  expect(await makeLocked(settle, { store: memoryStore(), key: 'accounts' })('a', gateway)).toBe('a')
  expect(await makeIdempotent(settle, options())('a', gateway)).toBe('a')
  expect(remote).not.toHaveBeenCalled()
})

describe('a proxy that refuses unknown names, as the environment of envalid,', () => {
  const strict = new Proxy(
    { paid: true },
    { get: (it, name) => (name === 'then' ? undefined : (Reflect.get(it, name) ?? expect.fail())) },
  )

  test('I25 comes back from under a lock', async () => {
    expect(await withLock({ store: memoryStore(), key: 'a' }, () => strict)).toBe(strict)
  })

  test('I25 may be an argument', async () => {
    const pay = async (_id: string, { paid }: typeof strict) => paid
    expect(await makeIdempotent(pay, options())('p1', strict)).toBe(true)
    expect(await makeLocked(pay, { store: memoryStore(), key: 'a' })('p1', strict)).toBe(true)
  })
})

describe('a lazy query, as those of Prisma, Knex and Mongoose,', () => {
  /** It begins when somebody waits for it. */
  const lazy = <T>(run: () => Promise<T>): PromiseLike<T> => ({
    // biome-ignore lint/suspicious/noThenProperty: see above
    then: (done, failed) => run().then(done, failed),
  })

  test('runs within its lock and its operation', async () => {
    const store = memoryStore()
    expect(await withLock({ store, key: 'a' }, () => lazy(async () => currentLock().name))).toBe('a')
    const pay = makeIdempotent((_id: string) => lazy(async () => currentOperation().attempt), options())
    expect(await pay('p1')).toBe(1)
  })

  test('that asks for its own lock hears so, and does not wait for itself', async () => {
    const own = { store: memoryStore(), key: 'a' }
    const nested = withLock(own, () => lazy(() => withLock(own, () => 1)))
    await expect(nested).rejects.toMatchObject({ code: 'HELD_BY_CALLER' })
  })
})

describe('work in a queue of the process, where the end of one job starts the next,', () => {
  /** As async.queue, Bottleneck and p-queue before version 10 do it: whoever finds it idle works for all. */
  function queue() {
    const jobs: (() => Promise<void>)[] = []
    let isBusy = false
    async function work(): Promise<void> {
      if (isBusy) return
      isBusy = true
      for (let job = jobs.shift(); job; job = jobs.shift()) await job()
      isBusy = false
    }
    return <T>(job: () => Promise<T>): Promise<T> =>
      new Promise((resolve, reject) => {
        jobs.push(() => job().then(resolve, reject))
        void work()
      })
  }
  const customers = ['ann', 'bob', 'carol']
  const tooLate = {
    status: 'rejected',
    reason: { code: 'CONFIG_INVALID', message: expect.stringContaining('before you queue work') },
  }

  test('docs/guides/payments.md: has its own downstream key when that was read before', async () => {
    const add = queue()
    const pay = makeIdempotent((_id: string) => {
      const key = currentOperation().downstreamKey('charge')
      return add(async () => key)
    }, options())
    expect(new Set(await Promise.all(customers.map((id) => pay(id)))).size).toBe(3)
  })

  test('does not find the operation or the lock of a job that has ended', async () => {
    const [add, store] = [queue(), memoryStore()]
    const pay = makeIdempotent((_id: string) => add(async () => currentOperation().downstreamKey('charge')), options())
    const settle = makeLocked((_id: string) => add(async () => currentLock().fence), { store, key: (id) => id })
    for (const call of [pay, settle])
      expect((await Promise.allSettled(customers.map((id) => call(id)))).at(-1)).toMatchObject(tooLate)
  })
})

type WebHandler = (request: IncomingMessage, response: ServerResponse) => Promise<unknown>
const answer: WebHandler = async (_request, response) => void response.end('paid')
const keyOf = ({ headers }: IncomingMessage) => headers['idempotency-key']

test.each<[string, WebHandler]>([
  ['makeIdempotent', makeIdempotent(answer, { ...options(), key: keyOf })],
  ['makeLocked', makeLocked(answer, { store: memoryStore(), key: keyOf })],
])('%s refuses a handler of Express or node:http at its first request, and says what to use', async (_name, pay) => {
  const server = createServer((request, response) => {
    pay(request, response).catch((error: Error) => response.writeHead(500).end(error.message))
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  try {
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    const response = await fetch(url, { headers: { 'idempotency-key': 'k' } })
    expect([response.status, await response.text()]).toEqual([500, expect.stringContaining('wrap what it calls')])
  } finally {
    server.closeAllConnections()
    server.close()
  }
})

describe('makeIdempotent and the frameworks that hold the response of node:http', () => {
  const request = new IncomingMessage(new Socket())
  const response = new ServerResponse(request)
  const koa = { request: { res: response }, res: response, originalUrl: '/' }
  const fastify = { request: { raw: request }, raw: response }
  const express = Object.assign(request, { res: response, originalUrl: '/' })
  const call = (handler: (...args: object[]) => unknown, args: object[]) =>
    makeIdempotent(handler, { ...options(), key: (..._args: object[]) => 'p1' })(...args)

  test.each([
    ['Koa', async (_context: object) => undefined, [koa]],
    ['Fastify', async (_request: object, _reply: object) => undefined, [fastify.request, fastify]],
  ])('it refuses a handler of %s, whose duplicates would get no answer', async (_name, handler, args) => {
    const refused = { code: 'CONFIG_INVALID', message: expect.stringContaining('wrap what it calls') }
    await expect(call(handler, args)).rejects.toMatchObject(refused)
  })

  test.each([
    ['a handler of Fastify that takes no reply: what it returns is the answer', [fastify.request, fastify]],
    ['a function of Express’ request', [express]],
    ['a function of GraphQL Yoga’s context', [{ request: new Request('http://shop/'), req: request, res: response }]],
  ])('it takes %s', async (_name, args) => {
    expect(await call(async (_request: object) => 'paid', args)).toBe('paid')
  })

  const locked = (handler: (...args: object[]) => unknown) => makeLocked(handler, { store: options().store, key: 'a' })

  test('makeLocked refuses a handler of Fastify that may answer later: Fastify would answer 200 at the release', async () => {
    const later = locked((_request, _reply) => expect.unreachable())
    await expect(later(fastify.request, fastify)).rejects.toThrow(/Make it async/)
    expect(await locked(async (_request, _reply) => 'paid')(fastify.request, fastify)).toBe('paid')
    const bound = (async (_request: object, _reply: object) => 'paid').bind(undefined)
    expect(await locked(bound)(fastify.request, fastify)).toBe('paid')
    expect(await locked((_request) => 'paid')(fastify.request, fastify)).toBe('paid')
  })

  test('makeLocked does not take Koa’s next for a callback, and fail a handler that has done its work', async () => {
    await expect(locked((_context) => undefined)(koa, () => undefined)).resolves.toBeUndefined()
  })
})

test('I39 a function that is refused for its last parameter is told a way that ends, whether it calls back or not', async () => {
  const callsBack = (id: string, _context: object, done: (error: null, paid: string) => void) => done(null, id)
  const promises = async (id: string, _context: object, _unused?: unknown) => id
  const context = { getRemainingTimeInMillis: () => 5000 }
  const call = (fn: typeof promises) => makeIdempotent(fn, options())('p1', context, vi.fn())
  const { message } = await call(promises).catch((error) => error)
  const ways = /Wrap (.+) if it calls that, or else (.+)\.$/.exec(message)?.slice(1) ?? []
  const wrapped = ways.map((way, at) => new Function('promisify', 'fn', `return ${way}`)(promisify, [callsBack, promises][at]))
  expect(await Promise.all(wrapped.map(call))).toEqual(['p1', 'p1'])
})

test('an async function with an optional third parameter takes no callback; another one does', async () => {
  const pay = async (id: string, _: LambdaContext, currency?: string) => `${id} in ${currency ?? 'EUR'}`
  expect(await makeIdempotent(pay, options())('p1', context)).toBe('p1 in EUR')
  const calling = (_id: string, _: LambdaContext, done?: (error: null) => void) => done?.(null)
  await expect(makeIdempotent(calling, options())('p1', context)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
})

test('a bound async method may be given a function, as an unbound one may', async () => {
  const bound = (async (id: string, format: (id: string) => string) => format(id)).bind(undefined)
  expect(await makeIdempotent(bound, options())('p1', (id) => `paid ${id}`)).toBe('paid p1')
})

test('I53 an argument that has steps and waits is not always the context of a durable function', async () => {
  const motor = { step: async () => 'moved', wait: async () => undefined }
  const move = makeIdempotent((_id: string, { step }: typeof motor) => step(), options())
  expect(await move('m1', motor)).toBe('moved')
})

test('I53 withLock refuses the context of a durable function, as withIdempotency does', async () => {
  const durable = { ...context, step: async () => undefined, runInChildContext: async () => undefined }
  const refused = { code: 'CONFIG_INVALID', message: expect.stringContaining('is a durable function') }
  const own = { store: memoryStore(), key: 'a', context: durable }
  await expect(withLock(own, () => 1)).rejects.toMatchObject(refused)
  await expect(withIdempotency({ ...own, operation: 'pay' }, () => 1)).rejects.toMatchObject(refused)
})

test.each<[string, unknown[]]>([
  ['gRPC', [{ sendMetadata: () => undefined }, () => undefined]],
  ['a streamed response of Lambda', [{}, { setContentType: () => undefined }, context]],
])('a handler of %s, whose answer can’t be stored, is refused before it runs', async (_, args) => {
  const handler = makeIdempotent(async (..._args: unknown[]) => expect.unreachable(), { ...options(), key: (..._args) => 'p1' })
  await expect(handler(...args)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'fn' })
})

test('a method of NestJS that gets the call of gRPC last, and returns its answer, runs', async () => {
  const method = makeIdempotent(async (_id: string, _metadata: object, _call: object) => 'paid', {
    ...options(),
    key: (id) => id,
  })
  expect(await method('p1', { setContentType: () => undefined }, { sendMetadata: () => undefined })).toBe('paid')
})

test('L36 an Observable is refused: it would run after the release', async () => {
  const observable = { pipe: () => undefined, subscribe: () => undefined, connect: () => undefined }
  for (const value of [observable, [observable], [1, [observable]]])
    await expect(withLock({ store: memoryStore(), key: 'k' }, () => value)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
})

test('L36 the promises beside such an Observable are waited for first', async () => {
  const observable = { pipe: () => undefined, subscribe: () => undefined }
  let wasHeld = false
  const debit = (lock: Lock) => new Promise(setImmediate).then(() => (wasHeld = lock.remainingMs() > 0))
  const call = withLock({ store: memoryStore(), key: 'k' }, (lock) => [debit(lock), observable])
  await expect(call).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  expect(wasHeld).toBe(true)
})

test('a waiter leaves nothing on a signal that lives as long as the process', async () => {
  const [store, { signal }] = [memoryStore(), new AbortController()]
  // On Node 22, the signal would keep an entry for each of these.
  using any = vi.spyOn(AbortSignal, 'any')
  const held = await acquireLock({ store, key: 'k' })
  const waiters = [1, 2, 3].map(() => withLock({ store, key: 'k', waitMs: 60_000, signal }, () => undefined))
  await expect.poll(() => getEventListeners(signal, 'abort')).toHaveLength(3)
  // Node holds what removes a listener with the option `signal` only weakly.
  queryObjects(AbortController)
  await held.release()
  await Promise.all(waiters)
  expect(getEventListeners(signal, 'abort')).toEqual([])
  expect(any).not.toHaveBeenCalled()
})

test('several locks are handed over in the order of their keys', async () => {
  const names = await withLock({ store: memoryStore(), keys: ['zoe', 'ann', 'zoe'] }, ({ locks }) =>
    locks.map(({ name }) => name),
  )
  expect(names).toEqual(['zoe', 'ann'])
})

test('data that have the names of an Observable’s methods are a result', async () => {
  const order = { pipe: '3/4 in', subscribe: true }
  expect(await withLock({ store: memoryStore(), key: 'k' }, () => order)).toBe(order)
})

test('a function that is given the call of gRPC, and returns its answer, runs', async () => {
  const unary = makeIdempotent(async (_call: object) => 'paid', { ...options(), key: () => 'p1' })
  expect(await unary({ sendMetadata: () => undefined })).toBe('paid')
})

test('a handler of Fastify is refused behind a wrapper that hides its parameters', async () => {
  const handler = makeIdempotent(async (..._args: object[]) => 'ran', { ...options(), key: (..._args) => 'p1' })
  const reply = { request: {}, raw: new ServerResponse(new IncomingMessage(new Socket())) }
  await expect(handler({}, reply)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'fn' })
})

test('so is a method of NestJS that takes the reply behind a parameter with a default', async () => {
  const method = async (_body: object, _currency = 'EUR', _reply?: object) => 'ran'
  const handler = makeIdempotent(method, { ...options(), key: () => 'p1' })
  const reply = { request: {}, raw: new ServerResponse(new IncomingMessage(new Socket())) }
  await expect(handler({}, 'EUR', reply)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'fn' })
})

test.each([
  ['debounce', [50]],
  ['throttle', [5, 100]],
])('a function of util.%s is refused: its callers would get each other’s receipts', (name, settings) => {
  // The types of Node lack both.
  const limited = Reflect.get(process.getBuiltinModule('node:util'), name)(async () => 'paid', ...settings)
  expect(() => makeIdempotent(limited, { store: memoryStore(), operation: 'pay', key: () => 'k' })).toThrow('around')
  expect(() => makeLocked(limited, { store: memoryStore(), key: 'k' })).toThrow('around')
})

test('a function that takes Fastify’s reply alone is refused: a 502 that it sends would be replayed as 200', async () => {
  const handler = makeIdempotent(async (_reply: object) => 'ran', { ...options(), key: () => 'p1' })
  const reply = { request: {}, raw: new ServerResponse(new IncomingMessage(new Socket())) }
  await expect(handler(reply)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'fn' })
})

test('L23 a lock’s key does not get the this of the call: a method that has lost its object would name another lock', async () => {
  const keys = {
    prefix: 'bank',
    account(id: string) {
      return `${this.prefix}:${id}`
    },
  }
  const accounts = { settle: makeLocked(async (_id: string) => 'ran', { store: memoryStore(), key: keys.account }) }
  await expect(accounts.settle('a1')).rejects.toMatchObject({ code: 'CONFIG_INVALID', message: expect.stringContaining('this') })
})

describe.each([
  ['6', middy6],
  ['7', middy],
])('I32 middy %s within a wrapper', (_, make) => {
  const inner = () => (make as typeof middy)(async () => ({ statusCode: 201 }), { timeoutEarlyInMillis: 0 })
  const once = () => ({ store: memoryStore(), operation: 'pay' })

  test.each([
    ['makeIdempotent', () => makeIdempotent(inner(), { ...once(), key: () => 'k' })],
    ['makeLocked', () => makeLocked(inner(), { store: memoryStore(), key: 'k' })],
    ['httpIdempotency', () => httpIdempotency(inner() as never, once())],
    ['idempotentBatch', () => idempotentBatch(inner() as never, { ...once(), key: () => 'k' })],
  ])('is refused by %s: its early time-out would count as the handler’s end', (_name, wrap) => {
    expect(wrap).toThrow('timeoutEarlyInMillis')
  })

  test('runs behind a function of one’s own, as the error says', async () => {
    const handler = inner()
    const pay = makeIdempotent((event: object, context: object) => handler(event, context as never), {
      ...once(),
      key: () => 'k',
    })
    expect(await pay({}, {})).toEqual({ statusCode: 201 })
  })
})

test('an async iterable is no fingerprint: all would be the same', async () => {
  const charge = vi.fn(async () => 'paid')
  // As those of node:stream/iter: their prototype has none, as that of a plain object.
  const fingerprint = () => Object.create({ __proto__: null, async *[Symbol.asyncIterator]() {} })
  const pay = makeIdempotent(charge, { store: memoryStore(), operation: 'pay', key: () => 'k', fingerprint })
  await expect(pay()).rejects.toThrow('JSON does not show whole')
  expect(charge).not.toHaveBeenCalled()
})

class Err {
  readonly error = new Error('The look-up has failed.')
}

test.each([[{ success: false, errors: ['not found'], result: null }], [new Err()]])(
  'I59 reconcile may not hand on a provider’s answer that happens to look like a decision: %j',
  async (answer) => {
    const store = memoryStore()
    const key = onceKey('pay', { key: 'k' })
    await store.execute({ type: 'once.begin', key, owner: 'dead', leaseMs: 100, retainMs: 86_400_000, hold: true })
    const options = {
      store,
      operation: 'pay',
      key: 'k',
      waitMs: 30_000,
      onCrash: { reconcile: () => answer },
      onEvent: () => undefined,
    }
    await expect(withIdempotency(options, () => 'charged')).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'onCrash' })
  },
)
