import { encodeConfiguration } from '../../core/configuration.ts'
import { NO_DATA } from '../../core/entry.ts'
import type { MsgSnap } from '../../core/messages.ts'
import { isLogFailure } from '../../log/failure.ts'
import type { HeldSnapshot } from '../../log/held-snapshot.ts'
import type { RaftLog } from '../../log/log.ts'
import type { SnapshotPart, SnapshotRefusal } from '../ports.ts'
import { Incoming, type IncomingPorts } from './incoming.ts'
import { Abandoned, type Tasks } from './tasks.ts'

export interface ReceiverPorts extends IncomingPorts {
  readonly log: RaftLog
  readonly tasks: Tasks
  /** Why no transfer may begin now. */
  readonly objection: () => SnapshotRefusal | undefined
  /** The protocol decides whether the snapshot is installed. The callee releases `staged`. */
  readonly complete: (message: MsgSnap, staged: HeldSnapshot) => void
}

/** Receives one snapshot at a time into a temporary file. A later transfer replaces an earlier one. */
export class SnapshotReceiver {
  readonly #ports: ReceiverPorts
  /** Kept after its end, to answer parts that are sent again. */
  #incoming: Incoming | undefined

  constructor(ports: ReceiverPorts) {
    this.#ports = ports
  }

  handle(part: SnapshotPart): void {
    const order = this.#incoming?.compare(part) ?? 1
    if (order > 0) this.#begin(part)
    if (order >= 0) this.#incoming?.handle(part)
  }

  tick(): void {
    this.#incoming?.tick()
  }

  abandon(): void {
    this.#incoming?.abandon()
  }

  #begin(part: SnapshotPart): void {
    this.abandon()
    this.#incoming = new Incoming(this.#ports, part)
    const objection = this.#ports.objection()
    if (objection) this.#incoming.refuse(objection)
    else this.#ports.tasks.add(this.#stage(this.#incoming, part))
  }

  async #stage(incoming: Incoming, { from, to, term, index, snapshotTerm, configuration }: SnapshotPart): Promise<void> {
    const { log, complete } = this.#ports
    const last = { index, term: snapshotTerm }
    try {
      const staged = await log.stageSnapshot({ ...last, configuration: encodeConfiguration(configuration) }, incoming.slices())
      if (incoming.isRefused) return await staged.release()
      incoming.acknowledge()
      complete({ type: 'MsgSnap', from, to, term, snapshot: { ...last, configuration, data: NO_DATA } }, staged)
    } catch (error) {
      if (isLogFailure(error, 'LOG_FULL')) incoming.refuse('disk-full')
      else if (!(error instanceof Abandoned)) throw error
    }
  }
}
