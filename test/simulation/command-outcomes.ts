import type { Entry } from '../../lib/raft/core/entry.ts'
import { isBatch } from '../../lib/raft/node/applier.ts'
import { decodeBatch } from '../../lib/raft/node/batch.ts'
import type { CommandOutcome } from '../../lib/raft/node/outcomes.ts'
import { probeIn } from './probes.ts'
import { verify } from './violation.ts'

interface EntryId {
  readonly index: number
  readonly term: number
}

/**
 * Checks the answers to the probes' commands, each of which is sent once. "Not executed" must be certain at that moment: the command is
 * in no log, or another entry was committed at its index.
 */
export class CommandOutcomes {
  readonly #refused = new Set<number>()
  readonly #executed = new Set<number>()
  readonly #entries = new Map<number, EntryId>()
  /** The term of the entry that was applied at an index, if one was. */
  readonly #decided: (index: number) => number | undefined

  constructor(decided: (index: number) => number | undefined) {
    this.#decided = decided
  }

  /** An entry is on a disk for the first time. */
  placed({ index, term, ...entry }: Entry): void {
    for (const probe of probesIn({ index, term, ...entry })) {
      this.#entries.set(probe, { index, term })
      if (this.#refused.has(probe)) this.#verifyReplaced(probe)
    }
  }

  /** An entry is applied for the first time. */
  decided(entry: Entry): void {
    for (const probe of probesIn(entry)) {
      verify(!this.#executed.has(probe), () => `entry ${entry.index} executes a command for the second time`)
      verify(!this.#refused.has(probe), () => `entry ${entry.index} executes a command that was reported as not executed`)
      this.#executed.add(probe)
    }
  }

  told(probe: number, outcome: CommandOutcome['outcome']): void {
    if (outcome === 'unknown') return
    if (outcome !== 'not-executed') {
      verify(this.#executed.has(probe), () => `a command is answered "${outcome}" before it is applied`)
      return
    }
    verify(!this.#executed.has(probe), () => 'a command that was executed is reported as not executed')
    this.#refused.add(probe)
    this.#verifyReplaced(probe)
  }

  #verifyReplaced(probe: number): void {
    const entry = this.#entries.get(probe)
    if (!entry) return
    const winner = this.#decided(entry.index)
    verify(
      winner !== undefined && winner !== entry.term,
      () => `a command is reported as not executed, but entry ${entry.index} of term ${entry.term} may still be committed`,
    )
  }
}

const probesIn = (entry: Entry): readonly number[] =>
  isBatch(entry) ? decodeBatch(entry.data).commands.flatMap((command) => probeIn(command) ?? []) : []
