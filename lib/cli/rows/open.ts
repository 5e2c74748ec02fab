import type { DatabaseAddress } from '../../stores/address.ts'
import { type Database, openDatabase } from '../../stores/databases.ts'
import { admitMembers } from '../../stores/quorum/admit.ts'
import type { Backend, CreatedTable } from '../backend.ts'
import { rowsBackend } from './backend.ts'
import { diagnose } from './doctor.ts'
import { createPostgresTable, postgresMigration } from './postgres.ts'

/** Longer than the store's defaults: a user's machine is farther from the database than a server of the application. */
const BOUNDS = { requestTimeoutMs: 5000, totalTimeoutMs: 15_000 }
const REACH = 'This raises the fences of one store. Run it for each ?table= or ?prefix=, and each database, that was set back.'

/** @throws AlonceError `CONFIG_INVALID` */
export async function openRows(address: DatabaseAddress): Promise<Backend> {
  const database = await openDatabase(address, BOUNDS)
  const reach = database.kind === 'sqlite' ? undefined : REACH
  const backend = { ...rowsBackend({ ...database, diagnose: () => diagnose(database) }), ...tableOf(database), reach }
  if (database.kind !== 'quorum') return backend
  const members = database.members.map(({ rows }) => rows)
  const options = { requestTimeoutMs: BOUNDS.requestTimeoutMs, keepMs: database.keepMs }
  return { ...backend, admit: (more) => backend.explained(admitMembers(members, { ...options, ...more })) }
}

/** PostgreSQL's. The others make what they need by themselves. */
function tableOf(database: Database): Pick<Backend, 'createTable' | 'migration'> {
  const all = database.kind === 'quorum' ? database.members : [database]
  const tables = all.filter((member) => member.kind === 'postgres')
  if (tables.length === 0) return {}
  const createTable = async (): Promise<CreatedTable> => {
    const made = await Promise.all(tables.map(createPostgresTable))
    return { table: [...new Set(made.map(({ table }) => table))].join(', '), created: made.some(({ created }) => created) }
  }
  return { createTable, migration: [...new Set(tables.map(postgresMigration))].join('\n') }
}
