import type { Configuration } from '../core/configuration.ts'
import { type Entry, isConfChange, type LogIndex } from '../core/entry.ts'
import type { MsgStorageApply, MsgStorageApplyResp } from '../core/messages.ts'
import type { Answer } from './outcomes.ts'
import type { MonotonicClock, NodeObserver } from './ports.ts'
import type { ReplicatedState } from './state.ts'

export interface ApplierPorts {
  readonly state: ReplicatedState
  readonly clock: MonotonicClock
  readonly observer: NodeObserver
  readonly changeConfiguration: (entry: Entry) => Configuration
  readonly applied: (entry: Entry, answers: readonly Answer[]) => void
  readonly respond: (response: MsgStorageApplyResp) => void
}

/** The last applied entry, and the configuration as of that entry. */
export interface AppliedTo {
  readonly index: LogIndex
  readonly configuration: Configuration
}

/** Applies committed entries in order, a limited number and for a limited time in each turn of the loop. */
export class Applier {
  readonly #ports: ApplierPorts
  #at: AppliedTo
  #queue: MsgStorageApply[] = []
  /** How many entries of the first message in the queue are applied. */
  #done = 0
  #paused = false

  constructor(ports: ApplierPorts, at: AppliedTo) {
    this.#ports = ports
    this.#at = at
  }

  get at(): AppliedTo {
    return this.#at
  }

  /** While a snapshot is being restored, the state must not be read or changed. */
  get isPaused(): boolean {
    return this.#paused
  }

  get hasWork(): boolean {
    return this.#queue.length > 0 && !this.#paused
  }

  enqueue(work: MsgStorageApply): void {
    this.#queue.push(work)
  }

  /** The clock measures the work: what an entry costs depends on its commands, on what expires, and on the callbacks. */
  run(maxEntries: number, maxMs: number): void {
    if (!this.hasWork) return
    const { clock } = this.#ports
    const end = clock.monotonic() + maxMs
    for (let left = maxEntries; this.hasWork && left > 0 && clock.monotonic() < end; left--) {
      const work = this.#queue[0] as MsgStorageApply
      this.#apply(work.entries[this.#done++] as Entry)
      if (this.#done < work.entries.length) continue
      this.#queue.shift()
      this.#done = 0
      for (const response of work.responses) this.#ports.respond(response)
    }
  }

  #apply(entry: Entry): void {
    // A snapshot that includes the entry was installed while it waited.
    if (entry.index <= this.#at.index) return
    const { state, observer, changeConfiguration, applied } = this.#ports
    const configuration = isConfChange(entry) ? changeConfiguration(entry) : this.#at.configuration
    if (isConfChange(entry)) state.applyChange(entry.data)
    const answers = isBatch(entry) ? state.apply(entry.data, entry.index) : NO_ANSWERS
    this.#at = { index: entry.index, configuration }
    observer.applied?.(entry)
    applied(entry, answers)
  }

  async restore(at: AppliedTo, pieces: Iterable<Uint8Array> | AsyncIterable<Uint8Array>): Promise<void> {
    this.#paused = true
    await this.#ports.state.restore(pieces)
    this.#at = at
    this.#paused = false
    this.#ports.observer.restored?.(at.index)
  }
}

/** False for a configuration change and for the no-op of a new leader. */
export const isBatch = (entry: Entry): boolean => !isConfChange(entry) && entry.data.length > 0

const NO_ANSWERS: readonly Answer[] = Object.freeze([])
