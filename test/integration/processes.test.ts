import { randomUUID } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeEach, describe, expect, test } from 'vitest'
import { dynamodbMissing, localConfig, testTable } from '../support/dynamodb-table.ts'
import { type Execution, type Hold, problems } from '../support/history.ts'
import { serverMissing, serverUrl } from '../support/servers.ts'
import { isPatient, LEASE_MS, type Orders, type Place, sharedNow } from './journal.ts'
import { Client } from './processes.ts'

/**
 * Real processes, real time, a real database: what clients saw is recorded and checked for V1-V4. One process is
 * killed while it holds, another is frozen past its lease and thawed.
 */
const PROCESSES = 4

const started: Client[] = []
afterEach(() => {
  for (const client of started.splice(0)) client.signal('SIGKILL')
})

const folder = mkdtempSync(join(tmpdir(), 'alonce-processes-'))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

const places: { readonly [name: string]: { readonly missing?: string | undefined; open(): Promise<Place> | Place } } = {
  'DynamoDB Local': {
    missing: dynamodbMissing,
    open: async () => ({ endpoint: String(localConfig().endpoint), tableName: (await testTable()).tableName }),
  },
  'one SQLite file': { open: () => ({ path: join(folder, 'alonce.db') }) },
  Redis: { missing: serverMissing('redis'), open: () => ({ redis: serverUrl('redis') }) },
}

/** All at once, when all of them are up. */
async function run(clients: readonly Client[]): Promise<void> {
  await Promise.all(clients.map((client) => client.ready))
  for (const client of clients) client.go()
}

async function finish(clients: readonly Client[]): Promise<void> {
  for (const client of clients) await client.ended()
  expect(clients.flatMap((client) => client.unexpected)).toEqual([])
}

/** Beside a server, the whole crowd takes both cores for a minute. */
const crowds = Object.entries(places).flatMap(([name, place]) => {
  const whole = { name, ...place, contenders: 200, duplicates: 500, tags: [] as string[] }
  if (name === 'one SQLite file') return [whole]
  return [
    { ...whole, contenders: 40, duplicates: 100 },
    { ...whole, tags: ['slow'] },
  ]
})

describe.each(crowds)('real processes on $name', ({ missing, open, contenders, duplicates, tags }) => {
  beforeEach(({ skip }) => skip(missing !== undefined, missing))

  async function start(orders: Omit<Orders, 'place'>): Promise<Client> {
    const client = new Client({ ...orders, place: await open() })
    started.push(client)
    return client
  }

  const startAll = (role: 'contender' | 'caller', { keys, each }: { keys: readonly string[]; each: number }): Promise<Client[]> =>
    Promise.all(Array.from({ length: PROCESSES }, (_, index) => start({ name: `p${index}`, role, keys, count: each })))

  test(`V1 V2 V3 L12 ${contenders} contenders for one lock from 4 processes, and a holder that was killed: all of them hold it, one by one`, {
    tags,
  }, async () => {
    const key = `contended-${randomUUID()}`
    const victim = await start({ name: 'victim', role: 'stuck-contender', keys: [key], count: 1 })
    const clients = await startAll('contender', { keys: [key], each: contenders / PROCESSES })
    await run([victim])
    const stuck = await victim.stuck
    await run(clients)
    victim.signal('SIGKILL')
    await victim.ended()
    const killedAt = sharedNow()
    await finish(clients)

    const { from: grantedAt, ...rest } = stuck
    // It may have renewed while it lived, and believed until it was killed.
    const killed: Hold = { what: 'hold', ...rest, grantedAt, believedUntil: Math.min(killedAt, grantedAt + LEASE_MS) }
    const holds = clients.flatMap((client) => client.entries)
    expect(holds).toHaveLength(contenders)
    expect(problems([killed, ...holds])).toEqual([])
  })

  test(`V1-V4 ${duplicates} duplicates of five operations from 4 processes, an owner killed and another frozen: each is completed once`, {
    tags,
  }, async () => {
    const id = randomUUID()
    const [plain, again, failing, killed, frozen] = ['plain', 'again', 'fails-first', 'killed', 'frozen'].map(
      (name) => `${name}-${id}`,
    ) as [string, string, string, string, string]
    const dying = await start({ name: 'dying', role: 'stuck-caller', keys: [killed], count: 1 })
    const freezing = await start({ name: 'freezing', role: 'stuck-caller', keys: [frozen], count: 1 })
    const clients = await startAll('caller', { keys: [plain, again, failing, killed, frozen], each: duplicates / PROCESSES })
    await run([dying, freezing])
    const [death] = await Promise.all([dying.stuck, freezing.stuck])
    dying.signal('SIGKILL')
    freezing.signal('SIGSTOP')
    await run(clients)
    await finish(clients)
    freezing.signal('SIGCONT')
    await finish([freezing])

    const dead: Execution = {
      what: 'call',
      ...death,
      returnedAt: death.from,
      ran: { fence: death.fence, from: death.from, until: death.from },
      outcome: 'zombie',
    }
    const calls = clients.flatMap((client) => client.entries) as Execution[]
    const all = [dead, ...(freezing.entries as Execution[]), ...calls]
    expect(calls).toHaveLength(duplicates)
    expect(problems(all)).toEqual([])
    for (const key of [plain, again, failing, killed, frozen]) {
      const outcomes = all.filter((call) => call.key === key).map((call) => call.outcome)
      expect([key, outcomes.filter((outcome) => outcome === 'completed').length]).toEqual([key, 1])
      expect(outcomes).toContain('replayed')
    }
    // Whoever has waited, and has not run, has got the one result.
    const waiters = calls.filter((call) => isPatient(call.owner) && !call.ran)
    expect(new Set(waiters.map((call) => call.outcome))).toEqual(new Set(['replayed']))
    expect(calls.filter((call) => call.outcome === 'failed').map((call) => call.key)).toEqual([failing])
    // V6: a completion that is refused is `lost`, or `uncertain` if it was sent twice, since a long freeze has cost it its connection.
    // Before that it tells that its lease has ended, if the timer comes first.
    expect(freezing.told.join(', ')).toMatch(/^(lost: expired, )?(lost: lost|completion-failed: uncertain)$/)
    expect(freezing.entries.map((entry) => entry.what === 'call' && entry.outcome)).toEqual(['zombie'])
  })
})
