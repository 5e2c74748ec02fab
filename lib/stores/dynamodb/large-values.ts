import { QueryCommand, UpdateItemCommand } from '@aws-sdk/client-dynamodb'
import { AlonceError } from '../../errors.ts'
import type {
  Command,
  Completed,
  OnceBegin,
  OnceCheckpoint,
  OnceComplete,
  OnceSettle,
  Reply,
  Started,
} from '../../records/command.ts'
import type { RecordKey, ResultPointer, StoredResult } from '../../records/record.ts'
import { DAY_MS, HELD_RETAIN_MS } from '../../records/time.ts'
import { sha256 } from '../../runtime.ts'
import type { Call } from '../call.ts'
import { TTL } from './expression.ts'
import { type Item, ttlSeconds } from './fields.ts'
import { address, MAX_RESULT_BYTES } from './item.ts'
import type { Table } from './table.ts'

/** A head of this size or less costs one write unit. */
const HEAD_BYTES = 1024
/** What the head needs besides its key and its result: owner, fingerprint, label, tombstone, numbers. */
const HEAD_ALLOWANCE = 420
const MAX_CHECKPOINT_BYTES_IN_HEAD = 256
/** An item has at most 400 KB, its address included. */
const PART_BYTES = 380 * 1024
const PARALLEL = 4
const MAX_REMEMBERED = 1000
/** An answer brings so much at most. */
const PAGE_BYTES = 1024 * 1024
/** The slowest line that large values are sent over: 4 Mbit/s, of which the encoding in JSON takes a quarter. */
export const MIN_BYTES_PER_MS = 375

/**
 * In the head a large checkpoint is this and its pointer. No other checkpoint begins like this: the id of its codec comes
 * first.
 */
const POINTER = '\u0000'
/** Each renewal lets the record live longer, but not its checkpoints. So they are kept for as long as an attempt may last. */
const MAX_ATTEMPT_MS = 30 * DAY_MS
/** Of the day for which they outlive the record. A retry that comes sooner need not write them all anew. */
const SLACK_MS = 3_600_000

/** Where the parts of a value lie, and until when. */
interface Storage {
  readonly key: RecordKey
  /** What the parts' sort keys begin with. */
  readonly prefix: string
  readonly purgeAtMs: number
  readonly call: Call
}

/**
 * Results and checkpoints that are too large for the head, as immutable items beside it: `result#<owner>#<SHA-256>#<nnnn>`
 * and `checkpoint#…` alike. They are written before the head that points to them. If that write fails, nobody
 * reads them, and their TTL deletes them.
 */
export class LargeValues {
  readonly #table: Table
  /** Until when the latest parts are kept. Written at each try, they would use up the capacity that their head needs. */
  readonly #written = new Map<string, number>()

  constructor(table: Table) {
    this.#table = table
  }

  /** The same command, with a pointer in place of a large value. `nowMs`: the latest time that it can be. */
  storeSeparately<C extends Command>(command: C, nowMs: number, call: Call): C | Promise<C> {
    if (command.type === 'once.complete' || command.type === 'once.settle')
      return this.#storeResult(command, nowMs, call) as C | Promise<C>
    if (command.type === 'once.checkpoint') return this.#storeCheckpoint(command, nowMs, call) as C | Promise<C>
    return command
  }

  /** The reply with its values, wherever they lie. @throws AlonceError `RECORD_UNREADABLE` when a part is missing or damaged */
  load(command: Command, reply: Reply, call: Call): Reply | Promise<Reply> {
    if (reply.outcome === 'completed' && 'result' in reply) return this.#loadCompleted(command.key, reply, call)
    if (reply.outcome === 'exists') return this.#loadExisting(command.key, reply, call)
    if (reply.outcome !== 'started' || !Object.values(reply.checkpoints).some(isPointer)) return reply
    return this.#loadCheckpoints(command as OnceBegin, reply, call)
  }

