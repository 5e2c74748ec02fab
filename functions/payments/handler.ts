import { currentOperation, isAlonceError, makeIdempotent, makeLocked, type OnEvent, type Store } from 'alonce'
import type { APIGatewayProxyEventV2, APIGatewayProxyStructuredResultV2, Context } from 'aws-lambda'
import { callerOf, isProblem, type Payment, parsePayment } from './payment.ts'
import { type Charge, OutcomeUnknown, type PaymentProvider } from './provider.ts'

export interface PaymentsOptions {
  readonly store: Store
  readonly provider: PaymentProvider
  /** How long a crashed payment keeps others out. Default: Alonce's own, 60 s. */
  readonly leaseMs?: number
  readonly onEvent?: OnEvent
}

export type Answer = APIGatewayProxyStructuredResultV2
export type PaymentsHandler = (event: APIGatewayProxyEventV2, context: Context) => Promise<Answer>

/** POST /payments: charges each payment once, and each account for one payment at a time. */
export function paymentsHandler({ store, provider, ...alonce }: PaymentsOptions): PaymentsHandler {
  // The context is not used here: Alonce finds it among the arguments and bounds leases and waits by its remaining time.
  const charge = (payment: Payment, _context: Context, call: Call): Promise<Charge> => {
    call.ran = true
    return provider.charge(payment, currentOperation().downstreamKey('charge'))
  }

  // A declined card is a result: it is stored and replayed. If the outcome is unknown, `charge` throws, and the next attempt asks the
  // provider again, with the same downstream key.
  const chargeOnce = makeIdempotent(makeLocked(charge, { ...alonce, store, key: (payment) => ['account', payment.accountId] }), {
    ...alonce,
    store,
    operation: 'charge',
    key: (payment) => payment.paymentId,
    // Two callers may choose the same id. Neither gets the other's receipt.
    scope: (_payment, _context, call) => call.caller,
    // Whoever is on call sees which payment is stuck. A client's id is no secret here.
    label: ({ paymentId, accountId }) => `payment ${paymentId} of account ${accountId}`,
    fingerprint: (payment) => ({ ...payment }),
    isRefusal: ({ outcome }) => outcome !== 'charged', // told only once the store has it
    retainMs: Infinity, // the caller chooses the id, and may send it again at any time
  })

  return async (event, context) => {
    const payment = parsePayment(event)
    if (isProblem(payment)) return json(400, { message: payment.problem })
    const caller = callerOf(event)
    if (caller === undefined) return json(403, { message: 'Sign the request with AWS credentials.' })
    const call: Call = { caller, ran: false }
    try {
      const answer = answerTo(payment, await chargeOnce(payment, context, call))
      return call.ran ? answer : asReplay(answer)
    } catch (error) {
      return answerToError(error)
    }
  }
}

interface Call {
  readonly caller: string
  /** If the invocation did not charge, its result is a replay. */
  ran: boolean
}

const asReplay = (answer: Answer): Answer => ({
  ...answer,
  headers: { ...answer.headers, 'Idempotency-Replayed': 'true' },
})

/** Also used by the demo's version without Alonce. */
export const answerTo = (payment: Payment, charge: Charge): Answer =>
  charge.outcome === 'charged'
    ? json(200, { paymentId: payment.paymentId, chargeId: charge.chargeId })
    : json(402, { paymentId: payment.paymentId, message: charge.reason })

/** Asks the client to retry. Throws unexpected errors, which Lambda reports and API Gateway answers with 500. */
export function answerToError(error: unknown): Answer {
  if (error instanceof OutcomeUnknown || isAlonceError(error, 'OUTCOME_UNCERTAIN')) {
    const message = 'It is not known yet whether the payment was made. Send it again with the same paymentId.'
    return json(503, { message }, { 'Retry-After': '1' })
  }
  if (!isAlonceError(error) || error.statusCode === 500) throw error
  const message = error.expose ? error.message : 'The payment could not be processed now. Send it again with the same paymentId.'
  return json(error.statusCode, { code: error.code, message, retryAfterMs: error.retryAfterMs }, error.headers)
}

const json = (statusCode: number, body: object, headers: { readonly [name: string]: string } = {}): Answer => ({
  statusCode,
  headers: { 'content-type': 'application/json', ...headers },
  body: JSON.stringify(body),
})
