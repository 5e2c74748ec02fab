import { crc32 } from 'node:zlib'
import { decodeRecords, encodedBytes, encodeRecords, type LogBatch } from './records.ts'
import { fromSectors, ROOM, SECTOR, sectorsFor, stateOf, toSectors, usedSectors } from './sectors.ts'

/**
 * A frame is one durable write: a batch of records, in whole sectors of its own. Its content:
 *
 *     0  CRC-32 of bytes 4 to 23, seeded with the segment's checksum, so that a header of another segment is invalid
 *     4  CRC-32 of bytes 8 to the end of the last sector, seeded with the previous frame's: this frame's link in the chain
 *     8  the previous frame's link
 *    12  the sector of the segment at which the frame begins
 *    16  bytes of records
 *    20  number of entries
 *    24  records
 *
 * A record has no checksum of its own, since it never counts without its batch. The frame's link covers every record and, being
 * chained, everything before the frame.
 */
const HEADER = 24
/** A batch is in memory completely, more than once. */
export const MAX_FRAME_BYTES: number = 64 * 1024 * 1024

interface FrameHeader {
  readonly link: number
  readonly previousLink: number
  readonly sector: number
  readonly sectors: number
  readonly bodyBytes: number
}

/** Where a frame is written. */
export interface Slot {
  /** The segment's checksum; see `SegmentHeader`. */
  readonly seed: number
  readonly previousLink: number
  readonly sector: number
}

export const frameSectors = (batch: LogBatch): number => sectorsFor(HEADER + encodedBytes(batch))

export function encodeFrame(batch: LogBatch, slot: Slot): { readonly bytes: Buffer; readonly link: number } {
  const bodyBytes = encodedBytes(batch)
  const content = Buffer.alloc(sectorsFor(HEADER + bodyBytes) * ROOM)
  content.writeUInt32LE(slot.previousLink, 8)
  content.writeUInt32LE(slot.sector, 12)
  content.writeUInt32LE(bodyBytes, 16)
  content.writeUInt32LE(batch.entries.length, 20)
  encodeRecords(batch, content, HEADER)
  const link = crc32(content.subarray(8), slot.previousLink)
  content.writeUInt32LE(link, 4)
  content.writeUInt32LE(crc32(content.subarray(4, HEADER), slot.seed), 0)
  return { bytes: toSectors(content), link }
}

/** The place in a segment where a frame ends and the next one would begin. */
export interface FramePosition {
  readonly segment: Buffer
  readonly sector: number
  readonly seed: number
  readonly previousLink: number
  readonly laterSegment: boolean
}

/** What is found there. */
export interface Evidence {
  /** A header with the right checksum. */
  readonly header: FrameHeader | undefined
  /** Whether the header continues the chain. */
  readonly chained: boolean
  /** The frame's records. Without a header: what the mark of this one sector says. */
  readonly frame: LogBatch | 'unwritten' | 'damaged'
  /** There are only zeros up to the end of the segment. */
  readonly allZeros: boolean
  /** There is a header further on in this segment. Its write began after this frame was durable. */
  readonly laterFrame: boolean
  /** There is a newer segment. It was created after all frames of this one were durable. */
  readonly laterSegment: boolean
}

export function inspect({ segment, sector, seed, previousLink, laterSegment }: FramePosition): Evidence {
  const header = headerAt(segment, sector, seed)
  const chained = header?.previousLink === previousLink
  const frame = header ? readFrame(segment, header) : markAt(segment, sector)
  if (chained && isBatch(frame)) return { header, chained, frame, allZeros: false, laterFrame: false, laterSegment }
  const allZeros = usedSectors(segment.subarray(sector * SECTOR)) === 0
  const laterFrame = !allZeros && hasHeaderFrom(segment, sector + (header?.sectors ?? 1), seed)
  return { header, chained, frame, allZeros, laterFrame, laterSegment }
}

export const isBatch = (frame: Evidence['frame']): frame is LogBatch => typeof frame === 'object'

