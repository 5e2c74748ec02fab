import { asBuffer, encodeObject, readWhole, writeWhole } from '../core/encoding.ts'
import type { LogIndex } from '../core/entry.ts'
import { invariant } from '../core/invariant.ts'
import { decodeConfChange } from '../core/membership-change.ts'
import { afterChange, decodeGroup, type GroupRecord } from '../group/record.ts'
import { decodeBatch } from './batch.ts'
import { isOutOfMemory } from './memory.ts'
import type { NodeSettings } from './options.ts'
import type { Answer } from './outcomes.ts'
import { lengthPrefixed, unprefixed } from './pieces.ts'
import type { ApplyMoment, StateMachine } from './ports.ts'
import { assertVersionKnown, CommandUnknown, VersionUnknown } from './versions.ts'

/** The state that every member rebuilds from the log: the state machine's, the time and the group's record. */
export class ReplicatedState {
  readonly #machine: StateMachine
  readonly #settings: NodeSettings
  #group: GroupRecord
  #timeMs: number

  constructor(machine: StateMachine, settings: NodeSettings, group: GroupRecord) {
    this.#group = group
    this.#timeMs = group.foundedAtMs
    this.#machine = machine
    this.#settings = settings
  }

  get group(): GroupRecord {
    return this.#group
  }

  /** The cluster time of the last entry. */
  get timeMs(): number {
    return this.#timeMs
  }

  /** The version of the transitions that is in force. It never decreases. */
  get version(): number {
    return this.#group.version
  }

  get dueAtMs(): number | undefined {
    return this.#machine.dueAtMs()
  }

  /** Applies the entry at `index`. Returns the answers to its commands, in their order. */
  apply(data: Uint8Array, index: LogIndex): readonly Answer[] {
    const { version, timeMs, commands } = decodeBatch(data)
    assertVersionKnown(version, this.#settings.version, index)
    invariant(version >= this.version, () => `entry ${index} goes back to version ${version} from ${this.version}`)
    invariant(timeMs >= this.#timeMs, () => `cluster time goes back from ${this.#timeMs} to ${timeMs}`)
    this.#timeMs = timeMs
    if (version > this.version) this.#group = { ...this.#group, version }
    this.#machine.advanceTo(timeMs)
    const moment = { timeMs, version, index }
    return commands.map((command) => this.#answer(command, moment))
  }

  /** Applies what a configuration change says about the record. */
  applyChange(data: Uint8Array): void {
    this.#group = afterChange(this.#group, decodeConfChange(data))
  }

  #answer(command: Uint8Array, moment: ApplyMoment): Answer {
    try {
      return { outcome: 'executed', reply: this.#machine.apply(command, moment), index: moment.index, timeMs: moment.timeMs }
    } catch (error) {
      if (error instanceof CommandUnknown || isOutOfMemory(error)) throw error
      // The command is in the log for good: to stop here would stop every member, and again at each start.
      return { outcome: 'failed', error }
    }
  }

  /** The state as of this call. The pieces are encoded one at a time. A caller that stops early must call `return()`. */
  snapshot(): IterableIterator<Uint8Array> {
    return lengthPrefixed([this.#head()], this.#machine.snapshot())
  }

  /** The first snapshot of a group, around the pieces of a state machine. */
  async *founding(pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): AsyncGenerator<Uint8Array, void, void> {
    yield* lengthPrefixed([this.#head()])
    for await (const piece of pieces) yield* lengthPrefixed([piece])
  }

  /** time (8), the group's record. */
  #head(): Uint8Array {
    const head = Buffer.alloc(8)
    writeWhole(head, this.#timeMs, 0)
    return Buffer.concat([head, encodeObject(this.#group)])
  }

  #readHead(head: Buffer): void {
    const group = decodeGroup(head.subarray(8))
    const [needed, known] = [group.version, this.#settings.version]
    if (needed > known) throw new VersionUnknown('The snapshot was taken under', { needed, known })
    this.#timeMs = readWhole(head, 0)
    this.#group = group
  }

  /** Without bytes: the state before the first entry. */
  async restore(stream: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<void> {
    const pieces = unprefixed(stream)
    const head = await pieces.next()
    this.#timeMs = this.#group.foundedAtMs
    if (!head.done) this.#readHead(asBuffer(head.value))
    await this.#machine.restore(pieces)
  }
}
