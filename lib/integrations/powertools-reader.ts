import { hash } from 'node:crypto'
import { isBoxedPrimitive } from 'node:util/types'
import { GetItemCommand } from '@aws-sdk/client-dynamodb'
import { unmarshall } from '@aws-sdk/util-dynamodb'
import { computed, isFetchMessage, objectOf, refuseUnknown, synchronous } from '../check.ts'
import { AlonceError, configInvalid, type ErrorCode, isAlonceError } from '../errors.ts'
import { emitWarning, isPromise, unrejected } from '../events.ts'
import type { LegacyOutcome, LegacyRecords } from '../idempotency/legacy-records.ts'
import { countingHoles } from '../idempotency/result-encoding.ts'
import type { SendOptions } from '../records/command.ts'
import { Call } from '../stores/call.ts'
import { TableClock } from '../stores/dynamodb/clock.ts'
import type { Item } from '../stores/dynamodb/fields.ts'
import { type DynamoDBStoreOptions, dynamodbOptions, type Settings } from '../stores/dynamodb/options.ts'
import { RetryingSender } from '../stores/dynamodb/resend.ts'

export type { LegacyOutcome, LegacyRecords } from '../idempotency/legacy-records.ts'

/**
 * The table of Powertools' idempotency for TypeScript, as a `predecessor`: what it has completed is replayed until its record
 * expires, and what an old function is still doing is in progress. It only reads (`dynamodb:GetItem`). What this covers while old
 * functions still run, and what not: `docs/migrate/powertools.md`.
 *
 * @throws AlonceError `CONFIG_INVALID`, naming the option
 *
 * @example
 * const predecessor = powertoolsReader({ tableName: 'idempotency', keyPrefix: 'payments-prod', payload: (event: Payment) => event.id })
 * export const handler = makeIdempotent(charge, { store, operation: 'charge', key: (event) => event.id, predecessor })
 */
export function powertoolsReader<A extends readonly unknown[] = readonly unknown[]>(
  options: PowertoolsReaderOptions<A>,
): LegacyRecords<A> {
  return new PowertoolsReader(readerSettings(options))
}

/** Lambda kills up to 0.7 s after the deadline that Powertools takes for the attempt's end. */
const KILL_GRACE_MS = 1000

/** No error: the date passes under functions that are deployed, and their next cold start must not fail. */
const OVER =
  'alonce: the date "until" of powertoolsReader has passed. Powertools’ table is not asked any more, and what is completed there would run again. Correct the date, or remove the predecessor.'

/** No error either: the old expression may have selected nothing of such a call too. */
const NOTHING_SELECTED =
  'alonce: the "payload" of powertoolsReader has selected nothing of a call that has a key. Powertools’ table was not asked, and what is completed there would run again. It gets the arguments that "key" gets: has a parser changed them?'

class PowertoolsReader implements LegacyRecords {
  readonly #settings: ReaderSettings
  readonly #clock: TableClock
  readonly #requests: RetryingSender
  #hasWarned = false

  constructor(settings: ReaderSettings) {
    this.#settings = settings
    const { runtime, clockGuardMs } = settings.requests
    this.#clock = new TableClock(runtime.clock, clockGuardMs)
    this.#requests = new RetryingSender(settings.requests, this.#clock)
    if (this.#isOver()) emitWarning(OVER)
  }

  #isOver(): boolean {
    return this.#settings.requests.runtime.clock.wall() > this.#settings.untilMs
  }

  /** Not async: what `payload` and `validation` throw is no outage. */
  find(args: readonly unknown[], options: SendOptions): Promise<LegacyOutcome | undefined> {
    const { requests, payload, validation, hashFunction } = this.#settings
    if (this.#isOver()) return Promise.resolve(undefined)
    const selected = payload(args)
    if (isMissing(selected)) {
      if (!this.#hasWarned) emitWarning(NOTHING_SELECTED)
      this.#hasWarned = true
      return Promise.resolve(undefined)
    }
    const expected = validation && spellings(validation(args) ?? null, hashFunction)
    const call = new Call(requests.runtime, requests.totalTimeoutMs, options)
    return this.#first(spellings(selected, hashFunction), expected, call)
  }

  async #first(
    hashes: Iterable<string>,
    expected: ReadonlySet<string> | undefined,
    call: Call,
  ): Promise<LegacyOutcome | undefined> {
    for (const hash of hashes) {
      const item = await this.#get(`${this.#settings.keyPrefix}#${hash}`, call)
      const outcome = item && this.#judge(item, expected, call)
      if (outcome) return outcome
    }
    return undefined
  }

  async #get(id: string, call: Call): Promise<Item | undefined> {
    const { requests, address } = this.#settings
    const build = (): object => new GetItemCommand({ TableName: requests.tableName, Key: address(id), ConsistentRead: true })
    try {
      const answer = await this.#requests.deliver<{ Item?: Item }>({ writes: false, build }, call)
      return answer.refused ? answer.item : answer.output.Item
    } catch (error) {
      throw isAlonceError(error) ? this.#explained(error) : error
    }
  }

