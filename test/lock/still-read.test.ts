import { Readable } from 'node:stream'
import middy from '@middy/core'
import { expect, test, vi } from 'vitest'
import { withIdempotency, withLock } from '../../lib/index.ts'
import { idempotent, locked } from '../../lib/middleware/middy/middlewares.ts'
import { memoryStore } from '../../lib/stores/memory.ts'

test.each([
  ['an Either of Effect', () => ({ right: 1, pipe: () => undefined }), true],
  ['data', () => ({ pipe: 'sales', getReader: 'ann' }), true],
  ['a client’s JSON that poses as a Response', () => ({ bodyUsed: 0, arrayBuffer: 0 }), true],
  ['a stream of Node', () => Readable.from(['a']), false],
  ['a stream of the web', () => new ReadableStream(), false],
  ['a Response', () => new Response('a'), false],
])('I45 only a result that is still read keeps the signal from aborting: %s', async (_, make, aborts) => {
  const options = { store: memoryStore(), key: 'a', onEvent: () => undefined }
  const signals: AbortSignal[] = []
  const run = ({ signal }: { readonly signal: AbortSignal }) => {
    signals.push(signal)
    return make()
  }
  await withLock(options, run)
  await withIdempotency({ ...options, operation: 'pay' }, run)
  await middy()
    .use(locked(options))
    .handler(async (_event, { alonce }) => run(alonce.lock))({}, {} as never)
  await middy()
    .use(idempotent({ ...options, operation: 'refund', key: () => 'a' }))
    .handler(async (_event, { alonce }) => run(alonce.operation))({}, {} as never)
  expect(signals.map(({ aborted }) => aborted)).toEqual(Array(4).fill(aborts))
})

test('a response is not touched: that of Hono’s adapter would rebuild itself, and lose its later headers', async () => {
  const bodyUsed = vi.fn(() => false)
  await withLock({ store: memoryStore(), key: 'a' }, () => Object.defineProperty(new Response(), 'bodyUsed', { get: bodyUsed }))
  expect(bodyUsed).not.toHaveBeenCalled()
})

test('promises in an array are awaited though they are functions, as those of an RPC client are', async () => {
  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  const call = Object.assign(() => undefined, { then: (resolve: (value: string) => void) => resolve('paid') })
  expect(await withLock({ store: memoryStore(), key: 'a' }, () => [call])).toEqual(['paid'])
})
