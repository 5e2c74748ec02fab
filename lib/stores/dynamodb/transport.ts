import { DynamoDBClient, type DynamoDBClientConfig } from '@aws-sdk/client-dynamodb'
import type { Call } from '../call.ts'
import { longest, readClock } from '../server-clock.ts'
import { MAX_AGE_MS, type TableClock } from './clock.ts'
import { type Connections, connectionsOf, type HttpHandler, type HttpRequest, noteHealth } from './connections.ts'
import { KeyRefusals } from './key-refusals.ts'
import type { CommandSender, Settings } from './options.ts'

/** New credentials that take longer are taken for lost. */
const CREDENTIALS_MS = 5000
const MAX_CREDENTIALS_MS = 80_000

/** The process has stood still, and a request was not sent: with its old time, a result would be expired, and a new record's fence too small. */
export class Outdated extends Error {}

/** What became of the HTTP requests of one sending. The client may make several of one `send`. */
export class RequestLog {
  readonly call: Call
  readonly #clock: TableClock
  readonly abort: AbortController = new AbortController()
  #requests = 0
  /** The last request was not applied, says its answer. An internal error (5xx) does not say it, and a success may break off in its body. */
  #isRefused = false
  /** An earlier request than the last may have been applied. */
  isRepeated = false
  /** The last request went out, and no response came. */
  isBroken = false
  #hasFailedTwice = false
  #body: RawResponse['body']
  /** The last response was not DynamoDB's, whose every one has a request id: a proxy answered, and its clock may be wrong. */
  isForeign = false
  /** The key was refused, which the transport tells only when it has a new one. */
  awaitsKey = false
  /** Where the last request went. */
  origin: string | undefined
  /** As it was thrown: a client may wrap it. */
  outdated: Outdated | undefined

  constructor(call: Call, clock: TableClock) {
    this.call = call
    this.#clock = clock
  }

  /** Its connection was ended for its errors, or the response has broken off. */
  get isSick(): boolean {
    return this.#hasFailedTwice || this.#body?.complete === false
  }

  /** The same, or nobody has seen the requests. */
  get isUnsure(): boolean {
    return this.isRepeated || this.#requests === 0
  }

  /** Makes an HTTP request, and notes it and the server's time in its reply. `request` gives raw responses, errors too. */
  async note<R extends HandlerResult>({ request: to }: HandlerArgs, request: () => Promise<R>): Promise<R> {
    const { call } = this
    this.origin = to && `${to.hostname}:${to.port}`
    if (this.#requests > 0) {
      this.isRepeated ||= !this.#isRefused
      call.readClock()
    }
    // Not `call.at`: the process may have been blocked since, and all its leases would seem shorter by as much.
    const sent = readClock(call.runtime.clock)
    // It is signed by now, and AWS refuses an old signature: so a later stop does no harm.
    if (call.timedAt && longest(call.timedAt, sent) > MAX_AGE_MS) this.outdated = new Outdated()
    if (this.outdated) throw this.outdated
    this.#requests++
    this.#isRefused = false
    this.isBroken = true
    call.onRequest()
    const result = await request()
    this.isBroken = false
    const received = call.onAnswer()
    const { statusCode = 0, headers = {}, body } = (result.response ?? {}) as RawResponse
    this.isForeign = header(headers, 'x-amzn-requestid') === undefined
    const isAnswered = !this.isForeign && statusCode >= 200 && statusCode < 500 && statusCode !== 408
    this.#body = body
    this.#hasFailedTwice = noteHealth(body?.req, isAnswered, call)
    this.#isRefused = isAnswered && statusCode >= 300
    if (isAnswered) this.#clock.observe({ stampMs: Date.parse(header(headers, 'date') ?? ''), sent, received })
    return result
  }
}

interface HandlerResult {
  readonly response?: unknown
}

interface RawResponse {
  readonly statusCode?: number
  readonly body?: { readonly req?: HttpRequest; readonly complete?: boolean }
  readonly headers?: { readonly [name: string]: string }
}

const header = (headers: { readonly [name: string]: string }, name: string): string | undefined =>
  headers[name] ?? Object.entries(headers).find(([candidate]) => candidate.toLowerCase() === name)?.[1]

export interface Client {
  readonly transport: Transport
  readonly connections: Connections
}

/** Sends a command through a client, notes each HTTP request in the log, and ends when the log's signal aborts. */
type Transport = (command: object, log: RequestLog, writes?: boolean) => Promise<unknown>

/** The log goes with a command's input, under a symbol: no serializer looks at those. */
const LOG: unique symbol = Symbol('log')
interface LoggedInput {
  [LOG]?: RequestLog
}
interface HandlerArgs {
  readonly input: LoggedInput
  readonly request?: { readonly hostname: string; readonly port?: number; readonly headers?: { readonly authorization?: string } }
}
/** As much of the SDK's middleware as we use. */
type Middleware = (next: (args: HandlerArgs) => Promise<HandlerResult>) => (args: HandlerArgs) => Promise<HandlerResult>
interface MiddlewareStack {
  add(middleware: Middleware, options: object): void
  remove(name: string): boolean
}
interface SdkCommand {
  readonly input: LoggedInput
  readonly middlewareStack?: MiddlewareStack
}
/** What we use of our own client. */
interface SdkClient extends CommandSender {
  readonly middlewareStack: MiddlewareStack
  readonly config: {
    readonly systemClockOffset: number
    readonly region: () => Promise<string>
    credentials(options: { readonly forceRefresh: boolean }): Promise<{ readonly accessKeyId: string }>
    readonly requestHandler: HttpHandler & { handle(request: unknown, options: object): Promise<HandlerResult> }
  }
}

