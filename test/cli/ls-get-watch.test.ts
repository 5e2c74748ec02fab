import { randomBytes, randomUUID } from 'node:crypto'
import { DeleteTableCommand } from '@aws-sdk/client-dynamodb'
import { describe, expect, test } from 'vitest'
import type { RecordView } from '../../lib/cli/record-view.ts'
import { onceKey } from '../../lib/idempotency/key.ts'
import { type AlonceEvent, acquireLock, makeIdempotent, withIdempotency } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { OnceRecord } from '../../lib/records/record.ts'
import { createTable } from '../../lib/stores/dynamodb/create-table.ts'
import { dynamodbMissing, testTable } from '../support/dynamodb-table.ts'
import { Cli, completedFor, heldFor, lockRecord, newCli, onceRecord, PROGRAM, runningFor, until } from './command-line.ts'

const HOUR = 3_600_000

interface Listed {
  readonly records: readonly RecordView[]
  readonly scanned: number
  readonly next?: string
}

const statesOf = ({ records }: Listed): object => Object.fromEntries(records.map(({ key, state }) => [key, state]))

async function cliWithRecords(): Promise<Cli> {
  const cli = await newCli()
  await Promise.all([
    cli.write('lock/account/=7', heldFor(HOUR - 30_000, 'settlement 7f')),
    cli.write('lock/nightly', heldFor(-HOUR - 30_000, 'batch-3')),
    cli.write('lock/idle', lockRecord({ tombstone: { owner: 'gone', atMs: Date.now() - HOUR } })),
    cli.write('once/charge/1', runningFor(HOUR - 30_000, { label: 'req-1', attempt: 2 })),
    cli.write('once/charge/2', runningFor(-HOUR - 30_000)),
    cli.write('once/charge/3', runningFor(-HOUR - 30_000, { hold: true })),
    cli.write('once/email/4', completedFor(HOUR)),
    cli.write('once/email/5', completedFor(-HOUR)),
  ])
  return cli
}

