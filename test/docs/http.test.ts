import { readFileSync } from 'node:fs'
import { currentOperation } from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'
import { World } from '../support/world.ts'

const guide = readFileSync(new URL('../../docs/guides/http.md', import.meta.url), 'utf8')
const onCrashOfGuide = new Function('charges', `return ${/^ {2}onCrash: (\{$.+?^ {2}\})/ms.exec(guide)?.[1]}`)

test.each([
  ['paid', 2, 201, 1],
  ['declined', 2, 409, 1],
  ['declined', 10, 402, 1],
  ['pending', 10, 409, 1],
  [undefined, 2, 409, 1],
  [undefined, 10, 200, 2],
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
