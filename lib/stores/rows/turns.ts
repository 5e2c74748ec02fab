import type { Timer } from '../../runtime.ts'

/** A request that hangs must not hold up the others. */
const MAX_TURN_MS = 250

interface Line {
  last?: Promise<unknown>
  writes: number
}

/** `dueMs`: how long it has waited at most, unless the process stood still; 0 if it was the first. */
type Work<T> = (dueMs: number) => Promise<T>

/**
 * The callers of one process that want to change the same row take turns: all at once, all but one would be refused and try again. Nothing
 * depends on it, so nobody waits for long.
 */
export class Turns {
  readonly #timer: Timer
  readonly #lines = new Map<string, Line>()

  constructor(timer: Timer) {
    this.#timer = timer
  }

  /** Waits for one turn's time, and up to `patienceMs` while those in front keep changing the row. */
  async take<T>(key: string, patienceMs: number, work: Work<T>): Promise<T> {
    const line = this.#lines.get(key) ?? { writes: 0 }
    const turn = line.last === undefined ? work(0) : this.#later(line, patienceMs, work)
    line.last = turn
    this.#lines.set(key, line)
    try {
      return await turn
    } finally {
      if (line.last === turn) this.#lines.delete(key)
    }
  }

  noteWrite(key: string): void {
    const line = this.#lines.get(key)
    if (line) line.writes++
  }

  /** Not by `then`, whose callbacks zone.js runs in the async context of another call, and so perhaps of another tenant. */
  async #later<T>(line: Line, patienceMs: number, work: Work<T>): Promise<T> {
    const before = line.last
    for (let dueMs = MAX_TURN_MS; ; dueMs += MAX_TURN_MS) {
      const { writes } = line
      if ((await this.#ends(before)) || line.writes === writes || dueMs + MAX_TURN_MS > patienceMs) return work(dueMs)
    }
  }

  /** Whether that turn ends in time, however it does. */
  #ends(before: Promise<unknown> | undefined): Promise<boolean> {
    return new Promise((resolve) => {
      const cancel = this.#timer.after(MAX_TURN_MS, () => resolve(false))
      const next = (): void => {
        cancel()
        resolve(true)
      }
      before?.then(next, next)
    })
  }
}
