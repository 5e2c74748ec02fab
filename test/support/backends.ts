import type { RecordKey } from '../../lib/records/record.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import type { Store } from '../../lib/stores/store.ts'
import type { Counters } from '../../lib/testing/conformance/trial.ts'
import { faultyStore, type Wire } from '../../lib/testing/faulty-store.ts'
import { dynamodb } from './dynamodb-backend.ts'
import { dynamodbMissing } from './dynamodb-table.ts'
import { postgresBackends } from './postgres-backend.ts'
import { memoryQuorum } from './quorum-backend.ts'
import { raft } from './raft-backend.ts'
import { redisBackends } from './redis-backend.ts'
import { memoryRows, sqlite } from './rows-backend.ts'
import type { SimulatedClient, World } from './world.ts'

/** A store that scenarios run on, shared by the clients of one world. */
export interface Backend {
  readonly name: string
  open(world: World): Promise<Shared>
}

export interface Shared {
  /** The store as one client sees it: the client's own clocks and timers, and a wire in the test's hands. */
  connect(client: SimulatedClient): Connection
  /** Deletes a record, as TTL or a hand would. */
  remove(key: RecordKey): Promise<void>
  /**
   * It writes if the record still has the version that it has read. So any command may end with the read, and contenders refuse each
   * other: they need more writes.
   */
  readonly byVersion?: boolean | undefined
  /** What transactions of the caller's write, where the store has transactions. */
  readonly counters?: Counters | undefined
}

export interface Connection {
  readonly store: Store
  readonly wire: Wire
}

const memory: Backend = {
  name: 'memory',
  open: async (world) => {
    const store = memoryStore({ runtime: world.client() })
    return {
      connect: (client) => {
        const faulty = faultyStore(store, { runtime: client })
        return { store: faulty, wire: faulty.wire }
      },
      remove: async (key) => store.delete(key),
    }
  },
}

/** Every store. What needs a program that is not there is left out; a skipped test then says so. */
export const everyBackend: readonly Backend[] = [
  memory,
  memoryRows,
  sqlite,
  ...postgresBackends,
  memoryQuorum,
  raft,
  ...redisBackends,
  ...(dynamodbMissing === undefined ? [dynamodb] : []),
]

/** One more would find nothing new in most runs: these differ from others only in how they read and write a row, which has its own tests. */
const TYPICAL = ['memory', 'sqlite', 'postgres', 'postgres as PGlite', 'raft', 'dynamodb']

/** The stores that scenarios run on. `npm run test:stores` takes every one. */
export const backends: readonly Backend[] =
  process.env['ALONCE_EVERY_STORE'] === '1' ? everyBackend : everyBackend.filter(({ name }) => TYPICAL.includes(name))

/** Options for a test of very many requests: `npm test` runs it only on the stores that need no server. */
export const slowOnServers = ({ name }: Backend): { tags: string[] } => ({
  tags: name === 'memory' || name === 'sqlite' ? [] : ['slow'],
})
