import type { Snapshot } from '../../core/configuration.ts'
import type { LogIndex } from '../../core/entry.ts'
import { invariant } from '../../core/invariant.ts'
import type { Message, MsgSnap, MsgStorageAppend, StorageResponse } from '../../core/messages.ts'
import type { Shortage } from '../../log/failure.ts'
import type { HeldSnapshot } from '../../log/held-snapshot.ts'
import { type Durable, LogWriter } from '../log-writer.ts'
import type { RandomSource, SnapshotPart, SnapshotPartResp, SnapshotRefusal } from '../ports.ts'
import { Compactor, type CompactorPorts } from './compactor.ts'
import { SnapshotReceiver } from './receiver.ts'
import { type SenderPorts, SnapshotSender } from './sender.ts'
import { Tasks } from './tasks.ts'

export interface RoomPorts extends Omit<SenderPorts & CompactorPorts, 'tasks' | 'isFull' | 'neededAfter' | 'damaged'> {
  readonly random: RandomSource
  /** To the protocol, or to the member that it is addressed to. */
  readonly deliver: (message: Message | StorageResponse) => void
  /** The state was replaced by the leader's snapshot. */
  readonly installed: (index: LogIndex) => void
}

/** The one owner of what takes or frees room on a member's disk: writes, snapshots, compaction, and transfers both ways. */
export class LogRoom {
  readonly writer: LogWriter
  readonly #sender: SnapshotSender
  readonly #ports: RoomPorts
  readonly #tasks: Tasks
  readonly #compactor: Compactor
  readonly #receiver: SnapshotReceiver
  /** A snapshot that was received, until the protocol has declined it or it is installed. */
  #staged: HeldSnapshot | undefined
  #reported: Shortage | undefined
  #tick = 0
  /** A callback may stop the member in the middle of a turn. */
  #isStopped = false

  constructor(ports: RoomPorts) {
    const tasks = new Tasks(ports.failed)
    const written = ({ responses }: MsgStorageAppend): void => {
      for (const response of responses) ports.deliver(response)
    }
    const complete = (message: MsgSnap, staged: HeldSnapshot): void => {
      this.#staged = staged
      ports.deliver(message)
    }
    this.#ports = ports
    this.#tasks = tasks
    this.writer = new LogWriter({ ...ports, tasks, written, install: (snapshot, follows) => this.#install(snapshot, follows) })
    const damaged = (snapshot: LogIndex): void => this.#compactor.replace(snapshot)
    this.#sender = new SnapshotSender({ ...ports, tasks, damaged }, ports.random.fraction())
    this.#receiver = new SnapshotReceiver({ ...ports, tasks, complete, objection: () => this.#objection() })
    const isFull = (): boolean => this.writer.shortage === 'room'
    this.#compactor = new Compactor({ ...ports, isFull, neededAfter: () => this.#sender.neededAfter })
  }

  send(message: MsgSnap): void {
    if (!this.#isStopped) this.#sender.begin(message)
  }

  leaderChanged(): void {
    this.#sender.dropAll()
  }

  handle(message: SnapshotPart | SnapshotPartResp): void {
    if (message.type === 'SnapshotPart') this.#receiver.handle(message)
    else this.#sender.handle(message)
  }

  tick(): void {
    const { log, observer, settings } = this.#ports
    const { shortage } = this.writer
    this.writer.tick()
    this.#sender.tick()
    this.#receiver.tick()
    this.#compactor.tick()
    if (++this.#tick % settings.roomRetryTicks === 0) this.writer.retry()
    if (shortage === this.#reported) return
    this.#reported = shortage
    // A segment, or the waiting entries if they need a larger one; and a snapshot, without which the log only grows.
    const neededBytes = shortage === 'room' ? log.segmentBytes + this.writer.queuedBytes + log.snapshotBytes : 0
    observer.full?.(shortage !== undefined, neededBytes, shortage)
  }

  /** At the end of each turn, when the writer has everything that the protocol wants written. */
  tidy(): void {
    if (this.#isStopped || this.writer.isInstalling) return
    this.#releaseStaged()
    this.#compactor.advance()
  }

  /** Begins nothing more, and gives up the snapshots that are being taken, sent or received. */
  stop(): void {
    this.#isStopped = true
    this.writer.stop()
    this.#sender.dropAll()
    this.#receiver.abandon()
    this.#tasks.add(this.#compactor.interrupt())
  }

  /** After `stop`. Resolves when no operation on a file is running, and all files are closed. */
  async close(): Promise<void> {
    await this.#tasks.idle()
    this.#releaseStaged()
    await this.#tasks.idle()
    await this.#ports.log.close()
  }

  #objection(): SnapshotRefusal | undefined {
    if (this.writer.isFull) return 'disk-full'
    return this.#staged && 'busy'
  }

  #releaseStaged(): void {
    if (this.#staged) this.#tasks.add(this.#staged.release())
    this.#staged = undefined
  }

  /** The log first: after a crash in between, the state is restored from the snapshot in the log. */
  async #install({ index, configuration }: Snapshot, follows: Durable): Promise<void> {
    const { log, applier, installed } = this.#ports
    const staged = this.#staged
    invariant(staged?.meta.index === index, () => `the data of the snapshot at ${index} is missing`)
    await this.#compactor.interrupt()
    await log.installSnapshot(staged.meta, staged, follows)
    const slices = staged.read()
    await applier.restore({ index, configuration }, slices).finally(() => slices.return())
    installed(index)
  }
}
