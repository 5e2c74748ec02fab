import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { connect, createServer, type Socket } from 'node:net'
import { PGlite } from '@electric-sql/pglite'
import pg from 'pg'
import postgres from 'postgres'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import {
  type AlonceEvent,
  acquireLock,
  currentOperation,
  jsonCodec,
  type Lock,
  type Operation,
  type Store,
  withIdempotency,
  withLock,
} from '../../../lib/index.ts'
import { fetchIdempotency } from '../../../lib/middleware/http/index.ts'
import { systemRuntime } from '../../../lib/runtime.ts'
import { memoryStore } from '../../../lib/stores/memory.ts'
import { postgresStore, postgresTable } from '../../../lib/stores/postgres/store.ts'
import { PATIENT } from '../../support/patience.ts'
import { serverMissing, serverUrl } from '../../support/servers.ts'

interface Transaction {
  /** The client, as `within` takes it. */
  readonly within: object
  run(sql: string): Promise<unknown>
}

interface Database {
  readonly client: pg.Pool | postgres.Sql
  begin<T>(work: (transaction: Transaction) => Promise<T>): Promise<T>
  end(): Promise<unknown>
}

function throughPg(url: string): Database {
  const pool = new pg.Pool({ connectionString: url })
  pool.on('error', () => undefined)
  pool.on('connect', (client) => client.on('error', () => undefined))
  const begin: Database['begin'] = async (work) => {
    const client = await pool.connect()
    let failure: Error | undefined
    try {
      await client.query('BEGIN')
      const result = await work({ within: client, run: (sql) => client.query(sql) })
      await client.query('COMMIT')
      return result
    } catch (error) {
      await client.query('ROLLBACK').catch((broken: Error) => {
        failure = broken
      })
      throw error
    } finally {
      client.release(failure)
    }
  }
  return { client: pool, begin, end: () => pool.end() }
}

function throughPostgres(url: string): Database {
  const client = postgres(url, { onnotice: () => undefined })
  return {
    client,
    begin: (work) => client.begin((sql) => work({ within: sql, run: (text) => sql.unsafe(text) })) as never,
    end: () => client.end(),
  }
}

/** Loses the first COMMIT, or its answer: the connection ends, and the client can't know which. */
async function losing(what: 'COMMIT' | 'answer', url: string) {
  const { port, hostname } = new URL(url)
  const sockets: Socket[] = []
  let isLost = false
  const proxy = createServer((client) => {
    const server = connect(Number(port), hostname)
    sockets.push(client, server)
    for (const socket of [client, server]) socket.on('error', () => undefined)
    let isCommitting = false
    server.on('data', (data) => (isCommitting ? client.destroy() : client.write(data))).on('close', () => client.destroy())
    client.on('close', () => server.end())
    client.on('data', (data) => {
      if (isLost || !/commit/i.test(data.toString('latin1'))) return server.write(data)
      isLost = true
      isCommitting = true
      return what === 'answer' ? server.write(data) : client.destroy()
    })
  })
  await new Promise<void>((resolve) => proxy.listen(0, '127.0.0.1', resolve))
  const target = new URL(url)
  target.port = String((proxy.address() as { port: number }).port)
  const close = (): void => {
    for (const socket of sockets) socket.destroy()
    proxy.close()
  }
  return { url: target.href, close }
}

const missing = serverMissing('postgres') ?? serverMissing('pgbouncer')
if (missing) test.skip(`transactions of the caller’s on PostgreSQL (${missing})`, () => undefined)

const ways = [
  ['pg', throughPg, 'postgres'],
  ['pg behind PgBouncer', throughPg, 'pgbouncer'],
  ['postgres', throughPostgres, 'postgres'],
  ['postgres behind PgBouncer', throughPostgres, 'pgbouncer'],
] as const

