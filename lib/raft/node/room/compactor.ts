import { encodeConfiguration } from '../../core/configuration.ts'
import type { LogIndex, Term } from '../../core/entry.ts'
import { isLogFailure } from '../../log/failure.ts'
import type { RaftLog } from '../../log/log.ts'
import type { Applier } from '../applier.ts'
import type { NodeObserver } from '../ports.ts'
import type { ReplicatedState } from '../state.ts'
import type { RoomSettings } from './settings.ts'
import { Abandoned, Tasks } from './tasks.ts'

export interface CompactorPorts {
  readonly log: RaftLog
  readonly state: ReplicatedState
  readonly applier: Applier
  readonly observer: NodeObserver
  readonly settings: RoomSettings
  readonly isFull: () => boolean
  /** Followers that catch up need the entries after this one. */
  readonly neededAfter: () => number
  readonly changed: () => void
  readonly failed: (error: unknown) => void
}

/** Replaying a byte of the log takes up to this many times as long as restoring one. So neither dominates a start. */
const REPLAY_COST = 32
/** A snapshot that does not fit costs as much as one that does, so the pause doubles, this often. */
const MAX_DOUBLINGS = 6

/**
 * Takes snapshots while everything else goes on, and removes the entries that they replace.
 *
 * A snapshot needs room before it frees any. So the disk is looked at whenever a segment is complete, and once the log is about to
 * take the room of the next snapshot, that is taken at once. (A file of zeros as a reserve would be a third copy of the state.)
 */
export class Compactor {
  readonly #ports: CompactorPorts
  readonly #tasks: Tasks
  #measuredAt: number | undefined
  #damaged: LogIndex | undefined
  #isTight = false
  #pauseTicks = 0
  #failures = 0
  #isInterrupted = false

  constructor(ports: CompactorPorts) {
    this.#ports = ports
    this.#tasks = new Tasks(ports.failed)
  }

  tick(): void {
    if (this.#pauseTicks > 0) this.#pauseTicks--
  }

  /** Begins the next step, if one is due and none is in progress. */
  advance(): void {
    const step = this.#tasks.isIdle ? this.#nextStep() : undefined
    if (step !== undefined) this.#tasks.add(step.then(this.#ports.changed, (error: unknown) => this.#pause(error)))
  }

  /** For a damaged one. The state in memory may be the only whole copy, so the member must not stop. */
  replace(snapshot: LogIndex): void {
    if (snapshot <= (this.#damaged ?? 0)) return
    this.#damaged = snapshot
    this.#ports.observer.snapshotDamaged?.(snapshot)
  }

  /** Gives up a snapshot that is being taken. Resolves when no step is in progress. */
  interrupt(): Promise<void> {
    this.#isInterrupted = true
    return this.#tasks.idle()
  }

  #nextStep(): Promise<void> | undefined {
    const { log, applier, settings, isFull } = this.#ports
    const covered = log.snapshot?.index ?? 0
    const upTo = this.#dispensable(covered)
    if (upTo >= log.firstIndex) return log.compact(upTo)
    if (this.#pauseTicks > 0) return undefined
    // Segments may be left over although their entries are gone.
    if (log.removableTo(upTo) !== undefined) return log.compact(upTo)
    if (covered === this.#damaged && applier.at.index > covered) return this.#takeSnapshot()
    const removable = log.removableTo(applier.at.index) ?? 0
    const grown = log.sizes.bytesBetween(covered, applier.at.index)
    const wouldFree = removable > covered
    if (wouldFree && removable !== this.#measuredAt) return this.#measure(removable, grown)
    const isDue = grown >= Math.max(settings.snapshotAfterBytes, log.snapshotBytes / REPLAY_COST)
    return isDue || (wouldFree && (this.#isTight || isFull())) ? this.#takeSnapshot() : undefined
  }

  /** The last entry that need not be kept. */
  #dispensable(covered: number): LogIndex {
    const { log, settings, isFull, neededAfter } = this.#ports
    const wanted = Math.min(neededAfter(), log.sizes.indexBefore(covered, this.#isTight ? 0 : settings.keepBytes))
    return Math.max(wanted, log.sizes.indexBefore(covered, isFull() ? 0 : settings.maxKeepBytes)) as LogIndex
  }

  /** The state may have grown as much as the log, and the log goes on growing while the snapshot is written. */
  async #measure(at: number, grown: number): Promise<void> {
    const { log } = this.#ports
    this.#measuredAt = at
    this.#isTight = (await log.freeBytes()) < log.snapshotBytes + grown + 3 * log.segmentBytes
  }

  async #takeSnapshot(): Promise<void> {
    const { log, state, applier, observer } = this.#ports
    const { index, configuration } = applier.at
    const meta = { index, term: log.term(index) as Term, configuration: encodeConfiguration(configuration) }
    const slices = state.snapshot()
    this.#isInterrupted = false
    await log.createSnapshot(meta, this.#untilInterrupted(slices)).finally(() => slices.return?.())
    this.#failures = 0
    observer.snapshotTaken?.(index)
  }

  *#untilInterrupted(slices: Iterable<Uint8Array>): Generator<Uint8Array, void, void> {
    for (const slice of slices) {
      if (this.#isInterrupted) throw new Abandoned()
      yield slice
    }
  }

  #pause(error: unknown): void {
    if (error instanceof Abandoned) return
    if (!isLogFailure(error, 'LOG_FULL')) throw error
    const doublings = error.shortage === 'room' ? Math.min(this.#failures++, MAX_DOUBLINGS) : 0
    this.#pauseTicks = this.#ports.settings.roomRetryTicks * 2 ** doublings
  }
}
