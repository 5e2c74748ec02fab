import { randomUUID } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { APIGatewayProxyEventV2 } from 'aws-lambda'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { postEvent } from '../../demo/clients.ts'
import { RequestLost } from '../../demo/network.ts'
import { bundleFunction, type TaskRoot } from '../../dev/lambda/bundle.ts'
import type { Deployment, Environment } from '../../dev/lambda/environment.ts'
import type { Invocation } from '../../dev/lambda/runtime-api.ts'
import { runtimeClient } from '../../dev/lambda/runtime-client.ts'
import { callerOf, type Payment } from '../../functions/payments/payment.ts'
import { onceKey } from '../../lib/idempotency/key.ts'
import { dynamodbStore } from '../../lib/stores/dynamodb/store.ts'
import { seeds } from '../conformance/seeds.ts'
import { dynamodbMissing, localConfig, testTable } from '../support/dynamodb-table.ts'
import { PATIENCE_MS } from '../support/patience.ts'
import { type InjectFault, PROVIDER } from './network.ts'
import { chargeIdOf, insist, newPayment, openPayments, type PaymentsStage, post } from './payments-stage.ts'
import { inParallel, RandomFaults } from './random-faults.ts'

const LONG = process.env['ALONCE_LONG'] === '1'
const PAYMENTS = LONG ? 1000 : 20
const SEED = seeds(1)[1]?.seed ?? 1

/**
 * `functions/payments`, bundled as for an upload, under AWS's own runtime client, in real time and on DynamoDB Local. It has the
 * default lease: an attempt that crashed is taken over one second after the end of its invocation.
 */
