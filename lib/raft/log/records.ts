import { readWhole, writeWhole } from '../core/encoding.ts'
import { ENTRY_KINDS, type Entry, type EntryId, type HardState, type LogIndex, type MemberId, type Term } from '../core/entry.ts'

/**
 * The content of one durable write. It is replayed in this order: base, entries, hard state.
 *
 * No record truncates the log. Entries that begin at an index that the log already has replace everything from there on, as in
 * Raft's AppendEntries. This is safe because a batch counts completely or not at all: if its write is torn, the old entries are
 * still there, and a follower that has not acknowledged the new ones may have either.
 */
export interface LogBatch {
  /** The log starts again after this entry, which a durable snapshot includes. */
  readonly base?: EntryId | undefined
  readonly entries: readonly Entry[]
  readonly hardState?: HardState | undefined
}

/** Each record: kind (1), entry kind (1), unused (2), payload length (4), term (8), index (8), payload; little-endian. */
const RECORD_HEAD = 24
const ENTRY = 1
const HARD_STATE = 2
const BASE = 3

export function encodedBytes(batch: LogBatch): number {
  const entries = batch.entries.reduce((sum, entry) => sum + RECORD_HEAD + entry.data.length, 0)
  return entries + (batch.base ? RECORD_HEAD : 0) + (batch.hardState ? RECORD_HEAD + 8 : 0)
}

export function encodeRecords(batch: LogBatch, to: Buffer, start: number): void {
  let at = start
  if (batch.base) at = writeHead(to, at, { kind: BASE, bytes: 0, term: batch.base.term, index: batch.base.index })
  for (const { kind, term, index, data } of batch.entries) {
    at = writeHead(to, at, { kind: ENTRY, entryKind: ENTRY_KINDS.indexOf(kind), bytes: data.length, term, index })
    to.set(data, at)
    at += data.length
  }
  if (batch.hardState) {
    const { term, vote, commit } = batch.hardState
    at = writeHead(to, at, { kind: HARD_STATE, bytes: 8, term, index: commit })
    writeWhole(to, vote, at)
  }
}

interface RecordHead {
  readonly kind: number
  readonly entryKind?: number
  readonly bytes: number
  readonly term: number
  readonly index: number
}

/** Returns where the payload begins. */
function writeHead(to: Buffer, at: number, head: RecordHead): number {
  to.writeUInt8(head.kind, at)
  to.writeUInt8(head.entryKind ?? 0, at + 1)
  to.writeUInt32LE(head.bytes, at + 4)
  writeWhole(to, head.term, at + 8)
  writeWhole(to, head.index, at + 16)
  return at + RECORD_HEAD
}

/** Undefined if these are not records. The checksum was right, so another program wrote them. */
export function decodeRecords(body: Buffer): LogBatch | undefined {
  const entries: Entry[] = []
  let base: EntryId | undefined
  let hardState: HardState | undefined
  for (let at = 0; at < body.length;) {
    if (body.length - at < RECORD_HEAD) return undefined
    const payload = at + RECORD_HEAD
    const end = payload + body.readUInt32LE(at + 4)
    if (end > body.length) return undefined
    const term = readWhole(body, at + 8) as Term
    const index = readWhole(body, at + 16) as LogIndex
    const kind = body.readUInt8(at)
    const entryKind = ENTRY_KINDS[body.readUInt8(at + 1)]
    if (kind === ENTRY && entryKind) entries.push({ term, index, kind: entryKind, data: body.subarray(payload, end) })
    else if (kind === HARD_STATE && end - payload === 8)
      hardState = { term, vote: readWhole(body, payload) as MemberId, commit: index }
    else if (kind === BASE) base = { index, term }
    else return undefined
    at = end
  }
  return { base, entries, hardState }
}
