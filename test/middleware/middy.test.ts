import { setImmediate } from 'node:timers/promises'
import { Metrics } from '@aws-lambda-powertools/metrics'
import { logMetrics } from '@aws-lambda-powertools/metrics/middleware'
import middy from '@middy/core'
import { type AlonceEvent, currentLock, currentOperation } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { aloncePlugin, idempotent, locked } from 'alonce/middy'
import { describe, expect, test, vi } from 'vitest'
import { majors } from '../scenarios/middy/stage.ts'
import { World } from '../support/world.ts'

const store = memoryStore()
const once = { store, operation: 'charge', key: (event: { id: string }) => event.id }
const alone = { store, key: (event: { id: string }) => event.id, waitMs: 0 }
type Callable = (event: unknown, context: unknown) => Promise<unknown>

describe('options are checked when the middleware is made', () => {
  test.each([
    ['store', () => locked({ ...alone, store: undefined as never })],
    ['key', () => locked({ store } as never)],
    ['waitMs', () => locked({ ...alone, waitMs: -1 })],
    ['onHeld', () => locked({ ...alone, onHeld: 'ignore' as never })],
    ['context', () => locked({ ...alone, context: {} } as never)],
    ['operation', () => idempotent({ store, key: once.key } as never)],
    ['fingerprnt', () => idempotent({ ...once, fingerprnt: () => 1 } as never)],
    ['retainMs', () => idempotent({ ...once, retainMs: Number.NaN })],
    ['requestEnd', () => aloncePlugin({ requestEnd: 'log' as never })],
    ['timeoutEarlyResponse', () => aloncePlugin({ timeoutEarlyResponse: 408 as never })],
    ['timeoutEarlyResponse', () => aloncePlugin({ timeoutEarlyResponse: async () => 408 })],
    ['config', () => aloncePlugin(null as never)],
  ])('%s', (option, make) => {
    expect(make).toThrowError(expect.objectContaining({ code: 'CONFIG_INVALID', option }))
  })
})

describe('middy’s conventions', () => {
  test('each hook has a name, for middy’s beforeMiddleware and afterMiddleware', () => {
    const names = [locked(alone), idempotent(once)].flatMap(({ before, after, onError }) => [before, after, onError])
    expect(names.map((hook) => hook?.name)).toEqual([
      'lockedMiddlewareBefore',
      'lockedMiddlewareAfter',
      'lockedMiddlewareOnError',
      'idempotentMiddlewareBefore',
      'idempotentMiddlewareAfter',
      'idempotentMiddlewareOnError',
    ])
  })

  test('the plugin brings no timeoutEarlyResponse of its own: middy’s is recognised as it is', () => {
    expect(Object.keys(aloncePlugin())).toEqual(['requestStart', 'beforeHandler', 'afterHandler', 'requestEnd'])
    expect(Object.keys(aloncePlugin({ timeoutEarlyInMillis: 0, timeoutEarlyResponse: () => 408 })).sort()).toEqual([
      'afterHandler',
      'beforeHandler',
      'requestEnd',
      'requestStart',
      'timeoutEarlyInMillis',
      'timeoutEarlyResponse',
    ])
  })

  test.each(majors)('a replay calls the clean-up hooks of Powertools, as middy $major skips their `after`', async (host) => {
    const cleaned: [string, unknown][] = []
    const powertools = {
      before: (request: { internal: Record<string, unknown> }) => {
        for (const name of ['logger', 'tracer', 'metrics', 'idempotency', 'other']) {
          request.internal[`powertools-for-aws.${name}`] = (given: unknown) => void cleaned.push([name, given === request])
        }
      },
    }
    const handler = host
      .middy()
      .use(powertools)
      .use(idempotent({ ...once, operation: `under middy ${host.major}` }))
      .handler(async () => 'paid') as Callable
    await handler({ id: 'p1' }, {})
    expect(cleaned).toEqual([])
    expect(await handler({ id: 'p1' }, {})).toBe('paid')
    expect(cleaned).toEqual([
      ['tracer', true],
      ['metrics', true],
      ['logger', true],
      ['idempotency', true],
    ])
  })

  test.each(majors)('a replay under middy $major does not fail because it has published no metric', async (host) => {
    const metrics = new Metrics({ namespace: 'Shop' })
    const handler = host
      .middy()
      .use(logMetrics(metrics, { throwOnEmptyMetrics: true }))
      .use(idempotent({ ...once, operation: `counted under middy ${host.major}` }))
      .handler(async () => metrics.addMetric('Paid', 'Count', 1) && 'paid') as Callable
    const pay = () => handler({ id: 'p1' }, { functionName: 'pay' })
    expect([await pay(), await pay()]).toEqual(['paid', 'paid'])
  })
})

