import { makeIdempotent } from 'alonce'
import { httpIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'

/** As it is typed behind a parser. */
interface Parsed {
  readonly rawPath: string
  readonly body: { readonly cents: number; readonly coupon?: string }
}

const request = (body: unknown) => ({
  version: '2.0',
  rawPath: '/payments',
  requestContext: { http: { method: 'POST' } },
  headers: { 'content-type': 'application/json', 'idempotency-key': 'k' },
  body,
})

type Fingerprint = (event: Parsed) => object

const ENTRANCES = {
  makeIdempotent: (fingerprint: Fingerprint, charge: () => Promise<object>) =>
    makeIdempotent((_event: Parsed) => charge(), { store: memoryStore(), operation: 'pay', key: () => 'k', fingerprint }),
  httpIdempotency: (fingerprint: Fingerprint, charge: () => Promise<object>) =>
    httpIdempotency(charge as never, { store: memoryStore(), operation: 'pay', fingerprint: fingerprint as never }),
} as unknown as Record<string, (fingerprint: Fingerprint, charge: () => Promise<object>) => (event: object) => Promise<object>>

test.for(Object.entries(ENTRANCES))('I38 %s refuses a fingerprint that reads a body before its parser', async ([, wrap]) => {
  const charge = vi.fn(async () => ({ statusCode: 201 }))
  const fingerprints: Fingerprint[] = [(event) => [event.rawPath, event.body.cents], ({ body }) => ({ cents: body.cents })]
  for (const fingerprint of fingerprints)
    await expect(wrap(fingerprint, charge)(request('{"cents":1}'))).rejects.toMatchObject({ option: 'fingerprint' })
  expect(charge).not.toHaveBeenCalled()
})

test.for(Object.entries(ENTRANCES))('I38 %s takes one whose optional part is missing', async ([, wrap]) => {
  const charge = async () => ({ statusCode: 201 })
  const parsing: Fingerprint = ({ body }) => [JSON.parse(`${body}`).cents, JSON.parse(`${body}`).coupon]
  for (const [fingerprint, body] of [
    [(event) => [event.body.cents, event.body.coupon], { cents: 1 }],
    [parsing, '{"cents":1}'],
    [(event) => [event.body, undefined], '{"cents":1}'],
    [(event) => [event.body, undefined], 'no JSON'],
  ] satisfies [Fingerprint, unknown][])
    expect(await wrap(fingerprint, charge)(request(body))).toMatchObject({ statusCode: 201 })
})
