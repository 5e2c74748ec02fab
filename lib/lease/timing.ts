import type { ClockReading } from '../records/time.ts'
import type { Clock, Runtime } from '../runtime.ts'
import { HELD_UP_MS } from '../stores/call.ts'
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

/** Work in shorter slices goes unseen, and counts. */
const TICK_MS = 250

/** Counts the time in which the process could work, up to `mostMs`. A tick that comes late counts nothing: the process may have stood still for all of it. */
export function startAwake(
  { clock, timer }: Runtime,
  since: ClockReading,
  mostMs: number,
): { elapsedMs(now: ClockReading): number; stop(): void } {
  let tickedAtMs = since.monotonic
  let countedMs = 0
  const elapsedMs = (nowMs: number): number => countedMs + (nowMs - tickedAtMs > TICK_MS + HELD_UP_MS ? 0 : nowMs - tickedAtMs)
  const tick = (): void => {
    const nowMs = clock.monotonic()
    countedMs = elapsedMs(nowMs)
    tickedAtMs = nowMs
    if (countedMs < mostMs) cancel = timer.after(TICK_MS, tick, 'background')
  }
  let cancel = timer.after(TICK_MS, tick, 'background')
  return { elapsedMs: (now) => elapsedMs(now.monotonic), stop: () => cancel() }
}
