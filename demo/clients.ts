import { setTimeout as delay } from 'node:timers/promises'
import type { APIGatewayProxyEventV2WithIAMAuthorizer } from 'aws-lambda'
import type { Answer } from '../functions/payments/handler.ts'
import type { AlonceEvent } from '../lib/events.ts'
import type { Delivery, FaultInjector, PaymentsRun } from './faults.ts'
import { RequestLost } from './network.ts'
import type { PlannedPayment } from './plan.ts'
import type { Importance } from './timeline.ts'
import type { Outcome, Workers } from './workers.ts'

/** How many payments are sent at the same time. */
const CONCURRENT_PAYMENTS = 8
/** Shorter than `Retry-After` asks for. */
const RETRY_MS = { low: 100, high: 500 }

export interface ClientOptions extends PaymentsRun {
  readonly faults: FaultInjector
  /** How long a client waits for an answer before it sends the payment again. */
  readonly answerTimeoutMs: number
  /** When all clients give up. */
  readonly giveUpMs: number
}

interface PaymentState {
  readonly planned: PlannedPayment
  /** All final answers, including those that came too late for their client. There must be only one. */
  readonly answers: Set<string>
  unanswered: number
  /** The deliveries whose outcome the store has accepted. There must be only one. */
  readonly completedBy: Set<string>
}

interface ClientDelivery extends Delivery {
  readonly state: PaymentState
  replayed: boolean
  lost: boolean
}

/** Clients that send each payment several times at once, and retry until they have a final answer. */
export class Clients {
  readonly #options: ClientOptions
  readonly #states: readonly PaymentState[]
  readonly #deliveries = new Map<string, ClientDelivery>()

  constructor(options: ClientOptions) {
    this.#options = options
    this.#states = options.plan.payments.map((planned) => ({
      planned,
      answers: new Set(),
      unanswered: planned.copies,
      completedBy: new Set(),
    }))
  }

  /** Payments with a client that never got a final answer. */
  get unanswered(): string[] {
    return this.#states.filter((state) => state.unanswered > 0).map(idOf)
  }

  /** Payments whose clients got different final answers. */
  get contradicted(): string[] {
    return this.#states.filter((state) => state.answers.size > 1).map(idOf)
  }

  /** Payments that more than one attempt has completed. The provider's journal does not show them: it knows their downstream key. */
  get repeated(): string[] {
    return this.#states.filter((state) => state.completedBy.size > 1).map(idOf)
  }

  /** @param onAnswered receives the number of payments that are answered */
  async sendAll(workers: Workers, onAnswered: (payments: number) => void): Promise<void> {
    const queue = [...this.#states]
    let answered = 0
    const sendNext = async (): Promise<void> => {
      for (let next = queue.shift(); next; next = queue.shift()) {
        await this.#sendCopies(next, workers)
        onAnswered(++answered)
      }
    }
    await Promise.all(Array.from({ length: CONCURRENT_PAYMENTS }, sendNext))
  }

  /** Records what the library did for a delivery. */
  readonly onEvent = (deliveryId: string, { event, kind, reason }: AlonceEvent): void => {
    const delivery = this.#deliveries.get(deliveryId)
    if (!delivery) return
    if (event === 'replayed') delivery.replayed = true
    if (event === 'completed') delivery.state.completedBy.add(deliveryId)
    if (event === 'took-over') this.#options.counts.takeovers++
    if (event === 'lost' && !delivery.lost) {
      delivery.lost = true
      this.#options.counts.leasesLost++
    }
    const record = kind === 'lock' ? 'account lock' : 'payment'
    const importance = event === 'took-over' || event === 'lost' ? 'notable' : event === 'rejected' ? 'routine' : 'normal'
    this.#report(delivery, `${record} ${event}${reason ? ` (${reason})` : ''}`, importance)
  }

  async #sendCopies(state: PaymentState, workers: Workers): Promise<void> {
    const copies = Array.from({ length: state.planned.copies }, (_, index) => this.#sendUntilAnswered(state, index + 1, workers))
    await Promise.all(copies)
  }

  async #sendUntilAnswered(state: PaymentState, copy: number, workers: Workers): Promise<void> {
    const { timeline, giveUpMs, random } = this.#options
    for (let attempt = 1; timeline.elapsedMs < giveUpMs; attempt++) {
      const delivery = {
        id: `${idOf(state)}.${copy}.${attempt}`,
        paymentId: idOf(state),
        worker: await workers.next(),
        state,
        replayed: false,
        lost: false,
      }
      if (await this.#send(delivery)) {
        state.unanswered--
        return
      }
      await delay(random.between(RETRY_MS.low, RETRY_MS.high))
    }
  }

  /** @returns whether the client got a final answer in time */
  async #send(delivery: ClientDelivery): Promise<boolean> {
    const { counts, faults, answerTimeoutMs } = this.#options
    this.#deliveries.set(delivery.id, delivery)
    faults.watch(delivery)
    counts.deliveries++
    this.#report(delivery, `delivery ${delivery.id}`, delivery.id.endsWith('.1') ? 'normal' : 'routine')
    const answering = delivery.worker
      .deliver(delivery.id, postEvent(delivery.state.planned.payment))
      .then((outcome) => this.#receive(delivery, outcome))
    const timeout = new AbortController()
    const timedOut = delay(answerTimeoutMs, false, { signal: timeout.signal }).catch(() => false)
    const isFinal = await Promise.race([answering, timedOut])
    timeout.abort()
    return isFinal
  }

  /** Runs for late answers, too: they must not contradict the others. */
  async #receive(delivery: ClientDelivery, outcome: Outcome): Promise<boolean> {
    if (outcome.kind === 'crashed') return this.#noAnswer(delivery, 'the worker died')
    if (outcome.kind === 'threw') {
      this.#options.counts.errors++
      this.#report(delivery, `the handler threw: ${outcome.message}`, 'notable')
      return false
    }
    try {
      if (isFinal(outcome.answer)) await this.#options.faults.inject(delivery, { step: 'reply', side: 'before' })
    } catch (error) {
      if (!(error instanceof RequestLost)) throw error
      return this.#noAnswer(delivery, 'the answer was lost')
    }
    return this.#countAnswer(delivery, outcome.answer)
  }

  #noAnswer(delivery: ClientDelivery, reason: string): boolean {
    this.#options.counts.noAnswer++
    this.#report(delivery, `no answer: ${reason}`)
    return false
  }

  #countAnswer(delivery: ClientDelivery, answer: Answer): boolean {
    const { statusCode = 200, body = '' } = answer
    const { counts } = this.#options
    const text = `answer ${statusCode}${delivery.replayed ? ' (replayed)' : ''} ${summaryOf(body)}`
    this.#report(delivery, text, statusCode === 409 ? 'routine' : 'normal')
    if (isFinal(answer)) delivery.state.answers.add(`${statusCode} ${body}`)
    if (delivery.replayed) counts.replayed++
    else if (statusCode === 200) counts.charged++
    else if (statusCode === 402) counts.declined++
    else if (statusCode === 409 && body.includes('LOCK_HELD')) counts.accountBusy++
    else if (statusCode === 409) counts.inProgress++
    else counts.errors++
    return isFinal(answer)
  }

  #report({ paymentId, worker }: ClientDelivery, text: string, importance: Importance = 'normal'): void {
    this.#options.timeline.add({ payment: paymentId, worker: worker.name, text, importance })
  }
}

