import { after, type Entry, type HardState, type LogIndex, NO_INDEX, type SnapshotMeta, type Term } from '../core/entry.ts'
import type { Disk } from './disk.ts'
import { assertUsage, type Finding, ignoreShortage } from './failure.ts'
import { segmentName } from './files.ts'
import { MAX_FRAME_BYTES } from './frame.ts'
import type { HeldSnapshot } from './held-snapshot.ts'
import { encodedBytes, type LogBatch } from './records.ts'
import type { SegmentSpan } from './recovery.ts'
import { findGap, raiseTo } from './replay.ts'
import type { RetainedEntries } from './retained-entries.ts'
import type { SegmentWriter } from './segment.ts'
import type { Snapshots } from './snapshot.ts'
import type { Slices } from './snapshot-file.ts'

export interface Append {
  readonly entries?: readonly Entry[] | undefined
  readonly hardState?: HardState | undefined
}

/** What `openLog` creates a log from. */
export interface LogParts {
  readonly disk: Disk
  readonly entries: RetainedEntries
  readonly hardState: HardState
  readonly snapshots: Snapshots
  readonly writer: SegmentWriter
  /** All segments, oldest first; the writer appends to the last one. */
  readonly segments: readonly SegmentSpan[]
  readonly cut: Finding | undefined
}

/**
 * A member's log and hard state on its disk. Reads return only what is durable: a batch becomes visible when its write has ended.
 *
 * Batches are written one at a time, in the order of the calls; recovery relies on that. After `LOG_FULL` the batches that were
 * waiting fail too, since they continue the one that failed. After `LOG_FAILED` everything fails.
 */
export class RaftLog {
  readonly #disk: Disk
  readonly #entries: RetainedEntries
  readonly #snapshots: Snapshots
  readonly #writer: SegmentWriter
  /** The rest of an interrupted write that was removed at the start, for the operator. */
  readonly cut: Finding | undefined
  #hardState: HardState
  #olderSegments: readonly SegmentSpan[]
  /** The highest index of an entry in the current segment. */
  #highest: number
  #queue: Promise<unknown> = Promise.resolve()
  #removals: Promise<unknown> = Promise.resolve()
  /** The batches that were waiting when one failed get its error, since they continue it. */
  #lastFailure: unknown

  constructor(parts: LogParts) {
    this.#disk = parts.disk
    this.#entries = parts.entries
    this.#hardState = parts.hardState
    this.#snapshots = parts.snapshots
    this.#writer = parts.writer
    this.cut = parts.cut
    this.#olderSegments = parts.segments.slice(0, -1)
    this.#highest = parts.segments.at(-1)?.highest ?? 0
  }

  get hardState(): HardState {
    return this.#hardState
  }
  get snapshot(): SnapshotMeta | undefined {
    return this.#snapshots.current
  }
  get firstIndex(): LogIndex {
    return this.#entries.firstIndex
  }
  get lastIndex(): LogIndex {
    return this.#entries.lastIndex
  }

  get snapshotBytes(): number {
    return this.#snapshots.bytes
  }
  get segmentBytes(): number {
    return this.#writer.segmentBytes
  }
  get sizes(): Pick<RetainedEntries, 'bytesBetween' | 'indexBefore'> {
    return this.#entries
  }

  freeBytes(): Promise<number> {
    return this.#disk.freeBytes()
  }

  /** The last entry of the segments that `compact(upTo)` would remove; undefined if it would remove none. */
  removableTo(upTo: number): number | undefined {
    let last: number | undefined
    for (const { highest } of this.#olderSegments) {
      if (highest > upTo) break
      last = Math.max(last ?? 0, highest)
    }
    return last
  }

  /** Known for the entries that are kept and for the one before them. */
  term(index: LogIndex): Term | undefined {
    return this.#entries.term(index)
  }

  /** From `from` up to, but without, `to`. */
  entries(from: LogIndex, to: LogIndex): readonly Entry[] {
    return this.#entries.slice(from, to)
  }

  /** Resolves when all of it is durable. The entries replace everything from the first one's index on. */
  append({ entries = [], hardState }: Append): Promise<void> {
    if (entries.length === 0 && !hardState) return this.#enqueue(async () => undefined)
    return this.#enqueue(() => this.#write({ entries, hardState }))
  }

  /** Writes a snapshot of the state at an applied entry, while appends go on. The entries stay until `compact`. */
  async createSnapshot(meta: SnapshotMeta, slices: Slices): Promise<void> {
    const known = this.#entries.term(meta.index)
    assertUsage(known === meta.term, () => `entry ${meta.index} is of term ${known}, not ${meta.term}`)
    await this.#snapshots.write(meta, slices)
  }

  /** Writes a snapshot that has no effect until it is given to `installSnapshot`. The caller must release it either way. */
  stageSnapshot(meta: SnapshotMeta, slices: Slices): Promise<HeldSnapshot> {
    return this.#snapshots.stage(meta, slices)
  }

