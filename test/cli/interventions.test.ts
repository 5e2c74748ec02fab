import { randomUUID } from 'node:crypto'
import { DeleteTableCommand, PutItemCommand } from '@aws-sdk/client-dynamodb'
import { idempotentKinesisBatch } from 'alonce/batch'
import { describe, expect, test } from 'vitest'
import type { OnceView, RecordView } from '../../lib/cli/record-view.ts'
import { onceKey } from '../../lib/idempotency/key.ts'
import { acquireLock, makeIdempotent, withIdempotency } from '../../lib/index.ts'
import { fetchIdempotency } from '../../lib/middleware/http/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { Fence } from '../../lib/records/record.ts'
import { createTable } from '../../lib/stores/dynamodb/create-table.ts'
import { dynamodbMissing, testTable } from '../support/dynamodb-table.ts'
import { Cli, completedFor, FENCE, heldFor, lockRecord, newCli, PROGRAM, runningFor } from './command-line.ts'
import { gateway } from './gateway.ts'

const HOUR = 3_600_000
const keyOfRefund = onceKey('refund', { key: 'r-1' })

describe.skipIf(dynamodbMissing).concurrent('alonce break', () => {
  test('ends a lease, and stores user, time and reason in the record', async () => {
    const cli = await newCli()
    const lock = await acquireLock({ store: cli.store, key: ['account', 7], onEvent: () => undefined })
    const { status, out } = await cli.run('break', 'account/=7', '--reason', 'worker hung', '--by', 'ann', '--yes')
    expect({ status, out }).toEqual({ status: 0, out: `lock/account/=7 is broken (fence ${lock.fence}, by ann: worker hung)\n` })
    await expect(lock.renew()).rejects.toMatchObject({ code: 'LEASE_LOST' })
    const next = await acquireLock({ store: cli.store, key: ['account', 7] })
    await next.release()
    const view = await cli.json<RecordView>('get', 'lock/account/=7')
    expect(view).toMatchObject({ state: 'free', intervention: { by: 'ann', reason: 'worker hung', fence: lock.fence } })
    expect(Math.abs(Date.parse(view.intervention?.at ?? '') - Date.now())).toBeLessThan(60_000)
  })

  test('breaks only the grant with the given fence', async () => {
    const cli = await newCli()
    await cli.write('lock/job', heldFor(HOUR))
    const late = await cli.run('break', 'job', '--reason', 'late', '--fence', String(FENCE - 1), '--yes')
    expect(late).toMatchObject({ status: 4, out: '', err: expect.stringContaining('does not have the fence') })
    expect(await cli.store.read(lockKey('job'))).toMatchObject({ fence: FENCE, intervention: undefined })
  })

  test('needs --fence if the lock has several holders', async () => {
    const cli = await newCli()
    const member = (fence: number) => ({
      fence: fence as Fence,
      expiresAtMs: Date.now() + HOUR,
      leaseMs: 3000,
      weight: 1,
      label: `w${fence % 10}`,
    })
    const pool = { limit: 3, weight: 2, members: { a: member(FENCE - 1), b: member(FENCE) } }
    await cli.write('lock/permits', lockRecord({ pool }))
    const asked = await cli.run('break', 'permits', '--reason', 'x', '--yes')
    expect(asked).toMatchObject({ status: 2, err: expect.stringContaining(`${FENCE - 1} (w0), ${FENCE} (w1)`) })
    expect((await cli.run('break', 'permits', '--reason', 'x', '--yes', '--fence', String(FENCE - 1))).status).toBe(0)
    expect(await cli.store.read(lockKey('permits'))).toMatchObject({ pool: { weight: 1, members: { b: { fence: FENCE } } } })
  })

  test.each([
    ['there is no confirmation', ['break', 'job', '--reason', 'x'], /add --yes/],
    ['there is no reason', ['break', 'job', '--yes'], /--reason/],
    ['the reason is empty', ['break', 'job', '--yes', '--reason', ' '], /1 to 200 characters/],
    ['the reason is too long', ['break', 'job', '--yes', '--reason', 'x'.repeat(201)], /1 to 200 characters/],
  ])('changes nothing when %s', async (_why, args, message) => {
    const cli = await newCli()
    await cli.write('lock/job', heldFor(HOUR))
    const { status, err } = await cli.run(...args)
    expect({ status, err }).toEqual({ status: 2, err: expect.stringMatching(message) })
    expect(await cli.store.read(lockKey('job'))).toMatchObject({ fence: FENCE, holder: expect.anything() })
  })

  test('says that the lock is not held', async () => {
    const cli = await newCli()
    await cli.write('lock/idle', lockRecord())
    expect(await cli.run('break', 'idle', '--reason', 'x', '--yes')).toMatchObject({
      status: 4,
      err: 'alonce: The lock is not held.\n',
    })
    expect((await cli.run('break', 'absent', '--reason', 'x', '--yes')).status).toBe(4)
  })
})

