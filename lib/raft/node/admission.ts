import type { Entry, LogIndex, MemberId } from '../core/entry.ts'
import type { ConfChange } from '../core/membership-change.ts'
import type { Proposed } from '../core/proposal.ts'
import type { RaftCore } from '../core/raft-core.ts'
import type { GroupRecord } from '../group/record.ts'
import { commandBytes, encodeBatch, type Stamp } from './batch.ts'
import type { NodeSettings } from './options.ts'
import { type Answer, type ChangeDone, type CommandDone, notExecuted, type Refusal, UNKNOWN } from './outcomes.ts'
import { PendingEntries, type Waiter } from './pending-entries.ts'
import type { MonotonicClock } from './ports.ts'

export interface AdmissionPorts {
  readonly core: Pick<RaftCore, 'propose' | 'proposeConfChange'>
  readonly clock: MonotonicClock
  readonly settings: NodeSettings
  readonly limits: GroupRecord['limits']
  /** Whom a refused client should ask. */
  readonly lead: () => MemberId
}

interface Admitted extends Waiter {
  readonly command: Uint8Array
}

/** Owns a command from its arrival to its answer: whether there is room for it, when it is proposed, and how long it may wait. */
export class Admission {
  readonly #ports: AdmissionPorts
  readonly #timeoutMs: number
  readonly #pending = new PendingEntries()
  #queue: Admitted[] = []
  #queuedBytes = 0
  /** Queued or pending. */
  readonly #unanswered = { commands: 0, bytes: 0 }

  constructor(ports: AdmissionPorts) {
    this.#ports = ports
    this.#timeoutMs = ports.settings.requestTimeoutTicks * ports.settings.tickMs
  }

  get hasQueued(): boolean {
    return this.#queue.length > 0
  }

  get hasFullBatch(): boolean {
    const { maxBatchCommands, maxBatchBytes } = this.#ports.settings
    return this.#queue.length >= maxBatchCommands || this.#queuedBytes >= maxBatchBytes
  }

  add(command: Uint8Array, done: CommandDone, timeoutMs: number = this.#timeoutMs): void {
    const { settings, limits, clock, lead } = this.#ports
    const { commands, bytes } = this.#unanswered
    const hasRoom = commands < settings.maxPendingCommands && bytes + command.length <= settings.maxPendingBytes
    if (command.length > limits.maxCommandBytes) done(notExecuted('too-large', lead()))
    else if (hasRoom) this.#enqueue(command, done, clock.monotonic() + timeoutMs)
    else done(notExecuted('overloaded', lead()))
  }

  #enqueue(command: Uint8Array, done: CommandDone, deadline: number): void {
    const { length } = command
    const end = (outcome: Parameters<CommandDone>[0] = UNKNOWN): void => {
      this.#unanswered.commands--
      this.#unanswered.bytes -= length
      done(outcome)
    }
    this.#unanswered.commands++
    this.#unanswered.bytes += length
    this.#queuedBytes += commandBytes(command)
    const deposedDeadline = Math.min(deadline, this.#ports.clock.monotonic() + this.#timeoutMs)
    this.#queue.push({ command, deadline, deposedDeadline, applied: end, end })
  }

  /** Proposes one entry with the oldest commands; without any it only tells the stamp. Returns its index, if it was appended. */
  propose(stamp: Stamp): LogIndex | undefined {
    const now = this.#ports.clock.monotonic()
    const portion = this.#takePortion()
    const batch = portion.filter(({ deadline }) => deadline > now)
    const late = portion.filter(({ deadline }) => deadline <= now)
    const proposed = this.#ports.core.propose(encodeBatch({ ...stamp, commands: batch.map(({ command }) => command) }))
    this.#await(proposed, batch)
    this.#refuse(late, 'timed-out')
    return proposed.outcome === 'appended' ? proposed.index : undefined
  }

  /** A command that is larger than a batch is a portion of its own. */
  #takePortion(): readonly Admitted[] {
    const { maxBatchCommands, maxBatchBytes } = this.#ports.settings
    let [count, bytes] = [0, 0]
    for (const { command } of this.#queue) {
      if (count === maxBatchCommands || (count > 0 && bytes + commandBytes(command) > maxBatchBytes)) break
      bytes += commandBytes(command)
      count++
    }
    this.#queuedBytes -= bytes
    return this.#queue.splice(0, count)
  }

  proposeChange(change: ConfChange, done: ChangeDone): void {
    const deadline = this.#ports.clock.monotonic() + this.#timeoutMs
    const proposed = this.#ports.core.proposeConfChange(change)
    if (proposed.outcome === 'refused') done(proposed)
    else this.#await(proposed, [{ deadline, applied: () => done({ outcome: 'changed' }), end: done }])
  }

  #await(proposed: Proposed, waiters: Waiter[]): void {
    const isOverloaded = proposed.outcome === 'dropped' && proposed.reason === 'too-much-uncommitted'
    if (proposed.outcome === 'appended') this.#pending.add(proposed, waiters)
    else this.#refuse(waiters, isOverloaded ? 'overloaded' : 'not-leader')
  }

  applied(entry: Entry, answers: readonly Answer[]): void {
    this.#pending.applied(entry, answers, this.#ports.lead())
  }

  /** A snapshot does not tell what came of the entries that it replaces. */
  snapshotInstalled(index: LogIndex): void {
    this.#pending.giveUp(index)
  }

  /** Answers everybody whose deadline has passed. */
  expire(isDeposed = false): void {
    const now = this.#ports.clock.monotonic()
    this.refuseQueued('timed-out', ({ deadline }) => deadline <= now)
    this.#pending.expire(now, isDeposed)
  }

  refuseQueued(reason: Refusal, which: (waiter: Waiter) => boolean = () => true): void {
    if (!this.#queue.some(which)) return
    const refused = this.#queue.filter(which)
    this.#queue = this.#queue.filter((admitted) => !which(admitted))
    for (const { command } of refused) this.#queuedBytes -= commandBytes(command)
    this.#refuse(refused, reason)
  }

  stop(): void {
    this.refuseQueued('not-leader')
    this.#pending.giveUp(Number.POSITIVE_INFINITY)
  }

  #refuse(waiters: readonly Waiter[], reason: Refusal): void {
    for (const waiter of waiters) waiter.end(notExecuted(reason, this.#ports.lead()))
  }
}
