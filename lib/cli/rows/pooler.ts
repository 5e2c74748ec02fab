import { sleep, systemRuntime } from '../../runtime.ts'
import type { Database } from '../../stores/databases.ts'
import { type Ask, askOf } from '../../stores/postgres/client.ts'
import type { Finding } from '../backend.ts'

const check = 'postgres.connections'
const remedy = 'Give the store a pool in transaction mode (pool_mode = transaction), or one with room for all connections.'

/** In transaction mode, others' requests may shuffle the server's processes into any pattern, but hardly so often. */
const ROUNDS = 4
/** A busy server takes its time to end a process. */
const LOOKS = 20
const LOOK_EVERY_MS = 100

/**
 * A pooler tells its mode only to its administrator. But only in session mode does a client have a process of the server to itself that
 * outlives the client.
 */
export async function poolerFindings(database: Extract<Database, { readonly kind: 'postgres' }>): Promise<readonly Finding[]> {
  const ask = askOf(database.client)
  const second = await database.connect()
  let pid: string | undefined
  try {
    pid = await ownProcess(askOf(second.client), ask)
  } catch {
    const found = 'a second connection has failed: a process that has to connect anew may lose its results'
    return [
      { check, severity: 'warning', found, remedy: 'Check the limits on connections: of the server, the role, and a pooler.' },
    ]
  } finally {
    await second.close()
  }
  try {
    if (pid === undefined || (await ends(pid, ask))) return []
  } catch {
    return [
      {
        check,
        severity: 'note',
        found: 'not checked, for that takes pg_stat_activity: is there a pooler in session mode?',
        remedy,
      },
    ]
  }
  const found =
    'it looks like a pooler in session mode: when its pool is full, a process that has to connect anew loses its results'
  return [{ check, severity: 'warning', found, remedy }]
}

const pidOf = async (ask: Ask): Promise<string> => String((await ask('SELECT pg_backend_pid()::text AS pid', []))[0]?.['pid'])

async function ownProcess(ask: Ask, other: Ask): Promise<string | undefined> {
  const pid = await pidOf(ask)
  for (let round = 0; round < ROUNDS; round++) if ((await pidOf(ask)) !== pid || (await pidOf(other)) === pid) return undefined
  return pid
}

async function ends(pid: string, ask: Ask): Promise<boolean> {
  for (let look = 0; look < LOOKS; look++) {
    if ((await ask('SELECT pid FROM pg_stat_activity WHERE pid::text = $1', [pid])).length === 0) return true
    await sleep(systemRuntime.timer, LOOK_EVERY_MS)
  }
  return false
}
