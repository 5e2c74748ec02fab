import { randomUUID } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import { currentOperation, type Operation, withIdempotency, withLock } from 'alonce'
import { fetchIdempotency } from 'alonce/http'
import { postgresStore, postgresTable } from 'alonce/postgres'
import pg from 'pg'
import postgres from 'postgres'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { onceKey } from '../../../lib/idempotency/key.ts'
import { statements } from '../../../lib/stores/postgres/sql.ts'
import { serverMissing, serverUrl } from '../../support/servers.ts'

/** A store whose line can be cut, and a connection with an open transaction. */
async function setUp() {
  const table = `t_${randomUUID().replaceAll('-', '')}`
  const pool = new pg.Pool({ connectionString: serverUrl('postgres') })
  await pool.query(postgresTable(table))
  const within = await pool.connect()
  onTestFinished(() => {
    within.release(true)
    return pool.end()
  })
  await within.query('BEGIN')
  const line = { failures: 0, isSlow: false }
  const query = async (text: string, values: unknown[]) => {
    if (line.failures-- > 0) throw new Error('cut')
    const answer = await pool.query(text, values)
    return line.isSlow ? delay(20_000, answer, { ref: false }) : answer
  }
  const store = postgresStore({ client: { query }, table, requestTimeoutMs: 60_000 })
  return { pool, table, within, line, options: { store, operation: 'pay' } }
}

