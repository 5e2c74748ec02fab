/** A worker: receives events from the demo over IPC, runs a function with them, and ends with the demo. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { flushCompileCache } from 'node:module'
import type { Context } from 'aws-lambda'
import { answerTo, answerToError, type PaymentsHandler, paymentsHandler } from '../functions/payments/handler.ts'
import { httpProvider } from '../functions/payments/http-provider.ts'
import { isProblem, parsePayment } from '../functions/payments/payment.ts'
import type { PaymentProvider } from '../functions/payments/provider.ts'
import type { AlonceEvent } from '../lib/events.ts'
import type { Store } from '../lib/stores/store.ts'
import type { FromWorker, FunctionAnswer, FunctionEvent, ToWorker, WorkerSetup } from './messages.ts'
import { DELIVERY_HEADER } from './network.ts'
import { sqliteStoreAt } from './sqlite-store.ts'

type Handler = (event: FunctionEvent, context: Context) => Promise<FunctionAnswer>

const setup = JSON.parse(process.argv[2] ?? '{}') as WorkerSetup
const INVOCATION_MS = setup.invocationMs ?? 10_000

/** The delivery being handled. It labels each request and each event, also when several deliveries run at once. */
const currentDelivery = new AsyncLocalStorage<string>()
const delivery = (): string | undefined => currentDelivery.getStore()

const send = (message: FromWorker): void => void process.send?.(message)
const onEvent = (event: AlonceEvent): void => send({ type: 'event', delivery: delivery() ?? '', event })

async function openStore(): Promise<Store> {
  if (setup.store.kind === 'sqlite') return sqliteStoreAt(setup.store.port, delivery)
  const { labelledStore } = await import('./dynamodb-store.ts')
  return labelledStore(setup.store, delivery)
}

async function paymentsFunction(): Promise<PaymentsHandler> {
  const provider = httpProvider({
    url: setup.providerUrl,
    timeoutMs: setup.providerTimeoutMs,
    fetch: (input, init) => {
      const headers = new Headers(init?.headers)
      headers.set(DELIVERY_HEADER, delivery() ?? '')
      return fetch(input, { ...init, headers })
    },
  })
  if (setup.unprotected) return unprotectedPayments(provider)
  return paymentsHandler({ store: await openStore(), provider, leaseMs: setup.leaseMs, onEvent })
}

/** `functions/payments` without Alonce and without downstream keys. */
function unprotectedPayments(provider: PaymentProvider): PaymentsHandler {
  return async (event) => {
    const payment = parsePayment(event)
    if (isProblem(payment)) return { statusCode: 400, body: JSON.stringify({ message: payment.problem }) }
    try {
      return answerTo(payment, await provider.charge(payment, undefined))
    } catch (error) {
      return answerToError(error)
    }
  }
}

async function loadHandler(): Promise<Handler> {
  const { accounts, unprotected, leaseMs } = setup
  if (!accounts) return (await paymentsFunction()) as Handler
  // Loaded only here, because it loads the AWS SDK.
  const { accountsFunction, unprotectedAccountsFunction } = await import('./accounts-functions.ts')
  if (unprotected) return unprotectedAccountsFunction(accounts, delivery) as Handler
  return accountsFunction(accounts, { store: await openStore(), leaseMs, onEvent, delivery }) as Handler
}

const handler = await loadHandler()

async function answer({ delivery, event }: ToWorker): Promise<void> {
  const endsAt = performance.now() + INVOCATION_MS
  const context = { awsRequestId: delivery, getRemainingTimeInMillis: () => endsAt - performance.now() } as Context
  try {
    send({ type: 'answer', delivery, answer: await handler(event, context) })
  } catch (error) {
    send({ type: 'threw', delivery, message: error instanceof Error ? error.message : String(error) })
  }
}

process.on('message', (message: ToWorker) => void currentDelivery.run(message.delivery, () => answer(message)))
process.on('disconnect', () => process.exit())
// Node writes its compiled code at the exit, and this process will be killed.
flushCompileCache()
send({ type: 'ready' })