describe.skipIf(dynamodbMissing).concurrent('O14 a stuck operation has three ways out', () => {
  const WHY = ['--reason', 'asked the provider', '--by', 'ann', '--yes'] as const

  /** An attempt that has died after its first step. */
  async function stuck() {
    const cli = await newCli()
    await cli.write(
      keyOfRefund,
      runningFor(-HOUR, { hold: true, epoch: 5, checkpoints: { looked: 'json:"ch_1"' }, label: 'req-1' }),
    )
    const seen: string[] = []
    const refund = () =>
      withIdempotency({ store: cli.store, operation: 'refund', key: 'r-1', onCrash: 'hold' }, async (operation) => {
        seen.push(operation.downstreamKey('refund'))
        return 'refunded now'
      })
    return { cli, refund, seen }
  }

  test('settle --again replaces a stored error, and no step runs again', async () => {
    const cli = await newCli()
    let charges = 0
    const refund = () =>
      withIdempotency({ store: cli.store, operation: 'refund', key: 'r-1', onError: 'store' }, async ({ checkpoint }) => {
        await checkpoint('pay', () => ++charges)
        throw new Error('not booked')
      })
    await expect(refund()).rejects.toThrow('not booked')
    expect((await cli.run('get', 'refund', 'r-1')).out).toContain('steps may have run')
    expect((await cli.run('ls', '--all')).out).toContain('error replayed')
    const settle = ['settle', 'refund', 'r-1', '--result', '"booked by hand"', ...WHY]
    expect(await cli.run(...settle)).toMatchObject({ status: 4, err: expect.stringContaining('--again') })
    expect(await cli.run(...settle, '--again')).toMatchObject({ status: 0, err: expect.stringContaining('for a success') })
    expect([await refund(), charges]).toEqual(['booked by hand', 1])
  })

  test('after calls that have only asked, the record shows which attempt is in doubt', async () => {
    const { cli } = await stuck()
    const onCrash = { reconcile: () => 'hold' as const }
    const asked = withIdempotency({ store: cli.store, operation: 'refund', key: 'r-1', label: 'req-2', onCrash }, () => 1)
    await expect(asked).rejects.toMatchObject({ code: 'IN_PROGRESS' })
    expect((await cli.run('get', 'refund', 'r-1')).out).toMatch(
      /in doubt +attempt 1, whose lease ended (60 min|1 h).*\n +asked by +req-2/,
    )
  })

  test('the error and the record name them', async () => {
    const { cli, refund } = await stuck()
    await expect(refund()).rejects.toThrow(/alonce retry.*alonce settle.*alonce forget/)
    expect((await cli.run('get', 'refund', 'r-1')).out).toContain('alonce retry, settle or forget')
  })

  test('retry: it runs again with the same downstream key and its checkpoints', async () => {
    const { cli, refund, seen } = await stuck()
    expect(await cli.run('retry', 'refund', 'r-1', ...WHY)).toMatchObject({
      status: 0,
      err: expect.stringContaining('same downstream keys'),
    })
    expect(await cli.store.read(keyOfRefund)).toMatchObject({ epoch: 5, checkpoints: { looked: 'json:"ch_1"' } })
    expect(await refund()).toBe('refunded now')
    expect(await cli.store.read(keyOfRefund)).toMatchObject({ epoch: 5, attempt: 2 })
    const anew = await stuck()
    await anew.cli.run('forget', 'refund', 'r-1', ...WHY)
    await anew.refund()
    expect(anew.seen).not.toEqual(seen)
  })

  test('docs/reference/errors.md: an operation that has failed with an unreadable checkpoint is settled', async () => {
    const { cli } = await stuck()
    const options = { store: cli.store, operation: 'refund', key: 'r-2', onEvent: () => undefined }
    const refund = () =>
      withIdempotency(options, ({ checkpoint }) => checkpoint('pay', () => 1n).then(() => Promise.reject(new Error('down'))))
    await expect(refund()).rejects.toThrow('down')
    await expect(refund()).rejects.toMatchObject({ code: 'RECORD_UNREADABLE' })
    expect((await cli.run('forget', 'refund', 'r-2', ...WHY)).status).toBe(4)
    expect((await cli.run('settle', 'refund', 'r-2', '--result', '"done by hand"', ...WHY)).status).toBe(0)
    expect(await refund()).toBe('done by hand')
    // docs/operate/erase.md
    expect(JSON.parse((await cli.run('get', 'refund', 'r-2', '--json')).out).checkpoints).toEqual([])
  })

  test('settle: it does not run again, and every call gets the result', async () => {
    const { cli, refund, seen } = await stuck()
    expect((await cli.run('settle', 'refund', 'r-1', '--result', '{oops', ...WHY)).err).toContain('--result must be JSON')
    expect((await cli.run('settle', 'refund', 'r-1', '--result', '{"id":"re_1"}', ...WHY)).status).toBe(0)
    expect([await refund(), seen]).toEqual([{ id: 're_1' }, []])
  })

  test('settle says that a function has succeeded whose result could not be stored: it is no decline', async () => {
    const cli = await newCli()
    await withIdempotency({ store: cli.store, operation: 'refund', key: 'r-1', onEvent: () => undefined }, async () => 1n)
    expect(await cli.run('settle', 'refund', 'r-1', '--error', '{"name":"Declined"}', ...WHY)).toMatchObject({
      status: 4,
      err: expect.stringMatching(/has returned.*--again/),
    })
  })

  test('docs/guides/queues.md: the batch’s record is settled, and the decline of the operation within it stays', async () => {
    const cli = await newCli()
    const options = { store: cli.store, key: () => 'r-1', onEvent: () => undefined }
    const pay = makeIdempotent(() => Promise.reject(new Error('Declined')), { ...options, operation: 'pay', onError: 'store' })
    const [shipped, context] = [[] as unknown[], { getRemainingTimeInMillis: () => 600_000 }]
    const handler = idempotentKinesisBatch(async () => void shipped.push(await pay()), {
      ...options,
      operation: 'order',
      onRecordFailure: () => undefined,
    })
    const event = {
      Records: [{ eventID: 'e', eventSource: 'aws:kinesis', kinesis: { sequenceNumber: '1', partitionKey: 'a', data: '' } }],
    }
    expect((await handler(event, context)).batchItemFailures).toHaveLength(1)
    // The only stored error is that of the inner one.
    expect((await cli.run('settle', 'pay', 'r-1', '--result', 'undefined', ...WHY)).err).toContain('around it would go on')
    const settle = ['settle', 'order', 'r-1', '--again', '--result', 'undefined', ...WHY]
    // The trigger is still on: it delivers after the operator has looked.
    const { fence } = await cli.json<OnceView>('get', 'order', 'r-1')
    await handler(event, context)
    expect(await cli.run(...settle, '--fence', String(fence))).toMatchObject({
      status: 4,
      err: expect.stringContaining('changed'),
    })
    expect(await cli.run(...settle)).toMatchObject({ status: 0 })
    expect([await handler(event, context), shipped]).toEqual([{ batchItemFailures: [] }, []])
    await expect(pay()).rejects.toThrow('Declined')
  })

  test.each([
    ['--result', '"paid"', ['card']],
    ['--error', '{"name":"Declined"}', ['card', 'wallet']],
  ])('after a charge is settled with %s %s, the order around it has charged %j', async (option, outcome, expected) => {
    const cli = await newCli()
    const [charges, options] = [['card'], { store: cli.store, key: 'o1' }]
    await cli.write(onceKey('card', { key: 'o1' }), runningFor(-HOUR, { hold: true }))
    await cli.run('settle', 'card', 'o1', option, outcome, ...WHY)
    const pay = (operation: string) => withIdempotency({ ...options, operation }, () => charges.push(operation))
    await withIdempotency({ ...options, operation: 'order' }, () => pay('card').catch(() => pay('wallet')))
    expect(charges).toEqual(expected)
  })

  test('settle makes no refund safe, and says so: a completed operation within the settled one keeps its success', async () => {
    const cli = await newCli()
    const options = { store: cli.store, key: 'o1', onEvent: () => undefined }
    const pay = (outcome: string) => withIdempotency({ ...options, operation: 'pay' }, () => outcome)
    const order = () => pay('paid').then(() => Promise.reject(new Error('not shipped')))
    await expect(withIdempotency({ ...options, operation: 'order' }, order)).rejects.toThrow('not shipped')
    const refunded = ['o1', '--error', '{"name":"Refunded"}', '--again', ...WHY]
    expect(await cli.run('settle', 'order', ...refunded)).toMatchObject({ status: 0, err: expect.stringContaining('no refund') })
    expect([(await cli.run('settle', 'pay', ...refunded)).status, await pay('anew')]).toEqual([4, 'paid'])
  })

  test.each([
    ['all four steps', ['stop', 'wait', 'refund', 'settle'], ['charged', 'refunded']],
    ['no stop', ['wait', 'refund', 'settle'], ['charged', 'shipped', 'refunded']],
    ['no wait', ['stop', 'refund', 'settle', 'wait'], ['charged']],
    ['settle alone', ['settle', 'wait'], ['charged', 'shipped']],
  ] as const)('the runbook takes back an order whose charge is still under way, with %s', async (_name, steps, expected) => {
    const cli = await newCli()
    const [ledger, provider] = [[] as string[], Promise.withResolvers<void>()]
    let isStopped = false
    let attempt: Promise<void> | undefined
    async function chargeAndShip() {
      await provider.promise
      ledger.push('charged')
      if (!isStopped) ledger.push('shipped')
    }
    const order = () =>
      withIdempotency({ store: cli.store, operation: 'order', key: 'o1', onCrash: 'hold', onEvent: () => undefined }, () => {
        attempt = chargeAndShip()
        throw new Error('The provider did not answer in time.')
      })
    await expect(order()).rejects.toThrow('in time')
    // An hour later.
    await cli.write(onceKey('order', { key: 'o1' }), runningFor(-HOUR, { hold: true }))
    const runbook = {
      stop: () => (isStopped = true),
      wait: () => Promise.all([provider.resolve(), attempt]),
      refund: () => ledger.includes('charged') && ledger.push('refunded'),
      settle: () => cli.run('settle', 'order', 'o1', '--error', '{"name":"TakenBack"}', ...WHY),
    }
    for (const step of steps) await runbook[step]()
    await expect(order()).rejects.toMatchObject({ name: 'TakenBack' })
    expect(ledger).toEqual(expected)
  })

  test('settle ends only its own operation: one that it would have called still runs for another caller', async () => {
    const cli = await newCli()
    const [ran, options] = [[] as string[], { store: cli.store, key: 'o1' }]
    const ship = (caller: string) => withIdempotency({ ...options, operation: 'ship' }, () => ran.push(caller))
    await cli.write(onceKey('order', { key: 'o1' }), runningFor(-HOUR, { hold: true }))
    await cli.run('settle', 'order', 'o1', '--result', '1', ...WHY)
    await withIdempotency({ ...options, operation: 'order' }, () => ship('order'))
    for (const caller of ['operator', 'queue']) await ship(caller)
    expect(ran).toEqual(['operator'])
  })

  test('settle --error: every call throws it, so a declined payment does not pass for a success', async () => {
    const { cli, refund, seen } = await stuck()
    const settle = (...args: readonly string[]) => cli.run('settle', 'refund', 'r-1', ...args, ...WHY)
    const error = { name: 'CardDeclined', message: 'No funds', code: 'card_declined', statusCode: 402, expose: true }
    expect(await settle('--error', JSON.stringify(error))).toMatchObject({ status: 0 })
    await expect(refund()).rejects.toMatchObject(error)
    expect(await settle('--error', '{"name":"Expired"}')).toMatchObject({
      status: 4,
      err: expect.stringMatching(/by ann.*--again/),
    })
    expect(await settle('--error', '{"name":"Expired"}', '--again')).toMatchObject({ status: 0 })
    await expect(refund()).rejects.toMatchObject({ name: 'Expired', message: 'Expired' })
    expect(seen).toEqual([])
  })

  test.each([
    [[]],
    [['--result', '1', '--error', '{"name":"Declined"}']],
    ...['Declined', '"Declined"', 'null', '{"message":"no"}', '{"name":""}'].map((text) => [['--error', text]]),
    ...[
      '"status":"402"',
      '"decline_code":"fraud"',
      '"headers":{"a":"50 €"}',
      '"headers":{"a b":"c"}',
      '"headers":{"Trailer":"a"}',
      '"headers":{"Transfer-Encoding":"chunked"}',
    ].map((field) => [['--error', `{"name":"Declined",${field}}`]]),
  ])('settle changes nothing with %j: it would store less than was meant', async (args) => {
    const { cli, refund } = await stuck()
    expect(await cli.run('settle', 'refund', 'r-1', ...args, ...WHY)).toMatchObject({
      status: 2,
      err: expect.stringContaining('--error'),
    })
    await expect(refund()).rejects.toMatchObject({ code: 'IN_PROGRESS' })
  })

  test('docs/operate/erase.md: a settled record keeps its label', async () => {
    const { cli } = await stuck()
    await cli.run('settle', 'refund', 'r-1', '--result', '1', ...WHY)
    expect(await cli.json<OnceView>('get', 'refund', 'r-1')).toMatchObject({ state: 'completed', label: 'req-1' })
  })

  test('settle --json names the checkpoints that the record loses, and takes the retainMs Infinity', async () => {
    const { cli } = await stuck()
    const { out } = await cli.run('settle', 'refund', 'r-1', '--result', '1', '--retain', 'Infinity', '--json', ...WHY)
    expect(JSON.parse(out)).toMatchObject({ outcome: 'settled', checkpoints: ['looked'] })
    const { replayedUntilMs } = JSON.parse((await cli.run('get', 'refund', 'r-1', '--json')).out)
    expect(new Date(replayedUntilMs).getFullYear() - new Date().getFullYear()).toBeGreaterThanOrEqual(99)
  })

  test('settle: a wrong result can be corrected, an attempt’s own can not', async () => {
    const { cli, refund, seen } = await stuck()
    const settle = (...args: readonly string[]) => cli.run('settle', 'refund', 'r-1', '--result', ...args, ...WHY)
    expect(await settle('{"reciept":"re_1"}')).toMatchObject({
      status: 0,
      err: expect.stringMatching(/^alonce: .* checkpoints: looked\n$/),
    })
    // A second person on call, who has seen it stuck too.
    expect(await settle('{"receipt":"re_2"}')).toMatchObject({ status: 4, err: expect.stringMatching(/by ann.*--again/) })
    expect(await settle('{"receipt":"re_1"}', '--again')).toMatchObject({ status: 0, err: '' })
    expect([await refund(), seen]).toEqual([{ receipt: 're_1' }, []])
    await cli.write(keyOfRefund, completedFor(HOUR))
    expect(await cli.run('settle', 'refund', 'r-1', '--result', '1', ...WHY)).toMatchObject({
      status: 4,
      err: expect.stringContaining('is completed'),
    })
  })

  test('settle: a request gets the response that was given, and any other result says what it has to be', async () => {
    const cli = await newCli()
    const pay = fetchIdempotency(() => new Response('ran'), { store: cli.store, operation: 'pay', onCrash: 'hold' })
    const call = () => pay(new Request('https://x.example', { method: 'POST', headers: { 'idempotency-key': 'k1' } }))
    await cli.write(onceKey('pay', { key: 'k1' }), runningFor(-HOUR, { hold: true }))
    await cli.run('settle', 'pay', 'k1', '--result', '{"id":1}', ...WHY)
    await expect(call()).rejects.toThrow('{"statusCode":…,"body":"…"}')
    const response = { statusCode: 201, headers: { 'content-type': 'application/json' }, body: '{"id":1}' }
    await cli.run('settle', 'pay', 'k1', '--result', JSON.stringify(response), '--again', ...WHY)
    const answer = await call()
    expect(answer.headers.get('content-type')).toBe('application/json')
    expect([answer.status, await answer.json()]).toEqual([201, { id: 1 }])
  })

  test('forget: it says that the provider will see a new key, and names the operator, not the former owner', async () => {
    const { cli } = await stuck()
    expect((await cli.run('forget', 'refund', 'r-1', ...WHY)).err).toContain('takes it for another payment')
    const { out } = await cli.run('get', 'refund', 'r-1')
    expect(out).toContain('by ann')
    expect(out).not.toContain('last release')
  })

  test('none of them touches an attempt that is still running, unless it is forgotten with --running', async () => {
    const cli = await newCli()
    await cli.write(keyOfRefund, runningFor(HOUR, { hold: true }))
    for (const command of [['retry'], ['settle', '--result', '1'], ['forget']])
      expect(await cli.run(...command, 'refund', 'r-1', ...WHY)).toMatchObject({
        status: 4,
        err: expect.stringContaining('still running'),
      })
    expect((await cli.run('forget', '--running', 'refund', 'r-1', ...WHY)).status).toBe(0)
  })
})