  /** Our own table needs other keys and permissions than this one. */
  #explained(error: AlonceError): AlonceError {
    const { tableName } = this.#settings.requests
    const sentences: { readonly [code in ErrorCode]?: string } = {
      STORE_DENIED: `DynamoDB refused to read Powertools’ table "${tableName}". Grant dynamodb:GetItem on it, and check that the credentials are valid.`,
      STORE_NOT_FOUND: `Powertools’ table "${tableName}" does not exist in this account and region. Check "tableName", or drop the predecessor when its records have expired.`,
      STORE_SCHEMA: `Powertools’ table "${tableName}" has another primary key. Give "keyAttr", "sortKeyAttr" and "staticPkValue" as the old code gave them.`,
    }
    const message = sentences[error.code]
    return message === undefined ? error : new AlonceError(error.code, message, { cause: error.cause })
  }

  #judge(item: Item, expected: ReadonlySet<string> | undefined, call: Call): LegacyOutcome | undefined {
    const { names } = this.#settings
    // By DynamoDB's clock: its reply has just brought the time along.
    const nowMs = this.#clock.now(call.at).earliest
    const expiresAtMs = numberOf(item[names.expiry]) * 1000
    if (nowMs > expiresAtMs) return undefined
    // Before the status, as there: a running attempt refuses another payload too.
    if (expected && !expected.has(item[names.validation]?.S ?? '')) return { status: 'mismatch' }
    const status = item[names.status]?.S
    if (status === 'INPROGRESS') return inProgress(expiresAtMs, numberOf(item[names.inProgressExpiry]), nowMs)
    if (status !== 'COMPLETED')
      throw unreadable('its status is none that Powertools writes, or stands under another "statusAttr"')
    if (!Number.isFinite(expiresAtMs)) throw unreadable('its expiry is missing, or stands under another "expiryAttr"')
    return { status: 'completed', value: resultOf(item, names.data) }
  }
}

/** Until the old invocation's deadline, and Lambda's grace; if Powertools did not know the deadline, until the record expires. */
function inProgress(expiresAtMs: number, deadlineMs: number, nowMs: number): LegacyOutcome | undefined {
  const leftMs = Math.min(expiresAtMs, deadlineMs + KILL_GRACE_MS) - nowMs
  return leftMs < 0 ? undefined : { status: 'in-progress', leftMs }
}

/** What is missing, or no number, never comes. */
function numberOf(attribute: Item[string] | undefined): number {
  const number = Number(attribute?.N ?? Number.NaN)
  return Number.isNaN(number) ? Number.POSITIVE_INFINITY : number
}

/** No attribute: it returned `undefined`. */
function resultOf(item: Item, name: string): unknown {
  const stored = item[name]
  if (stored === undefined) return undefined
  try {
    return unmarshall({ value: stored })['value']
  } catch (cause) {
    throw unreadable('its result can’t be read back', cause)
  }
}

const unreadable = (why: string, cause?: unknown): AlonceError =>
  new AlonceError(
    'RECORD_UNREADABLE',
    `Powertools has a record of this operation, but ${why}. It will not run again. If the reader’s options are right, repair that record: without it, the operation would run again.`,
    { cause },
  )

