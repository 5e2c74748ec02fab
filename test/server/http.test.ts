import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type IncomingMessage, type OutgoingHttpHeaders, request } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { currentOperation, tryAcquireLock, withIdempotency } from '../../lib/index.ts'
import { DAY_MS } from '../../lib/records/time.ts'
import type { RaftNodeOptions } from '../../lib/server/index.ts'
import { embedded, SECRET } from './running.ts'

async function served(options: RaftNodeOptions = {}) {
  const { address, store } = await embedded(options)
  /** A `POST` if it has a body. */
  async function ask(path: string, body?: object | string, headers: OutgoingHttpHeaders = {}) {
    const sent = request(`http://${address}`, { path, method: body === undefined ? 'GET' : 'POST', headers, agent: false })
    const [response] = (await once(sent.end(typeof body === 'object' ? JSON.stringify(body) : body), 'response')) as [
      IncomingMessage,
    ]
    const raw = await text(response)
    return {
      code: response.statusCode,
      raw,
      retryAfter: response.headers['retry-after'],
      ...(raw.startsWith('{') && JSON.parse(raw)),
    }
  }
  return { ask, store }
}

test('V1 V3 V6 a lock: the library’s own, known by its owner, and never taken by a late copy', async () => {
  const { ask, store } = await served()
  const lock = '/v1/locks/my%20account/=7'
  const { fence } = await ask(`${lock}/acquire`, { owner: 'first-owner', label: 'web-1' })
  expect(await ask(`${lock}/acquire`, { owner: 'first-owner' })).toMatchObject({ code: 200, status: 'acquired', fence })
  expect(await tryAcquireLock({ store, key: ['my account', 7] })).toBeUndefined()
  const raw = expect.not.stringContaining('first-owner')
  expect(await ask(`${lock}/acquire`, { owner: 'b' })).toMatchObject({
    code: 409,
    holder: { label: 'web-1' },
    retryAfter: expect.any(String),
    raw,
  })
  expect(await ask(lock)).toMatchObject({ code: 200, status: 'held', fence, holders: [{ label: 'web-1' }], raw })
  expect(await ask(`${lock}/renew`, { owner: 'first-owner', fence, leaseMs: 90_000 })).toMatchObject({
    code: 200,
    leaseMs: 90_000,
  })
  expect(await ask(`${lock}/renew`, { owner: 'b', fence })).toMatchObject({ code: 409, status: 'lost' })
  expect(await ask(`${lock}/renew`, { owner: 'b', fence, resent: true })).toMatchObject({ code: 409, status: 'uncertain' })
  expect(await ask(`${lock}/release`, { owner: 'first-owner' })).toMatchObject({ code: 200, status: 'released' })
  expect((await ask(`${lock}/acquire`, { owner: 'b' })).fence).toBeGreaterThan(fence)
  await ask(`${lock}/release`, { owner: 'b' })
  expect(await ask(`${lock}/acquire`, { owner: 'first-owner' })).toMatchObject({ code: 409, status: 'stale' })
  expect(await ask(lock)).toMatchObject({ status: 'free' })
})

test('a late copy of a request that was refused takes the lock, as the guarantees say', async () => {
  const { ask } = await served()
  await ask('/v1/locks/a/acquire', { owner: 'first' })
  expect(await ask('/v1/locks/a/acquire', { owner: 'late' })).toMatchObject({ status: 'held' })
  await ask('/v1/locks/a/release', { owner: 'first' })
  expect(await ask('/v1/locks/a/acquire', { owner: 'late' })).toMatchObject({ status: 'acquired' })
})

test('a request that comes again after its lease is no grant; a held operation is stuck then', async () => {
  const { ask } = await served()
  await expect.poll(() => ask('/v1/locks/a/acquire', { owner: 'a', leaseMs: 100 })).toMatchObject({ code: 409, status: 'stale' })
  await expect
    .poll(() => ask('/v1/operations/o/k/begin', { owner: 'a', leaseMs: 100, hold: true }))
    .toMatchObject({ status: 'stale' })
  await expect.poll(() => ask('/v1/operations/o/k/begin', { owner: 'b' })).toMatchObject({ code: 409, status: 'stuck' })
})

