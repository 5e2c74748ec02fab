import { type LogIndex, NO_HARD_STATE } from '../core/entry.ts'
import type { Disk } from './disk.ts'
import { failStop } from './fail-stop.ts'
import { assertUsage, ignoreShortage, missing, refused } from './failure.ts'
import { type Identity, MAX_CLUSTER_ID_BYTES, markName, sortListing } from './files.ts'
import { RaftLog } from './log.ts'
import { finishRecovery, type Recovered, type Restore, recover } from './recovery.ts'
import { RetainedEntries } from './retained-entries.ts'
import { SECTOR } from './sectors.ts'
import { beginSegment, markNewest, SegmentWriter, type WritePosition } from './segment.ts'
import { Snapshots } from './snapshot.ts'
import { MAX_CHUNK_BYTES } from './snapshot-file.ts'
import { createZeroed, segmentSectors } from './spare-segment.ts'

/**
 * Opens a member's log: reads and checks all files, and makes durable what it read (`recovery.ts`).
 *
 * @throws LogFailure `LOG_DAMAGED`, `LOG_FOREIGN` and `LOG_MISSING` leave the disk unchanged.
 *
 * @example
 * const log = await openLog(disk, { clusterId, memberId }, { emptyDisk: firstStart ? 'create' : 'refuse' })
 * await log.append({ entries, hardState }) // then send, then acknowledge
 */
export async function openLog(disk: Disk, identity: Identity, options: LogOptions = {}): Promise<RaftLog> {
  const settings = settingsOf(identity, options)
  const safe = failStop(disk)
  const recovery = await recover(safe, identity, options.restore)
  if (recovery.outcome === 'refused') throw refused(recovery.refusal)
  if (recovery.outcome === 'recovered') return await resume(safe, { identity, ...settings }, recovery.state)
  if (settings.emptyDisk === 'refuse') throw refused(missing)
  return await found(safe, { identity, ...settings })
}

type OwnSettings = Settings & { readonly identity: Identity }

async function found(disk: Disk, settings: OwnSettings): Promise<RaftLog> {
  const { temporaries, marks } = sortListing(await disk.list())
  for (const name of [...temporaries, ...marks.map(markName)]) await disk.remove(name)
  const file = await createZeroed(disk, 1, segmentSectors(1, settings.segmentBytes))
  const head = { nextIndex: 1 as LogIndex, hardState: NO_HARD_STATE }
  const at = await beginSegment(disk, { ...settings, ...head, sequence: 1, previousLink: 0 }, file)
  return new RaftLog({
    disk,
    entries: new RetainedEntries(),
    hardState: NO_HARD_STATE,
    snapshots: new Snapshots(disk, settings),
    writer: new SegmentWriter(disk, settings, at),
    segments: [{ sequence: 1, highest: 0 }],
    cut: undefined,
  })
}

async function resume(disk: Disk, settings: OwnSettings, state: Recovered): Promise<RaftLog> {
  const file = await finishRecovery(disk, state)
  const { sequence, sectors, seed } = state.last.header
  const at: WritePosition = { file, sequence, sectors, seed, link: state.end.link, sector: state.end.sector }
  const snapshots = new Snapshots(disk, settings)
  const log = new RaftLog({
    disk,
    entries: state.entries,
    hardState: state.hardState,
    snapshots,
    writer: new SegmentWriter(disk, settings, at),
    segments: state.segments,
    cut: state.end.cut,
  })
  try {
    await markNewest(disk, sequence).catch(ignoreShortage)
    if (state.snapshot) await snapshots.resume(state.snapshot)
    if (state.installing && state.snapshot) await log.installSnapshot(state.snapshot.meta, [])
    return log
  } catch (error) {
    await log.close()
    throw error
  }
}

export interface LogOptions {
  /**
   * What to do if the directory contains no log. Use `create` for the first start of a member id only, and `refuse` from then on:
   * a member whose disk was replaced or emptied could otherwise vote twice in one term. Default: `refuse`.
   */
  readonly emptyDisk?: 'create' | 'refuse' | undefined
  /** Size of a segment, rounded down to a multiple of 512. The first ones may be smaller. Default: 4 MiB. */
  readonly segmentBytes?: number | undefined
  /**
   * The end of each segment is kept for votes and for the no-ops of new leaders, so that a member with a full disk can start, be
   * elected and answer reads. An election takes 1 KiB. Default: a 32nd of a segment.
   */
  readonly reserveBytes?: number | undefined
  /** Called if there is a snapshot. */
  readonly restore?: Restore | undefined
  /**
   * How much of a snapshot is encoded and written at once, between two writes of the log. Default: 256 KiB. A disk writes a few
   * hundred such pieces in a second.
   */
  readonly sliceBytes?: number | undefined
}

interface Settings {
  readonly emptyDisk: 'create' | 'refuse'
  readonly segmentBytes: number
  readonly reserveBytes: number
  readonly sliceBytes: number
}

const MIN_SEGMENT_BYTES = 8 * SECTOR
const MAX_SEGMENT_BYTES = 1024 * 1024 * 1024

function settingsOf(identity: Identity, options: LogOptions): Settings {
  const { emptyDisk = 'refuse', segmentBytes = 4 * 1024 * 1024, sliceBytes = 256 * 1024 } = options
  const idBytes = Buffer.byteLength(identity.clusterId)
  assertUsage(idBytes >= 1 && idBytes <= MAX_CLUSTER_ID_BYTES, () => `the cluster id has ${idBytes} bytes`)
  assertUsage(Number.isSafeInteger(identity.memberId) && identity.memberId > 0, () => `the member id is ${identity.memberId}`)
  assertUsage(segmentBytes >= MIN_SEGMENT_BYTES && segmentBytes <= MAX_SEGMENT_BYTES, () => `segmentBytes is ${segmentBytes}`)
  assertUsage(sliceBytes >= 1 && sliceBytes <= MAX_CHUNK_BYTES, () => `sliceBytes is ${sliceBytes}`)
  return { emptyDisk, segmentBytes, sliceBytes, reserveBytes: options.reserveBytes ?? segmentBytes / 32 }
}
