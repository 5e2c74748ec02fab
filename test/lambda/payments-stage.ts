import { randomUUID } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { postEvent } from '../../demo/clients.ts'
import { type Charge, readJournal, startPaymentProvider } from '../../demo/payment-provider.ts'
import type { Deployment, Outcome } from '../../dev/lambda/environment.ts'
import { LambdaFunction } from '../../dev/lambda/lambda.ts'
import type { Answer } from '../../functions/payments/handler.ts'
import type { Payment } from '../../functions/payments/payment.ts'
import { localConfig, testTable } from '../support/dynamodb-table.ts'
import { PATIENCE_MS } from '../support/patience.ts'
import { DYNAMODB, EnvironmentNetwork, type InjectFault, PROVIDER } from './network.ts'

/** The function's time-out. Its leases are one second longer. */
const TIMEOUT_MS = 3000
const PAUSE_MS = { low: 50, high: 1000 }

export interface PaymentsStage {
  readonly fn: LambdaFunction
  /** The charges that were made. */
  journal(): readonly Charge[]
  close(): Promise<void>
}

/** `functions/payments` on simulated Lambda, with its own payment provider, and with DynamoDB Local. */
export async function openPayments(
  taskRoot: string,
  settings: Partial<Deployment> & { injectFault?: InjectFault },
): Promise<PaymentsStage> {
  const folder = mkdtempSync(join(tmpdir(), 'alonce-provider-'))
  const journal = join(folder, 'journal.jsonl')
  writeFileSync(journal, '')
  const provider = await startPaymentProvider({ journal })
  const { tableName } = await testTable()
  const { injectFault, ...deployment } = settings
  const network = new EnvironmentNetwork({ [DYNAMODB]: String(localConfig().endpoint), [PROVIDER]: provider.url }, injectFault)
  const fn = new LambdaFunction({
    name: 'payments',
    taskRoot,
    timeoutMs: TIMEOUT_MS,
    environments: 2,
    variables: { ALONCE_TABLE: tableName },
    connect: network.connect,
    onStart: network.onStart,
    ...deployment,
  })
  const close = async (): Promise<void> => {
    await fn.stop()
    await provider.close()
    rmSync(folder, { recursive: true, force: true })
  }
  return { fn, journal: () => readJournal(journal), close }
}

export function newPayment(accountId: string = randomUUID()): Payment {
  return { paymentId: randomUUID(), accountId, amountMinor: 1250, currency: 'EUR' }
}

export const post = (fn: LambdaFunction, payment: Payment): Promise<Outcome> => fn.invoke(postEvent(payment))

export interface Insisted {
  /** The outcome of each attempt. Only the last one has a charge. */
  readonly outcomes: readonly Outcome[]
  readonly chargeId: string
}

/** A client that retries until its payment is charged. */
export async function insist(fn: LambdaFunction, payment: Payment): Promise<Insisted> {
  const outcomes: Outcome[] = []
  for (const until = performance.now() + PATIENCE_MS; performance.now() < until;) {
    const outcome = await post(fn, payment)
    outcomes.push(outcome)
    const chargeId = chargeIdOf(outcome)
    if (chargeId !== undefined) return { outcomes, chargeId }
    const { retryAfterMs = PAUSE_MS.low } = bodyOf(outcome)
    await delay(Math.min(PAUSE_MS.high, Math.max(PAUSE_MS.low, retryAfterMs)))
  }
  throw new Error(`Never charged: ${JSON.stringify(outcomes.slice(-3))}`)
}

interface Body {
  readonly chargeId?: string
  readonly retryAfterMs?: number
}

/** `undefined`: the client must retry. */
export const chargeIdOf = (outcome: Outcome): string | undefined => bodyOf(outcome).chargeId

function bodyOf(outcome: Outcome): Body {
  return outcome.kind === 'returned' ? (JSON.parse((outcome.value as Answer).body ?? '{}') as Body) : {}
}
