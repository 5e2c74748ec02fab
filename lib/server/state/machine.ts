import { readable } from '../../check.ts'
import { isOutOfMemory } from '../../raft/node/memory.ts'
import type { ApplyMoment, StateMachine } from '../../raft/node/ports.ts'
import { CommandUnknown } from '../../raft/node/versions.ts'
import type { OnceRecord, RecordKey } from '../../records/record.ts'
import { type Random, systemRuntime } from '../../runtime.ts'
import { decodeRecord, decodeRequest, encodeRecord, encodeReply } from '../../stores/raft/codec.ts'
import { decide } from './decision.ts'
import { HASHES, type Hash, keyedHash } from './keyed-hash.ts'
import { markTime, markWrite } from './marks.ts'
import { keptLonger, type Recovery, recovered } from './recovery.ts'
import { ReplayBudget } from './replays.ts'
import { emptyState, piecesOf, type State, stateOf } from './snapshot.ts'
import type { Page } from './table.ts'

/** At a restart the cluster's time falls back to the last stamp: by so much a lease, or a record, may outlast its end. */
const LEASE_STAMP_MS = 1000
const SWEEP_EVERY_MS = 60_000
/** What a safe integer has room for beside a hash. */
const ORDERS = 2 ** 21

export interface RecordMachineOptions {
  /** After each write of a record. What it throws is dropped: the write has happened, and has to be answered. */
  readonly changed?: ((key: RecordKey, version: number) => void) | undefined
  /** For the secret of the hash table. Nothing depends on it but the order of `list`. Default: the system's. */
  readonly random?: Pick<Random, 'id'> | undefined
}

/** The transitions of `lib/records/` as Raft's state machine. The end of a lease is no event: the next command finds it ended. */
export class RecordMachine implements StateMachine {
  readonly #changed: RecordMachineOptions['changed']
  readonly #hash: Hash
  readonly #replays = new ReplayBudget()
  #state: State
  #sweepAtMs = 0

  constructor({ changed, random = systemRuntime.random }: RecordMachineOptions = {}) {
    this.#changed = changed
    this.#hash = keyedHash(random)
    this.#state = emptyState(this.#hash)
  }

  /** Records in memory: a purged one counts until it is swept, about a minute later. */
  get size(): number {
    return this.#state.table.size
  }

  /** The memory that keys and records lie in, without the index. */
  get bytes(): number {
    return this.#state.table.bytes
  }

  /** The last stamp. */
  get timeMs(): number {
    return this.#state.marks.timeMs
  }

  /** The cluster time before which nothing is granted; 0 if no backup was ever restored. */
  get grantsFromMs(): number {
    return this.#state.marks.grantsFromMs
  }

  /** The encoded record: a view that never changes, and must not be written to. */
  get(key: RecordKey): Uint8Array | undefined {
    const { table, marks } = this.#state
    return table.get(table.find(key), marks.timeMs)
  }

  /**
   * A page, which may be empty. From the cursor 0 on, a record that is there all the while comes once. Each process has an order of its
   * own, and its cursors say so: with another's the listing begins anew, rather than leave records out.
   */
  list(prefix: string, cursor: number): Page<RecordKey> {
    const order = (this.#hash(new Uint8Array(), 0, 0) % ORDERS) * HASHES
    const least = cursor >= order && cursor < order + HASHES ? cursor - order : 0
    const { records, next } = this.#state.table.list(prefix, least, this.#state.marks.timeMs) as Page<RecordKey>
    return { records, next: next === undefined ? undefined : order + next }
  }

  advanceTo(timeMs: number): void {
    markTime(this.#state.marks, timeMs)
    if (timeMs >= this.#sweepAtMs && this.#state.table.sweep(timeMs)) this.#sweepAtMs = timeMs + SWEEP_EVERY_MS
  }

  dueAtMs(): number | undefined {
    const { timeMs, leasesEndMs } = this.#state.marks
    const sweepAtMs = this.size > 0 ? Math.max(this.#sweepAtMs, timeMs + 1) : undefined
    if (leasesEndMs === 0 || timeMs > leasesEndMs) return sweepAtMs
    return Math.min(timeMs + LEASE_STAMP_MS, sweepAtMs ?? Number.POSITIVE_INFINITY)
  }

  apply(bytes: Uint8Array, { timeMs, index }: ApplyMoment): Uint8Array {
    const { table, marks } = this.#state
    markTime(marks, timeMs)
    const request = unlessUnfit(() => decodeRequest(bytes))
    if (!request) throw new CommandUnknown(index)
    const { command } = request
    const place = table.find(command.key)
    const stored = table.get(place, timeMs)
    if (command.type === 'once.begin' && !this.#replays.take(index, stored?.length ?? 0))
      return encodeReply({ refused: 'overloaded' })
    const decision = unlessUnfit(() => decide(request, stored, { marks, index }))
    if (!decision) return encodeReply({ refused: 'unreadable' })
    const { write, reply } = decision
    if (write) {
      table.set(place, write.bytes, write.record.purgeAtMs)
      markWrite(marks, command, write.record)
      readable(() => this.#changed?.(command.key, write.record.version))
    }
    return encodeReply(reply)
  }

  snapshot(): Iterable<Uint8Array> {
    return piecesOf(this.#state)
  }

  /** Until it has succeeded the old state stays. */
  async restore(pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<void> {
    this.#state = await stateOf(pieces, this.#hash)
    this.#sweepAtMs = 0
  }

  /** Makes a restored backup fit to found a new cluster. Not for a machine that a node runs. */
  recover(recovery: Recovery): void {
    const { table, marks } = this.#state
    this.#state = { table, marks: recovered(marks, recovery) }
    for (let next: number | undefined = 0; next !== undefined;) {
      const page = table.list('once/', next, marks.timeMs)
      for (const [key, bytes] of page.records) {
        const record = keptLonger(decodeRecord(bytes) as OnceRecord, recovery.timeMs - marks.timeMs)
        table.set(table.find(key), encodeRecord(record), record.purgeAtMs)
      }
      next = page.next
    }
  }
}

/** Undefined if the bytes are at fault, as they then are on every member. */
function unlessUnfit<T>(work: () => T): T | undefined {
  try {
    return work()
  } catch (error) {
    if (isOutOfMemory(error)) throw error
    return undefined
  }
}
