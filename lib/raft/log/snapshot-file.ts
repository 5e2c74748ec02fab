import { crc32 } from 'node:zlib'
import { asBuffer, readWhole, writeWholes } from '../core/encoding.ts'
import type { LogIndex, MemberId, SnapshotMeta, Term } from '../core/entry.ts'
import type { DiskFile } from './disk.ts'
import { damaged, type Refusal, refused } from './failure.ts'
import { checkOrigin, FORMAT_VERSION, type Identity, type Origin, snapshotName } from './files.ts'

/**
 * A snapshot file consists of a header, chunks and an end.
 *
 * Header:
 *
 *     0  CRC-32 of the rest of the header
 *     4  "ALONCSNP"
 *    12  format version (2), length of the cluster id (2), length of the configuration (4)
 *    20  member id, index, term (8 each)
 *    44  cluster id, configuration
 *
 * Chunk: length (4), CRC-32 of length and data (4), data. The checksum is seeded with that of the chunk before, the first one with
 * the header's.
 *
 * The end has the form of a chunk with the length 2^32 - 1. Its data are the number of chunks and the number of their bytes (8 each).
 * Its checksum is that of the whole file, since all are chained.
 */
export interface SnapshotHeader extends Origin {
  readonly meta: SnapshotMeta
  readonly bytes: number
  readonly checksum: number
}

const MAGIC = 'ALONCSNP'
const HEADER_BYTES = 44
const CHUNK_HEAD = 8
const END = 0xffff_ffff
const END_BYTES = 16
export const MAX_CONFIGURATION_BYTES: number = 1024 * 1024
export const MAX_CHUNK_BYTES: number = 1024 * 1024

/** A file gets its name only when all of it is durable, so it is never torn. */
export async function readSnapshotHeader(file: DiskFile, identity: Identity, index: number): Promise<SnapshotHeader | Refusal> {
  const name = snapshotName(index)
  const length = headerLength(asBuffer(await file.read(0, HEADER_BYTES)))
  const bytes = asBuffer(await file.read(0, length ?? 0))
  const header = length === bytes.length ? decodeHeader(bytes) : 'damaged'
  if (header === 'damaged') return damaged(name, 0, 'The header is not what was written')
  const refusal = checkOrigin(header, identity, { file: name, offset: 0 })
  if (refusal || header === 'other version') return refusal ?? damaged(name, 0, 'The header is of an unknown version')
  if (header.meta.index !== index) return damaged(name, 0, `The file is the snapshot at ${header.meta.index} under another name`)
  return header
}

/** The data of the chunks. Each chunk is checked before it is returned; throws `LOG_DAMAGED` if one is not what was written. */
export async function* readChunks(file: DiskFile, header: SnapshotHeader): AsyncGenerator<Buffer, void, void> {
  const name = snapshotName(header.meta.index)
  let [at, checksum, chunks, total] = [header.bytes, header.checksum, 0, 0]
  let head = asBuffer(await file.read(at, CHUNK_HEAD))
  while (head.length === CHUNK_HEAD && head.readUInt32LE(0) !== END) {
    const length = head.readUInt32LE(0)
    if (length > MAX_CHUNK_BYTES) throw refused(damaged(name, at, 'A chunk is longer than any that is written'))
    // Together with the head of the next chunk, so that each chunk takes one read.
    const read = asBuffer(await file.read(at + CHUNK_HEAD, length + CHUNK_HEAD))
    const data = read.subarray(0, length)
    checksum = checksumOf(head, data, checksum)
    if (checksum !== head.readUInt32LE(4)) throw refused(damaged(name, at, 'A chunk is not what was written'))
    yield data
    ;[at, chunks, total, head] = [at + CHUNK_HEAD + length, chunks + 1, total + length, read.subarray(length)]
  }
  const problem = await checkEnd(file, head, { at, checksum, chunks, total })
  if (problem) throw refused(damaged(name, at, problem))
}

interface ReadSoFar {
  readonly at: number
  readonly checksum: number
  readonly chunks: number
  readonly total: number
}

/** Returns what is wrong with the end of the file, if anything. */
async function checkEnd(file: DiskFile, head: Buffer, { at, checksum, chunks, total }: ReadSoFar): Promise<string | undefined> {
  const end = asBuffer(await file.read(at + CHUNK_HEAD, END_BYTES + 1))
  if (head.length < CHUNK_HEAD || end.length < END_BYTES) return 'The file has no end'
  if (end.length > END_BYTES) return 'The file goes on behind its end'
  if (checksumOf(head, end, checksum) !== head.readUInt32LE(4)) return 'The end is not what was written'
  if (readWhole(end, 0) !== chunks || readWhole(end, 8) !== total) return 'Chunks are missing'
  return undefined
}

