import { randomUUID } from 'node:crypto'
import { DatabaseSync } from 'node:sqlite'
import { isAlonceError } from '../../lib/errors.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { exactly } from '../../lib/records/time.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Row, type Rows, type Seen, unanswered } from '../../lib/stores/rows/rows.ts'
import { FileRows } from '../../lib/stores/sqlite-rows.ts'
import { Throttled, Wire } from '../../lib/testing/faulty-store.ts'
import type { Backend } from './backends.ts'
import { currentCommand, labelled } from './dynamodb-wire.ts'
import { EVER, MemoryRows } from './memory-rows.ts'
import type { World } from './world.ts'

/** A database as a test needs it: with a way to delete a row by hand. */
export interface Database {
  readonly rows: Rows
  delete(key: string): Promise<void>
}

/** A store on a real database, in virtual time: the world's clock is the database's. `open` may give the same one to all tests. */
export const rowsBackend = (name: string, open: (world: World) => Promise<Database>): Backend => ({
  name,
  open: async (world) => {
    const database = await open(world)
    const prefix = `${randomUUID()}/`
    const rows = inVirtualTime(database.rows, world, prefix)
    return {
      byVersion: true,
      connect: (client) => {
        const wire = new Wire()
        return { store: labelled(rowStore(wired(rows, wire), { runtime: client })), wire }
      },
      remove: (key: RecordKey) => world.track(database.delete(prefix + key)),
    }
  },
})

export const memoryRows: Backend = rowsBackend('rows', async (world) => {
  const rows = new MemoryRows(() => world.now)
  return { rows, delete: async (key) => rows.delete(key) }
})

const file = new DatabaseSync(':memory:')
export const inFile: Database = {
  rows: new FileRows(file),
  delete: async (key) => void file.prepare('DELETE FROM alonce WHERE key = ?').run(key),
}

export const sqlite: Backend = rowsBackend('sqlite', async () => inFile)

/** A database has its own clock, by which it purges rows and refuses old inserts. So what it keeps is moved to the real time. */
export function inVirtualTime(rows: Rows, world: World, prefix: string): Rows {
  const aheadMs = rows instanceof MemoryRows ? 0 : Date.now() - world.now
  const moved = (row: Row, ms: number): Row => ({
    body: row.body,
    version: row.version + ms,
    purgeAtMs: row.purgeAtMs === undefined ? undefined : row.purgeAtMs + ms,
  })
  const answer = async <A extends Seen>(work: Promise<A>): Promise<A> => {
    const { row, ...rest } = await world.track(work)
    return { ...rest, row: row && moved(row, -aheadMs), now: exactly(world.now) } as unknown as A
  }
  return {
    name: rows.name,
    followsCaller: false,
    load: (key, guard) => answer(rows.load(prefix + key, guard && { key: prefix + guard.key })),
    swap: (key, version, next) => {
      const guard = next.guard && { ...next.guard, key: prefix + next.guard.key }
      const before = version === undefined ? undefined : version + aheadMs
      // What is in time stays so: a test does not wait for the real time, which goes on.
      const untilMs = world.now > next.untilMs ? 0 : EVER
      return answer(rows.swap(prefix + key, before, { ...moved(next, aheadMs), untilMs, guard }))
    },
  }
}

/** The network between one client and the database. */
export function wired(rows: Rows, wire: Wire): Rows {
  const send = <A>(work: Promise<A>): Promise<A> =>
    work.catch((error) => {
      throw isAlonceError(error) ? error : unanswered(rows.name, error, !(error instanceof Throttled))
    })
  return {
    name: rows.name,
    followsCaller: false,
    load: (key) => send(wire.through('read', () => rows.load(key))),
    swap: (...swap) => send(wire.through(currentCommand(), () => rows.swap(...swap))),
  }
}
