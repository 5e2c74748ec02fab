import type { Disk } from '../log/disk.ts'
import { segmentName, snapshotName, sortListing } from '../log/files.ts'
import { clusterExists, identityMissing, misnamed, restoreUnfinished } from './failure.ts'
import { type FolderIdentity, IDENTITY_FILE, readIdentity, writeIdentity } from './identity-file.ts'

export interface Claim {
  readonly name: string | undefined
  /** The identity of the folder if it has none yet. */
  readonly fresh: FolderIdentity
}

/**
 * Finds out whose folder this is. The identity that it returns is durable.
 *
 * | found | decision |
 * |---|---|
 * | nothing | write the fresh identity |
 * | a log without an identity | refuse |
 * | another name than the given one | refuse, unless its restore did not finish |
 * | an identity with a seat | resume, never found; refuse to restore |
 * | no seat, begun from a backup | refuse, except to restore again |
 * | no seat | the first start was interrupted: remove its log, and keep the disk id, which others may have recorded |
 */
export async function claimFolder(disk: Disk, { name, fresh }: Claim): Promise<FolderIdentity> {
  const files = await disk.list()
  const { segments, snapshots } = sortListing(files)
  const logFiles = [...segments.map(segmentName), ...snapshots.map(snapshotName)]
  const hasIdentity = files.includes(IDENTITY_FILE)
  if (!hasIdentity && logFiles.length > 0) throw identityMissing(IDENTITY_FILE)
  const stored = hasIdentity ? await readIdentity(disk) : fresh
  // Nobody has heard of a member whose restore did not finish.
  const found = stored.isRestored && !stored.seat ? { ...stored, name: name ?? stored.name } : stored
  if (name !== undefined && name !== found.name) throw misnamed(found.name, name)
  if (found.seat) {
    if (fresh.isRestored) throw clusterExists(found.seat.group.clusterId)
    // The last process may have been killed between the rename and its sync.
    await disk.syncDirectory()
    return found
  }
  if (found.isRestored && !fresh.isRestored) throw restoreUnfinished()
  for (const file of logFiles) await disk.remove(file)
  const identity = { ...found, isRestored: fresh.isRestored }
  await writeIdentity(disk, identity)
  return identity
}
