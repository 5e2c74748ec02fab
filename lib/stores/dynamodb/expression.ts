import type { Reply } from '../../records/command.ts'
import { SCHEMA } from '../../records/record.ts'
import { type Item, type Optional, withoutUndefined } from './fields.ts'

/**
 * A command as one conditional `UpdateItem`.
 *
 * Its condition may refuse more than the transition does, never less, and what it writes is what the transition makes of
 * any item that the condition lets pass. Both are tested against the transitions on DynamoDB Local.
 */
export interface ConditionalWrite {
  readonly update: string
  readonly condition: string
  readonly values: Item
  readonly names: { readonly [placeholder: string]: string } | undefined
  /** The answer when the condition holds; `undefined`: the transition of the item as it was before. */
  readonly reply: Reply | undefined
  /** A refusal without an item means that there is none. If it is wrong, the next write's condition finds out. */
  readonly trustMissingItem?: boolean
}

interface Draft {
  readonly set: readonly (string | false | undefined)[]
  readonly remove?: readonly (string | false)[]
  readonly when: readonly string[]
  readonly values: Optional
  readonly names?: { readonly [placeholder: string]: string } | undefined
  readonly reply?: Reply
}

const SCHEMA_VERSION = { N: String(SCHEMA) } as const
const ONE = { N: '1' } as const
export const ZERO = { N: '0' } as const
/** The name `ttl` is DynamoDB's own. */
export const TTL = { '#t': 'ttl' } as const

export function expressionOf(set: Draft['set'], remove: Draft['set']): string {
  const removed = remove.filter(Boolean).join(', ')
  return `SET ${set.filter(Boolean).join(', ')}${removed && ` REMOVE ${removed}`}`
}

/** DynamoDB refuses values and names that the expression does not use. `:sv` and `:one` are in every one of ours. */
export function conditionalWrite({ set, remove = [], when, values, names, reply }: Draft): ConditionalWrite {
  const used = withoutUndefined(values)
  used[':sv'] = SCHEMA_VERSION
  used[':one'] = ONE
  return { update: expressionOf(set, remove), condition: when.join(' AND '), values: used, names, reply }
}

/**
 * The sender is not the owner of the tombstone, and sent its command after it. Otherwise the command is a late duplicate. Where others are
 * named that have gone, the transition looks for the sender among them.
 */
export const NO_GHOST = 'attribute_not_exists(wd) AND (attribute_not_exists(lo) OR (lo <> :o AND g <= :sent))'
/** Fence and version rise by one. A new item starts from the seed. */
export const RISE = ['f = if_not_exists(f, :seed) + :one', 'v = if_not_exists(v, :seed) + :one', 'sv = :sv'] as const
export const FRESH = '(attribute_not_exists(pk) OR sv = :sv)'
