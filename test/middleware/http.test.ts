import { AsyncResource } from 'node:async_hooks'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Readable } from 'node:stream'
import { setImmediate } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import middy from '@middy/core'
import { acquireLock, currentOperation, makeLocked, withIdempotency, withLock } from 'alonce'
import { fetchIdempotency, type HttpIdempotencyOptions, httpIdempotency, isFinalStatus } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import type { APIGatewayProxyEventV2 } from 'aws-lambda'
import { Hono } from 'hono'
import { mount } from 'hono/mount'
import { timeout } from 'hono/timeout'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { faultyStore } from '../../lib/testing/faulty-store.ts'
import { albEvent, httpEvent, restEvent } from '../scenarios/http/entrances.ts'
import { collectGarbage } from '../support/garbage.ts'
import { World } from '../support/world.ts'

const options = () => ({ store: memoryStore(), operation: 'pay' })
const context = { getRemainingTimeInMillis: () => 60_000 }
const sent = { headers: { 'Idempotency-Key': 'k1' }, body: '{"cents":5}' }
const post = (body: string = '{}', headers: Record<string, string> = {}): Request =>
  new Request('https://api.example.com/payments', { method: 'POST', body, headers: { 'idempotency-key': 'k1', ...headers } })
/** It has arrived whole. */
const hungUp = (): Request => new Request(post('{}', { 'content-length': '2' }), { signal: AbortSignal.abort() })

describe('options are checked when the handler is made', () => {
  const fine = async (): Promise<object> => ({})
  const answers = async (): Promise<Response> => new Response()
  const valid = options()
  const streaming = Object.assign(async () => undefined, { [Symbol.for('aws.lambda.runtime.handler.streaming')]: 'response' })
  test.each([
    ['options', () => httpIdempotency(fine, undefined as never)],
    ['operation', () => httpIdempotency(fine, { store: valid.store } as never)],
    ['store', () => fetchIdempotency(answers, { ...valid, store: {} as never })],
    ['key', () => httpIdempotency(fine, { ...valid, key: 'k' } as never)],
    ['predecessor', () => httpIdempotency(fine, { ...valid, predecessor: {} } as never)],
    ['fingerprnt', () => httpIdempotency(fine, { ...valid, fingerprnt: 1 } as never)],
    ['fingerprint', () => httpIdempotency(fine, { ...valid, fingerprint: 'body' as never })],
    ['fingerprint', () => fetchIdempotency(answers, { ...valid, fingerprint: (_, body, account?: string) => [account, body] })],
    ['isRefusal', () => httpIdempotency(fine, { ...valid, isRefusal: () => true } as never)],
    ['storeWhen', () => httpIdempotency(fine, { ...valid, storeWhen: 500 as never })],
    ['storeWhen', () => httpIdempotency(fine, { ...valid, storeWhen: (status) => ({ 200: true })[status] as boolean })],
    ['storeWhen', () => httpIdempotency(fine, { ...valid, storeWhen: ((response: Response) => response.ok) as never })],
    ['storeWhen', () => httpIdempotency(fine, { ...valid, storeWhen: (({ status }: Response) => status !== 503) as never })],
    ['methods', () => httpIdempotency(fine, { ...valid, methods: [] })],
    ['methods', () => httpIdempotency(fine, { ...valid, methods: ['*'] })],
    ['methods', () => httpIdempotency(fine, { ...valid, methods: ['ANY'] })],
    ['header', () => httpIdempotency(fine, { ...valid, header: 'Idempotency Key' })],
    ['methods', () => httpIdempotency(fine, { ...valid, methods: 'POST' as never })],
    ['omitHeaders', () => httpIdempotency(fine, { ...valid, omitHeaders: ['a:b'] })],
    ['statuses.mismatch', () => httpIdempotency(fine, { ...valid, statuses: { mismatch: 200 } })],
    ['statuses', () => httpIdempotency(fine, { ...valid, statuses: 503 as never })],
    ['statuses.conflict', () => httpIdempotency(fine, { ...valid, statuses: { conflict: 409 } as never })],
    ['handler', () => httpIdempotency('index.handler' as never, valid)],
    ['handler', () => httpIdempotency(streaming, valid)],
    ['handler', () => httpIdempotency(((_event: object, _stream: object, _context: object) => undefined) as never, valid)],
    ['handler', () => fetchIdempotency(undefined as never, valid)],
  ])('%s', (option, make) => {
    expect(make).toThrowError(expect.objectContaining({ code: 'CONFIG_INVALID', option }))
  })
})

describe('streams are refused, and what they were for does not happen again', () => {
  test.each([
    ['a web stream', () => new ReadableStream()],
    ['a stream of Node', () => ({ pipe: () => undefined })],
    ['an iterator', () => (async function* () {})()],
  ])('%s as the body of a Lambda response', async (_what, body) => {
    let runs = 0
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 200, body: body(), runs: ++runs }), options())
    await expect(handler(httpEvent(sent), context)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'handler' })
    expect(await handler(httpEvent(sent), context)).toMatchObject({ statusCode: 500 })
    expect(runs).toBe(1)
  })

  test('a stream beside its status, as @fastify/aws-lambda gives it', async () => {
    const handler = httpIdempotency(
      async (_event: object) => ({ meta: { statusCode: 502 }, stream: Readable.from(['no']) }),
      options(),
    )
    await expect(handler(httpEvent(sent), context)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'handler' })
  })

  test('server-sent events as a Response', async () => {
    let [runs, cancelled] = [0, false]
    const handler = fetchIdempotency(() => {
      runs++
      const body = new ReadableStream({
        cancel: () => {
          cancelled = true
        },
      })
      return new Response(body, { headers: { 'Content-Type': 'text/event-stream; charset=utf-8' } })
    }, options())
    await expect(handler(post())).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
    const refused = await handler(post())
    expect([refused.status, (await refused.json()) as object]).toMatchObject([500, { code: 'RESULT_NOT_SERIALIZABLE' }])
    expect([runs, cancelled]).toEqual([1, true])
  })

  test('so is one whose clone is still read', async () => {
    const events = new Response(new ReadableStream(), { headers: { 'Content-Type': 'text/event-stream' } })
    await expect(fetchIdempotency(async () => events.clone(), options())(post())).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
    })
  })
})

test('a body that is a stream of texts is stored: servers send it, though fetch wants bytes', async () => {
  const handler = fetchIdempotency(async () => new Response(ReadableStream.from(['paid ', '5 €']) as never), options())
  await handler(post())
  expect(await (await handler(post())).text()).toBe('paid 5 €')
})

test.each([(status: number) => status < 600, (status: number) => !status.toString().startsWith('6')])(
  'a storeWhen that is true of every status is taken: %s',
  (storeWhen) => expect(() => fetchIdempotency(() => new Response(), { ...options(), storeWhen })).not.toThrow(),
)

test('a stream that fills one buffer again and again is stored as it was sent', async () => {
  async function* reusing() {
    const buffer = Buffer.alloc(1)
    for (const letter of 'ABC') yield await setImmediate().then(() => buffer.fill(letter))
  }
  const handler = fetchIdempotency(async () => new Response(ReadableStream.from(reusing())), options())
  await handler(post())
  expect(await (await handler(post())).text()).toBe('ABC')
})

test('a stream beyond 64 MiB ends within the operation, is not encoded, which takes eight times its memory, and runs once', async () => {
  const [piece, pieces] = [Buffer.alloc(2 ** 20), 70]
  const [ship, encode] = [vi.fn(() => 'shipped'), vi.fn(() => new Uint8Array())]
  async function* film() {
    yield* Array(pieces).fill(piece)
    await currentOperation().checkpoint('ship', ship)
  }
  const codec = {
    id: 'watched',
    encode: (value: unknown) => (value === 'shipped' ? piece.subarray(0, 1) : encode()),
    decode: String,
  }
  const handler = fetchIdempotency(async () => new Response(ReadableStream.from(film())), { ...options(), codec })
  const first = await handler(post())
  expect([ship.mock.calls.length, encode.mock.calls.length]).toEqual([1, 0])
  expect((await first.arrayBuffer()).byteLength).toBe(pieces * piece.length)
  expect(await (await handler(post())).json()).toMatchObject({ code: 'RESULT_TOO_LARGE' })
  expect(ship).toHaveBeenCalledOnce()
})

test('a stream that breaks off beyond 64 MiB can be cancelled: SvelteKit does not catch that', async () => {
  function* film() {
    yield new Uint8Array(2 ** 26 + 1)
    throw new Error('gone')
  }
  const first = await fetchIdempotency(async () => new Response(ReadableStream.from(film())), options())(post())
  await expect(first.body?.cancel()).resolves.toBeUndefined()
})

test.each([
  [9000, 1, 200],
  [20_000, 1, 413],
  [20_000, 1000, 200],
])(
  'a request in %i chunks of %i bytes gets %i: each takes far more memory than a size limit counts',
  async (chunks, bytes, status) => {
    const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => undefined)
    onTestFinished(() => warn.mockRestore())
    const body = ReadableStream.from(Array.from({ length: chunks }, () => Buffer.alloc(bytes, 'x')))
    const echo = vi.fn(async (request: Request) => Response.json((await request.text()).length))
    const answer = await fetchIdempotency(echo, options())(new Request(post(), { body, duplex: 'half' } as RequestInit))
    expect([answer.status, echo.mock.calls.length]).toEqual([status, status === 200 ? 1 : 0])
    if (status === 200) expect(await answer.json()).toBe(chunks * bytes)
  },
)

