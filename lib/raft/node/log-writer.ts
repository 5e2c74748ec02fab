import type { Snapshot } from '../core/configuration.ts'
import { dataBytesOf, type Entry, type HardState, isConfChange, type LogIndex } from '../core/entry.ts'
import type { MsgStorageAppend } from '../core/messages.ts'
import { isLogFailure, type Shortage } from '../log/failure.ts'
import type { RaftLog } from '../log/log.ts'
import type { Tasks } from './room/tasks.ts'

export interface LogWriterPorts {
  readonly log: RaftLog
  /** Installs a snapshot and the writes that follow it, and restores the state from it. */
  readonly install: (snapshot: Snapshot, follows: Durable) => Promise<void>
  /** `work` is durable: its responses may be sent. */
  readonly written: (work: MsgStorageAppend) => void
  readonly changed: () => void
  readonly tasks: Tasks
}

export interface Durable {
  readonly entries: readonly Entry[]
  readonly hardState: HardState | undefined
}

/** Far below the largest batch that the log accepts. */
const MAX_WRITE_BYTES = 8 * 1024 * 1024
/** Beyond it, responses that come without anything to write are dropped, as the network might drop them. */
const MAX_QUEUED = 256

/**
 * Carries out the protocol's writes in order, one at a time. The writes that arrive meanwhile are joined into the next one (group
 * commit). That is safe: the result is the same as if they had been written one after the other without a crash in between.
 */
export class LogWriter {
  readonly #ports: LogWriterPorts
  #queue: MsgStorageAppend[] = []
  #busy = false
  #stopped = false
  #shortage: Shortage | undefined
  #stalledTicks = 0
  /** A new commit index alone needs no write of its own. It is written with the next one. */
  #deferred: HardState | undefined
  /** A change of members whose commit is not written yet. That can't wait: after a restart the member must know who has left. */
  #changeAt: LogIndex | undefined

  constructor(ports: LogWriterPorts) {
    this.#ports = ports
  }

  get isBusy(): boolean {
    return this.#busy || this.#queue.length > 0
  }

  /** There is a shortage. Nothing is written or acknowledged until a retry succeeds. */
  get isFull(): boolean {
    return this.#shortage !== undefined
  }

  get shortage(): Shortage | undefined {
    return this.#shortage
  }

  /** Ticks since it was last idle or ended a write. */
  get stalledTicks(): number {
    return this.#stalledTicks
  }

  get queuedBytes(): number {
    return this.#queue.reduce((sum, { entries }) => sum + dataBytesOf(entries), 0)
  }

  get isInstalling(): boolean {
    return this.#queue.some(({ snapshot }) => snapshot !== undefined)
  }

  enqueue(work: MsgStorageAppend): void {
    // While the disk is full or hangs, each heartbeat leads to one more. Entries are limited by the leader's flow control.
    if (this.#queue.length >= MAX_QUEUED && work.entries.length === 0 && !work.hardState && !work.snapshot) return
    this.#queue.push(work)
    if (!this.isFull) this.#start()
  }

  tick(): void {
    this.#stalledTicks = this.isBusy ? this.#stalledTicks + 1 : 0
  }

  /** After the disk was full: tries again. */
  retry(): void {
    if (this.isFull) this.#start()
  }

  stop(): void {
    this.#stopped = true
    this.#queue = []
  }

  #start(): void {
    if (this.#busy || this.#stopped || this.#queue.length === 0) return
    this.#busy = true
    this.#ports.tasks.add(this.#run())
  }

  async #run(): Promise<void> {
    while (this.#queue.length > 0 && !this.#stopped) {
      const works = this.#next()
      try {
        await this.#write(works)
      } catch (error) {
        if (this.#stopped) return
        if (!isLogFailure(error, 'LOG_FULL')) throw error
        this.#shortage = error.shortage ?? 'room'
        break
      }
      if (this.#stopped) return
      this.#shortage = undefined
      this.#stalledTicks = 0
      this.#queue.splice(0, works.length)
      for (const work of works) this.#ports.written(work)
      this.#ports.changed()
    }
    this.#busy = false
    this.#ports.changed()
  }

  /** The writes that are joined into one. A snapshot is written alone. */
  #next(): readonly MsgStorageAppend[] {
    let bytes = 0
    const end = this.#queue.findIndex((work, i) => {
      for (const { data } of work.entries) bytes += data.length
      return i > 0 && (work.snapshot !== undefined || this.#queue[0]?.snapshot !== undefined || bytes > MAX_WRITE_BYTES)
    })
    return this.#queue.slice(0, end < 0 ? this.#queue.length : end)
  }

  async #write(works: readonly MsgStorageAppend[]): Promise<void> {
    const hardState = works.findLast((work) => work.hardState !== undefined)?.hardState ?? this.#deferred
    const [first] = works
    if (first?.snapshot) {
      await this.#ports.install(first.snapshot, { entries: first.entries, hardState })
      this.#deferred = undefined
      return
    }
    if (!works.some(({ mustSync }) => mustSync) && !this.#commitsChange(hardState)) {
      this.#deferred = hardState
      return
    }
    const entries = joined(works)
    await this.#ports.log.append({ entries, hardState })
    this.#changeAt = entries.findLast(isConfChange)?.index ?? this.#changeAt
    if (this.#commitsChange(hardState)) this.#changeAt = undefined
    this.#deferred = undefined
  }

  #commitsChange(hardState: HardState | undefined): boolean {
    return hardState !== undefined && this.#changeAt !== undefined && hardState.commit >= this.#changeAt
  }
}

/** The entries of each write replace those of earlier ones from their first index on. */
function joined(works: readonly MsgStorageAppend[]): readonly Entry[] {
  let entries: Entry[] = []
  for (const work of works) {
    const first: LogIndex | undefined = work.entries[0]?.index
    if (first === undefined) continue
    const start = entries[0]?.index ?? first
    entries = first <= start ? [...work.entries] : [...entries.slice(0, first - start), ...work.entries]
  }
  return entries
}
