import { METHODS, STATUS_CODES } from 'node:http'
import { checkArity, computed, readable, refuseInstance, synchronous, wholeNumber } from '../../check.ts'
import { configInvalid } from '../../errors.ts'
import { askHook, unrejected } from '../../events.ts'
import { type IdempotencyOptions, type Payload, type Plan, planOf } from '../../idempotency/options.ts'
import { type Asked, defaultFingerprint } from './request.ts'

/**
 * As for `makeIdempotent`; the key is the request's header, and `scope` is a function of the event (or of the `Request`).
 * Give a `scope` wherever several callers use one endpoint: without it, two that send the same key share a response.
 */
export interface HttpIdempotencyOptions<Q>
  extends Omit<IdempotencyOptions<[request: Q]>, 'key' | 'fingerprint' | 'predecessor' | 'storeWhen' | 'isRefusal'> {
  /** Default: `Idempotency-Key`. */
  readonly header?: string | undefined
  /** Requests with other methods go to the handler as they are. Default: `POST` and `PATCH`. */
  readonly methods?: readonly string[] | undefined
  /**
   * What must be equal when the key is: any JSON value. `body` is as the client sent it, or as JSON if a middleware has parsed it.
   * Default: method, path, query, and the body with its `Content-Type` and `Content-Encoding`; a query of more than 1000 parameters is then refused.
   */
  readonly fingerprint?: ((request: Q, body: Uint8Array) => Payload) | undefined
  /** Which responses are stored; after another one the next request runs, unless `onCrash` holds failures. Default: all but those
   * that depend on the caller or on the moment: 401, 403, 407, 408, 409, 423, 425, 429, 499 and 5xx. */
  readonly storeWhen?: ((statusCode: number) => boolean) | undefined
  /**
   * More headers of the response that are neither stored nor replayed; the first caller gets them. `Set-Cookie` never is, nor are the
   * usual ones that carry credentials or ask for them, as `docs/reference/options.md` lists them. Default: none.
   */
  readonly omitHeaders?: readonly string[] | undefined
  readonly statuses?: Partial<ProblemStatuses> | undefined
  /** A page that explains the header to your clients: the `type` of each problem. Default: none. */
  readonly documentationUrl?: string | undefined
}

/** The status of each refusal. */
export interface ProblemStatuses {
  /** No key, a wrong one, or a query that is too long to be compared. Default: 400. */
  readonly badKey: number
  /** The first request still runs. Default: 409. */
  readonly inProgress: number
  /** The key was used with another request. Default: 422. */
  readonly mismatch: number
  /** The store can't be reached, or the outcome is not known yet. Default: 503. */
  readonly unavailable: number
}

/** The options, checked once, with their defaults. */
export interface HttpSettings {
  /** Its key and fingerprint are those of the request: see `planFor`. */
  readonly plan: Plan
  readonly fingerprint: ((original: unknown, body: Uint8Array) => unknown) | undefined
  readonly header: string
  readonly methods: ReadonlySet<string>
  readonly stores: (statusCode: number) => boolean
  /** In lower case. */
  readonly omitted: ReadonlySet<string>
  readonly statuses: ProblemStatuses
  readonly documentationUrl: string | undefined
}