describe.skipIf(missing).each(ways)('a transaction of the caller’s through %s', (_name, open, server) => {
  const table = `t_${randomUUID().replaceAll('-', '')}`
  let database: Database
  let pool: pg.Pool
  let store: Store

  beforeAll(async () => {
    pool = new pg.Pool({ connectionString: serverUrl('postgres') })
    await pool.query(`${postgresTable(table)} CREATE TABLE ${table}_payments (id text)`)
    database = open(serverUrl(server))
    store = postgresStore({ client: database.client, table, ...PATIENT })
  })
  afterAll(() => Promise.all([database.end(), pool.end()]))

  /** One payment, with a table of payments that has no constraint which would help. */
  function payment() {
    const id = randomUUID()
    const events: AlonceEvent[] = []
    const options = { store, operation: 'pay', key: id, onEvent: (event: AlonceEvent) => void events.push(event) }
    const pay = ({ run }: Transaction) => run(`INSERT INTO ${table}_payments VALUES ('${id}')`)
    return {
      key: id,
      events,
      named: (name: AlonceEvent['event']) => events.filter(({ event }) => event === name),
      pay,
      paid: async () => (await pool.query(`SELECT FROM ${table}_payments WHERE id = $1`, [id])).rowCount,
      call: <R>(fn: (operation: Operation) => R, more: object = {}) => withIdempotency({ ...options, ...more }, fn),
      /** The whole of it: payment and completion in one transaction. */
      charge: (operation: Operation, result: unknown = 'paid', through = database) =>
        through.begin(async (transaction) => {
          await pay(transaction)
          return operation.complete(result, { within: transaction.within })
        }),
    }
  }

  test('I34 committed: payment and completion are one, and replayed', async () => {
    const p = payment()
    const first = await p.call(async (operation): Promise<unknown> => {
      expect(await p.charge(operation, { paid: 5 })).toEqual({ paid: 5 })
      return 'something else'
    })
    expect(first).toEqual({ paid: 5 })
    expect(await p.call(() => 'another run')).toEqual({ paid: 5 })
    expect(await p.paid()).toBe(1)
    expect(p.events.map(({ event }) => event)).toEqual(['started', 'completed', 'replayed'])
  })

  test('I34 rolled back: neither, and the operation goes on', async () => {
    const p = payment()
    const result = await p.call(async (operation) => {
      const rolledBack = database.begin(async (transaction) => {
        await p.pay(transaction)
        await operation.complete('never', { within: transaction.within })
        throw new Error('no money')
      })
      await expect(rolledBack).rejects.toThrow('no money')
      expect(await operation.checkpoint('after', () => 'still ours')).toBe('still ours')
      return p.charge(operation, 'in the end')
    })
    expect(result).toBe('in the end')
    expect(await p.paid()).toBe(1)
  })

  test('I34 rolled back, and the function throws: the next call runs', async () => {
    const p = payment()
    const failing = p.call((operation) =>
      database.begin(async (transaction) => {
        await operation.complete('never', { within: transaction.within })
        throw new Error('no money')
      }),
    )
    await expect(failing).rejects.toThrow('no money')
    expect(await p.call((operation) => p.charge(operation, operation.attempt))).toBe(2)
    expect(await p.paid()).toBe(1)
  })

  test('V6 the error of a COMMIT whose answer is lost does not pass as final', async () => {
    const p = payment()
    const unanswered = (operation: Operation) => p.charge(operation, 'paid').then(() => Promise.reject(new Error('ECONNRESET')))
    const uncertain = { code: 'OUTCOME_UNCERTAIN', cause: { message: 'ECONNRESET' } }
    await expect(p.call(unanswered, { onError: 'store' })).rejects.toMatchObject(uncertain)
    expect(await p.call(() => 'again')).toBe('paid')
  })

  test('a warning tells of an error after the commit that comes out only as a cause', async () => {
    using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const p = payment()
    const mailing = (operation: Operation) => p.charge(operation).then(() => Promise.reject(new TypeError('no mailer')))
    await expect(p.call(mailing, { onError: 'store' })).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN' })
    expect(warned.mock.calls.join()).toContain('no mailer')
  })

  test('after the commit, a mistake still says that the function has run: no operation around it runs again', async () => {
    const p = payment()
    const mistaken = (operation: Operation) => p.charge(operation).then(function* () {})
    await expect(p.call(mistaken)).rejects.toMatchObject({ code: 'CONFIG_INVALID', maybeApplied: true })
  })

  test('onError is asked once about an error after complete', async () => {
    const p = payment()
    const onError = vi.fn(() => 'hold')
    const mailing = (operation: Operation) => p.charge(operation).then(() => Promise.reject(new Error('no mailer')))
    await expect(p.call(mailing, { onCrash: 'hold', onError })).rejects.toThrow('no mailer')
    expect(onError).toHaveBeenCalledOnce()
  })

  test('V6 an error that stays held because the lease has ended does not pass as final, though it was rolled back', async () => {
    const p = payment()
    const late = ({ complete, signal }: Operation) =>
      database.begin(async ({ within }) => {
        await complete('never', { within })
        if (!signal.aborted) await once(signal, 'abort')
        throw new Error('payment failed')
      })
    const call = p.call(late, { onCrash: 'hold', onError: 'store', timeoutMs: 2000 })
    await expect(call).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN' })
  })

  test('I34 an error after a rollback is final, where onError says so', async () => {
    const p = payment()
    const declined = (operation: Operation) =>
      database.begin(({ within }) => operation.complete('never', { within }).then(() => Promise.reject(new Error('no money'))))
    await expect(p.call(declined, { onError: 'store' })).rejects.toThrow('no money')
    await expect(p.call(() => 'again')).rejects.toThrow('no money')
  })

  test('V6 it does not pass as final if only a savepoint is rolled back, and the transaction goes on', async () => {
    const p = payment()
    const declined = (operation: Operation) =>
      database.begin(async ({ within, run }) => {
        await p.pay({ within, run })
        await run('SAVEPOINT last')
        await operation.complete('never', { within })
        await run('ROLLBACK TO last')
      })
    const call = p.call((operation) => declined(operation).then(() => Promise.reject(new Error('no money'))), {
      onError: 'store',
    })
    await expect(call).rejects.toMatchObject({ code: 'OUTCOME_UNCERTAIN', cause: { message: 'no money' } })
    expect(await p.paid()).toBe(1)
  })

  test('I34 rolled back, and the function returns as if it were not: nothing is stored, and its caller is told', async () => {
    const p = payment()
    const careless = p.call(async (operation) => {
      await database
        .begin(async (transaction) => {
          await operation.complete('paid', { within: transaction.within })
          throw new Error('overlooked')
        })
        .catch(() => undefined)
      return 'paid'
    })
    await expect(careless).rejects.toMatchObject({ code: 'TRANSACTION_REFUSED' })
    expect(await p.call((operation) => p.charge(operation, 'really'))).toBe('really')
  })

  test('I34 and with onError hold it does not run again', async () => {
    const p = payment()
    const careless = (operation: Operation) =>
      database
        .begin(({ within }) => operation.complete('paid', { within }).then(() => Promise.reject(new Error('overlooked'))))
        .catch(() => 'paid')
    await expect(p.call(careless, { onCrash: 'hold', onError: 'hold' })).rejects.toMatchObject({ code: 'TRANSACTION_REFUSED' })
    await expect(p.call(() => 'again')).rejects.toMatchObject({ code: 'IN_PROGRESS' })
  })

  test('I34 nor where it was reconcile that had found the charge', async () => {
    const p = payment()
    const reconcile = () => {
      const { complete } = currentOperation()
      return database
        .begin(({ within }) => complete('paid', { within }).then(() => Promise.reject(new Error('booked already'))))
        .catch(() => ({ result: 'paid' }))
    }
    await expect(
      p.call(() => AbortSignal.abort().throwIfAborted(), { onCrash: 'hold', onError: 'retry', leaseMs: 2000 }),
    ).rejects.toThrow(/aborted/)
    await expect(p.call(() => 'again', { onCrash: { reconcile }, waitMs: 60_000 })).rejects.toMatchObject({
      code: 'TRANSACTION_REFUSED',
    })
    await expect(p.call(() => 'again')).rejects.toMatchObject({ code: 'IN_PROGRESS' })
  })

  test('V4 taken over meanwhile: LEASE_LOST, and not even a caller that overlooks it can commit', async () => {
    const p = payment()
    const told: unknown[] = []
    const zombie = p.call(async (operation) => {
      await pool.query(`DELETE FROM ${table} WHERE key = $1`, [operation.key])
      expect(await p.call((newer) => p.charge(newer, 'of the newer'))).toBe('of the newer')
      const transaction = database.begin(async (open) => {
        await p.pay(open)
        await operation.complete('of the zombie', { within: open.within }).catch((error: unknown) => told.push(error))
      })
      await transaction.catch(() => undefined)
      return 'of the zombie'
    })
    expect(await zombie).toBe('of the newer')
    expect(told).toMatchObject([{ code: 'LEASE_LOST', reason: 'lost' }])
    expect(await p.paid()).toBe(1)
  })

  test('V6 an error that is made of that refusal does not pass as final', async () => {
    const p = payment()
    const zombie = async (operation: Operation) => {
      await pool.query(`DELETE FROM ${table} WHERE key = $1`, [operation.key])
      await p.call((newer) => p.charge(newer, 'of the newer'))
      return p.charge(operation, 'of the zombie').catch(() => Promise.reject(new Error('payment failed')))
    }
    const uncertain = { code: 'OUTCOME_UNCERTAIN', cause: { message: 'payment failed' } }
    await expect(p.call(zombie, { onError: 'store' })).rejects.toMatchObject(uncertain)
  })

  test('V4 a failure that the function returns stays one, or its caller would commit what has been rolled back', async () => {
    const p = payment()
    const zombie = (within: object) => async (operation: Operation) => {
      await pool.query(`DELETE FROM ${table} WHERE key = $1`, [operation.key])
      await p.call((newer) => p.charge(newer, 'of the newer'))
      return operation.complete('of the zombie', { within }).catch(() => 'failed')
    }
    let told: unknown
    const transaction = database.begin(async ({ within }) => {
      told = await p.call(zombie(within), { storeWhen: (result: unknown) => result !== 'failed' })
    })
    await transaction.catch(() => undefined)
    expect(told).toBe('failed')
  })

  test('I34 after a rollback that follows complete, the error waits for a step that is under way', async () => {
    const p = payment()
    let fees = 0
    const pay = () =>
      p.call((operation) => {
        const booked = database.begin(async ({ within }) => {
          await operation.complete('paid', { within })
          if (operation.attempt === 1) throw new Error('at COMMIT')
        })
        const fee = operation.checkpoint('fee', async () => {
          fees++
          await booked.catch(() => undefined)
          for (let trips = 0; trips < 30; trips++) await pool.query('SELECT 1')
          operation.signal.throwIfAborted()
        })
        return Promise.all([fee, booked])
      })
    await expect(pay()).rejects.toThrow('at COMMIT')
    expect([await pay(), fees]).toEqual(['paid', 1])
  })

  test.each(['committed', 'still open'])('I34 but not if the transaction is %s: no step could be stored', async (state) => {
    const fail = (around?: Transaction) =>
      payment().call(async (operation) => {
        void operation.checkpoint('endless', () => new Promise(() => undefined))
        const complete = ({ within }: Transaction) => operation.complete('paid', { within })
        await (around ? complete(around) : database.begin(complete))
        throw new Error('afterwards')
      })
    await expect(state === 'committed' ? fail() : database.begin(fail)).rejects.toThrow('afterwards')
  })

  test('V4 not even when it was told in a savepoint', async () => {
    const p = payment()
    const zombie = p.call(async (operation) => {
      await pool.query(`DELETE FROM ${table} WHERE key = $1`, [operation.key])
      await p.call((newer) => p.charge(newer, 'of the newer'))
      await database
        .begin(async (open) => {
          await p.pay(open)
          await open.run('SAVEPOINT part')
          await operation.complete('of the zombie', { within: open.within }).catch(() => undefined)
          await open.run('ROLLBACK TO part').catch(() => undefined)
        })
        .catch(() => undefined)
    })
    expect(await zombie).toBe('of the newer')
    expect(await p.paid()).toBe(1)
  })

  test.each([
    ['ROLLBACK TO part', 'COMMIT'],
    ['RELEASE part', 'COMMIT'],
    ['RELEASE part', 'ROLLBACK'],
  ])('I34 completed in a savepoint, then %s and %s: one payment', async (part, whole) => {
    const p = payment()
    const pay = () =>
      p.call(async (operation) => {
        const transaction = database.begin(async (open) => {
          await p.pay(open)
          await open.run('SAVEPOINT part')
          await operation.complete('paid', { within: open.within })
          await open.run(part)
          if (whole === 'ROLLBACK') throw new Error('overlooked')
        })
        await transaction.catch(() => undefined)
        return 'paid'
      })
    if (whole === 'ROLLBACK') await expect(pay()).rejects.toMatchObject({ code: 'TRANSACTION_REFUSED' })
    else expect(await pay()).toBe('paid')
    expect(await p.paid()).toBe(whole === 'ROLLBACK' ? 0 : 1)
    expect(await p.call((operation) => p.charge(operation))).toBe('paid')
    expect(await p.paid()).toBe(1)
  })

  test('I34 through a library whose query() resolves to the rows', async () => {
    const p = payment()
    const rowsOf = (answer: unknown): unknown[] => (Array.isArray(answer) ? answer : (answer as pg.QueryResult).rows)
    const wrapped = ({ within }: Transaction) => ({
      query: async (text: string, values: unknown[]) =>
        rowsOf(
          await ('unsafe' in within
            ? (within as postgres.Sql).unsafe(text, values as never)
            : (within as pg.Client).query(text, values)),
        ),
    })
    await p.call((operation) => database.begin((open) => operation.complete('paid', { within: wrapped(open) })))
    expect(await p.call(() => 'another run')).toBe('paid')
  })

  test('a serialization failure comes out as the client has thrown it, and a repeated transaction succeeds', async () => {
    const p = payment()
    const errors: unknown[] = []
    const result = await p.call(async (operation) => {
      const once = (): Promise<string> =>
        database.begin(async (transaction) => {
          await transaction.run('SET TRANSACTION ISOLATION LEVEL REPEATABLE READ')
          await p.pay(transaction)
          // A renewal, after the transaction's snapshot.
          if (errors.length === 0) await operation.extend(90_000)
          return operation.complete('paid', { within: transaction.within })
        })
      return once().catch((error: unknown) => {
        errors.push(error)
        return once()
      })
    })
    expect(result).toBe('paid')
    expect(errors).toMatchObject([{ code: '40001' }])
    expect(errors[0]).not.toHaveProperty('maybeApplied')
    expect(await p.paid()).toBe(1)
  })

  test.each(['REPEATABLE READ', 'SERIALIZABLE'])(
    'a transaction at %s that began before the call hears why it can’t see the record',
    async (level) => {
      const p = payment()
      const told: unknown[] = []
      const transaction = database.begin(async ({ run, within }) => {
        await run(`SET TRANSACTION ISOLATION LEVEL ${level}; SELECT FROM ${table}`)
        const call = p.call((operation) => operation.complete('paid', { within }))
        await call.catch((error: unknown) => told.push(error))
        await run(`INSERT INTO ${table}_payments VALUES ('${p.key}')`)
      })
      await transaction.catch(() => undefined)
      expect(told).toMatchObject([{ code: 'CONFIG_INVALID', message: expect.stringContaining(level.toLowerCase()) }])
      expect(await p.paid()).toBe(0)
      expect(await p.call((operation) => p.charge(operation))).toBe('paid')
    },
  )

  test.each(['COMMIT', 'answer'] as const)('I34 the %s is lost, and the caller calls again: one payment', async (what) => {
    const p = payment()
    const proxy = await losing(what, serverUrl(server))
    const shaky = open(proxy.url)
    await expect(p.call((operation) => p.charge(operation, 'first', shaky))).rejects.toThrow()
    expect(await p.call((operation) => p.charge(operation, 'second'))).toBe(what === 'answer' ? 'first' : 'second')
    expect(await p.paid()).toBe(1)
    await shaky.end()
    proxy.close()
  })

  test.each(['COMMIT', 'answer'] as const)(
    'I34 the %s is lost, and the function repeats its transaction: one payment',
    async (what) => {
      const p = payment()
      const proxy = await losing(what, serverUrl(server))
      const shaky = open(proxy.url)
      const call = p.call((operation) => p.charge(operation, 'first', shaky).catch(() => p.charge(operation, 'second')))
      if (what === 'answer') await expect(call).rejects.toMatchObject({ code: 'LEASE_ENDED' })
      else expect(await call).toBe('second')
      expect(await p.call(() => 'another run')).toBe(what === 'answer' ? 'first' : 'second')
      expect(await p.paid()).toBe(1)
      await shaky.end()
      proxy.close()
    },
  )

  test('while the transaction is open nobody waits for it, and the next caller hears that it is in progress', async () => {
    const p = payment()
    const [written, asked] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const call = p.call((operation) =>
      database.begin(async (transaction) => {
        await operation.complete('paid', { within: transaction.within })
        written.resolve()
        await asked.promise
      }),
    )
    await written.promise
    const stranger = postgresStore({ client: database.client, table, ...PATIENT })
    await expect(p.call(() => 'another run', { store: stranger, waitMs: 0 })).rejects.toMatchObject({ code: 'IN_PROGRESS' })
    asked.resolve()
    await call
    expect(await p.call(() => 'another run')).toBe('paid')
  })

  test('the function goes on after COMMIT: its lease is renewed without alarm', async () => {
    const p = payment()
    await p.call(async (operation) => {
      await p.charge(operation)
      for (const ms of [90_000, 120_000]) await operation.extend(ms)
      expect(p.named('extended').length).toBeGreaterThan(1)
      expect(operation.signal.aborted).toBe(false)
    })
    expect(p.named('lost')).toEqual([])
    expect(await p.call(() => 'another run')).toBe('paid')
  })

  test('the transaction is committed around the call: that is as good', async () => {
    const p = payment()
    await database.begin(async (transaction) => {
      const result = await p.call(async (operation) => {
        await p.pay(transaction)
        return operation.complete('paid', { within: transaction.within })
      })
      expect(result).toBe('paid')
    })
    expect(await p.call(() => 'another run')).toBe('paid')
    expect(await p.paid()).toBe(1)
  })

  test('without an open transaction nothing is written, and it is said', async () => {
    const p = payment()
    const call = p.call((operation) => operation.complete('paid', { within: database.client }))
    await expect(call).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'within' })
    await expect(p.call((operation) => operation.complete(1, { within: {} }))).rejects.toMatchObject({ option: 'within' })
    expect(await p.call(() => 'a run')).toBe('a run')
  })

  test('L26 guard: nobody takes the lock over until the transaction has ended', async () => {
    const key = randomUUID()
    const lock = await acquireLock({ store, key })
    await database.begin(async (transaction) => {
      await lock.guard({ within: transaction.within })
      // Not even an operator.
      const breaking = store.execute(
        { type: 'lock.break', key: `lock/${key}` as never, owner: 'operator', fence: lock.fence },
        { timeoutMs: 200 },
      )
      await expect(breaking).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
      expect(await store.read(`lock/${key}` as never)).toMatchObject({ holder: { owner: lock.owner } })
      await transaction.run(`INSERT INTO ${table}_payments VALUES ('${key}')`)
    })
    // The operator's last request may have been late.
    await lock.release()
  })

  test.each(['a function', 'HTTP'])(
    'I34 a completion that is slow to be encoded does not land in the connection’s next transaction: %s',
    async (entrance) => {
      const client = new pg.Client(serverUrl('postgres'))
      await client.connect()
      onTestFinished(() => client.end())
      const { promise: isNext, resolve } = Promise.withResolvers<void>()
      const slowly = async (text: string) => isNext.then(() => Buffer.from(text))
      const codec = { ...jsonCodec, id: 'slow', encode: (value: unknown) => slowly(JSON.stringify(value)) }
      const options = { store, operation: randomUUID(), codec }
      const pay = async <R>(result: R): Promise<R> => {
        await client.query('BEGIN')
        const completion = currentOperation().complete(result, { within: client })
        await client.query('ROLLBACK; BEGIN')
        resolve()
        return completion.finally(() => client.query('COMMIT'))
      }
      const stream = new ReadableStream({ start: (body) => slowly('paid').then(() => body.close()) })
      const request = new Request('https://api.example.com/', { method: 'POST', headers: { 'idempotency-key': 'p1' } })
      const call =
        entrance === 'HTTP'
          ? fetchIdempotency(() => pay(new Response(stream)), options)(request)
          : withIdempotency({ ...options, key: 'p1' }, () => pay('paid'))
      await expect(call).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: 'within' })
      expect(await withIdempotency({ ...options, key: 'p1' }, () => 'ran')).toBe('ran')
    },
  )

  test('I34 a query that is given as the result, without its await, is refused and does not run', async () => {
    const p = payment()
    const call = p.call(({ complete }) =>
      database.begin((transaction) => {
        class Query {
          // biome-ignore lint/suspicious/noThenProperty: as the queries of Knex and Drizzle, which run for everybody who waits.
          then = (resolve: (rows: unknown) => void) => p.pay(transaction).then(() => resolve([]))
        }
        return complete(new Query(), transaction)
      }),
    )
    await expect(call).rejects.toMatchObject({ code: 'RESULT_NOT_SERIALIZABLE' })
    expect(await p.paid()).toBe(0)
  })

  test.each(['guard', 'guard without a row', 'complete'])(
    'V4 a late %s that has lost does not spoil the connection’s next transaction',
    async (way) => {
      const [p, client] = [payment(), new pg.Client(serverUrl('postgres'))]
      await client.connect()
      onTestFinished(() => client.end())
      const { promise: isNext, resolve } = Promise.withResolvers<void>()
      const execute: Store['execute'] = (command, ...rest) =>
        command.type === 'lock.renew' ? isNext.then(() => store.execute(command, ...rest)) : store.execute(command, ...rest)
      const bound = { now: store.now.bind(store), read: store.read.bind(store), within: store.within }
      const lock = await acquireLock({ store: { ...store, ...bound, execute } as Store, key: p.key, onEvent: () => undefined })
      const codec = { ...jsonCodec, id: 'slow', encode: () => isNext.then(() => Buffer.from('1')) }
      const late = async (operation: Operation): Promise<void> => {
        const decided = { owner: 'operator', reason: 'test' }
        await store.execute({ type: 'lock.break', key: `lock/${p.key}` as never, fence: lock.fence, ...decided })
        await store.execute({ type: 'once.forget', key: operation.key as never, fence: operation.fence, ...decided })
        if (way === 'guard without a row') await pool.query(`DELETE FROM ${table} WHERE key = 'lock/${p.key}'`)
        await client.query('BEGIN')
        lock.renew().catch(() => undefined)
        const refused = (way !== 'complete' ? lock.guard({ within: client }) : operation.complete(1, { within: client })).catch(
          String,
        )
        for (const sql of ['SELECT 1', 'SELECT 1', 'SELECT 1', 'ROLLBACK; BEGIN']) await client.query(sql).catch(() => undefined)
        await p.pay({ within: client, run: (sql) => client.query(sql) })
        resolve()
        await refused
        await pool.query(`SELECT FROM ${table} WHERE key = 'lock/${p.key}' FOR UPDATE NOWAIT`)
        await client.query('COMMIT')
      }
      await p.call(late, { codec }).catch(() => undefined)
      expect(await p.paid()).toBe(1)
    },
  )

  test('I7 after its function has given up, neither complete nor guard touches the connection', async () => {
    const [p, within] = [payment(), { query: vi.fn() }]
    // Each reading of `signal` looks at the clocks, and may abort it: so it is read once.
    const timedOut = ({ signal }: Lock) => (signal.aborted ? Promise.resolve([]) : once(signal, 'abort'))
    const lock = await acquireLock({ store, key: p.key, timeoutMs: 1 })
    await timedOut(lock)
    await lock[Symbol.asyncDispose]()
    const operation: Operation = await p.call((ended) => Promise.reject(ended)).catch((ended) => ended)
    await expect(operation.complete('paid', { within })).rejects.toMatchObject({ code: 'LEASE_ENDED' })
    await expect(lock.guard({ within })).rejects.toMatchObject({ code: 'LEASE_ENDED' })
    expect(within.query).not.toHaveBeenCalled()
  })

  test('V4 a completion has the time as its version, as every write: one that a failover has lost does not come again', async () => {
    const p = payment()
    const key = await p.call(async (operation) => {
      await pool.query(`UPDATE ${table} SET version = 1 WHERE key = $1`, [operation.key])
      return p.charge(operation, operation.key)
    })
    expect((await store.read(key as never))?.version).toBeGreaterThan(Date.now() - 3_600_000)
  })

  test('L26 guard: after a release under the running function, not even a caller that overlooks it can commit', async () => {
    const p = payment()
    const work = withLock({ store, key: p.key, onEvent: () => undefined }, async (lock) => {
      await lock.release()
      await database.begin((transaction) => p.pay(transaction).then(() => lock.guard(transaction).catch(() => undefined)))
    })
    await work.catch(() => undefined)
    expect(await p.paid()).toBe(0)
  })

  test('L26 guard: a second one does not wait for long for a renewal that waits for the first', async () => {
    const lock = await acquireLock({ store, key: randomUUID() })
    const renewal = await database.begin(async ({ within }) => {
      await lock.guard({ within })
      const renewed = lock.renew()
      await lock.guard({ within })
      return { renewed }
    })
    await expect(renewal.renewed).resolves.toBeUndefined()
    await lock.release()
  })

  test('L26 guard: a renewal that waits for the last transaction gets through before the next', async () => {
    const lock = await acquireLock({ store, key: randomUUID() })
    let renewal: Promise<string> | undefined
    let renewed = 'not yet'
    await database.begin(async ({ within, run }) => {
      await lock.guard({ within })
      renewal = lock.renew().then(() => (renewed = 'renewed'))
      await run('SELECT pg_sleep(0.5)')
    })
    await database.begin(({ within }) => lock.guard({ within }).then(() => expect(renewed).toBe('renewed')))
    await renewal
    await lock.release()
  })

  test.each([
    [{}, 0],
    [{ fair: true }, 1],
    [{ mode: 'shared' }, 1],
    [{ limit: 2 }, 1],
  ] as const)('L26 guard: it warns once where others have to write the record meanwhile: %o', async (options, warnings) => {
    using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
    const own = postgresStore({ client: database.client, table, ...PATIENT })
    const work = () => withLock({ store: own, key: randomUUID(), ...options }, (lock) => database.begin(lock.guard))
    await work().then(work)
    expect(warned).toHaveBeenCalledTimes(warnings)
  })

  test('L26 guard: after a takeover the transaction can’t be committed', async () => {
    const key = randomUUID()
    const lock = await acquireLock({ store, key })
    await store.execute({ type: 'lock.break', key: `lock/${key}` as never, owner: 'operator', fence: lock.fence })
    const told: unknown[] = []
    const transaction = database.begin(async ({ run, within }) => {
      await run(`INSERT INTO ${table}_payments VALUES ('${key}')`)
      await lock.guard({ within }).catch((error: unknown) => told.push(error))
    })
    await transaction.catch(() => undefined)
    expect(told).toMatchObject([{ code: 'LEASE_LOST' }])
    expect((await pool.query(`SELECT FROM ${table}_payments WHERE id = $1`, [key])).rowCount).toBe(0)
    const again = await acquireLock({ store, key })
    await expect(again.guard({ within: database.client })).rejects.toMatchObject({ option: 'within' })
    await again.release()
  })

  test('L26 guard: nor by a holder that has seen its lease end first, and hears of that', async () => {
    const p = payment()
    let frozenMs = 0
    const clock = { wall: () => Date.now() + frozenMs, monotonic: () => performance.now() + frozenMs }
    const own = postgresStore({ client: database.client, table, runtime: { ...systemRuntime, clock }, ...PATIENT })
    const lock = await acquireLock({ store: own, key: p.key, onEvent: () => undefined })
    frozenMs = 3_600_000
    expect(() => lock.assertHeld()).toThrow()
    await store.execute({ type: 'lock.break', key: `lock/${p.key}` as never, owner: 'operator', fence: lock.fence })
    const told: unknown[] = []
    await database
      .begin((transaction) => p.pay(transaction).then(() => lock.guard(transaction).catch((error) => told.push(error))))
      .catch(() => undefined)
    expect([told, await p.paid()]).toMatchObject([[{ code: 'LEASE_EXPIRED' }], 0])
  })
})

