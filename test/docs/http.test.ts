import { readFileSync } from 'node:fs'
import { currentOperation, makeIdempotent } from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'
import { World } from '../support/world.ts'

const guide = readFileSync(new URL('../../docs/guides/http.md', import.meta.url), 'utf8')
const onCrashOfGuide = new Function('charges', `return ${/^ {2}onCrash: (\{$.+?^ {2}\})/ms.exec(guide)?.[1]}`)

test.each([
  ['paid', 2, 201, 1],
  ['declined', 16, 409, 1],
  ['declined', 25, 402, 1],
  ['pending', 25, 409, 1],
  [undefined, 16, 409, 1],
  [undefined, 25, 200, 2],
])('the guide’s reconcile finds the charge %s after %i minutes: %i', async (status, minutes, answer, expectedRuns) => {
  const [world, charges] = [new World(), new Map()]
  let runs = 0
  const charge = () => {
    if (status) charges.set(currentOperation().downstreamKey('charge'), { status })
    return new Response(null, { status: ++runs === 1 ? 504 : 200 })
  }
  const store = memoryStore({ runtime: world.client() })
  const onCrash = onCrashOfGuide(charges)
  const pay = fetchIdempotency(charge, { store, operation: 'pay', scope: () => 'ann', onCrash, onEvent: () => undefined })
  const send = () => world.run(pay(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k1' } })))
  await send()
  await world.advance(minutes * 60_000)
  expect([(await send()).status, runs]).toEqual([answer, expectedRuns])
})

test('docs/guides/payments.md: an old key with another body is refused within retainMs, and later has the old downstream key', async () => {
  const world = new World()
  const charge = () => new Response(currentOperation().downstreamKey('charge'))
  const pay = fetchIdempotency(charge, { store: memoryStore({ runtime: world.client() }), operation: 'pay', scope: () => 'eve' })
  const send = (body: string) =>
    world.run(pay(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k1' }, body })))
  const first = await (await send('100')).text()
  expect((await send('100000')).status).toBe(422)
  await world.advance(25 * 3_600_000)
  const later = await send('100000')
  expect([later.status, later.headers.has('Idempotency-Replayed'), await later.text()]).toEqual([200, false, first])
})

test.each([
  { retainMs: undefined, paidOut: [100, 100, 100_000] },
  { retainMs: Infinity, paidOut: [100] },
])('docs/guides/payments.md: with retainMs $retainMs, an old key pays out $paidOut', async ({ retainMs, paidOut }) => {
  const world = new World()
  const [debits, payouts] = [new Map<string, number>(), [] as number[]]
  const withdraw = async (request: Request) => {
    const { checkpoint, downstreamKey } = currentOperation()
    const cents = Number(await request.text())
    if (!debits.has(downstreamKey('debit'))) debits.set(downstreamKey('debit'), cents)
    await checkpoint('payout', () => payouts.push(cents))
    return new Response('paid')
  }
  const store = memoryStore({ runtime: world.client() })
  const pay = fetchIdempotency(withdraw, { store, operation: 'withdraw', scope: () => 'eve', onCrash: 'hold', retainMs })
  for (const body of ['100', '100', '100000']) {
    await world.run(pay(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k1' }, body })))
    await world.advance(10 * 365 * 86_400_000)
  }
  expect([[...debits.values()], payouts]).toEqual([[100], paidOut])
})

test('docs/guides/http.md: a request that its first step has kept is paid as it was, whatever the fingerprint misses', async () => {
  const effects: string[] = []
  const withdraw = async (request: Request) => {
    const { checkpoint, attempt } = currentOperation()
    const cents = await checkpoint('request', () => request.headers.get('cents'))
    await checkpoint('debit', () => effects.push(`debit ${cents}`))
    if (attempt > 1) effects.push(`payout ${cents}`)
    return new Response(null, { status: 503 })
  }
  const pay = fetchIdempotency(withdraw, { store: memoryStore(), operation: 'withdraw' })
  for (const cents of ['1', '1000'])
    await pay(new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'k1', cents } }))
  expect(effects).toEqual(['debit 1', 'payout 1'])
})

test.each(['00000000-0000-0000-0000-000000000000', 'None', '{{$guid}}'])(
  'a broken client’s %s is refused by alonce/http, and is a key like any other to makeIdempotent',
  async (key) => {
    const options = { store: memoryStore(), operation: 'pay', onEvent: () => undefined }
    const post = new Request('https://example.com', { method: 'POST', headers: { 'Idempotency-Key': key } })
    expect((await fetchIdempotency(() => new Response(), options)(post)).status).toBe(400)
    let payments = 0
    const pay = makeIdempotent(async (_key: string) => ++payments, { ...options, key: (key) => key })
    expect([await pay(key), await pay(key)]).toEqual([1, 1])
  },
)

test.each([
  { scope: () => 'ann', live: 'sandbox.shop' },
  { scope: ({ url }: Request) => ['ann', new URL(url).host], live: 'api.shop' },
])('docs/guides/http.md: only a scope tells two hosts apart: $live answers', async ({ scope, live }) => {
  const pay = fetchIdempotency(({ url }) => new Response(new URL(url).host), { store: memoryStore(), operation: 'pay', scope })
  const send = (host: string) => pay(new Request(`http://${host}/`, { method: 'POST', headers: { 'Idempotency-Key': 'k1' } }))
  await send('sandbox.shop')
  expect(await (await send('api.shop')).text()).toBe(live)
})

test('docs/guides/keys.md: a replay does not write into the arguments', async () => {
  type Order = { id: number; declined?: boolean }
  const decline = (order: Order) => void Object.assign(order, { declined: true })
  const pay = makeIdempotent(decline, { store: memoryStore(), operation: 'pay', key: ({ id }) => id })
  const deliveries: Order[] = [{ id: 1 }, { id: 1 }]
  for (const order of deliveries) await pay(order)
  expect(deliveries).toEqual([{ id: 1, declined: true }, { id: 1 }])
})