/**
 * - `take`: this is the next batch;
 * - `end`: the log ends here;
 * - `cut`: the log ends here. The rest belongs to a write that was interrupted, so it was never acknowledged;
 * - `refuse`: what is missing may have been acknowledged.
 */
export type Verdict = 'take' | 'end' | 'cut' | 'refuse'

export interface FrameRule {
  readonly found: string
  readonly when: (evidence: Evidence) => boolean
  readonly verdict: Verdict
}

/**
 * How recovery decides about one place in a segment: the first rule that applies.
 *
 * The writer begins a frame only after the previous one is durable. So only the last frame can be torn, and a frame or a segment
 * that began later proves that a bad one was durable once. If nothing began later, the marks of the sectors decide (sectors.ts).
 *
 * Three losses can't be detected, because the disk looks as after an earlier power cut: sectors of the very last frame that the disk
 * has turned back into zeros, the whole last frame, and the newest segment together with its mark. The other members notice; a
 * cluster of one does not.
 */
const FRAME_RULES: readonly FrameRule[] = [
  { found: 'the next batch', when: ({ chained, frame }) => chained && isBatch(frame), verdict: 'take' },
  { found: 'zeros to the end', when: ({ allZeros }) => allZeros, verdict: 'end' },
  { found: 'a batch of another chain', when: ({ header, chained }) => header !== undefined && !chained, verdict: 'refuse' },
  { found: 'a bad batch, and a later one behind it', when: ({ laterFrame }) => laterFrame, verdict: 'refuse' },
  { found: 'a bad batch, and a newer segment', when: ({ laterSegment }) => laterSegment, verdict: 'refuse' },
  {
    found: 'a batch that was written to its end and is not what was written',
    when: ({ frame }) => frame === 'damaged',
    verdict: 'refuse',
  },
  { found: 'a batch that was not written to its end', when: () => true, verdict: 'cut' },
]

export function decide(evidence: Evidence): FrameRule {
  const rule = FRAME_RULES.find(({ when }) => when(evidence))
  if (!rule) throw new Error('The last rule always applies.')
  return rule
}

/** The header at `sector`, if a frame of this segment begins there. A header lies within one sector, so it is never torn. */
function headerAt(segment: Buffer, sector: number, seed: number): FrameHeader | undefined {
  const at = sector * SECTOR
  const bytes = segment.subarray(at, at + HEADER)
  if (bytes.length < HEADER || crc32(bytes.subarray(4), seed) !== bytes.readUInt32LE(0)) return undefined
  const bodyBytes = bytes.readUInt32LE(16)
  const sectors = sectorsFor(HEADER + bodyBytes)
  if (bytes.readUInt32LE(12) !== sector || at + sectors * SECTOR > segment.length) return undefined
  return { link: bytes.readUInt32LE(4), previousLink: bytes.readUInt32LE(8), sector, sectors, bodyBytes }
}

/** The frame's records, if every byte is as it was written. */
function readFrame(segment: Buffer, header: FrameHeader): LogBatch | 'unwritten' | 'damaged' {
  const bytes = segment.subarray(header.sector * SECTOR, (header.sector + header.sectors) * SECTOR)
  const state = stateOf(bytes)
  if (state !== 'whole') return state
  const content = fromSectors(bytes)
  if (crc32(content.subarray(8), header.previousLink) !== header.link) return 'damaged'
  const batch = decodeRecords(content.subarray(HEADER, HEADER + header.bodyBytes))
  return batch && batch.entries.length === content.readUInt32LE(20) ? batch : 'damaged'
}

/** A sector with a mark and without a header was written to its end, and its header was damaged later. */
function markAt(segment: Buffer, sector: number): 'unwritten' | 'damaged' {
  return stateOf(segment.subarray(sector * SECTOR, (sector + 1) * SECTOR)) === 'unwritten' ? 'unwritten' : 'damaged'
}

/** Once in 2^32 a sector in the middle of a frame looks like a header. Then a torn frame is refused instead of cut. */
function hasHeaderFrom(segment: Buffer, from: number, seed: number): boolean {
  for (let sector = from; sector < segment.length / SECTOR; sector++) if (headerAt(segment, sector, seed)) return true
  return false
}
