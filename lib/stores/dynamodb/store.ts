import { type AlonceError, configInvalid, isAlonceError } from '../../errors.ts'
import type { Command, ReplyTo, SendOptions } from '../../records/command.ts'
import type { AlonceRecord, RecordKey } from '../../records/record.ts'
import type { ClockReading, Interval } from '../../records/time.ts'
import type { Runtime } from '../../runtime.ts'
import { Call } from '../call.ts'
import { longest } from '../server-clock.ts'
import type { Capabilities, Store } from '../store.ts'
import type { TokenCompletion, Transacted, TransactItem, Transactions } from '../transaction.ts'
import { TableClock } from './clock.ts'
import { CommandRun, type Seen } from './execute.ts'
import { MAX_RESULT_BYTES, type Rules } from './item.ts'
import { LargeValues } from './large-values.ts'
import { lockRules } from './lock-writes.ts'
import { attemptRules, operationRules } from './operation-writes.ts'
import { type DynamoDBStoreOptions, dynamodbOptions, type Settings } from './options.ts'
import { RetryingSender, unavailable } from './resend.ts'
import { HeadItem, type Table } from './table.ts'
import { guardItem, marshalled, ofTransaction, refusal, transact } from './transact.ts'

export { type CreateTableOptions, createTable } from './create-table.ts'
export type { CommandSender, DynamoDBStoreOptions } from './options.ts'

/**
 * Records in a DynamoDB table with the string keys `pk` and `sk`, and `ttl` as its TTL attribute.
 *
 * @example
 * const store = dynamodbStore({ tableName: process.env.ALONCE_TABLE })
 * export const handler = makeIdempotent(charge, { store, operation: 'charge', key: (event) => event.paymentId })
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function dynamodbStore(options: DynamoDBStoreOptions): Store {
  return new DynamoDBStore(dynamodbOptions(options), {
    lock: LOCKS,
    once: { LargeValues, rules: operationRules },
    transactions: TRANSACTIONS,
  })
}

/**
 * `dynamodbStore` without the code for locks, transactions and operators' commands, for a smaller bundle.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function dynamodbIdempotencyStore(options: DynamoDBStoreOptions): Store {
  return new DynamoDBStore(dynamodbOptions(options), { once: { LargeValues, rules: attemptRules } })
}

/** `dynamodbStore` without the code for idempotency, for a smaller bundle. @throws AlonceError `CONFIG_INVALID` */
export function dynamodbLockStore(options: DynamoDBStoreOptions): Store {
  return new DynamoDBStore(dynamodbOptions(options), { lock: LOCKS })
}

const LOCKS = { rules: lockRules, guardItem } as const
const TRANSACTIONS = { marshalled, transact, ofTransaction, refusal } as const

/** The code that a store carries. */
interface Kinds {
  readonly lock?: typeof LOCKS
  readonly once?: { readonly LargeValues: typeof LargeValues; readonly rules: Rules }
  readonly transactions?: typeof TRANSACTIONS
}

class DynamoDBStore implements Store {
  readonly name = 'dynamodb'
  /** Shorter leases would end within what the server's clock is uncertain by. */
  readonly capabilities: Capabilities = { minLeaseMs: 3000, maxResultBytes: MAX_RESULT_BYTES }
  readonly runtime: Runtime
  readonly transactions: Transactions | undefined
  readonly #settings: Settings
  readonly #kinds: Kinds
  readonly #clock: TableClock
  readonly #table: Table
  readonly #values: LargeValues | undefined
  /** The last read that was sent to learn the time. */
  #firstRead: { readonly since: ClockReading; readonly over: Promise<void> } | undefined
  /** Nothing begins until a read has succeeded: a result may need one, and a role without `GetItem` could not store it. */
  #hasRead = false

