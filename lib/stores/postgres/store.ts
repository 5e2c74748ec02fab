import { refuseUnknown } from '../../check.ts'
import { type RowStoreOptions, rowStore } from '../rows/row-store.ts'
import type { Store } from '../store.ts'
import { type PostgresRowsOptions, postgresRows } from './rows.ts'

export type { PostgresClient } from './client.ts'
export { type PostgresRowsOptions, postgresRows } from './rows.ts'
export { postgresTable } from './sql.ts'

export interface PostgresStoreOptions extends PostgresRowsOptions, RowStoreOptions {}

const OPTIONS = ['client', 'table', 'requestTimeoutMs', 'totalTimeoutMs', 'runtime'] as const

/**
 * Records in a table of PostgreSQL, which `alonce table create --store postgres://…` makes, or a migration with `postgresTable()`.
 *
 * @example
 * const store = postgresStore({ client: new Pool({ connectionString: process.env.DATABASE_URL }).on('error', console.error) })
 * const chargeOnce = makeIdempotent(charge, { store, operation: 'charge', key: (payment) => payment.id })
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function postgresStore(options: PostgresStoreOptions): Store {
  refuseUnknown(options, 'postgresStore', OPTIONS)
  const { client, table, ...rest } = options
  return rowStore(postgresRows({ client, table }), rest)
}
