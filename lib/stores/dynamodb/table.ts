import { GetItemCommand, type Update, UpdateItemCommand } from '@aws-sdk/client-dynamodb'
import type { AlonceRecord, RecordKey } from '../../records/record.ts'
import type { Call } from '../call.ts'
import { type ConditionalWrite, expressionOf } from './expression.ts'
import { type Item, number, withoutUndefined } from './fields.ts'
import { address, decodeHead, headFields, type Rules } from './item.ts'
import type { Answer, RetryingSender } from './resend.ts'

export interface Table {
  readonly name: string
  readonly namespace: string
  readonly requests: RetryingSender
}

/** `before`: the record that the write changed, where the request asked for it. `record`: the one that was in the way. */
export type Written =
  | { readonly applied: true; readonly before: AlonceRecord | undefined }
  | { readonly applied: false; readonly record: AlonceRecord | undefined }

interface Target {
  readonly key: RecordKey
  readonly rules: Rules
  readonly call: Call
}

/** A record's head item, for the time of one call: read, and written if a condition holds. */
export class HeadItem {
  readonly #table: Table
  readonly #target: Target

  constructor(table: Table, target: Target) {
    this.#table = table
    this.#target = target
  }

  async read(): Promise<AlonceRecord | undefined> {
    const input = { TableName: this.#table.name, Key: this.#address(), ConsistentRead: true }
    const request = { writes: false, build: () => new GetItemCommand(input) }
    const answer = await this.#table.requests.deliver<{ Item?: Item }>(request, this.#target.call)
    return this.decode(answer.refused ? answer.item : answer.output.Item)
  }

  update(write: ConditionalWrite): Promise<Written> {
    const input = { ...this.updateOf(write), ReturnValues: write.reply ? 'NONE' : 'ALL_OLD' } as const
    return this.#write(() => new UpdateItemCommand(input), write.trustMissingItem)
  }

  /** The write as a part of a transaction. */
  updateOf({ update, condition, values, names }: ConditionalWrite): Update {
    return {
      TableName: this.#table.name,
      Key: this.#address(),
      UpdateExpression: update,
      ConditionExpression: condition,
      ExpressionAttributeValues: values,
      ExpressionAttributeNames: names,
      ReturnValuesOnConditionCheckFailure: 'ALL_OLD',
    }
  }

  /** Replaces the item if it is still the one that `before` was read from: same fence, same version. */
  replace(record: AlonceRecord, before: AlonceRecord | undefined): Promise<Written> {
    const input = this.replacementOf(record, before)
    return this.#write(() => new UpdateItemCommand(input))
  }

  /**
   * The replacement as a part of a transaction. No `Put`: with one action for all writes, a role that can get a lease can also renew it
   * and store its result.
   */
  replacementOf(record: AlonceRecord, before: AlonceRecord | undefined): Update {
    const head = headFields(record, this.#target.rules)
    const set = Object.keys(head).filter((name) => head[name])
    const removed = before ? Object.keys(head).filter((name) => !head[name]) : []
    return this.updateOf({
      update: expressionOf(
        set.map((name) => `#${name} = :${name}`),
        removed.map((name) => `#${name}`),
      ),
      condition: before ? 'f = :fence AND v = :version' : 'attribute_not_exists(pk)',
      values: withoutUndefined({
        ...Object.fromEntries(set.map((name) => [`:${name}`, head[name]])),
        ':fence': number(before?.fence),
        ':version': number(before?.version),
      }),
      names: Object.fromEntries([...set, ...removed].map((name) => [`#${name}`, name])),
      reply: undefined,
    })
  }

  decode(item: Item | undefined): AlonceRecord | undefined {
    return item && decodeHead(item, this.#target.key, this.#target.rules)
  }

  async #write(build: () => object, trustMissingItem = false): Promise<Written> {
    const request = { writes: true, build }
    const answer: Answer<{ Attributes?: Item }> = await this.#table.requests.deliver(request, this.#target.call)
    if (!answer.refused) return { applied: true, before: this.decode(answer.output.Attributes) }
    // Without an item there is none in the table, or the client has left it out.
    const record = answer.item || trustMissingItem ? this.decode(answer.item) : await this.read()
    return { applied: false, record }
  }

  #address(): Item {
    return address(this.#table.namespace, this.#target.key)
  }
}
