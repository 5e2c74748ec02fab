import { expect, test } from 'vitest'
import { acquireLock, tryAcquireLock } from '../../lib/index.ts'
import type { RecordKey } from '../../lib/records/record.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type Rows, type Seen, unanswered } from '../../lib/stores/rows/rows.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

interface Clocks {
  /** Of the shard that has the lock. */
  readonly aheadMs: number
  /** By how much the rows widen `now` at both ends. */
  readonly toldMs: number
  readonly leaseMs: number
}

/** The holder can't renew, and goes on asking the slow shard. */
async function hasTwoHolders({ aheadMs, toldMs, leaseMs }: Clocks): Promise<boolean> {
  const world = new World()
  const [fast, slow] = [new MemoryRows(() => world.now + aheadMs), new MemoryRows(() => world.now)]
  const told = <A extends Seen>(seen: A): A => ({
    ...seen,
    now: { earliest: seen.now.earliest - toldMs, latest: seen.now.latest + toldMs },
  })
  const connect = (isCut: () => boolean) => {
    const shardOf = (key: string) => (key === 'other' ? slow : fast)
    const reach = async (key: string) =>
      shardOf(key) === fast && isCut() ? Promise.reject(unanswered('shards', undefined, false)) : shardOf(key)
    const rows: Rows = {
      name: 'shards',
      load: async (key) => told(await (await reach(key)).load(key)),
      swap: async (key, ...rest) => told(await (await reach(key)).swap(key, ...rest)),
    }
    return { store: rowStore(rows, { runtime: world.client() }), key: 'k', leaseMs, onEvent: () => undefined }
  }
  let isCut = false
  const [holder, contender] = [connect(() => isCut), connect(() => false)]
  const lock = await world.run(acquireLock(holder))
  isCut = true
  while (!(await world.run(tryAcquireLock(contender)))) {
    await world.run(holder.store.read('other' as RecordKey))
    await world.advance(10)
  }
  return lock.remainingMs() > 0
}

test.each([
  [{ aheadMs: 1000, toldMs: 1000, leaseMs: 3000 }, false],
  [{ aheadMs: 1000, toldMs: 0, leaseMs: 3000 }, true],
  [{ aheadMs: 150, toldMs: 0, leaseMs: 3000 }, false],
  [{ aheadMs: 200, toldMs: 0, leaseMs: 3000 }, true],
  [{ aheadMs: 1000, toldMs: 0, leaseMs: 60_000 }, false],
  [{ aheadMs: 1200, toldMs: 0, leaseMs: 60_000 }, true],
])('V5 shards whose clocks differ, %j; two holders: %s', async (clocks, expected) => {
  expect(await hasTwoHolders(clocks)).toBe(expected)
})
