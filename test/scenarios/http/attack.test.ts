import { currentOperation } from 'alonce'
import { fetchIdempotency, httpIdempotency } from 'alonce/http'
import { describe, expect, test } from 'vitest'
import { DAY_MS } from '../../../lib/records/time.ts'
import { memoryStore } from '../../../lib/stores/memory.ts'
import type { TransactItem } from '../../../lib/stores/transaction.ts'
import { dynamodb } from '../../support/dynamodb-backend.ts'
import { dynamodbMissing } from '../../support/dynamodb-table.ts'
import { outcome, work } from '../idempotency/stage.ts'
import { type Entrance, entrances, httpEvent, restEvent } from './entrances.ts'
import { counting, open, payment, places, problem, text } from './stage.ts'

describe.each(places)('$name', (place) => {
  test.each([401, 403, 407, 408, 409, 423, 425, 429, 499, 500, 503])(
    'H1 an answer of %i depends on the caller or the moment: it is not kept',
    async (status) => {
      const s = await open(place)
      const answers = [{ status }, { status: 201, body: 'paid' }]
      const { call } = s.serve(() => answers.shift() ?? expect.unreachable())
      const statuses = [await call(payment()), await call(payment()), await call(payment())].map((seen) => seen.status)
      expect(statuses).toEqual([status, 201, 201])
    },
  )

  test.each([400, 402, 404, 410, 422])('H1 an answer of %i is the request’s own: it is kept', async (status) => {
    const s = await open(place)
    const { handle, runs } = counting({ status })
    const { call } = s.serve(handle)
    for (const _ of [1, 2]) expect((await call(payment())).status).toBe(status)
    expect(runs()).toBe(1)
  })

  test('H5 the problem of a 400, 409 and 422 links to the documentation', async () => {
    const s = await open(place)
    const documentationUrl = 'https://docs.example.com/idempotency'
    const job = work<object>()
    const { client, call } = s.serve(job.run, { documentationUrl })
    const first = client(payment())
    await s.world.run(job.begun)
    const refused = [
      await call({}),
      await call(payment({ key: '' })),
      await call(payment()),
      await call(payment({ body: 'other' })),
    ]
    expect(refused.map((seen) => [seen.status, problem(seen).type])).toEqual(
      [400, 400, 409, 422].map((status) => [status, documentationUrl]),
    )
    job.finish({})
    await s.world.run(first)
    expect(problem(await s.serve(job.run).call({}))).not.toHaveProperty('type')
  })

  test('H6 a webhook that met the wrong secret is handled at its next delivery, and once, for a week', async () => {
    const s = await open(place)
    let [secretIsRight, handled] = [false, 0]
    const { call } = s.serve(
      () => (secretIsRight ? { status: 200, body: `${++handled}` } : { status: 400, body: 'bad signature' }),
      {
        header: 'webhook-id',
        storeWhen: (status) => status < 300,
        retainMs: 7 * DAY_MS,
      },
    )
    const deliver = () => call({ headers: { 'webhook-id': 'evt_1' }, body: '{}' })
    expect((await deliver()).status).toBe(400)
    secretIsRight = true
    expect(text(await deliver())).toBe('1')
    await s.world.advance(6 * DAY_MS)
    expect(text(await deliver())).toBe('1')
    expect(handled).toBe(1)
  })
})

