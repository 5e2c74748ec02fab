import type { MemberId } from '../core/entry.ts'
import { claimFolder } from '../group/folder.ts'
import { writeIdentity } from '../group/identity-file.ts'
import { foundingRecord, randomId } from '../group/record.ts'
import { failStop } from '../log/disk.ts'
import { RaftNode } from './node.ts'
import { openNode, readParts } from './open.ts'
import type { FoundingState, NodeOptions } from './options.ts'

export interface MemberOptions extends Omit<NodeOptions, 'id' | 'group' | 'start'> {
  /** If given, it must be the folder's. */
  readonly name: string | undefined
  /** Names a new folder when no name is given. Later the folder's own name counts: a container's host name changes. */
  readonly defaultName: string
  /** What the others are told. */
  readonly address: string
  /** Used if this start founds a cluster. Cluster time begins at `timeMs`. With `pieces` it founds one, or fails. */
  readonly founding: FoundingState & { readonly timeMs: number }
}

/**
 * Starts the member that the folder belongs to. An empty folder founds a cluster. It may be killed at any point.
 *
 * @throws MemberFailure, LogFailure if the folder can't be used. The message says what to do.
 */
export async function openMember(options: MemberOptions): Promise<RaftNode> {
  const { name, defaultName, address, random, founding } = options
  const disk = failStop(options.disk)
  const fresh = { name: name ?? defaultName, diskId: randomId(random), isRestored: founding.pieces !== undefined }
  const identity = await claimFolder(disk, { name, fresh })
  if (identity.seat) return await openNode({ ...options, ...identity.seat, start: 'resume' })
  const seat = { id: 1 as MemberId, group: foundingRecord(randomId(random), [{ ...identity, address }], founding.timeMs) }
  const seated: NodeOptions = { ...options, ...seat, start: 'found' }
  const parts = await readParts(seated)
  try {
    await writeIdentity(disk, { ...identity, seat })
  } catch (error) {
    await parts.log.close()
    throw error
  }
  return new RaftNode(seated, parts)
}