test('the fingerprint of a request gets its body in a buffer of its own: Node’s pool has the amounts of others', async () => {
  const fingerprint = (_: Request, body: Uint8Array) => new DataView(body.buffer).getUint8(0)
  const pay = fetchIdempotency(() => new Response('paid'), { ...options(), fingerprint })
  const statuses: number[] = []
  for (const cents of [1, 1, 2]) statuses.push((await pay(new Request(post(), { body: Uint8Array.of(cents) }))).status)
  expect(statuses).toEqual([200, 200, 422])
})

test('a response that is its own clone, as that of @whatwg-node/fetch, keeps its body for the first caller', async () => {
  const response = new Response('paid')
  const read = response.arrayBuffer.bind(response)
  let bytes: Promise<ArrayBuffer> | undefined
  const arrayBuffer = () => (bytes ??= read())
  Object.defineProperties(response, {
    clone: { value: () => response },
    arrayBuffer: { value: arrayBuffer },
    bodyUsed: { value: false },
  })
  await fetchIdempotency(async () => response, options())(post())
  expect(Buffer.from(await response.arrayBuffer()).toString()).toBe('paid')
})

test.each([
  ['with a key does not hear', { 'idempotency-key': 'k' }, 200],
  ['without one hears', {}, 499],
])(
  'the handler of a request %s that its client hangs up: routers then give up, while the charge goes on',
  async (_, headers, status) => {
    const client = new AbortController()
    const request = new Request('http://shop/pay', { method: 'POST', headers, signal: client.signal })
    const router = (given: Request): Response => {
      expect(given).toBe(request)
      client.abort()
      return new Response(null, { status: given.signal.aborted ? 499 : 200 })
    }
    const response = await fetchIdempotency(router, { ...options(), onMissingKey: 'run-unprotected', onEvent: () => undefined })(
      request,
    )
    expect([response.status, request.signal.aborted]).toEqual([status, true])
  },
)

test('the wrapper shows the parameters of its handler: Remix’s server passes no more than those', () => {
  const handlers = [() => new Response(), (_: Request, _client: object) => new Response()]
  expect(handlers.map((handler) => fetchIdempotency(handler, options()).length)).toEqual([1, 2])
})

describe('the signal that a handler gets in place of its client’s', () => {
  function serve(handler: (request: Request, client: AbortController) => Response | Promise<Response>, timeoutMs?: number) {
    const [world, client] = [new World(), new AbortController()]
    const pay = fetchIdempotency(handler, { ...options(), timeoutMs, store: memoryStore({ runtime: world.client() }) })
    return { world, client, answer: pay(new Request(post(), { signal: client.signal }), client) }
  }

  test.each(['AbortError', 'TimeoutError'])(
    'follows %s after two minutes: a call that hangs would keep the key',
    async (name) => {
      const { world, answer } = serve(
        ({ signal }, client) =>
          new Promise((_, reject) => {
            signal.addEventListener('abort', () => reject(signal.reason))
            client.abort(new DOMException('', name))
          }),
      )
      const from = world.now
      await expect(world.run(answer)).rejects.toMatchObject({ name })
      expect(world.now - from).toBe(120_000)
    },
  )

  test('follows a hang-up when the lease ends, and the retry may charge; not at timeoutMs, when a result would still be stored', async () => {
    let given: AbortSignal | undefined
    const hanging = ({ signal }: Request, client: AbortController): Promise<Response> => {
      given = signal
      client.abort()
      return new Promise(() => undefined)
    }
    const { world } = serve(hanging, 10_000)
    await world.advance(50_000)
    expect(given?.aborted).toBe(false)
    await world.advance(9900)
    expect(given?.aborted).toBe(true)
  })

  test.each([
    [200, 'before'],
    [200, 'after'],
    [503, 'before'],
    [503, 'after'],
  ])('never aborts after a %i, with a hang-up %s it: that would undo what is stored, or break the body', async (status, when) => {
    const undo = vi.fn()
    const { world, client, answer } = serve(({ signal }, own) => {
      signal.addEventListener('abort', undo)
      if (when === 'before') own.abort()
      return new Response(null, { status })
    })
    await answer
    client.abort()
    await world.advance(180_000)
    expect(undo).not.toHaveBeenCalled()
  })

  test('does not abort while the answer is being stored', async () => {
    const [world, undo] = [new World(), vi.fn()]
    const runtime = world.client()
    const store = memoryStore({ runtime })
    const execute = store.execute.bind(store)
    vi.spyOn(store, 'execute').mockImplementation(async (command) => {
      if (command.type === 'once.complete') await sleep(runtime.timer, 4000)
      return execute(command)
    })
    const slow = async ({ signal }: Request) => {
      signal.addEventListener('abort', undo)
      await sleep(runtime.timer, 118_000)
      return new Response('paid')
    }
    const answer = await world.run(fetchIdempotency(slow, { ...options(), store })(hungUp()))
    expect(await answer.text()).toBe('paid')
    expect(undo).not.toHaveBeenCalled()
  })

  test('L1 follows the signal of a lock at once', async () => {
    const lock = await acquireLock({ store: memoryStore(), key: 'account' })
    const pay = fetchIdempotency(({ signal }) => lock.release().then(() => Response.json(signal.aborted)), options())
    expect(await (await pay(new Request(post(), { signal: lock.signal }))).json()).toBe(true)
  })

  test.each([10_000, undefined])('throws after a pause beyond the lease, before any timer (timeoutMs: %s)', async (timeoutMs) => {
    let given: AbortSignal | undefined
    const { world } = serve(({ signal }, client) => {
      given = signal
      client.abort()
      return new Promise(() => undefined)
    }, timeoutMs)
    await world.advance(15_000)
    given?.throwIfAborted()
    world.now += 70_000
    expect(() => given?.throwIfAborted()).toThrow('aborted')
  })

  test('stays when another wrapped handler is done with the same request', async () => {
    const client = new AbortController()
    const request = new Request(post(), { signal: client.signal })
    const audited = fetchIdempotency(() => setImmediate(new Response()), options())(request)
    const pay = fetchIdempotency(async () => {
      await audited
      client.abort()
      return Response.json(request.signal.aborted)
    }, options())
    expect(await (await pay(request)).json()).toBe(false)
  })

  test('has its two minutes though the client hung up long ago, while the request waited for another', async () => {
    const world = new World()
    const runtime = world.client()
    const signals: AbortSignal[] = []
    const failing = async ({ signal }: Request): Promise<Response> => {
      signals.push(signal)
      await sleep(runtime.timer, 150_000)
      return new Response(null, { status: 503 })
    }
    const pay = fetchIdempotency(failing, { ...options(), waitMs: 180_000, store: memoryStore({ runtime }) })
    const client = new AbortController()
    for (const request of [post(), new Request(post(), { signal: client.signal })]) {
      void pay(request)
      await world.advance(1000)
    }
    client.abort()
    await world.advance(260_000)
    expect(signals[1]?.aborted).toBe(false)
    await world.advance(20_000)
    expect(signals[1]?.aborted).toBe(true)
  })

  test('stays while the body is read: a cut one would be stored', async () => {
    async function* body(request: Request, client: AbortController) {
      await setImmediate()
      client.abort()
      yield Buffer.from(request.signal.aborted ? '' : 'receipt')
    }
    const { answer } = serve((...given) => new Response(ReadableStream.from(body(...given))))
    expect(await (await answer).text()).toBe('receipt')
  })
})

