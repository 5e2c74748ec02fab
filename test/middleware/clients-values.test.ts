import { setImmediate } from 'node:timers/promises'
import { acquireLock, makeIdempotent, makeLocked, withIdempotency, withLock } from 'alonce'
import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency, httpIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'

/** What a client has put into its JSON is data: no check for a developer's mistake may take it for one, after an effect. */
const context = { getRemainingTimeInMillis: () => 30_000 }
const common = () => ({ store: memoryStore(), key: (..._: unknown[]) => 'k' })
const book = async (..._: unknown[]) => 'booked'
const DURABLE = '{"DurableExecutionArn":"arn","CheckpointToken":"t"}'

type Order = { readonly note: string }

test.each<[string, string, (order: Order) => unknown]>([
  ['the members of a durable event', DURABLE, (order) => makeLocked(book, common())(order)],
  ['the same beside the context', DURABLE, (order) => makeIdempotent(book, { ...common(), operation: 'book' })(order, context)],
  ['those of Fastify’s reply', '{"request":0,"raw":1}', (order) => makeLocked((a, b) => book(a, b), common())('ann', order)],
  [
    'that of Lambda’s context',
    '{"getRemainingTimeInMillis":0}',
    (order) => makeLocked((a: string, b: Order, c?: object) => book(a, b, c), common())('ann', order),
  ],
  ['that of an open stream', '{"readableEnded":false}', (order) => order],
  ...['null', '17', '{}', 'true'].flatMap((note): [string, string, (order: Order) => unknown][] => [
    [`a lock’s label ${note}`, `{"note":${note}}`, (order) => withLock({ ...common(), label: order.note }, book)],
    [
      `an operation’s label ${note}`,
      `{"note":${note}}`,
      (order) => withIdempotency({ ...common(), operation: 'book', label: order.note }, book),
    ],
  ]),
])('a payout is made once, and its record succeeds, with %s', async (_, body, afterwards) => {
  let payouts = 0
  const handler = idempotentBatch(
    async (record) => {
      payouts++
      return afterwards(JSON.parse(record.body))
    },
    { ...common(), operation: 'payout', onRecordFailure: () => undefined },
  )
  const message = {
    messageId: 'm1',
    eventSourceARN: 'arn:aws:sqs:eu-west-1:1:q',
    body,
    attributes: { ApproximateReceiveCount: '1' },
  }
  const deliver = () => handler({ Records: [message] }, context)
  await deliver()
  expect([await deliver(), payouts]).toEqual([{ batchItemFailures: [] }, 1])
})

test('the members of a durable event fail no call without Lambda’s context', async () => {
  expect(await makeLocked(book, common())(JSON.parse(DURABLE))).toBe('booked')
})

test('I53 a durable event is refused wherever Lambda’s context stands', async () => {
  await expect(makeLocked(book, common())(JSON.parse(DURABLE), {}, context)).rejects.toThrow('is a durable function')
})

test('a label that is a number is shown', async () => {
  const options = common()
  const record = withLock({ ...options, label: JSON.parse('17') }, () => options.store.read('lock/k' as never))
  expect(await record).toMatchObject({ holder: { label: '17' } })
})

const deepArray = (): unknown => JSON.parse(`${'['.repeat(100_000)}${']'.repeat(100_000)}`)

test('a deep array hides no promise behind it: the lock is held until that has settled', async () => {
  const options = common()
  const [, isHeld] = await withLock(options, (lock) => [deepArray(), setImmediate().then(() => lock.remainingMs() > 0)])
  expect(isHeld).toBe(true)
})

test('the lists above a promise are read as often at any depth: a client chooses it', async () => {
  const readsAt = async (depth: number) => {
    let reads = 0
    let list: unknown[] = Object.defineProperty([], 0, { enumerable: true, get: () => ++reads && book() })
    for (let level = 0; level < depth; level++) list = [list]
    const result = await withLock(common(), () => list)
    expect(result.flat(depth)).toEqual(['booked'])
    return reads
  }
  expect(await readsAt(200)).toBe(await readsAt(2))
})