  /** @throws AlonceError `RECORD_UNREADABLE` when a part is missing or damaged */
  async loadResult(key: RecordKey, result: StoredResult, call: Call): Promise<StoredResult> {
    const pointer = result.body
    if (ArrayBuffer.isView(pointer)) return result
    return { ...result, body: (await this.#read(key, prefixOf('result', pointer), { pointer, call })).bytes }
  }

  #storeResult<C extends OnceComplete | OnceSettle>(command: C, nowMs: number, call: Call): C | Promise<C> {
    const { key, owner, result, retainMs } = command
    const { body } = result
    if (!ArrayBuffer.isView(body) || this.#fitsHead(command, body)) return command
    if (body.byteLength > MAX_RESULT_BYTES) throw tooLarge(key, body.byteLength)
    const pointer = pointerTo(owner, body)
    const storage = { key, prefix: prefixOf('result', pointer), purgeAtMs: nowMs + retainMs + DAY_MS, call }
    return this.#write(body, storage).then(() => ({ ...command, result: { ...result, body: pointer } }))
  }

  #storeCheckpoint(command: OnceCheckpoint, nowMs: number, call: Call): OnceCheckpoint | Promise<OnceCheckpoint> {
    const { key, owner, value, retainMs = HELD_RETAIN_MS } = command
    if (Buffer.byteLength(value) <= MAX_CHECKPOINT_BYTES_IN_HEAD && !isPointer(value)) return command
    const body = Buffer.from(value)
    const pointer = pointerTo(owner, body)
    const storage = { key, prefix: prefixOf('checkpoint', pointer), purgeAtMs: nowMs + MAX_ATTEMPT_MS + retainMs + DAY_MS, call }
    return this.#write(body, storage).then(() => ({ ...command, value: POINTER + JSON.stringify(pointer) }))
  }

  async #loadCompleted(key: RecordKey, reply: Completed, call: Call): Promise<Reply> {
    return { ...reply, result: await this.loadResult(key, reply.result, call) }
  }

  async #loadExisting(key: RecordKey, reply: Extract<Reply, { outcome: 'exists' }>, call: Call): Promise<Reply> {
    if (!isPointer(reply.value)) return reply
    return { ...reply, value: (await this.#readCheckpoint(key, reply.value, call)).text }
  }

  /** The record now lives longer than the attempt that wrote the checkpoints had planned, and so must they. */
  async #loadCheckpoints(command: OnceBegin, reply: Started, call: Call): Promise<Reply> {
    const { key } = command
    const retainMs = Math.max(command.retainMs, command.hold || command.reconcile || reply.epoch ? HELD_RETAIN_MS : 0)
    const purgeAtMs = reply.expiresAtMs - command.leaseMs + MAX_ATTEMPT_MS + retainMs + DAY_MS
    const load = async ([name, value]: [string, string]): Promise<[string, string]> => {
      if (!isPointer(value)) return [name, value]
      const { text, bytes, prefix, ttl } = await this.#readCheckpoint(key, value, call)
      if (ttl < ttlSeconds(purgeAtMs - SLACK_MS)) await this.#write(bytes, { key, prefix, purgeAtMs, call })
      return [name, text]
    }
    const entries: [string, string][] = []
    for (const group of inGroups(Object.entries(reply.checkpoints))) entries.push(...(await Promise.all(group.map(load))))
    return { ...reply, checkpoints: Object.fromEntries(entries) }
  }

