import { Readable } from 'node:stream'
import { expect, test, vi } from 'vitest'
import { withIdempotency, withLock } from '../../lib/index.ts'
import { memoryStore } from '../../lib/stores/memory.ts'

test.each([
  ['an Either of Effect', () => ({ right: 1, pipe: () => undefined }), true],
  ['data', () => ({ pipe: 'sales', getReader: 'ann' }), true],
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
  expect(signals.map(({ aborted }) => aborted)).toEqual([aborts, aborts])
})

test('a response is not touched: that of Hono’s adapter would rebuild itself, and lose its later headers', async () => {
  const bodyUsed = vi.fn(() => false)
  await withLock({ store: memoryStore(), key: 'a' }, () => Object.defineProperty({}, 'bodyUsed', { get: bodyUsed }))
  expect(bodyUsed).not.toHaveBeenCalled()
})
