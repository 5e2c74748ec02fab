/** One process of `npm run storm`: charges what it is sent. Arguments: the database's URL, and `protected` or `unprotected`. */
import { flushCompileCache } from 'node:module'
import pg from 'pg'
import { withIdempotency } from '../../lib/index.ts'
import { postgresStore } from '../../lib/stores/postgres/store.ts'

export interface Delivery {
  readonly payment: string
}
export interface Receipt extends Delivery {
  readonly failure?: string | undefined
}

// Node writes its compiled code at the exit, and this process will be killed.
flushCompileCache()

const [url = '', way] = process.argv.slice(2)
const pool = new pg.Pool({ connectionString: url, max: 8 })
pool.on('error', () => undefined)
const store = postgresStore({ client: pool })

process.on('message', ({ payment }: Delivery) => {
  const paid = way === 'unprotected' ? payUnprotected(payment) : pay(payment)
  paid.then(
    () => process.send?.({ payment } satisfies Receipt),
    (error: Error) => process.send?.({ payment, failure: error.message } satisfies Receipt),
  )
})
process.once('disconnect', () => process.exit())

const CHARGE = 'INSERT INTO alonce_storm_charges VALUES ($1)'

/** On a busy machine leases are lost, which is no news here. */
const onEvent = (): void => undefined
const options = { store, operation: 'storm', leaseMs: 2000, waitMs: 30_000, onEvent }

/** The charge and the completion commit together. */
const pay = (payment: string): Promise<unknown> =>
  withIdempotency({ ...options, key: payment }, async (operation) => {
    const transaction = await pool.connect()
    try {
      await transaction.query('BEGIN')
      await transaction.query(CHARGE, [payment])
      await operation.complete({ charged: payment }, { within: transaction })
      await transaction.query('COMMIT')
    } catch (error) {
      await transaction.query('ROLLBACK')
      throw error
    } finally {
      transaction.release()
    }
  })

async function payUnprotected(payment: string): Promise<void> {
  const { rowCount } = await pool.query('SELECT 1 FROM alonce_storm_processed WHERE payment = $1', [payment])
  if (rowCount !== 0) return
  await pool.query(CHARGE, [payment])
  await pool.query('INSERT INTO alonce_storm_processed VALUES ($1) ON CONFLICT DO NOTHING', [payment])
}