describe.skipIf(dynamodbMissing).concurrent('alonce ls', () => {
  test('shows what is held, running, expired or stuck', async () => {
    const cli = await cliWithRecords()
    const { status, out, err } = await cli.run('ls')
    expect(out.replaceAll(/ {2,}/g, ' | ')).toBe(
      [
        'STATE | KEY | LABEL | AGE | LEASE',
        `held | lock/account/=7 | settlement 7f | ends in 59 min`,
        `expired | lock/nightly | batch-3 | ended 60 min ago`,
        `running | once/charge/1 | req-1 | ends in 59 min | attempt 2`,
        `expired | once/charge/2 | ended 60 min ago`,
        `stuck | once/charge/3 | ended 60 min ago`,
        '',
      ].join('\n'),
    )
    expect(err).toMatch(
      /^alonce: 5 records; \d+ items of table "alonce-[\w-]+", namespace "[\w-]+" read, [\d.]+ read units?\.\n$/,
    )
    expect(status).toBe(0)
  })

  test('takes a name for an operation’s when it is asked for what is stuck: no lock ever is', async () => {
    const cli = await cliWithRecords()
    expect(statesOf(await cli.json<Listed>('ls', 'charge/', '--state', 'stuck'))).toEqual({ 'once/charge/3': 'stuck' })
    expect((await cli.json<Listed>('ls', 'charge/', '--state', 'stuck', 'running')).records).toHaveLength(2)
  })

  test('says so when it has taken a name for a lock’s, and found nothing', async () => {
    const cli = await cliWithRecords()
    expect((await cli.run('ls', 'charge/')).err).toContain('For operations, add --kind once')
  })

  test('refuses --all beside --state', async () => {
    const cli = await cliWithRecords()
    expect((await cli.run('ls', '--all', '--state', 'held')).err).toContain('cannot be used with')
  })

  test('filters by kind, by the beginning of the key, and by state', async () => {
    const cli = await cliWithRecords()
    const [all, locks, charges, states] = await Promise.all([
      cli.json<Listed>('ls', '--all'),
      cli.json<Listed>('ls', '--kind', 'lock'),
      cli.json<Listed>('ls', 'once/charge/'),
      cli.json<Listed>('ls', '--state', 'completed', 'free'),
    ])
    expect(statesOf(all)).toEqual({
      'lock/account/=7': 'held',
      'lock/idle': 'free',
      'lock/nightly': 'expired',
      'once/charge/1': 'running',
      'once/charge/2': 'expired',
      'once/charge/3': 'stuck',
      'once/email/4': 'completed',
      'once/email/5': 'free',
    })
    expect(Object.keys(statesOf(locks))).toEqual(['lock/account/=7', 'lock/nightly'])
    expect(Object.keys(statesOf(charges))).toEqual(['once/charge/1', 'once/charge/2', 'once/charge/3'])
    expect(statesOf(states)).toEqual({ 'lock/idle': 'free', 'once/email/4': 'completed', 'once/email/5': 'free' })
  })

  test('continues an earlier list, and shows each record once', async () => {
    const cli = await cliWithRecords()
    const keys: string[] = []
    let from: string | undefined
    let pages = 0
    do {
      const page: Listed = await cli.json<Listed>('ls', '--all', '--limit', '3', ...(from === undefined ? [] : ['--from', from]))
      expect(page.records.length).toBeLessThanOrEqual(3)
      keys.push(...page.records.map(({ key }) => key))
      from = page.next
      pages++
    } while (from !== undefined && pages < 5)
    expect(pages).toBe(3)
    expect(keys).toHaveLength(8)
    expect(new Set(keys).size).toBe(8)
  })

  test('reads no more items than allowed, and prints how to continue', async () => {
    const cli = await cliWithRecords()
    const page = await cli.json<Listed>('ls', '--scan-limit', '2')
    expect(page.scanned).toBe(2)
    expect(page.next).toBeDefined()
    expect((await cli.run('ls', '--scan-limit', '2')).err).toMatch(/To continue, add --from [\w-]+\n$/)
    expect(await cli.run('ls', '--from', 'nonsense')).toMatchObject({
      status: 2,
      err: expect.stringContaining('--from must be'),
    })
  })

  test('shows no owner, no result, and no control characters', async () => {
    const cli = await newCli()
    const owner = 'an-unguessable-owner'
    await cli.write('lock/evil', heldFor(HOUR, '\u001b]0;owned\u0007\u009b31m \u202etxt', owner))
    await cli.write('once/charge/1', completedFor(HOUR, '{"card":"4111111111111111"}'))
    const texts = [
      await cli.run('ls', '--all'),
      await cli.run('ls', '--all', '--json'),
      await cli.run('get', 'lock/evil'),
      await cli.run('get', 'lock/evil', '--json'),
    ]
    for (const { out } of texts) {
      expect(out).not.toContain(owner)
      expect(out).not.toContain('411111111111')
      // biome-ignore lint/suspicious/noControlCharactersInRegex: these must not be there
      expect(out).not.toMatch(/[\u0000-\u0009\u000b-\u001f\u007f-\u009f\u202e]/)
      expect(out).toContain('\\u001b]0;owned\\u0007')
    }
    const { records } = JSON.parse(texts[1]?.out ?? '') as Listed
    expect(records[0]).toMatchObject({ holders: [{ label: '\u001b]0;owned\u0007\u009b31m \u202etxt' }] })
  })

  test('shows an unreadable record as such, together with the others', async () => {
    const cli = await cliWithRecords()
    await cli.write('lock/odd', { ...lockRecord(), version: -1 })
    const { records } = await cli.json<Listed>('ls', '--kind', 'lock')
    expect(records.map(({ key, state }) => [key, state])).toContainEqual(['lock/odd', 'unreadable'])
    expect(records).toHaveLength(3)
  })
})

test.skipIf(dynamodbMissing).each([
  ['an operation', ['charge', '4711'], 'NOTHING', /--scope.*--key-json/],
  ['a lock', ['account/7'], 'NOTHING', /account\/=7/],
])('get of %s that is not there says how else its key may be written', async (_what, name, code, message) => {
  const { status, err } = await (await newCli()).run('get', ...name, '--json')
  expect([status, JSON.parse(err)]).toEqual([4, { error: { code, message: expect.stringMatching(message) } }])
})

