import type { Store } from '../stores/store.ts'

/** Longer than a sending. The pauses of all stores end together, or one would always keep the process alive. */
const ROUND_MS = 5000
/** What a queue may keep in memory, and what each entry keeps beside its own bytes. */
const MAX_BYTES = 64_000_000
const CALL_BYTES = 8000

export interface Overdue<R> {
  /** Each kind has its own queue, so that steps take no room and no turns from results. */
  readonly kind: 'result' | 'step'
  readonly bytes: number
  isOver(): boolean
  send(): Promise<R>
}

const queues: Record<Overdue<unknown>['kind'], WeakMap<Store, { bytes: number; last: Promise<unknown> }>> = {
  result: /* @__PURE__ */ new WeakMap(),
  step: /* @__PURE__ */ new WeakMap(),
}

/**
 * Sends what attempts that have ended could not store: one at a time, round after round, with a pause after each failure. So they are no load for a
 * store that recovers, and in a pause the process may end. `undefined`: it is given up.
 */
export async function inOvertime<R>(store: Store, { kind, bytes, isOver, send }: Overdue<R>): Promise<R | undefined> {
  const { clock, timer } = store.runtime
  const pause = (): Promise<void> =>
    new Promise((resolve) => timer.after(ROUND_MS - (Math.floor(clock.monotonic()) % ROUND_MS) + 1, resolve, 'background'))
  const queue = queues[kind].getOrInsert(store, { bytes: 0, last: Promise.resolve() })
  let reply: R | undefined
  queue.bytes += bytes + CALL_BYTES
  const hasRoom = queue.bytes <= MAX_BYTES
  while (hasRoom && !reply && !isOver()) {
    const turn = queue.last.then(() => (isOver() ? undefined : send()))
    queue.last = turn.catch(pause)
    reply = await turn.catch(() => undefined)
  }
  queue.bytes -= bytes + CALL_BYTES
  return reply
}
