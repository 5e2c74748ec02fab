import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { startRedis } from '../../scripts/servers.ts'
import type { Spread } from '../statistics.ts'
import { askChild } from './child.ts'

/** Milliseconds. Other work on the machine lengthens the first far more than the second. */
export interface Timed<T = Spread> {
  readonly clock: T
  readonly cpu: T
}

export interface CycleFigure {
  readonly product: string
  readonly clients: number
  readonly perSecond: Spread
  /** Processor time of a cycle. */
  readonly serverMicros: Spread
  readonly clientMicros: Spread
}

export interface ClusterFigures {
  readonly records: number
  readonly cycles: readonly CycleFigure[]
  readonly restart: Timed
  /** The longest turn of the server's event loop: of each snapshot, and of each time between two. */
  readonly turnDuring: Timed
  readonly turnBetween: Timed
  readonly snapshotMs: Spread
  /** Resident memory beyond keys and results, and beyond that of a server without these records in the same state. */
  readonly bytesPerRecord: { readonly idle: number; readonly busy: number }
}

export interface ClusterPlan {
  readonly records: number
  readonly rounds: number
  readonly roundMs: number
}

export interface ClusterWish extends ClusterPlan {
  readonly redis: string
  /** Two data folders. */
  readonly empty: string
  readonly full: string
  /** Of each record in the full one. */
  readonly keyAndResultBytes: number
}

export async function measureCluster(plan: ClusterPlan): Promise<ClusterFigures> {
  const redis = await startRedis(['--appendfsync', 'always'])
  const folder = mkdtempSync(join(tmpdir(), 'alonce-bench-'))
  try {
    const wish = { ...plan, redis: redis.url, empty: join(folder, 'empty'), full: join(folder, 'full') }
    const keyAndResultBytes = await askChild<typeof wish, number>('cluster-fill.process.ts', wish)
    return await askChild<ClusterWish, ClusterFigures>('cluster.process.ts', { ...wish, keyAndResultBytes })
  } finally {
    await redis.stop()
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }
}