describe('context.alonce', () => {
  const handler = middy()
    .use(locked(alone))
    .handler(async (_event, context) => ({ context, name: context.alonce.lock.name })) as Callable

  test('is put on the context itself, which stays what it was', async () => {
    const context = { awsRequestId: 'r1' }
    const answer = (await handler({ id: 'p1' }, context)) as { context: object }
    expect(answer.context).toBe(context)
    expect(Object.keys(context)).toEqual(['awsRequestId', 'alonce'])
  })

  test('is inherited where the context can’t take it', async () => {
    const context = Object.freeze({ awsRequestId: 'r1' })
    const answer = (await handler({ id: 'p1' }, context)) as { context: typeof context; name: string }
    expect([answer.context.awsRequestId, answer.name]).toEqual(['r1', 'p1'])
  })

  test('is where currentLock() and currentOperation() point to: a middleware does not call the handler', async () => {
    const pointing = middy()
      .use(locked(alone))
      .use(idempotent({ ...once, operation: 'pointing' }))
      .handler(async () => {
        expect(() => currentLock()).toThrow('context.alonce.lock')
        expect(() => currentOperation()).toThrow('context.alonce.operation')
        return 'seen'
      }) as Callable
    expect(await pointing({ id: 'p1' }, {})).toBe('seen')
  })
})

test('the plugin refuses an early middy 6, which does not show it the request', () => {
  expect(() => aloncePlugin().requestStart?.(undefined as never)).toThrow(/6\.4\.5/)
})

describe('what the guide warns of', () => {
  test('under middy 7, a synchronous handler that returns a revoked proxy has failed, and runs again', async () => {
    const { proxy, revoke } = Proxy.revocable({}, {})
    revoke()
    let runs = 0
    const handler = middy(aloncePlugin())
      .use(idempotent({ ...once, operation: 'revoked' }))
      .handler(() => ++runs && proxy) as Callable
    await expect(handler({ id: 'p1' }, {})).rejects.toThrow(/revoked/)
    await expect(handler({ id: 'p1' }, {})).rejects.toThrow(/revoked/)
    expect(runs).toBe(2)
  })

  test('with `event` and `response` deleted, the answer of a time-out is stored as the handler’s', async () => {
    const forget = (request: { event?: unknown; response?: unknown }): void => {
      delete request.event
      delete request.response
    }
    const handler = middy(aloncePlugin({ timeoutEarlyInMillis: 2999, timeoutEarlyResponse: () => 'too late' }))
      .use(idempotent({ ...once, operation: 'deleted' }))
      .before(forget)
      .handler(() => new Promise(() => undefined)) as Callable
    await handler({ id: 'p1' }, { getRemainingTimeInMillis: () => 3000 })
    const again = middy()
      .use(idempotent({ ...once, operation: 'deleted' }))
      .handler(async () => 'paid') as Callable
    expect(await again({ id: 'p1' }, {})).toMatchObject({ outcome: 'too late' })
  })
})

test('I32 when an `after` answers, an inner operation that fails at its end fails the outer one too', async () => {
  const real = memoryStore()
  const execute = real.execute.bind(real)
  const refusing = vi
    .spyOn(real, 'execute')
    .mockImplementation(async (command, given) =>
      command.type === 'once.complete' && command.key.includes('payment') ? { outcome: 'lost' } : execute(command, given),
    )
  const options = { key: () => 1, onEvent: () => undefined }
  const handler = middy(() => 'paid', aloncePlugin())
    .use(idempotent({ ...options, store: real, operation: 'request' }))
    .use(idempotent({ ...options, store: real, operation: 'payment' }))
    .after(({ response }) => response)
  const call = () => handler({}, { getRemainingTimeInMillis: () => 30_000 } as never)
  await expect(call()).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN' })
  refusing.mockRestore()
  await expect(call()).rejects.toMatchObject({ code: 'IN_PROGRESS' })
})

test.each([
  ['copies the request onto itself', (request: object) => void Object.assign(request, { ...request }), 1],
  ['throws undefined', () => Promise.reject(), 2],
])('I32 after a handler without a result, a middleware %s, and the next answers', async (_what, after, expected) => {
  let runs = 0
  const handler = middy<unknown, unknown>(async () => void runs++, aloncePlugin())
    .use(idempotent({ store: memoryStore(), operation: 'mail', key: () => 1 }))
    .use({ after: () => 'sent', onError: () => 'not sent' })
    .after(after)
  for (const _copy of [1, 2]) await handler({}, { getRemainingTimeInMillis: () => 30_000 } as never)
  expect(runs).toBe(expected)
})

