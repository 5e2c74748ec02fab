import { type Configuration, decodeConfiguration, encodeConfiguration, NO_MEMBERS } from '../core/configuration.ts'
import { type HardState, type LogIndex, NO_INDEX, type SnapshotMeta, type Term } from '../core/entry.ts'
import type { RaftLog } from '../log/log.ts'
import { openLog } from '../log/open.ts'
import type { Restore } from '../log/recovery.ts'
import type { AppliedTo } from './applier.ts'
import { type NodeParts, RaftNode } from './node.ts'
import { type NodeOptions, nodeSettings } from './options.ts'
import { ReplicatedState } from './state.ts'

/**
 * A new group starts with a snapshot at this index, without an entry. So the log of a member that joins later lacks the beginning, and
 * the leader sends it the snapshot.
 */
const FOUNDED_AT = 1 as LogIndex
const FOUNDED_IN = 1 as Term

/**
 * Starts a member that is told who it is. `openMember` finds that out by itself.
 *
 * @throws LogFailure if the files on the disk can't be used. The message says what to do.
 */
export async function openNode(options: NodeOptions): Promise<RaftNode> {
  return new RaftNode(options, await readParts(options))
}

/** Reads the log, and restores the state from the last snapshot. */
export async function readParts(options: NodeOptions): Promise<NodeParts> {
  const { group, id, disk, start } = options
  const emptyDisk = start === 'resume' ? 'refuse' : 'create'
  const state = new ReplicatedState(options.machine, nodeSettings(options), group)
  const restore: Restore = (chunks) => state.restore(chunks)
  const log = await openLog(disk, { clusterId: group.clusterId, memberId: id }, { ...options.log, emptyDisk, restore })
  try {
    const isRestored = log.snapshot !== undefined
    if (start === 'found' && isNew(log)) await found(log, state, options)
    const chunks = log.readSnapshot()
    if (!isRestored) await restore(chunks).finally(() => chunks.return())
    return { log, state, at: appliedTo(log.snapshot), hardState: log.hardState }
  } catch (error) {
    await log.close()
    throw error
  }
}

const isNew = (log: RaftLog): boolean => log.snapshot === undefined && log.hardState.term === 0

async function found(log: RaftLog, state: ReplicatedState, { group, founding }: NodeOptions): Promise<void> {
  const index = (founding?.index ?? FOUNDED_AT) as LogIndex
  const configuration: Configuration = { ...NO_MEMBERS, voters: group.members.map(({ id }) => id) }
  const meta: SnapshotMeta = { index, term: FOUNDED_IN, configuration: encodeConfiguration(configuration) }
  const hardState: HardState = { term: FOUNDED_IN, vote: 0, commit: index }
  await log.installSnapshot(meta, state.founding(founding?.pieces ?? []), { hardState })
}

function appliedTo(meta: SnapshotMeta | undefined): AppliedTo {
  if (!meta) return { index: NO_INDEX, configuration: NO_MEMBERS }
  return { index: meta.index, configuration: decodeConfiguration(meta.configuration) }
}