/** What the old function gave to Powertools' `DynamoDBPersistenceLayer`, `IdempotencyConfig` and `makeIdempotent`, by the same names. */
export interface PowertoolsReaderOptions<A extends readonly unknown[] = readonly unknown[]>
  extends Pick<
    DynamoDBStoreOptions,
    'client' | 'clientConfig' | 'runtime' | 'requestTimeoutMs' | 'totalTimeoutMs' | 'maxAttempts'
  > {
  /** Powertools' table. */
  readonly tableName: string | undefined
  /** The old `keyPrefix`; without one, the name of the function that wrote the records (`AWS_LAMBDA_FUNCTION_NAME` there). */
  readonly keyPrefix: string | undefined
  /** Selects what `eventKeyJmesPath` selected: `jmespath('…')` of `alonce/jmespath` does. Default: the first argument, whole. */
  readonly payload?: ((...args: A) => unknown) | undefined
  /** Selects what `payloadValidationJmesPath` selected. Default: nothing is validated. */
  readonly validation?: ((...args: A) => unknown) | undefined
  /** Default: `md5`. */
  readonly hashFunction?: string | undefined
  /**
   * When the last old record has expired: the moment of the change plus the old `expiresAfterSeconds`, and a day more, since this
   * machine's clock tells it. From then on the table is not asked any more, and a process warning says so at the next start.
   * Default: it is always asked, which costs one read for each call.
   */
  readonly until?: Date | undefined
  /** Default: `id`. */
  readonly keyAttr?: string | undefined
  /** With it, `staticPkValue` is needed. */
  readonly sortKeyAttr?: string | undefined
  /** Powertools' default was `idempotency#` and the name of the old function. */
  readonly staticPkValue?: string | undefined
  /** Default: `status`. */
  readonly statusAttr?: string | undefined
  /** Default: `expiration`. */
  readonly expiryAttr?: string | undefined
  /** Default: `in_progress_expiration`. */
  readonly inProgressExpiryAttr?: string | undefined
  /** Default: `data`. */
  readonly dataAttr?: string | undefined
  /** Default: `validation`. */
  readonly validationKeyAttr?: string | undefined
}

type Selection = (args: readonly unknown[]) => unknown

interface ReaderSettings {
  readonly requests: Settings
  readonly keyPrefix: string
  readonly hashFunction: string
  readonly payload: Selection
  readonly validation: Selection | undefined
  readonly untilMs: number
  /** The primary key of the record with this id. */
  readonly address: (id: string) => { [name: string]: { S: string } }
  readonly names: AttributeNames
}

export interface AttributeNames {
  readonly status: string
  readonly expiry: string
  readonly inProgressExpiry: string
  readonly data: string
  readonly validation: string
}

/** @throws AlonceError `CONFIG_INVALID`, naming the option */
function readerSettings<A extends readonly unknown[]>(options: PowertoolsReaderOptions<A>): ReaderSettings {
  refuseUnknown(options, 'powertoolsReader', Object.keys(NAMES))
  const { tableName, client, clientConfig, runtime, requestTimeoutMs, totalTimeoutMs, maxAttempts } = options
  return {
    requests: dynamodbOptions({ tableName, client, clientConfig, runtime, requestTimeoutMs, totalTimeoutMs, maxAttempts }),
    keyPrefix: prefixOf(options.keyPrefix),
    hashFunction: hashFunctionOf(options.hashFunction ?? 'md5'),
    payload: selection('payload', options.payload) ?? wholeEvent,
    validation: selection('validation', options.validation),
    untilMs: untilOf(options.until),
    address: addressing(options),
    names: {
      status: options.statusAttr ?? 'status',
      expiry: options.expiryAttr ?? 'expiration',
      inProgressExpiry: options.inProgressExpiryAttr ?? 'in_progress_expiration',
      data: options.dataAttr ?? 'data',
      validation: options.validationKeyAttr ?? 'validation',
    },
  }
}

const NAMES: { readonly [name in keyof Required<PowertoolsReaderOptions>]: true } = {
  tableName: true,
  keyPrefix: true,
  payload: true,
  validation: true,
  hashFunction: true,
  until: true,
  keyAttr: true,
  sortKeyAttr: true,
  staticPkValue: true,
  statusAttr: true,
  expiryAttr: true,
  inProgressExpiryAttr: true,
  dataAttr: true,
  validationKeyAttr: true,
  client: true,
  clientConfig: true,
  runtime: true,
  requestTimeoutMs: true,
  totalTimeoutMs: true,
  maxAttempts: true,
}

/** `withIdempotency` has no arguments, and a `Request` shows nothing: no record would be found, and everything would run again. */
function wholeEvent(args: readonly unknown[]): unknown {
  if (args.length > 0 && !isFetchMessage(args[0])) return args[0]
  throw configInvalid('payload', 'is required where the first argument is not the event that Powertools was given.')
}

/** There is no default: with a wrong prefix no record would be found, and everything would run again. */
function prefixOf(keyPrefix: unknown): string {
  if (typeof keyPrefix === 'string' && keyPrefix.trim() !== '') return keyPrefix.trim()
  throw configInvalid(
    'keyPrefix',
    'is required: the "keyPrefix" that the old code gave to Powertools or, if it gave none, the name of the Lambda function that wrote the records.',
  )
}

