import { expect, test } from 'vitest'
import { newCounts } from '../../demo/counts.ts'
import type { Charge } from '../../demo/payment-provider.ts'
import { planPayments } from '../../demo/plan.ts'
import { conclusion } from '../../demo/report.ts'
import { isClean, problemsOf, type Summary, summarize } from '../../demo/summary.ts'

const plan = planPayments({ seed: 7, payments: 12, freezeMs: { low: 1, high: 2 } }) // the twelfth card is declined
const CHARGEABLE = Array.from({ length: 11 }, (_, index) => `p${index + 1}`)

const charge = (paymentId: string, index: number): Charge => {
  return { chargeId: `ch_${index}`, paymentId, accountId: 'a', amountMinor: 1, currency: 'EUR', atMs: 0 }
}

/** The summary of a demo that charged these payments and answered all clients alike. */
function summaryOf(charged: readonly string[], settled = true): Summary {
  return summarize({
    args: { store: 'sqlite', unprotected: false, seed: 7, payments: 12, json: false },
    plan,
    charges: charged.map(charge),
    observed: {
      durationMs: 1,
      workers: 5,
      counts: newCounts(),
      faultsInjected: 0,
      unanswered: [],
      contradicted: [],
      repeated: [],
      settled,
    },
  })
}

test('Clean: each payment was charged once, and the declined one was not charged', () => {
  const summary = summaryOf(CHARGEABLE)
  expect(summary).toMatchObject({ charges: 11, doubleCharges: 0, missing: [], unwanted: [] })
  expect(problemsOf(summary)).toEqual([])
  expect(isClean(summary)).toBe(true)
})

test('Each additional charge counts as a double charge', () => {
  const summary = summaryOf([...CHARGEABLE, 'p3', 'p3', 'p7'])
  expect(summary.doubleCharges).toBe(3)
  expect(isClean(summary)).toBe(false)
  expect(conclusion(summary).split('\n').at(-1)).toBe('double charges: 3')
})

test('Not clean: a payment was never charged', () => {
  const summary = summaryOf(CHARGEABLE.filter((paymentId) => paymentId !== 'p4'))
  expect(conclusion(summary)).toContain('NEVER CHARGED: 1 (p4)')
  expect(conclusion(summary).split('\n').at(-1)).toBe('double charges: 0')
  expect(isClean(summary)).toBe(false)
})

test('Not clean: a declined card was charged', () => {
  expect(problemsOf(summaryOf([...CHARGEABLE, 'p12']))).toEqual(['charged although the card was declined: 1 (p12)'])
})

test('Not clean: two attempts have completed a payment, though the provider has charged it once', () => {
  expect(problemsOf({ ...summaryOf(CHARGEABLE), repeated: ['p1'] })).toEqual(['COMPLETED TWICE: 1 (p1)'])
})

test('Not clean: clients got different answers, or none', () => {
  expect(isClean({ ...summaryOf(CHARGEABLE), contradicted: ['p1'] })).toBe(false)
  expect(isClean({ ...summaryOf(CHARGEABLE), unanswered: ['p1'] })).toBe(false)
})

test('Not clean: the charges were counted before all workers had finished', () => {
  expect(isClean(summaryOf(CHARGEABLE, false))).toBe(false)
})

const orders = { messages: 6, deliveries: 9, bookings: 6, doubleBookings: 0, unbooked: [] }
const settlement = { runs: 3, skipped: 2, refused: 1, wrong: [] }

test('Orders and settlement count when they ran, and the double charges stay the last line', () => {
  const clean = { ...summaryOf(CHARGEABLE), accounts: { orders, settlement } }
  expect(isClean(clean)).toBe(true)
  expect(conclusion(clean).split('\n').slice(-3)).toEqual([
    'orders: 6 messages in 9 deliveries, 6 bookings; double bookings: 0',
    'settlement: 3 runs, 2 skipped because another run held the lock, 1 refused because it was late; wrong settlements: 0',
    'double charges: 0',
  ])
  expect(isClean({ ...clean, accounts: { orders: { ...orders, bookings: 7, doubleBookings: 1 }, settlement } })).toBe(false)
  expect(isClean({ ...clean, accounts: { orders, settlement: { ...settlement, wrong: ['m1'] } } })).toBe(false)
  const lost = { ...clean, accounts: { orders: { ...orders, unbooked: ['o1'] }, settlement } }
  expect(isClean(lost)).toBe(false)
  expect(problemsOf(lost)).toEqual(['NEVER BOOKED: 1 (o1)'])
})
