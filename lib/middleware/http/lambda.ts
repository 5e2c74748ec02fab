import { STATUS_CODES } from 'node:http'
import { arityOf, checkOnce, refuseServerResponse } from '../../check.ts'
import { AlonceError, configInvalid } from '../../errors.ts'
import { isPromise } from '../../events.ts'
import { canonicalJson } from '../../idempotency/key.ts'
import { countingHoles } from '../../idempotency/result-encoding.ts'
import { checkCall, findContext, type LambdaContext } from '../../lease/invocation.ts'
import { type Answers, exchange, REPLAYED } from './exchange.ts'
import { type HttpIdempotencyOptions, type HttpSettings, httpSettings } from './options.ts'
import type { Problem } from './problem.ts'
import { asked, type HttpRequest, MAX_PARAMETERS, parsedQuery } from './request.ts'

/** An answer that is Alonce's own: a refusal. It fits every kind of API. */
export interface HttpAnswer {
  readonly statusCode: number
  readonly statusDescription?: string
  readonly headers: { readonly [name: string]: string }
  readonly multiValueHeaders?: { readonly [name: string]: string[] }
  readonly body: string
  readonly isBase64Encoded: false
}

/**
 * Wraps a Lambda handler behind API Gateway (REST and HTTP APIs), a Function URL or a load balancer, so that each
 * `Idempotency-Key` is handled once: other requests with that key get its response again, marked `Idempotency-Replayed: true`.
 * The handle is `currentOperation()`.
 *
 * Refusals are answers, as `application/problem+json`: 400 without a key or with a wrong one, 409 with `Retry-After` while the
 * first request is being handled, 422 when the key was used with another request, 503 when the store can't be reached. What the
 * handler throws comes out unchanged, unless it was to be stored and may be wrong, as after a takeover: that is a 503.
 *
 * @throws AlonceError `CONFIG_INVALID` at once, for a handler that streams its response too
 *
 * @example
 * export const handler = httpIdempotency(createPayment, {
 *   store,
 *   operation: 'create-payment',
 *   scope: (event) => event.requestContext.authorizer.jwt.claims['sub'],
 * })
 */
export function httpIdempotency<E, C extends LambdaContext, R>(
  handler: DeclaredHandler<E, C, R>,
  options: HttpIdempotencyOptions<E>,
): (event: E, context: C) => Promise<Answer<R> | HttpAnswer> {
  const handle = withoutCallback(handler)
  const settings = httpSettings(options)
  return async function (this: unknown, event, context): Promise<Answer<R> | HttpAnswer> {
    checkCall(event, context)
    refuseServerResponse([context], 'setContentType') // within `streamifyResponse`
    const request = requestOf(event)
    const run = async (): Promise<unknown> => Reflect.apply(handle, this, [event, context])
    const whole = settings.methods.has(request.method)
      ? exchange(settings, {
          asked: asked(request, event, settings.header),
          context: findContext([context]),
          answers: lambdaAnswers(formOf(event), settings),
          run,
        })
      : run()
    return (await whole) as Answer<R> | HttpAnswer
  }
}

/** The types of `aws-lambda`, such as `APIGatewayProxyHandlerV2`, name a callback, and `void` for those who use it. */
type DeclaredHandler<E, C, R> = (event: E, context: C, callback: () => void) => R
type Answer<R> = Awaited<Exclude<R, void>>

function withoutCallback<E, C, R>(handler: DeclaredHandler<E, C, R>): (event: E, context: C) => R {
  checkOnce(handler, 'handler')
  if (arityOf(handler) <= 2) return handler as (event: E, context: C) => R
  throw configInvalid(
    'handler',
    'takes a third parameter, as streaming handlers do, and those with a callback: return a promise of the whole response. If it does, wrap (event, context) => handler(event, context).',
  )
}

type Parts = {
  readonly statusCode?: unknown
  readonly headers?: object | undefined
  readonly multiValueHeaders?: object | undefined
  readonly cookies?: unknown
  /** The type of the value, if the handler has returned no status code. */
  readonly alonceMadeOf?: string
  readonly body?: unknown
  /** Of a `Response`, which is `{}` as JSON. */
  readonly arrayBuffer?: unknown
}

