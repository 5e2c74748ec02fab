import { crc32 } from 'node:zlib'
import { asBuffer, readWhole, writeWholes } from '../core/encoding.ts'
import type { HardState, LogIndex, MemberId, Term } from '../core/entry.ts'
import type { Disk, DiskFile } from './disk.ts'
import { damaged, type Finding, ignoreShortage, type Refusal } from './failure.ts'
import {
  checkOrigin,
  FORMAT_VERSION,
  type Identity,
  markName,
  type Origin,
  segmentName,
  sortListing,
  temporary,
} from './files.ts'
import { decide, encodeFrame, frameSectors, inspect, isBatch } from './frame.ts'
import type { LogBatch } from './records.ts'
import { fromSectors, ROOM, SECTOR, stateOf, toSectors, zeroSectors } from './sectors.ts'
import { SpareSegment } from './spare-segment.ts'

/**
 * The first sector of a segment. Its content:
 *
 *     0  CRC-32 of bytes 4 to 510: the segment's checksum, which seeds its chain and the headers of its frames
 *     4  "ALONCLOG"
 *    12  format version (2), length of the cluster id (2)
 *    16  member id, sequence number, next index, term, vote, commit (8 each)
 *    64  the last link of the previous segment, size of this segment in sectors (4 each)
 *    72  cluster id, UTF-8
 *
 * Checksum, magic and version have the same place in every version, so that each can tell a newer file from a damaged one. The hard
 * state is repeated here, so that older segments can be removed.
 */
export interface SegmentHeader extends Origin {
  readonly sequence: number
  /** The index after the last entry when the segment was created. */
  readonly nextIndex: LogIndex
  readonly hardState: HardState
  readonly previousLink: number
  readonly sectors: number
  /** The segment's checksum. */
  readonly seed: number
}

const MAGIC = 'ALONCLOG'
const CLUSTER_ID = 72

function encodeSegmentHeader(
  identity: Identity,
  fields: Omit<SegmentHeader, keyof Origin | 'seed'>,
): { readonly bytes: Buffer; readonly seed: number } {
  const content = Buffer.alloc(ROOM)
  content.write(MAGIC, 4, 'latin1')
  content.writeUInt16LE(FORMAT_VERSION, 12)
  content.writeUInt16LE(content.write(identity.clusterId, CLUSTER_ID), 14)
  const { term, vote, commit } = fields.hardState
  writeWholes(content, [identity.memberId, fields.sequence, fields.nextIndex, term, vote, commit], 16)
  content.writeUInt32LE(fields.previousLink, 64)
  content.writeUInt32LE(fields.sectors, 68)
  const seed = crc32(content.subarray(4))
  content.writeUInt32LE(seed, 0)
  return { bytes: toSectors(content), seed }
}

function decodeSegmentHeader(segment: Buffer): SegmentHeader | 'damaged' | 'other version' {
  const sector = segment.subarray(0, SECTOR)
  if (sector.length < SECTOR || stateOf(sector) !== 'whole') return 'damaged'
  const content = fromSectors(sector)
  const seed = content.readUInt32LE(0)
  if (crc32(content.subarray(4)) !== seed || content.toString('latin1', 4, 12) !== MAGIC) return 'damaged'
  const version = content.readUInt16LE(12)
  if (version !== FORMAT_VERSION) return 'other version'
  const number = (at: number): number => readWhole(content, at)
  return {
    version,
    memberId: number(16) as MemberId,
    sequence: number(24),
    nextIndex: number(32) as LogIndex,
    hardState: { term: number(40) as Term, vote: number(48) as MemberId, commit: number(56) as LogIndex },
    previousLink: content.readUInt32LE(64),
    sectors: content.readUInt32LE(68),
    clusterId: content.toString('utf8', CLUSTER_ID, CLUSTER_ID + content.readUInt16LE(14)),
    seed,
  }
}

/** A segment on the disk. Its header was checked. */
export interface Segment {
  readonly name: string
  readonly header: SegmentHeader
  readonly bytes: Buffer
}

/** A segment gets its name only after its header and its size are durable, so the header can't be torn. */
export async function readSegment(disk: Disk, identity: Identity, sequence: number): Promise<Segment | Refusal> {
  const name = segmentName(sequence)
  const bytes = await readWholeFile(disk, name)
  const header = decodeSegmentHeader(bytes)
  if (header === 'damaged') return damaged(name, 0, 'The header is not what was written')
  const refusal = checkOrigin(header, identity, { file: name, offset: 0 })
  if (refusal || header === 'other version') return refusal ?? damaged(name, 0, 'The header is of an unknown version')
  if (header.sequence !== sequence) return damaged(name, 0, `The file is segment ${header.sequence} under another name`)
  if (header.sectors * SECTOR !== bytes.length)
    return damaged(name, bytes.length, `The file has ${bytes.length} bytes; it was created with ${header.sectors * SECTOR}`)
  return { name, header, bytes }
}

async function readWholeFile(disk: Disk, name: string): Promise<Buffer> {
  const file = await disk.open(name)
  try {
    return asBuffer(await file.read(0, await file.size()))
  } finally {
    await file.close()
  }
}

/** Where the frames of a segment end. */
export interface SegmentEnd {
  readonly sector: number
  readonly link: number
  /** To be written again by `finishRecovery`. */
  readonly lastFrame: { readonly sector: number; readonly bytes: Buffer } | undefined
  /** What an interrupted write left after the end. */
  readonly cut: Finding | undefined
}

