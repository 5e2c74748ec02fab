import type { Reply } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'
import { record } from './codec-records.ts'
import { type Refused, reply } from './codec-replies.ts'
import { type Request, request } from './codec-requests.ts'
import { decode, encode } from './codec-values.ts'

/**
 * Requests, replies and records as bytes: on the wire, in the log, in memory and in snapshots.
 *
 * What is encoded may be a view of a larger buffer. What is decoded shares nothing with its bytes, and lacks the fields that were
 * `undefined`. Each decoder throws a `RangeError` that says what is malformed.
 */

export type { Refused, Request }

export const encodeRequest = (value: Request): Uint8Array => encode(request, value)
/** The gate for bytes from strangers: every size and every duration has a limit. */
export const decodeRequest = (bytes: Uint8Array): Request => decode(request, bytes)

export const encodeReply = (value: Reply | Refused): Uint8Array => encode(reply, value)
export const decodeReply = (bytes: Uint8Array): Reply | Refused => decode(reply, bytes)

export const encodeRecord = (value: AlonceRecord): Uint8Array => encode(record, value)
export const decodeRecord = (bytes: Uint8Array): AlonceRecord => decode(record, bytes)
