import { DynamoDBClient, type DynamoDBClientConfig } from '@aws-sdk/client-dynamodb'
import type { Call } from '../call.ts'
import { longest, readClock } from '../server-clock.ts'
import { MAX_AGE_MS, type TableClock } from './clock.ts'
import { type Connections, connectionsOf, type HttpHandler, type HttpRequest, noteHealth } from './connections.ts'
import { Credentials, forOneRequest, type Source } from './credentials.ts'
import type { CommandSender, Settings } from './options.ts'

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
  /** An earlier try than the last may have been applied. */
  isRepeated = false
  /** The last request went out, and no response came. */
  isBroken = false
  #hasFailedTwice = false
  #body: RawResponse['body']
  /** The last response was not DynamoDB's, which has a request id, and 200 for a success: a proxy answered, and its clock may be wrong. */
  isForeign = false
  /** The key was refused, which the transport tells only when it has a new one. */
  awaitsKey = false
  /** The next request will be signed with another key. */
  hasNewKey = false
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

  /** A retry of the client may fail before its request, for want of credentials: that error says nothing of the one before. */
  noteFailure(error: unknown): void {
    if (this.#requests > 0 && Object(error).$metadata?.attempts > this.#requests) this.isRepeated ||= !this.#isRefused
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
    this.isForeign = header(headers, 'x-amzn-requestid') === undefined || (statusCode < 300 && statusCode !== 200)
    const isAnswered = !this.isForeign && statusCode < 500 && statusCode !== 408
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
  readonly request?: { readonly hostname: string; readonly port?: number }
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
    readonly credentials: Source
    readonly retryStrategy?: () => Promise<{ readonly mode?: string }>
    readonly requestHandler: HttpHandler & { handle(request: unknown, options: object): Promise<HandlerResult> }
  }
}

/** Below the SDK's retries and its deserializer: there each raw response is seen, errors too. */
const INNERMOST = { step: 'deserialize', priority: 'low', name: 'alonceRequests' } as const

/** In the place of the SDK's: its signing has to stand after something of this name. */
const NO_RETRIES = { step: 'finalizeRequest', priority: 'high', name: 'retryMiddleware', override: true } as const

export function clientOf({ client, clientConfig }: Settings): Client {
  if (!client) return ownClient(clientConfig)
  const { config } = client as Partial<SdkClient>
  const transport: Transport = async (command, log) => {
    // Its rate limiter knows no abort: after a moment of throttling, results would wait behind requests that were given up.
    if (typeof config?.retryStrategy === 'function' && (await config.retryStrategy())?.mode === 'adaptive')
      (command as SdkCommand).middlewareStack?.add((next) => next, NO_RETRIES)
    return throughClient(client)(command, log)
  }
  return { transport, connections: connectionsOf(config) }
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
  // The SDK would never read its credentials file again, which somebody may keep fresh. For its retry mode it need not.
  const base = { ignoreCache: true, retryMode: 'standard', ...config, maxAttempts: 1, cacheMiddleware: true }
  const sdkClient = (more: object): SdkClient => new DynamoDBClient({ ...base, ...more }) as unknown as SdkClient
  const client = sdkClient({ credentials: async () => forOneRequest(credentials.key) })
  const { requestHandler, region } = client.config
  // A client that sends nothing finds keys as the SDK does.
  const credentials = new Credentials(() => {
    const finder = sdkClient({ region, requestHandler, systemClockOffset: client.config.systemClockOffset })
    return (options) => region().then(() => finder.config.credentials(options))
  })
  const noting: Middleware = (next) => (args) => {
    const log = args.input[LOG]
    return log ? log.note(args, () => requestHandler.handle(args.request, { abortSignal: log.abort.signal })) : next(args)
  }
  if (client.middlewareStack.remove(NO_RETRIES.name)) client.middlewareStack.add((next) => next, NO_RETRIES)
  client.middlewareStack.add(noting, INNERMOST)
  const transport: Transport = async (command, log, writes) => {
    const { at } = log.call
    await credentials.prepare(at)
    const { key } = credentials
    ;(command as SdkCommand).input[LOG] = log
    try {
      const output = await client.send(command)
      if (writes) credentials.refusals.hasWritten()
      return output
    } catch (error) {
      const nextKey = key === credentials.key ? credentials.afterFailure(error, at) : undefined
      log.awaitsKey = nextKey !== undefined
      await nextKey
      log.hasNewKey = key !== credentials.key
      throw error
    }
  }
  return { transport, connections: connectionsOf(client.config) }
}