const STATUSES: ProblemStatuses = { badKey: 400, inProgress: 409, mismatch: 422, unavailable: 503 }
const CREDENTIALS = [
  'Authorization',
  'Proxy-Authorization',
  'WWW-Authenticate',
  'Proxy-Authenticate',
  'Authentication-Info',
  'Proxy-Authentication-Info',
  'Cookie',
  'Api-Key',
  'X-Api-Key',
  'X-Auth-Token',
  'X-Access-Token',
  'X-Refresh-Token',
  'X-CSRF-Token',
  'X-Amz-Security-Token',
]
const TOKEN = /^[\w!#$%&'*+.^`|~-]+$/

/** @throws AlonceError `CONFIG_INVALID`, naming the option */
export function httpSettings<Q>(options: HttpIdempotencyOptions<Q>): HttpSettings {
  refuseInstance(options, 'HTTP')
  checkArity({ scope: options.scope })
  checkArity({ fingerprint: options.fingerprint }, 2)
  if ('key' in options) throw configInvalid('key', 'is the header of the request: use "header" to name another one.')
  // What another library has stored is no response that this one could send again as it sends its own.
  if ('predecessor' in options) throw configInvalid('predecessor', 'is not an option of HTTP: use makeIdempotent meanwhile.')
  if ('isRefusal' in options) throw configInvalid('isRefusal', 'is not an option of HTTP: a final status of 400 or more is one.')
  const { header, methods, fingerprint, storeWhen, omitHeaders, statuses, documentationUrl, ...rest } = options
  for (const [name, given] of Object.entries({ fingerprint, storeWhen })) synchronous(name, given)
  return {
    plan: planOf<[request: Q]>({ ...rest, key: () => undefined }),
    fingerprint: fingerprint as HttpSettings['fingerprint'],
    header: tokens('header', [header ?? 'Idempotency-Key'])[0] as string,
    methods: methodsOf(methods),
    stores: judge(storeWhen),
    omitted: new Set(
      [...NEVER_STORED, ...CREDENTIALS, ...tokens('omitHeaders', omitHeaders ?? [])].map((name) => name.toLowerCase()),
    ),
    statuses: { ...STATUSES, ...checkedStatuses(statuses) },
    documentationUrl: checkedUrl(documentationUrl),
  }
}

/** The plan for one request. All else that is a function gets the request as the user knows it. */
export function planFor({ plan, fingerprint }: HttpSettings, { key, request, original }: Asked): Plan {
  return {
    ...plan,
    key: () => (key.is === 'given' ? key.key : undefined),
    // A key such as "null" counts as missing, but that client relies on it.
    onMissingKey: key.is === 'given' ? 'reject' : plan.onMissingKey,
    fingerprint: () => (fingerprint ? unrejected(computed(fingerprint, [original, request.body])) : defaultFingerprint(request)),
  }
}

function methodsOf(given: readonly string[] | undefined): ReadonlySet<string> {
  const methods = tokens('methods', given ?? ['POST', 'PATCH']).map((method) => method.toUpperCase())
  if (methods.length > 0 && methods.every((method) => METHODS.includes(method))) return new Set(methods)
  throw configInvalid('methods', 'must name each method that is to be protected, such as ["POST", "PATCH", "PUT"].')
}

function tokens(option: string, given: readonly string[]): readonly string[] {
  if (Array.isArray(given) && given.every((word) => typeof word === 'string' && TOKEN.test(word))) return given
  throw configInvalid(option, 'must be names as HTTP has them, such as "POST" or "X-Api-Key".')
}

function checkedUrl(url: string | undefined): string | undefined {
  if (url === undefined || (typeof url === 'string' && URL.canParse(url))) return url
  throw configInvalid('documentationUrl', 'must be a whole URL, such as "https://example.com/docs/idempotency".')
}

function checkedStatuses(given: Partial<ProblemStatuses> | undefined): Partial<ProblemStatuses> {
  if (typeof (given ?? {}) !== 'object') throw configInvalid('statuses', 'must name each status, such as { inProgress: 503 }.')
  for (const [name, status] of Object.entries(given ?? {})) {
    if (!Object.hasOwn(STATUSES, name))
      throw configInvalid(`statuses.${name}`, `does not exist. There are: ${Object.keys(STATUSES).join(', ')}.`)
    wholeNumber(`statuses.${name}`, status ?? Number.NaN, [400, 599])
  }
  return given ?? {}
}

/** Cookies are one caller's, the others one connection's: a replay with `Transfer-Encoding` and a length can't be read. */
const NEVER_STORED = ['set-cookie', 'transfer-encoding', 'trailer', 'connection', 'keep-alive', 'x-middleware-set-cookie']

/** An answer that depends on the caller's permissions or on the moment may be another one next time. */
const PASSING: ReadonlySet<number> = new Set([401, 403, 407, 408, 409, 423, 425, 429, 499])

/**
 * The default of `storeWhen` behind HTTP, to build on: `(status) => isFinalStatus(status) && status !== 412`.
 *
 * @throws AlonceError `CONFIG_INVALID` for what is no number: elsewhere `storeWhen` gets the whole result
 */
export function isFinalStatus(statusCode: number): boolean {
  if (Number.isNaN(Number(statusCode))) throw configInvalid('storeWhen', 'has given isFinalStatus no status. Give it a number.')
  return statusCode < 500 && !PASSING.has(Number(statusCode))
}

/** Whether it reads a member that no number has. */
function readsResponse(storeWhen: (statusCode: number) => boolean): boolean {
  const read: (string | symbol)[] = []
  readable(() => unrejected(storeWhen(new Proxy({}, { get: (_, name) => void read.push(name) }) as number)))
  return read.some((name) => typeof name === 'string' && !(name in Number.prototype) && name !== 'toJSON')
}

/** The handler has run when this is asked: a judge that throws must not make it run again. */
function judge(given: HttpIdempotencyOptions<unknown>['storeWhen']): (statusCode: number) => boolean {
  if (!given) return isFinalStatus
  const answers = Object.keys(STATUS_CODES).map((status) => readable(() => ({ stores: unrejected(given(Number(status))) })))
  // Elsewhere it is a function of the result. Such a one refuses every number, and each repetition would run.
  if (answers.every((answer) => answer && !answer.stores))
    throw configInvalid('storeWhen', 'stores no response at all. It gets the status, a number: (status) => status < 400.')
  if (answers.every((answer) => !answer || answer.stores) && readsResponse(given))
    throw configInvalid('storeWhen', 'would store failures. It gets the status, a number: (status) => status < 400.')
  if (answers.some((answer) => answer && answer.stores === undefined))
    throw configInvalid(
      'storeWhen',
      'returns undefined for some statuses. Return true or false for each: (status) => status < 400.',
    )
  return (statusCode) => askHook('storeWhen', () => given(statusCode), isFinalStatus(statusCode))
}
