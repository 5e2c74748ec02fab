import { idempotentBatch } from 'alonce/batch'
import { expect, test } from 'vitest'
import { makeIdempotent, makeLocked } from '../../lib/index.ts'
import { fetchIdempotency } from '../../lib/middleware/http/fetch.ts'
import { httpIdempotency } from '../../lib/middleware/http/lambda.ts'
import { memoryStore } from '../../lib/stores/memory.ts'

type Remote = (...args: unknown[]) => Promise<never>

/** As the clients of Hono, oRPC, Eden and Comlink: each member is a longer path, `apply` and `length` too. */
const remote = (calls: string[], path: string): Remote =>
  new Proxy((() => undefined) as never, {
    get: (_, name) => remote(calls, `${path}/${String(name)}`),
    apply: async () => void calls.push(path),
  })

const store = memoryStore()
const http = { store, operation: 'pay', scope: () => 'customer' }
const context = { awsRequestId: 'request', getRemainingTimeInMillis: () => 30_000 }
const message = {
  eventSource: 'aws:sqs',
  eventSourceARN: 'arn:aws:sqs:eu-west-1:1:payments',
  messageId: 'm',
  body: '',
  attributes: { ApproximateReceiveCount: '1' },
}

test.each<[string, (method: Remote) => Promise<unknown>]>([
  ['makeIdempotent', (method) => makeIdempotent(method, { store, operation: 'pay', key: () => 1 })()],
  ['makeLocked', (method) => makeLocked(method, { store, key: 'account' })({ cents: 5 })],
  ['fetchIdempotency', (method) => fetchIdempotency(method, http)(new Request('http://shop.example/'))],
  ['httpIdempotency', (method) => httpIdempotency(method, http)({ httpMethod: 'GET', path: '/', headers: {} }, context)],
  [
    'idempotentBatch',
    (method) => idempotentBatch(method, { store, operation: 'batch', key: () => 1 })({ Records: [message] }, context),
  ],
])('%s calls the method of an RPC client, and nothing else of it', async (_entrance, call) => {
  const calls: string[] = []
  await call(remote(calls, 'pay'))
  expect(calls).toEqual(['pay'])
})

test('a stub as the second argument is not Lambda’s context, so a function after it is no callback', async () => {
  const stub = new Proxy({}, { get: () => async () => 'remote' })
  const pay = makeLocked(async (_id: string, _api: object, _onProgress: () => void) => 'paid', { store, key: 'stub' })
  expect(await pay('p1', stub, () => undefined)).toBe('paid')
})
