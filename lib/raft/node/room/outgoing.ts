import { NO_DATA } from '../../core/entry.ts'
import type { MsgSnap } from '../../core/messages.ts'
import type { RaftLog } from '../../log/log.ts'
import type { Network, SnapshotPart, SnapshotPartResp, SnapshotRefusal } from '../ports.ts'
import { patienceTicks, type RoomSettings } from './settings.ts'

export interface OutgoingPorts {
  readonly log: RaftLog
  readonly network: Network
  readonly settings: RoomSettings
  readonly refused: (reason: SnapshotRefusal) => void
  readonly ended: (how: 'delivered' | 'failed') => void
}

/** The log's snapshot on its way to one follower. It is read from the disk as the follower acknowledges its parts. */
export class Outgoing {
  readonly #ports: OutgoingPorts
  readonly #transfer: number
  #inFlight: SnapshotPart[] = []
  #received = 0
  #silentTicks = 0
  #stalledTicks = 0
  /** The least time that a part has taken: what the line needs for one. */
  #quickestTicks: number | undefined
  #isCancelled = false
  #resume: (() => void) | undefined

  constructor(ports: OutgoingPorts, transfer: number) {
    this.#ports = ports
    this.#transfer = transfer
  }

  /** Resolves when the file is no longer needed. */
  async run(message: MsgSnap): Promise<void> {
    const { log, settings } = this.#ports
    for await (const data of log.readSnapshot()) {
      this.#send(message, data)
      while (this.#inFlight.length >= settings.partsInFlight) await new Promise<void>((resolve) => (this.#resume = resolve))
      if (this.#isCancelled) return
    }
    this.#send(message, NO_DATA)
  }

  handle({ transfer, received, refused }: SnapshotPartResp): void {
    if (transfer !== this.#transfer || this.#isCancelled) return
    if (refused) {
      // It ends by silence. If it ended now, the protocol would begin another with each heartbeat.
      this.cancel()
      this.#ports.refused(refused)
      return
    }
    if (received >= this.#received) this.#silentTicks = 0
    if (received <= this.#received) return
    const acknowledged = this.#inFlight.splice(0, received - this.#received)
    this.#received = received
    this.#quickestTicks = Math.min(this.#quickestTicks ?? this.#stalledTicks, this.#stalledTicks)
    this.#stalledTicks = 0
    this.#resume?.()
    if (acknowledged.at(-1)?.isLast) this.#ports.ended('delivered')
  }

  tick(): void {
    const { network, settings, ended } = this.#ports
    const [oldest] = this.#inFlight
    const lineTicks = Math.ceil(Math.min(1.5 * (this.#quickestTicks ?? 0), patienceTicks(settings) / 2))
    const retryTicks = Math.max(settings.partRetryTicks, lineTicks)
    if (++this.#silentTicks >= patienceTicks(settings)) ended('failed')
    // Only the oldest, for the follower keeps the later ones. And not while a slow line may still be carrying it.
    else if (oldest && ++this.#stalledTicks % retryTicks === 0) network.send(oldest)
  }

  cancel(): void {
    this.#isCancelled = true
    this.#inFlight = []
    this.#resume?.()
  }

  #send({ from, to, term, snapshot }: MsgSnap, data: Uint8Array): void {
    if (this.#isCancelled) return
    const { index, term: snapshotTerm, configuration } = snapshot
    const place = { transfer: this.#transfer, position: this.#received + this.#inFlight.length, isLast: data.length === 0 }
    const part: SnapshotPart = { type: 'SnapshotPart', from, to, term, ...place, index, snapshotTerm, configuration, data }
    this.#inFlight.push(part)
    this.#ports.network.send(part)
  }
}
