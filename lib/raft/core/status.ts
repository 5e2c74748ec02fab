import { type Configuration, isVoter } from './configuration.ts'
import type { HardState, LogIndex, MemberId } from './entry.ts'
import type { Progress, ProgressState } from './progress.ts'
import type { RaftState } from './raft-state.ts'
import type { SoftState } from './ready.ts'

/** A member's view of itself and its group, for people and for health checks. */
export interface RaftStatus extends HardState, SoftState {
  readonly id: MemberId
  readonly applied: LogIndex
  readonly lastIndex: LogIndex
  readonly configuration: Configuration
  /** A leader accepts no configuration change before it has applied this entry. */
  readonly pendingConfIndex: LogIndex
  /** `NONE` unless this member leads and is transferring its leadership. */
  readonly transferee: MemberId
  /** On a leader: one for each member, itself included. Empty on others. */
  readonly progress: readonly ProgressStatus[]
}

export interface ProgressStatus {
  readonly id: MemberId
  readonly state: ProgressState
  readonly match: LogIndex
  readonly next: LogIndex
  readonly isLearner: boolean
  readonly paused: boolean
  /** 0 if none was sent. */
  readonly pendingSnapshot: LogIndex
  readonly recentActive: boolean
  readonly inflights: number
  readonly inflightsFull: boolean
}

export function statusOf(raft: RaftState): RaftStatus {
  const { id, term, vote, lead, role, log, members, transferee } = raft
  return {
    id,
    term,
    vote,
    commit: log.committed,
    lead,
    role,
    applied: log.applied,
    lastIndex: log.lastIndex,
    configuration: members.configuration,
    pendingConfIndex: raft.pendingConfIndex,
    transferee,
    progress: role === 'leader' ? members.progress.map(progressStatus) : NO_PROGRESS,
  }
}

const NO_PROGRESS: readonly ProgressStatus[] = Object.freeze([])

export const progressStatus = (progress: Progress): ProgressStatus => ({
  id: progress.id,
  state: progress.state,
  match: progress.match,
  next: progress.next,
  isLearner: progress.isLearner,
  paused: progress.isPaused,
  pendingSnapshot: progress.pendingSnapshot,
  recentActive: progress.recentActive,
  inflights: progress.inflights.count,
  inflightsFull: progress.inflights.full,
})

/** The best member to transfer leadership to: the voter that has most of the log, of those that answered recently. */
export function transferTarget({ id, progress, configuration }: RaftStatus): MemberId | undefined {
  const candidates = progress.filter((other) => other.id !== id && other.recentActive && isVoter(configuration, other.id))
  return candidates.toSorted((a, b) => b.match - a.match)[0]?.id
}
