import { randomBytes } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { acquireLock, type Codec, type KeyPart, tryAcquireLock, withIdempotency } from 'alonce'
import { dynamodbStore } from 'alonce/dynamodb'
import { fetchIdempotency } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { expect, test } from 'vitest'
import { planOf } from '../../lib/idempotency/options.ts'
import { PRICES_FILE, readPrices } from '../../scripts/scale/inputs.ts'

/** docs/reference/limits.md, row by row: what it allows is taken, and what is beyond it ends as it says. */
const page = readFileSync(join(import.meta.dirname, '../../docs/reference/limits.md'), 'utf8')
const rows = new Map(
  [...page.matchAll(/^\| ([^|]+) \| ([^|]+) \| (.+) \|$/gm)].map(([, what = '', limit = '', beyond = '']) => [
    what,
    { limit, beyond },
  ]),
)

const DAY_MS = 86_400_000
const store = memoryStore()
/** Keeps bytes as they are, so that nothing but their number counts. */
const codec: Codec = { id: 'raw', encode: (value) => value as Uint8Array, decode: (bytes) => bytes }
const options = (key: KeyPart) => ({ store, operation: 'limits', key })
const plan = (more: object) => planOf({ ...options('k'), key: () => 'k', ...more })
const text = (length: number): string => 'x'.repeat(length)
const nested = (levels: number): KeyPart => (levels === 0 ? 'k' : [nested(levels - 1)])

/** What the second call gets, which does not run. */
async function replay(bytes: number): Promise<unknown> {
  const call = () => withIdempotency({ ...options(['result', bytes]), codec }, () => randomBytes(bytes))
  await call()
  return call()
}

/** The event that tells of it. */
async function checkpoint(bytes: number): Promise<unknown> {
  const events: string[] = []
  const onEvent = ({ event }: { readonly event: string }) => events.push(event)
  await withIdempotency({ ...options(['checkpoint', bytes]), codec, onEvent }, async (operation) => {
    expect(await operation.checkpoint('step', () => randomBytes(bytes))).toHaveLength(bytes)
    return Buffer.alloc(0)
  })
  return events.find((event) => event.startsWith('checkpoint'))
}

const checkpoints = (count: number): Promise<unknown> =>
  withIdempotency(options(['checkpoints', count]), async (operation) => {
    for (let n = 1; n <= count; n++) await operation.checkpoint(`step-${n}`, () => n)
  })

async function readers(count: number): Promise<void> {
  const shared = { store, key: ['readers', count], mode: 'shared', waitMs: 0 } as const
  for (let n = 1; n <= count; n++) await acquireLock(shared)
}

/** The code of the refusal. */
async function parameters(count: number): Promise<unknown> {
  const pay = fetchIdempotency(() => Response.json({}), { store, operation: 'limits' })
  const url = `https://shop.example/?${Array.from({ length: count }, () => 'a=1').join('&')}`
  const answer = await pay(new Request(url, { method: 'POST', headers: { 'Idempotency-Key': `query-${count}` } }))
  return Object(await answer.json()).code
}

interface Limit {
  readonly row: string
  /** As the page writes it. */
  readonly says: string
  readonly allowed: number
  readonly refused: number
  /** Rejects, or resolves to what the page says of it. */
  readonly attempt: (size: number) => unknown
}

const limits: readonly Limit[] = [
  {
    row: 'the query of a request, with the default `fingerprint` of HTTP',
    says: '1000 parameters',
    allowed: 1000,
    refused: 1001,
    attempt: parameters,
  },
  {
    row: 'a key',
    says: '65,000 characters',
    allowed: 65_000,
    refused: 65_536,
    attempt: (length) => withIdempotency(options(text(length)), () => undefined),
  },
  {
    row: 'a key',
    says: '32 levels',
    allowed: 32,
    refused: 33,
    attempt: (levels) => withIdempotency(options(nested(levels)), () => undefined),
  },
  {
    row: 'the name of a lock',
    says: '1024 bytes',
    allowed: 1024,
    refused: 1025,
    attempt: (bytes) => tryAcquireLock({ store, key: text(bytes) }),
  },
  {
    row: '`operation`',
    says: '128 characters',
    allowed: 128,
    refused: 129,
    attempt: (length) => plan({ operation: text(length) }),
  },
  { row: 'a stored result', says: '6 MiB', allowed: 6 * 2 ** 20, refused: 6 * 2 ** 20 + 1, attempt: replay },
  { row: 'a checkpoint', says: '256 KiB', allowed: 2 ** 18, refused: 2 ** 18 + 1, attempt: checkpoint },
  { row: 'checkpoints of an operation', says: '32', allowed: 32, refused: 33, attempt: checkpoints },
  { row: 'a lease', says: 'to 24 hours', allowed: DAY_MS, refused: DAY_MS + 1, attempt: (leaseMs) => plan({ leaseMs }) },
  {
    row: 'a lease',
    says: 'from 3 seconds on DynamoDB',
    allowed: 3000,
    refused: 2999,
    attempt: (leaseMs) => plan({ store: dynamodbStore({ tableName: 'any' }), leaseMs }),
  },
  {
    row: '`retainMs`',
    says: '100 years',
    allowed: 36_500 * DAY_MS,
    refused: 36_500 * DAY_MS + 1,
    attempt: (retainMs) => plan({ retainMs }),
  },
  { row: 'holders of a shared lock, or of permits', says: '1000', allowed: 1000, refused: 1001, attempt: readers },
  {
    row: 'locks taken together (`keys`)',
    says: '25',
    allowed: 25,
    refused: 26,
    attempt: (count) => tryAcquireLock({ store, keys: Array.from({ length: count }, (_, n) => ['several', count, n]) }),
  },
  {
    row: 'locks taken together (`keys`)',
    says: '1000 entries',
    allowed: 1000,
    refused: 1001,
    attempt: (count) => tryAcquireLock({ store, keys: Array(count).fill('repeated') }),
  },
]

const outcomeOf = (attempt: () => unknown): Promise<unknown> =>
  new Promise((resolve) => resolve(attempt())).catch((error: { readonly code?: string }) => error.code ?? error)

test.each(limits)('$row: $says', async ({ row, says, allowed, refused, attempt }) => {
  const { limit, beyond } = rows.get(row) ?? { limit: '', beyond: '' }
  expect(limit).toContain(says)
  const [atMost, more] = [await outcomeOf(() => attempt(allowed)), await outcomeOf(() => attempt(refused))]
  expect(beyond).toContain(`\`${more}\``)
  expect(beyond).not.toContain(`\`${atMost}\``)
})

test('DynamoDB’s limit for an item is the one that the costs are computed with', () => {
  const { writeUnitsPerSecond } = readPrices(PRICES_FILE).limits.onePartition
  expect(rows.get('writes to one key on DynamoDB')?.limit).toContain(`${writeUnitsPerSecond} write units a second`)
})

test('each row is here, or has its test on DynamoDB and in the contract of stores', () => {
  const elsewhere = ['`operation.transact`', 'callers that wait in order (`fair`)', 'writes to one key on DynamoDB']
  expect([...rows.keys()].sort()).toEqual([...new Set([...limits.map(({ row }) => row), ...elsewhere])].sort())
})