test.skipIf(dynamodbMissing)('O10 ls, get and events show the label of the caller’s choice, and never the key', async () => {
  const cli = await newCli()
  const events: AlonceEvent[] = []
  const hanging = makeIdempotent((_order: { id: string; shop: string }) => new Promise<void>(() => undefined), {
    store: cli.store,
    operation: 'refund',
    key: ({ id }) => id,
    label: ({ shop }) => `order of ${shop}`,
    timeoutMs: 3000,
    onEvent: (event) => events.push(event),
  })
  void hanging({ id: 'secret-7', shop: 'acme' }).catch(() => undefined)
  await until(async () => events.length > 0)
  const [ls, get] = [await cli.run('ls'), await cli.run('get', 'refund', 'secret-7')]
  expect(ls.out).toContain('order of acme')
  expect(get.out).toContain('order of acme')
  expect(events[0]).toMatchObject({ event: 'started', label: 'order of acme' })
  expect([ls.out, get.out, JSON.stringify(events)].join()).not.toContain('secret-7')
})

test.skipIf(dynamodbMissing)('ls finds an operation by its name, as it was given and as its keys have it', async () => {
  const cli = await newCli()
  await makeIdempotent(() => 'paid', { store: cli.store, operation: 'pay:out', key: () => 'p1' })()
  for (const name of ['once/pay:out/', 'once/pay%3Aout/'])
    expect((await cli.run('ls', name, '--all', '--json')).out).toMatch(/"operation": ?"pay:out"/)
})