describe('Lambda', () => {
  // The last three are of a mapping template, or of a parser that drops the path: all paths would read alike.
  test.each([
    [undefined],
    [null],
    ['text'],
    [{}],
    [{ Records: [] }],
    [{ httpMethod: 1 }],
    [{ httpMethod: 'POST', path: { id: 1 } }],
    [{ httpMethod: 'POST' }],
    [{ requestContext: { http: { method: 'POST' } } }],
  ])('an event that is no HTTP request is refused: %j', async (event) => {
    const handler = httpIdempotency(async (_event: unknown) => expect.unreachable(), options())
    await expect(handler(event, context)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'event' })
  })

  test.each([
    ['text', 'Hello'],
    ['an object', { id: 1 }],
    ['an array', [1]],
  ])(
    'I24 format 2.0 without a status: %s is replayed as it was, for a middleware that makes the response',
    async (_what, value) => {
      let runs = 0
      const handler = httpIdempotency(async (_event: object) => {
        runs++
        return value as unknown
      }, options())
      expect(await handler(httpEvent(sent), context)).toEqual(value)
      expect(await handler(httpEvent(sent), context)).toEqual(value)
      expect(runs).toBe(1)
    },
  )

  class Order {
    readonly passwordHash = 'secret'
    toJSON(): object {
      return { id: 7 }
    }
  }
  test.each<[string, object, string]>([
    ['a model with toJSON (Mongoose, Sequelize)', new Order(), '{"id":7}'],
    ['a date', new Date(0), '"1970-01-01T00:00:00.000Z"'],
    ['a table with "headers"', { headers: ['name'], rows: [['ann']] }, '{"headers":["name"],"rows":[["ann"]]}'],
    ['data with "cookies"', { cookies: ['oat'], total: 3 }, '{"cookies":["oat"],"total":3}'],
    ['a Map, which is empty for the first client too', { names: new Map([[1, 'ann']]) }, '{"names":{}}'],
  ])('I28 format 2.0 without a status: the body of %s is the same again', async (_what, data, body) => {
    const handler = httpIdempotency(async (_event: object): Promise<object> => data, options())
    expect(await handler(httpEvent(sent), context)).toBe(data)
    expect(JSON.stringify(await handler(httpEvent(sent), context))).toBe(body)
  })

  test.each([
    ['API Gateway', httpEvent],
    ['a load balancer', albEvent],
  ])('behind %s the status counts that toJSON gives to an answer', async (_what, eventOf) => {
    class Reply {
      readonly #status: number
      constructor(status: number) {
        this.#status = status
      }
      toJSON(): object {
        return { statusCode: this.#status, body: `status ${this.#status}` }
      }
    }
    const statuses = [503, 201]
    const handler = httpIdempotency(async (_event: object) => new Reply(statuses.shift() ?? 500), options())
    const send = async (): Promise<unknown> => JSON.parse(JSON.stringify(await handler(eventOf(sent), context)))
    expect(await send()).toMatchObject({ statusCode: 503 })
    expect(await send()).toMatchObject({ statusCode: 201 })
    expect(await send()).toMatchObject({ statusCode: 201, body: 'status 201', headers: { 'Idempotency-Replayed': 'true' } })
  })

  test.each([
    ['undefined', undefined],
    ['null', null],
    ['0', 0],
    ["''", ''],
    ['false', false],
  ])('I24 %s comes back as it was, from a handler behind a load balancer', async (_name, value) => {
    let runs = 0
    const handler = httpIdempotency(async (_event: object) => [value, ++runs][0], options())
    expect([await handler(albEvent(sent), context), await handler(albEvent(sent), context)]).toEqual([value, value])
    expect(runs).toBe(1)
  })

  test('I23 a handler that changes its event changes nothing', async () => {
    let runs = 0
    const handler = httpIdempotency(async (event: ReturnType<typeof restEvent>) => {
      runs++
      event.multiValueHeaders['Idempotency-Key'] = ['spoiled']
      Object.assign(event, { body: 'spoiled', path: '/spoiled' })
      return { statusCode: 200, body: 'paid' }
    }, options())
    await handler(restEvent(sent), context)
    expect(await handler(restEvent(sent), context)).toMatchObject({ headers: { 'Idempotency-Replayed': 'true' } })
    expect(runs).toBe(1)
  })

  test('I27 a replay is a fresh copy, and what the caller does to the first answer reaches nobody', async () => {
    const headers: { [name: string]: string } = { 'content-type': 'text/plain' }
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 200, headers, body: 'paid' }), options())
    const first = await handler(httpEvent(sent), context)
    Object.assign(first.headers, { 'content-type': 'spoiled' })
    const second = await handler(httpEvent(sent), context)
    Object.assign(second.headers, { 'content-type': 'spoiled too' })
    expect(await handler(httpEvent(sent), context)).toMatchObject({ headers: { 'content-type': 'text/plain' } })
  })

  test('a body is the same as text and encoded; headers of a REST event without multi-values are found', async () => {
    const { multiValueHeaders: _, multiValueQueryStringParameters: __, ...event } = restEvent({ ...sent, query: 'a=1' })
    const encoded = { ...event, body: Buffer.from(event.body).toString('base64'), isBase64Encoded: true }
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 200, body: 'paid' }), options())
    await handler(event, context)
    expect(await handler(encoded, context)).toMatchObject({ statusCode: 200, headers: { 'Idempotency-Replayed': 'true' } })
  })

  test('the key is not taken from a header that was sent more than once', async () => {
    const event = { ...restEvent(sent), multiValueHeaders: { 'idempotency-key': ['a', 'b'] } }
    const handler = httpIdempotency(async (_event: object) => expect.unreachable(), options())
    expect(await handler(event, context)).toMatchObject({ statusCode: 400, body: expect.stringContaining('more than once') })
  })

  test('a key that a middleware has set in one of a REST event’s two lists is not overruled by the client’s', async () => {
    const event = { ...restEvent(sent), headers: { 'Idempotency-Key': 'of the middleware' } }
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 200, body: 'paid' }), options())
    expect(await handler(event, context)).toMatchObject({ statusCode: 400, body: expect.stringContaining('more than once') })
  })

  test('I11 a 429 lifts no hold after a step has failed for good', async () => {
    let charges = 0
    const charge = (): never => {
      charges++
      throw new Error('socket hang up')
    }
    const app = (): Promise<Response> =>
      currentOperation()
        .checkpoint('charge', charge)
        .catch(() => new Response('', { status: 429 }))
    const handler = fetchIdempotency(app, { ...options(), onCrash: 'hold', onError: 'store', onEvent: () => undefined })
    expect([(await handler(post())).status, (await handler(post())).status, charges]).toEqual([429, 409, 1])
  })

  test('I24 a status that is a getter is replayed too', async () => {
    class Declined {
      readonly body = 'declined'
      get statusCode(): number {
        return 402
      }
    }
    const handler = httpIdempotency(async (_event: object) => new Declined(), options())
    await handler(httpEvent(sent), context)
    expect(await handler(httpEvent(sent), context)).toMatchObject({ statusCode: 402, body: 'declined' })
  })

  test('I28 the copy that Next.js keeps of its cookies is not stored either', async () => {
    const headers = { 'x-middleware-set-cookie': 'session=secret' }
    const handler = fetchIdempotency(() => new Response('paid', { headers }), { ...options(), omitHeaders: [] })
    await handler(post())
    expect([...(await handler(post())).headers.keys()]).toEqual(['content-type', 'idempotency-replayed'])
  })

  test('a step that has failed for good and then succeeded keeps no hold', async () => {
    let runs = 0
    const app = async (): Promise<Response> => {
      const { checkpoint } = currentOperation()
      await checkpoint('charge', () => Promise.reject(new Error('declined'))).catch(() =>
        checkpoint('charge', () => 'other card'),
      )
      return new Response('', { status: ++runs === 1 ? 429 : 201 })
    }
    const handler = fetchIdempotency(app, { ...options(), onCrash: 'hold', onError: 'store' })
    expect([(await handler(post())).status, (await handler(post())).status]).toEqual([429, 201])
  })

  test('a refusal has what a load balancer wants to see', async () => {
    const handler = httpIdempotency(async (_event: object) => expect.unreachable(), options())
    expect(await handler(albEvent({ body: '' }), context)).toMatchObject({
      statusCode: 400,
      statusDescription: '400 Bad Request',
    })
    const multi = { ...albEvent({ body: '' }), headers: undefined, multiValueHeaders: {} }
    const problem = ['application/problem+json']
    expect(await handler(multi, context)).toMatchObject({ multiValueHeaders: { 'Content-Type': problem } })
  })

  test('errors of Alonce that the handler throws stay errors: they are about something else', async () => {
    const { store, operation } = options()
    const alone = makeLocked(async (_event: object) => ({ statusCode: 200 }), { store, key: 'account', waitMs: 0 })
    const handler = httpIdempotency(alone, { store, operation })
    const held = withLock({ store, key: 'account' }, () => handler(httpEvent(sent), context))
    await expect(held).rejects.toMatchObject({ code: 'HELD_BY_CALLER' })
    expect(await handler(httpEvent(sent), context)).toEqual({ statusCode: 200 })
  })

  test('a custom fingerprint gets the event and the bytes of its body, in a buffer of their own', async () => {
    const seen: unknown[] = []
    const fingerprint = (event: APIGatewayProxyEventV2, body: Uint8Array) => {
      seen.push(event.rawPath, Buffer.from(body.buffer).toString())
      return 'always the same'
    }
    const handler = httpIdempotency(async (_event: APIGatewayProxyEventV2) => ({ statusCode: 200 }), {
      ...options(),
      fingerprint,
    })
    await handler(httpEvent(sent) as never, context)
    expect(await handler(httpEvent({ ...sent, body: 'other' }) as never, context)).toMatchObject({ statusCode: 200 })
    expect(seen).toEqual(['/payments', '{"cents":5}', '/payments', 'other'])
  })

  test.each([
    ['JSON', JSON.parse],
    ['a form', (body: string) => ({ sent: Buffer.from(body) })],
  ])('I5 behind a middleware that parses the body, %s, another one under the same key is 422', async (_what, parse) => {
    const parser = {
      before: ({ event }: { event: { body: unknown } }) => {
        event.body = parse(String(event.body))
      },
    }
    const pay = httpIdempotency(async (_event: object) => ({ statusCode: 201 }), options())
    const handler = middy(pay as never).use(parser as never) as unknown as typeof pay
    const statusOf = async (body: string) => (await handler(httpEvent({ ...sent, body }), context)).statusCode
    expect([await statusOf('{"cents":5}'), await statusOf('{"cents":5}'), await statusOf('{"cents":6}')]).toEqual([201, 201, 422])
  })

  test('I5 a body that a middleware has decoded is not decoded again, which would drop the point of an amount', async () => {
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 201 }), options())
    const statusOf = async (body: string) =>
      (await handler({ ...httpEvent(sent), body, isBase64Encoded: true }, context)).statusCode
    expect([await statusOf('{"euros":1.50}'), await statusOf('{"euros":150}')]).toEqual([201, 422])
  })

  test('a load balancer’s query counts also after a normalizer has added an empty list of multi-values', async () => {
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 201, body: 'paid' }), options())
    const pay = (query: string) => handler({ ...albEvent({ ...sent, query }), multiValueQueryStringParameters: {} }, context)
    expect([await pay('invoice=A'), await pay('invoice=B')]).toMatchObject([{ statusCode: 201 }, { statusCode: 422 }])
  })

  test('two queries that are no UTF-8 are two requests', async () => {
    const onLambda = httpIdempotency(async (_event: object) => ({ statusCode: 201 }), options())
    const fetched = fetchIdempotency(() => new Response(null, { status: 201 }), options())
    const statuses: unknown[] = []
    for (const query of ['to=M%FCller', 'to=M%FCller', 'to=M%F6ller']) {
      const request = new Request(`https://api.example.com/payments?${query}`, { method: 'POST', ...sent })
      statuses.push((await onLambda(httpEvent({ ...sent, query }), context)).statusCode, (await fetched(request)).status)
    }
    expect(statuses).toEqual([201, 201, 201, 201, 422, 422])
  })

  test('a default that a middleware has added to the single query of a REST event is no other request', async () => {
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 201, body: 'paid' }), options())
    const pay = (since: string) =>
      handler({ ...restEvent({ ...sent, query: 'a=1' }), queryStringParameters: { a: '1', since } }, context)
    expect([await pay('10:00'), await pay('10:01')]).toMatchObject([{ statusCode: 201 }, { statusCode: 201 }])
  })

  test('a key that a middleware has put into the single headers of a REST event counts', async () => {
    let runs = 0
    const pay = async (_event: object) => ({ statusCode: 201, body: `${++runs}` })
    const handler = httpIdempotency(pay, { ...options(), onMissingKey: 'run-unprotected' })
    for (const _ of [1, 2]) await handler({ ...restEvent(sent), multiValueHeaders: { accept: ['*/*'] } }, context)
    expect(runs).toBe(1)
  })

  test.each(['APPROVED', 1000])('I41 a provider’s statusCode %j is no failure: it does not run again', async (statusCode) => {
    let runs = 0
    const handler = httpIdempotency(async (_event: object) => ({ statusCode, id: ++runs }), options())
    for (const _ of [1, 2]) await handler(httpEvent(sent), context)
    expect(runs).toBe(1)
  })

  test('scope gets the event as it is', async () => {
    const seen: unknown[] = []
    const scope = (event: object) => {
      seen.push(event)
      return 'ann'
    }
    const event = httpEvent(sent)
    await httpIdempotency(async (_event: object) => ({ statusCode: 200 }), { ...options(), scope })(event, context)
    expect(seen).toHaveLength(1)
    expect(seen[0]).toBe(event)
  })

  test('a mistake of the server’s is thrown, and not told to the client', async () => {
    const fingerprint = () => new Map() as never
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 200 }), { ...options(), fingerprint })
    await expect(handler(httpEvent(sent), context)).rejects.toMatchObject({ code: 'KEY_INVALID' })
  })

  test('middy goes around it, and the wrapped handler shows at most two parameters', async () => {
    const wrapped = httpIdempotency(async (_event: object) => ({ statusCode: 201, headers: {} }), options())
    expect(wrapped.length).toBeLessThanOrEqual(2)
    const cors = {
      after: ({ response }: { response: { headers: object } }) => {
        Object.assign(response.headers, { 'x-cors': '*' })
      },
    }
    const handler = middy(wrapped as never).use(cors as never) as unknown as typeof wrapped
    await handler(httpEvent(sent), context)
    expect(await handler(httpEvent(sent), context)).toMatchObject({ headers: { 'Idempotency-Replayed': 'true', 'x-cors': '*' } })
    expect(await handler(httpEvent({ body: '' }), context)).toMatchObject({ statusCode: 400, headers: { 'x-cors': '*' } })
  })
})