describe.skipIf(dynamodbMissing)(`transact() behind HTTP, on DynamoDB Local (${dynamodbMissing ?? 'running'})`, () => {
  const transactional = entrances.slice(0, 2).map((entrance) => ({ name: entrance.name, backend: dynamodb, entrance }))

  test.each(transactional)(
    'H3 after transact() the first answer and every replay are the same, and only replays are marked',
    async (place) => {
      const s = await open(place)
      const counter = s.shared.counters?.increment('payments') as TransactItem
      const headers = { 'Content-Type': 'text/plain', Location: '/payments/1' }
      let throws = false
      const { call } = s.serve(async () => {
        const answer = { statusCode: 201, headers, body: 'paid' }
        await currentOperation().transact([counter], answer)
        if (throws) throw new Error('after the transaction')
        // What the handler returns afterwards counts for nobody.
        return { status: 500, body: 'another answer' }
      })
      const first = await call(payment())
      expect([first.status, text(first), first.headers['location']]).toEqual([201, 'paid', '/payments/1'])
      expect(first.headers).not.toHaveProperty('idempotency-replayed')
      const again = await call(payment())
      expect(again).toEqual({ ...first, headers: { ...first.headers, 'idempotency-replayed': 'true' } })
      throws = true
      expect(await outcome(call(payment({ key: 'k2' })))).toMatchObject({ error: { message: 'after the transaction' } })
      expect(text(await call(payment({ key: 'k2' })))).toBe('paid')
      expect(await s.shared.counters?.read('payments')).toBe(2)
    },
  )

  test.each<[string, (paid: Response) => Response | Promise<Response>]>([
    ['passed its body on', (paid) => new Response(paid.body, paid)],
    ['read it', async (paid) => new Response(await paid.text())],
  ])('H3 the first caller gets the Response of transact(), though the handler has %s', async (_how, after) => {
    const s = await open({ backend: dynamodb, entrance: entrances[0] as Entrance })
    const counter = s.shared.counters?.increment('payments') as TransactItem
    const paid = new Response('paid', { status: 201, headers: { 'set-cookie': 'a=b', location: '/1' } })
    const handler = async () => after(await currentOperation().transact([counter], paid))
    const pay = fetchIdempotency(handler, { store: s.app.store, operation: 'pay' })
    const first = await s.world.run(pay(new Request('https://shop/', { method: 'POST', headers: { 'idempotency-key': 'k1' } })))
    expect([first.status, await first.text(), [...first.headers]]).toEqual([201, 'paid', [...paid.headers]])
  })

  test('H3 behind fetch transact() takes the Response; what is none is refused before anything is written', async () => {
    const s = await open({ backend: dynamodb, entrance: entrances[0] as Entrance })
    const counter = s.shared.counters?.increment('payments') as TransactItem
    const serve = (result: () => unknown) =>
      fetchIdempotency(async () => (await currentOperation().transact([counter], result())) as Response, {
        store: s.app.store,
        operation: 'pay',
      })
    const request = () => new Request('https://api.example.com/', { method: 'POST', headers: { 'idempotency-key': 'k1' } })
    const refused = outcome(serve(() => ({ id: 1 }))(request()))
    expect(await s.world.run(refused)).toMatchObject({ error: { code: 'CONFIG_INVALID', option: 'transact' } })
    const pay = serve(() =>
      Response.json(
        { id: 1 },
        { status: 201, headers: { 'set-cookie': 'a=b', 'transfer-encoding': 'chunked', trailer: 'digest' } },
      ),
    )
    const [first, again] = [await s.world.run(pay(request())), await s.world.run(pay(request()))]
    expect([first.status, await first.json(), first.headers.get('set-cookie')]).toEqual([201, { id: 1 }, 'a=b'])
    expect([again.status, await again.json(), again.headers.get('set-cookie')]).toEqual([201, { id: 1 }, null])
    expect(again.headers.get('transfer-encoding')).toBeNull()
    expect(again.headers.get('trailer')).toBeNull() // Node refuses it beside a length
    expect([first, again].map((response) => response.headers.get('idempotency-replayed'))).toEqual([null, 'true'])
    expect(await s.shared.counters?.read('payments')).toBe(1)
  })
})

