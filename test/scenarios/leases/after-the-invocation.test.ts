import middy from '@middy/core'
import { currentOperation, makeIdempotent, withLock } from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { aloncePlugin, idempotent, locked } from 'alonce/middy'
import { describe, expect, test } from 'vitest'
import type { LambdaContext } from '../../../lib/lease/invocation.ts'

type Handler = (event: unknown, context: LambdaContext) => Promise<unknown>

/** An invocation whose handler goes on after its end, and makes a call with its context. */
function overrun() {
  const alone = { store: memoryStore(), key: () => 'route', onEvent: () => undefined }
  const once = { ...alone, operation: 'pay' }
  let leftMs = 30_000
  function book(context: LambdaContext): Promise<string> {
    leftMs = -1500
    return withLock({ ...alone, key: 'ledger', context }, () => 'booked').catch(({ code }) => code)
  }
  return { alone, once, book, context: { getRemainingTimeInMillis: () => leftMs } }
}

type Overrun = ReturnType<typeof overrun>

const chain = (middleware: object, handler: Handler, timeoutEarlyInMillis = 0): Handler =>
  middy({ ...aloncePlugin(), timeoutEarlyInMillis })
    .use(middleware)
    .handler(handler) as never

const request = () => new Request('http://shop/pay', { method: 'POST', headers: { 'idempotency-key': 'k1' } })

const SURROUNDINGS: Record<string, (s: Overrun, handler: Handler) => Handler> = {
  makeIdempotent: (s, handler) => makeIdempotent(handler, s.once),
  'idempotent()': (s, handler) => chain(idempotent(s.once), handler),
  'a middy within idempotent()': (s, handler) => chain(idempotent(s.once), chain(locked(s.alone), handler)),
  'an unprotected run within an operation': (s, handler) => makeIdempotent(keyless(s, handler), s.once),
  'an operation that returns a body': (s, handler) =>
    makeIdempotent(async (event: unknown, context: LambdaContext) => Response.json(await handler(event, context)), {
      ...s.once,
      storeWhen: () => false,
    }),
  fetchIdempotency: ({ once: { key, ...options } }, handler) => {
    const serve = fetchIdempotency(async (_, context: LambdaContext) => Response.json(await handler({}, context)), options)
    return (_, context) => serve(request(), context)
  },
}

const keyless = (s: Overrun, handler: Handler): Handler =>
  makeIdempotent(handler, { ...s.once, key: () => undefined, onMissingKey: 'run-unprotected' })

describe.each(Object.entries(SURROUNDINGS))('after the end of an invocation, under %s', (_, around) => {
  test('I45 a call starts while the attempt may still store its result', async () => {
    const s = overrun()
    let outcome = ''
    await around(s, async (_event, context) => (outcome = await s.book(context)))({}, s.context)
    expect(outcome).toBe('booked')
  })

  test.each(['returned', 'thrown'])('I45 a part that is left over when the function has %s begins nothing', async (end) => {
    const s = overrun()
    const thaw = Promise.withResolvers<void>()
    let leftOver: Promise<string> | undefined
    const handler = around(s, async (_event, context) => {
      leftOver = thaw.promise.then(() => s.book(context))
      if (end === 'thrown') throw new Error('Another part has failed')
      return 'paid'
    })
    await handler({}, s.context).catch(() => undefined)
    thaw.resolve()
    expect(await leftOver).toBe('LEASE_EXPIRED')
  })
})

test('I45 an unprotected run excuses no call after the end of its invocation: it has no result to store', async () => {
  const s = overrun()
  expect(await keyless(s, (_event, context) => s.book(context))({}, s.context)).toBe('LEASE_EXPIRED')
})

test('I45 nor does an attempt that middy’s early time-out has stopped', async () => {
  const s = overrun()
  const thaw = Promise.withResolvers<void>()
  let rest: Promise<string> | undefined
  const handler = chain(idempotent(s.once), (_event, context) => (rest = thaw.promise.then(() => s.book(context))), 29_999)
  await expect(handler({}, s.context)).rejects.toMatchObject({ name: 'TimeoutError' })
  thaw.resolve()
  expect(await rest).toBe('LEASE_EXPIRED')
})

test.each(['makeIdempotent', 'idempotent()'])('I45 a step that outlives its function under %s goes on', async (name) => {
  const s = overrun()
  const thaw = Promise.withResolvers<void>()
  const begun = Promise.withResolvers<void>()
  let step: Promise<string> | undefined
  const handler = SURROUNDINGS[name]?.(s, async (_event, context) => {
    const operation: ReturnType<typeof currentOperation> = Object(context).alonce?.operation ?? currentOperation()
    step = operation.checkpoint('book', async () => {
      begun.resolve()
      await thaw.promise
      return s.book(context)
    })
    await begun.promise
    setImmediate(thaw.resolve)
    throw new Error('Another part has failed')
  })
  await expect(handler?.({}, s.context)).rejects.toThrow('Another part')
  expect(await step).toBe('booked')
})
