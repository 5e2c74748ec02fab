import { isLogFailure } from '../../lib/raft/log/failure.ts'
import type { RaftNode } from '../../lib/raft/node/node.ts'
import type { SimulatedDisk } from './disk.ts'
import type { Profile } from './profile.ts'

/** What the log counts for an entry without data. Profiles give their thresholds in such entries. */
export const ENTRY_BYTES = 512

interface Member {
  readonly disk: SimulatedDisk
  readonly node: RaftNode | undefined
}

/** Only a disk that fails may end a running member. A shortage may keep one from starting. */
export const isEndedByDisk = ({ node }: Member, error: unknown): boolean =>
  (isLogFailure(error, 'LOG_FAILED') && error.message.includes('EIO')) || (isLogFailure(error, 'LOG_FULL') && !node)

/** What a member at rest holds beyond its segment, the spare one, its snapshot, and the entries that it is told to keep. */
export function wasteOf({ disk, node }: Member, { keepEntries }: Profile): readonly string[] {
  if (!node) return []
  const snapshots = disk.names().filter((name) => name.startsWith('snapshot')).length
  const kept = (node.durable.snapshot()?.index ?? 0) - node.durable.firstIndex() + 1
  if (disk.openFiles <= 3 && snapshots <= 1 && kept <= keepEntries) return []
  return [`member ${node.id} has ${disk.openFiles} open files, ${snapshots} snapshots, and ${kept} entries before the last`]
}
