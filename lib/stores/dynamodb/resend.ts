import { AlonceError, configInvalid } from '../../errors.ts'
import type { Call } from '../call.ts'
import type { TableClock } from './clock.ts'
import { judge, type RefusedItem, type Verdict } from './errors.ts'
import type { Item } from './fields.ts'
import type { Settings } from './options.ts'
import { type Client, clientOf, RequestLog } from './transport.ts'

/** One step of a command. `build` makes the same request each time: the SDK's command objects are good for one sending. */
export interface Request {
  readonly writes: boolean
  /** How long its body, or the answer's, may take on a slow line. */
  readonly transferMs?: number
  /**
   * Doubt about it ends the attempt. Until there is some, the end of `totalTimeoutMs` cuts no sending off, and `transferMs` counts
   * instead of a request's time, not on top: one that is lost must leave time for the next.
   */
  readonly isTransaction?: boolean
  build(): object
}

/**
 * `refused`: the condition did not hold. `item`: the one in the table, if the client hands it on. `by`: in a transaction it was
 * the condition of one of the caller's items.
 */
export type Answer<Output> =
  | { readonly refused: false; readonly output: Output }
  | { readonly refused: true; readonly item: Item | undefined; readonly by?: RefusedItem | undefined }

class TimedOut extends Error {
  override readonly name = 'TimeoutError'
}

/** No back-off is longer. The total time bounds the sum. */
const MAX_PAUSE_MS = 800

/** Sends requests, again where that can help, within the bounds of a call. */
export class RetryingSender {
  readonly #settings: Settings
  readonly #clock: TableClock
  #client: Client | undefined

  constructor(settings: Settings, clock: TableClock) {
    this.#settings = settings
    this.#clock = clock
  }

