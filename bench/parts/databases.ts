import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { startPostgres, startRedis } from '../../scripts/servers.ts'
import type { Database } from '../products/database-locks.ts'
import type { Spread } from '../statistics.ts'
import { askChild } from './child.ts'

/** A lock taken and given back, or a guarded call; beside two bare requests to the same database, in turns. */
export interface DatabaseFigure {
  readonly database: Database | 'memory'
  readonly what: string
  /** One after the other. */
  readonly ms: Spread
  /** Of this process, for each, 20 at once. */
  readonly cpuMicros: Spread
  /** Both as multiples of two bare requests. There are none to a memory. */
  readonly timeRatio: Spread | undefined
  readonly cpuRatio: Spread | undefined
  /** Processor time again, one after the other: no call shares a statement with another. */
  readonly aloneRatio: Spread | undefined
}

export interface DatabaseFault {
  readonly fault: string
  readonly expected: string
  readonly database: Database
  readonly product: string
  readonly isRight: boolean
  readonly happened: string
}

export interface DatabasesReport {
  readonly databases: readonly DatabaseFigure[]
  readonly databaseFaults: readonly DatabaseFault[]
}

export interface DatabasesWish {
  readonly urls: { readonly [database in Database]: string }
  readonly rounds: number
  readonly calls: number
}

/** Servers of its own, on this machine. Neither waits for its disk: that would hide what the clients do. */
export async function measureDatabases(wish: Omit<DatabasesWish, 'urls'>): Promise<DatabasesReport> {
  const folder = mkdtempSync(join(tmpdir(), 'alonce-bench-'))
  const postgres = await startPostgres(['fsync=off'])
  const redis = await startRedis(['--appendfsync', 'no'])
  try {
    const urls = { PostgreSQL: postgres.url, Redis: redis.url, SQLite: join(folder, 'locks.db') }
    return await askChild<DatabasesWish, DatabasesReport>('databases.process.ts', { ...wish, urls })
  } finally {
    await Promise.all([postgres.stop(), redis.stop()])
    rmSync(folder, { recursive: true, force: true })
  }
}
