import { type LogIndex, type MemberId, NO_INDEX } from './entry.ts'

/** Joint consensus (thesis §4.3): agreement needs a majority of the old and a majority of the new configuration. */
export interface JointQuorum {
  /** The voters of the new configuration; the only ones except in a joint configuration. */
  readonly voters: readonly MemberId[]
  /** The voters of the configuration that is being left; empty except in a joint configuration. */
  readonly votersOutgoing: readonly MemberId[]
}

/** `pending`: neither side has a majority yet, and either can still get one. */
type VoteResult = 'won' | 'pending' | 'lost'

/** The highest index that a member is known to have; undefined before its first answer. */
export type AckedIndex = (voter: MemberId) => LogIndex | undefined

export function jointCommittedIndex(quorum: JointQuorum, acked: AckedIndex): LogIndex {
  const incoming = committedIndex(quorum.voters, acked)
  const outgoing = committedIndex(quorum.votersOutgoing, acked)
  // biome-ignore lint/complexity/useMathMinMax: Math.min gives a number, not a LogIndex
  return incoming < outgoing ? incoming : outgoing
}

/** Won when both halves are won, lost as soon as one of them is. */
export function jointVoteResult(quorum: JointQuorum, votes: ReadonlyMap<MemberId, boolean>): VoteResult {
  const incoming = voteResult(quorum.voters, votes)
  const outgoing = voteResult(quorum.votersOutgoing, votes)
  if (incoming === outgoing) return incoming
  return incoming === 'lost' || outgoing === 'lost' ? 'lost' : 'pending'
}

/** More than any index, so that an empty half of a joint quorum never limits the other. */
export const UNBOUNDED: LogIndex = Number.POSITIVE_INFINITY as LogIndex

/**
 * The largest N that a majority of the voters has (the paper's figure 2: "a majority of matchIndex[i] >= N").
 *
 * Quadratic on purpose: groups have three to seven voters, and comparing them allocates nothing.
 */
export function committedIndex(voters: readonly MemberId[], acked: AckedIndex): LogIndex {
  if (voters.length === 0) return UNBOUNDED
  const majority = majorityOf(voters)
  let committed = NO_INDEX
  for (const voter of voters) {
    const candidate = acked(voter) ?? NO_INDEX
    if (candidate > committed && countWith(candidate, voters, acked) >= majority) committed = candidate
  }
  return committed
}

/** Without voters every vote is won, so that the empty half of a joint quorum leaves the decision to the other. */
export function voteResult(voters: readonly MemberId[], votes: ReadonlyMap<MemberId, boolean>): VoteResult {
  if (voters.length === 0) return 'won'
  let granted = 0
  let missing = 0
  for (const voter of voters) {
    const vote = votes.get(voter)
    if (vote === undefined) missing++
    else if (vote) granted++
  }
  const majority = majorityOf(voters)
  if (granted >= majority) return 'won'
  return granted + missing >= majority ? 'pending' : 'lost'
}

/** Any two majorities have a member in common (thesis §3.4). */
export const majorityOf = (voters: readonly MemberId[]): number => Math.floor(voters.length / 2) + 1

function countWith(index: LogIndex, voters: readonly MemberId[], acked: AckedIndex): number {
  let count = 0
  for (const voter of voters) if ((acked(voter) ?? NO_INDEX) >= index) count++
  return count
}