const lambdaAnswers = (form: EventForm, { omitted }: HttpSettings): Answers<unknown> => ({
  // Format 2.0 makes an answer of any value. Of a promise whose `await` was forgotten it would make `200 {}`.
  isAnswer: (value): value is unknown => (form === 'http' ? !isPromise(value) : isStructured(asSent(value))),
  status: (answer) => {
    const sent = asSent(answer)
    if (isStructured(sent)) return Number(sent.statusCode)
    return streams(sent) ? 'streams' : 200
  },
  keep: async (answer) => {
    const sent = asSent(answer)
    if (streams(sent)) return 'streams'
    return { kept: without(structured(sent, form), omitted) }
  },
  replay: (kept) => {
    if (form === 'http' && !isStructured(kept)) return kept
    if (form === 'http' && isParts(kept) && kept.alonceMadeOf)
      return kept.alonceMadeOf === 'string' ? kept.body : JSON.parse(String(kept.body))
    return marked(without(kept, new Set([...omitted, REPLAYED.toLowerCase()])), form)
  },
  problem: (problem) => problemAnswer(problem, form),
})

const isParts = (answer: unknown): answer is Parts => typeof answer === 'object' && answer !== null && !Array.isArray(answer)

const isStructured = (answer: unknown): answer is Parts => isParts(answer) && answer.statusCode !== undefined

/** Lambda sends an answer as JSON: what its `toJSON` returns is what counts. */
const asSent = (answer: unknown): unknown =>
  isParts(answer) && 'toJSON' in answer && typeof answer.toJSON === 'function' ? answer.toJSON() : answer

const isStream = (body: unknown): boolean =>
  ['getReader', 'pipe', Symbol.asyncIterator].some((name) => typeof Object(body)[name] === 'function')

const streams = (answer: unknown): boolean =>
  isParts(answer) &&
  ([answer, answer.body, ...(isStructured(answer) ? [] : Object.values(answer))].some(isStream) ||
    typeof answer.arrayBuffer === 'function')

/** A copy without these headers. Cookies of format 2.0 are `Set-Cookie` headers under another name. */
function without(answer: unknown, omitted: ReadonlySet<string>): unknown {
  if (!isParts(answer)) return answer
  const { cookies: _, ...rest } = answer
  const kept = (headers: object): object =>
    Object.fromEntries(Object.entries(headers).filter(([name]) => !omitted.has(name.toLowerCase())))
  return {
    ...rest,
    // It may be a getter of a class.
    ...(isStructured(answer) && { statusCode: answer.statusCode }),
    ...(rest.headers ? { headers: kept(rest.headers) } : {}),
    ...(rest.multiValueHeaders ? { multiValueHeaders: kept(rest.multiValueHeaders) } : {}),
  }
}

/**
 * What format 2.0 makes of an answer without a status code, said in full: so a replay has the very text that the first client got,
 * whatever the codec. It is replayed without the status again: a middleware around the handler may make the response of it.
 */
function structured(kept: unknown, form: EventForm): unknown {
  if (form !== 'http' || isStructured(kept)) return kept
  if (typeof kept !== 'string' && (typeof kept !== 'object' || kept === null)) return kept
  const body = typeof kept === 'string' ? kept : JSON.stringify(kept, countingHoles())
  return {
    statusCode: 200,
    headers: { 'content-type': 'application/json' },
    body,
    isBase64Encoded: false,
    alonceMadeOf: typeof kept,
  }
}

function marked(answer: unknown, form: EventForm): unknown {
  if (!isStructured(answer)) return answer
  if (form === 'alb-multi') return { ...answer, multiValueHeaders: { ...answer.multiValueHeaders, [REPLAYED]: ['true'] } }
  return { ...answer, headers: { ...answer.headers, [REPLAYED]: 'true' } }
}

function problemAnswer({ status, headers, body }: Problem, form: EventForm): HttpAnswer {
  const answer = { statusCode: status, headers, body, isBase64Encoded: false } as const
  if (form === 'rest' || form === 'http') return answer
  const statusDescription = `${status} ${STATUS_CODES[status] ?? 'Error'}`
  if (form === 'alb') return { ...answer, statusDescription }
  const multiValueHeaders = Object.fromEntries(Object.entries(headers).map(([name, value]) => [name, [value]]))
  return { ...answer, statusDescription, multiValueHeaders }
}

/**
 * Which of Lambda's formats an event has, and so its answer.
 *
 * - `rest`: API Gateway REST APIs, and HTTP APIs with payload format 1.0;
 * - `http`: HTTP APIs with payload format 2.0, and Function URLs;
 * - `alb`, `alb-multi`: Application Load Balancers, without and with multi-value headers.
 */
type EventForm = 'rest' | 'http' | 'alb' | 'alb-multi'

