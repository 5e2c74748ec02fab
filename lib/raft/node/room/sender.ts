import type { LogIndex, MemberId } from '../../core/entry.ts'
import type { MsgSnap } from '../../core/messages.ts'
import type { RaftCore } from '../../core/raft-core.ts'
import { isLogFailure } from '../../log/failure.ts'
import type { RaftLog } from '../../log/log.ts'
import type { Network, NodeObserver, SnapshotPartResp, SnapshotRefusal } from '../ports.ts'
import { Outgoing } from './outgoing.ts'
import type { RoomSettings } from './settings.ts'
import type { Tasks } from './tasks.ts'

export interface SenderPorts {
  readonly log: RaftLog
  readonly core: Pick<RaftCore, 'reportSnapshot' | 'status'>
  readonly network: Network
  readonly observer: NodeObserver
  readonly settings: RoomSettings
  readonly tasks: Tasks
  readonly damaged: (snapshot: LogIndex) => void
}

/** The leader's side of catching up: sends snapshots, and knows which entries their receivers will need next. */
export class SnapshotSender {
  readonly #ports: SenderPorts
  readonly #transfers = new Map<MemberId, Outgoing>()
  /** What each follower has, or will have by its snapshot. Outlasts the transfer, since installing takes time too. */
  readonly #catchingUp = new Map<MemberId, LogIndex>()
  #lastNumber: number

  /** Numbers start at random, so that a response to an earlier process is not mistaken. */
  constructor(ports: SenderPorts, fraction: number) {
    this.#lastNumber = Math.floor(fraction * 2 ** 50)
    this.#ports = ports
  }

  /** If the log were cut past this entry, a follower would need another snapshot, and under load yet another. */
  get neededAfter(): number {
    return Math.min(...this.#catchingUp.values())
  }

  /** Replaces an earlier transfer to the same member. */
  begin(message: MsgSnap): void {
    const { to, snapshot } = message
    const { log, observer, tasks } = this.#ports
    const ended = (how: 'delivered' | 'failed'): void => this.#end(to, how)
    const refused = (reason: SnapshotRefusal): void => observer.snapshotRefused?.(to, reason)
    // A newer snapshot may have replaced it on the disk.
    if (log.snapshot?.index !== snapshot.index) {
      ended('failed')
      return
    }
    const transfer = new Outgoing({ ...this.#ports, ended, refused }, ++this.#lastNumber)
    this.#transfers.get(to)?.cancel()
    this.#transfers.set(to, transfer)
    this.#catchingUp.set(to, snapshot.index)
    const unread = (error: unknown): void => {
      if (!isLogFailure(error, 'LOG_DAMAGED')) throw error
      transfer.cancel() // it ends by silence, as after a refusal
      this.#ports.damaged(snapshot.index)
    }
    tasks.add(transfer.run(message).catch(unread))
  }

  handle(response: SnapshotPartResp): void {
    this.#transfers.get(response.from)?.handle(response)
  }

  tick(): void {
    const { log, core, settings } = this.#ports
    for (const transfer of this.#transfers.values()) transfer.tick()
    for (const [id, index] of this.#catchingUp) {
      const match = core.status().progress.find((progress) => progress.id === id)?.match ?? log.lastIndex
      if (match < index) continue
      if (log.sizes.bytesBetween(match, log.lastIndex) <= settings.keepBytes) this.#catchingUp.delete(id)
      else this.#catchingUp.set(id, match)
    }
  }

  /** For a member that no longer leads. */
  dropAll(): void {
    for (const transfer of this.#transfers.values()) transfer.cancel()
    this.#transfers.clear()
    this.#catchingUp.clear()
  }

  #end(to: MemberId, how: 'delivered' | 'failed'): void {
    this.#transfers.get(to)?.cancel()
    this.#transfers.delete(to)
    if (how === 'failed') this.#catchingUp.delete(to)
    this.#ports.core.reportSnapshot(to, how)
  }
}