describe('fetch', () => {
  test.each([
    ['204 without a body', () => new Response(null, { status: 204 })],
    ['a redirect', () => Response.redirect('https://example.com/payments/1', 303)],
    ['JSON', () => Response.json({ id: 1 }, { status: 201, headers: { etag: '"1"' } })],
    ['text with a byte order mark', () => new Response('\ufeffpaid')],
  ])('%s comes back as it was', async (_what, make) => {
    const handler = fetchIdempotency(make, options())
    const bytes = async (response: Response) => Buffer.from(await response.arrayBuffer())
    const [first, again] = [await handler(post()), await handler(post())]
    const { 'idempotency-replayed': replayed, ...headers } = Object.fromEntries(again.headers)
    expect([again.status, headers, await bytes(again)]).toEqual([
      first.status,
      Object.fromEntries(first.headers),
      await bytes(first),
    ])
    expect(replayed).toBe('true')
  })

  test('Response.error() is a failure: the next request runs', async () => {
    const answers = [Response.error(), new Response('paid')]
    const handler = fetchIdempotency(() => answers.shift() ?? expect.unreachable(), options())
    expect((await handler(post())).status).toBe(0)
    expect(await (await handler(post())).text()).toBe('paid')
  })

  test('Response.error() that is to be stored comes back as 502: no server can send its status 0', async () => {
    const handler = fetchIdempotency(() => Response.error(), { ...options(), storeWhen: () => true })
    expect([(await handler(post())).status, (await handler(post())).status]).toEqual([0, 502])
  })

  test('where the key is optional, one of an unknown caller is refused: its client relies on it', async () => {
    const handler = fetchIdempotency(() => new Response('paid'), {
      ...options(),
      scope: () => undefined,
      onMissingKey: 'run-unprotected',
    })
    expect((await handler(post())).status).toBe(400)
    expect((await handler(new Request(post(), { headers: {} }))).status).toBe(200)
  })

  test('a form that is sent again is the same request, though its parts have a new boundary', async () => {
    const handler = fetchIdempotency(() => new Response('paid'), options())
    const statusOf = async (cents: string) => {
      const body = new FormData()
      body.set('cents', cents)
      return (await handler(new Request(post().url, { method: 'POST', headers: sent.headers, body }))).status
    }
    expect([await statusOf('5'), await statusOf('5'), await statusOf('6')]).toEqual([200, 200, 422])
  })

  test('the handle can be spread, as elsewhere', async () => {
    const handler = fetchIdempotency(async () => Response.json(Object.keys({ ...currentOperation() })), options())
    expect(await (await handler(post())).json()).toEqual(expect.arrayContaining(['key', 'signal', 'downstreamKey', 'transact']))
  })

  test('the request’s body is the handler’s to read, and further arguments go through', async () => {
    const handler = fetchIdempotency(async (request: Request, env: { region: string }) => {
      return Response.json([await request.json(), env.region])
    }, options())
    const answers = [await handler(post('{"cents":5}'), { region: 'eu' }), await handler(post('{"cents":5}'), { region: 'eu' })]
    for (const answer of answers) expect(await answer.json()).toEqual([{ cents: 5 }, 'eu'])
  })

  test('a request whose body has been read is refused, and a clone may be read before', async () => {
    const handler = fetchIdempotency(async (request: Request) => new Response(await request.text()), options())
    const request = post('paid')
    expect(await request.clone().text()).toBe('paid')
    expect(await (await handler(request)).text()).toBe('paid')
    await expect(handler(request)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'request' })
  })

  test.each([[null], ['']])('so is one whose body a parser has taken before the adapter, and left %j', async (body) => {
    const handler = fetchIdempotency(() => new Response('paid'), options())
    const emptied = (length: string) =>
      new Request(post().url, { method: 'POST', headers: { 'idempotency-key': 'k1', 'content-length': length }, body })
    using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
    // No rejection: on srvx 0.11 a hang-up looks the same, and the server would exit.
    expect(await (await handler(emptied('14'))).json()).toMatchObject({ status: 500, code: 'CONFIG_INVALID' })
    await handler(emptied('14'))
    expect(warned.mock.calls).toEqual([[expect.stringContaining('express.json()')]])
    expect(await (await handler(emptied('0'))).text()).toBe('paid')
    const comparing = (fingerprint: HttpIdempotencyOptions<Request>['fingerprint']) =>
      fetchIdempotency(() => new Response('paid'), { ...options(), fingerprint })(emptied('14'))
    expect((await comparing((_, bytes) => bytes.length)).status).toBe(500)
    expect((await comparing(() => null)).status).toBe(200)
  })

  test('a response of fetch is replayed as it was read: unpacked, and without the headers of the packed one', async () => {
    const receipt = Buffer.from('bezahlt für', 'latin1')
    const packed = gzipSync(receipt)
    const headers = { 'content-encoding': 'gzip', 'content-length': `${packed.length}` }
    const unknown = { 'content-encoding': 'aes128gcm' }
    await using provider = createServer(({ url }, response) =>
      response.writeHead(201, url === '/' ? headers : unknown).end(packed),
    ).listen(0, '127.0.0.1')
    await once(provider, 'listening')
    const replayOf = async (answer: () => Response | Promise<Response>) => {
      const handler = fetchIdempotency(answer, options())
      await handler(post())
      const replay = await handler(post())
      return [
        replay.headers.get('content-encoding'),
        replay.headers.get('content-length'),
        Buffer.from(await replay.arrayBuffer()),
      ]
    }
    const url = `http://127.0.0.1:${(provider.address() as AddressInfo).port}`
    expect(await replayOf(() => fetch(url))).toEqual([null, null, receipt])
    expect(await replayOf(() => fetch(`${url}/unknown`))).toEqual(['aes128gcm', null, packed])
    expect(await replayOf(() => new Response(packed, { headers }))).toEqual([...Object.values(headers), packed])
    const fetched = (body: Buffer, encoding: string) => () =>
      Object.defineProperty(
        new Response(new Uint8Array(body), { headers: { 'content-encoding': encoding, 'content-length': `${body.length}` } }),
        'url',
        { value: url },
      )
    // Packed, it may be just as long; and Brotli may leave a short text as it is, between a few bytes.
    const [text, stillPacked] = [Buffer.from('{"id":1}\n'), Buffer.from('!@\0\x04{"id":"ch_8f3k2"}\x03')]
    expect(await replayOf(fetched(text, 'br'))).toEqual([null, null, text])
    expect(await replayOf(fetched(stillPacked, 'br'))).toEqual(['br', `${stillPacked.length}`, stillPacked])
    expect(await replayOf(fetched(receipt, 'X-Gzip'))).toEqual([null, null, receipt])
  })

  test('in front of a whole Hono application', async () => {
    const app = new Hono()
    let paid = 0
    app.post('/payments', async (c) => c.json({ paid: ++paid, ...(await c.req.json<object>()) }, 201))
    app.get('/payments', (c) => c.json({ paid }))
    const handler = fetchIdempotency((request: Request) => app.fetch(request), options())
    const answers = [await handler(post('{"cents":5}')), await handler(post('{"cents":5}'))]
    expect(answers.map(({ status }) => status)).toEqual([201, 201])
    expect(await Promise.all(answers.map((answer) => answer.json()))).toEqual([
      { paid: 1, cents: 5 },
      { paid: 1, cents: 5 },
    ])
    expect(await (await handler(new Request('https://api.example.com/payments'))).json()).toEqual({ paid: 1 })
    expect((await handler(post('{"cents":6}'))).status).toBe(422)
  })

  test('around one route of a Hono application', async () => {
    const app = new Hono()
    let paid = 0
    const pay = fetchIdempotency(
      async (request: Request) => Response.json({ paid: ++paid, body: await request.text() }),
      options(),
    )
    app.post('/payments', (c) => pay(c.req.raw))
    for (const _ of [1, 2]) expect(await (await app.fetch(post('five'))).json()).toEqual({ paid: 1, body: 'five' })
  })

  test('a record of Lambda’s is replayed, and one that holds no response is refused', async () => {
    const shared = options()
    const lambda = httpIdempotency(
      async (_event: object) => ({
        statusCode: 201,
        headers: { 'x-a': '1' },
        body: Buffer.from([255, 0]).toString('base64'),
        isBase64Encoded: true,
      }),
      { ...shared, fingerprint: () => 1 },
    )
    await lambda(restEvent(sent), context)
    const fetching = fetchIdempotency(() => expect.unreachable(), { ...shared, fingerprint: () => 1 })
    const answer = await fetching(post())
    expect([answer.status, answer.headers.get('x-a'), new Uint8Array(await answer.arrayBuffer())]).toEqual([
      201,
      '1',
      new Uint8Array([255, 0]),
    ])
    for (const result of ['text', { statusCode: 201, body: { id: 1 } }]) {
      const bare = options()
      await httpIdempotency(async (_event: object) => result, { ...bare, fingerprint: () => 1 })(restEvent(sent), context)
      const other = fetchIdempotency(() => expect.unreachable(), { ...bare, fingerprint: () => 1 })
      await expect(other(post())).rejects.toMatchObject({
        code: 'RECORD_UNREADABLE',
        message: expect.stringContaining('Keep the operation’s name'),
      })
    }
  })

  test('I41 a body that breaks off, or an answer that is none, comes after the effect: it does not run again', async () => {
    const broken = () => new ReadableStream({ pull: (controller) => controller.error(new Error('broken')) })
    for (const answer of [
      () => new Response(broken()),
      () => undefined as never,
      () => ({ id: 1 }) as never,
      () => ({ status: 'paid' }) as never,
    ]) {
      let runs = 0
      const handler = fetchIdempotency(() => {
        runs++
        return answer()
      }, options())
      const first = await handler(post())
      if (first instanceof Response) await expect(first.text()).rejects.toThrow('broken')
      const again = await handler(post())
      expect([again.status, ((await again.json()) as { code: string }).code]).toEqual([500, 'RESULT_NOT_SERIALIZABLE'])
      expect(runs).toBe(1)
    }
  })
})

