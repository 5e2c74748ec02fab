import { registered } from '../stores/late-results.ts'
import { readClock } from '../stores/server-clock.ts'
import type { Store } from '../stores/store.ts'
import { codeOf, type LockRequest, report } from './request.ts'

/** For each store. The oldest are left to their leases. */
const MAX_FAILED = 1000
const TAKE_BACK_TIMEOUT_MS = 1000
const MIN_TAKE_BACK_MS = 100

/** The releases of each lock, while they are on their way. */
const underWay = (): WeakMap<Store, Map<string, Set<Promise<void>>>> => registered('alonce.releases')

export function noteRelease({ store, key }: LockRequest, release: Promise<void>): Promise<void> {
  const locks = underWay().get(store) ?? new Map()
  const releases = locks.get(key) ?? new Set()
  const forget = (): unknown => releases.delete(release) && releases.size === 0 && locks.delete(key)
  underWay().set(store, locks.set(key, releases.add(release)))
  release.then(forget, forget)
  return release
}

export type Releases = readonly Promise<void>[]

export const releasesOf = ({ store, key }: LockRequest): Releases => [...(underWay().get(store)?.get(key) ?? [])]

export const releasesThrough = (store: Store): Releases =>
  [...(underWay().get(store)?.values() ?? [])].flatMap((some) => [...some])

interface Failed {
  readonly key: LockRequest['key']
  /** By the monotonic clock, the lease has ended then. */
  readonly untilMs: number
  /** Notes its release, and another failure. */
  readonly repeat: () => unknown
}

const failed = (): WeakMap<Store, Set<Failed>> => registered('alonce.failed-releases')

export function noteFailure(store: Store, release: Failed): void {
  const releases = failed().get(store) ?? new Set()
  failed().set(store, releases.add(release))
  const [oldest = release] = releases
  if (releases.size > MAX_FAILED) releases.delete(oldest)
}

/**
 * Sends the failed releases of a lock again, or those of all locks; `false`: there were none. Only when they are in somebody's way: a timer
 * would outlive its invocation.
 */
export function repeatFailed(store: Store, key?: Failed['key']): boolean {
  const releases = failed().get(store)
  if (!releases?.size) return false
  const nowMs = store.runtime.clock.monotonic()
  for (const release of releases) if (release.untilMs < nowMs) releases.delete(release)
  const due = [...releases].filter((release) => key === undefined || release.key === key)
  for (const release of due) if (releases.delete(release)) release.repeat()
  return due.length > 0
}

/** Nobody holds what may have been granted to this owner, or waits in its place, so it need not stay until it ends. Never throws. */
export function takeBack(
  request: LockRequest,
  of: { readonly owner: string; readonly pending: boolean },
  onRequest: () => void,
): Promise<void> {
  const { store, key, share, limit, leaseMs } = request
  const untilMs = store.runtime.clock.monotonic() + leaseMs
  const send = async (): Promise<void> => {
    try {
      const timeoutMs = Math.max(MIN_TAKE_BACK_MS, limit.spareMs(TAKE_BACK_TIMEOUT_MS, readClock(store.runtime.clock)))
      await store.execute({ type: 'lock.release', key, hint: share && 'shared', ...of }, { timeoutMs, onRequest })
    } catch (error) {
      noteFailure(store, { key, untilMs, repeat: () => noteRelease(request, send()) })
      report(request, 'release-failed', codeOf(error))
      throw error
    }
  }
  return send().catch(() => undefined)
}
