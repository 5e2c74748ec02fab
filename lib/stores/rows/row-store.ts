import { refuseUnknown } from '../../check.ts'
import { AlonceError, configInvalid, isAlonceError } from '../../errors.ts'
import type { Command, CommandType, Reply, ReplyTo, SendOptions } from '../../records/command.ts'
import type { AlonceRecord, RecordKey } from '../../records/record.ts'
import { isNote } from '../../records/step-values.ts'
import type { ClockReading, Interval } from '../../records/time.ts'
import { backOffMs, type Runtime, systemDefer } from '../../runtime.ts'
import { type CallOptions, callSettings } from '../call-options.ts'
import { ServerClock } from '../server-clock.ts'
import type { Capabilities, Store } from '../store.ts'
import { Backlog, type Rank } from './backlog.ts'
import { type Connection, RowsCall } from './call.ts'
import { decide } from './decide.ts'
import { type Lanes, lanesOf } from './lanes.ts'
import { type Asker, hasEndedLease, LastSeen } from './last-seen.ts'
import { recordOf, rowOf } from './record-text.ts'
import type { Row, Rows } from './rows.ts'
import { type Joint, Steps } from './steps.ts'
import { Turns } from './turns.ts'
import { extendedForGood, RecordsWithin } from './within.ts'

export type RowStoreOptions = CallOptions

/**
 * A store on any database that has rows: it applies the rules to the row that it knows, and writes if nobody else has meanwhile.
 *
 * @example
 * const store = rowStore(myRows)
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export const rowStore = (rows: Rows, options: RowStoreOptions = {}): Store => new RowStore(rows, options)

/** These usually meet no record, or none that this process knows: they go out without a read before. */
const OPENING: ReadonlySet<CommandType> = /* @__PURE__ */ new Set<CommandType>(['lock.acquire', 'once.begin'])
/** By then our clocks may have drifted by 60 ms, and the next lease would be longer by that. */
const MAX_CLOCK_AGE_MS = 60_000
const MAX_RESULT_BYTES = 6 * 1024 * 1024
/** What a record may have beside its result: checkpoints, a queue. */
const MAX_HEAD_BYTES = 64 * 1024
/** Steps leave so much for what later attempts add to the record, and for the notes of the other steps: 24 KiB with the longest names. */
const RESERVE_BYTES = 32 * 1024
/** One begin or acquire in so many deletes twice as many old rows. Not a later write: after the last, Lambda freezes the process. */
const PURGE_EVERY = 50
const PURGE_REST_MS = 30_000
/** A client may never settle what it has lost. */
const PURGE_LOST_MS = 600_000
const MAX_TRIES = 6
const CROWD_MS = [4, 500] as const
const FAILURE_MS = [50, 500] as const

/** A record as the database has just told it, or as this process remembers it. A memory decides nothing. */
interface Known {
  readonly record: AlonceRecord | undefined
  readonly isFresh: boolean
}

/** If the swap was applied, the next one is refused, and told what is there. A database that takes no writes tells it only to who looks. */
function afterFailure(known: Known | undefined, { type }: Command, error: unknown): Known | undefined {
  const mustLook = OPENING.has(type) && isAlonceError(error) && error.maybeApplied === false
  return known && !mustLook ? { ...known, isFresh: false } : undefined
}

function rankOf(command: Command): Rank {
  if (command.type === 'lock.renew' || command.type === 'once.extend') return 'renewal'
  return OPENING.has(command.type) || (command.type === 'once.abandon' && command.unanswered) ? 'new' : 'begun'
}

/** Taking back what was never granted is no such work: it would keep room from that. Only the record tells, which a rank can't wait for. */
function isBegun(command: Command, record: AlonceRecord | undefined): boolean {
  const isWithdrawal = command.type === 'once.abandon' || (command.type === 'lock.release' && command.pending)
  return isWithdrawal ? record !== undefined && isOwnedBy(record, command.owner) : !OPENING.has(command.type)
}

function isOwnedBy(record: AlonceRecord, owner: string): boolean {
  if (record.kind === 'once') return record.owner === owner
  const { holder, pool, queue = [] } = record
  return [holder, ...queue].some((one) => one?.owner === owner) || owner in (pool?.members ?? {})
}