describe.skipIf(serverMissing('postgres'))('a function that catches the failure of its transaction, and says so', () => {
  test('H3 the database has gone before the COMMIT: the client gets the 500, not the receipt', async () => {
    const { within, line, options } = await setUp()
    const pay = fetchIdempotency(
      async () => {
        await currentOperation().complete(new Response('paid', { status: 201 }), { within })
        await within.query('ROLLBACK')
        line.failures = Number.POSITIVE_INFINITY
        return new Response('try again', { status: 500 })
      },
      { ...options, leaseMs: 4000 },
    )
    const response = await pay(new Request('https://example.com', { method: 'POST', headers: { 'Idempotency-Key': 'p1' } }))
    expect(response.status).toBe(500)
  })

  test.each([
    ['COMMIT', 'declined', 'paid'],
    ['ROLLBACK', 'paid', 'TRANSACTION_REFUSED'],
  ])('I34 the question about a %s meets a dead connection, and is asked again', async (end, said, told) => {
    const { within, line, options } = await setUp()
    const call = withIdempotency({ ...options, key: 'p1' }, async (operation) => {
      await operation.complete('paid', { within })
      await within.query(end)
      line.failures = 2
      return said
    })
    expect(await call.catch(({ code }) => code)).toBe(told)
  })

  test('I34 complete without a transaction says what it needs', async () => {
    const { options } = await setUp()
    const call = withIdempotency({ ...options, key: 'p1' }, (operation) => operation.complete('paid', undefined as never))
    await expect(call).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'within' })
    const pay = fetchIdempotency(() => currentOperation().complete(new Response(), undefined as never), options)
    const answer = pay(new Request('https://example.com', { method: 'POST', headers: { 'Idempotency-Key': 'p2' } }))
    await expect(answer).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'within' })
  })

  test('I34 a transaction of a client that capitalizes its columns completes and guards', async () => {
    const { options } = await setUp()
    const sql = postgres(serverUrl('postgres'), { transform: postgres.pascal })
    onTestFinished(() => sql.end())
    const book = (operation: Operation) =>
      withLock({ store: options.store, key: 'account' }, (lock) =>
        sql.begin((within) => lock.guard({ within }).then(() => operation.complete('paid', { within }))),
      )
    expect(await withIdempotency({ ...options, key: 'p1' }, book)).toBe('paid')
    expect(await withIdempotency({ ...options, key: 'p1' }, () => 'again')).toBe('paid')
  })

  test('I34 a query that returns nothing is told so, and that is no final error', async () => {
    const { within, options } = await setUp()
    const query = async (text: string, values: unknown[]) => void (await within.query(text, values))
    const call = withIdempotency({ ...options, key: 'p1', onError: 'store' }, ({ complete }) =>
      complete('paid', { within: { query } }).finally(() => within.query('ROLLBACK')),
    )
    await expect(call).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'query' })
    expect(await withIdempotency({ ...options, key: 'p1' }, () => 'mended')).toBe('mended')
  })

  test.each([{}, { unsafe: vi.fn() }])('the store’s own query that swallows a failure is asked again: %o', async (more) => {
    const { pool, table } = await setUp()
    const query = vi.fn((text: string, values: unknown[]) => pool.query(text, values))
    const options = { store: postgresStore({ client: { query, ...more }, table }), operation: 'pay', key: 'p1' }
    await withIdempotency(options, () => {
      query.mockResolvedValueOnce(undefined as never)
      return 'paid'
    })
    expect(await withIdempotency(options, () => 'again')).toBe('paid')
  })

  const isBalanced = (text: unknown): boolean => /^SELECT(?!.* FOR )/s.test(String(text))

  test('a balancer of reads sends no statement to a replica', () => {
    expect(Object.values(statements('alonce')).filter(isBalanced)).toEqual([])
  })

  test('behind a balancer of reads, as Pgpool-II is, a guard passes, and one that is refused lets nothing be committed', async () => {
    const { pool, within: primary, options } = await setUp()
    const query = (text: string, values: unknown[]) => (isBalanced(text) ? pool : primary).query(text, values)
    await withLock({ store: options.store, key: 'account' }, async (lock) => {
      await lock.guard({ within: { query } })
      await primary.query('COMMIT AND CHAIN')
      await lock.release()
      await expect(lock.guard({ within: { query } })).rejects.toMatchObject({ code: expect.stringMatching(/^LEASE_/) })
    })
    expect(await primary.query('COMMIT')).toMatchObject({ command: 'ROLLBACK' })
  })

  test('I34 that question ends with the invocation, not with the store’s own time-out', async () => {
    const { within, line, options } = await setUp()
    const context = { getRemainingTimeInMillis: () => 5000 }
    const call = withIdempotency({ ...options, key: 'p1', context }, async (operation) => {
      await operation.complete('paid', { within })
      await within.query('COMMIT')
      line.isSlow = true
      return 'its own word'
    })
    expect(await call).toBe('its own word')
  })

  test('I34 the COMMIT is lost, and the server still waits for it: the caller gets no receipt', async () => {
    const { within, options } = await setUp()
    const call = withIdempotency({ ...options, key: 'p1' }, async (operation) => {
      await operation.complete('paid', { within })
      return 'failed'
    })
    expect(await call).toBe('failed')
  })

  test('I34 a transaction around the call has failed in a savepoint, and is not rolled back yet: no receipt is stored', async () => {
    const { within, options } = await setUp()
    await within.query('SAVEPOINT earlier')
    await withIdempotency({ ...options, key: 'p1', leaseMs: 2000 }, async (operation) => {
      await operation.complete('never paid', { within })
      await expect(within.query('SELECT 1 / 0')).rejects.toThrow('division')
      return 'never paid'
    })
    await within.query('ROLLBACK')
    expect(await withIdempotency({ ...options, key: 'p1', waitMs: 20_000 }, () => 'paid')).toBe('paid')
  })

  test('statements of a failed Promise.all follow the ROLLBACK, and commit by themselves', async () => {
    const { within } = await setUp()
    await within.query('CREATE TEMPORARY TABLE credits (turn int); COMMIT AND CHAIN')
    const credit = within.query('INSERT INTO credits VALUES (1)').then(() => within.query('INSERT INTO credits VALUES (2)'))
    await Promise.all([credit, Promise.reject(new Error('no funds'))]).catch(() => within.query('ROLLBACK'))
    await credit
    expect((await within.query('TABLE credits')).rows).toEqual([{ turn: 2 }])
  })

  test('I34 a nested transaction is rolled back, payment and all: no receipt is stored', async () => {
    const { within, options } = await setUp()
    const call = (fn: (operation: Operation) => unknown) =>
      withIdempotency({ ...options, key: 'p1', storeWhen: (result) => result !== 'failed' }, fn)
    const first = call(async (operation) => {
      await within.query('SAVEPOINT payment')
      await operation.complete('never paid', { within })
      await within.query('ROLLBACK TO payment; COMMIT')
      return 'failed'
    })
    expect(await first).toBe('failed')
    expect(await call(() => 'paid')).toBe('paid')
  })
})