test('only the lists that hold a promise are copied, each once', async () => {
  const rows = Object.assign([1], { count: 1 })
  const shared: unknown[] = [book()]
  shared.push(Promise.resolve(shared))
  const [same, one, other] = await withLock(common(), () => [rows, shared, shared] as const)
  expect([same === rows, one === other, one[0], one[1] === one]).toEqual([true, true, 'booked', true])
})

test.each<[string, string, (order: Order) => Promise<unknown>, string]>([
  [
    'looks like a batch',
    '{"eventSource":"aws:sqs"}',
    async (order) => {
      const options = common()
      const rival = await acquireLock(options)
      return await makeLocked(book, { ...options, onHeld: 'skip', waitMs: 0 })(order).finally(() => rival.release())
    },
    'LOCK_HELD',
  ],
  [
    'has no fingerprint',
    '{"note":1e21}',
    (order) => withIdempotency({ ...common(), operation: 'book', fingerprint: () => order }, book),
    'KEY_INVALID',
  ],
])('as payments.md warns, an inner call refuses a payload that %s', async (_, body, inner, code) => {
  await expect(withIdempotency({ ...common(), operation: 'pay' }, () => inner(JSON.parse(body)))).rejects.toMatchObject({ code })
})

test('a deep array hides no generator behind it', async () => {
  const work = () => [deepArray(), (function* () {})()]
  await expect(withLock(common(), work).then(() => 'done')).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
})

/** As multer makes it of a field such as `items[2000000]`. */
const sparse = (at: number, item: unknown): unknown[] => Object.assign([], { [at]: item })

test('I49 a result with a client’s holes is not walked to its end, which would outlast the lease: it is held', async () => {
  const fields = Array.from({ length: 20 }, () => sparse(50_000, 'x'))
  const options = { ...common(), operation: 'pay', onEvent: () => undefined }
  await withIdempotency(options, () => fields)
  await expect(withIdempotency(options, book).then(() => 'replayed')).rejects.toMatchObject({ code: 'RESULT_NOT_SERIALIZABLE' })
  await withIdempotency({ ...options, key: 'few' }, () => sparse(2, 'x'))
  expect(await withIdempotency({ ...options, key: 'few' }, book)).toEqual([null, null, 'x'])
})

test('I49 so it is when it is the whole answer to a request', async () => {
  const options = { store: memoryStore(), operation: 'pay', onEvent: () => undefined }
  const pay = httpIdempotency(async () => ({ items: sparse(200_000, 'x') }), options)
  const event = { rawPath: '/', headers: { 'idempotency-key': 'k1' }, requestContext: { http: { method: 'POST' } }, body: '' }
  await pay(event, context)
  expect(await pay(event, context)).toMatchObject({ body: expect.stringContaining('RESULT_NOT_SERIALIZABLE') })
})

/** A list with 999 holes, and how often somebody has read one of them, or asked whether it is there. */
function watchedHoles(trap: 'get' | 'has') {
  const asked = vi.fn()
  const look = (list: unknown[], name: string | symbol) => {
    if (name === '500') asked()
    return Reflect[trap](list, name)
  }
  return { asked, list: new Proxy(sparse(999, 'x'), { [trap]: look }) }
}

test('the holes of a short list are not read either: a form can have thousands of those', async () => {
  const { asked, list } = watchedHoles('get')
  await withLock(common(), () => [list])
  expect(asked).not.toHaveBeenCalled()
})

test('those of a record’s key are not walked', async () => {
  const { asked, list } = watchedHoles('has')
  const handler = idempotentBatch(book, {
    ...common(),
    key: () => ({ list }) as never,
    operation: 'pay',
    onRecordFailure: vi.fn(),
  })
  await handler(
    {
      Records: [
        { messageId: 'm1', eventSourceARN: 'arn:aws:sqs:eu-west-1:1:q', body: '', attributes: { ApproximateReceiveCount: '1' } },
      ],
    },
    context,
  ).catch(vi.fn())
  expect(asked).not.toHaveBeenCalled()
})

test('of an array with holes, only the items are awaited', async () => {
  const results = await withLock(common(), () => sparse(50_000, book()))
  expect([Object.keys(results).length, results.length, results.at(-1)]).toEqual([1, 50_001, 'booked'])
})

test('of several promises that fail, the first in the list counts, not the fastest', async () => {
  const late = () => setImmediate().then(() => Promise.reject(new Error('declined')))
  await expect(withLock(common(), () => [late(), Promise.reject(new Error('no mail'))])).rejects.toThrow('declined')
})

