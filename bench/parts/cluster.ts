import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { missing, startEtcd, startRedis } from '../../scripts/servers.ts'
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
  /** Of three servers each. */
  readonly three?: readonly CycleFigure[]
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

export interface ThreeWish extends ClusterPlan {
  readonly folder: string
  readonly redis: readonly string[]
  /** None where it is not installed. */
  readonly etcd: readonly string[]
}

export const THREE = { alonce: 'three `alonce serve`', etcd: 'three etcd', redlock: 'three Redis, redlock' } as const

export async function measureCluster(plan: ClusterPlan): Promise<ClusterFigures> {
  return { three: await measureThree({ ...plan, roundMs: 2 * plan.roundMs }), ...(await measureOne(plan)) }
}

async function measureThree(plan: ClusterPlan): Promise<CycleFigure[]> {
  const redis = await Promise.all([1, 2, 3].map(() => startRedis(['--appendfsync', 'always'])))
  const etcd = missing('etcd') ? [] : await startEtcd()
  const folder = mkdtempSync(join(tmpdir(), 'alonce-bench-'))
  try {
    const wish = { ...plan, folder, redis: redis.map(({ url }) => url), etcd: etcd.map(({ url }) => url) }
    return await askChild<ThreeWish, CycleFigure[]>('cluster-three.process.ts', wish)
  } finally {
    await Promise.all([...redis, ...etcd].map((server) => server.stop()))
    rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
  }
}

async function measureOne(plan: ClusterPlan): Promise<ClusterFigures> {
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
