import { lateResultsOf, registered } from '../stores/late-results.ts'
import type { Store } from '../stores/store.ts'
import { releasesThrough, repeatOwed } from './own-releases.ts'

interface Releasable {
  /** @throws what the store has failed with */
  giveBack(): Promise<void>
}

/**
 * The live handles of each store. Not in the store, which knows no handles, and not in a session that every wrapper would
 * have to be given: at a shutdown all locks matter, wherever they were taken. An entry lives as long as its lock is held, and the
 * set as long as its store, so nothing of an invocation outlives it here. Registered, so that two copies of this package in one
 * process see the same locks.
 */
function heldThrough(store: Store): Set<Releasable> {
  return registered<Set<Releasable>>('alonce.held').getOrInsertComputed(store, () => new Set())
}

export const track = (store: Store, lock: Releasable): unknown => heldThrough(store).add(lock)

export const untrack = (store: Store, lock: Releasable): unknown => heldThrough(store).delete(lock)

export interface ReleasedAll {
  /** With those whose release was on its way already, or had failed. */
  readonly released: number
  /** Why the others could not be released; each ends with its lease. */
  readonly failed: readonly unknown[]
}

/**
 * Releases every lock that this process holds through `store`, each whatever happens to another. Never throws. For a
 * process that shuts down: the signals of the handles abort with `released`. It does not wait for the code under them: let that
 * end first. Except on Lambda, it waits for late results (`completion-failed`) and steps, until they have arrived or their leases have ended.
 *
 * @example
 * // `drain` waits for your handlers. `server.close` does not, if their clients have hung up.
 * process.on('SIGTERM', () => drain().then(() => releaseAll(store)).then(() => process.exit()))
 */
export async function releaseAll(store: Store): Promise<ReleasedAll> {
  repeatOwed(store)
  const outcomes = await Promise.allSettled([
    ...releasesThrough(store),
    ...[...heldThrough(store)].map((lock) => lock.giveBack()),
  ])
  const failed = outcomes.filter((outcome) => outcome.status === 'rejected').map((outcome) => outcome.reason as unknown)
  await lateResultsOf(store)
  return { released: outcomes.length - failed.length, failed }
}
