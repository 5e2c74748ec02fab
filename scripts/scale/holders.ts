import { itemBytes, writeUnits } from '../../bench/table/item-size.ts'
import { DEFAULT_LEASE_MS } from '../../lib/lease/lease.ts'
import type { LockAcquire } from '../../lib/records/command.ts'
import { lockKey } from '../../lib/records/key.ts'
import { lockTransition, MAX_MEMBERS, MAX_WAITERS } from '../../lib/records/lock-rules.ts'
import type { LockRecord } from '../../lib/records/record.ts'
import { exactly } from '../../lib/records/time.ts'
import { address } from '../../lib/stores/dynamodb/item.ts'
import { lockRules } from '../../lib/stores/dynamodb/lock-writes.ts'
import { encodeHead } from './head-item.ts'
import type { PriceList } from './inputs.ts'

/** What many readers or permits of one lock cost. All of them are in one item, and each renews its lease there. */
export interface HolderCost {
  readonly holders: number
  /** Of one write: a renewal, or when somebody comes or goes. */
  readonly writeUnits: number
  /** For the renewals alone. */
  readonly unitsPerSecond: number
  /** For the renewals alone, in each region. */
  readonly perDay: { readonly [region: string]: number }
}

export interface Holders {
  readonly leaseMs: number
  readonly costs: readonly HolderCost[]
  /** With more of them, one item can't take the renewals. */
  readonly most: number
  /** Of one write while the queue of a lock is full. */
  readonly queue: { readonly waiters: number; readonly writeUnits: number }
}

const EXAMPLES = [10, 100, 300]
const DAY_SECONDS = 86_400
/** A lease is renewed at a third of its length. */
const RENEWALS_PER_SECOND = 3000 / DEFAULT_LEASE_MS

export function holdersOf({ regions, limits }: PriceList): Holders {
  const unitsWith = unitsByNumber({ share: { weight: 1 } })
  const perSecond = (holders: number): number => holders * RENEWALS_PER_SECOND * unitsWith(holders)
  const costs = EXAMPLES.map((holders): HolderCost => {
    const perDay = Object.entries(regions).map(([region, { perMillionWriteUnits }]) => [
      region,
      (perSecond(holders) * DAY_SECONDS * perMillionWriteUnits) / 1_000_000,
    ])
    return {
      holders,
      writeUnits: unitsWith(holders),
      unitsPerSecond: perSecond(holders),
      perDay: Object.fromEntries(perDay),
    }
  })
  let most = 1
  while (most < MAX_MEMBERS && perSecond(most + 1) <= limits.onePartition.writeUnitsPerSecond) most++
  const withWaiters = unitsByNumber({ queueMs: DEFAULT_LEASE_MS })
  return {
    leaseMs: DEFAULT_LEASE_MS,
    costs,
    most,
    // The first one to ask holds the lock.
    queue: { waiters: MAX_WAITERS, writeUnits: withWaiters(1 + MAX_WAITERS) },
  }
}

/** As on Lambda, where the label is the invocation's request id. */
const LABEL = '8f5f1c5e-0f5a-4f6e-9b1c-3d2a7e6b9c01'
/** The id of a process, a dot, and an id of the attempt. */
const OWNER_CHARS = 29
const NOW_MS = Date.UTC(2026, 0, 1, 0, 0, 0, 1)
const MOMENT = { ...exactly(NOW_MS), sentAtMs: NOW_MS, resent: false, seed: NOW_MS }

/** The units of one write when so many have asked for a lock, by the rules of locks and the store's own items. */
function unitsByNumber(ask: Pick<LockAcquire, 'share' | 'queueMs'>): (number: number) => number {
  const command = { type: 'lock.acquire', key: lockKey('render-farm'), leaseMs: DEFAULT_LEASE_MS, label: LABEL, ...ask } as const
  let record: LockRecord | undefined
  const [, two = 0, three = 0] = ['1', '2', '3'].map((name) => {
    record = lockTransition(record, { ...command, owner: name.padStart(OWNER_CHARS, 'o') }, MOMENT).record
    return record ? itemBytes({ ...address('default', command.key), ...encodeHead(record, lockRules) }) : 0
  })
  // Each one takes as much room as the others.
  return (number) => writeUnits(two + (number - 2) * (three - two))
}
