import type { OnceComplete } from '../records/command.ts'
import type { Answer } from '../stores/raft/protocol.ts'

type Done = (answer: Answer) => void

/** From here on a burst of results may take longer to the disks than their clients wait. */
export const LARGE_RESULT_BYTES = 4096
/** Two followers on one line of 4 Mbit/s. */
const BYTES_PER_MS = 250
/** As for any command. */
const TIMEOUT_MS = 5000

/** How long the leader waits for the commit of so many bytes, in milliseconds. */
export const commitTimeoutMs = (bytes: number): number => TIMEOUT_MS + bytes / BYTES_PER_MS

/**
 * The large results that are on their way to the followers. All commands wait behind one, so its client hears nothing, and sends it again.
 * Each copy in the log would make that longer. So a copy gets the first one's answer, as if that had only been late.
 */
export class LargeResults {
  readonly #copies = new Map<string, Done[]>()

  /** @returns what takes the answer; `undefined`: it is a copy, and must not be submitted. An entry of an earlier `term` may be gone. */
  add({ key, owner, token }: OnceComplete, term: number, done: Done): Done | undefined {
    const id = JSON.stringify([term, key, owner, token])
    if (this.#copies.get(id)?.push(done)) return undefined
    const copies: Done[] = []
    this.#copies.set(id, copies)
    return (answer) => {
      this.#copies.delete(id)
      done(answer)
      // Its stamp may be older than the copy, and would set the client's idea of the time back.
      for (const copy of copies) copy({ outcome: answer.outcome, body: answer.body })
    }
  }
}