  /**
   * Installs a snapshot that the leader sent (the paper's figure 13), with the entries and the hard state that follow it. A log that
   * has the snapshot's last entry keeps the entries after it; any other log is replaced. The snapshot is written first. After a crash
   * between the two writes, `openLog` completes the installation.
   */
  async installSnapshot(
    meta: SnapshotMeta,
    data: Slices | HeldSnapshot,
    { entries = [], hardState }: Append = {},
  ): Promise<void> {
    if (this.snapshot?.index !== meta.index) await this.#snapshots.write(meta, data) // otherwise only the second write failed last time
    await this.#enqueue(async () => {
      const agrees = meta.index <= this.#entries.lastIndex && this.#entries.term(meta.index) === meta.term
      const { index, term } = meta
      assertUsage(agrees || index > this.#hardState.commit, () => `the snapshot at ${index} contradicts the committed log`)
      await this.#write({
        base: agrees ? undefined : { index, term },
        entries,
        hardState: raiseTo(meta, hardState ?? this.#hardState),
      })
    })
    // The installation is complete, and must not be repeated. The next compaction removes what this one could not.
    await this.compact(meta.index).catch(ignoreShortage)
  }

  readSnapshot(): AsyncGenerator<Uint8Array, void, void> {
    return this.#snapshots.read()
  }

  /**
   * Removes the entries up to `upTo`, which the snapshot must include, and the segments without other entries. It does not queue with
   * the batches: it is needed most when they fail for lack of room.
   */
  async compact(upTo: LogIndex): Promise<void> {
    const covered = Math.min(this.snapshot?.index ?? 0, this.lastIndex)
    assertUsage(upTo <= covered, () => `entries up to ${upTo} are to go, but the snapshot covers ${covered}`)
    this.#entries.compact(upTo)
    const removal = this.#removals.then(() => this.#removeSegments(upTo))
    this.#removals = removal.catch(() => undefined)
    await removal
  }

  async #removeSegments(upTo: LogIndex): Promise<void> {
    while (this.#olderSegments[0] && this.#olderSegments[0].highest <= upTo) {
      await this.#disk.remove(segmentName(this.#olderSegments[0].sequence))
      this.#olderSegments = this.#olderSegments.slice(1)
    }
  }

  /** Waits for the batches and compactions that were requested before. Work on snapshots must have ended. */
  async close(): Promise<void> {
    await Promise.all([this.#queue, this.#removals])
    await this.#writer.close()
    await this.#snapshots.close()
  }

  async #write(batch: LogBatch): Promise<void> {
    const { lastIndex } = this.#entries
    const snapshotIndex = this.#snapshots.current?.index ?? NO_INDEX
    const afterBase = batch.base?.index ?? lastIndex
    assertValidBatch(batch, { lastIndex: afterBase, hardState: this.#hardState, snapshotIndex })
    await this.#writeFrame(batch)
    if (batch.base) this.#entries.reset(batch.base)
    this.#entries.append(batch.entries)
    this.#highest = Math.max(this.#highest, this.#entries.lastIndex)
    if (batch.hardState) this.#hardState = batch.hardState
  }

  /** If the writer began a new segment, the previous one is recorded even if the batch then fails. */
  async #writeFrame(batch: LogBatch): Promise<void> {
    const sequence = this.#writer.sequence
    const { lastIndex } = this.#entries
    try {
      await this.#writer.write(batch, { nextIndex: after(lastIndex), hardState: this.#hardState })
    } finally {
      if (this.#writer.sequence !== sequence) {
        this.#olderSegments = [...this.#olderSegments, { sequence, highest: this.#highest }]
        this.#highest = lastIndex
      }
    }
  }

  #enqueue(act: () => Promise<void>): Promise<void> {
    const seen = this.#lastFailure
    const turn = this.#queue.then(async () => {
      if (seen !== this.#lastFailure) throw this.#lastFailure
      await act()
    })
    this.#queue = turn.catch((error: unknown) => {
      this.#lastFailure = error
    })
    return turn
  }
}

/** The state of the log just before a batch is written. */
interface LogState {
  readonly lastIndex: LogIndex
  readonly hardState: HardState
  readonly snapshotIndex: LogIndex
}

/** Stops a faulty member before it damages its log. Checked in production too. */
function assertValidBatch(batch: LogBatch, { lastIndex, hardState, snapshotIndex }: LogState): void {
  const bytes = encodedBytes(batch)
  assertUsage(bytes <= MAX_FRAME_BYTES, () => `a batch of ${bytes} bytes; ${MAX_FRAME_BYTES} is the most`)
  const gap = findGap(batch.entries, lastIndex)
  assertUsage(!gap, () => gap ?? '')
  const first = batch.entries[0]
  const kept = Math.max(hardState.commit, snapshotIndex)
  assertUsage(!first || first.index > kept, () => `entry ${first?.index} replaces one that is committed (up to ${kept})`)
  const last = batch.entries.at(-1)?.index ?? lastIndex
  if (batch.hardState) assertForward(hardState, batch.hardState, last)
}

function assertForward(from: HardState, to: HardState, lastIndex: LogIndex): void {
  assertUsage(to.term >= from.term, () => `the term goes back from ${from.term} to ${to.term}`)
  assertUsage(to.term > from.term || from.vote === 0 || to.vote === from.vote, () => `a second vote in term ${to.term}`)
  assertUsage(to.commit >= from.commit, () => `the commit index goes back from ${from.commit} to ${to.commit}`)
  assertUsage(to.commit <= lastIndex, () => `commit index ${to.commit} is beyond the last entry, ${lastIndex}`)
}
