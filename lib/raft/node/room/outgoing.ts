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
  #retryTicks: number
  #isCancelled = false
  #resume: (() => void) | undefined

  constructor(ports: OutgoingPorts, transfer: number) {
    this.#ports = ports
    this.#transfer = transfer
    this.#retryTicks = ports.settings.partRetryTicks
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
    this.#stalledTicks = 0
    this.#resume?.()
    if (acknowledged.at(-1)?.isLast) this.#ports.ended('delivered')
  }

  tick(): void {
    const { network, settings, ended } = this.#ports
    const [oldest] = this.#inFlight
    if (++this.#silentTicks >= patienceTicks(settings)) ended('failed')
    else if (oldest && ++this.#stalledTicks >= this.#retryTicks) {
      // Only the oldest: the follower keeps the later ones. And ever more rarely: a slow network must not be given more.
      network.send(oldest)
      this.#stalledTicks = 0
      this.#retryTicks = Math.min(2 * this.#retryTicks, patienceTicks(settings) / 2)
    }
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
