import type { ServerResponse } from 'node:http'
import type { Timer } from '../../runtime.ts'
import { failureError } from '../../stores/raft/refusals.ts'

/** Before a request makes so many bytes. @throws AlonceError `STORE_UNAVAILABLE` if there is no room */
export type Reserve = (bytes: number) => void

export const SMALL_BYTES: number = 64 * 1024
/** More than one result unfolds to. */
const MAX_BYTES = 96 * 1024 * 1024
/** A client that takes no answer must not keep its room for good. */
const MAX_HOLD_MS = 120_000

/** What all large answers may hold together. Small ones always pass: in a flood of replays, leases are renewed and results stored. */
export class MemoryBudget {
  readonly #held = new Map<ServerResponse, number>()
  readonly #timer: Timer

  constructor(timer: Timer) {
    this.#timer = timer
  }

  /** Until the response has ended. */
  reserve(response: ServerResponse, bytes: number): void {
    if (bytes <= SMALL_BYTES) return
    // A begin may have been granted: its answer is large if the record has checkpoints.
    if (this.#heldBytes() + bytes > MAX_BYTES) throw failureError('The server', { outcome: 'overloaded' }, true)
    this.#held.set(response, (this.#held.get(response) ?? 0) + bytes)
    const { socket } = response.req
    const cancel = this.#timer.after(MAX_HOLD_MS, socket.destroy.bind(socket, undefined), 'background')
    response.once('close', cancel).once('close', () => this.#held.delete(response))
  }

  #heldBytes(): number {
    let sum = 0
    for (const [response, bytes] of this.#held) {
      // A response that waits behind another is not told that its connection has ended.
      if (response.req.socket.destroyed) this.#held.delete(response)
      else sum += bytes
    }
    return sum
  }
}