test.skipIf(dynamodbMissing)('V2 alonce fences raise: a restored table grants no fence again', async () => {
  const { client } = await testTable()
  const tableName = `restored-${randomUUID()}`
  await createTable({ tableName, client })
  const cli = new Cli(PROGRAM, tableName, 'shop')
  // As of the backup. Since then, fences up to now may have been granted.
  await cli.write('lock/job', lockRecord())
  await cli.write(keyOfRefund, completedFor(HOUR))
  const key = onceKey('charge', { key: 'p1' })
  await cli.write(key, { ...completedFor(HOUR), status: 'in-progress', result: undefined, hold: true, expiresAtMs: 1 })
  const lastGranted = Date.now()
  expect((await cli.run('fences', 'raise')).err).toContain('Add --yes')
  expect(await cli.json<object>('fences', 'raise', '--yes')).toMatchObject({ records: 3 })
  const onCrash = { reconcile: ({ fence }: { readonly fence: number }) => ({ result: fence }) }
  expect(await withIdempotency({ store: cli.store, operation: 'charge', key: 'p1', onCrash }, () => 0)).toBe(FENCE)
  const lock = await acquireLock({ store: cli.store, key: 'job' })
  expect(lock.fence).toBeGreaterThan(lastGranted)
  await lock.release()
  const replayed = await withIdempotency({ store: cli.store, operation: 'refund', key: 'r-1' }, async () => 'again')
  expect(replayed).toEqual({ secret: 1 })
  await client.send(new DeleteTableCommand({ TableName: tableName }))
})

