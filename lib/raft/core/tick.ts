import { leaveJointIfDue } from './apply-conf-change.ts'
import { becomeFollower, campaign, isPromotable } from './election.ts'
import { type MemberId, NONE } from './entry.ts'
import type { MsgHeartbeat, MsgHeartbeatResp } from './messages.ts'
import type { Progress } from './progress.ts'
import { jointVoteResult } from './quorum.ts'
import type { RaftState } from './raft-state.ts'
import { confirmReads } from './reads.ts'
import { sendAppend } from './replication.ts'

/** A tick is the core's only clock. The node decides how long one lasts. */
export function tick(raft: RaftState): void {
  if (raft.role === 'leader') tickLeader(raft)
  else tickElection(raft)
}

function tickElection(raft: RaftState): void {
  raft.electionElapsed++
  if (raft.electionElapsed < raft.randomizedElectionTicks || !isPromotable(raft)) return
  raft.electionElapsed = 0
  campaign(raft, raft.settings.preVote ? 'pre-vote' : 'vote')
}

function tickLeader(raft: RaftState): void {
  raft.electionElapsed++
  if (raft.electionElapsed >= raft.settings.electionTicks) {
    raft.electionElapsed = 0
    if (raft.settings.checkQuorum && !hearsFromMajority(raft)) {
      becomeFollower(raft, raft.term, NONE)
      return
    }
    // A leadership transfer has not succeeded in time: accept proposals again (thesis §3.10).
    raft.transferee = NONE
    leaveJointIfDue(raft)
  }
  raft.heartbeatElapsed++
  if (raft.heartbeatElapsed < raft.settings.heartbeatTicks) return
  raft.heartbeatElapsed = 0
  broadcastHeartbeat(raft)
}

/** Whether a majority has answered since the last call. */
function hearsFromMajority(raft: RaftState): boolean {
  const active = new Map<MemberId, boolean>()
  for (const progress of raft.members.progress) {
    active.set(progress.id, progress.recentActive)
    progress.recentActive = progress.id === raft.id
  }
  return jointVoteResult(raft.members.configuration, active) === 'won'
}

/**
 * Heartbeats keep followers from starting an election (thesis §3.4). Each also carries the commit index and the latest round of
 * read confirmation.
 */
export function broadcastHeartbeat(raft: RaftState): void {
  const { id: from, term } = raft
  const round = raft.reads.latest
  for (const progress of raft.members.progress) {
    if (progress.id === from) continue
    // Never beyond the known match: the entries that the follower has after it may differ from the leader's.
    // biome-ignore lint/complexity/useMathMinMax: Math.min gives a number, not a LogIndex
    const commit = progress.match < raft.log.committed ? progress.match : raft.log.committed
    raft.send({ type: 'MsgHeartbeat', from, to: progress.id, term, commit, round })
    progress.sentCommitIndex(commit)
  }
}

/** On a follower. */
export function handleHeartbeat(raft: RaftState, { from, commit, round }: MsgHeartbeat): void {
  raft.log.commitTo(commit)
  raft.send({ type: 'MsgHeartbeatResp', from: raft.id, to: from, term: raft.term, round })
}

/** On the leader: the follower is alive, so a paused one gets messages again. */
export function handleHeartbeatResponse(raft: RaftState, progress: Progress, message: MsgHeartbeatResp): void {
  progress.recentActive = true
  progress.paused = false
  if (progress.match < raft.log.lastIndex || progress.state === 'probe') sendAppend(raft, progress, 'always')
  if (message.round > progress.ackedRound) {
    progress.ackedRound = message.round
    confirmReads(raft)
  }
}
