import type { Command } from '../../records/command.ts'
import { CLAIM_MS } from '../../records/lock-rules.ts'
import type { AlonceRecord } from '../../records/record.ts'
import { DAY_MS } from '../../records/time.ts'
import { struct } from '../../stores/raft/codec-shapes.ts'
import { type Format, number } from '../../stores/raft/codec-values.ts'

/** What is replicated besides the records: high-water marks, so that no question needs a look at all of them. */
export interface Marks {
  timeMs: number
  /** Of all fences and versions, those of purged records too (V2). */
  highest: number
  /** No lease, and no place in a queue, lasts longer. */
  leasesEndMs: number
  /** The longest lease since `dayBeganMs`, and that of the day before: a nightly job's is in use, last year's is not. */
  longestTodayMs: number
  longestYesterdayMs: number
  dayBeganMs: number
  /** How often this state has been restored from a backup. */
  recoveries: number
  /** Fences below it are from before the last recovery. */
  floor: number
  grantsFromMs: number
}

export const marksFormat: Format<Marks> = struct<Marks>({
  timeMs: number,
  highest: number,
  leasesEndMs: number,
  longestTodayMs: number,
  longestYesterdayMs: number,
  dayBeganMs: number,
  recoveries: number,
  floor: number,
  grantsFromMs: number,
})

export const firstMarks = (): Marks => ({
  timeMs: 0,
  highest: 0,
  leasesEndMs: 0,
  longestTodayMs: 0,
  longestYesterdayMs: 0,
  dayBeganMs: 0,
  recoveries: 0,
  floor: 0,
  grantsFromMs: 0,
})

export function markTime(marks: Marks, timeMs: number): void {
  marks.timeMs = timeMs
  if (timeMs < marks.dayBeganMs + DAY_MS) return
  marks.longestYesterdayMs = marks.longestTodayMs
  marks.longestTodayMs = 0
  marks.dayBeganMs = timeMs
}

export function markWrite(marks: Marks, command: Command, record: AlonceRecord): void {
  const leaseMs = 'leaseMs' in command ? command.leaseMs : 0
  const queueMs = command.type === 'lock.acquire' ? (command.queueMs ?? 0) : 0
  const claimMs = record.kind === 'lock' && record.holder?.unclaimed ? CLAIM_MS : 0
  marks.highest = Math.max(marks.highest, record.fence, record.version)
  marks.leasesEndMs = Math.max(marks.leasesEndMs, marks.timeMs + Math.max(leaseMs, queueMs, claimMs))
  marks.longestTodayMs = Math.max(marks.longestTodayMs, leaseMs)
}