describe('a reconcile function finds out what became of a request whose process has died', () => {
  type Reconcile = Extract<NonNullable<HttpIdempotencyOptions<Request>['onCrash']>, { reconcile: unknown }>['reconcile']

  /** The first process is killed in the middle of its handler; its lease ends. */
  async function stage() {
    const world = new World()
    const store = memoryStore({ runtime: world.client() })
    const settings = (client = world.client()) =>
      ({ store: faultyStore(store, { runtime: client }), operation: 'pay', leaseMs: 30_000 }) as const
    const crash = async (start: (own: ReturnType<typeof settings>) => Promise<unknown>): Promise<void> => {
      const client = world.client()
      void start(settings(client))
      await world.settle()
      client.kill()
      await world.advance(40_000)
    }
    return { world, settings, crash }
  }
  const forever = (): Promise<never> => new Promise(() => undefined)
  const hold: Reconcile = () => 'hold'

  test('a Response is what callers get, then and later, and the handler does not run', async () => {
    const { world, settings, crash } = await stage()
    await crash((own) => fetchIdempotency(forever, { ...own, onCrash: { reconcile: hold } })(post()))
    let [runs, asked] = [0, 0]
    const reconcile: Reconcile = (crashed) => {
      asked++
      const answer = { attempt: crashed.attempt, key: crashed.downstreamKey('charge').length > 0 }
      return { result: Response.json(answer, { status: 201, headers: { 'set-cookie': 'a=b', 'x-id': '7' } }) }
    }
    const handler = fetchIdempotency(() => new Response(String(++runs)), { ...settings(), onCrash: { reconcile } })
    for (const _ of [1, 2]) {
      const response = await world.run(handler(post()))
      expect([response.status, await response.json()]).toEqual([201, { attempt: 1, key: true }])
      expect(response.headers.get('idempotency-replayed')).toBe('true')
      expect([response.headers.get('x-id'), response.headers.get('set-cookie')]).toEqual(['7', null])
    }
    expect([runs, asked]).toEqual([0, 1])
  })

  test('"hold" is 409, "retry" runs the handler', async () => {
    const { world, settings, crash } = await stage()
    await crash((own) => fetchIdempotency(forever, { ...own, onCrash: { reconcile: hold } })(post()))
    const handler = (reconcile: Reconcile) =>
      fetchIdempotency(() => new Response('ran', { status: 201 }), { ...settings(), onCrash: { reconcile } })
    expect((await world.run(handler(hold)(post()))).status).toBe(409)
    await world.advance(40_000)
    const response = await world.run(handler(() => 'retry')(post()))
    expect([response.status, await response.text()]).toEqual([201, 'ran'])
  })

  test('what is no Response is refused, and the record stays held', async () => {
    const { world, settings, crash } = await stage()
    await crash((own) => fetchIdempotency(forever, { ...own, onCrash: { reconcile: hold } })(post()))
    const wrong = fetchIdempotency(() => new Response(), {
      ...settings(),
      onCrash: { reconcile: () => ({ result: { paid: true } }) },
    })
    await expect(world.run(wrong(post()))).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'onCrash' })
    await world.advance(40_000)
    const right = fetchIdempotency(() => new Response(), {
      ...settings(),
      onCrash: { reconcile: () => ({ result: new Response(null, { status: 204 }) }) },
    })
    expect((await world.run(right(post()))).status).toBe(204)
  })

  test('for events it gives what the handler would have returned', async () => {
    const { world, settings, crash } = await stage()
    await crash((own) => httpIdempotency(forever, { ...own, onCrash: { reconcile: hold } })(httpEvent(sent), context))
    const result = { statusCode: 201, headers: { 'Set-Cookie': 'a=b', 'X-Id': '7' }, body: 'paid' }
    const handler = httpIdempotency(async (_event: object) => ({ statusCode: 500 }), {
      ...settings(),
      onCrash: { reconcile: () => ({ result }) },
    })
    for (const _ of [1, 2]) {
      expect(await world.run(handler(httpEvent(sent), context))).toEqual({
        statusCode: 201,
        headers: { 'X-Id': '7', 'Idempotency-Replayed': 'true' },
        body: 'paid',
      })
    }
  })
})

describe('an odd failure is not taken for done', () => {
  const fail = (): never => expect.unreachable()
  /** As those of @hono/node-server and srvx, which check nothing until it is read. */
  const lazy = (members: PropertyDescriptorMap) => Object.defineProperties(new Response(null, { status: 502 }), members)

  test.each([
    ['a status that is a text', { status: { value: '429' } }],
    ['headers that can’t be read', { headers: { get: fail } }],
  ])('H1 after %s the next request runs', async (_, members) => {
    const pay = fetchIdempotency(vi.fn(() => new Response('paid')).mockReturnValueOnce(lazy(members)), options())
    await pay(post())
    expect(await (await pay(post())).text()).toBe('paid')
  })

  test('H1 one’s own storeWhen gets a status that is a text as a number', async () => {
    const handler = vi.fn(() => new Response('paid')).mockReturnValueOnce(lazy({ status: { value: '429' } }))
    const pay = fetchIdempotency(handler, { ...options(), storeWhen: (status) => status !== 429 })
    await pay(post())
    expect(await (await pay(post())).text()).toBe('paid')
  })

  test('H1 isFinalStatus reads a text as its number', () => {
    expect(['402', '429', '503'].map((status) => isFinalStatus(status as never))).toEqual([true, false, false])
  })

  test.each([
    ['an answer whose status can’t be read', () => ({ toJSON: fail })],
    [
      'the status of a failed step, as a text',
      () =>
        currentOperation()
          .checkpoint('book', () => Promise.reject({ status: '404' }))
          .catch(({ status }) => ({ statusCode: status })),
    ],
  ])('H1 under a hold, %s leaves the record held', async (_, answer) => {
    const pay = httpIdempotency(async (_event: object) => answer(), { ...options(), onCrash: 'hold', onEvent: () => undefined })
    await pay(httpEvent(sent), context)
    expect(await pay(httpEvent(sent), context)).toMatchObject({ statusCode: 409 })
  })
})