/** The bytes of a snapshot, in pieces of any size. */
export type Slices = AsyncIterable<Uint8Array> | Iterable<Uint8Array>

/**
 * Each chunk is a durable write. With a single sync at the end the disk would write everything at once, and the log's own writes
 * would wait for it.
 */
export async function writeSnapshot(
  file: DiskFile,
  { identity, meta, sliceBytes }: { readonly identity: Identity; readonly meta: SnapshotMeta; readonly sliceBytes: number },
  slices: Slices,
): Promise<SnapshotHeader> {
  const header = encodeHeader(identity, meta)
  let [at, checksum, chunks, total] = [header.bytes.length, header.checksum, 0, 0]
  await file.writeDurably(0, header.bytes)
  for await (const chunk of regroup(slices, sliceBytes)) {
    const length = chunk.length - CHUNK_HEAD
    checksum = seal(chunk, length, checksum)
    await file.writeDurably(at, chunk)
    ;[at, chunks, total] = [at + chunk.length, chunks + 1, total + length]
  }
  const end = Buffer.alloc(CHUNK_HEAD + END_BYTES)
  writeWholes(end, [chunks, total], CHUNK_HEAD)
  seal(end, END, checksum)
  await file.writeDurably(at, end)
  await file.sync()
  return { ...identity, version: FORMAT_VERSION, meta, bytes: header.bytes.length, checksum: header.checksum }
}

/**
 * Joins and splits slices into chunks of `bytes` each: one durable write for each record would take minutes. All chunks are the same
 * buffer, with space for the head, so that a snapshot makes no garbage.
 */
async function* regroup(slices: Slices, bytes: number): AsyncGenerator<Buffer, void, void> {
  const chunk = Buffer.allocUnsafe(CHUNK_HEAD + bytes)
  let size = CHUNK_HEAD
  for await (const slice of slices) {
    for (let at = 0; at < slice.length;) {
      const copied = asBuffer(slice).copy(chunk, size, at)
      size += copied
      at += copied
      if (size < chunk.length) continue
      yield chunk
      size = CHUNK_HEAD
    }
  }
  if (size > CHUNK_HEAD) yield chunk.subarray(0, size)
}

interface Encoded {
  readonly bytes: Buffer
  readonly checksum: number
}

function encodeHeader(identity: Identity, meta: SnapshotMeta): Encoded {
  const clusterId = Buffer.from(identity.clusterId)
  const bytes = Buffer.alloc(HEADER_BYTES + clusterId.length + meta.configuration.length)
  bytes.write(MAGIC, 4, 'latin1')
  bytes.writeUInt16LE(FORMAT_VERSION, 12)
  bytes.writeUInt16LE(clusterId.length, 14)
  bytes.writeUInt32LE(meta.configuration.length, 16)
  writeWholes(bytes, [identity.memberId, meta.index, meta.term], 20)
  bytes.set(clusterId, HEADER_BYTES)
  bytes.set(meta.configuration, HEADER_BYTES + clusterId.length)
  const checksum = crc32(bytes.subarray(4))
  bytes.writeUInt32LE(checksum, 0)
  return { bytes, checksum }
}

/** As the header states it, before its checksum is verified. Undefined if it can't be right. */
function headerLength(start: Buffer): number | undefined {
  if (start.length < HEADER_BYTES) return undefined
  const configuration = start.readUInt32LE(16)
  return configuration > MAX_CONFIGURATION_BYTES ? undefined : HEADER_BYTES + start.readUInt16LE(14) + configuration
}

function decodeHeader(header: Buffer): SnapshotHeader | 'damaged' | 'other version' {
  const checksum = header.readUInt32LE(0)
  if (crc32(header.subarray(4)) !== checksum || header.toString('latin1', 4, 12) !== MAGIC) return 'damaged'
  const version = header.readUInt16LE(12)
  if (version !== FORMAT_VERSION) return 'other version'
  const configurationAt = HEADER_BYTES + header.readUInt16LE(14)
  return {
    version,
    clusterId: header.toString('utf8', HEADER_BYTES, configurationAt),
    memberId: readWhole(header, 20) as MemberId,
    meta: {
      index: readWhole(header, 28) as LogIndex,
      term: readWhole(header, 36) as Term,
      configuration: Uint8Array.from(header.subarray(configurationAt)),
    },
    bytes: header.length,
    checksum,
  }
}

/** Fills in the chunk's head and returns its checksum. `length` is that of its data, or `END`. */
function seal(chunk: Buffer, length: number, previous: number): number {
  chunk.writeUInt32LE(length, 0)
  const checksum = checksumOf(chunk, chunk.subarray(CHUNK_HEAD), previous)
  chunk.writeUInt32LE(checksum, 4)
  return checksum
}

const checksumOf = (head: Buffer, data: Uint8Array, previous: number): number => crc32(data, crc32(head.subarray(0, 4), previous))
