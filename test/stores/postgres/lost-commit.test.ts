import { idempotentBatch } from 'alonce/batch'
import { fetchIdempotency } from 'alonce/http'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { onceKey } from '../../../lib/idempotency/key.ts'
import { type AlonceEvent, currentOperation, withIdempotency } from '../../../lib/index.ts'
import { systemRuntime } from '../../../lib/runtime.ts'
import { postgresStore, postgresTable } from '../../../lib/stores/postgres/store.ts'
import { type Server, startPostgres } from '../../../scripts/servers.ts'
import { PATIENT } from '../../support/patience.ts'
import { serverMissing } from '../../support/servers.ts'

describe.skipIf(serverMissing('postgres'))('a transaction that is lost between complete and COMMIT', () => {
  let server: Server
  let pool: pg.Pool
  beforeAll(async () => {
    server = await startPostgres()
    pool = new pg.Pool({ connectionString: server.url }).on('error', String).on('connect', (client) => client.on('error', String))
    await pool.query(postgresTable())
  })
  afterAll(() => pool.end().then(() => server.stop()))

  test.each([
    ['away', 'thrown'],
    ['unaware', 'thrown'],
    ['away', 'returned'],
    ['aware', 'swallowed'],
  ])('I34 the database is %s at first: a %s failure waits for a step under way', async (state, failure) => {
    const within = await pool.connect()
    const asked = Promise.withResolvers<void>()
    let questions = 0
    const query = async (text: string, values: unknown[]) => {
      const answer = await pool.query(text, values)
      if (!text.includes(' AS writer')) return answer
      asked.resolve()
      if (state === 'away' && ++questions === 1) throw new Error('Connection terminated')
      return answer
    }
    const store = postgresStore({ client: { query }, ...PATIENT })
    let fees = 0
    const pay = () =>
      withIdempotency(
        { store, operation: 'pay', key: [state, failure], storeWhen: (result) => result === 'paid' || failure === 'swallowed' },
        async ({ checkpoint, complete, attempt, signal }) => {
          const fee = checkpoint('fee', async () => {
            if (++fees > 1) return
            await asked.promise
            await within.query('ROLLBACK').finally(() => within.release())
            signal.throwIfAborted()
          })
          if (attempt > 1) return fee.then(() => 'paid')
          fee.catch(String)
          await within.query('BEGIN')
          await complete('paid', { within })
          if (state === 'aware') await within.query('ROLLBACK')
          if (failure === 'thrown') throw new Error('at COMMIT')
          return 'at COMMIT'
        },
      )
    await expect(pay()).rejects.toThrow(failure === 'thrown' ? 'at COMMIT' : 'rolled back')
    expect([await pay(), fees]).toEqual(['paid', 1])
  })

  test.each(['savepoint', 'away'])('I34 not without end, for it may hold up a transaction around the call: %s', async (key) => {
    const within = await pool.connect()
    let skippedMs = 0
    const query = async (text: string, values: unknown[]) => {
      if (!text.includes(' AS writer')) return pool.query(text, values)
      skippedMs += 6000
      return key === 'away' ? Promise.reject(new Error('No connection is free')) : pool.query(text, values)
    }
    const clock = { monotonic: () => performance.now() + skippedMs, wall: () => Date.now() + skippedMs }
    const store = postgresStore({ client: { query }, runtime: { ...systemRuntime, clock }, ...PATIENT })
    await within.query('BEGIN; SAVEPOINT s')
    const failed = withIdempotency({ store, operation: 'pay', key }, async ({ checkpoint, complete }) => {
      void checkpoint('endless', () => new Promise(String))
      await complete('paid', { within })
      await within.query('ROLLBACK TO s')
      throw new Error('afterwards')
    })
    await expect(failed.finally(() => within.release(true))).rejects.toThrow('afterwards')
    expect(skippedMs).toBe(12_000)
  })

  test.each([
    ['seen at the second question, after half a second', 500, 'no money'],
    ['not seen for two seconds', 2000, 'may have succeeded'],
  ])('V6 a final error after a rollback that is %s', async (key, awayMs, message) => {
    let skippedMs = 0
    let isAway = false
    const query = async (text: string, values: unknown[]) => {
      if (!(isAway && text.includes(' AS writer'))) return pool.query(text, values)
      isAway = false
      skippedMs += awayMs
      throw new Error('Connection terminated')
    }
    // The error is stored first, so the question that follows it is the one that counts.
    const onEvent = ({ event }: AlonceEvent) => {
      isAway ||= event === 'completed'
    }
    // It stands still otherwise: a busy machine must not use up the two seconds.
    const clock = { monotonic: () => skippedMs, wall: () => skippedMs }
    const store = postgresStore({ client: { query }, runtime: { ...systemRuntime, clock }, ...PATIENT })
    const within = await pool.connect()
    const declined = withIdempotency({ store, operation: 'pay', key, onError: 'store', onEvent }, async ({ complete }) => {
      await within.query('BEGIN')
      await complete('paid', { within })
      await within.query('ROLLBACK')
      throw new Error('no money')
    })
    await expect(declined.finally(() => within.release())).rejects.toThrow(message)
    expect(skippedMs).toBe(awayMs)
  })

  test('V6 no error passes as final within a transaction around the call, which may yet be committed', async () => {
    const within = await pool.connect()
    let skippedMs = 0
    let isLocked = false
    // A write would wait for that transaction, until its time is up.
    const query = async (text: string, values: unknown[]) => {
      if (!isLocked || text.includes(' AS writer')) return pool.query(text, values)
      skippedMs += 6000
      throw new Error('Query read timeout')
    }
    const clock = { monotonic: () => performance.now() + skippedMs, wall: () => Date.now() + skippedMs }
    const store = postgresStore({ client: { query }, runtime: { ...systemRuntime, clock }, ...PATIENT })
    const options = { store, operation: 'pay', key: 'mail', onError: 'store' } as const
    await within.query('BEGIN')
    const mailing = withIdempotency(options, async ({ complete }) => {
      await complete('paid', { within })
      isLocked = true
      throw new Error('no mailer')
    })
    await expect(mailing).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN', cause: { message: 'no mailer' } })
    await within.query('COMMIT').finally(() => within.release())
    isLocked = false
    expect(await withIdempotency(options, () => 'another run')).toBe('paid')
  })

  // PostgreSQL 14.3 does so while COMMIT waits for a synchronous replica.
  test.each(['BEGIN', 'BEGIN; SAVEPOINT s'])(
    'V6 a transaction that is called committed before others see it is not taken for rolled back: %s',
    async (begin) => {
      await pool.query(`CREATE SCHEMA IF NOT EXISTS early;
        CREATE OR REPLACE FUNCTION early.pg_xact_status(xid8) RETURNS text LANGUAGE sql AS $$ SELECT 'committed' $$`)
      const old = new pg.Pool({ connectionString: server.url, options: '-c search_path=early,pg_catalog,public' })
      onTestFinished(() => old.end())
      const options = { store: postgresStore({ client: old, ...PATIENT }), operation: 'pay', key: begin }
      const within = await pool.connect()
      onTestFinished(() => within.release(true))
      await within.query(begin)
      expect(await withIdempotency(options, ({ complete }) => complete('paid', { within }))).toBe('paid')
      await within.query('COMMIT')
      expect(await withIdempotency(options, () => 'another run')).toBe('paid')
    },
  )

  test('a success waits for no step in a transaction around the call, which others may be waiting for', async () => {
    const within = await pool.connect()
    const query = vi.fn((text: string, values: unknown[]) => pool.query(text, values))
    const store = postgresStore({ client: { query }, ...PATIENT })
    await within.query('BEGIN')
    await withIdempotency({ store, operation: 'pay', key: 'around' }, ({ checkpoint, complete }) => {
      void checkpoint('mail', () => new Promise(() => undefined))
      return complete('paid', { within })
    }).finally(() => within.release(true))
    expect(query.mock.calls.filter(([text]) => text.includes(' AS writer')).length).toBeLessThanOrEqual(2)
  })

  test('V6 a batch does not report its message as done', async () => {
    const within = await pool.connect()
    const withoutCommit = async () => {
      await within.query('BEGIN')
      await currentOperation().complete('paid', { within })
    }
    const store = postgresStore({ client: pool, ...PATIENT })
    const handler = idempotentBatch(withoutCommit, { store, operation: 'pay', key: ({ body }) => body, onRecordFailure: String })
    const Records = [{ messageId: 'm', body: 'open', eventSource: 'aws:sqs', attributes: {} }]
    const answer = await handler({ Records } as never, {} as never).finally(() => within.release(true))
    expect(answer).toEqual({ batchItemFailures: [{ itemIdentifier: 'm' }] })
  })

  test('V6 nor if reconcile has left it open', async () => {
    const within = await pool.connect()
    const reconcile = vi.fn(async () => {
      await within.query('BEGIN')
      return { result: await currentOperation().complete('paid', { within }) }
    })
    const store = postgresStore({ client: pool, ...PATIENT })
    const options = { store, operation: 'pay', key: () => 'reconciled', onCrash: { reconcile } }
    await store.execute({
      type: 'once.begin',
      key: onceKey('pay', { key: 'reconciled' }),
      owner: 'dead',
      leaseMs: 1,
      retainMs: 600_000,
      hold: true,
    })
    const handler = idempotentBatch(() => undefined, { ...options, waitMs: 60_000, onRecordFailure: String })
    const Records = [{ messageId: 'm', body: '', eventSource: 'aws:sqs', attributes: {} }]
    const answer = await handler({ Records } as never, {} as never).finally(() => within.release(true))
    expect(reconcile).toHaveBeenCalledOnce()
    expect(answer).toEqual({ batchItemFailures: [{ itemIdentifier: 'm' }] })
  })

  test.each([
    [201, 402, 503, 500],
    [201, 402, 503, 400],
    [402, 402, 402, 500],
    [402, 402, 402, 400],
    [201, 201, 201, 500],
  ])(
    'V6 while a %i may yet be committed, a %i is answered as %i, storing below %i',
    async (completed, returned, answered, limit) => {
      const within = await pool.connect()
      const withoutCommit = async () => {
        await within.query('BEGIN')
        await currentOperation().complete(new Response(null, { status: completed }), { within })
        return new Response(null, { status: returned })
      }
      const store = postgresStore({ client: pool, ...PATIENT })
      const pay = fetchIdempotency(withoutCommit, { store, operation: `pay-${limit}`, storeWhen: (status) => status < limit })
      const request = new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': `${completed}-${returned}` } })
      expect((await pay(request).finally(() => within.release(true))).status).toBe(answered)
    },
  )

  test.each([
    ['paid', 'declined', 'OUTCOME_UNCERTAIN'],
    ['declined', 'declined', 'declined'],
    ['unreadable', 'declined', 'OUTCOME_UNCERTAIN'],
  ])('V6 while "%s" may yet be committed, isRefusal makes of "%s": %s', async (completed, returned, expected) => {
    const within = await pool.connect()
    const store = postgresStore({ client: pool, ...PATIENT })
    const isRefusal = (result: string) => {
      if (result === 'unreadable') throw new TypeError('no status')
      return result === 'declined'
    }
    const call = withIdempotency({ store, operation: 'pay', key: [completed, returned], isRefusal }, async ({ complete }) => {
      await within.query('BEGIN')
      await complete(completed, { within })
      return returned
    })
    expect(await call.catch(({ code }) => code).finally(() => within.release(true))).toBe(expected)
  })

  test.each([
    ['its own COMMIT is lost', 402],
    ['a payment’s COMMIT has no answer, and the next turn fails', 201],
  ])('V6 a 402 does not come out while the database is away, if %s', async (key, first) => {
    const within = await pool.connect()
    let isAway = false
    const query = (text: string, values: unknown[]) => (isAway ? Promise.reject(new Error('cut')) : pool.query(text, values))
    const swallowing = async () => {
      const complete = (status: number, client: object) =>
        currentOperation().complete(new Response(null, { status }), { within: client })
      await within.query('BEGIN')
      await complete(first, within)
      await within.query(first === 201 ? 'COMMIT' : 'ROLLBACK')
      isAway = true
      if (first === 201) await expect(complete(402, { query })).rejects.toThrow('cut')
      return new Response(null, { status: 402 })
    }
    const options = { store: postgresStore({ client: { query }, ...PATIENT }), operation: 'pay', onEvent: () => undefined }
    // The database is asked again for 10 seconds, unless the lease ends first.
    const pay = fetchIdempotency(swallowing, { ...options, leaseMs: 3000 })
    const request = new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': `away-${first}` } })
    expect((await pay(request).finally(() => within.release(true))).status, key).toBe(503)
  })

  test('V6 an offered refusal does not come out if it has the status of a step’s error that is held', async () => {
    const within = await pool.connect()
    const withoutCommit = async () => {
      const { checkpoint, complete } = currentOperation()
      await Promise.allSettled([checkpoint('charge', () => Promise.reject({ status: 422 })), within.query('BEGIN')])
      return complete(new Response(null, { status: 422 }), { within })
    }
    const store = postgresStore({ client: pool, ...PATIENT })
    const pay = fetchIdempotency(withoutCommit, { store, operation: 'pay', onCrash: 'hold' })
    const request = new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'of a step' } })
    expect((await pay(request).finally(() => within.release(true))).status).toBe(503)
  })

  test('a refusal that reconcile has offered to an open transaction comes out too', async () => {
    const within = await pool.connect()
    const reconcile = async () => {
      await within.query('BEGIN')
      return { result: await currentOperation().complete(new Response(null, { status: 402 }), { within }) }
    }
    const store = postgresStore({ client: pool, ...PATIENT })
    const key = onceKey('pay', { key: 'declined' })
    await store.execute({ type: 'once.begin', key, owner: 'dead', leaseMs: 1, retainMs: 600_000, hold: true })
    const pay = fetchIdempotency(() => new Response(), { store, operation: 'pay', waitMs: 60_000, onCrash: { reconcile } })
    const request = new Request('http://shop/', { method: 'POST', headers: { 'Idempotency-Key': 'declined' } })
    expect((await pay(request).finally(() => within.release(true))).status).toBe(402)
  })

  test.each([0, 5])('V6 is refused after a crash, and %i transactions that may have taken its number', async (key) => {
    const store = postgresStore({ client: pool, ...PATIENT })
    const paid = withIdempotency({ store, operation: 'pay', key }, async ({ complete }) => {
      const within = await pool.connect()
      await within.query('BEGIN')
      await complete('paid', { within })
      await server.kill()
      within.release(true)
      await server.start()
      for (let others = 0; others < key; others++) await pool.query('SELECT pg_current_xact_id()')
      return 'paid'
    })
    await expect(paid).rejects.toMatchObject({ code: 'TRANSACTION_REFUSED' })
  })
})
