/**
 * Everything Alonce throws on purpose. Check `code`, or `name` where nothing else can be read (`ErrorEquals` of Step Functions,
 * log filters); not `instanceof`, which fails across bundles.
 *
 * `statusCode`, `expose` and `headers` are those of http-errors, so that `@middy/http-error-handler` and most HTTP
 * frameworks answer rightly without code.
 */
export type ErrorCode = keyof typeof STATUS

const STATUS = {
  /** Another holds the lock, and the wait is over. */
  LOCK_HELD: 409,
  /** Another has taken the lock or the operation over, or an operator ended it. */
  LEASE_LOST: 503,
  /** By our own reading of the store's clock the lease has ended. */
  LEASE_EXPIRED: 503,
  /** It was released, it is finished, or its time is over. */
  LEASE_ENDED: 503,
  /** The code asks for what it holds itself, and would wait for itself. */
  HELD_BY_CALLER: 500,
  /** Another attempt at the operation is running, and the wait is over. */
  IN_PROGRESS: 409,
  KEY_MISSING: 400,
  KEY_INVALID: 400,
  /** The key was used with another payload. */
  FINGERPRINT_MISMATCH: 422,
  RESULT_TOO_LARGE: 500,
  RESULT_NOT_SERIALIZABLE: 500,
  STORE_UNAVAILABLE: 503,
  STORE_NOT_FOUND: 500,
  STORE_DENIED: 500,
  /** The table or the record has another shape than this version knows. */
  STORE_SCHEMA: 500,
  /** An item of the caller's transaction was refused, and nothing was written. */
  TRANSACTION_REFUSED: 409,
  /** An answer is missing: it may have happened, or not. */
  OUTCOME_UNCERTAIN: 503,
  CONFIG_INVALID: 500,
  RECORD_UNREADABLE: 500,
} as const

export interface ErrorDetails {
  readonly cause?: unknown
  /** When it is worth trying again, in milliseconds from now. */
  readonly retryAfterMs?: number | undefined
  /** The lock's name or the record's key (hashed for operations). With `STORE_UNAVAILABLE`: the store answers, but others are in the way. */
  readonly key?: string | undefined
  /** The label of the holder. */
  readonly holder?: string | undefined
  readonly fence?: number | undefined
  /** The option that is wrong (`CONFIG_INVALID`), or whose function has failed (`OUTCOME_UNCERTAIN`). */
  readonly option?: string | undefined
  /** Whether the command that failed may have been applied all the same (`STORE_UNAVAILABLE`), or the function has run (`CONFIG_INVALID`). */
  readonly maybeApplied?: boolean | undefined
}

/** Registered, so that two copies of this package recognise each other's errors. */
const ALONCE = Symbol.for('alonce.error')

export class AlonceError extends Error {
  /** One for each code: `AlonceInProgress` for `IN_PROGRESS`. */
  override readonly name: string
  readonly code: ErrorCode
  readonly statusCode: number
  /** Whether the message may be shown to a client: only when the client can act on it. */
  readonly expose: boolean
  readonly headers: { readonly [name: string]: string }
  readonly retryAfterMs: number | undefined
  readonly key: string | undefined
  readonly holder: string | undefined
  readonly fence: number | undefined
  readonly option: string | undefined
  readonly maybeApplied: boolean | undefined

  constructor(code: ErrorCode, message: string, details: ErrorDetails = {}) {
    super(message, 'cause' in details ? { cause: details.cause } : undefined)
    this.name = nameOf(code)
    this.code = code
    this.statusCode = STATUS[code]
    this.expose = this.statusCode < 500
    this.retryAfterMs = details.retryAfterMs
    this.headers = retryAfter(details.retryAfterMs)
    this.key = details.key
    this.holder = details.holder
    this.fence = details.fence
    this.option = details.option
    this.maybeApplied = details.maybeApplied
    Object.defineProperty(this, ALONCE, { value: true })
  }
}

const nameOf = (code: ErrorCode): string =>
  `Alonce${code.toLowerCase().replace(/(?:^|_)([a-z])/g, (_, letter: string) => letter.toUpperCase())}`

/** HTTP counts in whole seconds; rounding down would ask the client to come too early. */
function retryAfter(ms: number | undefined): { readonly [name: string]: string } {
  return ms === undefined ? {} : { 'Retry-After': String(Math.max(1, Math.ceil(ms / 1000))) }
}

/** Whether it is an error of Alonce, of this copy of the package or another one, and has this code, or one of these, if given. */
export function isAlonceError<C extends ErrorCode = ErrorCode>(
  error: unknown,
  code?: C | readonly C[],
): error is AlonceError & { readonly code: C } {
  // The second knows errors of another realm. The `Error` of zone.js lacks it.
  if (!(error instanceof Error || Error.isError?.(error)) || !Reflect.has(error, ALONCE)) return false
  // As a filter it gets more: an index, or the arguments of a circuit breaker.
  return (
    !(typeof code === 'string' || Array.isArray(code)) || ([code].flat() as ErrorCode[]).includes((error as AlonceError).code)
  )
}

/** A wrong option: found at construction, never at the first request. */
export const configInvalid = (option: string, problem: string): AlonceError =>
  new AlonceError('CONFIG_INVALID', `Option "${option}" ${problem}`, { option })

/** A broken invariant: a bug of ours, or a store that breaks its contract. It stops the call, in production too. */
export class InvariantError extends Error {
  override readonly name = 'InvariantError'
}

export function invariant(holds: boolean, message: () => string): asserts holds {
  if (!holds) throw new InvariantError(`Invariant broken, please report it: ${message()}`)
}
