import { AlonceError, invariant, isAlonceError } from '../../errors.ts'
import type { Command, Reply } from '../../records/command.ts'
import type { AlonceRecord, RecordKey } from '../../records/record.ts'
import type { Interval, Moment } from '../../records/time.ts'
import type { Call } from '../call.ts'
import type { ConditionalWrite } from './expression.ts'
import type { Rules } from './item.ts'
import { isConflict } from './resend.ts'
import type { HeadItem } from './table.ts'
import { Outdated } from './transport.ts'

interface Task {
  readonly command: Command
  readonly rules: Rules
  readonly call: Call
  /** Of the first request. Every later one says the same. */
  readonly moment: Moment
  /** The time, with what the answers since have told. */
  now(): Interval
}

/** The record as a consistent read has shown it; `undefined`: there is none. */
export interface Seen {
  readonly record: AlonceRecord | undefined
}

/** How often others may change the record between our read and our write. */
const MAX_ROUNDS = 10

/** One command on its way to its record. */
export class CommandRun {
  readonly #head: HeadItem
  readonly #task: Task

  constructor(head: HeadItem, task: Task) {
    this.#head = head
    this.#task = task
  }

  /**
   * Most commands are one conditional write. When that is refused, and for every other command, the transition decides.
   *
   * A begin is for a new key, or else the refusal brings the record along. So it only ever writes where there is no record, or over the
   * very version that was read, and a late copy of it begins nothing while there is a record.
   *
   * @returns `undefined` if its moment was wrong or has become too old: it must be sent anew. In the latter case, one that asks for a lease fails.
   */
  async run(seen?: Seen): Promise<Reply | undefined> {
    try {
      return await this.#run(seen)
    } catch (error) {
      const { command, call } = this.#task
      // Others may have done the work meanwhile, and the caller may have given its lease up.
      if (error instanceof Outdated && 'leaseMs' in command) throw stoodStill(command.key, call)
      if (error instanceof Outdated) return undefined
      const isLocked = isAlonceError(error) && isConflict(error.cause)
      throw isLocked ? contended(command.key, call, error.cause) : error
    }
  }

  async #run(seen: Seen | undefined): Promise<Reply | undefined> {
    const { command, rules, moment } = this.#task
    if (seen) return this.#applyByVersion(seen.record)
    if (command.type === 'once.begin') return this.#applyByVersion(undefined)
    const write = rules.firstWrite(command, moment)
    if (!write) return this.#applyByVersion(await this.#head.read())
    const written = await this.#head.update(write)
    if (!written.applied) return this.#applyByVersion(written.record)
    return write.reply ?? this.#replyAfter(written.before)
  }

  /** After a write whose condition held: what the transition says of the record that was there before. */
  #replyAfter(before: AlonceRecord | undefined): Reply {
    const { command, rules, moment } = this.#task
    const { record, reply } = rules.transition(before, command, moment)
    invariant(record !== before, () => `DynamoDB applied ${command.type}, and its transition says ${reply.outcome}`)
    return reply
  }

  /**
   * Applies the transition to the record as it was read, and writes the outcome if the record is still the same. If not, again.
   */
  async #applyByVersion(first: AlonceRecord | undefined): Promise<Reply | undefined> {
    const { command, rules, call, moment, now } = this.#task
    let before = first
    let wasConditional = false
    for (let round = 0; round < MAX_ROUNDS; round++) {
      const { record, reply } = rules.transition(before, command, { ...moment, resent: call.resent })
      if (record === undefined || record === before) return reply
      // The answer with this record shows that both of our clocks had run ahead: a live lease would seem to have ended.
      if (before && now().latest < moment.earliest) return undefined
      // Never twice in a row: if something that the condition does not allow for was in the way, it still is.
      const write: ConditionalWrite | undefined =
        before && !wasConditional ? rules.writeAfterRead?.(before, command, { outcome: reply.outcome, moment }) : undefined
      const written = write ? await this.#head.update(write) : await this.#head.replace(record, before)
      if (written.applied) return write ? (write.reply ?? this.#replyAfter(written.before)) : reply
      before = written.record
      wasConditional = write !== undefined
    }
    throw contended(command.key, call)
  }
}

const stoodStill = (key: RecordKey, call: Call): AlonceError =>
  new AlonceError('STORE_UNAVAILABLE', 'This process has stood still for too long. Try again.', {
    key,
    maybeApplied: call.resent,
  })

/** Each time that we had read the record, others changed it before we could write. */
export const contended = (key: RecordKey, call: Call, cause?: unknown): AlonceError =>
  new AlonceError('STORE_UNAVAILABLE', `The record "${key}" was changed by others too often. Try again later.`, {
    key,
    cause,
    maybeApplied: call.resent,
  })
