import type { ApplyMoment, StateMachine } from '../../lib/raft/node/ports.ts'
import { RecordMachine } from '../../lib/server/state/machine.ts'
import type { Execution } from './history.ts'
import { probeIn } from './probes.ts'
import { mixBytes } from './random.ts'

export interface MachineWorld {
  /** For the hash table. No two processes have the same. */
  readonly secret: string
  readonly advanced: (timeMs: number) => void
  readonly executed: (execution: Execution, version: number) => void
  /** Restoring a large state takes time, in which other things happen. */
  readonly restoring: () => Promise<void> | undefined
}

const POISON = new Error('This command makes the state machine throw.')

/** The production state machine, under observation. */
export class WatchedMachine implements StateMachine {
  readonly records: RecordMachine
  readonly #world: MachineWorld
  /** A hash of all commands and replies, in order. A second execution shows in it, even if the records recognise it. */
  digest = 0

  constructor(world: MachineWorld) {
    this.#world = world
    this.records = new RecordMachine({ random: { id: () => world.secret } })
  }

  advanceTo(timeMs: number): void {
    this.#world.advanced(timeMs)
    this.records.advanceTo(timeMs)
  }

  dueAtMs(): number | undefined {
    return this.records.dueAtMs()
  }

  apply(request: Uint8Array, moment: ApplyMoment): Uint8Array {
    const { index, timeMs, version } = moment
    this.digest = mixBytes(this.digest ^ timeMs ^ (version << 24), request)
    const probe = probeIn(request)
    if (probe !== undefined && probe % 8 === 0) throw POISON
    if (probe !== undefined) return request
    const reply = this.records.apply(request, moment)
    this.digest = mixBytes(this.digest, reply)
    this.#world.executed({ index, timeMs, request, reply }, version)
    return reply
  }

  snapshot(): Iterable<Uint8Array> {
    const [digest, pieces] = [Buffer.from(String(this.digest)), this.records.snapshot()]
    return (function* () {
      yield digest
      yield* pieces
    })()
  }

  restore(pieces: AsyncIterable<Uint8Array>): Promise<void> {
    return this.records.restore(this.#afterDigest(pieces))
  }

  async *#afterDigest(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, void> {
    let digest: number | undefined
    for await (const piece of pieces) {
      await this.#world.restoring()
      if (digest === undefined) digest = Number(Buffer.from(piece).toString())
      else yield piece
    }
    this.digest = digest ?? 0
  }
}