test.skipIf(dynamodbMissing)('O15 ls, get and watch answer "since when?", and why it ended', async () => {
  const cli = await newCli()
  const ago = (hours: number): number => Date.now() - hours * HOUR - 30_000
  const holder = { owner: 'a', expiresAtMs: Date.now() + HOUR, label: 'batch-3', sinceMs: ago(3) }
  const waiter = { owner: 'b', aliveUntilMs: Date.now() + HOUR, leaseMs: HOUR, label: 'batch-4', sinceMs: ago(2) }
  const gone = { owner: 'c', atMs: ago(4) }
  const charge = (key: string, record: OnceRecord): Promise<void> => cli.write(onceKey('charge', { key }), record)
  await Promise.all([
    cli.write(
      'lock/nightly',
      lockRecord({ holder, queue: [waiter], tombstone: { ...gone, label: 'batch-2', reason: 'taken over' } }),
    ),
    charge('running', runningFor(HOUR, { label: 'req-1', sinceMs: ago(5) })),
    charge('completed', { ...completedFor(HOUR), sinceMs: ago(6) }),
    charge('failed', onceRecord({ label: 'req-3', tombstone: { ...gone, error: 'CardDeclined' } })),
  ])
  const [ls, lock, running, completed, failed] = await Promise.all([
    cli.run('ls', '--all'),
    cli.run('get', 'nightly'),
    cli.run('get', 'charge', 'running'),
    cli.run('get', 'charge', 'completed'),
    cli.run('get', 'charge', 'failed'),
  ])
  expect(ls.out).toMatch(/^STATE +KEY +LABEL +AGE +LEASE\n/)
  for (const row of [/batch-3 +3 h +ends/, /req-1 +5 h +ends/, / 6 h +replayed/, /req-3\n/]) expect(ls.out).toMatch(row)
  expect(lock.out).toMatch(/holder +batch-3 \(owner \w+\) for 3 h, lease ends/)
  expect(lock.out).toMatch(/waiting +batch-4 \(owner \w+\) for 2 h\n/)
  expect(lock.out).toMatch(/last release +4 h ago by batch-2 \(owner \w+\): taken over\n/)
  expect(running.out).toMatch(/run by +req-1 \(owner \w+\) for 5 h\n/)
  expect(completed.out).toMatch(/completed +6 h ago \(\d{4}-/)
  expect(failed.out).toMatch(/last release +4 h ago by req-3 \(owner \w+\): CardDeclined\n/)
  expect(await cli.json('get', 'nightly')).toMatchObject({
    holders: [{ since: new Date(holder.sinceMs).toISOString() }],
    waiting: [{ since: new Date(waiter.sinceMs).toISOString() }],
    lastRelease: { label: 'batch-2', reason: 'taken over' },
  })
  const watching = cli.start('watch', 'nightly')
  await watching.prints(/held +fence \d+ +batch-3 +for 3 h/)
  watching.signal('SIGTERM')
  await watching.ended()
})

test.skipIf(dynamodbMissing)('O9 run, break, get, watch and ls take the same names', async () => {
  const cli = await newCli()
  const running = cli.start('run', 'account/=7', '--', 'sleep', '60')
  await until(async () => (await cli.store.read(lockKey(['account', 7]))) !== undefined)
  const watching = cli.start('watch', 'account/=7', '--json')
  expect((await watching.prints(/"state":"\w+"/))[0]).toBe('"state":"held"')
  watching.signal('SIGTERM')
  expect(await cli.json<RecordView>('get', 'account/=7')).toMatchObject({ key: 'lock/account/=7', state: 'held' })
  expect(statesOf(await cli.json<Listed>('ls', 'account/'))).toEqual({ 'lock/account/=7': 'held' })
  expect((await cli.run('break', 'account/=7', '--reason', 'x', '--yes')).status).toBe(0)
  running.signal('SIGTERM')
  await running.ended()
})

test.skipIf(dynamodbMissing)('O16 ls does not pay for the parts of large results', async () => {
  const { client } = await testTable()
  const tableName = `large-${randomUUID()}`
  await createTable({ tableName, client })
  const cli = new Cli(PROGRAM, tableName, 'shop')
  for (const key of ['a', 'b', 'c'])
    await withIdempotency({ store: cli.store, operation: 'report', key }, () => randomBytes(2_900_000).toString('hex'))
  const { records, readUnits } = await cli.json<Listed & { readonly readUnits: number }>('ls', '--all')
  expect(records.map(({ state }) => state)).toEqual(['completed', 'completed', 'completed'])
  // All of the three results have 1,060 units.
  expect(readUnits).toBeLessThan(450)
  await client.send(new DeleteTableCommand({ TableName: tableName }))
})

describe.skipIf(dynamodbMissing).concurrent('alonce get', () => {
  test('finds a lock by its readable name, and an operation by its key', async () => {
    const cli = await newCli()
    const lock = await acquireLock({ store: cli.store, key: ['account', 7], label: 'req-9' })
    await cli.write(onceKey('charge', { key: ['eu', 7] }), runningFor(HOUR))
    await cli.write(onceKey('charge', { key: 'pay-1', scope: 'acme' }), onceRecord())
    const [byName, byKey, scoped] = await Promise.all([
      cli.json<RecordView>('get', 'lock/account/=7'),
      cli.json<RecordView>('get', 'charge', '["eu",7]', '--key-json'),
      cli.json<RecordView>('get', 'charge', 'pay-1', '--scope', 'acme'),
    ])
    expect(byName).toMatchObject({
      key: lockKey(['account', 7]),
      state: 'held',
      fence: lock.fence,
      holders: [{ label: 'req-9' }],
    })
    expect(byKey).toMatchObject({ kind: 'once', operation: 'charge', state: 'running' })
    expect(scoped).toMatchObject({ kind: 'once', state: 'free' })
    await lock.release()
  })

  test('ends with 4 for a missing record, and with 2 for a wrong name', async () => {
    const cli = await newCli()
    expect(await cli.run('get', 'lock/nothing')).toMatchObject({
      status: 4,
      out: '',
      err: expect.stringContaining('There is no record lock/nothing'),
    })
    expect(await cli.run('get', 'once/nothing')).toMatchObject({
      status: 2,
      err: expect.stringContaining('write lock/once/nothing'),
    })
  })
})

describe.skipIf(dynamodbMissing)('alonce watch', () => {
  test('prints each change as a line of JSON, until it is interrupted', async () => {
    const cli = await newCli()
    const watching = cli.start('watch', 'lock/job', '--interval', '100ms', '--json')
    await watching.prints(/"absent"/)
    const first = await acquireLock({ store: cli.store, key: 'job', label: 'first' })
    await watching.prints(/"label":"first"/)
    await first.release()
    await watching.prints(/"free"/)
    watching.signal('SIGINT')
    const { status, out } = await watching.ended()
    const lines = out
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line) as RecordView & { at: string })
    expect(lines.map(({ state }) => state)).toEqual(['absent', 'held', 'free'])
    expect(lines.every(({ at: time }) => Number.isFinite(Date.parse(time)))).toBe(true)
    expect(status).toBe(0)
  })
})