type Values = { readonly [name: string]: string | undefined }
type MultiValues = { readonly [name: string]: readonly string[] | undefined }

/** The members that are read, of all forms. They come from outside: each may be missing. */
interface HttpEvent {
  readonly version?: unknown
  readonly httpMethod?: unknown
  readonly path?: unknown
  readonly rawPath?: unknown
  readonly rawQueryString?: unknown
  readonly queryStringParameters?: Values | null
  readonly multiValueQueryStringParameters?: MultiValues | null
  readonly headers?: Values | null
  readonly multiValueHeaders?: MultiValues | null
  readonly body?: unknown
  readonly isBase64Encoded?: unknown
  readonly requestContext?: {
    readonly elb?: unknown
    readonly http?: { readonly method?: unknown; readonly path?: unknown }
  }
}

/** @throws AlonceError `CONFIG_INVALID` when it is no HTTP event */
function formOf(event: unknown): EventForm {
  const { httpMethod, path, rawPath, multiValueHeaders, requestContext } = (event ?? {}) as HttpEvent
  // A parser may drop the path, and a mapping template make an object of it: then all paths would read alike.
  if (typeof requestContext?.http?.method === 'string' && typeof (rawPath ?? requestContext.http.path) === 'string') return 'http'
  if (typeof requestContext?.http?.method !== 'string' && typeof httpMethod === 'string' && typeof path === 'string')
    return requestContext?.elb ? (multiValueHeaders ? 'alb-multi' : 'alb') : 'rest'
  const message =
    'The event is none of a proxy integration of API Gateway, a Function URL or a load balancer. httpIdempotency needs its method, path, query, headers and body: let no parser drop them. Use makeIdempotent for other events.'
  throw new AlonceError('CONFIG_INVALID', message, { option: 'event' })
}

function requestOf(event: unknown): HttpRequest {
  const given = event as HttpEvent
  const form = formOf(event)
  const method = form === 'http' ? given.requestContext?.http?.method : given.httpMethod
  const path = form === 'http' ? (given.rawPath ?? given.requestContext?.http?.path) : given.path
  return {
    method: String(method).toUpperCase(),
    path: String(path),
    query: form === 'http' && typeof given.rawQueryString === 'string' ? parsedQuery(`?${given.rawQueryString}`) : queryOf(given),
    // When it is asked for: a parser may have made something of it that can't be compared, and few requests need to be.
    get body() {
      // A copy: `buffer` would else be Node's pool, with the bytes of other requests.
      return Buffer.from(new Uint8Array(bodyOf(given)).buffer)
    },
    isParsed: typeof given.body === 'object',
    header: (name) => headerOf(given, name.toLowerCase()),
  }
}

function queryOf(event: HttpEvent): HttpRequest['query'] {
  // A normalizer makes an empty list of the one that is missing.
  const multi = event.multiValueQueryStringParameters ?? {}
  const names = Object.keys(multi).length
  if (names > MAX_PARAMETERS) return 'too-long'
  const values = Object.entries(names > 0 ? multi : (event.queryStringParameters ?? {}))
  const pairs = values.flatMap(([name, given]) => [given ?? []].flat().map((value) => [name, value] as const))
  return pairs.length > MAX_PARAMETERS ? 'too-long' : pairs
}

/** Only the multi-values show that it was sent twice. But a middleware that adds a header leaves them as they are. */
function headerOf({ headers, multiValueHeaders }: HttpEvent, wanted: string): readonly string[] {
  const valuesIn = (all: Values | MultiValues): readonly string[] =>
    Object.entries(all).flatMap(([name, given]) => (name.toLowerCase() === wanted ? [given ?? []].flat() : []))
  const sent = valuesIn(multiValueHeaders ?? {})
  // A REST event has both. What is in one only, a middleware has set.
  return [...sent, ...valuesIn(headers ?? {}).filter((value) => !sent.includes(value))]
}

/**
 * As the client sent it: text and its encoded form are the same body. One that a middleware has parsed is JSON again.
 *
 * @throws AlonceError `KEY_INVALID`
 */
function bodyOf({ body, isBase64Encoded }: HttpEvent): Uint8Array {
  if (typeof body === 'object' && body !== null) return Buffer.from(canonicalJson(body))
  const text = String(body ?? '')
  const decoded = isBase64Encoded === true ? Buffer.from(text, 'base64') : undefined
  // A middleware may have decoded it and left the flag. Node skips what is no base64: 1.50 would be 150.
  return decoded?.toString('base64') === text ? decoded : Buffer.from(text)
}
