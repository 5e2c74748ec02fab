import type { SeededRandom } from '../../test/simulation/random.ts'
import type { Cluster } from './cluster.ts'
import type { Crowd } from './crowd.ts'
import type { History } from './history.ts'
import type { Machine } from './machine.ts'
import type { Run } from './run.ts'

export interface Stage {
  readonly run: Run
  readonly cluster: Cluster
  readonly crowd: Crowd
  readonly history: History
}

export interface Scene extends Stage {
  /** Of this fault alone, so that its timing does not change later ones. */
  readonly random: SeededRandom
  readonly leader: Machine
  /** The leader, more often than not. */
  readonly victim: Machine
  /** All members but the victim. */
  readonly others: readonly Machine[]
}

/** Begins with a whole cluster, and undoes what it did. */
export type Fault = (scene: Scene) => Promise<void>

/** Waits until a write succeeds and all members have it. Returns the leader. */
export async function recovered({ cluster, crowd, history }: Stage): Promise<Machine> {
  await crowd.write()
  return cluster.whole(history.catchUp())
}

export function announce({ run, crowd }: Stage, name: string): void {
  run.log(`--- ${name}`)
  crowd.timeline.faults.push({ name, atMs: run.now })
}
