import type { Configuration } from './configuration.ts'
import { becomeFollower } from './election.ts'
import { type Entry, isConfChange, NONE } from './entry.ts'
import { invariant } from './invariant.ts'
import { decodeConfChange, encodeConfChange, LEAVE_JOINT, reconfigure } from './membership-change.ts'
import { propose } from './proposal.ts'
import type { RaftState } from './raft-state.ts'
import { confirmReads } from './reads.ts'
import { advanceCommit, broadcastAppend, sendAppend } from './replication.ts'

/**
 * Puts a committed configuration change in force. Returns the new configuration.
 *
 * In the thesis a change is in force as soon as it is in the log, and is undone if the entry is removed. Here, as in etcd, it is in
 * force when it is applied. That is as safe: a leader appends the next change only after it has applied the last one, and a
 * member that knows of a committed change starts an election only after it has applied it. So the majorities of any two members
 * that can be elected overlap.
 */
export function applyConfChange(raft: RaftState, entry: Entry): Configuration {
  invariant(isConfChange(entry), () => `entry ${entry.index} is no configuration change`)
  // A snapshot that includes this entry was installed while the entry waited to be applied.
  if (entry.index <= raft.configurationIndex) return raft.members.configuration
  raft.configurationIndex = entry.index
  const next = reconfigure(raft.members.configuration, decodeConfChange(entry.data))
  invariant(
    next.outcome === 'changed',
    () => `entry ${entry.index} cannot be applied: ${next.outcome === 'refused' ? next.reason : ''}`,
  )
  raft.members.reconfigure(next.configuration, raft.log.lastIndex)
  if (raft.role === 'leader') leadNewConfiguration(raft)
  // A candidate that was removed; it learned from a vote that the change is committed.
  else if (raft.role !== 'follower' && !raft.members.isVoter(raft.id)) becomeFollower(raft, raft.term, NONE)
  return next.configuration
}

function leadNewConfiguration(raft: RaftState): void {
  const { progress } = raft
  if (progress === undefined || progress.isLearner) {
    // Otherwise it leads on without counting itself, until all members know of the change that removed it (thesis §4.2.2).
    if (raft.settings.stepDownOnRemoval) becomeFollower(raft, raft.term, NONE)
    return
  }
  // A smaller group may have a majority already.
  if (advanceCommit(raft)) broadcastAppend(raft)
  else probeNewMembers(raft)
  confirmReads(raft)
  if (raft.transferee !== NONE && !raft.members.isVoter(raft.transferee)) raft.transferee = NONE
}

function probeNewMembers(raft: RaftState): void {
  for (const progress of raft.members.progress) if (progress.id !== raft.id) sendAppend(raft, progress, 'if-entries')
}

/**
 * Leaves a joint configuration with `autoLeave` as soon as it is in force. The proposal is dropped during a leadership
 * transfer. Then the next leader makes it, or this one when it gives the transfer up: an idle group applies nothing more.
 */
export function leaveJointIfDue(raft: RaftState): void {
  const { configuration } = raft.members
  if (raft.role !== 'leader' || !configuration.autoLeave || raft.log.applied < raft.pendingConfIndex) return
  propose(raft, [{ kind: 'conf-change', data: encodeConfChange(LEAVE_JOINT) }])
}