test.each([
  [503, 200],
  [422, 422],
])('"in progress" as %i comes to %i behind a second wrapper, when the first request has ended', async (inProgress, status) => {
  const inner = fetchIdempotency((): Promise<Response> => outer(post()).then(() => new Response()), {
    ...options(),
    statuses: { inProgress },
  })
  const outer = AsyncResource.bind(fetchIdempotency(inner, options()))
  await inner(post())
  expect(await outer(post())).toMatchObject({ status })
})

test('behind a REST API, a value without a status is replayed without its cookies', async () => {
  const list = httpIdempotency(async (_event: object) => ({ cookies: 12, cakes: 1 }), options())
  await list(restEvent(sent), context)
  expect(await list(restEvent(sent), context)).toEqual({ cakes: 1 })
})

test('scope and fingerprint get no further argument of the handler: a parameter with a default makes all callers one', async () => {
  const pay = fetchIdempotency((_, user: string) => new Response(user), {
    ...options(),
    scope: (_, user = 'guest') => user,
    fingerprint: (_, _body, user = 'guest') => user,
  })
  await pay(post(), 'ann')
  expect(await (await pay(post(), 'bob')).text()).toBe('ann')
})

test('H3 a response counts as one where a server has replaced the global class, as @hono/node-server 1 does', async () => {
  const answer = Response.json({ id: 1 }, { status: 201 })
  vi.stubGlobal('Response', class extends Response {})
  onTestFinished(() => void vi.unstubAllGlobals())
  // The memory store has no transactions: that is the next refusal after the one of the response.
  const pay = fetchIdempotency(() => currentOperation().transact([], answer), options())
  await expect(pay(post())).rejects.toMatchObject({ option: 'store' })
})

test.each(['transact', 'complete'] as const)(
  'H3 a promise of a response is refused by %s: a 402 would be replayed as 200',
  async (method) => {
    const declined = Promise.resolve({ statusCode: 402 })
    const write = {
      transact: () => currentOperation().transact([], declined),
      complete: () => currentOperation().complete(declined, { within: {} }),
    }
    const pay = httpIdempotency(async (_event: object) => write[method](), options())
    await expect(pay(httpEvent(sent), context)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: method })
  },
)

test('I41 clones live as long as the bodies that they are of: some versions of Node cancel the body with its clone', async () => {
  const clones: WeakRef<object>[] = []
  const watched = <M extends Request | Response>(message: M): M => {
    const clone = message.clone.bind(message)
    return Object.defineProperty(message, 'clone', { value: () => clones[clones.push(new WeakRef(clone())) - 1]?.deref() })
  }
  const request = watched(post())
  const response = await fetchIdempotency(() => watched(new Response('paid')), options())(request)
  await setImmediate()
  collectGarbage()
  expect(clones.map((clone) => clone.deref() !== undefined)).toEqual([true, true])
  expect([await request.text(), await response.text()]).toEqual(['{}', 'paid'])
})

test('I41 so does the original, of which a middleware keeps only the body', async () => {
  const [original, body] = await fetchIdempotency(
    () => new Response('paid'),
    options(),
  )(post()).then((response) => [new WeakRef(response), response.body] as const)
  await setImmediate()
  collectGarbage()
  expect([original.deref()?.status, await new Response(body).text()]).toEqual([200, 'paid'])
})

test('I52 work in the stream of a response still hears that its time is over', async () => {
  const world = new World()
  const client = world.client()
  const answer = (): Response => {
    const { signal } = currentOperation()
    const start = async (stream: ReadableStreamDefaultController): Promise<void> => {
      await sleep(client.timer, 5000)
      stream.enqueue(Buffer.from(signal.aborted ? 'stopped' : 'charged'))
      stream.close()
    }
    return new Response(new ReadableStream({ start }))
  }
  const pay = fetchIdempotency(answer, { store: memoryStore({ runtime: client }), operation: 'pay', timeoutMs: 1000 })
  expect(await (await world.run(pay(post()))).text()).toBe('stopped')
})

test('I7 what a fetch handler has left running finds no operation when its response is stored', async () => {
  let later: Promise<unknown> | undefined
  const { promise: answered, resolve } = Promise.withResolvers<void>()
  const pay = fetchIdempotency(() => {
    later = answered.then(() => currentOperation().downstreamKey('charge'))
    return new Response('paid')
  }, options())
  await pay(post())
  resolve()
  await expect(later).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
})

test('I45 Lambda’s context counts among the further arguments of a fetch handler', async () => {
  const onEvent = vi.fn()
  const pay = fetchIdempotency((_, _context: object) => new Response('paid'), { ...options(), onEvent })
  await pay(post(), { ...context, awsRequestId: 'r1' })
  expect(onEvent).toHaveBeenCalledWith(expect.objectContaining({ event: 'started', label: 'r1' }))
})

