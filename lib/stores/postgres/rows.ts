import { hash } from 'node:crypto'
import { refuseUnknown } from '../../check.ts'
import { configInvalid, isAlonceError } from '../../errors.ts'
import { systemDefer, systemRuntime } from '../../runtime.ts'
import { parameterIn, refuseOtherPlace } from '../client-url.ts'
import {
  type Guard,
  type GuardKey,
  type ListedRows,
  type ListRows,
  type NextRow,
  type Row,
  type Rows,
  type RowsWithin,
  type Seen,
  type Swapped,
  unanswered,
  type Watcher,
} from '../rows/rows.ts'
import { Batches } from './batches.ts'
import {
  type Answer,
  type Ask,
  askOf,
  askWithin,
  failure,
  hidesTransactions,
  inTransaction,
  isOnePool,
  isPglite,
  notInTransaction,
  type PostgresClient,
  takesBatches,
  type Value,
} from './client.ts'
import {
  type ByKey,
  isLarge,
  MAX_BATCHED_BODY,
  purgeSeconds,
  type Statements,
  seen,
  statements,
  type Write,
  writerOf,
} from './sql.ts'

export interface PostgresRowsOptions {
  readonly client: PostgresClient
  /** With its schema, if it is not on the role's search path: `app.alonce`. Default: `alonce`. */
  readonly table?: string | undefined
}

