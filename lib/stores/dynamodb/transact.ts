import { isUint8Array } from 'node:util/types'
import { type TransactWriteItem, TransactWriteItemsCommand } from '@aws-sdk/client-dynamodb'
import { AlonceError, configInvalid } from '../../errors.ts'
import type { Reply } from '../../records/command.ts'
import type { Fence, RecordKey } from '../../records/record.ts'
import type { Moment } from '../../records/time.ts'
import { sha256 } from '../../runtime.ts'
import type { Call } from '../call.ts'
import {
  type GuardItem,
  type ItemRefused,
  type TokenCompletion,
  type Transacted,
  type TransactItem,
  TransactionRefusedError,
  unknownIn,
  type Values,
} from '../transaction.ts'
import { contended } from './execute.ts'
import { type Item, memberName } from './fields.ts'
import { address, type Rules } from './item.ts'
import { MIN_BYTES_PER_MS } from './large-values.ts'
import { attemptRules, complete } from './operation-writes.ts'
import type { Answer, Request } from './resend.ts'
import { HeadItem, type Table } from './table.ts'

export interface TransactionTask {
  readonly command: TokenCompletion
  readonly items: readonly TransactWriteItem[]
  readonly call: Call
  readonly moment: Moment
}

/** How often others may change the record between our read and our write. */
const MAX_ROUNDS = 5

/**
 * A completion and the caller's items as one `TransactWriteItems`, the head first.
 *
 * As with every conditional write, the head's condition may refuse more than the transition does; then the transition decides
 * on the item that came back, and what it writes goes into another transaction. The first one was cancelled, or is still on its
 * way: only one of the two can find the attempt running.
 */
export async function transact(table: Table, task: TransactionTask): Promise<Transacted> {
  const { command, items, call, moment } = task
  const { key } = command
  const rules: Rules = attemptRules
  const head = new HeadItem(table, { key, rules, call })
  const send = (own: TransactWriteItem): Promise<Answer<unknown>> => {
    const request = transaction([own, ...items])
    call.extend(request.transferMs)
    return table.requests.deliver(request, call)
  }
  let answer = await send({ Update: head.updateOf(complete(command, moment)) })
  for (let round = 0; round < MAX_ROUNDS; round++) {
    if (!answer.refused) return { outcome: 'completed' }
    // After an earlier sending nobody knows whether the transaction was refused: that one may be on its way.
    if (answer.by) return call.resent ? { outcome: 'uncertain' } : { outcome: 'refused', ...answer.by }
    const before = answer.item ? head.decode(answer.item) : await head.read()
    const { record, reply } = rules.transition(before, command, { ...moment, resent: call.resent })
    if (record === undefined || record === before) return verdictOf(reply)
    answer = await send({ Update: head.replacementOf(record, before) })
  }
  throw contended(key, call)
}

/**
 * By its token DynamoDB recognises a transaction when it is sent again within ten minutes. The token is the same for the same
 * items only: DynamoDB refuses one token with two contents.
 */
function transaction(TransactItems: TransactWriteItem[]): Required<Request> {
  const content = JSON.stringify(TransactItems, bytesAsText)
  const ClientRequestToken = sha256(content).slice(0, 36)
  const build = (): object => new TransactWriteItemsCommand({ TransactItems, ClientRequestToken })
  return { writes: true, isTransaction: true, transferMs: Buffer.byteLength(content) / MIN_BYTES_PER_MS, build }
}

function verdictOf(reply: Reply): Transacted {
  if (reply.outcome === 'completed' || reply.outcome === 'lost' || reply.outcome === 'uncertain')
    return { outcome: reply.outcome }
  throw new AlonceError('RECORD_UNREADABLE', `A completion was answered with "${reply.outcome}". Please report it.`)
}

/** `value` of a Buffer is a list of its numbers, and thrice as long. */
function bytesAsText(this: { readonly [name: string]: unknown }, name: string, value: unknown): unknown {
  const given = this[name]
  return isUint8Array(given) ? Buffer.from(given).toString('base64') : value
}

