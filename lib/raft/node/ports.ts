import type { Configuration } from '../core/configuration.ts'
import type { Entry, LogIndex, MemberId, Term } from '../core/entry.ts'
import type { Message } from '../core/messages.ts'
import type { Shortage } from '../log/failure.ts'

/** Everything that a node needs from outside, besides the `Disk` of its log. Each port has a simulated counterpart. */

/** The messages between members: the protocol's, with snapshots split into parts, and the questions for a member's version. */
export type PeerMessage = Message | SnapshotPart | SnapshotPartResp | VersionQuestion | VersionAnswer

/** A part of a snapshot. Several are in flight at once. The last one has no data. */
export interface SnapshotPart {
  readonly type: 'SnapshotPart'
  readonly from: MemberId
  readonly to: MemberId
  /** The leader's. */
  readonly term: Term
  /** The number of this transfer. A leader counts upwards. */
  readonly transfer: number
  /** 0 for the first part. */
  readonly position: number
  readonly isLast: boolean
  readonly index: LogIndex
  readonly snapshotTerm: Term
  readonly configuration: Configuration
  readonly data: Uint8Array
}

export interface SnapshotPartResp {
  readonly type: 'SnapshotPartResp'
  readonly from: MemberId
  readonly to: MemberId
  readonly transfer: number
  /** How many parts the receiver's log has taken, which is also the position of the next one. */
  readonly received: number
  readonly refused: SnapshotRefusal | undefined
}

/** `busy`: it is installing another one. `abandoned`: it has waited too long for the next part. */
export type SnapshotRefusal = 'disk-full' | 'busy' | 'abandoned'

/** A leader asks which version of the transitions a member knows, and tells it the one in force. */
export interface VersionQuestion {
  readonly type: 'VersionQuestion'
  readonly from: MemberId
  readonly to: MemberId
  readonly term: Term
  readonly inForce: number
}

export interface VersionAnswer {
  readonly type: 'VersionAnswer'
  readonly from: MemberId
  readonly to: MemberId
  /** As in the question. Answers to questions of an earlier term are ignored. */
  readonly term: Term
  readonly newest: number
}

/** It may lose, repeat and reorder messages. It must not throw, block, or deliver to this node before `send` returns. */
export interface Network {
  send(message: PeerMessage): void
}

export interface Loop {
  /** Runs `work` once, soon, but after everything that has arrived by then, so that it can be handled in one batch. */
  soon(work: () => void): void
  /** Returns a function that stops the repetition. */
  every(ms: number, work: () => void): () => void
}

export interface MonotonicClock {
  /** Milliseconds since an arbitrary moment; never decreasing. */
  monotonic(): number
}

export interface Clocks extends MonotonicClock {
  /** Only to notice that the machine was suspended, which the other does not count. */
  wall(): number
}

export interface RandomSource {
  /** Uniform in [0, 1). It spreads elections, and keeps numbers that one process uses different from the next one's. */
  fraction(): number
}

/**
 * The replicated state machine. It must be deterministic: its state depends only on the commands, their order and their time, so that
 * it is the same on every member and after every replay. Only `apply` may throw: that command has then failed, and must have
 * changed nothing. `CommandUnknown` and a lack of memory stop the member.
 */
export interface StateMachine {
  /** The cluster time advances, never backwards. Called before the commands of each batch. Everything that is due expires now. */
  advanceTo(timeMs: number): void
  /** When `advanceTo` has something to do even if no command arrives; undefined for never. */
  dueAtMs(): number | undefined
  apply(command: Uint8Array, moment: ApplyMoment): Uint8Array
  /** The state as of this call, in pieces of bounded size. The pieces are requested one at a time while `apply` goes on. */
  snapshot(): Iterable<Uint8Array>
  /** Replaces the state by the pieces of a `snapshot`. Without pieces: by the initial state. */
  restore(pieces: AsyncIterable<Uint8Array>): Promise<void>
}

export interface ApplyMoment {
  /** Cluster time in whole milliseconds: the only time by which anything may expire. */
  readonly timeMs: number
  /** The version of the transitions in force at this entry. It may be older than the newest one of this release. */
  readonly version: number
  /** Of the entry, which several commands may share. */
  readonly index: LogIndex
}

/** Called for events inside the node, in their order. For health checks and tests. */
export interface NodeObserver {
  applied?(entry: Entry): void
  /** This process did not run for `ms`, longer than `maxTimeStepMs`. */
  paused?(ms: number): void
  /** A client's callback or a method of this observer threw. The member goes on. */
  callbackFailed?(error: unknown): void
  restored?(index: LogIndex): void
  snapshotTaken?(index: LogIndex): void
  /** Found while it was sent. A new one is taken as soon as a later entry is applied. */
  snapshotDamaged?(index: LogIndex): void
  /** A follower does not take this leader's snapshot. It is offered again later. */
  snapshotRefused?(by: MemberId, reason: SnapshotRefusal): void
  /** Nothing can be written because of `shortage`, or that is over. With `neededBytes` free it goes on (0 for `open-files`). */
  full?(isFull: boolean, neededBytes: number, shortage: Shortage | undefined): void
}
