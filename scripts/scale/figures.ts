import type { Measured, PriceList, Prices, Rate, Units } from './inputs.ts'

/** The requests and units of one call, and the cost of a million calls. */
export interface CaseCost extends Units {
  readonly case: string
  /** `undefined`: only the units were measured. */
  readonly requests: number | undefined
  readonly refusedUnits: number | undefined
  /** The cost of a million calls in each region. */
  readonly perMillion: { readonly [region: string]: number }
  /** The maximum rate on one key, apart from DynamoDB's limits. `undefined`: it happens only once for each key. */
  readonly oneKeyPerSecond: number | undefined
}

/** Maximum rates per second. */
export interface CaseRate {
  readonly case: string
  /** On one key, which is one item in one partition. */
  readonly oneKey: number | undefined
  /** On many keys. */
  readonly newTable: number
  readonly tableByDefaultQuota: number
}

export interface Storage {
  readonly retainDays: number
  /** A record stays for a day longer, and DynamoDB deletes it within two days after that. */
  readonly storedDays: number
  /** For a million first calls. An upper limit, because the record's first item is written twice. */
  readonly mostGib: number
  readonly perMillion: { readonly [region: string]: number }
  /** For a million that are never deleted. */
  readonly keptAMonth: { readonly [region: string]: number }
}

type Unpriced = Omit<CaseCost, 'perMillion'>

const MILLION = 1_000_000
const DAYS_A_MONTH = 30
const DAYS_UNTIL_DELETED = 3
const KIB_A_GIB = 1_048_576
const OURS = 'alonce'

/** Common uses, as sums of measured calls. */
const LOCK_CYCLE = 'a lock taken and given back'
const SUMS: { readonly [what: string]: readonly string[] } = {
  [LOCK_CYCLE]: ['acquire', 'release'],
  'a first call inside a lock (functions/payments)': ['first call', 'acquire', 'release'],
  'the same, delivered twice': ['first call', 'acquire', 'release', 'replay'],
}

const ON_ONE_KEY: ReadonlySet<string> = new Set(['replay', 'replay, 100 KB result', 'in progress', 'renew', 'held', LOCK_CYCLE])

export function costsOf(measured: Measured, { regions }: PriceList): readonly CaseCost[] {
  const single = measured.costs.filter(({ product }) => product === OURS).map(bounded)
  const sums = Object.entries(SUMS).map(([name, parts]) =>
    bounded({ case: name, ...sumOf(parts.map((part) => found(single, part))) }),
  )
  return [...single, ...sums, ...contentionCosts(measured)].map((cost) => ({
    ...cost,
    perMillion: byRegion(regions, (prices) => costOf(cost, prices)),
  }))
}

const bounded = ({ case: name, requests, writeUnits, refusedUnits, readUnits }: Omit<Unpriced, 'oneKeyPerSecond'>): Unpriced => ({
  case: name,
  requests,
  writeUnits,
  refusedUnits,
  readUnits,
  oneKeyPerSecond: ON_ONE_KEY.has(name) ? Number.POSITIVE_INFINITY : undefined,
})

/** The cost of a million calls, because prices are for a million units. */
const costOf = ({ writeUnits, readUnits }: Units, prices: Prices): number =>
  writeUnits * prices.perMillionWriteUnits + readUnits * prices.perMillionReadUnits

const byRegion = (regions: PriceList['regions'], of: (prices: Prices) => number): { readonly [region: string]: number } =>
  Object.fromEntries(Object.entries(regions).map(([region, prices]) => [region, of(prices)]))

function found(single: readonly Unpriced[], name: string): Unpriced {
  const one = single.find((candidate) => candidate.case === name)
  if (!one) throw new Error(`The results have no case "${name}"`)
  return one
}

function sumOf(parts: readonly Unpriced[]): Omit<Unpriced, 'case' | 'oneKeyPerSecond'> {
  const sum = (of: (part: Unpriced) => number | undefined): number => parts.reduce((total, part) => total + (of(part) ?? 0), 0)
  return {
    requests: sum((part) => part.requests),
    writeUnits: sum((part) => part.writeUnits),
    refusedUnits: sum((part) => part.refusedUnits),
    readUnits: sum((part) => part.readUnits),
  }
}

/** A waiter reads an item below 4 KiB consistently, which is one read unit. A write below 1 KiB is one write unit. */
const contentionCosts = ({ contention }: Measured): readonly Unpriced[] =>
  contention
    .filter(({ product }) => product === OURS)
    .map(({ contenders, holdMs, handOverMs, writesPerGrant, readsPerGrant }) => ({
      case: `a grant among ${contenders} contenders, held ${holdMs} ms`,
      requests: undefined,
      writeUnits: writesPerGrant,
      refusedUnits: undefined,
      readUnits: readsPerGrant,
      oneKeyPerSecond: 1000 / (holdMs + handOverMs),
    }))

export const ratesOf = (costs: readonly CaseCost[], { limits }: PriceList): readonly CaseRate[] =>
  costs.map((cost) => ({
    case: cost.case,
    oneKey: oneKeyOf(cost, limits.onePartition),
    newTable: rateOf(cost, limits.newTable),
    tableByDefaultQuota: rateOf(cost, limits.tableByDefaultQuota),
  }))

const oneKeyOf = (cost: CaseCost, partition: Rate): number | undefined =>
  cost.oneKeyPerSecond === undefined ? undefined : Math.min(rateOf(cost, partition), cost.oneKeyPerSecond)

const rateOf = ({ writeUnits, readUnits }: Units, { writeUnitsPerSecond, readUnitsPerSecond }: Rate): number =>
  Math.floor(
    Math.min(writeUnitsPerSecond / writeUnits, readUnits > 0 ? readUnitsPerSecond / readUnits : Number.POSITIVE_INFINITY),
  )

/** A write unit is at most 1 KiB, so the write units are an upper limit for the storage. */
export function storageOf(costs: readonly CaseCost[], { regions, retainDays }: PriceList): Storage {
  const { writeUnits } = costs.find((cost) => cost.case === 'first call') ?? { writeUnits: 0 }
  const mostGib = (MILLION * writeUnits) / KIB_A_GIB
  const storedDays = retainDays + DAYS_UNTIL_DELETED
  const costOf = (months: number) => byRegion(regions, ({ perGibMonth }) => mostGib * months * perGibMonth)
  return { retainDays, storedDays, mostGib, perMillion: costOf(storedDays / DAYS_A_MONTH), keptAMonth: costOf(1) }
}
