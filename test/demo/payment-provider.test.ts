import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { type Network, RequestLost } from '../../demo/network.ts'
import { type PaymentProviderOptions, readJournal, startPaymentProvider } from '../../demo/payment-provider.ts'
import { httpProvider } from '../../functions/payments/http-provider.ts'
import type { Payment } from '../../functions/payments/payment.ts'
import { freePort } from '../../scripts/dynamodb-local.ts'

const payment: Payment = { paymentId: 'p1', accountId: 'a1', amountMinor: 1250, currency: 'EUR' }

async function start(options: Partial<PaymentProviderOptions> = {}) {
  const directory = mkdtempSync(join(tmpdir(), 'alonce-provider-'))
  const journal = join(directory, 'journal.jsonl')
  writeFileSync(journal, '')
  const { url, close } = await startPaymentProvider({ journal, ...options })
  onTestFinished(async () => {
    await close()
    rmSync(directory, { recursive: true })
  })
  return { url, provider: httpProvider({ url, timeoutMs: 2000 }), charges: () => readJournal(journal) }
}

test('The same key with the same parameters charges once, and gets the first answer again', async () => {
  const { provider, charges } = await start()
  const first = await provider.charge(payment, 'k1')
  expect(first).toEqual({ outcome: 'charged', chargeId: 'ch_1' })
  expect(await provider.charge(payment, 'k1')).toEqual(first)
  expect(charges()).toMatchObject([{ chargeId: 'ch_1', ...payment }])
})

test('Requests with one key at the same moment charge once', async () => {
  const { provider, charges } = await start()
  const answers = await Promise.all(Array.from({ length: 10 }, () => provider.charge(payment, 'k1')))
  expect(new Set(answers.map((answer) => JSON.stringify(answer))).size).toBe(1)
  expect(charges()).toHaveLength(1)
})

test('The same key with other parameters is refused', async () => {
  const { provider, charges } = await start()
  await provider.charge(payment, 'k1')
  await expect(provider.charge({ ...payment, amountMinor: 1 }, 'k1')).rejects.toMatchObject({ name: 'ProviderMisused' })
  expect(charges()).toHaveLength(1)
})

test('Without a key, every request is a charge', async () => {
  const { provider, charges } = await start()
  await provider.charge(payment, undefined)
  await provider.charge(payment, undefined)
  expect(charges().map(({ chargeId }) => chargeId)).toEqual(['ch_1', 'ch_2'])
})

test('A declined card is refused, and nothing is charged', async () => {
  const { provider, charges } = await start({ declined: new Set(['a1']) })
  expect(await provider.charge(payment, 'k1')).toEqual({ outcome: 'refused', reason: 'card declined' })
  expect(charges()).toEqual([])
})

test('When the answer is lost after the charge, the outcome is unknown, and the same key finds the charge', async () => {
  let losses = 1
  const network: Network = async (_request, forward) => {
    const answer = await forward()
    if (losses-- > 0) throw new RequestLost('test')
    return answer
  }
  const { provider, charges } = await start({ network })
  await expect(provider.charge(payment, 'k1')).rejects.toMatchObject({ name: 'OutcomeUnknown' })
  expect(charges()).toHaveLength(1)
  expect(await provider.charge(payment, 'k1')).toEqual({ outcome: 'charged', chargeId: 'ch_1' })
  expect(charges()).toHaveLength(1)
})

test('When the provider does not answer in time, the outcome is unknown', async () => {
  const { url } = await start({ network: () => new Promise(() => undefined) })
  await expect(httpProvider({ url, timeoutMs: 20 }).charge(payment, 'k1')).rejects.toMatchObject({ name: 'OutcomeUnknown' })
})

test.each(['https://shop:hunter2@api.provider.example', 'https://hunter2@api.provider.example', 'hunter2'])(
  'The URL %s is refused at once, by an error that does not show it',
  (url) => {
    expect(() => httpProvider({ url })).toThrow(/^(?!.*hunter2).*password/s)
  },
)

test('Why the outcome is unknown is logged, down to the network’s error', async () => {
  const lines: string[] = []
  const provider = httpProvider({ url: `http://127.0.0.1:${await freePort()}`, log: (line) => lines.push(line) })
  await expect(provider.charge(payment, 'k1')).rejects.toMatchObject({ name: 'OutcomeUnknown' })
  expect(lines).toEqual([expect.stringContaining('ECONNREFUSED')])
})

test.each(['{}', 'not JSON', '{"paymentId":"p1","accountId":"a1","amountMinor":"7","currency":"EUR"}'])(
  'A request of %s is answered 400',
  async (body) => {
    const { url, charges } = await start()
    expect((await fetch(`${url}/charges`, { method: 'POST', body })).status).toBe(400)
    expect(charges()).toEqual([])
  },
)
