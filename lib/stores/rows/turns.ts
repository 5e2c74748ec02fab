import type { Timer } from '../../runtime.ts'
import type { RowsCall } from './call.ts'

/** A request that hangs must not hold up the others, and those that only read are in nobody's way. */
const MAX_QUIET_MS = 250

interface Queue {
  last: Promise<unknown> | undefined
  /** How often those in it have changed the row. */
  writes: number
}

/**
 * The callers of one process that want to change the same row take turns: all at once, all but one would be refused and try again. Nothing
 * depends on it, so they wait only while the others do change the row.
 */
export class Turns {
  readonly #timer: Timer
  readonly #queues = new Map<string, Queue>()

  constructor(timer: Timer) {
    this.#timer = timer
  }

  async take<T>(key: string, call: RowsCall, work: () => Promise<T>): Promise<T> {
    const queue = this.#queues.get(key) ?? { last: undefined, writes: 0 }
    const turn = queue.last === undefined ? work() : this.#after(queue, call).then(work)
    queue.last = turn
    this.#queues.set(key, queue)
    try {
      return await turn
    } finally {
      if (queue.last === turn) this.#queues.delete(key)
    }
  }

  noteWrite(key: string): void {
    const queue = this.#queues.get(key)
    if (queue) queue.writes++
  }

  async #after(queue: Queue, call: RowsCall): Promise<void> {
    const { last: before } = queue
    for (;;) {
      const { writes } = queue
      const hasEnded = await this.#endsSoon(before)
      call.goOn()
      if (hasEnded || queue.writes === writes || !call.keepsWaiting(MAX_QUIET_MS)) return
    }
  }

  /** Whether that turn has ended in time, however it did. */
  #endsSoon(turn: Promise<unknown> | undefined): Promise<boolean> {
    return new Promise((resolve) => {
      const cancel = this.#timer.after(MAX_QUIET_MS, () => resolve(false))
      const next = (): void => {
        cancel()
        resolve(true)
      }
      turn?.then(next, next)
    })
  }
}
