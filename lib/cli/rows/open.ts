import type { DatabaseAddress } from '../../stores/address.ts'
import { type Database, openDatabase } from '../../stores/databases.ts'
import { admitMembers } from '../../stores/quorum/admit.ts'
import { unanswered, withoutArguments } from '../../stores/rows/rows.ts'
import type { Backend, CreatedTable } from '../backend.ts'
import { UsageError } from '../host.ts'
import { rowsBackend } from './backend.ts'
import { diagnose } from './doctor.ts'
import { createPostgresTable, postgresMigration } from './postgres.ts'
import { isShard } from './redis.ts'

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
  const admit: Backend['admit'] = async (more) => {
    await backend.explained(refuseShards(database.members))
    return backend.explained(admitMembers(members, { ...options, ...more }))
  }
  return { ...backend, admit }
}

/** A URL leads to one primary, whose list would pass for that of the whole member. */
async function refuseShards(members: readonly Database[]): Promise<void> {
  for (const [index, member] of members.entries()) {
    if (member.kind !== 'redis') continue
    if (
      await isShard(member).catch((error) =>
        Promise.reject(unanswered('redis', new Error(withoutArguments(String(error))), false)),
      )
    )
      throw new UsageError(
        `Member ${index + 1} may be one of several primaries of a Redis Cluster: the records of the others would be lost. If it is the only one, allow CLUSTER|INFO. If not, wait for keepMs, and call admitMembers with hasWaited.`,
      )
  }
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
