import { once } from 'node:events'
import { flushCompileCache } from 'node:module'
import { setTimeout as delay } from 'node:timers/promises'
import type { Redis } from 'ioredis'
import { acquireLock, isAlonceError, type OnEvent, type Store, withIdempotency } from '../../lib/index.ts'
import { redisStore } from '../../lib/stores/redis.ts'
import { sqliteStore } from '../../lib/stores/sqlite.ts'
import type { Execution } from '../support/history.ts'
import { PATIENCE_MS } from '../support/patience.ts'
import { isPatient, LEASE_MS, type Line, type Orders, type Place, sharedNow } from './journal.ts'

/** One process of the integration tests: contends for a lock, or calls an operation, many times at once. */
const orders = JSON.parse(process.argv[2] ?? '') as Orders

// Each process loads only the client that it needs.
const redis = 'redis' in orders.place ? new (await import('ioredis')).Redis(orders.place.redis) : undefined
const store = await open(orders.place)

async function open(place: Place): Promise<Store> {
  // The machine may be busy with other tests: what is tested here is not how fast it is.
  const patience = { requestTimeoutMs: 60_000, totalTimeoutMs: 300_000 }
  if ('path' in place) return sqliteStore({ path: place.path, ...patience })
  if ('redis' in place) return redisStore({ client: redis as Redis, ...patience })
  const { dynamodbStore } = await import('../../lib/stores/dynamodb/store.ts')
  const { tableName, endpoint } = place
  const clientConfig = { endpoint, region: 'us-east-1', credentials: { accessKeyId: 'fake', secretAccessKey: 'fake' } }
  return dynamodbStore({ tableName, clientConfig, ...patience })
}

const say = (line: Line): unknown => process.stdout.write(`${JSON.stringify(line)}\n`)

/**
 * On a busy machine an answer, or a process that stands still, can use up a lease of three seconds. The library then says so before any
 * work is done, and the caller asks again. Every other error fails the test.
 */
async function withinALease(work: () => Promise<void>): Promise<void> {
  try {
    await work()
  } catch (error) {
    if (!isAlonceError(error, 'LEASE_EXPIRED')) throw error
    await withinALease(work)
  }
}

async function contend(key: string, asked = sharedNow()): Promise<void> {
  const lock = await acquireLock({ store, key, leaseMs: LEASE_MS, waitMs: PATIENCE_MS })
  const grantedAt = sharedNow()
  await delay(3)
  lock.assertHeld()
  const hold = { what: 'hold', key, owner: lock.owner, fence: lock.fence, askedAt: asked, grantedAt } as const
  say({ entry: { ...hold, believedUntil: sharedNow(), process: orders.name } })
  await lock.release()
}

async function getStuck(key: string): Promise<void> {
  const askedAt = sharedNow()
  const lock = await acquireLock({ store, key, leaseMs: LEASE_MS, waitMs: PATIENCE_MS })
  say({ stuck: { key, owner: lock.owner, fence: lock.fence, askedAt, from: sharedNow() } })
  await delay(PATIENCE_MS)
}

/** On a key that "fails first", the first attempt throws. */
async function call(protectedBy: Store, key: string, index: number): Promise<void> {
  const owner = `${orders.name}-${index}`
  const askedAt = sharedNow()
  let ran: Execution['ran']
  let outcome: Execution['outcome']
  let result: string | undefined
  try {
    result = await withIdempotency(
      { store: protectedBy, operation: 'charge', key, leaseMs: LEASE_MS, waitMs: isPatient(owner) ? PATIENCE_MS : 0 },
      async ({ fence, attempt }) => {
        const from = sharedNow()
        await delay(20)
        ran = { fence, from, until: sharedNow() }
        if (key.startsWith('fails-first') && attempt === 1) throw new Error('card declined')
        return `charged by ${owner}`
      },
    )
    if (ran) outcome = result === `charged by ${owner}` ? 'completed' : 'zombie'
    else outcome = 'replayed'
  } catch (error) {
    outcome = outcomeOf(error)
  }
  say({ entry: { what: 'call', key, owner, askedAt, returnedAt: sharedNow(), ran, outcome, result, process: orders.name } })
}

function outcomeOf(error: unknown): Execution['outcome'] {
  if (isAlonceError(error, 'IN_PROGRESS')) return 'refused'
  if (isAlonceError(error, 'OUTCOME_UNCERTAIN')) return 'zombie'
  if (error instanceof Error && error.message === 'card declined') return 'failed'
  throw error
}

async function callAndGetStuck(key: string): Promise<void> {
  const askedAt = sharedNow()
  const owner = orders.name
  let ran: Execution['ran']
  const onEvent: OnEvent = ({ event, reason }) =>
    (event === 'lost' || event === 'completion-failed') && say({ told: `${event}: ${reason}` })
  const options = { store, operation: 'charge', key, leaseMs: LEASE_MS, waitMs: PATIENCE_MS, onEvent }
  const result = await withIdempotency(options, async ({ fence }) => {
    const from = sharedNow()
    const thawed = once(process, 'SIGCONT')
    // Waiting for a signal does not keep a process alive.
    const alive = setTimeout(() => undefined, PATIENCE_MS)
    say({ stuck: { key, owner, fence, askedAt, from } })
    // Here it is stopped or killed; one that is thawed goes on and completes what is no longer its own.
    await thawed
    clearTimeout(alive)
    ran = { fence, from, until: sharedNow() }
    return `charged by ${owner}`
  })
  const outcome = result === `charged by ${owner}` ? 'completed' : 'zombie'
  say({ entry: { what: 'call', key, owner, askedAt, returnedAt: sharedNow(), ran, outcome, result, process: orders.name } })
}

function work(): Promise<unknown> {
  const keyOf = (index: number): string => orders.keys[index % orders.keys.length] ?? ''
  const many = (act: (key: string, index: number) => Promise<void>): Promise<unknown> =>
    Promise.all(Array.from({ length: orders.count }, (_, index) => act(keyOf(index), index)))
  switch (orders.role) {
    case 'contender':
      return many((key) => withinALease(() => contend(key)))
    case 'caller':
      return many((key, index) => withinALease(() => call(store, key, index)))
    case 'stuck-contender':
      return withinALease(() => getStuck(keyOf(0)))
    case 'stuck-caller':
      return withinALease(() => callAndGetStuck(keyOf(0)))
  }
}

// Node writes its compiled code at the exit, and this process may be killed.
flushCompileCache()
say({ ready: true })
await once(process.stdin, 'data')
await work().catch((error: unknown) => say({ unexpected: error instanceof Error ? `${error.message}` : String(error) }))
process.stdin.destroy()
redis?.disconnect()