let started: Promise<PGlite> | undefined
/** One for both tests: its start takes seconds. */
const pglite = (): Promise<PGlite> => (started ??= PGlite.create())

test('PGlite does not wait for the disk, as its guide warns', { tags: 'slow' }, async () => {
  expect((await (await pglite()).query('SHOW fsync')).rows).toEqual([{ fsync: 'off' }])
})

test('what opens transactions is refused as one, at once', async () => {
  const database = await pglite()
  await database.exec(postgresTable())
  const store = postgresStore({ client: database, ...PATIENT })
  const url = 'postgres://127.0.0.1:1/nowhere'
  for (const within of [new pg.Pool({ connectionString: url }), postgres(url), database]) {
    const call = withIdempotency({ store, operation: 'pay', key: 'p' }, (operation) =>
      database.transaction(() => operation.complete(1, { within })),
    )
    await expect(call).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      option: 'within',
      message: expect.stringContaining('not the pool'),
    })
  }
  const paid = withIdempotency({ store, operation: 'pay', key: 'p' }, (operation) =>
    database.transaction((within) => {
      // And the other way round.
      expect(() => postgresStore({ client: within })).toThrow('has a transaction open')
      return operation.complete('paid', { within })
    }),
  )
  expect(await paid).toBe('paid')
  await database.close()
})

test('another store says which one is needed', async () => {
  const store = memoryStore()
  const call = withIdempotency({ store, operation: 'pay', key: 'p' }, (operation) => operation.complete(1, { within: {} }))
  await expect(call).rejects.toMatchObject({ code: 'CONFIG_INVALID', message: expect.stringContaining('postgresStore()') })
  const lock = await acquireLock({ store, key: 'l' })
  await expect(lock.guard({ within: {} })).rejects.toMatchObject({ message: expect.stringContaining('postgresStore()') })
  await lock.release()
})
