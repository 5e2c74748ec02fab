import { createRequire } from 'node:module'
import { runInNewContext } from 'node:vm'
import middy from '@middy/core'
import { type Codec, currentOperation, makeIdempotent, type Store, withIdempotency } from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { aloncePlugin, idempotent } from 'alonce/middy'
import { build } from 'esbuild'
import { Hono } from 'hono'
import { expect, test, vi } from 'vitest'

/** Where a guide warns of a trap, the trap is as it says, and its advice gets around it. */
const quiet = { operation: 'pay', onEvent: () => undefined }

test.each<[string, (...args: [string, number]) => unknown, string[]]>([
  ['a list as JSON', (args) => JSON.stringify(args), ['ann 1', 'ann 1', 'amy 1']],
  ['the first of a list', ([id]) => id, ['ann 1', 'ann 1', 'ann 1']],
  ['named arguments', (id, month) => [id, month], ['ann 1', 'ann 2', 'amy 1']],
])('keys.md: the receipts under a key of %s', async (_name, key, receipts) => {
  const pay = makeIdempotent(async (id: string, month: number) => `${id} ${month}`, {
    ...quiet,
    store: memoryStore(),
    key: key as () => string,
  })
  expect([await pay('ann', 1), await pay('ann', 2), await pay('amy', 1)]).toEqual(receipts)
})

test('keys.md: all that fail a guard with && share one scope, and a guard that gives undefined refuses them', async () => {
  const payWith = (scope: (user: string) => string | false | undefined) =>
    makeIdempotent(async (user: string) => `${user}’s receipt`, { ...quiet, store: memoryStore(), key: () => 'k', scope })
  const shared = payWith((user) => user.includes('@') && user)
  expect([await shared('ann'), await shared('bob')]).toEqual(['ann’s receipt', 'ann’s receipt'])
  await expect(payWith((user) => (user.includes('@') ? user : undefined))('ann')).rejects.toMatchObject({ code: 'KEY_MISSING' })
})

test('codecs.md: a codec that learns replays one result with the names of another', async () => {
  const store = memoryStore()
  function newProcess() {
    const names: string[] = []
    const numberOf = (name: string): number => (names.includes(name) ? names.indexOf(name) : names.push(name) - 1)
    const codec: Codec = {
      id: 'learning',
      encode: (value) => Uint8Array.from(Object.keys(value as object), numberOf),
      decode: (bytes) => Object.fromEntries([...bytes].map((number) => [names[number], true])),
    }
    return (key: string, result: object) => withIdempotency({ ...quiet, store, key, codec }, () => result)
  }
  const [one, other] = [newProcess(), newProcess()]
  await one('p1', { declined: true })
  await other('p2', { paid: true })
  expect([await one('p1', {}), await other('p1', {})]).toEqual([{ declined: true }, { paid: true }])
})

/** Another attempt has taken each record before its result comes. */
function overtaken(): Store {
  const store = memoryStore()
  const execute = store.execute.bind(store)
  vi.spyOn(store, 'execute').mockImplementation(async (command, options) =>
    command.type === 'once.complete' ? { outcome: 'lost' } : execute(command, options),
  )
  return store
}

test('http.md: Hono sends the 503 of a wrapped route, and drops that of a wrapped next()', async () => {
  const options = { ...quiet, store: overtaken() }
  const decline = () => new Response('declined', { status: 402 })
  const app = new Hono()
    .post('/route', ({ req }) => fetchIdempotency(decline, options)(req.raw))
    .use('/next', (context, next) => fetchIdempotency(() => next().then(() => context.res), options)(context.req.raw))
    .post('/next', decline)
  const statusOf = async (path: string) =>
    (await app.request(path, { method: 'POST', headers: { 'idempotency-key': path } })).status
  expect([await statusOf('/route'), await statusOf('/next')]).toEqual([503, 402])
})

test.each([
  [2999, 2],
  [0, 1],
])('middy.md: an inner middy with its own error and timeoutEarlyInMillis %i charges %i times', async (earlyMs, expected) => {
  let charges = 0
  const timeoutEarlyResponse = () => {
    throw new Error('too slow')
  }
  const inner = middy({ timeoutEarlyInMillis: earlyMs, timeoutEarlyResponse }).handler(() => new Promise(() => void charges++))
  // Only one of them has a time-out, so their timers do not race.
  const outer = middy(aloncePlugin({ timeoutEarlyInMillis: 2999 - earlyMs }))
    .use(idempotent({ ...quiet, store: memoryStore(), key: () => 'p1', waitMs: 0 }))
    .handler(inner)
  for (const _delivery of [1, 2]) await expect(outer({}, { getRemainingTimeInMillis: () => 3000 } as never)).rejects.toThrow()
  expect(charges).toBe(expected)
})

test('bundling.md: within an operation of a copy in another context, currentOperation() gives the outer one', async () => {
  const stdin = { contents: `export * from 'alonce'`, resolveDir: import.meta.dirname }
  const bundling = { bundle: true, write: false, platform: 'node', format: 'cjs' } as const
  const [bundle] = (await build({ ...bundling, stdin, conditions: ['@alonce/source'] })).outputFiles
  const module = { exports: {} as typeof import('alonce') }
  const ofNode = { process, Buffer, AbortController, AbortSignal, TextDecoder, TextEncoder }
  runInNewContext(bundle?.text ?? '', { ...ofNode, module, require: createRequire(import.meta.url) })
  const store = memoryStore()
  await withIdempotency({ ...quiet, store, key: 'outer' }, (outer) =>
    module.exports.withIdempotency({ ...quiet, store, key: 'inner' }, (inner) => {
      expect(inner.downstreamKey('charge')).not.toBe(outer.downstreamKey('charge'))
      expect(currentOperation().downstreamKey('charge')).toBe(outer.downstreamKey('charge'))
    }),
  )
})