test('as keys.md warns, withIdempotency gives a fingerprint no arguments', async () => {
  const fingerprint = vi.fn(() => null)
  await withIdempotency({ ...common(), operation: 'pay', fingerprint, context }, book)
  expect(fingerprint.mock.calls).toEqual([[]])
})

test('a member of a list that throws when it is read fails no call: the function has run', async () => {
  const unreadable = { enumerable: true, get: () => expect.unreachable() }
  const [paid] = await withLock(common(), () => Object.defineProperty([book()], 'cursor', unreadable))
  expect(paid).toBe('booked')
})

test('a list that does not tell its names fails no call either', async () => {
  const [paid] = await withLock(common(), () => new Proxy([book()], { ownKeys: () => expect.unreachable() }))
  expect(paid).toBe('booked')
})

test('a client’s list with a member "forEach" hides no promise beside it', async () => {
  const [paid] = await withLock(common(), () => [book(), Object.assign(['a'], { forEach: '1' })])
  expect(paid).toBe('booked')
})

test.each([2, 2000])('nor does an item that throws when it is read, in a list of %i', async (length) => {
  const unreadable = { enumerable: true, get: () => expect.unreachable() }
  const list = () => Object.defineProperty(Array.from({ length }, book), 0, unreadable)
  expect((await withLock(common(), list)).at(-1)).toBe('booked')
})

test('a member "00" is no second item 0: a query would run for each wait', async () => {
  const run = vi.fn((resolve: (value: string) => void) => resolve('booked'))
  // biome-ignore lint/suspicious/noThenProperty: as a query of Knex
  expect(await withLock(common(), () => Object.assign([{ then: run }], { '00': 'x' }))).toEqual(['booked'])
  expect(run).toHaveBeenCalledOnce()
})

test('a generator that was compiled for ES5 is refused, but not whatever has a member "throw"', async () => {
  const compiled = { next: book, throw: book, return: book, [Symbol.iterator]: () => compiled }
  await expect(withLock(common(), () => compiled)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'fn' })
  const ofResultLibrary = { throw: book, *[Symbol.iterator]() {} }
  for (const value of [Object.assign(['a'], { throw: '1', next: '1' }), ofResultLibrary])
    expect(await withLock(common(), () => value)).toBe(value)
})

test.each(['cause', 'errors'])('the holes of a client’s list in an error’s %s are not walked', async (field) => {
  const has = vi.fn(Reflect.has)
  const list = new Proxy(Object.assign([], { 200000: 'x' }), { has })
  const error = Object.assign(new Error('invalid'), { [field]: list })
  const options = { ...common(), key: 'k', operation: 'pay', onCrash: 'hold' } as const
  await expect(withIdempotency(options, () => Promise.reject(error)).catch((thrown) => thrown === error)).resolves.toBe(true)
  expect(has.mock.calls.length).toBeLessThan(100)
})

test('a client’s list in a member "eventSource" is not made a text: its holes would stop the process', async () => {
  const eventSource = Object.assign(['x'], { join: vi.fn(() => 'x') })
  expect(await makeLocked(book, { ...common(), onHeld: 'skip' })({ eventSource })).toBe('booked')
  expect(eventSource.join).not.toHaveBeenCalled()
})

test('an amount in a subclass of Number is refused as a fingerprint: its members would hide its value', async () => {
  class Price extends Number {
    currency = 'EUR'
  }
  const pay = makeIdempotent(book, { ...common(), operation: 'pay', fingerprint: (order) => order as object })
  await expect(pay({ price: new Price(100) })).rejects.toMatchObject({ code: 'KEY_INVALID' })
})

test('I53 fetchIdempotency refuses the context of a durable function, which it would take for a duplicate after a wait', async () => {
  const durable = { ...context, step: book, runInChildContext: book }
  const pay = fetchIdempotency((_request, _context: object) => new Response('paid'), { store: memoryStore(), operation: 'pay' })
  const request = new Request('http://shop/', { method: 'POST', headers: { 'idempotency-key': 'k' } })
  await expect(pay(request, durable)).rejects.toThrow('is a durable function')
})
