import { sleep } from '../runtime.ts'
import { lateResultsOf } from './late-results.ts'
import type { Store } from './store.ts'

/** A function may never end, or be the one that closes. */
const MAX_WAIT_MS = 60_000

/**
 * Makes the store hear of its operations, and gives a `close` that lets them end first: one whose result can't be stored runs again.
 * If there are none, it disconnects in the same turn.
 */
export function closerOf(store: Store, disconnect: () => void | Promise<void>): () => Promise<void> {
  const running = new Set<Promise<unknown>>()
  const delivered = (): Promise<void> => lateResultsOf(store)
  store.onOperation = (ended) => {
    const entry: Promise<unknown> = ended.then(delivered, delivered).then(() => running.delete(entry))
    running.add(entry)
  }
  const drain = async (): Promise<void> => {
    const drained = new AbortController()
    let isOver = false
    const timeUp = sleep(store.runtime.timer, MAX_WAIT_MS, drained.signal).then(() => (isOver = true))
    while (running.size > 0 && !isOver) await Promise.race([Promise.all(running), timeUp])
    drained.abort()
    await delivered()
  }
  return async () => {
    if (running.size > 0) await drain()
    await disconnect()
  }
}