describe.skipIf(dynamodbMissing).concurrent('alonce forget', () => {
  test('a key that begins with a dash goes behind --', async () => {
    const cli = await newCli()
    const charge = (receipt: string) => withIdempotency({ store: cli.store, operation: 'charge', key: '-p1' }, () => receipt)
    await charge('first')
    expect(await cli.run('forget', '--reason', 'refunded', '--completed', '--yes', 'charge', '--', '-p1')).toMatchObject({
      status: 0,
    })
    expect(await charge('second')).toBe('second')
  })

  test('clears an operation, so that the next call runs it again', async () => {
    const cli = await newCli()
    let runs = 0
    const charge = () => withIdempotency({ store: cli.store, operation: 'charge', key: 'pay-1' }, async () => ++runs)
    expect([await charge(), await charge()]).toEqual([1, 1])
    const done = await cli.json<object>(
      'forget',
      'charge',
      'pay-1',
      '--reason',
      'refunded',
      '--by',
      'ann',
      '--completed',
      '--yes',
    )
    expect(done).toMatchObject({ outcome: 'forgotten', key: onceKey('charge', { key: 'pay-1' }), by: 'ann', reason: 'refunded' })
    expect(await charge()).toBe(2)
    const view = await cli.json<RecordView>('get', 'charge', 'pay-1')
    expect(view).toMatchObject({ state: 'completed', intervention: { by: 'ann', reason: 'refunded' } })
    expect((await cli.run('get', 'charge', 'pay-1')).out).toMatch(/forgotten +what ran before/)
  })

  test("I26 clears a record whose damaged result can't be replayed", async () => {
    const cli = await newCli()
    const body = { owner: 'A', count: 2, bytes: 500_000, sha256: 'x' }
    const damaged = { ...completedFor(HOUR), result: { form: 'value', codec: 'json', body } as const }
    await cli.write(onceKey('report', { key: 'r-1' }), damaged)
    const call = () => withIdempotency({ store: cli.store, operation: 'report', key: 'r-1' }, async () => 'made again')
    await expect(call()).rejects.toMatchObject({ code: 'RECORD_UNREADABLE' })
    expect((await cli.json<OnceView>('get', 'report', 'r-1')).result).toEqual({ form: 'value', codec: 'json', bytes: 500_000 })
    expect((await cli.run('forget', 'report', 'r-1', '--reason', 'damaged', '--completed', '--yes')).status).toBe(0)
    expect(await call()).toBe('made again')
  })

  test('O14 with --completed leaves alone what is stuck: an erasure must not end a hold', async () => {
    const cli = await newCli()
    const key = onceKey('charge', { key: 7 })
    await cli.write(key, runningFor(-HOUR, { hold: true }))
    expect(await cli.run('forget', key, '--reason', 'x', '--completed', '--yes')).toMatchObject({ status: 4 })
    expect(await cli.json<OnceView>('get', key)).toMatchObject({ state: 'stuck' })
  })

  test('O14 with --completed erases a result that is no longer replayed', async () => {
    const cli = await newCli()
    const key = onceKey('charge', { key: 7 })
    await cli.write(key, completedFor(-HOUR))
    expect(await cli.run('forget', key, '--reason', 'x', '--completed', '--yes')).toMatchObject({ status: 0 })
    expect(await cli.store.read(key)).not.toMatchObject({ result: { form: 'value' } })
  })

  test('O14 with --yes leaves alone what has completed: it may have been stuck when the operator looked', async () => {
    const cli = await newCli()
    const key = onceKey('charge', { key: 7 })
    await cli.write(key, completedFor(HOUR))
    expect(await cli.run('forget', key, '--reason', 'x', '--yes')).toMatchObject({
      status: 4,
      err: expect.stringContaining('--completed'),
    })
    expect(await cli.store.read(key)).toMatchObject({ status: 'completed' })
  })

  test('O14 without an answer, says how to repeat it so that it can’t hit the next attempt', async () => {
    const cli = await newCli()
    const key = onceKey('charge', { key: 7 })
    await cli.write(key, completedFor(HOUR))
    const line = await gateway({ denied: ['UpdateItem'], deniedAs: 'BadGateway' })
    cli.env['AWS_ENDPOINT_URL_DYNAMODB'] = line.endpoint
    const { err } = await cli.run('forget', key, '--completed', '--reason', 'x', '--yes').finally(line.close)
    expect(err).toContain(`--fence ${FENCE}`)
    expect(err).toContain('or may be later')
  })

  test('accepts the hashed key that ls shows, and refuses locks', async () => {
    const cli = await newCli()
    const key = onceKey('charge', { key: 7 })
    await cli.write(key, completedFor(HOUR))
    expect((await cli.run('forget', key, '--reason', 'x', '--completed', '--yes')).status).toBe(0)
    expect((await cli.run('forget', key, '--reason', 'x', '--yes')).err).toMatch(/nothing to forget(?!.*alonce settle)/)
    expect(await cli.run('forget', 'lock/job', '--reason', 'x', '--yes')).toMatchObject({
      status: 2,
      err: expect.stringContaining('alonce break'),
    })
  })
})