  constructor(settings: Settings, kinds: Kinds) {
    const { runtime, tableName: name, namespace } = settings
    this.runtime = runtime
    this.#settings = settings
    this.#kinds = kinds
    this.#clock = new TableClock(runtime.clock, settings.clockGuardMs)
    this.#table = { name, namespace, requests: new RetryingSender(settings, this.#clock) }
    this.#values = kinds.once && new kinds.once.LargeValues(this.#table)
    const { lock } = kinds
    this.transactions = lock && {
      transact: (command, items, options) => this.#transact(command, items, options),
      refusal: (item, key) => kinds.transactions?.refusal(item, key) ?? unknownKind('idempotency'),
      guard: (key, grant) => lock.guardItem(this.#table, key, grant),
    }
    // No record has such a key.
    if (settings.warmUp) this.#readFirst((kinds.lock ? 'lock/' : 'once/') as RecordKey, this.#call({})).catch(() => undefined)
  }

  async execute<C extends Command>(command: C, options: SendOptions = {}): Promise<ReplyTo<C>> {
    const call = this.#call(options)
    call.hasBegun = command.type !== 'lock.acquire' && command.type !== 'once.begin'
    return this.#execute(command, call, options)
  }

  async #execute<C extends Command>(command: C, call: Call, options: SendOptions): Promise<ReplyTo<C>> {
    const seen = this.#isClear(call) ? undefined : await this.#learnTime(command.key, call)
    const { key } = command
    const { at } = call
    const sent = this.#values ? await this.#values.storeSeparately<Command>(command, this.now(at).latest, call) : command
    const moment = this.#clock.moment(call.at, options)
    const task = { command: sent, rules: this.#rulesFor(key), call, moment, now: () => this.now() }
    call.timedAt = at
    const reply = await new CommandRun(this.#head(key, call), task).run(seen)
    call.timedAt = undefined
    if (!reply) return this.#execute(command, call, { ...options, resent: call.resent, firstSentAtMs: moment.sentAtMs })
    if (call.resent) options.onCopy?.()
    options.onDecision?.(reply)
    return (this.#values ? await this.#values.load(sent, reply, call) : reply) as ReplyTo<C>
  }

  async read(key: RecordKey, options: SendOptions = {}): Promise<AlonceRecord | undefined> {
    const call = this.#call(options)
    const record = await this.#head(key, call).read()
    this.#hasRead = true
    if (record?.kind !== 'once' || !record.result || !this.#values) return record
    return { ...record, result: await this.#values.loadResult(key, record.result, call) }
  }

  now(at?: ClockReading): Interval {
    return this.#clock.now(at)
  }

  /**
   * While DynamoDB's time is not clear, a read goes first, of the record that the command is about.
   * Commands that come meanwhile wait for it, but no longer than one request may take.
   */
  async #learnTime(key: RecordKey, call: Call): Promise<Seen | undefined> {
    const first = this.#firstRead
    // After a freeze the answer never comes: the connection is gone.
    const leftMs = first ? this.#settings.requestTimeoutMs - longest(first.since, call.at) : 0
    if (first && leftMs > 0) {
      await call.wait(Math.min(leftMs, call.remainingMs), first.over)
      if (this.#isClear(call)) return undefined
    }
    const seen = await this.#readFirst(key, call)
    // The process may have been frozen during that read.
    return this.#isClear(call) ? seen : this.#readFirst(key, call)
  }

  /** What has begun does not wait for a quick answer: where all are slow, its result would never be sent. */
  #isClear({ at, hasBegun }: Call): boolean {
    return (hasBegun || this.#hasRead) && this.#clock.isClear(at, hasBegun ? this.#settings.requestTimeoutMs : 0)
  }

  async #readFirst(key: RecordKey, call: Call): Promise<Seen> {
    const since = call.at
    const read = this.#head(key, call).read()
    const ignored = (): void => undefined
    this.#firstRead = { since, over: read.then(ignored, ignored) }
    const record = await read
    this.#hasRead = true
    // Where all answers are slow, the write still needs its time: given up, it would claim its key for nobody.
    call.extend(Math.min(call.at.monotonic - since.monotonic, this.#settings.requestTimeoutMs))
    return { record }
  }

  async #transact(command: TokenCompletion, given: readonly TransactItem[], options: SendOptions = {}): Promise<Transacted> {
    const { transactions } = this.#kinds
    if (!transactions || !this.#values) throw unknownKind('idempotency')
    const items = await transactions.marshalled(given)
    const call = this.#call(options)
    call.hasBegun = true
    if (!this.#isClear(call)) await this.#learnTime(command.key, call)
    const moment = this.#clock.moment(call.at, options)
    // The time of the first sending, so that the caller's next one has the same bytes.
    const { firstSentAtMs } = options
    const latest = firstSentAtMs !== undefined && Number.isFinite(firstSentAtMs) ? firstSentAtMs : moment.latest
    try {
      const sent = await this.#values.storeSeparately(command, latest, call)
      return await transactions.transact(this.#table, {
        command: sent,
        items,
        call,
        moment: { ...moment, latest, sentAtMs: latest },
      })
    } catch (error) {
      if (!call.resent || isAlonceError(error, 'STORE_UNAVAILABLE')) throw transactions.ofTransaction(error)
      throw unavailable(this.#table.name, true, error)
    }
  }

  #call(options: SendOptions): Call {
    return new Call(this.runtime, this.#settings.totalTimeoutMs, options)
  }

  #head(key: RecordKey, call: Call): HeadItem {
    call.key = key
    return new HeadItem(this.#table, { key, rules: this.#rulesFor(key), call })
  }

  #rulesFor(key: RecordKey): Rules {
    const isLock = key.startsWith('lock/')
    const rules = (isLock ? this.#kinds.lock : this.#kinds.once)?.rules
    if (!rules) throw unknownKind(isLock ? 'locks' : 'idempotency')
    return rules
  }
}

const unknownKind = (kind: 'locks' | 'idempotency'): AlonceError =>
  configInvalid('store', `was not made for ${kind}: use dynamodbStore({ … }), which is made for both.`)
