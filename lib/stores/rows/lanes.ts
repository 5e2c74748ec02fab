import type { Runtime } from '../../runtime.ts'
import { Activity } from './activity.ts'
import { Backlog } from './backlog.ts'
import { Line } from './line.ts'
import type { Rows } from './rows.ts'

/** The name of a shard may change with each failover. */
const MAX_LANES = 1000

interface Lane {
  readonly line: Line
  readonly backlog: Backlog
}

/** Where the calls of one client wait: apart for each shard, so that one that hangs holds up no other. */
export class Lanes {
  readonly runtime: Runtime
  readonly activity: Activity
  readonly #byShard = new Map<string | undefined, Lane>()
  readonly #busy = new Set<Line>()

  constructor(runtime: Runtime) {
    this.runtime = runtime
    this.activity = new Activity(runtime.clock)
  }

  to(shard: string | undefined): Lane {
    const lane = this.#byShard.getOrInsertComputed(shard, () => ({ line: new Line(this.#busy), backlog: new Backlog() }))
    if (this.#byShard.size > MAX_LANES) this.#byShard.delete(this.#byShard.keys().next().value)
    return lane
  }
}

const lanesByQueue = /* @__PURE__ */ new WeakMap<object, Lanes>()

/** If each of many stores took its pool for its own, together they would crowd out all renewals. */
export function lanesOf(rows: Rows, runtime: Runtime): Lanes {
  const queue: object = Object(rows.queue)
  const known = lanesByQueue.get(queue)
  const lanes = known?.runtime === runtime ? known : new Lanes(runtime)
  lanesByQueue.set(queue, lanes)
  return lanes
}
