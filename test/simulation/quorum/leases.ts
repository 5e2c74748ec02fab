import type { RecordKey } from '../../../lib/records/record.ts'
import { type Runtime, systemRuntime } from '../../../lib/runtime.ts'
import { quorumRows } from '../../../lib/stores/quorum/store.ts'
import { rowStore } from '../../../lib/stores/rows/row-store.ts'
import { type Rows, unanswered } from '../../../lib/stores/rows/rows.ts'
import type { Store } from '../../../lib/stores/store.ts'
import { founded } from '../../support/founded.ts'
import { MemoryRows } from '../../support/memory-rows.ts'
import { SeededRandom } from '../random.ts'

const KEY = 'lock/leases' as RecordKey
const LEASE_MS = 20_000
const STEP_MS = 500

/** Between a quorum and its store. */
export type Join = (rows: Rows, random: SeededRandom) => Rows

/** In how many of `trials` somebody takes a lock over that its holder may still trust. `spreadMs`: how far the databases' clocks are apart. */
export async function overlapsOf(trials: number, spreadMs: number, join: Join = (rows) => rows): Promise<number> {
  let overlaps = 0
  for (let seed = 1; seed <= trials; seed++) {
    const random = new SeededRandom(seed, 'leases')
    const world = new LeaseWorld(random, spreadMs)
    if (await world.overlaps(join)) overlaps++
  }
  return overlaps
}

class LeaseWorld {
  readonly #random: SeededRandom
  readonly #databases: readonly MemoryRows[]
  #nowMs = 1_800_000_000_000

  constructor(random: SeededRandom, spreadMs: number) {
    this.#random = random
    this.#databases = ['a', 'b', 'c'].map((name) => {
      const offsetMs = random.below(spreadMs)
      return new MemoryRows(() => this.#nowMs + offsetMs, name)
    })
  }

  async overlaps(join: Join): Promise<boolean> {
    await founded(this.#databases)
    const [holder, other] = [this.#client(join), this.#client(join)]
    const held = await holder.execute({ type: 'lock.acquire', key: KEY, owner: 'holder', leaseMs: LEASE_MS })
    if (held.outcome !== 'acquired') throw new Error(`The first acquire: ${held.outcome}`)
    for (;;) {
      this.#nowMs += STEP_MS
      if (this.#random.happens(0.3)) await holder.read(KEY)
      const { outcome } = await other.execute({ type: 'lock.acquire', key: KEY, owner: 'other', leaseMs: LEASE_MS })
      if (outcome === 'acquired') return holder.now().latest < held.expiresAtMs
    }
  }

  /** It hears two of the three databases, other ones each time. */
  #client(join: Join): Store {
    const clock = { wall: () => this.#nowMs, monotonic: () => this.#nowMs }
    const runtime: Runtime = { ...systemRuntime, clock }
    let deaf = this.#random.pick(this.#databases)
    const members = this.#databases.map((rows): Rows => {
      const hear = <A>(send: () => Promise<A>): Promise<A> =>
        rows === deaf ? Promise.reject(unanswered(rows.name, undefined, false)) : send()
      return { name: rows.name, load: (key) => hear(() => rows.load(key)), swap: (...swap) => hear(() => rows.swap(...swap)) }
    })
    const rows = quorumRows(members, { runtime })
    const turned = <A>(send: () => Promise<A>): Promise<A> => {
      deaf = this.#random.pick(this.#databases)
      return send()
    }
    const each: Rows = {
      name: rows.name,
      load: (key) => turned(() => rows.load(key)),
      swap: (...swap) => turned(() => rows.swap(...swap)),
    }
    return rowStore(join(each, this.#random), { runtime })
  }
}