  /**
   * @throws AlonceError what `judge` says; `STORE_UNAVAILABLE` when nothing helped; `CONFIG_INVALID` when the first answer does not
   * tell the time
   */
  async deliver<Output>(request: Request, call: Call): Promise<Answer<Output>> {
    const { maxAttempts, tableName } = this.#settings
    this.#client ??= clientOf(this.#settings)
    let cause: unknown
    let wasStale = false
    let wasKeyRefused = false
    for (let sending = 1; sending <= maxAttempts && call.remainingMs > 0; sending++) {
      const client = this.#client
      const { connections } = client
      const { served } = connections
      if (!(await connections.take(call))) {
        cause ??= new TimedOut('All connections to DynamoDB were busy')
        // Others were served meanwhile, so this is no outage.
        if (connections.served > served) throw fatal(unavailable(tableName, false, cause), call)
        break
      }
      const log = new RequestLog(call, this.#clock)
      const dropIdle = connections.watchIdle()
      let output: unknown
      try {
        output = await this.#send(client, request, log)
        if (log.isForeign && this.#clock.known) throw new Error('A proxy has answered, not DynamoDB')
      } catch (error) {
        if (log.outdated) {
          call.resent ||= request.writes && log.isRepeated
          throw log.outdated
        }
        dropIdle(log)
        log.noteFailure(error)
        const verdict = judge(error, tableName)
        if (request.writes && mayBeApplied(verdict, log)) call.resent = true
        if (verdict.kind === 'refused') return connections.count({ refused: true, item: verdict.item, by: verdict.by })
        if (verdict.kind === 'fatal' || (verdict.kind === 'stale' && wasStale)) throw fatal(verdict.error, call)
        wasStale ||= verdict.kind === 'stale'
        wasKeyRefused ||= wasStale || log.awaitsKey
        if (!isConflict(cause)) cause = error
        if (sending < maxAttempts && (await this.#pause(sending, call))) continue
        if (verdict.kind === 'stale' && !log.hasNewKey) throw fatal(verdict.error, call)
        break
      }
      const isSuccess = Object(output).$metadata?.httpStatusCode === 200
      if (!isSuccess && (log.origin || this.#clock.known)) throw fatal(swallowed(), call)
      if (request.writes && log.isUnsure) call.resent = true
      if (!this.#clock.known) throw undated()
      return connections.count({ refused: false, output: output as Output })
    }
    const failure = unavailable(tableName, call.resent, cause)
    // DynamoDB has refused the key, so whatever has followed is no outage.
    throw wasKeyRefused ? fatal(failure, call) : failure
  }

  /** Before the next sending; `false`: it would come too late. */
  async #pause(sending: number, call: Call): Promise<boolean> {
    const { random } = this.#settings.runtime
    const pauseMs = Math.min(MAX_PAUSE_MS, 50 * 2 ** (sending - 1)) * (0.5 + random.fraction() / 2)
    if (pauseMs >= call.remainingMs) return false
    await call.wait(pauseMs)
    return true
  }

  /** One sending through the client, which may retry by itself, within the time of one request. */
  async #send({ transport, connections }: Client, request: Request, log: RequestLog): Promise<unknown> {
    const { requestTimeoutMs } = this.#settings
    const { transferMs = 0 } = request
    const timeoutMs =
      request.isTransaction && !log.call.resent
        ? Math.min(Math.max(requestTimeoutMs, transferMs), log.call.callersMs)
        : Math.min(requestTimeoutMs + transferMs, log.call.remainingMs)
    let settle: (nowMs: number) => void = () => undefined
    try {
      const sent = transport(request.build(), log, request.writes)
      // The client may not heed the signal, so we stop listening as well.
      return await new Promise((resolve, reject) => {
        const giveUp = (): void => {
          log.abort.abort()
          reject(new TimedOut(`DynamoDB did not answer within ${Math.ceil(timeoutMs)} ms`))
        }
        settle = log.call.limit(timeoutMs, () => {
          // When the process has stood still, the reply may lie in the socket, and sockets are read between two rounds of timers.
          settle = log.call.limit(0, giveUp)
        })
        sent.then(resolve, reject)
      })
    } catch (error) {
      log.call.readClock()
      throw error
    } finally {
      settle(log.call.at.monotonic)
      connections.give()
      const line = connections.sharedAt(log.origin)
      if (line !== connections) this.#client = { transport, connections: line }
    }
  }
}

/** A request that was denied, or failed for good, was not applied. Earlier ones that had no answer may have been. */
const mayBeApplied = (verdict: Verdict, log: RequestLog): boolean =>
  'error' in verdict || log.awaitsKey ? log.isRepeated : log.isUnsure || (verdict.kind === 'again' && verdict.sent)

/** DynamoDB answers, and the record's owner is at work: that is no outage, whatever becomes of later sendings. */
export const isConflict = (error: unknown): boolean => (error as Error | undefined)?.name === 'TransactionConflictException'

/** After a write that may have been applied, the caller has to hear that above all. */
const fatal = (error: AlonceError, { key, resent }: Call): AlonceError =>
  resent || error.code === 'STORE_UNAVAILABLE'
    ? new AlonceError('STORE_UNAVAILABLE', error.message, { key, cause: resent ? error : error.cause, maybeApplied: resent })
    : error

export const unavailable = (tableName: string, maybeApplied: boolean, cause: unknown): AlonceError =>
  new AlonceError('STORE_UNAVAILABLE', `DynamoDB's table "${tableName}" did not answer in time. Try again later.`, {
    cause,
    maybeApplied,
  })

/** Every refused write would count as a grant. */
const swallowed = (): AlonceError =>
  configInvalid('client', 'has returned what is no output of the SDK. Let it pass outputs and errors on as they are.')

const undated = (): AlonceError =>
  new AlonceError(
    'CONFIG_INVALID',
    'DynamoDB’s reply lacks the header "Date" or "x-amzn-requestid", which the store needs. Let proxies pass both. Instead of a test double, use memoryStore() or DynamoDB Local.',
  )
