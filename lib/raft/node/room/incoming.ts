import type { Network, SnapshotPart, SnapshotRefusal } from '../ports.ts'
import { patienceTicks, type RoomSettings } from './settings.ts'
import { Abandoned } from './tasks.ts'

export interface IncomingPorts {
  readonly network: Network
  readonly settings: RoomSettings
}

/** The parts of one transfer, put in order. A part is acknowledged when the log has taken it, so only a few are in memory. */
export class Incoming {
  readonly #ports: IncomingPorts
  readonly #first: SnapshotPart
  readonly #waiting = new Map<number, SnapshotPart>()
  #received = 0
  #refused: SnapshotRefusal | undefined
  #silentTicks = 0
  #resume: (() => void) | undefined

  constructor(ports: IncomingPorts, first: SnapshotPart) {
    this.#ports = ports
    this.#first = first
  }

  get isRefused(): boolean {
    return this.#refused !== undefined
  }

  /** Positive for a part of a later transfer, negative for one of an earlier. A term has one leader, who counts upwards. */
  compare({ term, transfer }: SnapshotPart): number {
    return term - this.#first.term || transfer - this.#first.transfer
  }

  handle(part: SnapshotPart): void {
    this.#silentTicks = 0
    const ahead = part.position - this.#received
    const isNew = ahead >= 0 && ahead < this.#ports.settings.partsInFlight && !this.#waiting.has(part.position)
    if (isNew && !this.#refused) this.#waiting.set(part.position, part)
    else this.#respond()
    this.#resume?.()
  }

  /** The last part has no data. The caller acknowledges it, when the file is complete. */
  async *slices(): AsyncGenerator<Uint8Array, void, void> {
    while (!this.#refused) {
      const part = this.#waiting.get(this.#received)
      if (part?.isLast) return
      if (part) {
        yield part.data
        this.acknowledge()
      } else await new Promise<void>((resolve) => (this.#resume = resolve))
    }
    throw new Abandoned()
  }

  acknowledge(): void {
    if (this.#waiting.delete(this.#received++)) this.#respond()
  }

  tick(): void {
    if (++this.#silentTicks > patienceTicks(this.#ports.settings)) this.abandon()
  }

  refuse(reason: SnapshotRefusal): void {
    if (this.#refused) return
    this.#refused = reason
    this.abandon()
    this.#respond()
  }

  abandon(): void {
    this.#refused ??= 'abandoned'
    this.#waiting.clear()
    this.#resume?.()
  }

  #respond(): void {
    const { from: to, to: from, transfer } = this.#first
    this.#ports.network.send({ type: 'SnapshotPartResp', from, to, transfer, received: this.#received, refused: this.#refused })
  }
}
