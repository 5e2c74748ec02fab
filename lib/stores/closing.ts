import { AlonceError } from '../errors.ts'
import { sleep } from '../runtime.ts'
import { lateResultsOf } from './late-results.ts'
import type { Store } from './store.ts'

/** A function may never end, or be the one that closes. */
const MAX_WAIT_MS = 60_000

/**
 * Gives a `close` that admits no new operations and lets the running ones end first: one whose result can't be stored runs again.
 * If there are none, it disconnects in the same turn.
 */
export function closerOf(store: Store, disconnect: () => void | Promise<void>): () => Promise<void> {
  const drained = new AbortController()
  let running = 0
  let isClosing = false
  let closed: Promise<void> | undefined
  store.admit = (isInner) => {
    if (isClosing && (!isInner || drained.signal.aborted))
      throw new AlonceError('STORE_UNAVAILABLE', 'The store was closed, and nothing has run. Call again on an open one.', {
        maybeApplied: false,
      })
    running++
    return () => {
      if (--running === 0 && isClosing) drained.abort()
    }
  }
  const close = async (): Promise<void> => {
    isClosing = true
    const mustWait = running > 0
    if (mustWait) await sleep(store.runtime.timer, MAX_WAIT_MS, drained.signal)
    drained.abort()
    if (mustWait) await lateResultsOf(store)
    await disconnect()
  }
  return () => (closed ??= close())
}
