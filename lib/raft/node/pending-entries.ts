import type { Entry, LogIndex, MemberId, Term } from '../core/entry.ts'
import { type Answer, type NotExecuted, notExecuted, UNKNOWN } from './outcomes.ts'

/** A caller that waits for an entry. Exactly one of its methods is called, once. */
export interface Waiter {
  /** By the monotonic clock. */
  readonly deadline: number
  /** An earlier one, for when this member leads no more: the caller should turn to the next leader. */
  readonly deposedDeadline?: number
  /** A configuration change has no answer. */
  applied(answer: Answer | undefined): void
  end(outcome: NotExecuted | typeof UNKNOWN): void
}

interface PendingEntry {
  readonly term: Term
  /** In the order of the entry's commands. One that was answered leaves a gap. */
  readonly waiters: (Waiter | undefined)[]
}

/** The entries that this member has proposed and not yet applied, and the callers that wait for them. */
export class PendingEntries {
  readonly #entries = new Map<LogIndex, PendingEntry>()

  add({ index, term }: Pick<Entry, 'index' | 'term'>, waiters: Waiter[]): void {
    // This member may have led before, and now have put another entry at this index. Other members may still have the old one, and
    // another leader may commit it (the paper's figure 8).
    const replaced = this.#take(index)
    this.#entries.set(index, { term, waiters })
    for (const waiter of replaced) waiter?.end(UNKNOWN)
  }

  /** `entry` was applied, whoever proposed it. */
  applied({ index, term }: Entry, answers: readonly Answer[], lead: MemberId): void {
    const isOwn = this.#entries.get(index)?.term === term
    for (const [i, waiter] of this.#take(index).entries()) {
      if (isOwn) waiter?.applied(answers[i])
      else waiter?.end(notExecuted('superseded', lead))
    }
  }

  /** This member will not apply the entries up to `last`. */
  giveUp(last: number): void {
    for (const index of this.#entries.keys()) if (index <= last) for (const waiter of this.#take(index)) waiter?.end(UNKNOWN)
  }

  expire(now: number, isDeposed: boolean): void {
    for (const [index, { waiters }] of this.#entries) {
      for (const [i, waiter] of waiters.entries()) {
        if (!waiter || (isDeposed ? (waiter.deposedDeadline ?? waiter.deadline) : waiter.deadline) > now) continue
        waiters[i] = undefined
        waiter.end(UNKNOWN)
      }
      if (!waiters.some(Boolean)) this.#entries.delete(index)
    }
  }

  #take(index: LogIndex): readonly (Waiter | undefined)[] {
    const waiters = this.#entries.get(index)?.waiters.splice(0) ?? []
    this.#entries.delete(index)
    return waiters
  }
}
