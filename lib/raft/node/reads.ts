import { type LogIndex, type MemberId, NONE } from '../core/entry.ts'
import type { RaftCore } from '../core/raft-core.ts'
import type { ReadState } from '../core/ready.ts'
import type { ToldTime } from './cluster-time.ts'
import { type NotExecuted, notExecuted } from './outcomes.ts'

/** `ready`: during this call, the state contains everything that was acknowledged before the read was requested. Only a leader tells the time. */
export type ReadOutcome =
  { readonly outcome: 'ready'; readonly index: LogIndex; readonly time: ToldTime | undefined } | NotExecuted

export type ReadDone = (outcome: ReadOutcome) => void

interface PendingReads {
  readonly context: number
  readonly waiting: readonly ReadDone[]
  readonly deadline: number
  /** Undefined until the leader has answered. */
  index: LogIndex | undefined
}

/**
 * Reads without a write to the log (thesis §6.4). All reads of one turn share one `readIndex` request.
 *
 * The contexts of the requests start at a random number. Otherwise this member could, after a restart, mistake the answer to an old
 * request for the answer to a new one, and miss what was acknowledged in between.
 */
export class Reads {
  #queue: ReadDone[] = []
  #pending: PendingReads[] = []
  #nextContext: number

  constructor(fraction: number) {
    this.#nextContext = 1 + Math.floor(fraction * 2 ** 50)
  }

  get waiting(): number {
    return this.#queue.length + this.#pending.length
  }

  add(done: ReadDone): void {
    this.#queue.push(done)
  }

  /** Requests an index for all queued reads. */
  request(core: RaftCore, { deadline, lead }: { readonly deadline: number; readonly lead: MemberId }): void {
    if (this.#queue.length === 0) return
    const waiting = this.#queue
    this.#queue = []
    const context = this.#nextContext++
    if (core.readIndex(context) === 'pending') this.#pending.push({ context, waiting, deadline, index: undefined })
    else refuse(waiting, lead)
  }

  handleReadState({ context, index }: ReadState): void {
    const reads = this.#pending.find((other) => other.context === context)
    if (reads) reads.index = index
  }

  /** The state machine has applied everything up to `applied`. */
  serve(applied: LogIndex, time: ToldTime | undefined): void {
    const isDue = ({ index }: PendingReads): boolean => index !== undefined && index <= applied
    const due = this.#pending.filter(isDue)
    if (due.length === 0) return
    this.#pending = this.#pending.filter((reads) => !isDue(reads))
    for (const { waiting } of due) for (const done of waiting) done({ outcome: 'ready', index: applied, time })
  }

  /** The old leader may never answer. Reads that have their index can still be served. */
  leaderChanged(lead: MemberId): void {
    this.#refuse(({ index }) => index === undefined, lead)
  }

  expire(tick: number, lead: MemberId): void {
    this.#refuse(({ deadline }) => deadline <= tick, lead)
  }

  stop(): void {
    refuse(this.#queue, NONE)
    this.#queue = []
    this.#refuse(() => true, NONE)
  }

  #refuse(which: (reads: PendingReads) => boolean, lead: MemberId): void {
    const refused = this.#pending.filter(which)
    if (refused.length === 0) return
    this.#pending = this.#pending.filter((reads) => !refused.includes(reads))
    for (const { waiting } of refused) refuse(waiting, lead)
  }
}

function refuse(waiting: readonly ReadDone[], lead: MemberId): void {
  for (const done of waiting) done(notExecuted('not-leader', lead))
}
