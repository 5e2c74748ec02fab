import { refuseUnknown } from '../check.ts'
import { configInvalid } from '../errors.ts'
import type { Fence } from '../records/record.ts'
import { type GuardItem, unknownIn, type Values } from '../stores/transaction.ts'

/** The two ways to call `lock.guard`. */
export interface Guard {
  /**
   * An item for a DynamoDB transaction of your own: it is cancelled, whole, once another has taken the lock over. That the
   * lease has ended does not cancel it while nobody has. It names the owner: keep it out of logs.
   *
   * @throws LeaseEndedError when the lock is over; AlonceError `CONFIG_INVALID` where the store is not DynamoDB
   *
   * @example
   * await client.send(new TransactWriteCommand({ TransactItems: [lock.guard(), { Put: { TableName, Item } }] }))
   */
  (): GuardItem
  /**
   * The same in a transaction that you have opened in the store's own PostgreSQL; `within` is its client. Call it first. Nobody takes
   * the lock over until the transaction has ended, and no renewal gets through either: keep it below a tenth of the lease.
   *
   * @throws LeaseEndedError when another has taken the lock over: the transaction can't be committed then. AlonceError `CONFIG_INVALID`;
   * and what the client throws, as it is
   *
   * @example
   * await sql.begin(async (transaction) => {
   *   await lock.guard({ within: transaction })
   *   await transaction`update accounts set …`
   * })
   */
  (options: { readonly within: object }): Promise<void>
  /** Never there. It makes the compiler refuse a `guard` without its call as an item: lib-dynamodb would drop it, and write unguarded. */
  readonly ConditionCheck?: 'call it: lock.guard()'
}

/** The input of lib-dynamodb's `PutCommand` or `UpdateCommand`, or of their like in a transaction. */
export interface FencedWrite {
  readonly TableName: string | undefined
  readonly Item?: Values | undefined
  readonly Key?: Values | undefined
  readonly UpdateExpression?: string | undefined
  readonly ConditionExpression?: string | undefined
  readonly ExpressionAttributeNames?: { readonly [placeholder: string]: string } | undefined
  readonly ExpressionAttributeValues?: Values | undefined
}

export interface FencedOptions {
  /** The attribute that keeps the largest fence that has written the item. Default: `fence`. */
  readonly attribute?: string | undefined
}

/** The write with its fence. */
export type Fenced<W extends FencedWrite> = W & {
  readonly ConditionExpression: string
  readonly ExpressionAttributeNames: { readonly [placeholder: string]: string }
  readonly ExpressionAttributeValues: { readonly [placeholder: string]: unknown }
}

const MAX_ATTRIBUTE_BYTES = 255

/**
 * The same write, that succeeds only if no larger fence has written the item, and leaves its own there. What the caller's
 * expressions say stays as it is, in parentheses.
 *
 * An item that is deleted takes its fence along, and a former holder could write it anew. So an Update has a value that only its
 * `UpdateExpression` uses: sent as a Delete, DynamoDB refuses it, and names that value.
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function fenced<W extends FencedWrite>(write: W, fence: Fence, options: FencedOptions = {}): Fenced<W> {
  const attribute = attributeOf(options)
  const { Item, Key, ConditionExpression, ExpressionAttributeNames = {}, ExpressionAttributeValues = {} } = write
  if ((Item === undefined) === (Key === undefined) || (Item && write.UpdateExpression)) {
    throw configInvalid('write', 'must be the input of a Put (with "Item") or of an Update (with "Key").')
  }
  const unknown = unknownIn(write)
  if (unknown) throw configInvalid(unknown, 'is no part of a Put or an Update. Check its spelling.')
  const name = unused('#alonceFence', ExpressionAttributeNames)
  const value = unused(':alonceFence', ExpressionAttributeValues)
  const written = unused(':alonceFenceIsNotForDeletes', ExpressionAttributeValues)
  const condition = `(attribute_not_exists(${name}) OR ${name} <= ${value})`
  return {
    ...write,
    ...(Item ? { Item: withFence(Item, attribute, fence) } : { UpdateExpression: setting(write, `${name} = ${written}`) }),
    ConditionExpression: ConditionExpression ? `${enclosed(ConditionExpression)} AND ${condition}` : condition,
    ExpressionAttributeNames: { ...ExpressionAttributeNames, [name]: attribute },
    ExpressionAttributeValues: { ...ExpressionAttributeValues, [value]: fence, ...(Key && { [written]: fence }) },
  } as unknown as Fenced<W>
}

/** DynamoDB refuses two pairs of parentheses around one expression. */
function enclosed(condition: string): string {
  let depth = 0
  const depths = Array.from(condition.trim(), (sign) => (depth += sign === '(' ? 1 : sign === ')' ? -1 : 0))
  // Ours would make `a) OR (b` valid, with the fence on one side of the OR.
  if (depths.includes(-1)) throw configInvalid('ConditionExpression', 'has a ")" without its "(".')
  return depths.slice(0, -1).includes(0) ? `(${condition})` : condition
}

function attributeOf(options: FencedOptions): string {
  // `writes.map(lock.fenced)` passes an index.
  if (typeof options !== 'number') refuseUnknown(options, 'fenced', ['attribute'])
  const { attribute = 'fence' } = options
  if (typeof attribute === 'string' && attribute !== '' && attribute.length <= MAX_ATTRIBUTE_BYTES) return attribute
  throw configInvalid('attribute', `must be the name of an attribute, of 1 to ${MAX_ATTRIBUTE_BYTES} characters.`)
}

function withFence(item: Values, attribute: string, fence: Fence): Values {
  // Who reads after a claim finds this fence in the item.
  if (Object.hasOwn(item, attribute) && item[attribute] !== undefined && item[attribute] !== fence) {
    throw configInvalid(
      'attribute',
      `is "${attribute}", which the item has already. If that is a fence that you have read, leave it out. Otherwise name an attribute that only fences are in, in all writes.`,
    )
  }
  return { ...item, [attribute]: fence }
}

/** `SET` is a reserved word, so an attribute of this name appears as `#set` only. Each clause may appear once. */
const SET = /(?<![#:.\w])SET\b\s*/i

function setting({ UpdateExpression = '' }: FencedWrite, assignment: string): string {
  if (SET.test(UpdateExpression)) return UpdateExpression.replace(SET, (set) => `${set.trimEnd()} ${assignment}, `)
  return `SET ${assignment} ${UpdateExpression}`.trimEnd()
}

/** A placeholder that the caller does not use. */
function unused(placeholder: string, taken: object): string {
  let free = placeholder
  for (let n = 2; Object.hasOwn(taken, free); n++) free = `${placeholder}${n}`
  return free
}