test('I22 an operation: given back, completed, replayed digit by digit, and shared with the library', async () => {
  const { ask, store } = await served()
  const act = (action: string, body: object | string) => ask(`/v1/operations/charge/p%2F1/${action}?scope=shop`, body)
  const { downstreamKey } = await act('begin', { owner: 'a', fingerprint: 1250 })
  expect(await act('begin', { owner: 'b' })).toMatchObject({ code: 409, status: 'in-progress' })
  expect(await act('abandon', { owner: 'a' })).toMatchObject({ code: 200, status: 'abandoned' })
  expect(await act('begin', { owner: 'b', fingerprint: 1 })).toMatchObject({ code: 422, status: 'mismatch' })
  expect(await act('begin', { owner: 'b', fingerprint: 1250 })).toMatchObject({ code: 201, attempt: 2, downstreamKey })
  expect(await act('extend', { owner: 'b', leaseMs: 90_000 })).toMatchObject({ code: 200, leaseMs: 90_000 })
  expect(await act('complete', { owner: 'a', result: 0 })).toMatchObject({ code: 409, status: 'lost' })
  const result = '{"id":9007199254740993,"euros":12.50}'
  expect(await act('complete', `{"owner":"b","result":${result}}`)).toMatchObject({ code: 200 })
  expect(await act('begin', { owner: 'c' })).toMatchObject({ code: 200, raw: expect.stringContaining(result) })
  const options = { store, operation: 'charge', key: 'p/1', fingerprint: () => 1250 }
  expect(await withIdempotency({ ...options, scope: 'shop' }, async () => ({}))).toMatchObject({ euros: 12.5 })
  const long = await withIdempotency(options, async () => 'x'.repeat(5000))
  expect(await ask('/v1/operations/charge/p%2F1')).toMatchObject({ status: 'completed', result: long })
})

test('a stored error comes with what tells a decline, and a result that was not kept as an error too', async () => {
  const { ask, store } = await served()
  const options = { store, operation: 'charge', onError: 'store', onEvent: () => undefined } as const
  const told = { name: 'ProviderError', message: 'No.', code: 'card_declined', status: 402, statusCode: 402 }
  const declined = Object.assign(new Error(), told, { headers: { 'x-account': 'ann' } })
  await expect(withIdempotency({ ...options, key: 'declined' }, () => Promise.reject(declined))).rejects.toBe(declined)
  await withIdempotency({ ...options, key: 'paid' }, async () => 1n)
  const begin = (key: string) => ask(`/v1/operations/charge/${key}/begin`, { owner: 'a' })
  expect((await begin('declined')).error).toEqual(told)
  expect(await begin('paid')).toMatchObject({ code: 200, status: 'completed', error: { code: 'RESULT_NOT_SERIALIZABLE' } })
})

test.each([
  ['crashes', false, false],
  ['fails', false, true],
  ['fails under a hold', true, true],
])('I60 the record of an attempt that %s stays for retainFailedMs', async (_what, hold, isAbandoned) => {
  const { ask, store } = await served()
  const attempt = { owner: 'a', retainFailedMs: 36_500 * DAY_MS }
  expect(await ask('/v1/operations/o/k/begin', { ...attempt, hold })).toMatchObject({ code: 201 })
  if (isAbandoned) expect(await ask('/v1/operations/o/k/abandon', attempt)).toMatchObject({ code: 200 })
  expect((await store.read(onceKey('o', { key: 'k' })))?.purgeAtMs).toBeGreaterThan(Date.now() + attempt.retainFailedMs)
})

test('R8 a result is kept and replayed as its text, however it is nested', async () => {
  const { ask } = await served()
  const results = [`${'['.repeat(20_000)}1.0${']'.repeat(20_000)}`, '{"2":"\\\\","1": "\\",}:é","result":[{},1e999]}', 'null']
  for (const [key, result] of results.entries()) {
    await ask(`/v1/operations/o/${key}/begin`, { owner: '"result":' })
    const body = ` {"result":0, "r\\u0065sult" : ${result} ,"owner":"\\"result\\":"}`
    expect(await ask(`/v1/operations/o/${key}/complete`, body)).toMatchObject({ code: 200 })
    expect((await ask(`/v1/operations/o/${key}`)).raw).toBe(`{"status":"completed","result":${result}}\n`)
  }
})

test('an attempt over HTTP gets the downstream key of the library’s, by its name', async () => {
  const { ask, store } = await served()
  const downstreamKey = await withIdempotency({ store, operation: 'o', key: 'k' }, async () => {
    throw new Error(currentOperation().downstreamKey('charge'))
  }).catch((error: Error) => error.message)
  expect(await ask('/v1/operations/o/k/begin', { owner: 'a', downstream: 'charge' })).toMatchObject({ code: 201, downstreamKey })
})

