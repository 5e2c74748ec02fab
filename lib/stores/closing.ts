import { AlonceError } from '../errors.ts'
import { sleep } from '../runtime.ts'
import { awaitedResultsOf, lateResultsOf } from './late-results.ts'
import type { Store } from './store.ts'

/** A function may never end, or be the one that closes. */
const MAX_WAIT_MS = 60_000

/**
 * Gives a `close` that admits no new operations and lets the running ones end first: one whose result can't be stored runs again.
 * If there are none, it disconnects in the same turn.
 */
export function closerOf(store: Store, disconnect: () => void | Promise<void>): () => Promise<void> {
  const drained = new AbortController()
  /** `latecomers`: of the running ones, those that began after `close()`. `heirs`: of these, the inner calls of the others. */
  const count = { running: 0, latecomers: 0, heirs: 0 }
  let admits: 'all' | 'inner' | 'none' = 'all'
  let closed: Promise<void> | undefined
  store.admit = (within) => {
    // A queue starts its next job where the last has ended. That may be a step of a running operation, or new work.
    const hasEarlier = count.running > count.latecomers
    const isInner = within === 'running' || (within === 'ended' && (hasEarlier || count.heirs > 0))
    if (admits === 'none' || (admits === 'inner' && !isInner))
      throw new AlonceError('STORE_UNAVAILABLE', 'The store was closed, so this call did not run. Call again on an open one.', {
        maybeApplied: false,
      })
    const late = admits === 'inner' ? 1 : 0
    const heir = hasEarlier && within === 'running' ? late : 0
    count.heirs += heir
    count.running++
    count.latecomers += late
    return () => {
      count.heirs -= heir
      count.running--
      count.latecomers -= late
      if (admits === 'all' || (admits === 'inner' ? count.running : count.latecomers) > 0) return
      admits = 'none'
      drained.abort()
    }
  }
  const wait = (): Promise<void> => sleep(store.runtime.timer, MAX_WAIT_MS, drained.signal)
  const close = async (): Promise<void> => {
    const mustWait = count.running > 0
    admits = 'inner'
    if (mustWait) await wait()
    admits = 'none'
    // The last payments of a long job get their minute, too.
    if (count.latecomers > 0) await wait()
    if (mustWait) await Promise.allSettled(awaitedResultsOf(store)).then(() => lateResultsOf(store))
    await disconnect()
  }
  return () => (closed ??= close())
}