test.skipIf(serverMissing('postgres')).each(['COMMIT', 'ROLLBACK'])(
  'I34 a reconcile that says "retry" after complete and %s does not start the function',
  async (end) => {
    const { within, options } = await setUp()
    const reconcile = async () => {
      await currentOperation().complete('found', { within })
      await within.query(end)
      return 'retry' as const
    }
    const charge = vi.fn(() => Promise.reject(new Error('no answer')))
    const pay = () =>
      withIdempotency(
        { ...options, key: 'p1', leaseMs: 2000, waitMs: 20_000, onCrash: { reconcile }, onEvent: () => undefined },
        charge,
      )
    await expect(pay()).rejects.toThrow('no answer')
    await expect(pay()).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'onCrash' })
    expect(charge).toHaveBeenCalledOnce()
  },
)

describe.skipIf(serverMissing('postgres'))('steps beside a transaction, when the function has returned', () => {
  test('I34 one that an outage has missed is sent on while the transaction is open: that may be rolled back', async () => {
    const { within, line, options } = await setUp()
    const missed = vi.fn(() => {
      line.failures = Number.POSITIVE_INFINITY
    })
    await withIdempotency({ ...options, key: 'p1', leaseMs: 4000, onEvent: () => undefined }, async (operation) => {
      await operation.checkpoint('charge', missed)
      return operation.complete('paid', { within })
    })
    await within.query('ROLLBACK')
    line.failures = 0
    await expect.poll(() => options.store.read(onceKey('pay', { key: 'p1' }))).toHaveProperty('checkpoints.charge')
  })

  test('I34 the question about the commit gets no more time than the invocation has', async () => {
    const { within, options } = await setUp()
    const transaction = options.store.within?.(within) ?? expect.unreachable()
    const ending = vi.spyOn(transaction, 'ending')
    Object.assign(options.store, { within: () => transaction })
    const context = { getRemainingTimeInMillis: () => 60_000 }
    await withIdempotency({ ...options, key: 'p1', context }, async ({ checkpoint, complete }) => {
      void checkpoint('reserve', () => new Promise(() => undefined))
      await complete('paid', { within })
      const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now() + 58_500)
      onTestFinished(() => clock.mockRestore())
    })
    expect(ending.mock.calls[0]?.[0]?.timeoutMs).toBeLessThan(1500)
  })

  test('I34 no new one begins while the database is asked about the commit', async () => {
    const { within, options } = await setUp()
    const charge = vi.fn()
    await withIdempotency({ ...options, key: 'p1' }, async ({ checkpoint, complete }) => {
      void checkpoint('reserve', () => new Promise(() => undefined))
      await complete('cancelled', { within })
      await within.query('COMMIT')
      setImmediate(() => checkpoint('charge', charge).catch(String))
    })
    expect(charge).not.toHaveBeenCalled()
  })

  test('I34 one under way is awaited after a rollback, though the first question meets a dead connection', async () => {
    const { within, line, options } = await setUp()
    let wasAborted: boolean | undefined
    const call = withIdempotency({ ...options, key: 'p1' }, async ({ checkpoint, complete, signal }) => {
      const failed = Promise.withResolvers<void>()
      checkpoint('fee', async () => {
        await failed.promise
        await expect.poll(() => line.failures).toBeLessThan(0)
        wasAborted = signal.aborted
      }).catch(String)
      await complete('paid', { within })
      await within.query('ROLLBACK')
      line.failures = 1
      failed.resolve()
    })
    await expect(call).rejects.toMatchObject({ code: 'TRANSACTION_REFUSED' })
    expect(wasAborted).toBe(false)
  })
})
