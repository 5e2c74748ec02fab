import { runInNewContext } from 'node:vm'
import { currentOperation, withIdempotency } from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'
import { World } from '../../support/world.ts'

const once = (operation: string) => ({ store: memoryStore(), operation, onEvent: () => undefined })
const declined = () => Promise.reject(new Error('declined'))
const post = () => new Request('http://shop/', { method: 'POST', headers: { 'idempotency-key': 'k' } })

test.each<[string, (judge: () => never) => () => Promise<unknown>]>([
  ['onError', (onError) => () => withIdempotency({ ...once('inner'), key: 1, onError }, declined)],
  ['storeWhen', (storeWhen) => () => withIdempotency({ ...once('inner'), key: 1, storeWhen }, () => 1)],
  [
    'storeWhen of HTTP',
    (storeWhen) => {
      const handler = fetchIdempotency(async () => new Response(), { ...once('inner'), storeWhen })
      return () => handler(post())
    },
  ],
])('in %s, currentOperation() is the one that is judged, not the one around it', async (_hook, wrap) => {
  const keys: string[] = []
  const inner = wrap(() => keys.push(currentOperation().key) as never)
  await withIdempotency({ ...once('outer'), key: 1 }, () => inner().then(String, String))
  expect(keys).toEqual([expect.stringContaining('once/inner/')])
})

test('a reconcile that has lost its object lifts no hold', async () => {
  class Payments {
    readonly settleMs = 3_600_000
    reconcile({ ageMs }: { readonly ageMs: number }): 'hold' | 'retry' {
      return ageMs < this.settleMs ? 'hold' : 'retry'
    }
  }
  const sloppy = new Function('{ ageMs }', 'return ageMs < this.settleMs ? "hold" : "retry"') as Payments['reconcile']
  const world = new World()
  const charge = vi.fn(declined)
  const options = { ...once('pay'), key: 1, store: memoryStore({ runtime: world.client() }) }
  for (const onCrash of ['hold', { reconcile: new Payments().reconcile }, { reconcile: sloppy }, new Payments()] as const) {
    await withIdempotency({ ...options, onCrash }, charge).catch(String)
    await world.advance(120_000)
  }
  expect(charge).toHaveBeenCalledOnce()
})

test('two refusals in a SuppressedError are no outcome', async () => {
  const options = { ...once('pay'), key: 1, onError: 'store' } as const
  const abort = () => AbortSignal.abort().throwIfAborted()
  const refused = withIdempotency(options, () => {
    using _ = { [Symbol.dispose]: abort }
    abort()
  })
  await expect(refused).rejects.toMatchObject({ name: 'SuppressedError' })
  expect(await withIdempotency(options, () => 'paid')).toBe('paid')
})

/** As that of p-map 4: it has no `errors`. */
const iterable = (...errors: unknown[]) =>
  Object.assign(new Error('several'), { name: 'AggregateError', [Symbol.iterator]: () => errors.values() })

const timedOut = new DOMException('No answer', 'TimeoutError')

test.each([
  ['among the errors of p-map', iterable(new Error('declined'), timedOut)],
  ['of a disposal', new SuppressedError(timedOut, new Error('declined'))],
  ['within a VError', Object.assign(new Error('pay'), { cause: () => timedOut }, Object.fromEntries([['jse_cause', timedOut]]))],
])('a time-out %s stays held, whatever onError says', async (_, error) => {
  const options = { ...once('pay'), key: 1, onCrash: 'hold', onError: 'retry' } as const
  await expect(withIdempotency(options, () => Promise.reject(error))).rejects.toBe(error)
  await expect(withIdempotency(options, () => 'paid')).rejects.toMatchObject({ code: 'IN_PROGRESS' })
})

test('reconcile ends no hold with a list of look-ups of which one fails', async () => {
  const world = new World()
  const lookUp = vi.fn(async () => 'found').mockRejectedValueOnce(new Error('away'))
  const onCrash = { reconcile: () => ({ result: [lookUp()] }) }
  const options = { ...once('pay'), key: 1, store: memoryStore({ runtime: world.client() }), onCrash }
  const answers: unknown[] = []
  for (let call = 0; call < 3; call++) {
    answers.push(await withIdempotency(options, declined).catch(({ cause }) => String(cause)))
    await world.advance(120_000)
  }
  expect(answers.slice(1)).toEqual(['Error: away', ['found']])
})

test('a request id that is no text is no label: some stores could not write it', async () => {
  const onEvent = vi.fn()
  const context = { awsRequestId: 7 as never, getRemainingTimeInMillis: () => 60_000 }
  await withIdempotency({ ...once('pay'), key: 1, context, onEvent }, () => 1)
  expect(onEvent).toHaveBeenLastCalledWith(expect.objectContaining({ event: 'completed', label: undefined }))
})

test('reconcile ends no hold with an Observable, whose look-up has not begun', async () => {
  const world = new World()
  const lookUp = vi.fn().mockReturnValueOnce({ pipe: String, subscribe: String }).mockReturnValue('found')
  const onCrash = { reconcile: () => ({ result: lookUp() }) }
  const options = { ...once('pay'), key: 1, store: memoryStore({ runtime: world.client() }), onCrash }
  const answers: unknown[] = []
  for (let call = 0; call < 3; call++) {
    answers.push(await withIdempotency(options, declined).catch(({ code }) => code))
    await world.advance(120_000)
  }
  expect(answers.slice(1)).toEqual(['CONFIG_INVALID', 'found'])
})

test.each([
  ['another realm, as under Jest', (abort: unknown) => runInNewContext('new AggregateError([abort])', { abort })],
  ['p-map', iterable],
  ['Bluebird', (abort: unknown) => Object.assign(new Error(), { name: 'AggregateError', 0: abort, length: 1 })],
])('refusals in an AggregateError of %s are no outcome', async (_, around) => {
  const options = { ...once('pay'), key: 1, onError: 'store' } as const
  const refusals = around(AbortSignal.abort().reason)
  await expect(withIdempotency(options, () => Promise.reject(refusals))).rejects.toBe(refusals)
  expect(await withIdempotency(options, () => 'paid')).toBe('paid')
})

test('reconcile ends no hold with a result beside an error that its class tells', async () => {
  const world = new World()
  const failed = Object.assign(Object.create({ error: new Error('away') }), { result: { id: '' } })
  const options = {
    ...once('pay'),
    key: 1,
    store: memoryStore({ runtime: world.client() }),
    onCrash: { reconcile: () => failed },
  }
  await withIdempotency(options, declined).catch(String)
  await world.advance(120_000)
  await expect(withIdempotency(options, declined)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'onCrash' })
})

test('nor behind HTTP with a response beside an error', async () => {
  const world = new World()
  const reconcile = () => ({ result: new Response('paid'), error: new Error('away') })
  const pay = fetchIdempotency(declined, {
    ...once('pay'),
    store: memoryStore({ runtime: world.client() }),
    onCrash: { reconcile },
  })
  await pay(post()).catch(String)
  await world.advance(120_000)
  await expect(pay(post())).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'onCrash' })
})
