import type { Reply } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'
import { decodeRecord, encodeRecord, type Refused, type Request } from '../../stores/raft/codec.ts'
import type { Marks } from './marks.ts'
import { guardedTransition } from './recovery.ts'

/** Only checkpoints can pile up: all else in a record is bounded by the rules and the codec. So nothing else is ever refused for size. */
const MAX_RECORD_BYTES = 16 * 1024 * 1024
const MAX_CHECKPOINTS = 1024

export interface Decision {
  readonly reply: Reply | Refused
  readonly write?: { readonly record: AlonceRecord; readonly bytes: Uint8Array }
}

/** What a request makes of the stored record. It changes nothing, so it may throw. */
export function decide(
  { command, resent, firstSentAtMs, deadlineMs }: Request,
  stored: Uint8Array | undefined,
  { marks, index }: { readonly marks: Readonly<Marks>; readonly index: number },
): Decision {
  const { timeMs, highest, floor, grantsFromMs } = marks
  if (deadlineMs !== undefined && timeMs > deadlineMs) return { reply: { refused: 'expired' } }
  const sentAtMs = Math.min(firstSentAtMs ?? timeMs, timeMs)
  const seed = Math.max(highest, index, timeMs)
  const before = stored && decodeRecord(stored)
  const after = guardedTransition(before, command, {
    earliest: timeMs,
    latest: timeMs,
    sentAtMs,
    resent,
    seed,
    floor,
    grantsFromMs,
  })
  if ('refused' in after) return { reply: after }
  const { record, reply } = after
  if (!record || record === before) return { reply }
  const bytes = encodeRecord(record)
  if (command.type === 'once.checkpoint' && isTooLarge(record, bytes)) return { reply: { refused: 'too-large' } }
  return { reply, write: { record, bytes } }
}

const isTooLarge = (record: AlonceRecord, bytes: Uint8Array): boolean =>
  bytes.length > MAX_RECORD_BYTES || (record.kind === 'once' && Object.keys(record.checkpoints).length > MAX_CHECKPOINTS)