/**
 * A condition on a lock's head, in lib-dynamodb's values: the owner holds it, alone or with others, under this very fence. That
 * suffices, because every other holder has another fence.
 */
export function guardItem(
  table: Pick<Table, 'name' | 'namespace'>,
  key: RecordKey,
  grant: { readonly owner: string; readonly fence: Fence },
): GuardItem {
  const { pk, sk } = address(table.namespace, key)
  return {
    ConditionCheck: {
      TableName: table.name,
      Key: { pk: pk?.S, sk: sk?.S },
      ConditionExpression: '(#o = :owner AND #f = :fence) OR #hf.#member = :fence',
      ExpressionAttributeNames: { '#o': 'o', '#f': 'f', '#hf': 'hf', '#member': memberName(grant.owner) },
      ExpressionAttributeValues: { ':owner': grant.owner, ':fence': grant.fence },
    },
  }
}

/** Callers take a refusal for an answer, such as "not enough money". An item that is too large or of the wrong type is none. */
export const refusal = (item: ItemRefused, key: RecordKey): AlonceError =>
  item.reason === 'ConditionalCheckFailed'
    ? new TransactionRefusedError(item, key)
    : configInvalid(
        'items',
        `were not written: item ${item.index} is one that DynamoDB can't apply (${item.reason}). Check its types, paths and size.`,
      )

/** DynamoDB takes a hundred actions, of which one is ours. */
const MAX_ITEMS = 99
const MAX_BYTES = 4 * 1024 * 1024
const ACTIONS = ['Put', 'Update', 'Delete', 'ConditionCheck'] as const
/** In another action the SDK drops them. */
const ONLY_IN = { UpdateExpression: ['Update'], Item: ['Put'], Key: ['Update', 'Delete', 'ConditionCheck'] }

type Marshall = (values: Values) => Item

/**
 * The caller's items as DynamoDB takes them. Whatever can be known to be wrong is found here, before anything is sent.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export async function marshalled(items: readonly TransactItem[]): Promise<readonly TransactWriteItem[]> {
  // What stands at a name, or at an id beyond the largest index, would be left out.
  if (!Array.isArray(items) || items.length > MAX_ITEMS || Object.keys(items).length > items.length) {
    throw configInvalid('items', `must be an array of at most ${MAX_ITEMS} items for a transaction.`)
  }
  const marshall = await marshaller()
  const all = Array.from(items, (item, index) => marshalledItem(item, index, marshall))
  const bytes = all.reduce((sum, { size }) => sum + size, 0)
  if (bytes > MAX_BYTES) throw configInvalid('items', `have ${bytes} bytes, and a transaction may have at most ${MAX_BYTES}.`)
  return all.map(({ item }) => item)
}

/** Loaded when it is needed, so that users without transactions need not install it. */
async function marshaller(): Promise<Marshall> {
  try {
    const { marshall } = await import('@aws-sdk/util-dynamodb')
    return (values) => marshall(values, { removeUndefinedValues: true })
  } catch (cause) {
    const message = 'A package could not be loaded. If it is missing: npm install @aws-sdk/lib-dynamodb @aws-sdk/util-dynamodb'
    throw new AlonceError('CONFIG_INVALID', message, { option: 'items', cause })
  }
}

function marshalledItem(given: TransactItem, index: number, marshall: Marshall): { item: TransactWriteItem; size: number } {
  const { action, input } = actionOf(given, index)
  const fields: { readonly [name: string]: unknown } = { ...input }
  const done: { [name: string]: unknown } = { ...input }
  let size = 0
  for (const name of ['Item', 'Key', 'ExpressionAttributeValues']) {
    if (fields[name] === undefined) continue
    const values = marshalledValues(fields[name], { index, name, marshall })
    done[name] = values
    size += sizeOf(values)
  }
  return { item: { [action]: done } as unknown as TransactWriteItem, size }
}

