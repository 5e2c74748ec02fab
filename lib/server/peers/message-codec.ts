import { asBuffer } from '../../raft/core/encoding.ts'
import type { PeerMessage } from '../../raft/node/ports.ts'

/**
 * The length of the JSON (4), the message as JSON with a length in place of each `data`, and those bytes. A message carries a whole
 * batch of commands, so its head costs little.
 */
export function encodeMessage(message: PeerMessage): Uint8Array {
  const parts: Uint8Array[] = []
  const head = withData(message, (data) => parts.push(data as Uint8Array) && (data as Uint8Array).length)
  const json = Buffer.from(`    ${JSON.stringify(head)}`)
  json.writeUInt32LE(json.length - 4)
  return parts.length === 0 ? json : Buffer.concat([json, ...parts])
}

/** @throws if it is no message */
export function decodeMessage(bytes: Uint8Array): PeerMessage {
  const buffer = asBuffer(bytes)
  let at = 4 + buffer.readUInt32LE(0)
  const message = withData(JSON.parse(buffer.toString('utf8', 4, at)) as PeerMessage, (length) => {
    at += length as number
    return buffer.subarray(at - (length as number), at)
  })
  if (at !== buffer.length) throw new Error('A message has another length than it says')
  return message as PeerMessage
}

function withData(message: PeerMessage, map: (data: unknown) => unknown): object {
  if ('entries' in message) return { ...message, entries: message.entries.map((entry) => ({ ...entry, data: map(entry.data) })) }
  return 'data' in message ? { ...message, data: map(message.data) } : message
}
