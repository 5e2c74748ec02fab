import { fetchIdempotency, httpIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { describe, expect, test, vi } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import type { OnceRecord } from '../../lib/records/record.ts'
import { httpEvent, restEvent } from '../scenarios/http/entrances.ts'

type Sent = readonly [type: string, body: string, encoding?: string]

const options = () => ({ store: memoryStore(), operation: 'pay' })
const headersOf = ([type, , encoding]: Sent) => ({
  'idempotency-key': 'k1',
  'content-type': type,
  ...(encoding && { 'content-encoding': encoding }),
})

function onLambda() {
  const handler = httpIdempotency(async () => ({ statusCode: 503 }), options())
  return async (sent: Sent, more?: object) =>
    (
      await handler(
        { ...httpEvent({ headers: headersOf(sent), body: sent[1] }), ...more },
        { getRemainingTimeInMillis: () => 60_000 },
      )
    ).statusCode
}

function byFetch() {
  const handler = fetchIdempotency(() => new Response(null, { status: 503 }), options())
  return async (sent: Sent) =>
    (await handler(new Request('https://shop/', { method: 'POST', headers: headersOf(sent), body: sent[1] }))).status
}

const FORM = 'multipart/form-data; boundary='
const ENCODED = 'application/x-www-form-urlencoded'
const TWO_AMOUNTS = '{"cents":1,"note":"&cents=1000&"}'
const form = (boundary: string, value = '1'): string =>
  `--${boundary}\r\nContent-Disposition: form-data; name="cents"\r\n\r\n${value}\r\n--${boundary}--\r\n`

describe.each([onLambda, byFetch])('the default fingerprint, %o', (entrance) => {
  test.each<[string, string, string, (choice: string) => Sent]>([
    ['the type', 'application/json', ENCODED, (type) => [type, TWO_AMOUNTS]],
    ['the charset', 'utf-8', 'utf-7', (charset) => [`application/json; charset=${charset}`, TWO_AMOUNTS]],
    ['the encoding', '', 'br', (encoding) => ['application/json', TWO_AMOUNTS, encoding]],
    ['a boundary that names a type', 'AAA', ENCODED, (one) => [FORM + one, form(one, TWO_AMOUNTS)]],
    ['a boundary with a field', '&cents=1&', '&cents=1000&', (one) => [FORM + one, form(one)]],
    ['a boundary within a line', 'basic', 'pro', (one) => [FORM + one, `{"plan":"plan--${one}"}`]],
    ['a boundary that only begins a line', 'AAA', 'BBB', (one) => [FORM + one, form(one, `\r\n--${one}!`)]],
    ['a boundary that is in a field too', 'AAA', 'BBB', (one) => [FORM + one, form(one, 'x--BBB')]],
    ['a boundary after a bare line feed', '100', '1000', (one) => [FORM + one, form(one, `\n--${one}\r\n`)]],
    [
      'a boundary that a parser cuts',
      'AAA',
      'BBB',
      (one) => [`${FORM}${one}=x`, form(`${one}=x`) + form('AAA') + form('BBB', '1000')],
    ],
    [
      'a boundary that a parser unquotes',
      'AAA',
      'BBB',
      (one) => [`${FORM}'${one}'`, form(`'${one}'`) + form('AAA') + form('BBB', '1000')],
    ],
    ['more parts than are looked at', 'AAA', 'BBB', (one) => [FORM + one, form(one).repeat(10_000)]],
    ['a boundary that delimits nothing', 'zz', 'application/json', (one) => [FORM + one, TWO_AMOUNTS]],
    ['the first of two boundaries', 'AAA', 'BBB', (one) => [`${FORM}${one}; boundary=Z`, form('AAA') + form('BBB', '1000')]],
    ['a boundary that the parser ignores', 'AAA', 'BBB', (one) => [`${FORM}${one}; boundary=Z`, form('Z', form(one))]],
  ])('I43 a client can’t make another request of a failed one by %s', async (_what, first, second, sent) => {
    const send = entrance()
    expect([await send(sent(first)), await send(sent(second)), await send(sent(first))]).toEqual([503, 422, 503])
  })

  test('I43 two types or encodings are refused, and leave the key free: hosts read the first, the last, or both', async () => {
    const send = entrance()
    expect(await send([`application/json; a=b, ${ENCODED}`, TWO_AMOUNTS])).toBe(400)
    expect(await send(['application/json', TWO_AMOUNTS, 'identity, br'])).toBe(400)
    expect(await send(['application/json, application/json', TWO_AMOUNTS])).toBe(503)
  })

  test.each([
    [`${FORM}%`, '----WebKitFormBoundary7MA4YWx1'],
    [`${FORM}"%"`, '----=_Part_0_1.17'],
    [`${FORM}%; charset=UTF-8`, 'dart-http-boundary-a+b_c.1'],
    [`${FORM}"%"`, 'boundary_.oOo._M1Iz=='],
    [`${FORM}"%"`, 'uuid:1f0c'],
    [`${FORM}%`, '*****1700*****'],
    ['multipart/mixed;charset=UTF-8;boundary=%', 'q1-Zr/x'],
  ])('a new boundary in %s makes no other request', async (type, stem) => {
    const send = entrance()
    const sent = (boundary: string, cents: string): Sent => [type.replace('%', boundary), form(boundary, cents)]
    const statuses = [await send(sent(stem, '1')), await send(sent(stem.replace('1', '2'), '1')), await send(sent(stem, '2'))]
    expect(statuses).toEqual([503, 503, 422])
  })
})

test('nor does it behind a parser of forms', async () => {
  const send = onLambda()
  for (const boundary of ['AAA', 'BBB']) expect(await send([FORM + boundary, ''], { body: { cents: '1' } })).toBe(503)
})

test('I43 a second question mark belongs to the name of a parameter', async () => {
  const send = onLambda()
  const ask = (rawQueryString: string) => send(['application/json', '{}'], { rawQueryString })
  expect([await ask('?count=1000'), await ask('count=1000')]).toEqual([503, 422])
})

test('I43 two types are refused also as two lines of a REST event', async () => {
  const multiValueHeaders = { 'Content-Type': ['application/json', ENCODED] }
  const sent: Sent = [ENCODED, TWO_AMOUNTS]
  expect(await onLambda()(sent, { ...restEvent({ headers: headersOf(sent), body: TWO_AMOUNTS }), multiValueHeaders })).toBe(400)
})

test.each([
  ['#/w/1', '#/w/1000'],
  ['/w?a=1#&cents=1', '/w?a=1#&cents=1000'],
  ['&cents=1&/w?a', '&cents=1000&/w?a'],
  ['/w/1/..', '/w/1000/..'],
  ['/w?%63ents=1000&cents=1', '/w?cents=1000&%63ents=1'],
  ['/w?cents=1%30%', '/w?cents=10%'],
  ['/w?to[]=a&to=b', '/w?to=b&to[]=a'],
])('I43 %s is not %s: routers read the URL as it was sent', async (...targets) => {
  const handler = fetchIdempotency(() => new Response(null, { status: 503 }), options())
  const statuses: number[] = []
  for (const target of targets) {
    const request = new Request('https://shop/', { method: 'POST', headers: { 'idempotency-key': 'k1' } })
    // As adapters do.
    statuses.push((await handler(Object.defineProperty(request, 'url', { value: `https://shop${target}` }))).status)
  }
  expect(statuses).toEqual([503, 422])
})

test('JSON and an empty body keep the fingerprints that stored records have: another would refuse their repetitions', async () => {
  const storedFor = async (sent: Sent) => {
    const given = options()
    const request = new Request('https://shop/pay?b=2&a=1', { method: 'POST', headers: headersOf(sent), body: sent[1] })
    await fetchIdempotency(() => new Response(), given)(request)
    return ((await given.store.read(onceKey('pay', { key: 'k1' }))) as OnceRecord).fingerprint
  }
  expect([await storedFor(['application/json', '{}']), await storedFor([ENCODED, ''])]).toMatchInlineSnapshot(`
    [
      "0:Ix6PLx0C5vw6wItoLt_av-rIZ31hRnGzW2eZFl-tTSM",
      "0:jSotSBm1cwvIGAu7USlowj1R-4DuJe1hOJC0aJ_iw_M",
    ]
  `)
})

test.each([
  ['shop/pay/100?x=', 400],
  ['shop#', 400],
  ['[::1]:8080', 200],
])('I43 the Host %s gets %i: adapters put it before the path', async (host, status) => {
  const request = new Request(`https://${host}/pay/100000`, { method: 'POST', headers: { 'idempotency-key': 'k1', host } })
  expect((await fetchIdempotency(() => new Response(), options())(request)).status).toBe(status)
})

test.each([
  [{ host: '' }, 400],
  [{ host: ':80' }, 400],
  [{ 'x-forwarded-host': 'shop,' }, 400],
  [{ 'x-forwarded-host': '' }, 200],
  [{ 'x-forwarded-proto': 'http://shop/pay/100?x=' }, 400],
  [{ 'x-forwarded-host': 'shop/pay/100?x=' }, 400],
  [{ 'x-forwarded-proto': 'https, http', 'x-forwarded-host': 'shop:443, edge' }, 200],
])('I43 %j gets %i: adapters make the URL of these too', async (headers, status) => {
  const request = new Request('https://shop/pay/100000', { method: 'POST', headers: { 'idempotency-key': 'k1', ...headers } })
  expect((await fetchIdempotency(() => new Response(), options())(request)).status).toBe(status)
})

test('I43 a target without a host is another request: a router may take its first segment for one', async () => {
  const pay = fetchIdempotency(() => new Response(), options())
  const to = (url: string) =>
    Object.defineProperty(new Request(url, { method: 'POST', headers: { 'idempotency-key': 'k1' } }), 'url', { value: url })
  await pay(to('http://shop/large/pay'))
  expect((await pay(to('http:///large/pay'))).status).toBe(422)
})

test('a query that can’t be decoded is compared as it is: Node would throw and catch for each of its parts', async () => {
  using decoded = vi.spyOn(URLSearchParams.prototype, Symbol.iterator)
  const pay = fetchIdempotency(() => new Response(), options())
  const statusOf = async (query: string) =>
    (await pay(new Request(`https://shop/?${query}`, { method: 'POST', headers: { 'idempotency-key': 'k1' } }))).status
  expect([await statusOf('to=%ff'), await statusOf('to=%ff'), await statusOf('to=%fe')]).toEqual([200, 200, 422])
  expect(decoded).not.toHaveBeenCalled()
})
