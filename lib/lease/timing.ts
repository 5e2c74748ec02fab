import type { ClockReading } from '../records/time.ts'
import type { Clock } from '../runtime.ts'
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