/** Below the SDK's retries and its deserializer: there each raw response is seen, errors too. */
const INNERMOST = { step: 'deserialize', priority: 'low', name: 'alonceRequests' } as const

/** In the place of the SDK's: its signing has to stand after something of this name. */
const NO_RETRIES = { step: 'finalizeRequest', priority: 'high', name: 'retryMiddleware' } as const

export function clientOf({ client, clientConfig }: Settings): Client {
  if (!client) return ownClient(clientConfig)
  return { transport: throughClient(client), connections: connectionsOf((client as Partial<SdkClient>).config) }
}

/** The caller's client stays as it is: what we add, we add to each command. */
export const throughClient =
  (client: CommandSender): Transport =>
  async (command, log) => {
    ;(command as SdkCommand).middlewareStack?.add((next) => (args) => log.note(args, () => next(args)), INNERMOST)
    return client.send(command, { abortSignal: log.abort.signal })
  }

/**
 * A client of our own, and one middleware for all its commands. Commands with middleware of their own, or options of `send`,
 * would have the SDK put the chain of its middleware together for each of them, a fifth of the processor time of a call. So the
 * middleware finds its log with the command's input, and gives the signal to the HTTP handler itself.
 *
 * The SDK's own retries are off: they would hide from us which sending was answered, and have no bound in time. What is left of them would
 * take a twentieth of each call.
 */
function ownClient(config: DynamoDBClientConfig): Client {
  /** When the first command came after the last HTTP request. Infinity: there has been none yet. */
  let waitingSinceMs: number | undefined = Number.POSITIVE_INFINITY
  /** When the first command came that made this client fetch new credentials. */
  let refreshingSinceMs = Number.POSITIVE_INFINITY
  let patienceMs = CREDENTIALS_MS
  let refresh: Promise<void> | undefined
  /** Of the last request: it names the key. */
  let authorization: string | undefined
  const refusals = new KeyRefusals()
  const noting: Middleware = (next) => (args) => {
    const log = args.input[LOG]
    if (!log) return next(args)
    waitingSinceMs = undefined
    authorization = args.request?.headers?.authorization
    return log.note(args, () => requestHandler.handle(args.request, { abortSignal: log.abort.signal }))
  }
  let client = sdkClient(config, noting)
  const { requestHandler, region } = client.config
  const newClient = (): SdkClient =>
    sdkClient(
      { ...config, region, requestHandler: requestHandler as never, systemClockOffset: client.config.systemClockOffset },
      noting,
    )
  /** By a new client: after a failure, the SDK's providers keep a dead key for minutes, and its chain keeps the source that stood in. */
  const fetchKey = async (nowMs: number): Promise<void> => {
    const [former, next, refused] = [client, newClient(), authorization]
    refreshingSinceMs = nowMs
    const key = await freshKeyOf(next)
    if (client !== former) return
    if (key) client = next
    if (!key || refused?.includes(`=${key}/`)) refusals.gotNoNewKey(nowMs)
    refreshingSinceMs = Number.POSITIVE_INFINITY
    refresh = undefined
  }
  const transport: Transport = async (command, log, writes) => {
    const nowMs = log.call.at.monotonic
    waitingSinceMs ??= nowMs
    // The SDK waits for ever for a lost answer with new credentials. A new client asks again, and has longer: the source may be slow.
    if (nowMs - Math.min(waitingSinceMs, refreshingSinceMs) > patienceMs) {
      patienceMs = Math.min(4 * patienceMs, MAX_CREDENTIALS_MS)
      waitingSinceMs = nowMs
      refreshingSinceMs = Number.POSITIVE_INFINITY
      refresh = undefined
      client = newClient()
      void freshKeyOf(client)
    }
    ;(command as SdkCommand).input[LOG] = log
    const asked = client
    try {
      const output = await asked.send(command)
      if (asked === client) patienceMs = CREDENTIALS_MS
      if (writes) refusals.hasWritten()
      return output
    } catch (error) {
      if (asked !== client) throw error
      patienceMs = CREDENTIALS_MS
      waitingSinceMs = undefined
      const { mustFetch, awaitsKey } = refusals.judge(error, nowMs)
      log.awaitsKey = awaitsKey
      if (mustFetch) refresh ??= fetchKey(nowMs)
      // Another request may have asked for the new key, which the next sending of this one needs too.
      if (log.awaitsKey) await refresh
      throw error
    }
  }
  return { transport, connections: connectionsOf(client.config) }
}

/** The option tells a provider of the user's to drop what it has cached. */
const freshKeyOf = ({ config }: SdkClient): Promise<string | undefined> =>
  config.credentials({ forceRefresh: true }).then(
    (found) => found?.accessKeyId,
    () => undefined,
  )

function sdkClient(config: DynamoDBClientConfig, innermost: Middleware): SdkClient {
  // The SDK would never read its credentials file again, which somebody may keep fresh. For its retry mode it need not.
  const files = { ignoreCache: true, retryMode: 'standard' }
  const client = new DynamoDBClient({ ...files, ...config, maxAttempts: 1, cacheMiddleware: true }) as unknown as SdkClient
  if (client.middlewareStack.remove(NO_RETRIES.name)) client.middlewareStack.add((next) => next, NO_RETRIES)
  client.middlewareStack.add(innermost, INNERMOST)
  return client
}