test.skipIf(dynamodbMissing)('alonce fences raise says so if it finds no record: then the backup is not there', async () => {
  const { client } = await testTable()
  const tableName = `restored-${randomUUID()}`
  await createTable({ tableName, client })
  const cli = new Cli(PROGRAM, tableName, 'shop')
  const foreign = { pk: { S: 'ORDER#3' }, sk: { S: 'head' }, f: { N: '30' }, v: { N: '1250' } }
  await client.send(new PutItemCommand({ TableName: tableName, Item: foreign }))
  expect((await cli.run('fences', 'raise', '--yes')).err).toContain('No fence was raised')
  await cli.write('lock/job', lockRecord())
  expect((await cli.run('fences', 'raise', '--yes')).err).toBe('alonce: This raises the fences of all namespaces in the table.\n')
})

test.skipIf(dynamodbMissing).each([
  ['UpdateItem', ['fences', 'raise', '--yes']],
  ['Scan', ['ls']],
  ['GetItem', ['get', 'job']],
])('V2 a proxy’s own success to %s is not taken for DynamoDB’s', async (swallowed, args) => {
  const cli = await newCli()
  await (await acquireLock({ store: cli.store, key: 'job' })).release()
  const proxy = await gateway({ swallowed })
  cli.env['AWS_ENDPOINT_URL_DYNAMODB'] = proxy.endpoint
  const ended = await cli.run(...args).finally(() => proxy.close())
  expect(ended).toMatchObject({ status: 1, err: expect.stringContaining('proxy') })
})
