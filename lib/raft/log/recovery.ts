import type { Disk, DiskFile } from './disk.ts'
import { damaged, isLogFailure, isRefusal, type Refusal } from './failure.ts'
import { type Identity, type Listing, segmentName, snapshotName, sortListing } from './files.ts'
import { type JoinedLog, Replay } from './replay.ts'
import { SECTOR, zeroSectors } from './sectors.ts'
import { readFrames, readSegment, type Segment, type SegmentEnd } from './segment.ts'
import { readChunks, readSnapshotHeader, type SnapshotHeader } from './snapshot-file.ts'

/** The state that the files describe. Nothing was changed yet. */
export interface Recovered extends JoinedLog {
  readonly snapshot: SnapshotHeader | undefined
  /** Oldest first. */
  readonly segments: readonly SegmentSpan[]
  readonly last: Segment
  readonly end: SegmentEnd
  /** Files that an interrupted creation, installation or compaction left. */
  readonly leftovers: readonly string[]
}

export interface SegmentSpan {
  readonly sequence: number
  /** The highest index of an entry in the segment. */
  readonly highest: number
}

export type Recovery =
  | { readonly outcome: 'empty' }
  | { readonly outcome: 'refused'; readonly refusal: Refusal }
  | { readonly outcome: 'recovered'; readonly state: Recovered }

/** Gets the snapshot's bytes while they are checked, so that a start reads them only once. It must read to the end, or throw. */
export type Restore = (chunks: AsyncIterable<Uint8Array>) => Promise<void>

const onlyCheck: Restore = async (chunks) => {
  for await (const chunk of chunks) void chunk
}

/**
 * Reads everything and decides, without changing the disk:
 *
 * | found | decision |
 * |---|---|
 * | no segment, no snapshot | `empty`; the caller decides whether that is allowed |
 * | no segment, but a snapshot | refuse: damaged |
 * | the mark of a segment after the last one | refuse: damaged |
 * | a header that is not what was written, a wrong size or name | refuse: damaged |
 * | another version, cluster or member | refuse: foreign |
 * | a bad batch | see `decide` in frame.ts |
 * | a segment that does not continue the previous one | refuse: damaged |
 * | a gap between segments, and the segments after it follow the snapshot | remove the ones before it: compaction was interrupted |
 * | the newest snapshot is not what was written | refuse: damaged; never use an older one |
 * | a gap between snapshot and log, or a log that ends before the commit index | refuse: damaged |
 * | temporary files, older snapshots | remove |
 */
export async function recover(disk: Disk, identity: Identity, restore: Restore = onlyCheck): Promise<Recovery> {
  const listing = sortListing(await disk.list())
  if (listing.segments.length === 0 && listing.snapshots.length === 0) return { outcome: 'empty' }
  const state = await readAll(disk, { identity, restore }, listing)
  return isRefusal(state) ? { outcome: 'refused', refusal: state } : { outcome: 'recovered', state }
}

interface Reader {
  readonly identity: Identity
  readonly restore: Restore
}

async function readAll(disk: Disk, reader: Reader, listing: Listing): Promise<Recovered | Refusal> {
  const snapshot = await newestSnapshot(disk, reader, listing)
  if (snapshot && isRefusal(snapshot)) return snapshot
  const log = await readLog(disk, reader.identity, contiguousTail(listing.segments))
  if (isRefusal(log)) return log
  const marked = listing.marks.at(-1) ?? 0
  if (marked > log.last.header.sequence) return damaged(segmentName(marked), 0, 'The newest segment is missing')
  const joined = log.replay.finish(snapshot?.meta)
  if (typeof joined === 'string') return damaged(log.last.name, 0, joined)
  return { ...log, ...joined, snapshot, leftovers: leftovers(listing, log.segments[0]?.sequence ?? 0) }
}

async function newestSnapshot(disk: Disk, reader: Reader, listing: Listing): Promise<SnapshotHeader | Refusal | undefined> {
  const index = listing.snapshots.at(-1)
  if (index === undefined) return undefined
  const file = await disk.open(snapshotName(index))
  try {
    const header = await readSnapshotHeader(file, reader.identity, index)
    if (!isRefusal(header)) await reader.restore(readChunks(file, header))
    return header
  } catch (error) {
    if (isLogFailure(error, 'LOG_DAMAGED') && error.refusal) return error.refusal
    throw error
  } finally {
    await file.close()
  }
}

interface ReadLog {
  readonly replay: Replay
  readonly segments: readonly SegmentSpan[]
  readonly last: Segment
  readonly end: SegmentEnd
}

async function readLog(disk: Disk, identity: Identity, sequences: readonly number[]): Promise<ReadLog | Refusal> {
  let replay: Replay | undefined
  let last: Segment | undefined
  let end: SegmentEnd | undefined
  const segments: SegmentSpan[] = []
  for (const sequence of sequences) {
    const segment: Segment | Refusal = await readSegment(disk, identity, sequence)
    if (isRefusal(segment)) return segment
    if (end && end.link !== segment.header.previousLink)
      return damaged(
        segment.name,
        0,
        'The segment does not continue the previous one: batches at the end of that one are missing',
      )
    const current: Replay = replay ?? new Replay(segment.header)
    let highest = segment.header.nextIndex - 1
    const found = readFrames(segment, sequence !== sequences.at(-1), (batch) => {
      highest = Math.max(highest, batch.base?.index ?? 0, batch.entries.at(-1)?.index ?? 0)
      return current.apply(batch)
    })
    if (isRefusal(found)) return found
    segments.push({ sequence, highest })
    ;[replay, last, end] = [current, segment, found]
  }
  if (!replay || !last || !end) return damaged(segmentName(1), 0, 'There is a snapshot, but not one segment of the log')
  return { replay, segments, last, end }
}

/** The newest segments without a gap. Compaction removes the oldest first, but a power cut may undo any of its removals. */
function contiguousTail(sequences: readonly number[]): readonly number[] {
  const lastGap = sequences.findLastIndex((sequence, i) => i > 0 && sequences[i - 1] !== sequence - 1)
  return sequences.slice(Math.max(lastGap, 0))
}

function leftovers(listing: Listing, firstSegment: number): readonly string[] {
  return [
    ...listing.temporaries,
    ...listing.segments.filter((sequence) => sequence < firstSegment).map(segmentName),
    ...listing.snapshots.slice(0, -1).map(snapshotName),
  ]
}

/**
 * Carries out what recovery decided, and makes durable what it read. A killed process can leave bytes that are readable and are
 * lost in a power cut, and this member is about to rely on them.
 *
 * A sync is not enough. After a failed write or sync the kernel may treat pages as clean that the disk does not have. Only the last
 * write is in doubt, since each one before it was durable when the next one began. So the last frame is written again, and so are
 * the zeros after it, up to the end of the segment.
 *
 * Leftovers are removed last: until the directory is synced, a power cut may leave only an older snapshot.
 */
export async function finishRecovery(disk: Disk, { last, end, leftovers }: Recovered): Promise<DiskFile> {
  const file = await disk.open(last.name)
  try {
    if (end.lastFrame) await file.writeDurably(end.lastFrame.sector * SECTOR, end.lastFrame.bytes)
    await zeroSectors(file, end.sector, last.header.sectors - end.sector)
    await file.sync()
    await disk.syncDirectory()
    for (const name of leftovers) await disk.remove(name)
    return file
  } catch (error) {
    await file.close()
    throw error
  }
}
