/**
 * - `MEMBER_MISNAMED`: the name that was given is not the folder's.
 * - `IDENTITY_MISSING`: there is a log, and no file that says whose it is.
 * - `RESTORE_UNFINISHED`: the folder holds a part of a backup.
 * - `CLUSTER_EXISTS`: a backup is to be restored into a folder that is in use.
 * - `MEMBER_REMOVED`: the cluster has removed or replaced this member.
 */
export type MemberFailureCode =
  'MEMBER_MISNAMED' | 'IDENTITY_MISSING' | 'RESTORE_UNFINISHED' | 'CLUSTER_EXISTS' | 'MEMBER_REMOVED'

/** Why this process can't be a member. The message says what to do; check `code`. */
export class MemberFailure extends Error {
  override readonly name = 'MemberFailure'
  readonly code: MemberFailureCode

  constructor(code: MemberFailureCode, message: string) {
    super(message)
    this.code = code
  }
}

export const misnamed = (own: string, given: string): MemberFailure =>
  new MemberFailure(
    'MEMBER_MISNAMED',
    `This folder belongs to member ${own}, not to ${given}. Start it as ${own} or without a name. A further member takes an empty folder, which has none of these records.`,
  )

export const identityMissing = (file: string): MemberFailure =>
  new MemberFailure(
    'IDENTITY_MISSING',
    `This folder has a log, but its file "${file}" is gone. Nothing was changed. Put the file back, or replace this member: alonce members replace. Restore a backup only if no other member has the data: all that is newer would run again.`,
  )

export const restoreUnfinished = (): MemberFailure =>
  new MemberFailure(
    'RESTORE_UNFINISHED',
    'A restore or a recovery of this folder did not finish. Run the same command again: alonce restore, or alonce recover. To begin without records, take another folder.',
  )

export const clusterExists = (clusterId: string): MemberFailure =>
  new MemberFailure(
    'CLUSTER_EXISTS',
    `This folder belongs to cluster ${clusterId} already. Nothing was changed. Restore the backup into an empty folder.`,
  )

export const removed = (name: string, clusterId: string): MemberFailure =>
  new MemberFailure(
    'MEMBER_REMOVED',
    `Member ${name} was removed from cluster ${clusterId}, and stops. To join again, start it with an empty folder and with a member’s address to join (--join): by itself, it would found a second cluster.`,
  )