  async #readCheckpoint(key: RecordKey, value: string, call: Call) {
    const pointer = pointerIn(value)
    const prefix = prefixOf('checkpoint', pointer)
    const { bytes, ttl } = await this.#read(key, prefix, { pointer, call })
    return { text: Buffer.from(bytes).toString(), bytes, prefix, ttl }
  }

  async #write(body: Uint8Array, { key, prefix, purgeAtMs, call }: Storage): Promise<void> {
    const parts = Array.from({ length: countOf(body) }, (_, index) => ({
      TableName: this.#table.name,
      // Four digits sort as their numbers do; six megabytes need seventeen parts.
      Key: address(this.#table.namespace, key, `${prefix}#${String(index).padStart(4, '0')}`),
      UpdateExpression: 'SET d = :d, #t = :t',
      ExpressionAttributeNames: TTL,
      ExpressionAttributeValues: {
        ':d': { B: body.subarray(index * PART_BYTES, (index + 1) * PART_BYTES) },
        ':t': { N: String(ttlSeconds(purgeAtMs)) },
      },
    }))
    // Those that are sent together share the line.
    const transferMs = Math.min(body.byteLength, PARALLEL * PART_BYTES) / MIN_BYTES_PER_MS
    const put = async (part: (typeof parts)[number]): Promise<void> => {
      const [written, id] = [this.#written, key + part.Key['sk']?.S]
      if ((written.get(id) ?? 0) > purgeAtMs - SLACK_MS) return
      const build = (): object => new UpdateItemCommand(part)
      // Sent twice it writes the same bytes, and changes nothing of the head: no write in the sense of `resent`.
      await this.#table.requests.deliver({ writes: false, build, transferMs }, call)
      if (written.set(id, purgeAtMs).size > MAX_REMEMBERED) written.delete(written.keys().next().value as string)
    }
    call.extend(body.byteLength / MIN_BYTES_PER_MS)
    call.onUpload(true)
    try {
      for (let from = 0; from < parts.length; from += PARALLEL) await Promise.all(parts.slice(from, from + PARALLEL).map(put))
    } finally {
      call.onUpload(false)
    }
  }

  async #read(key: RecordKey, prefix: string, { pointer, call }: { readonly pointer: ResultPointer; readonly call: Call }) {
    const items = await this.#query(key, prefix, { pointer, call })
    const parts = items.map((item) => item['d']?.B ?? new Uint8Array())
    const bytes = Buffer.concat(parts)
    if (parts.length !== pointer.count || bytes.byteLength !== pointer.bytes || sha256(bytes) !== pointer.sha256) {
      throw damaged(key, `${parts.length} of ${pointer.count} parts, ${bytes.byteLength} of ${pointer.bytes} bytes`)
    }
    return { bytes, ttl: Number(items[0]?.['ttl']?.N) }
  }

  async #query(
    key: RecordKey,
    prefix: string,
    { pointer, call }: { readonly pointer: ResultPointer; readonly call: Call },
  ): Promise<Item[]> {
    const { pk } = address(this.#table.namespace, key)
    const items: Item[] = []
    let from: Item | undefined
    const transferMs = Math.min(pointer.bytes, PAGE_BYTES) / MIN_BYTES_PER_MS
    call.extend(pointer.bytes / MIN_BYTES_PER_MS)
    do {
      const input = {
        TableName: this.#table.name,
        ConsistentRead: true,
        KeyConditionExpression: 'pk = :pk AND begins_with(sk, :prefix)',
        ExpressionAttributeValues: { ':pk': pk as Item[string], ':prefix': { S: `${prefix}#` } },
        ExclusiveStartKey: from,
      }
      const request = { writes: false, build: () => new QueryCommand(input), transferMs }
      const answer = await this.#table.requests.deliver<{ Items?: Item[]; LastEvaluatedKey?: Item }>(request, call)
      if (answer.refused) break
      items.push(...(answer.output.Items ?? []))
      from = answer.output.LastEvaluatedKey
    } while (from && items.length <= pointer.count)
    return items
  }

  #fitsHead(command: OnceComplete | OnceSettle, body: Uint8Array): boolean {
    const { key, result } = command
    const token = 'token' in command ? (command.token ?? '') : ''
    const texts = `${this.#table.namespace}/${key}${result.codec}${token}${result.traceparent ?? ''}`
    return Buffer.byteLength(texts) + HEAD_ALLOWANCE + body.byteLength <= HEAD_BYTES
  }
}

const isPointer = (value: string): boolean => value.startsWith(POINTER)

/** One owner has many checkpoints, and two results when a transaction was refused: so each is named after its content. */
const prefixOf = (kind: 'result' | 'checkpoint', { owner, sha256 }: ResultPointer): string => `${kind}#${owner}#${sha256}`

const countOf = (body: Uint8Array): number => Math.ceil(body.byteLength / PART_BYTES)

const pointerTo = (owner: string, body: Uint8Array): ResultPointer => ({
  owner,
  count: countOf(body),
  bytes: body.byteLength,
  sha256: sha256(body),
})

const tooLarge = (key: RecordKey, bytes: number): AlonceError =>
  new AlonceError(
    'RESULT_TOO_LARGE',
    `The result takes ${bytes} bytes, the store keeps at most ${MAX_RESULT_BYTES}. Return a reference instead of the data.`,
    { key },
  )

const damaged = (key: RecordKey, found: string): AlonceError =>
  new AlonceError(
    'RECORD_UNREADABLE',
    `A stored result or checkpoint of "${key}" is damaged (${found}). That work was done. Restore its items: to forget the record would run it again.`,
    { key },
  )

const pointerIn = (value: string): ResultPointer => JSON.parse(value.slice(POINTER.length))

/** Of no more bytes than one part: those that are sent together share the line, and each has time for its own bytes only. */
function inGroups(checkpoints: readonly [string, string][]): [string, string][][] {
  const groups: [string, string][][] = []
  let sum = Number.POSITIVE_INFINITY
  for (const checkpoint of checkpoints) {
    const bytes = isPointer(checkpoint[1]) ? pointerIn(checkpoint[1]).bytes : 0
    sum += bytes
    if (sum > PART_BYTES) {
      groups.push([])
      sum = bytes
    }
    groups.at(-1)?.push(checkpoint)
  }
  return groups
}
