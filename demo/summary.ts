import type { DemoArguments } from './arguments.ts'
import type { Counts } from './counts.ts'

import type { OrdersResult } from './orders.ts'
import type { Charge } from './payment-provider.ts'
import { ALL_FAULTS, type Plan } from './plan.ts'
import type { SettlementResult } from './settlement.ts'

/** What `--json` prints. */
export interface Summary {
  readonly store: DemoArguments['store']
  readonly unprotected: boolean
  readonly seed: number
  readonly payments: number
  readonly durationMs: number
  readonly workers: number
  readonly counts: Readonly<Counts>
  /** How many different faults were injected, and how many exist. */
  readonly faultsInjected: number
  readonly faultsKnown: number
  /** Charges in the payment provider's journal. */
  readonly charges: number
  readonly doubleCharges: number
  /** Payments that were never charged. */
  readonly missing: readonly string[]
  /** Payments that were charged although their card is declined. */
  readonly unwanted: readonly string[]
  /** Payments with a client that never got a final answer. */
  readonly unanswered: readonly string[]
  /** Payments whose clients got different final answers. */
  readonly contradicted: readonly string[]
  /** Payments that more than one attempt has completed. */
  readonly repeated: readonly string[]
  /** Whether all workers had finished before the charges were counted. */
  readonly settled: boolean
  /** Only with `--store dynamodb-local`. */
  readonly accounts?: AccountsResult | undefined
}

export interface AccountsResult {
  readonly orders: OrdersResult
  readonly settlement: SettlementResult
}

type Observed = Pick<
  Summary,
  'durationMs' | 'workers' | 'counts' | 'faultsInjected' | 'unanswered' | 'contradicted' | 'repeated' | 'settled' | 'accounts'
>

export interface Evidence {
  readonly args: DemoArguments
  readonly plan: Plan
  readonly charges: readonly Charge[]
  readonly observed: Observed
}

export function summarize({ args, plan, charges, observed }: Evidence): Summary {
  const charged = new Set(charges.map(({ paymentId }) => paymentId))
  const payments = plan.payments.map(({ payment }) => payment)
  const isDeclined = ({ accountId }: { readonly accountId: string }): boolean => plan.declined.has(accountId)
  const idsOf = (some: typeof payments): string[] => some.map(({ paymentId }) => paymentId)
  return {
    store: args.store,
    unprotected: args.unprotected,
    seed: args.seed,
    payments: payments.length,
    ...observed,
    faultsKnown: ALL_FAULTS.length,
    charges: charges.length,
    doubleCharges: charges.length - charged.size,
    missing: idsOf(payments.filter((payment) => !isDeclined(payment) && !charged.has(payment.paymentId))),
    unwanted: idsOf(payments.filter((payment) => isDeclined(payment) && charged.has(payment.paymentId))),
  }
}

/** Everything that went wrong except double charges, double bookings and wrong settlements, which the report always counts. */
export function problemsOf(summary: Summary): string[] {
  const { missing, unwanted, unanswered, contradicted, repeated, settled, accounts } = summary
  return [
    ...list('NEVER BOOKED', accounts?.orders.unbooked ?? []),
    ...list('NEVER CHARGED', missing),
    ...list('charged although the card was declined', unwanted),
    ...list('a client was never answered', unanswered),
    ...list('clients got different answers', contradicted),
    ...list('COMPLETED TWICE', repeated),
    ...(settled ? [] : ['some workers had not finished before the charges were counted']),
  ]
}

const MAX_LISTED = 8

const list = (problem: string, ids: readonly string[]): string[] =>
  ids.length === 0
    ? []
    : [`${problem}: ${ids.length} (${ids.slice(0, MAX_LISTED).join(', ')}${ids.length > MAX_LISTED ? ', …' : ''})`]

export const isClean = (summary: Summary): boolean =>
  summary.doubleCharges === 0 &&
  (summary.accounts?.orders.doubleBookings ?? 0) === 0 &&
  (summary.accounts?.settlement.wrong ?? []).length === 0 &&
  problemsOf(summary).length === 0