const idOf = ({ planned }: PaymentState): string => planned.payment.paymentId

/** Charged, or declined. After anything else the client retries. */
const isFinal = ({ statusCode = 200 }: Answer): boolean => statusCode === 200 || statusCode === 402

function summaryOf(body: string): string {
  const { chargeId, code, message } = JSON.parse(body) as { readonly [name: string]: unknown }
  return String(chargeId ?? code ?? message)
}

const IAM = {
  accessKey: '',
  accountId: '000000000000',
  callerId: '',
  cognitoIdentity: null,
  principalOrgId: '',
  userId: '',
} as const

/** POST /payments as API Gateway sends it to a function (payload format 2.0). */
export function postEvent(body: object, caller = 'arn:aws:iam::000000000000:user/demo'): APIGatewayProxyEventV2WithIAMAuthorizer {
  const http = { method: 'POST', path: '/payments', protocol: 'HTTP/1.1', sourceIp: '127.0.0.1', userAgent: 'demo' }
  return {
    version: '2.0',
    routeKey: 'POST /payments',
    rawPath: '/payments',
    rawQueryString: '',
    headers: { 'content-type': 'application/json' },
    requestContext: {
      accountId: '000000000000',
      apiId: 'demo',
      authorizer: { iam: { ...IAM, userArn: caller } },
      domainName: 'localhost',
      domainPrefix: 'localhost',
      http,
      requestId: 'demo',
      routeKey: 'POST /payments',
      stage: '$default',
      time: '01/Jan/2026:00:00:00 +0000',
      timeEpoch: 1_767_225_600_000,
    },
    body: JSON.stringify(body),
    isBase64Encoded: false,
  }
}
