import { applyConfChange } from './apply-conf-change.ts'
import type { Configuration } from './configuration.ts'
import { campaign } from './election.ts'
import type { Entry, MemberId } from './entry.ts'
import { forgetLeader } from './follower.ts'
import { type ConfChange, encodeConfChange } from './membership-change.ts'
import type { Message, StorageResponse } from './messages.ts'
import type { RaftOptions } from './options.ts'
import { type Proposed, propose } from './proposal.ts'
import { RaftState } from './raft-state.ts'
import { type ReadOutcome, readIndex } from './reads.ts'
import type { Ready } from './ready.ts'
import { handleStorageAppended, handleStorageApplied, ReadyBuilder } from './ready-builder.ts'
import { reportSnapshot, reportUnreachable, transferLeader } from './replication.ts'
import { type RaftStatus, statusOf } from './status.ts'
import { type StepOutcome, step } from './step.ts'
import { tick } from './tick.ts'

/**
 * One member of a Raft group, as a pure state machine. It takes messages, ticks and requests, and returns in `ready()` what to
 * write, send and apply, and in which order. It does no I/O and knows no clock and no promise: the same calls in the same order
 * give the same results.
 *
 * The protocol is that of Ongaro's thesis, "Consensus: Bridging Theory and Practice" (2014). "The paper" is Ongaro and
 * Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014).
 *
 * | file | what |
 * |---|---|
 * | `step.ts`, `tick.ts` | where messages and time come in; the rule for terms |
 * | `election.ts` | votes, and the changes between follower, candidate and leader |
 * | `follower.ts` | what a follower does with its leader's messages |
 * | `replication.ts`, `progress.ts` | how a leader brings the followers' logs up to date; leadership transfer |
 * | `proposal.ts`, `replication.ts` | how entries get into the log, and when they are committed |
 * | `reads.ts`, `tick.ts` | linearizable reads without a write |
 * | `membership-change.ts`, `apply-conf-change.ts` | what a configuration change says, and how it comes into force |
 * | `ready.ts`, `ready-builder.ts` | the output |
 *
 * @example
 * for (;;) {
 *   // … step(message), tick(), propose(data)
 *   if (!core.hasReady()) continue
 *   const ready = core.ready()
 *   disk.write(ready.hardState, ready.snapshot, ready.entries)
 *   network.send(ready.messages)
 *   for (const entry of ready.committedEntries) apply(entry)
 *   core.advance()
 * }
 */
export class RaftCore {
  readonly #raft: RaftState
  readonly #builder: ReadyBuilder

  /** Starts as a follower that knows no leader. */
  constructor(options: RaftOptions) {
    this.#raft = new RaftState(options)
    this.#builder = new ReadyBuilder(this.#raft)
  }

  /** Handles a message of another member or, with asynchronous storage, a response that a storage message contained. */
  step(message: Message | StorageResponse): StepOutcome {
    switch (message.type) {
      case 'MsgStorageAppendResp':
        handleStorageAppended(this.#raft, message)
        return 'done'
      case 'MsgStorageApplyResp':
        handleStorageApplied(this.#raft, message)
        return 'done'
      default:
        return step(this.#raft, message)
    }
  }

  tick(): void {
    tick(this.#raft)
  }

  /** Starts an election now, as if the election timeout had passed. */
  campaign(): void {
    campaign(this.#raft, this.#raft.settings.preVote ? 'pre-vote' : 'vote')
  }

  /** Appends one entry for each of `data`, all or none. They are sent together. */
  propose(...data: readonly Uint8Array[]): Proposed {
    return propose(
      this.#raft,
      data.map((each) => ({ kind: 'normal', data: each })),
    )
  }

  proposeConfChange(change: ConfChange): Proposed {
    return propose(this.#raft, [{ kind: 'conf-change', data: encodeConfChange(change) }])
  }

  /** To be called when a committed configuration change is applied. Returns the new configuration, for the next snapshot. */
  applyConfChange(entry: Entry): Configuration {
    return applyConfChange(this.#raft, entry)
  }

  /**
   * Asks for an index at which a read is linearizable. The answer is a `ReadState` with the same `context` in a later Ready.
   * There is none if the leader changes first: then ask again.
   */
  readIndex(context: number): ReadOutcome {
    return readIndex(this.#raft, context)
  }

  transferLeader(transferee: MemberId): void {
    transferLeader(this.#raft, transferee)
  }

  /** `NONE` unless this member leads and is transferring its leadership. */
  get transferee(): MemberId {
    return this.#raft.transferee
  }

  get electionTicks(): number {
    return this.#raft.settings.electionTicks
  }

  /** Whether the longest election timeout has passed without a leader. Only a member that may not campaign waits that long. */
  get isOutOfTouch(): boolean {
    return this.#raft.electionElapsed >= 2 * this.electionTicks
  }

  /** For a caller that knows that the leader is gone: this member then votes for another without waiting for a timeout. */
  forgetLeader(): void {
    forgetLeader(this.#raft)
  }

  reportUnreachable(id: MemberId): void {
    reportUnreachable(this.#raft, id)
  }

  /** Must be called after each `MsgSnap`, when its transfer has ended; until then the follower gets nothing more. */
  reportSnapshot(id: MemberId, status: 'delivered' | 'failed'): void {
    reportSnapshot(this.#raft, id, status)
  }

  hasReady(): boolean {
    return this.#builder.hasReady()
  }

  /** The caller must carry it out, in the order that `Ready` states. */
  ready(): Ready {
    return this.#builder.take()
  }

  /** With synchronous storage: the last Ready is written, sent and applied. */
  advance(): void {
    for (const message of this.#builder.advance()) this.step(message)
  }

  status(): RaftStatus {
    return statusOf(this.#raft)
  }

  /** For tests and simulations. It holds until this member's next change of role or term. */
  overrideElectionTimeout(ticks: number): void {
    this.#raft.randomizedElectionTicks = ticks
  }
}
