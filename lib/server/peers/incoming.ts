import type { Duplex } from 'node:stream'
import { NO_INDEX } from '../../raft/core/entry.ts'
import type { PeerMessage } from '../../raft/node/ports.ts'
import { systemClock } from '../../runtime.ts'
import { FrameReader, MAX_ANSWER_BYTES } from '../../stores/raft/frames.ts'
import { decodeMessage } from './message-codec.ts'

const HEARTBEAT_MS = 50

/**
 * Reads another member's connection. Pings and heartbeats wait behind a large message, so its parts stand in for them: otherwise an
 * entry that needs an election timeout for its way would depose every leader that sends it.
 */
export function readMessages(socket: Duplex, receive: (message: PeerMessage) => void): void {
  const reader = new FrameReader(MAX_ANSWER_BYTES)
  /** Like the first of the sender's term, come late: it commits nothing, and confirms no read. */
  let heartbeat: PeerMessage | undefined
  let dueAtMs = Number.NEGATIVE_INFINITY
  const take = (message: PeerMessage): void => {
    const { type, from, to } = message
    if (type === 'MsgApp' || type === 'MsgHeartbeat')
      heartbeat = { type: 'MsgHeartbeat', from, to, term: message.term, commit: NO_INDEX, round: 0 }
    receive(message)
  }
  const beat = (): void => {
    if (!heartbeat || systemClock.monotonic() < dueAtMs) return
    dueAtMs = systemClock.monotonic() + HEARTBEAT_MS
    receive(heartbeat)
  }
  const read = (chunk: Buffer): void => {
    const frames = reader.read(chunk)
    if (!frames) throw new Error('A message is too large, or damaged')
    if (frames.length === 0) beat()
    if (frames.length === 0 || frames.some(({ body }) => body.length === 0)) socket.write('.')
    for (const { body } of frames) if (body.length > 0) take(decodeMessage(body))
  }
  socket.on('end', () => socket.destroy())
  socket.on('data', (chunk: Buffer) => {
    try {
      read(chunk)
    } catch {
      socket.destroy()
    }
  })
}
