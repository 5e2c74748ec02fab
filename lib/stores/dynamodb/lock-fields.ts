import type { ExclusiveHolder, Fence, LockRecord, Member, Pool, Waiter } from '../../records/record.ts'
import { type Fields, type Item, map, memberName, number, type Optional, text, unreadable, withoutUndefined } from './fields.ts'
import type { CommonFields } from './item.ts'

/**
 * A lock's own attributes. The members' fences have a map of their own, because an expression can't count up inside of a map
 * that it writes. So have the waiters' signs of life: the list keeps the order, and the map lets each be renewed by name.
 */
export const lockFields = ({ holder, pool, queue, tombstone }: LockRecord): Optional => ({
  o: text(holder?.owner),
  x: number(holder?.expiresAtMs),
  lb: text(holder?.label),
  b: number(holder?.sinceMs),
  ll: text(tombstone?.label),
  uc: number(holder?.unclaimed && 1),
  h: pool && map(pool.members, memberItem),
  hf: pool && map(pool.members, ({ fence }) => number(fence)),
  w: number(pool?.weight),
  pl: number(pool?.limit),
  q: queue && { L: queue.map(({ owner }) => ({ S: owner })) },
  qm: queue && map(Object.fromEntries(queue.map((waiter) => [waiter.owner, waiter])), waiterItem),
})

export const memberItem = ({ expiresAtMs, leaseMs, weight, label, sinceMs }: Omit<Member, 'fence'>): Item[string] => ({
  M: withoutUndefined({ x: number(expiresAtMs), l: number(leaseMs), w: number(weight), lb: text(label), b: number(sinceMs) }),
})

export const waiterItem = ({ aliveUntilMs, leaseMs, label, sinceMs }: Omit<Waiter, 'owner'>): Item[string] => ({
  M: withoutUndefined({ x: number(aliveUntilMs), l: number(leaseMs), lb: text(label), b: number(sinceMs) }),
})

export const lockOf = (fields: Fields, common: CommonFields): LockRecord => ({
  kind: 'lock',
  ...common,
  tombstone: common.tombstone && { ...common.tombstone, label: fields.text('ll') },
  holder: holderOf(fields),
  pool: poolOf(fields),
  queue: queueOf(fields),
})

/** After a hand-over the holder's label still lies with the waiters': the release that hands over does not know the name. */
function holderOf(fields: Fields): ExclusiveHolder | undefined {
  const owner = fields.text('o')
  if (owner === undefined) return undefined
  const label = fields.text('lb') ?? fields.nested('qm')?.nested(memberName(owner))?.text('lb')
  const holder = { owner, expiresAtMs: fields.needed(fields.number('x'), 'x'), label, sinceMs: fields.number('b') }
  return fields.number('uc') === undefined ? holder : { ...holder, unclaimed: true }
}

function poolOf(fields: Fields): Pool | undefined {
  const fences = fields.nested('hf')
  if (!fields.nested('h')) return undefined
  const members = fields.map('h', (all, name): Member => {
    const entry = all.needed(all.nested(name), name)
    return {
      fence: fields.needed(fences?.number(name), 'hf') as Fence,
      expiresAtMs: entry.needed(entry.number('x'), 'x'),
      leaseMs: entry.needed(entry.number('l'), 'l'),
      weight: entry.needed(entry.number('w'), 'w'),
      label: entry.text('lb'),
      sinceMs: entry.number('b'),
    }
  })
  return { limit: fields.number('pl'), weight: fields.needed(fields.number('w'), 'w'), members }
}

function queueOf(fields: Fields): readonly Waiter[] | undefined {
  const signs = fields.nested('qm')
  return fields.texts('q')?.map((owner): Waiter => {
    const sign = signs?.nested(memberName(owner))
    if (!sign) throw unreadable(fields.key, 'a waiter has no sign of life')
    return {
      owner,
      aliveUntilMs: sign.needed(sign.number('x'), 'x'),
      leaseMs: sign.needed(sign.number('l'), 'l'),
      label: sign.text('lb'),
      sinceMs: sign.number('b'),
    }
  })
}
