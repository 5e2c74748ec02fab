import { isDeepStrictEqual } from 'node:util'
import { crc32 } from 'node:zlib'
import type { Command, Reply } from '../../lib/records/command.ts'
import type { AlonceRecord, RecordKey } from '../../lib/records/record.ts'
import { keptLonger } from '../../lib/server/state/recovery.ts'
import { decodeRecord, decodeReply, decodeRequest, encodeRecord } from '../../lib/stores/raft/codec.ts'
import { verify } from '../../test/simulation/violation.ts'
import type { Applied, AppliedEntry } from './inside/witness.ts'
import type { Journal } from './journal.ts'
import { checked, type Execution, type Known, UNKNOWN } from './rules.ts'

/** What has happened to a key between a client's request and its answer. */
interface Span {
  readonly key: RecordKey
  readonly records: (AlonceRecord | undefined)[]
  readonly executions: Execution[]
}

/**
 * Checks that what the clients see is linearizable. As in the simulation no order is searched for, since the log claims to be one: it
 * must keep the rules, and every answer must be in it, between the request and the answer.
 */
export class History {
  commands = 0
  restores = 0
  readonly #journal: Journal
  readonly #known = new Map<RecordKey, Known>()
  readonly #spans = new Set<Span>()
  #undo: { readonly index: number; readonly key: RecordKey; readonly known: Known }[] | undefined
  #highestFence = 0
  #lostFence = 0

  constructor(journal: Journal) {
    this.#journal = journal
  }

  get keys(): readonly RecordKey[] {
    return [...this.#known.keys()]
  }

  /** Checks all that has been applied by now, and returns the last index. */
  catchUp(): number {
    for (const entry of this.#journal.news()) {
      for (const applied of entry.commands) this.#apply(applied, entry)
      const { size } = this.#known
      verify(entry.records === size, () => `Lost or changed: ${entry.records} records at entry ${entry.index}, not ${size}`)
    }
    return this.#journal.index
  }

  async execute<R extends Reply>({ key, type, owner }: Command, send: () => Promise<R>): Promise<R> {
    const [answer, { executions }] = await this.#during(key, send)
    const isIt = ({ request: { command }, reply }: Execution): boolean =>
      command.type === type && command.owner === owner && isDeepStrictEqual(reply, answer)
    verify(executions.some(isIt), () => `Not in the log: ${type} of ${key} by ${owner} is answered ${JSON.stringify(answer)}`)
    return answer
  }

  async read(key: RecordKey, send: () => Promise<AlonceRecord | undefined>): Promise<AlonceRecord | undefined> {
    const [seen, { records }] = await this.#during(key, send)
    verify(
      records.some((record) => isDeepStrictEqual(record, seen)),
      () => `Stale read: ${key} is read in version ${seen?.version}, and had ${records[0]?.version} before the request`,
    )
    return seen
  }

  /** Call it before a backup is taken. Returns the way back to the backup's index, for when all members are dead. */
  beforeBackup(): (index: number) => void {
    const least = this.catchUp()
    this.#undo = []
    return (index) => {
      verify(index >= least, () => `Stale backup: it ends at entry ${index}, and ${least} was applied before the request`)
      this.catchUp()
      for (const undo of this.#undo?.reverse() ?? []) if (undo.index > index) this.#set(undo.key, undo.known)
      this.#undo = undefined
      this.#lostFence = this.#highestFence
      this.#journal.expectNewCluster()
      this.restores++
    }
  }

  /** A restore keeps operations longer by the time that it skips. */
  leap(ms: number): void {
    for (const [key, known] of this.#known) {
      if (known.record?.kind !== 'once') continue
      const bytes = encodeRecord(keptLonger(known.record, ms))
      const model = known.model.endsAtMs ? { ...known.model, endsAtMs: known.model.endsAtMs + ms } : known.model
      this.#set(key, { ...known, model, record: decodeRecord(bytes), checksum: crc32(Buffer.from(bytes).toString('base64')) })
    }
  }

  async #during<T>(key: RecordKey, send: () => Promise<T>): Promise<[T, Span]> {
    this.catchUp()
    const span: Span = { key, records: [this.#known.get(key)?.record], executions: [] }
    this.#spans.add(span)
    try {
      const answer = await send()
      this.catchUp()
      return [answer, span]
    } finally {
      this.#spans.delete(span)
    }
  }

  #apply([asked, before, answered, after]: Applied, { index, timeMs }: AppliedEntry): void {
    const request = decodeRequest(Buffer.from(asked, 'base64'))
    const execution = { request, reply: decodeReply(Buffer.from(answered, 'base64')), timeMs, after }
    const { key } = request.command
    const known = this.#known.get(key) ?? UNKNOWN
    verify(before === known.checksum, () => `Lost or changed: entry ${index} does not find ${key} as its last command left it`)
    this.#undo?.push({ index, key, known })
    this.#set(key, checked(known, execution, this.#lostFence))
    for (const span of this.#spans) if (span.key === key) span.executions.push(execution)
    this.commands++
  }

  #set(key: RecordKey, known: Known): void {
    if (known.record) this.#known.set(key, known)
    else this.#known.delete(key)
    this.#highestFence = Math.max(this.#highestFence, known.record?.fence ?? 0)
    for (const span of this.#spans) if (span.key === key) span.records.push(known.record)
  }
}
