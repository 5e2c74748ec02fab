import type { ClockReading } from '../records/time.ts'
import type { Clock, Runtime } from '../runtime.ts'
import { readClock } from '../stores/server-clock.ts'

/**
 * How long a step takes and how many requests it costs. The clocks are read when it begins, and by the store at each answer: what
 * comes after an answer goes by that reading.
 */
export interface Timing {
  /** How long a write is sent again while its caller waits, if less than usual. 0: it is sent once. */
  readonly patienceMs?: number | undefined
  readonly startedAt: ClockReading
  /** For `Store.execute` and `Store.read`. */
  readonly options: { readonly onRequest: () => void; readonly onAnswer: (at: ClockReading) => void }
  /** The clocks at the last answer; read once more where the last request had none. */
  now(): ClockReading
  /** For events. */
  elapsed(): { readonly durationMs: number; readonly requests: number }
}

export function startTiming(clock: Clock, startedAt: ClockReading = readClock(clock)): Timing {
  let requests = 0
  let answeredAt: ClockReading | undefined
  const now = (): ClockReading => {
    answeredAt ??= readClock(clock)
    return answeredAt
  }
  return {
    startedAt,
    options: {
      onRequest: () => {
        requests++
        answeredAt = undefined
      },
      onAnswer: (at) => {
        answeredAt = at
      },
    },
    now,
    elapsed: () => ({ durationMs: now().monotonic - startedAt.monotonic, requests }),
  }
}

/** Of each standstill, so much may count. */
const TICK_MS = 1000

/** Counts the time in which the process could work, up to `mostMs`. A timer that comes late shows for how long it stood still. */
export function startAwake(
  { clock, timer }: Runtime,
  since: ClockReading,
  mostMs: number,
): { elapsedMs(now: ClockReading): number; stop(): void } {
  let tickedAtMs = since.monotonic
  let countedMs = 0
  const elapsedMs = (nowMs: number): number => countedMs + Math.min(TICK_MS, nowMs - tickedAtMs)
  const tick = (): void => {
    const nowMs = clock.monotonic()
    countedMs = elapsedMs(nowMs)
    tickedAtMs = nowMs
    if (countedMs < mostMs) cancel = timer.after(TICK_MS, tick, 'background')
  }
  let cancel = timer.after(TICK_MS, tick, 'background')
  return { elapsedMs: (now) => elapsedMs(now.monotonic), stop: () => cancel() }
}