function actionOf(given: TransactItem, index: number): { action: (typeof ACTIONS)[number]; input: { TableName: string } } {
  const names = typeof given === 'object' && given !== null ? ACTIONS.filter((action) => given[action] !== undefined) : []
  const action = names[0]
  if (action === undefined || names.length > 1) {
    throw configInvalid('items', `must each have one of ${ACTIONS.join(', ')}; item ${index} has ${names.length || 'none'}.`)
  }
  const input = given[action]
  if (typeof input?.TableName !== 'string' || input.TableName === '') {
    throw configInvalid('items', `must each name a table; item ${index} has no "TableName". Is an environment variable not set?`)
  }
  if (input.ConditionExpression && !{ ...input }.ConditionExpression)
    throw configInvalid('items', `must be plain objects: the condition of item ${index} is inherited or hidden.`)
  const unknown = unknownIn(input) ?? unknownIn(given, new RegExp(`^${action}$`))
  if (unknown) throw configInvalid('items', `have an unknown "${unknown}" in item ${index}. Check its spelling.`)
  for (const [member, actions] of Object.entries(ONLY_IN)) {
    if (actions.includes(action) !== Boolean(Reflect.get(input, member)))
      throw configInvalid('items', `need "${member}" in each ${actions.join(', ')}, and nowhere else: see item ${index}.`)
  }
  return { action, input: input as { TableName: string } }
}

interface Place {
  readonly index: number
  readonly name: string
  readonly marshall: Marshall
}

function marshalledValues(values: unknown, { index, name, marshall }: Place): Item {
  try {
    if (typeof values === 'object' && values !== null && !Array.isArray(values)) return marshall(values as Values)
  } catch {
    // What `marshall` says quotes the value.
    const problem = `hold in item ${index} a value that DynamoDB has no type for, in "${name}": a class instance, an empty set, or a number beyond 2^53.`
    throw configInvalid('items', problem)
  }
  throw configInvalid('items', `must be plain objects; "${name}" of item ${index} is none.`)
}

/** DynamoDB's own rule, roughly: names and values in UTF-8, numbers by their digits, a few bytes for each list and map. */
function sizeOf(values: Item): number {
  return Object.entries(values).reduce((sum, [name, value]) => sum + Buffer.byteLength(name) + sizeOfValue(value), 0)
}

function sizeOfValue(value: Item[string]): number {
  const { S, N, B, SS, NS, BS, L, M } = value as Partial<Sized>
  const texts = [S, N, ...(SS ?? []), ...(NS ?? [])].reduce((sum, text) => sum + Buffer.byteLength(text ?? ''), 0)
  const parts = B ? [B] : (BS ?? [])
  // `marshall` lets each typed array pass, and the SDK fails on it only when it sends.
  if (!parts.every(isUint8Array)) throw configInvalid('items', 'must hold bytes as a Uint8Array or a Buffer.')
  const bytes = parts.reduce((sum, part) => sum + part.byteLength, 0)
  const nested = (L ?? []).reduce((sum, member) => sum + 1 + sizeOfValue(member), 0)
  return 1 + texts + bytes + nested + (M ? 3 + sizeOf(M) : 0)
}

interface Sized {
  readonly S: string
  readonly N: string
  readonly B: Uint8Array
  readonly SS: readonly string[]
  readonly NS: readonly string[]
  readonly BS: readonly Uint8Array[]
  readonly L: readonly Item[string][]
  readonly M: Item
}

/** An error of a transaction may be about one of the caller's tables as well as ours. */
export function ofTransaction(error: unknown): unknown {
  if (!(error instanceof AlonceError)) return error
  const { code, cause } = error
  if (code !== 'STORE_DENIED' && cause instanceof Error && cause.name === 'ValidationException') {
    return configInvalid('items', `are no transaction that DynamoDB takes. It says: ${cause.message}`)
  }
  if (code !== 'STORE_NOT_FOUND' && code !== 'STORE_DENIED') return error
  const guards = code === 'STORE_DENIED' ? ' A guard also needs ConditionCheckItem.' : ''
  return new AlonceError(code, `${error.message} In a transaction this may be about a table of your items, too.${guards}`, {
    cause,
  })
}