test('a Response is refused on Lambda without a body too: its replay would be 200 and {}', async () => {
  const pay = httpIdempotency(async () => new Response(null, { status: 503 }), options())
  await expect(pay(httpEvent(sent), context)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  const again = await pay(httpEvent(sent), context)
  expect(again).toMatchObject({ statusCode: 500 })
})

test.each([
  ['a Response', () => Response.json({}, { status: 201 })],
  ['a bare stream', () => new Blob(['receipt']).stream()],
])('%s is refused on Lambda whatever storeWhen says of 200: each repetition would run', async (_, answer) => {
  const handler = vi.fn(async () => answer())
  const pay = httpIdempotency(handler, { ...options(), storeWhen: (status) => status === 201 })
  await expect(pay(httpEvent(sent), context)).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  expect(await pay(httpEvent(sent), context)).toMatchObject({ statusCode: 500 })
  expect(handler).toHaveBeenCalledOnce()
})

test('a body with a member "pipe" is no stream', async () => {
  const pay = httpIdempotency(async () => ({ statusCode: 201, body: { pipe: 'steel' } }), options())
  expect(await pay(httpEvent(sent), context)).toMatchObject({ statusCode: 201 })
})

test('I52 a step that a failed request waits for hears that its time is over', async () => {
  const world = new World()
  const client = world.client()
  let isAborted: boolean | undefined
  const answer = (): Response => {
    const { signal, checkpoint } = currentOperation()
    checkpoint('charge', async () => {
      await sleep(client.timer, 5000)
      isAborted = signal.aborted
    }).catch(() => undefined)
    return new Response(null, { status: 500 })
  }
  const options = { store: memoryStore({ runtime: client }), operation: 'pay', timeoutMs: 1000, onEvent: () => undefined }
  await world.run(fetchIdempotency(answer, options)(post()))
  await world.advance(5000)
  expect(isAborted).toBe(true)
})

test('a handler within streamifyResponse is refused before it runs', async () => {
  const handler = httpIdempotency(() => expect.unreachable(), { store: memoryStore(), operation: 'pay' })
  await expect(handler({} as never, { setContentType: () => undefined } as never)).rejects.toMatchObject({ option: 'fn' })
})

test.each([
  ['the request’s signal, the handler outlives its client', ({ signal }: Request) => signal, 1],
  ['a copy’s signal, the hang-up is a failure', (request: Request) => new Request(request).signal, 2],
  [
    'a request made of its parts, the handler outlives its client',
    ({ url, method, headers, signal }: Request) => new Request(url, { method, headers, signal }).signal,
    1,
  ],
  ['the operation’s signal, the handler outlives its client', () => currentOperation().signal, 1],
])('docs/guides/http.md: with %s', async (_, signalOf, expected) => {
  const client = new AbortController()
  let charges = 0
  const pay = fetchIdempotency((request) => {
    charges++
    client.abort()
    signalOf(request).throwIfAborted()
    return new Response('paid')
  }, options())
  await pay(new Request(post(), { signal: client.signal })).catch(String)
  await pay(post())
  expect(charges).toBe(expected)
})

test('a cookie is not stored, also where the headers keep the case of their names', async () => {
  const { store, operation } = options()
  const execute = vi.spyOn(store, 'execute')
  const answer = new Response('paid')
  Object.defineProperty(answer.headers, Symbol.iterator, { value: () => Object.entries({ 'Set-Cookie': 'secret' }).values() })
  await fetchIdempotency(() => answer, { store, operation })(post())
  const stored = execute.mock.calls.flatMap(([command]) => ('result' in command ? [command.result?.body] : []))
  const text = Buffer.from(stored[0] as Uint8Array).toString()
  expect(text).toContain('paid')
  expect(text).not.toContain('secret')
})

test('body.toString() in a fingerprint is the text behind fetch too, as on Lambda: another amount is refused', async () => {
  const pay = fetchIdempotency(async () => new Response('paid'), {
    store: memoryStore(),
    operation: 'pay',
    onEvent: () => undefined,
    fingerprint: (_, body) => new URLSearchParams(body.toString()).get('cents'),
  })
  const post = (body: string) =>
    pay(new Request('http://shop/pay', { method: 'POST', headers: { 'idempotency-key': 'k1' }, body }))
  expect([(await post('cents=1250')).status, (await post('cents=99000')).status]).toEqual([200, 422])
})

test('a response that a script has recorded, as after a restore, is replayed by a handler for fetch', async () => {
  const own = { store: memoryStore(), operation: 'pay', fingerprintVersion: 1 }
  const recorded = { statusCode: 201, headers: { 'content-type': 'application/json' }, body: '{"id":1}' }
  await withIdempotency({ ...own, key: 'k' }, () => recorded)
  const handler = fetchIdempotency(async () => expect.unreachable(), own)
  const answer = await handler(new Request('http://shop/pay', { method: 'POST', headers: { 'idempotency-key': '"k"' } }))
  expect([answer.status, answer.headers.get('content-type'), await answer.json()]).toEqual([201, 'application/json', { id: 1 }])
})

test('in format 2.0, the query counts also if a parser has kept only its parameters', async () => {
  const handler = httpIdempotency(async (_event: object) => ({ statusCode: 201 }), options())
  const capture = (order: string) =>
    handler({ ...httpEvent(sent), rawQueryString: undefined, queryStringParameters: { order } }, context)
  expect([await capture('1'), await capture('1'), await capture('2')].map(({ statusCode }) => statusCode)).toEqual([
    201, 201, 422,
  ])
})

test.each([
  ['leaves its key free', {}, 1],
  ['runs if it has announced none', { 'content-length': '0' }, 0],
])('a request whose client has hung up, and of which the host gives no body, %s', async (_what, headers, length) => {
  const handle = async (request: Request) => Response.json((await request.text()).length)
  const pay = fetchIdempotency(handle, { ...options(), fingerprint: () => 'any' })
  await pay(new Request(post('', headers), { signal: AbortSignal.abort() })).catch(() => undefined)
  expect(await (await pay(post('7'))).json()).toBe(length)
})

test('Hono’s stand-in for a response that was sent already is not replayed as a 200: the real one may have been a 502', async () => {
  const handle = vi.fn(async () => new Response(null, { headers: { 'x-hono-already-sent': 'true' } }))
  const pay = fetchIdempotency(handle, options())
  await expect(pay(post())).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  expect((await pay(post())).status).toBe(500)
  expect(handle).toHaveBeenCalledOnce()
})

describe('Next.js', () => {
  const rewrite = { 'x-middleware-rewrite': 'https://shop.example/pay' }

  test.each([
    { status: 200, headers: { 'x-middleware-next': '1' } },
    { status: 202, headers: { 'x-middleware-next': '1' } },
    { status: 200, headers: rewrite },
  ])('a proxy that passes on is refused, and neither replayed nor run again: %j', async (init) => {
    const handle = vi.fn(async () => new Response(null, init))
    const proxy = fetchIdempotency(handle, options())
    await expect(proxy(post())).rejects.toMatchObject({ code: 'CONFIG_INVALID', message: expect.stringContaining('Next.js') })
    const again = await proxy(post())
    expect([again.status, [...again.headers.keys()].join()]).toEqual([500, expect.not.stringContaining('x-middleware')])
    expect(handle).toHaveBeenCalledOnce()
  })

  test('so it is where its status would not be stored', async () => {
    const next = async () => new Response(null, { headers: { 'x-middleware-next': '1' } })
    const proxy = fetchIdempotency(next, { ...options(), storeWhen: (status) => status === 201 })
    await expect(proxy(post())).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  })

  test.each([
    [200, 'paid'],
    [201, null],
    [204, null],
    [303, null],
  ])('a %i that such a server has sent after a rewrite is stored: there the route has run', async (status, body) => {
    const handle = vi.fn(async () => new Response(body, { status, headers: rewrite }))
    const pay = fetchIdempotency(handle, options())
    for (const _ of [1, 2]) expect((await pay(post())).status).toBe(status)
    expect(handle).toHaveBeenCalledOnce()
  })
})

test('a handler that is a method keeps its object', async () => {
  function answer(this: { readonly name: string }) {
    return { statusCode: 201, body: this.name }
  }
  function respond(this: { readonly name: string }) {
    return new Response(this.name)
  }
  const shop = { name: 'shop', handle: httpIdempotency(answer, options()), fetch: fetchIdempotency(respond, options()) }
  const response = await shop.fetch(new Request('http://shop/pay', { method: 'POST', headers: { 'idempotency-key': 'k' } }))
  expect(await response.text()).toBe('shop')
  expect(await shop.handle(httpEvent(sent), context)).toMatchObject({ body: 'shop' })
})

test.each([
  ['cuts the account off the path', {}, 200],
  ['keeps it with replaceRequest: false', { replaceRequest: false }, 422],
] as const)('docs/guides/http.md: Hono’s mount %s', async (_, mounting, status) => {
  const app = new Hono().all(
    '/accounts/:id/*',
    mount(
      fetchIdempotency(() => new Response('paid'), options()),
      mounting,
    ),
  )
  const pay = (account: string) => app.request(`/accounts/${account}/payments`, { method: 'POST', ...sent })
  await pay('ann')
  expect((await pay('bob')).status).toBe(status)
})

test('a body that has broken off fails when it is read, not when it is cancelled: SvelteKit would exit', async () => {
  const broken = () => new Response(new ReadableStream({ pull: () => Promise.reject(new Error('reset')) }), { status: 201 })
  const answer = () => fetchIdempotency(broken, { ...options(), onEvent: () => undefined })(post())
  await expect((await answer()).body?.cancel()).resolves.toBeUndefined()
  const read = await answer()
  expect(read.status).toBe(201)
  await expect(read.text()).rejects.toThrow('reset')
})

describe('an upload that breaks off is answered, and leaves its key free: at a rejection srvx would exit', () => {
  const failing = (error: unknown) => ({
    body: new ReadableStream({ pull: () => Promise.reject(error) }),
    duplex: 'half' as const,
  })

  test.each([
    ['with a key', failing(new Error('aborted')), 408],
    ['without a key', { ...failing(undefined), headers: {} }, 408],
    ['at the host’s limit', failing({ status: 413 }), 413],
    ['where the host gives a part', { headers: { ...sent.headers, 'content-length': '9' }, signal: AbortSignal.abort() }, 408],
    [
      'where it gives a part, and no signal aborts',
      { headers: { ...sent.headers, 'content-length': '10' }, body: 'cents=12' },
      408,
    ],
    [
      'where that part is JSON too',
      { headers: { ...sent.headers, 'content-length': '4', 'content-type': 'application/json' }, body: '12' },
      408,
    ],
    [
      'where it is the first of some lines of JSON',
      { headers: { ...sent.headers, 'content-length': '9', 'content-type': 'application/x-ndjson' }, body: '{}\n' },
      408,
    ],
    ['where nothing says whether it is a part', { signal: AbortSignal.abort() }, 408],
    ['where the host gives an empty body', { body: '', signal: AbortSignal.abort() }, 408],
  ])('%s', async (_, init, status) => {
    const handle = vi.fn(() => new Response('paid'))
    const pay = fetchIdempotency(handle, options())
    expect([(await pay(new Request(post(), init))).status, handle.mock.calls.length]).toEqual([status, 0])
    expect(await (await pay(post())).text()).toBe('paid')
  })
})

test('an object of JSON is whole, though an adapter has made it anew without its spaces', async () => {
  const pay = fetchIdempotency(() => new Response('paid'), options())
  expect(
    (await pay(post('{"cents":5}', { 'content-length': '14', 'content-type': 'application/json; charset=utf-8' }))).status,
  ).toBe(200)
})

test('a request that the host can’t make is answered, and a warning tells the cause once, without its URL', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const lazy = Object.defineProperty(post(), 'body', { get: () => new Request('http://ann:hunter2@shop/').body })
  const pay = fetchIdempotency(() => expect.unreachable(), options())
  expect([(await pay(lazy)).status, (await pay(lazy)).status]).toEqual([408, 408])
  expect(warned.mock.calls).toEqual([[expect.stringMatching(/includes credentials$/)]])
})

test('a cause without first words is told by its code, and clients can’t fill the log with causes', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const pay = fetchIdempotency(() => expect.unreachable(), options())
  for (let count = 0; count < 30; count++) {
    const body = new ReadableStream({ pull: () => Promise.reject({ message: '[2]', code: `ERR_${count}` }) })
    await pay(new Request(post(), { body, duplex: 'half' }))
  }
  expect(warned.mock.calls[0]).toEqual([expect.stringMatching(/ERR_0$/)])
  expect(warned.mock.calls.length).toBeLessThanOrEqual(20)
})

test('I41 a stream of objects ends the call, and does not run again', async () => {
  const handle = vi.fn(() => new Response(ReadableStream.from(Array(9).fill({ row: 1 }))))
  const pay = fetchIdempotency(handle, { ...options(), onEvent: () => undefined })
  expect([(await pay(post())).status, (await pay(post())).status, handle.mock.calls.length]).toEqual([200, 500, 1])
})

test('the first caller gets a body that is cancelled while it is stored, as by the time-out of a fetch on Node 22', async () => {
  const answer = new Response('paid', { headers: { 'set-cookie': 'cart=' } })
  const pay = fetchIdempotency(() => answer, {
    ...options(),
    onEvent: ({ event }) => event === 'completed' && answer.body?.cancel(),
  })
  const first = await pay(post())
  expect([await first.text(), first.headers.get('set-cookie')]).toEqual(['paid', 'cart='])
})

