import type { RecordKey } from '../../lib/records/record.ts'
import { decodeRecord, decodeReply, decodeRequest } from '../../lib/stores/raft/codec.ts'
import { type KeyState, stateIn, step, textOf } from './models.ts'
import { verify } from './violation.ts'

export interface Execution {
  readonly index: number
  readonly timeMs: number
  readonly request: Uint8Array
  readonly reply: Uint8Array
}

/**
 * Checks that what the clients see is linearizable (Herlihy and Wing, 1990). No order has to be searched for, since the log claims to
 * be one: every reply in it must be the model's, every answer must be in it, and at a place between request and answer. So sendings
 * without an answer, and late duplicates, are checked as strictly as the others.
 */
export class History {
  readonly #executions = new Map<number, Execution[]>()
  /** The model's states of each key, oldest first. */
  readonly #states = new Map<RecordKey, { readonly index: number; readonly state: KeyState }[]>()
  readonly #releasers = new Set<string>()
  operations = 0
  /** Late duplicates that took a free lock after their owner's release, because their sender's clock was ahead of the cluster's. */
  lateGrants = 0

  get keys(): Iterable<RecordKey> {
    return this.#states.keys()
  }

  stateAt(key: RecordKey, index: number): KeyState {
    return this.#states.get(key)?.findLast((known) => known.index <= index)?.state ?? { fence: 0 }
  }

  /** The next command of the log is executed, by the first member that does so. */
  executed(execution: Execution): void {
    const { index, timeMs } = execution
    const request = decodeRequest(execution.request)
    const { key, type, owner } = request.command
    const reply = fieldsOf(execution.reply)
    const known = this.stateAt(key, index)
    // A key's first fence is the store's choice.
    const before = known.fence === 0 ? { fence: Number(reply['fence'] ?? 1) - 1 } : known
    const [state, expected] = step(before, request, timeMs)
    for (const [field, value] of Object.entries(expected))
      verify(reply[field] === value, () => `${type} of ${key} by ${owner} has the ${field} ${reply[field]}, not ${value}`)
    if (state !== before) append(this.#states, key, { index, state })
    append(this.#executions, index, execution)
    this.operations++
    if (reply['outcome'] === 'released') this.#releasers.add(owner)
    if (state.fence > before.fence && request.firstSentAtMs !== undefined && this.#releasers.has(owner)) this.lateGrants++
  }

  /** `committed`: the highest committed index when the request was sent. */
  answered({ index, timeMs, request, reply }: Execution, committed: number): void {
    const isIt = (known: Execution): boolean =>
      known.timeMs === timeMs && Buffer.compare(known.request, request) === 0 && Buffer.compare(known.reply, reply) === 0
    verify(this.#executions.get(index)?.some(isIt) === true, () => `a client gets an answer that entry ${index} did not give it`)
    verify(index > committed, () => `a client is answered by entry ${index}, but ${committed} was committed before it asked`)
  }

  /** A member that has applied `index` has this record. */
  seen(key: RecordKey, index: number, record: Uint8Array | undefined): void {
    const [seen, expected] = [stateIn(record && decodeRecord(record)), this.stateAt(key, index)]
    for (const field of ['fence', 'owner', 'endsAtMs', 'result'] as const)
      verify(seen[field] === expected[field], () => `${key} has the ${field} ${seen[field]} at ${index}, not ${expected[field]}`)
  }
}

function fieldsOf(bytes: Uint8Array): Readonly<Record<string, unknown>> {
  const reply = decodeReply(bytes)
  return { ...reply, ...('holder' in reply && reply.holder), ...('result' in reply && { result: textOf(reply.result) }) }
}

function append<Key, Value>(lists: Map<Key, Value[]>, key: Key, value: Value): void {
  if (!lists.get(key)?.push(value)) lists.set(key, [value])
}
