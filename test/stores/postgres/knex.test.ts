import { randomUUID } from 'node:crypto'
import { withIdempotency } from 'alonce'
import { postgresStore, postgresTable } from 'alonce/postgres'
import connect, { type Knex } from 'knex'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { PATIENT } from '../../support/patience.ts'
import { serverMissing, serverUrl } from '../../support/servers.ts'

describe.skipIf(serverMissing('postgres'))('a transaction of Knex, as the guide has it', () => {
  const table = `t_${randomUUID().replaceAll('-', '')}`
  const payments = `${table}_payments`
  let knex: Knex
  let pool: pg.Pool

  beforeAll(async () => {
    pool = new pg.Pool({ connectionString: serverUrl('postgres') })
    knex = connect({ client: 'pg', connection: serverUrl('postgres') })
    await pool.query(`${postgresTable(table)} CREATE TABLE ${payments} (id text UNIQUE DEFERRABLE INITIALLY DEFERRED)`)
  })
  afterAll(() => Promise.all([knex.destroy(), pool.end()]))

  type Work = (trx: Knex.Transaction) => Promise<unknown>
  const byCallback = (work: Work) => knex.transaction(work)
  const byHand = async (work: Work) => {
    const trx = await knex.transaction()
    await work(trx)
    await trx.commit()
    await trx.executionPromise
  }

  test.each([
    ['a callback', byCallback],
    ['hand', byHand],
  ])('I34 committed by %s: a COMMIT that fails is told, and the next call books once', async (id, transaction) => {
    const store = postgresStore({ client: pool, table, ...PATIENT })
    const pay = (rows: number) =>
      withIdempotency(
        { store, operation: 'pay', key: id },
        ({ complete }): Promise<unknown> =>
          transaction(async (trx) => {
            await trx(payments).insert(Array.from({ length: rows }, () => ({ id })))
            await complete(`booked ${rows}`, { within: await trx.client.acquireConnection() })
          }),
      )
    await expect(pay(2)).rejects.toMatchObject({ code: '23505' })
    expect([await pay(1), await pay(2)]).toEqual(['booked 1', 'booked 1'])
    expect(await knex(payments).where({ id })).toHaveLength(1)
  })

  test('its commit() alone resolves although COMMIT has failed', async () => {
    const trx = await knex.transaction()
    await trx(payments).insert([{ id: 'twice' }, { id: 'twice' }])
    const failed = expect(trx.executionPromise).rejects.toMatchObject({ code: '23505' })
    await trx.commit()
    await failed
  })
})