test('a hang-up is withheld also behind a proxy that remembers what was read, as the mount of h3 makes', async () => {
  const read = new Map<PropertyKey, unknown>()
  const request = new Proxy(hungUp(), {
    get(target, name) {
      const value = read.get(name) ?? Reflect.get(target, name)
      read.set(name, value)
      return value?.bind?.(target) ?? value
    },
    set(target, name, value) {
      read.delete(name)
      return Reflect.set(target, name, value)
    },
  })
  const answer = await fetchIdempotency(({ signal }) => Response.json(signal.aborted), options())(request)
  expect([await answer.json(), request.signal.aborted]).toEqual([false, true])
})

test('with the guide’s storeWhen, If-Match can be checked within: a success is replayed, a 412 and a 503 are not', async () => {
  let [version, isUp] = [1, false]
  const debit = ({ headers }: Request) => {
    if (!isUp) return new Response(null, { status: 503 })
    return headers.get('if-match') === `${version}` ? Response.json(++version) : new Response(null, { status: 412 })
  }
  const pay = fetchIdempotency(debit, { ...options(), storeWhen: (status) => isFinalStatus(status) && status !== 412 })
  const send = async (tag: string) => (await pay(post('{}', { 'if-match': tag }))).status
  expect(await send('1')).toBe(503)
  isUp = true
  expect([await send('0'), await send('1'), await send('1'), version]).toEqual([412, 200, 200, 2])
})

test('isFinalStatus, where storeWhen gets the whole result, is told of, and nothing runs twice', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const [charge, own] = [vi.fn(() => ({ statusCode: 201 })), { ...options(), key: 1, storeWhen: isFinalStatus as never }]
  for (const _ of [1, 2]) await withIdempotency(own, charge)
  expect([charge.mock.calls.length, warned.mock.calls.length]).toEqual([1, 1])
})

test.each([
  ['stays held', { status: 404 }, 404, undefined, 409],
  ['stays held', { statusCode: 400 }, 400, undefined, 409],
  ['stays held', { response: { status: 404 } }, 404, undefined, 409],
  [
    'stays held',
    { name: 'AbortError', message: 'p-retry', originalError: { message: 'p-retry', status: 404 } },
    404,
    undefined,
    409,
  ],
  ['stays held', { name: 'AbortError', status: 404, message: '', originalError: { message: '' } }, 404, undefined, 409],
  ['stays held though it is never stored', { status: 403 }, 403, undefined, 409],
  ['is stored if it is a refused payment', { statusCode: 402 }, 402, undefined, 402],
  ['is stored if the handler has chosen it', { status: 404 }, 400, undefined, 400],
  ['is stored if it is no failure', { status: 200 }, 200, undefined, 200],
  ['is stored if onError calls the error final', { status: 404 }, 404, 'store', 404],
  ['is stored if onError lets the step run again', { status: 404 }, 404, 'retry', 404],
] as const)('under a hold, the status after a step’s error %s: %j', async (_, error, status, onError, repeated) => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const app = () =>
    currentOperation()
      .checkpoint('book', () => Promise.reject(error))
      .catch(() => new Response(null, { status }))
  const pay = fetchIdempotency(app, { ...options(), onCrash: 'hold', onError, onEvent: () => undefined })
  expect([(await pay(post())).status, (await pay(post())).status]).toEqual([repeated === 409 ? 503 : status, repeated])
  expect(warned.mock.calls).toEqual(repeated === 409 ? [[expect.stringContaining('catch it within the step')]] : [])
})

test.each([
  ['the handler’s own 400', {}, { status: 400 }, 'thrown'],
  ['a ledger’s 404', { statusCode: 404 }, undefined, 503],
  ['a decline', { statusCode: 402 }, undefined, 'thrown'],
  ['an error without a status', {}, undefined, 'thrown'],
])('V6 under a hold, %s is thrown after a step’s error', async (_, ofStep, instead, expected) => {
  using _warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const app = () =>
    currentOperation()
      .checkpoint('charge', () => Promise.reject<Response>(ofStep))
      .catch((error) => Promise.reject(instead ?? error))
  const pay = fetchIdempotency(app, { ...options(), onCrash: 'hold', onEvent: () => undefined })
  expect(
    await pay(post()).then(
      ({ status }) => status,
      () => 'thrown',
    ),
  ).toBe(expected)
})

test.each([
  [404, 503],
  [422, 422],
])('under a hold, a %i after a step’s 404 and a further step is answered as %i', async (status, expected) => {
  const app = async () => {
    const { checkpoint } = currentOperation()
    await checkpoint('book', () => Promise.reject({ status: 404 })).catch(() => checkpoint('refund', () => 'refunded'))
    return new Response(null, { status })
  }
  const pay = fetchIdempotency(app, { ...options(), onCrash: 'hold', onEvent: () => undefined })
  expect((await pay(post())).status).toBe(expected)
})

test('what is no Request, as Hono’s context, is refused', async () => {
  const pay = fetchIdempotency(() => new Response(), options())
  for (const given of [{ req: {} }, { method: 'POST', url: 'http://shop/' }])
    await expect(pay(given as never)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'request' })
})

test.each(['encoded', 'uploaded'])('operation.signal does not abort at a deadline while the response is %s', async (slow) => {
  const [world, undo] = [new World(), vi.fn()]
  const runtime = world.client()
  const store = memoryStore({ runtime })
  const execute = store.execute.bind(store)
  vi.spyOn(store, 'execute').mockImplementation(async (command, given) => {
    given?.onUpload?.(true)
    if (given?.onUpload && slow === 'uploaded') await sleep(runtime.timer, 2000)
    return execute(command)
  })
  const encode = () => sleep(runtime.timer, slow === 'encoded' ? 2000 : 1).then(() => Buffer.from('0'))
  const handle = () => {
    currentOperation().signal.addEventListener('abort', undo)
    // Not even for a step that is left running.
    if (slow === 'uploaded') void currentOperation().checkpoint('mail', () => new Promise(() => undefined))
    return new Response('paid')
  }
  const own = { store, codec: { id: 'slow', encode, decode: () => 0 }, timeoutMs: 1000 }
  const answer = await world.run(fetchIdempotency(handle, { ...options(), ...own })(post()))
  expect([answer.status, undo.mock.calls.length]).toEqual([200, 0])
})

test('a body in chunks runs though its signal has aborted: HTTP/1.1 tells of a part, and some adapters abort at its end', async () => {
  const request = new Request(post('{}', { 'transfer-encoding': 'chunked' }), { signal: AbortSignal.abort() })
  expect((await fetchIdempotency(() => new Response(), options())(request)).status).toBe(200)
})

test('a storeWhen that gives isFinalStatus a member of its status is refused', () => {
  const storeWhen = (response: unknown) => isFinalStatus((response as Response).status)
  expect(() => fetchIdempotency(() => new Response(), { ...options(), storeWhen })).toThrow('It gets the status')
})

test('docs/guides/http.md: under Hono’s timeout, a response that is made without `c` is stored after the 504', async () => {
  const provider = Promise.withResolvers<void>()
  const charge = vi.fn(() => provider.promise.then(() => Response.json({ paid: 5 }, { status: 201 })))
  const pay = vi.fn(fetchIdempotency((_request: Request) => charge(), options()))
  const within = (ms: number) => new Hono().post('/payments', timeout(ms), (c) => pay(c.req.raw)).fetch(post())
  expect((await within(1)).status).toBe(504)
  await expect.poll(() => charge).toHaveBeenCalled()
  expect((await within(60_000)).status).toBe(409)
  provider.resolve()
  await pay.mock.results[0]?.value
  const replay = await within(60_000)
  expect([replay.status, await replay.json(), charge.mock.calls.length]).toEqual([201, { paid: 5 }, 1])
})

test.each([
  ['before', '42'],
  ['within', undefined],
])('under Hono’s timeout, with a slow login %s it, the route reads the account %s', async (place, expected) => {
  const [loggedIn, read] = [Promise.withResolvers<void>(), Promise.withResolvers<unknown>()]
  const logIn = async (here: string) => here === place && loggedIn.promise
  const app = new Hono().use((_c, next) => logIn('before').then(next)).use(timeout(1))
  app.post('/accounts/:id', async (c) => {
    await logIn('within')
    read.resolve(c.req.param('id'))
    return new Response('paid')
  })
  const answer = app.request('/accounts/42', { method: 'POST' })
  if (place === 'within') expect((await answer).status).toBe(504)
  loggedIn.resolve()
  expect(await read.promise).toBe(expected)
})

test('a refusal that is too large to store comes out as it is: each retry would get a 503 too', async () => {
  const refuse = () => new Response(randomBytes(7_000_000), { status: 422 })
  const pay = fetchIdempotency(refuse, { ...options(), onUnstorable: 'retry', onEvent: () => undefined })
  expect((await pay(post())).status).toBe(422)
})

test.each([402, 403])(
  'V6 a %i that reconcile finds is a 503 while it is not stored: the next may say "retry"',
  async (status) => {
    const world = new World()
    const runtime = world.client()
    const store = faultyStore(memoryStore({ runtime }))
    const reconcile = () => {
      store.wire.cut()
      return { result: new Response(null, { status }) }
    }
    const settings = { ...options(), store, leaseMs: 1000, onCrash: { reconcile }, onEvent: () => undefined }
    const pay = fetchIdempotency(() => new Response(null, { status: 502 }), settings)
    await world.run(pay(post()))
    await world.advance(5000)
    const answer = await world.run(pay(post()))
    expect([answer.status, await answer.json()]).toMatchObject([503, { code: 'OUTCOME_UNCERTAIN' }])
  },
)