class RowStore implements Store {
  readonly name: string
  readonly capabilities: Capabilities
  readonly runtime: Runtime
  readonly within: Store['within']
  readonly #connection: Omit<Connection, 'backlog'>
  #purgesFromMs = Number.NEGATIVE_INFINITY
  readonly #turns: Turns
  readonly #lanes: Lanes
  readonly #seen: LastSeen
  readonly #steps = new Steps()

  constructor(rows: Rows, options: RowStoreOptions) {
    refuseUnknown(options, 'rowStore', ['requestTimeoutMs', 'totalTimeoutMs', 'runtime'])
    const settings = callSettings(options)
    const { runtime } = settings
    // Base64 makes four characters of three bytes.
    const maxResultBytes = Math.floor(((rows.maxBodyBytes ?? Number.POSITIVE_INFINITY) - MAX_HEAD_BYTES) * 0.75)
    if (!(maxResultBytes > 0))
      throw configInvalid('maxBodyBytes', `must be well above ${MAX_HEAD_BYTES}, or no result is stored.`)
    const clock = new ServerClock(runtime.clock, 1)
    this.name = rows.name
    this.capabilities = {
      minLeaseMs: 100,
      maxResultBytes: Math.min(MAX_RESULT_BYTES, maxResultBytes, rows.maxResultBytes || maxResultBytes),
      maxRetainMs: rows.maxRetainMs,
    }
    this.runtime = runtime
    this.#lanes = lanesOf(rows, runtime)
    const { activity } = this.#lanes
    rows.watch?.((rest) => activity.note(rest))
    this.#connection = { rows, clock, activity, ...settings }
    this.#seen = new LastSeen(rows.followsCaller ?? true)
    this.#turns = new Turns(runtime.timer)
    if (rows.within) {
      const within = rows.within.bind(rows)
      // Nothing holds these back: only their answer tells a rollback.
      const call = (options: SendOptions): RowsCall => new RowsCall({ ...this.#connection, backlog: new Backlog() }, options)
      this.within = (client) => new RecordsWithin(within(client), call)
    }
  }

  now(at?: ClockReading): Interval {
    return this.#connection.clock.read(at)
  }

  async read(key: RecordKey, options: SendOptions = {}): Promise<AlonceRecord | undefined> {
    const { call, line } = this.#begin(key, options)
    return line.take(call, () => this.#yielding(call, this.#read(key, call)))
  }

  async #read(key: RecordKey, call: RowsCall): Promise<AlonceRecord | undefined> {
    for (let failures = 1; ; failures++) {
      try {
        return await this.#look({ key }, call)
      } catch (error) {
        await this.#pause(call, error, failures)
      }
    }
  }

  execute<C extends Command>(command: C, options: SendOptions = {}): Promise<ReplyTo<C>> {
    const { call, line } = this.#begin(command.key, options)
    call.rank = rankOf(command)
    const run = (): Promise<Reply> =>
      this.#yielding(
        call,
        this.#turns.take(command.key, (hasWaited) => this.#run(command, hasWaited ? call.goOn() : call)),
      )
    if (command.type === 'once.checkpoint') return this.#steps.take(call, command, run) as Promise<ReplyTo<C>>
    // What has begun goes first: its lease is running.
    return (OPENING.has(command.type) ? line.take(call, run) : run()) as Promise<ReplyTo<C>>
  }

  #begin(key: RecordKey, options: SendOptions) {
    const { line, backlog } = this.#lanes.to(this.#connection.rows.shardOf?.(key))
    return { line, call: new RowsCall({ ...this.#connection, backlog }, options, key) }
  }

  /** After the call, where no time-out of its requests runs any more; and before it gives up its place in the line. */
  #yielding<A>(call: RowsCall, answer: Promise<A>): Promise<A> {
    if (!this.#connection.rows.isSynchronous) return answer
    const turn = (): Promise<void> => new Promise<void>((resolve) => void systemDefer(resolve)).then(() => call.arrive())
    return answer.then(turn, turn).then(() => answer)
  }

  async #run(command: Command, call: RowsCall): Promise<Reply> {
    const { key } = command
    let known = this.#recall(command, call)
    for (let failures = 0, refusals = 0; ;) {
      let joint: Joint | undefined
      try {
        known ??= { record: await this.#look(command, call), isFresh: true }
        const moment = call.moment()
        const { record, reply } = decide(known.record, command, moment)
        if (record && record !== known.record) {
          // Every other try goes alone: the database may refuse one of the steps.
          joint = failures % 2 === 0 ? this.#steps.join(call, record, moment) : { record, replies: [] }
          const next = { ...this.#rowOf(joint, command), isBegun: isBegun(command, known.record) }
          const answer = await call.swap(key, known.record?.version, next)
          if (answer.applied === true) {
            this.#seen.remember(command, joint.record)
            this.#steps.written(joint)
            if (OPENING.has(command.type)) this.#purgeSeldom()
            return reply
          }
          known = { record: this.#seen.remember(command, recordOf(answer.row, key)), isFresh: true }
          // In a crowd one wins each round. Who pauses lets the others finish, and must look again: what it knows is old by then.
          if (++refusals <= 2) continue
          call.stepAside?.()
          await call.giveWay(key, backOffMs(this.runtime.random, refusals - 2, CROWD_MS))
        } else if (known.isFresh) {
          this.#steps.found(call, record, moment)
          return extendedForGood(record, command) ?? reply
        }
        known = undefined
      } catch (error) {
        known = afterFailure(known, command, call.isHeldBack ? undefined : error)
        failures++
        if (joint?.replies.length === 0 && !call.isHeldBack) this.#steps.failed(call)
        // An error that would be final may be about another step.
        if (joint?.replies.length && !isAlonceError(error, 'STORE_UNAVAILABLE')) await call.retryAfter(0, error)
        else await this.#pause(call, error, failures)
      }
    }
  }

  /** @throws AlonceError `RESULT_TOO_LARGE` for a step that does not fit: a note is then stored in its place */
  #rowOf({ record, replies }: Joint, command: Command): Row {
    const row = rowOf(record)
    const { maxBodyBytes = Number.POSITIVE_INFINITY } = this.#connection.rows
    if (command.type !== 'once.checkpoint') return row
    const most = isNote(command.value) && replies.length === 0 ? maxBodyBytes : maxBodyBytes - RESERVE_BYTES
    if (row.body.length <= most) return row
    throw new AlonceError('RESULT_TOO_LARGE', `The checkpoints must fit into ${most} bytes together. Return references.`)
  }

  /** What to begin with: `undefined`: nothing, look first. */
  #recall(command: Command, call: RowsCall): Known | undefined {
    if (OPENING.has(command.type) && this.#connection.clock.isSlow()) return undefined
    const record = this.#seen.recall(command)
    // That a lease has ended, only the database says: its clock may have been set back since it told the time.
    const isKnown = record ? !hasEndedLease(record, call.moment().earliest) : OPENING.has(command.type)
    return isKnown && call.clockAgeMs <= MAX_CLOCK_AGE_MS ? { record, isFresh: false } : undefined
  }

  async #look(asker: Asker, call: RowsCall): Promise<AlonceRecord | undefined> {
    const { row } = await call.load(asker.key)
    return this.#seen.remember(asker, recordOf(row, asker.key))
  }

  /** @throws the error, if another try can't help or there is no time for one */
  async #pause(call: RowsCall, error: unknown, failures: number): Promise<void> {
    const [ms, isLast] = [backOffMs(this.runtime.random, failures - 1, FAILURE_MS), failures >= MAX_TRIES]
    await (isAlonceError(error, 'STORE_UNAVAILABLE') ? call.retryAfter(ms, error, isLast) : call.retryDenied(ms, error, isLast))
  }

  /** One at a time, and with a rest after a failure: the server goes on with one that its client has given up. */
  #purgeSeldom(): void {
    const { rows } = this.#connection
    const { clock, random } = this.runtime
    if (random.fraction() * PURGE_EVERY >= 1 || clock.monotonic() < this.#purgesFromMs) return
    const rest = (ms: number): void => {
      this.#purgesFromMs = clock.monotonic() + ms
    }
    rest(PURGE_LOST_MS)
    const purge = async () => rows.purge?.(2 * PURGE_EVERY)
    // Whatever is wrong, the next command will hear it too.
    purge().then(
      () => rest(0),
      () => rest(PURGE_REST_MS),
    )
  }
}