/**
 * Rows in a table of PostgreSQL.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function postgresRows(options: PostgresRowsOptions): Rows {
  refuseUnknown(options, 'postgresRows', ['client', 'table'])
  const { client, table } = options
  if (table === undefined) {
    const url: unknown = Object(client).options?.connectionString
    refuseOtherPlace('table', parameterIn(url, 'table'), 'alonce')
    refuseOtherPlace('schema', parameterIn(url, 'schema'), 'public')
  }
  return new PostgresRows(client, statements(table ?? 'alonce'))
}

interface Swap {
  readonly key: string
  readonly values: Value[]
  readonly guard: Guard | undefined
}

const valuesOf = (guard: Guard | undefined): Value[] => (guard ? [guard.key, guard.body] : [])
const isSame = (a: Guard | undefined, b: Guard | undefined): boolean => a?.key === b?.key && a?.body === b?.body

class PostgresRows implements Rows {
  readonly name = 'postgres'
  readonly isSynchronous: boolean
  readonly #client: PostgresClient
  readonly #hidesTransactions: boolean
  readonly #watchers: Watcher[] = []
  readonly #ask: Ask
  readonly #sql: Statements
  readonly #batches: { readonly [kind in Write]: Batches<Swap, Answer | undefined> } | undefined
  /** The last request failed. All of the pool's connections may be dead then, and batches would find them out one by one. */
  #isFailing = false

  constructor(client: PostgresClient, sql: Statements) {
    this.#client = client
    this.#ask = askOf(client)
    this.isSynchronous = isPglite(client)
    this.#hidesTransactions = hidesTransactions(client)
    this.#sql = sql
    // Apart: an insert may have to wait, and must not keep the rows of updates locked meanwhile.
    const of = (kind: Write) => new Batches((swaps: readonly Swap[]) => this.#write(kind, swaps), systemDefer)
    this.#batches = takesBatches(client) ? { insert: of('insert'), update: of('update') } : undefined
  }

  get followsCaller(): boolean {
    return !this.#batches
  }

  get queue(): object | undefined {
    return isOnePool(this.#client) ? this.#client : undefined
  }

  watch(watcher: Watcher): void {
    this.#watchers.push(watcher)
  }

  async load(key: string, guard?: GuardKey): Promise<Seen> {
    const [answer] = await this.#all(this.#by(guard).load, guard ? [key, guard.key] : [key], key)
    return isLarge(answer) ? this.#fetch(key, guard) : seen(answer)
  }

  async #fetch(key: string, guard: GuardKey | undefined): Promise<Seen> {
    const rest = this.#all(this.#by(guard).fetch, guard ? [key, guard.key] : [key])
    for (const watcher of this.#watchers) watcher(rest)
    return seen((await rest)[0])
  }

  async swap(key: string, version: number | undefined, next: NextRow): Promise<Swapped> {
    const { guard } = next
    const values = [key, next.version, next.body, purgeSeconds(next.purgeAtMs), next.untilMs]
    if (version !== undefined) values.push(version)
    const kind = version === undefined ? 'insert' : 'update'
    const batches = next.body.length <= MAX_BATCHED_BODY ? this.#batches?.[kind] : undefined
    const answer =
      (batches && (await batches.add({ key, values, guard }))) ??
      (await this.#all(this.#by(guard)[kind], [...values, ...valuesOf(guard)], key))[0]
    if (isLarge(answer)) return { ...(await this.#fetch(key, guard)), applied: false }
    const there = seen(answer, next)
    if (there.row === next) {
      const overtaken = this.#hidesTransactions && (await this.#unlessKept(writerOf(answer), key, next))
      return overtaken || { ...there, applied: true }
    }
    // The answer shows the table as it was when the statement began, and a batch's has no large rows. Another look shows the rest.
    const isWhole = there.guardBody !== guard?.body || (there.row && there.row.version !== version)
    return { ...(isWhole ? there : await this.load(key, guard)), applied: false }
  }

  #by(guard: GuardKey | undefined): ByKey {
    return guard ? this.#sql.guarded : this.#sql
  }

  /**
   * Our write may have been the first of an open transaction. By now that may have ended, or another begun: so we ask by its number.
   * A newer row says nothing of ours: it may have been written over it, or after its rollback.
   */
  async #unlessKept(writer: string, key: string, { version, body, guard }: NextRow): Promise<Swapped | undefined> {
    const unknown = (error: unknown): never => {
      throw unanswered(this.name, error, true)
    }
    const [ending] = await this.#all(this.#sql.kept, [writer, key, version, hash('sha256', body)]).catch(unknown)
    if (ending?.['whole'] !== 'committed') throw inTransaction()
    if (ending['there'] === 'true') return undefined
    const there = await this.load(key, guard).catch(unknown)
    if (!there.row || there.row.version <= version) throw inTransaction()
    return { ...there, applied: 'unknown' }
  }

  /** No answers: nothing was written, and each is to be sent alone. */
  async #write(kind: Write, swaps: readonly Swap[]): Promise<readonly (Answer | undefined)[]> {
    const guard = swaps[0]?.guard
    if (swaps.length === 1 || this.#isFailing || swaps.some((swap) => !isSame(swap.guard, guard))) return []
    const values = ([] as Value[]).concat(...swaps.map((swap) => swap.values), valuesOf(guard))
    try {
      return await this.#all(this.#by(guard).batch(kind, swaps.length), values)
    } catch (error) {
      // One row may be the reason, and would spoil each batch that it is tried in.
      if (isAlonceError(error, 'STORE_UNAVAILABLE') && error.maybeApplied === false) return []
      throw error
    }
  }

  async purge(most: number): Promise<number> {
    const [answer] = await this.#all(this.#sql.purge, [most])
    return Number(answer?.['count'])
  }

  async list({ prefix, from = '', most }: ListRows): Promise<ListedRows> {
    const answers = await this.#all(this.#sql.list, [from, `${prefix.replace(/[\\%_]/g, '\\$&')}%`, most])
    const rows = answers.flatMap((answer) => {
      const { row } = seen(answer)
      return row ? [{ ...row, key: String(answer['key']) }] : []
    })
    return { rows, scanned: rows.length, next: rows.length < most ? undefined : rows.at(-1)?.key, now: seen(answers[0]).now }
  }

  within(client: object): RowsWithin {
    return new PostgresTransaction(askWithin(client as PostgresClient), this.#sql, (text, values) => this.#all(text, values))
  }

  async #all(text: string, values: Value[], key?: string): Promise<readonly Answer[]> {
    try {
      const tag = systemRuntime.random.id()
      const answers = await this.#ask(text, [...values, tag])
      // When a pooler loses an answer, a client that pipelines takes the next for it: somebody else's "written" would be our grant.
      if (answers[0]?.['tag'] !== tag)
        throw new Error('This is the answer to another request. Turn off pipelining: max_pipeline: 1')
      this.#isFailing = false
      return answers
    } catch (error) {
      this.#isFailing = true
      throw failure(error, key)
    }
  }
}

/** A transaction that the caller has opened with this client. */
class PostgresTransaction implements RowsWithin {
  readonly #ask: Ask
  readonly #sql: Statements
  readonly #askOutside: Ask
  /** What PostgreSQL calls it. */
  #id = ''
  /** The same, or the savepoint in which the record was written. */
  #writer = ''
  /** Of the row that is locked. */
  #version = 0

  constructor(ask: Ask, sql: Statements, askOutside: Ask) {
    this.#ask = ask
    this.#sql = sql
    this.#askOutside = askOutside
  }

  async pin(): Promise<void> {
    this.#id = String((await this.#ask(this.#sql.pin, []))[0]?.['id'])
  }

  async lock(key: string, mode: 'share' | 'write'): Promise<Seen | undefined> {
    const [found] = await this.#ask(this.#sql[mode === 'share' ? 'share' : 'lock'], [key, this.#id])
    if (!found && this.#id) await this.#assertOpen()
    if (!found) return this.#unseen()
    this.#id = String(found['id'])
    // Without a transaction each statement is one of its own, and has another number. A write finds out by itself.
    if (mode === 'share') await this.#assertOpen()
    const there = seen(found)
    this.#version = there.row?.version ?? 0
    return there
  }

  async #assertOpen(): Promise<void> {
    if (!(await this.#ask(this.#sql.same, [this.#id]))[0]) throw notInTransaction()
  }

  /** Nobody has the row; or this transaction sees the table as it was before the call. */
  async #unseen(): Promise<undefined> {
    const [answer] = await this.#ask(this.#sql.level, [])
    const level = answer?.['level']
    if (level === 'read committed') return
    const error = configInvalid(
      'within',
      `is a transaction of the isolation level ${level} that does not see the record: it began before the call. Begin it in the function.`,
    )
    await this.spoil(`Alonce: ${error.message}`).catch(() => undefined) // it is meant to fail
    throw error
  }

  async write(key: string, { version, body, purgeAtMs }: Row): Promise<void> {
    const [written] = await this.#ask(this.#sql.write, [key, version, body, purgeSeconds(purgeAtMs), this.#id, this.#version])
    if (!written) throw notInTransaction()
    this.#writer = String(written['writer'])
    this.#version = version
  }

  async spoil(reason: string): Promise<void> {
    // An error in a savepoint spoils no more than that. So the whole transaction ends here, and the error is the next one's.
    await this.#ask('ROLLBACK AND CHAIN', []).catch(() => undefined)
    await this.#ask(this.#sql.spoil, [reason])
  }

  async ending(): ReturnType<RowsWithin['ending']> {
    const [ending] = await this.#askOutside(this.#sql.ending, [this.#writer, this.#id])
    const { writer, whole, visible } = ending ?? {}
    const { now } = seen(ending)
    // An error aborts the savepoint at once, and the whole only at its ROLLBACK.
    if (writer === 'aborted' && whole === 'in progress') return { state: 'open', now }
    if (writer === 'aborted') return { state: whole === 'aborted' ? 'aborted' : 'unrecorded', now }
    // PostgreSQL 14.3 calls it committed while it waits for a synchronous replica, and nobody sees its writes.
    const isOpen = writer === 'in progress' || (whole === 'committed' && visible === 'false')
    return { state: isOpen ? 'open' : 'ended', now }
  }
}