test('I32 a handler that throws undefined has failed, also in the turn in which a middleware has set the event', async () => {
  const failing = vi.fn((): unknown => {
    throw undefined
  })
  const handler = middy(failing, aloncePlugin())
    .use(idempotent({ store: memoryStore(), operation: 'mail', key: () => 1 }))
    .before((request) => void Object.assign(request, { event: 'parsed' }))
    .onError(() => 'not sent')
  for (const _copy of [1, 2]) await handler({}, { getRemainingTimeInMillis: () => 30_000 } as never)
  expect(failing).toHaveBeenCalledTimes(2)
})

test('I32 a middleware’s work is done again if a later one answers early', async () => {
  let credits = 0
  const handler = middy(() => 'report', aloncePlugin())
    .use(idempotent({ store: memoryStore(), operation: 'report', key: () => 1 }))
    .before(() => void credits++)
    .before(() => 'from the cache')
  for (const _copy of [1, 2]) await handler({}, { getRemainingTimeInMillis: () => 30_000 } as never)
  expect(credits).toBe(2)
})

test('I32 when an `after` answers, an outer operation stores the outcome that counts for the inner one', async () => {
  const world = new World()
  const options = { store: memoryStore({ runtime: world.client() }), onEvent: () => undefined }
  const slow = Promise.withResolvers<string>()
  const outcomes = [slow.promise, 'paid']
  const handler = middy(async () => outcomes.shift(), aloncePlugin({ timeoutEarlyInMillis: 0 }))
    .use(idempotent({ ...options, operation: 'message', key: (id: string) => id }))
    .use(idempotent({ ...options, operation: 'payment', key: () => 1, timeoutMs: 1000, leaseMs: 1000 }))
    .after(({ response }) => response)
  const call = (id: string) => handler(id, {} as never)
  const first = call('a')
  await world.advance(5000)
  expect(await call('b')).toBe('paid')
  slow.resolve('declined')
  expect([await first, await call('a')]).toEqual(['declined', 'paid'])
})

test('I32 when an `onError` answers, an outer operation does not store an error that the inner one was refused', async () => {
  const world = new World()
  const options = { store: memoryStore({ runtime: world.client() }), onEvent: () => undefined, onError: 'store' } as const
  const slow = Promise.withResolvers<string>()
  const outcomes = [slow.promise, 'paid']
  const handler = middy(async () => outcomes.shift(), aloncePlugin({ timeoutEarlyInMillis: 0 }))
    .use(idempotent({ ...options, operation: 'message', key: (id: string) => id }))
    .use(idempotent({ ...options, operation: 'payment', key: () => 1, timeoutMs: 1000, leaseMs: 1000 }))
    .onError(({ error }) => error?.message)
  const call = (id: string) => handler(id, {} as never)
  const first = call('a').catch(() => undefined)
  await world.advance(5000)
  expect(await call('b')).toBe('paid')
  slow.reject(new Error('declined'))
  await first
  expect(await call('a')).toBe('paid')
})

test('I32 an answer that a later `onError` has prepared is dropped with the error that was refused', async () => {
  const world = new World()
  const options = { store: memoryStore({ runtime: world.client() }), onEvent: () => undefined, onError: 'store' } as const
  const slow = Promise.withResolvers<string>()
  const outcomes = [slow.promise, 'paid']
  const handler = middy(async () => outcomes.shift(), aloncePlugin({ timeoutEarlyInMillis: 0 }))
    .use(idempotent({ ...options, operation: 'payment', key: () => 1, timeoutMs: 1000, leaseMs: 1000 }))
    .onError((request) => {
      request.response = request.error?.message
    })
  const call = () => handler({}, {} as never).catch(({ code }) => code)
  const first = call()
  await world.advance(5000)
  expect(await call()).toBe('paid')
  slow.reject(new Error('declined'))
  expect(await first).toBe('OUTCOME_UNCERTAIN')
})

test('a refusal beside a step that locked() waits for is in doubt', async () => {
  const reasons: unknown[] = []
  const onEvent = ({ event, reason }: AlonceEvent) => event === 'refused-in-doubt' && reasons.push(reason)
  const pay = middy(aloncePlugin({ timeoutEarlyInMillis: 0 }))
    .use(idempotent({ ...once, onCrash: 'hold', isRefusal: (result) => result === 'no', onEvent }))
    .use(locked(alone))
    .handler((_event, { alonce }) => Promise.race([alonce.operation.checkpoint('charge', () => setImmediate('yes')), 'no']))
  expect([await (pay as Callable)({ id: 'in doubt' }, {}), reasons]).toEqual(['no', ['still-running']])
})