/** Calls `apply` for each batch of the segment. It returns what is wrong with the batch, if anything. */
export function readFrames(
  { name, header, bytes }: Segment,
  laterSegment: boolean,
  apply: (batch: LogBatch) => string | undefined,
): SegmentEnd | Refusal {
  const { seed } = header
  let [sector, link] = [1, seed]
  let lastFrame: SegmentEnd['lastFrame']
  while (sector < header.sectors) {
    const offset = sector * SECTOR
    const evidence = inspect({ segment: bytes, sector, seed, previousLink: link, laterSegment })
    const { verdict, found } = decide(evidence)
    if (verdict === 'refuse') return damaged(name, offset, `Found ${found}`)
    if (verdict === 'end') break
    if (verdict === 'cut') return { sector, link, lastFrame, cut: { file: name, offset, what: `Found ${found}` } }
    const problem = isBatch(evidence.frame) ? apply(evidence.frame) : 'No batch'
    if (problem || !evidence.header) return damaged(name, offset, problem ?? 'No header')
    const next = sector + evidence.header.sectors
    lastFrame = { sector, bytes: bytes.subarray(offset, next * SECTOR) }
    ;[sector, link] = [next, evidence.header.link]
  }
  return { sector, link, lastFrame, cut: undefined }
}

/** Where the next frame is written. */
export interface WritePosition {
  readonly file: DiskFile
  readonly sequence: number
  /** The size of the segment. */
  readonly sectors: number
  readonly seed: number
  readonly link: number
  readonly sector: number
}

/** What the header of a new segment repeats of the log. */
export interface LogHead {
  readonly nextIndex: LogIndex
  readonly hardState: HardState
}

export interface SegmentSettings {
  readonly identity: Identity
  readonly segmentBytes: number
  readonly reserveBytes: number
}

/** Appends frames, one at a time. When a frame does not fit, it begins a new segment. */
export class SegmentWriter {
  readonly #disk: Disk
  readonly #settings: SegmentSettings
  readonly #spare: SpareSegment
  #at: WritePosition
  /** Sectors at the end that a failed write may have touched. They become zeros again before the next write. */
  #dirtySectors = 0
  /** Whether a new segment may exist on the disk. Then the old one must not be written any more, even after a failure. */
  #isRolling = false

  constructor(disk: Disk, settings: SegmentSettings, at: WritePosition) {
    this.#disk = disk
    this.#settings = settings
    this.#spare = new SpareSegment(disk, settings.segmentBytes)
    this.#at = at
  }

  get segmentBytes(): number {
    return this.#settings.segmentBytes
  }

  get sequence(): number {
    return this.#at.sequence
  }

  /** Resolves when the batch is durable. After `LOG_FULL` nothing of it counts, and the next batch can be tried. */
  async write(batch: LogBatch, head: LogHead): Promise<void> {
    const sectors = frameSectors(batch)
    const hasData = batch.entries.some(({ data }) => data.length > 0)
    const needed = sectors + (hasData ? Math.floor(this.#settings.reserveBytes / SECTOR) : 0)
    await this.#cleanUp()
    if (this.#isRolling || this.#at.sector + needed > this.#at.sectors) await this.#roll(needed, head)
    const { file, seed, link: previousLink, sector } = this.#at
    const frame = encodeFrame(batch, { seed, previousLink, sector })
    this.#dirtySectors = sectors
    await file.writeDurably(sector * SECTOR, frame.bytes)
    this.#dirtySectors = 0
    this.#at = { ...this.#at, link: frame.link, sector: sector + sectors }
    if (this.#at.sector > this.#at.sectors / 2) this.#spare.prepare(this.#at.sequence + 1)
  }

  async close(): Promise<void> {
    await this.#spare.close()
    await this.#at.file.close()
  }

  /** If a shorter frame were written over a torn one, the rest of the torn one would look like damage. */
  async #cleanUp(): Promise<void> {
    await zeroSectors(this.#at.file, this.#at.sector, this.#dirtySectors)
    this.#dirtySectors = 0
  }

  async #roll(sectors: number, head: LogHead): Promise<void> {
    const sequence = this.#at.sequence + 1
    const file = await this.#spare.take(sequence, sectors + 1)
    this.#isRolling = true
    const next = await beginSegment(this.#disk, { ...this.#settings, ...head, sequence, previousLink: this.#at.link }, file)
    this.#isRolling = false
    await this.#at.file.close()
    this.#at = next
    await markNewest(this.#disk, sequence).catch(ignoreShortage)
  }
}

/** Only once the segment is durable. The mark need not be: an older one demands less. */
export async function markNewest(disk: Disk, sequence: number): Promise<void> {
  const { marks } = sortListing(await disk.list())
  if (sequence === 1 || marks.includes(sequence)) return
  await (await disk.create(markName(sequence))).close()
  for (const older of marks) await disk.remove(markName(older))
}

interface NewSegment extends SegmentSettings, LogHead {
  readonly sequence: number
  readonly previousLink: number
}

/** The rename turns a file of zeros into a segment atomically, so that no segment has a partial header or a wrong size. */
export async function beginSegment(disk: Disk, segment: NewSegment, file: DiskFile): Promise<WritePosition> {
  const { identity, sequence, previousLink, nextIndex, hardState } = segment
  let name = temporary(segmentName(sequence))
  try {
    const sectors = (await file.size()) / SECTOR
    const header = encodeSegmentHeader(identity, { sequence, previousLink, nextIndex, hardState, sectors })
    await file.writeDurably(0, header.bytes)
    await disk.rename(name, segmentName(sequence))
    name = segmentName(sequence)
    await disk.syncDirectory()
    return { file, sequence, sectors, seed: header.seed, link: header.seed, sector: 1 }
  } catch (error) {
    await file.close()
    await disk.remove(name).catch(() => undefined) // it has no batch, and the next attempt needs its room
    throw error
  }
}