test('H2 a caller that the login check refuses gets no stored answer, nor does another caller', async () => {
  const callers = new Map([
    ['ann’s token', 'ann'],
    ['bob’s token', 'bob'],
  ])
  const callerOf = (request: Request): string | undefined =>
    callers.get(decodeURIComponent(request.headers.get('authorization') ?? ''))
  const pay = fetchIdempotency(async (request: Request) => new Response(`receipt of ${callerOf(request)}`), {
    store: memoryStore(),
    operation: 'pay',
    scope: callerOf,
  })
  const serve = async (request: Request) => (callerOf(request) ? pay(request) : new Response('log in', { status: 401 }))
  const call = async (token: string) => {
    const headers = { 'idempotency-key': 'k1', authorization: encodeURIComponent(token) }
    const response = await serve(new Request('https://api.example.com/', { method: 'POST', headers }))
    return [response.status, await response.text()]
  }
  expect(await call('ann’s token')).toEqual([200, 'receipt of ann'])
  expect(await call('a guess')).toEqual([401, 'log in'])
  expect(await call('bob’s token')).toEqual([200, 'receipt of bob'])
  callers.delete('ann’s token')
  expect(await call('ann’s token')).toEqual([401, 'log in'])
})

describe('whatever a client sends', () => {
  const spaces = ' '.repeat(15_000)
  const names = (length: number) => Array.from({ length }, (_, index) => `n${index}=${index}`).join('&')
  const own = () => ({ store: memoryStore(), operation: 'pay' })
  const context = { getRemainingTimeInMillis: () => 60_000 }
  test.each<[string, number, { key: string; query?: string }]>([
    ['a key of 15 KB', 400, { key: 'k'.repeat(15_000) }],
    ['one of spaces between two letters', 400, { key: `a${spaces}b` }],
    ['one of quotes', 400, { key: `"${'\\"'.repeat(7000)}` }],
    ['one with parameters that end in nothing', 400, { key: `"a"${';a=1'.repeat(250)};` }],
    ['one with spaces for parameters', 400, { key: `"a"${' '.repeat(1000)}x` }],
    ['4,000 query names', 400, { key: 'k1', query: names(4000) }],
  ])('H4 %s costs less than 5 ms of processor time: %i', async (_what, status, { key, query = '' }) => {
    const sent = { query, headers: { 'Idempotency-Key': key }, body: '{}' }
    for (const event of [httpEvent(sent), restEvent(sent)]) {
      const handler = httpIdempotency(async (_event: object) => ({ statusCode: 200 }), own())
      const times: number[] = []
      // The best of many: the others are not compiled yet, or collect garbage.
      for (let run = 0; run < 30; run++) {
        const before = process.threadCpuUsage()
        expect(await handler(event, context)).toMatchObject({ statusCode: status })
        const { user, system } = process.threadCpuUsage(before)
        times.push((user + system) / 1000)
      }
      expect(Math.min(...times)).toBeLessThan(5)
    }
  })

  describe.each(entrances)('$name', (entrance) => {
    const sent = (query: string) => ({ query, headers: { 'Idempotency-Key': 'k1' }, body: '{}' })

    test('H4 a query is compared up to its 1,000th parameter; a longer one is refused, and leaves its key free', async () => {
      const { handle, runs } = counting({ status: 201 })
      const call = entrance.serve(handle, own())
      const refused = await call(sent(names(1001)))
      expect(refused.status).toBe(400)
      expect(JSON.parse(text(refused))).toMatchObject({ code: 'KEY_INVALID', detail: expect.stringContaining('1000 parameters') })
      expect(runs()).toBe(0)
      expect((await call(sent(names(1000)))).status).toBe(201)
      expect((await call(sent(`${names(1000)}0`))).status).toBe(422)
    })

    test('H4 a query that is not compared may be longer', async () => {
      const { handle } = counting({ status: 201 })
      const long = sent(names(1001))
      const statuses = [
        await entrance.serve(handle, { ...own(), fingerprint: () => 'same' })(long),
        await entrance.serve(handle, own())({ ...long, method: 'PUT' }),
        await entrance.serve(handle, { ...own(), onMissingKey: 'run-unprotected' })({ ...long, headers: {} }),
      ].map(({ status }) => status)
      expect(statuses).toEqual([201, 201, 201])
    })
  })
})
