import type { Timed } from './cluster.ts'

/** Loaded into `alonce serve` by `--import`. It answers each message with a reading. */
export interface Reading {
  readonly cpuMs: number
  readonly residentBytes: number
  /** Since the last reading, once "turns" were asked for: the longest time between two calls of a timer of 1 ms. */
  readonly turn: Timed<number>
}

const inMs = ({ user, system }: NodeJS.CpuUsage): number => (user + system) / 1000
const now = (): Timed<number> => ({ clock: performance.now(), cpu: inMs(process.threadCpuUsage()) })

let last = now()
let turn = { clock: 0, cpu: 0 }

function look(): void {
  const before = last
  last = now()
  turn = { clock: Math.max(turn.clock, last.clock - before.clock), cpu: Math.max(turn.cpu, last.cpu - before.cpu) }
}

process.on('message', (wish) => {
  look()
  if (wish === 'turns') setInterval(look, 1)
  process.send?.({ cpuMs: inMs(process.cpuUsage()), residentBytes: process.memoryUsage.rss(), turn } satisfies Reading)
  turn = { clock: 0, cpu: 0 }
})
process.on('disconnect', () => process.exit(1))
