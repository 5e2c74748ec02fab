import { randomUUID } from 'node:crypto'
import { setImmediate as turn } from 'node:timers/promises'
import { quorumRows } from '../../lib/stores/quorum/store.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import type { Rows } from '../../lib/stores/rows/rows.ts'
import { Wire } from '../../lib/testing/faulty-store.ts'
import type { Backend } from './backends.ts'
import { labelled } from './dynamodb-wire.ts'
import { MemoryRows } from './memory-rows.ts'
import { openPostgres } from './postgres-backend.ts'
import { openRedis } from './redis-backend.ts'
import { type Database, inFile, inVirtualTime, wired } from './rows-backend.ts'
import { serverMissing } from './servers.ts'
import type { World } from './world.ts'

/** A quorum of databases, in virtual time. Each client has a proposer of its own. */
export const quorumBackend = (name: string, open: (world: World) => Promise<readonly Database[]>): Backend => ({
  name,
  open: async (world) => {
    const databases = await open(world)
    const prefix = `${randomUUID()}/`
    const members = databases.map(({ rows }) => inVirtualTime(rows, world, prefix))
    return {
      byVersion: true,
      connect: (client) => {
        const wire = new Wire()
        const rows = calm(members, (tracked) => quorumRows(tracked, { runtime: client }), world)
        return { store: labelled(rowStore(wired(rows, wire), { runtime: client })), wire }
      },
      remove: async (key) => {
        await world.track(Promise.all(databases.map((database) => database.delete(prefix + key))))
        // Ballots begin at the time: what was deleted by hand must not begin anew in the same moment.
        world.now += 10
      },
    }
  },
})

export const memoryQuorum: Backend = quorumBackend('quorum', async (world) =>
  ['a', 'b', 'c'].map((name) => {
    const rows = new MemoryRows(() => world.now, name)
    return { rows, delete: async (key) => rows.delete(key) }
  }),
)

/** Real ones. Redis has no stand-in. */
export const quorumOfThree: readonly Backend[] =
  serverMissing('redis') === undefined
    ? [quorumBackend('quorum of postgres, redis and sqlite', () => Promise.all([openPostgres(), openRedis(), inFile]))]
    : []

/**
 * A quorum answers before its slowest member has. If a write of somebody who was replaced meanwhile comes to that member first, the
 * answer is `uncertain` where a single database says `lost`. The suite asks for the latter: so here each call waits for all members.
 */
function calm(members: readonly Rows[], join: (members: readonly Rows[]) => Rows, world: World): Rows {
  const open = new Set<Promise<unknown>>()
  const tracked = async <A>(answer: Promise<A>): Promise<A> => {
    open.add(answer)
    try {
      return await answer
    } finally {
      open.delete(answer)
    }
  }
  const quorum = join(
    members.map(({ name, load, swap }) => ({
      name,
      load: (...asked) => tracked(load(...asked)),
      swap: (...swapped) => tracked(swap(...swapped)),
    })),
  )
  const quiet = async (): Promise<void> => {
    for (; open.size > 0; await turn()) await Promise.allSettled(open)
  }
  const settled = async <A>(answer: Promise<A>): Promise<A> => {
    try {
      return await answer
    } finally {
      await world.track(quiet())
    }
  }
  return { name: quorum.name, load: (key) => settled(quorum.load(key)), swap: (...swapped) => settled(quorum.swap(...swapped)) }
}
