import type { Command } from '../records/command.ts'
import type { Answer } from '../stores/raft/protocol.ts'

type Done = (answer: Answer) => void

/** From here on a burst of values may take longer to the disks than their clients wait. */
const LARGE_BYTES = 4096
/** When the leader gives one up, it lets the next copy in. Enough for the largest result to two followers on one line of 4 Mbit/s. */
const LARGE_TIMEOUT_MS = 30_000

/** How long the leader waits for the commit of so many bytes, in milliseconds. `undefined`: as long as for any command. */
export const commitTimeoutMs = (bytes: number): number | undefined => (bytes > LARGE_BYTES ? LARGE_TIMEOUT_MS : undefined)

/**
 * The large results and steps that are on their way to the disks. All commands wait behind them, so their clients hear nothing, and send
 * them again. Each copy in the log would make that longer. So a copy gets the first one's answer, as if that had only been late.
 */
export class Copies {
  readonly #waiting = new Map<string, Done[]>()

  /** @returns what takes the answer; `undefined`: it is a copy, and must not be submitted. An entry of an earlier `term` may be gone. */
  admit(command: Command, term: number, done: Done): Done | undefined {
    const parts = identityOf(command)
    if (!parts) return done
    const id = JSON.stringify([term, command.key, command.owner, ...parts])
    if (this.#waiting.get(id)?.push(done)) return undefined
    const copies: Done[] = []
    this.#waiting.set(id, copies)
    return (answer) => {
      this.#waiting.delete(id)
      done(answer)
      // Its stamp may be older than the copy, and would set the client's idea of the time back.
      for (const copy of copies) copy({ outcome: answer.outcome, body: answer.body })
    }
  }
}

/** What the reply depends on, beside key and owner. Of two results the first counts, and both hear the same. Neither reply tells a lease. */
function identityOf(command: Command): readonly unknown[] | undefined {
  if (command.type === 'once.checkpoint' && command.value.length > LARGE_BYTES) return [command.name, command.value]
  const isLarge = command.type === 'once.complete' && (command.result.body as Uint8Array).length > LARGE_BYTES
  return isLarge ? [command.token] : undefined
}