describe.skipIf(dynamodbMissing).concurrent('functions/payments on Lambda', () => {
  let task: TaskRoot
  const stages: PaymentsStage[] = []
  beforeAll(async () => {
    runtimeClient()
    task = await bundleFunction('payments')
  })
  afterAll(async () => {
    await Promise.all(stages.map((stage) => stage.close()))
    task?.remove()
  })

  async function open(settings: Partial<Deployment> & { injectFault?: InjectFault } = {}): Promise<PaymentsStage> {
    const stage = await openPayments(task.folder, settings)
    stages.push(stage)
    return stage
  }

  test('a payment is charged, and its duplicate is answered by the same environment, which was frozen in between', async () => {
    const { fn, journal } = await open({ timeoutMs: PATIENCE_MS })
    const payment = newPayment()
    const first = await insist(fn, payment)
    await new Promise((resolve) => setTimeout(resolve, 300))
    const again = await insist(fn, payment)
    expect(again.chargeId).toBe(first.chargeId)
    expect(again.outcomes.at(-1)).toMatchObject({ value: { headers: { 'Idempotency-Replayed': 'true' } } })
    expect(fn.started).toBe(1)
    expect(journal()).toMatchObject([{ paymentId: payment.paymentId, chargeId: first.chargeId }])
  })

  test('duplicates in four environments at the same time are charged once', async () => {
    const { fn, journal } = await open({ timeoutMs: PATIENCE_MS, environments: 4 })
    const payment = newPayment()
    const all = await Promise.all(Array.from({ length: 8 }, () => insist(fn, payment)))
    expect(fn.started).toBe(4)
    expect(journal()).toHaveLength(1)
    expect(new Set(all.map(({ chargeId }) => chargeId))).toEqual(new Set([journal()[0]?.chargeId]))
  })

  test('payments and their duplicates do not mix in one environment that runs them at the same time', async () => {
    const { fn, journal } = await open({ timeoutMs: PATIENCE_MS, environments: 1, concurrency: 10 })
    const payments = Array.from({ length: 8 }, () => newPayment())
    const all = await Promise.all([...payments, ...payments].map((payment) => insist(fn, payment)))
    expect(fn.started).toBe(1)
    const charged = new Map(journal().map(({ paymentId, chargeId }) => [paymentId, chargeId]))
    expect([journal().length, charged.size]).toEqual([8, 8])
    const expected = [...payments, ...payments].map(({ paymentId }) => charged.get(paymentId))
    expect(all.map(({ chargeId }) => chargeId)).toEqual(expected)
  })

  /** Kills the first process that made a charge, before it has the answer. */
  function killAfterCharge(): InjectFault {
    let deaths = 0
    return ({ environment, to, side }) => {
      if (to !== PROVIDER || side !== 'after' || deaths > 0) return
      deaths++
      environment.kill()
      throw new RequestLost('killed')
    }
  }

  test('after a process died between the charge and the completion, the next attempt gets the same charge', async () => {
    // The lease must outlast the start of the next environment, also on a busy machine.
    const { fn, journal } = await open({ timeoutMs: 25_000, injectFault: killAfterCharge() })
    const payment = newPayment()
    const { outcomes, chargeId } = await insist(fn, payment)
    expect(outcomes).toContainEqual({ kind: 'crashed', how: 'SIGKILL' })
    // Until its lease ends, clients are told when to retry.
    expect(outcomes).toContainEqual(expect.objectContaining({ value: expect.objectContaining({ statusCode: 409 }) }))
    expect(journal()).toMatchObject([{ paymentId: payment.paymentId, chargeId }])
  })

  test('the same without a downstream key charges twice, and the journal shows it', async () => {
    const keyless = mkdtempSync(join(tmpdir(), 'alonce-keyless-'))
    const code = readFileSync(join(task.folder, 'index.mjs'), 'utf8')
    const withoutKey = code.replace('currentOperation().downstreamKey("charge")', 'undefined')
    expect(withoutKey).not.toBe(code)
    writeFileSync(join(keyless, 'index.mjs'), withoutKey)
    const { fn, journal } = await open({ taskRoot: keyless, injectFault: killAfterCharge() })
    const payment = newPayment()
    await insist(fn, payment)
    // Twice, or more often where a slow answer was taken for a lost one.
    expect(journal().length).toBeGreaterThan(1)
    expect(new Set(journal().map(({ paymentId }) => paymentId))).toEqual(new Set([payment.paymentId]))
    rmSync(keyless, { recursive: true, force: true })
  })

  test('an invocation that times out while it waits for the charge is taken over', async () => {
    let hung = false
    const { fn, journal } = await open({
      injectFault: async ({ environment, to, side }) => {
        if (to !== PROVIDER || side !== 'after' || hung) return
        hung = true
        await environment.ended
        throw new RequestLost('its process is gone')
      },
    })
    const payment = newPayment()
    const { outcomes, chargeId } = await insist(fn, payment)
    expect(outcomes).toContainEqual({ kind: 'timed-out' })
    expect(journal()).toMatchObject([{ paymentId: payment.paymentId, chargeId }])
  })

  test('an environment that is frozen past its lease, between charge and completion, changes nothing when it continues', async () => {
    const frozen = Promise.withResolvers<Environment>()
    const thawed = Promise.withResolvers<void>()
    let charges = 0
    const { fn, journal } = await open({
      injectFault: async ({ environment, to, side }) => {
        if (to !== PROVIDER || side !== 'after' || ++charges > 1) return
        environment.freeze()
        frozen.resolve(environment)
        await thawed.promise
      },
    })
    const payment = newPayment()
    // On a busy machine DynamoDB Local may be too slow for the first invocation, so send it until one is frozen.
    let late = post(fn, payment)
    while (await Promise.race([frozen.promise.then(() => false), late.then(() => true)])) late = post(fn, payment)
    const environment = await frozen.promise
    const successor = await insist(fn, payment)
    environment.thaw()
    thawed.resolve()
    expect(charges).toBeGreaterThanOrEqual(2)
    // It returns the successor's charge, or an error, or is killed at its time-out.
    expect([undefined, successor.chargeId]).toContain(chargeIdOf(await late))
    expect((await insist(fn, payment)).chargeId).toBe(successor.chargeId)
    expect(journal()).toMatchObject([{ paymentId: payment.paymentId, chargeId: successor.chargeId }])
  })

  // The seed decides the faults; the processes' timing decides which payments they hit. The long version runs alone, because it
  // would slow down the other tests too much.
  test(`${PAYMENTS} payments with random faults are charged once each (replay with ALONCE_SEED=${SEED})`, {
    concurrent: !LONG,
  }, async () => {
    const faults = new RandomFaults({ seed: SEED, workOf: paymentOf, maxPerWork: LONG ? 3 : 1, share: 0.5, requests: 5 })
    const { fn, journal } = await open({ environments: LONG ? 8 : 6, injectFault: faults.inject })
    const accounts = Array.from({ length: Math.ceil(PAYMENTS / 3) }, () => randomUUID())
    const payments = Array.from({ length: PAYMENTS }, (_, index) => newPayment(accounts[index % accounts.length]))
    const answers = new Map<string, ReadonlySet<string>>()
    await inParallel(payments, LONG ? 16 : 12, async (payment) => {
      const clients = await Promise.all([insist(fn, payment), insist(fn, payment)])
      answers.set(payment.paymentId, new Set(clients.map(({ chargeId }) => chargeId)))
    })
    await faults.settled()
    if (LONG) console.log(`${PAYMENTS} payments, ${faults.total} faults:`, Object.fromEntries([...faults.injected].sort()))

    const charges = journal()
    expect(faults.total).toBeGreaterThan(PAYMENTS / 10)
    expect(charges).toHaveLength(PAYMENTS)
    for (const { paymentId, chargeId } of charges)
      expect([paymentId, answers.get(paymentId)]).toEqual([paymentId, new Set([chargeId])])
    expect(answers.size).toBe(PAYMENTS)
    const store = dynamodbStore({ tableName: (await testTable()).tableName, clientConfig: localConfig() })
    for (const payment of payments) {
      const key = onceKey('charge', { key: payment.paymentId, scope: callerOf(postEvent(payment)) })
      expect(await store.read(key)).toMatchObject({ status: 'completed' })
    }
  })
})

function paymentOf({ event }: Invocation): string {
  return (JSON.parse((event as APIGatewayProxyEventV2).body ?? '{}') as Payment).paymentId
}