function hashFunctionOf(name: string): string {
  try {
    hash(name, '', 'base64')
    return name
  } catch {
    throw configInvalid('hashFunction', 'must be the name of a hash that Node knows, such as "md5" or "sha256".')
  }
}

function selection<A extends readonly unknown[]>(
  option: string,
  given: ((...args: A) => unknown) | undefined,
): Selection | undefined {
  const select = synchronous(option, given, 'a function of the arguments')
  if (!select) return undefined
  return (args) => {
    if (args.length === 0 && select.length > 0)
      throw configInvalid(option, 'takes an argument, and the call has none. With withIdempotency write () => event.id.')
    return unrejected(computed(select, args as A))
  }
}

function untilOf(until: Date | undefined): number {
  if (until === undefined) return Number.POSITIVE_INFINITY
  if (until instanceof Date && Number.isFinite(until.getTime())) return until.getTime()
  throw configInvalid('until', 'must be a Date.')
}

function addressing({ keyAttr = 'id', sortKeyAttr, staticPkValue }: PowertoolsReaderOptions<never>): ReaderSettings['address'] {
  if (sortKeyAttr === undefined) return (id) => ({ [keyAttr]: { S: id } })
  if (sortKeyAttr === keyAttr) throw configInvalid('sortKeyAttr', 'must differ from "keyAttr".')
  if (typeof staticPkValue === 'string') return (id) => ({ [keyAttr]: { S: staticPkValue }, [sortKeyAttr]: { S: id } })
  throw configInvalid(
    'staticPkValue',
    'is required with "sortKeyAttr": what the old code gave to Powertools or, if it gave none, "idempotency#" and the old function’s name.',
  )
}

export interface Hashing {
  readonly keyPrefix: string
  readonly hashFunction: string
}

/**
 * `<prefix>#<hash of the payload's JSON>`, as Powertools for TypeScript computes it; `undefined` where nothing was selected.
 *
 * Powertools only warns of a selection in which everything is missing, and then gives all such requests one record: somebody
 * else's result may lie there. It is not looked for.
 *
 * @throws AlonceError `KEY_INVALID`
 */
export function powertoolsKey(payload: unknown, { keyPrefix, hashFunction }: Hashing): string | undefined {
  if (isMissing(payload)) return undefined
  return `${keyPrefix}#${hashed(payload, hashFunction)}`
}

/** An absent member was left out where Powertools hashed an argument, and was `null` where JMESPath had selected it. */
const spellings = (payload: unknown, hashFunction: string): ReadonlySet<string> =>
  new Set([hashed(payload, hashFunction), hashed(payload, hashFunction, (_, value) => value ?? null)])

/** @throws AlonceError `KEY_INVALID` */
function hashed(payload: unknown, hashFunction: string, replacer?: (name: string, value: unknown) => unknown): string {
  try {
    if (isPromise(payload)) throw new TypeError('a promise: it must be there at once')
    // Only to count: the order's walk would go through all holes.
    JSON.stringify(payload, countingHoles())
    return hash(hashFunction, JSON.stringify(inTheirOrder(payload), replacer), 'base64')
  } catch (cause) {
    const message =
      'The payload for the predecessor’s key is not JSON, so Powertools can have no record of it. Select what "eventKeyJmesPath" selects.'
    throw new AlonceError('KEY_INVALID', message, { cause })
  }
}

function isMissing(payload: unknown): boolean {
  if (payload === undefined || payload === null) return true
  return (
    typeof payload === 'object' &&
    !isPromise(payload) &&
    !isBoxedPrimitive(payload) &&
    !('toJSON' in payload) &&
    Object.values(payload).every((part) => part === undefined || part === null)
  )
}

/**
 * Members in their order, at every depth: by lower case, so that what differs in case alone stays as the engine's sort leaves it.
 * A member named `__proto__` is lost there.
 */
function inTheirOrder(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(inTheirOrder)
  // Their test of what an object is: class instances are, dates and maps are not.
  if (Object.prototype.toString.call(value) !== '[object Object]') return value
  const members = value as { readonly [name: string]: unknown }
  const byLowerCase = (a: string, b: string): number => (a.toLowerCase() < b.toLowerCase() ? -1 : 1)
  const names = Object.keys(members).sort(byLowerCase)
  return objectOf(names.filter((name) => name !== '__proto__').map((name) => [name, inTheirOrder(members[name])]))
}
