import { dataBytesOf } from '../../raft/core/entry.ts'
import type { MsgApp } from '../../raft/core/messages.ts'
import { systemClock } from '../../runtime.ts'
import { BYTES_PER_MS } from '../../stores/raft/protocol.ts'

/** Raft repeats a probe with every heartbeat. A connection loses nothing, and copies of large entries would block a slow one. */
export class Repeats {
  #last = { term: 0, prevLogIndex: 0, arrivedByMs: 0 }

  /** Whether the same entries may still be on their way. If not, they are from now on. */
  isNeedless({ term, prevLogIndex, entries }: MsgApp): boolean {
    if (entries.length === 0) return false
    const [last, nowMs] = [this.#last, systemClock.monotonic()]
    if (term === last.term && prevLogIndex === last.prevLogIndex && nowMs < last.arrivedByMs) return true
    this.#last = { term, prevLogIndex, arrivedByMs: nowMs + Math.floor(dataBytesOf(entries) / BYTES_PER_MS) }
    return false
  }
}