test('a wrong request is told what is wrong, and makes no record', async () => {
  const { ask } = await served()
  const owner = 'a'
  for (const [path, body, code, detail] of [
    ['locks/a/acquire', '[', 400, 'JSON object'],
    ['locks/a/acquire', {}, 400, '"owner" must be given'],
    ['locks/a/acquire', { owner, leaseMs: 60 }, 400, 'from 100'],
    ['locks/a/acquire', { owner, ttl: 1 }, 400, '"ttl" is no field'],
    ['locks/a/acquire', undefined, 405, 'POST'],
    ['locks/x/=%7B%22a%22:1%7D/acquire', { owner }, 400, 'another lock'],
    ['locks/x/=70.0/acquire', { owner }, 400, 'another lock'],
    ['locks/x/=True/acquire', { owner }, 400, 'another lock'],
    ['locks//acquire', { owner }, 400, 'empty'],
    ['locks/%ff/acquire', { owner }, 400, 'percent'],
    [`locks/${'a'.repeat(1025)}/acquire`, { owner }, 400, '1024 bytes'],
    ['operations/o/k/begin', { owner, downstream: '[object Object]' }, 400, 'object'],
    ['operations/o/k/begin?tenant=a', { owner }, 400, 'unknown parameter'],
    ['operations/o/k/begin', { owner: 'undefined' }, 400, 'missing value'],
    ['operations/o/00000000-0000-0000-0000-000000000000/begin', {}, 400, 'missing value'],
    ['operations/o/k/begin', { owner: '00000000-0000-0000-0000-000000000000' }, 400, 'missing value'],
    ['locks/x/acquire', { owner: '$owner' }, 400, 'template'],
    ['operations/o/{key}/begin', { owner }, 400, 'template'],
    ['operations/undefined/k/begin', { owner }, 400, 'missing value'],
    ['operations/o/None/begin', { owner }, 400, 'missing value'],
    ['operations/o/k/begin?scope=%3Cnil%3E', { owner }, 400, 'missing value'],
    ['operations/o/k/begin?scope=$TENANT', { owner }, 400, 'template'],
    ['operations/o/k/begin?scope=', { owner }, 400, 'scope is empty'],
    ['operations/o/k/begin?scope=%e9', { owner }, 400, 'percent'],
    ['operations/o/k/begin', { owner, fingerprint: Array(30_000).fill({}) }, 413, '64 KiB'],
    ['operations/o/begin', { owner }, 404, 'and a key'],
    ['operations/o/k/complete', { owner, result: 'x'.repeat(7e6) }, 413, '6 MiB'],
  ] as const)
    expect(await ask(`/v1/${path}`, body), path).toMatchObject({ code, detail: expect.stringContaining(detail) })
  expect(await ask('/v1/status')).toMatchObject({ records: 0 })
})

test('without a secret no web page gets in; with one, only probes and Prometheus need none', async () => {
  const [open, closed] = [await served(), await served({ secret: SECRET })]
  for (const headers of [{ origin: 'https://evil.example' }, { host: 'evil.example' }, { host: '127.0.0.1.evil.example:7420' }])
    expect(await open.ask('/v1/locks/a/acquire', { owner: 'a' }, headers)).toMatchObject({ code: 403 })
  for (const path of ['/v1/locks/a', '/v1/status', '/v1/backup']) {
    expect(await closed.ask(path, undefined, { authorization: 'Bearer wrong' })).toMatchObject({ code: 401 })
    expect(await closed.ask(path, undefined, { authorization: `Bearer ${SECRET}` })).toMatchObject({ code: 200 })
  }
  for (const path of ['/health/live', '/health/ready', '/metrics']) expect(await closed.ask(path)).toMatchObject({ code: 200 })
})

test('an offer of HTTP/2 is declined, and another version of our protocol refused', async () => {
  const { ask } = await served()
  expect(await ask('/v1/locks/a/acquire', { owner: 'a' }, { connection: 'Upgrade', upgrade: 'h2c' })).toMatchObject({
    status: 'acquired',
  })
  expect(await ask('/v1/connect', undefined, { connection: 'Upgrade', upgrade: 'alonce/99' })).toMatchObject({ code: 426 })
})

test('the metrics count commands, and the page names each of them', async () => {
  const { ask } = await served()
  await ask('/v1/locks/a/acquire', { owner: 'a' })
  const { raw } = (await ask('/metrics')) as { raw: string }
  expect(raw.split('\n')).toEqual(
    expect.arrayContaining([
      'alonce_ready 1',
      'alonce_records 1',
      'alonce_commands_total{outcome="done"} 1',
      'alonce_command_seconds_bucket{le="+Inf"} 1',
    ]),
  )
  const page = readFileSync(join(import.meta.dirname, '../../docs/operate/run-your-own.md'), 'utf8')
  expect([...raw.matchAll(/^# TYPE (\w+)/gm)].map(([, name]) => name).filter((name) => !page.includes(`\`${name}\``))).toEqual([])
})

test('docs/reference/openapi.json is what the server says of itself', async () => {
  const { raw } = await (await served()).ask('/openapi.json')
  await expect(`${JSON.stringify(JSON.parse(raw), undefined, 2)}\n`).toMatchFileSnapshot('../../docs/reference/openapi.json')
})

test('docs/reference/limits.md: path and headers have 16 KiB together', async () => {
  const { ask } = await served()
  const withHeaderOf = (bytes: number) => ask(`/v1/locks/${'k'.repeat(200)}`, undefined, { 'x-note': 'n'.repeat(bytes) })
  expect(await withHeaderOf(16_000)).toMatchObject({ code: 200 })
  expect(await withHeaderOf(16_200)).toMatchObject({ code: 431 })
})
