import { isAlonceError } from '../errors.ts'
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
  forgetEnded(store)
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

/** It is sent again when it is in the way, not by a timer: that would outlive its invocation. */
interface Failed {
  readonly owner: string
  readonly send: () => Promise<void>
  /** `releaseAll` is to send it. Not what may never have been granted: an outage leaves one of those for each call. */
  isOwed: boolean
  /** By the monotonic clock, its lease has ended then. */
  readonly untilMs: number
  /** Kept after a success: a refusal that is on its way still names the owner. */
  sent?: Promise<void> | undefined
}

/** By their owners, the oldest first. */
const failed = (): WeakMap<Store, Map<string, Failed>> => registered('alonce.failed-releases')

export function noteFailure(
  { store, leaseMs, share }: LockRequest,
  error: unknown,
  release: Pick<Failed, 'owner' | 'send' | 'isOwed'>,
): void {
  // The record is crowded. With more writes, more calls would fail.
  if (share && isAlonceError(error) && error.key) return
  const { owner } = release
  const releases = failed().get(store) ?? new Map<string, Failed>()
  if (releases.has(owner)) return
  failed().set(store, releases.set(owner, { ...release, untilMs: store.runtime.clock.monotonic() + leaseMs }))
  const [oldest = owner] = releases.keys()
  if (releases.size > MAX_FAILED) releases.delete(oldest)
}

/** Each keeps its caller's listener in memory. */
function forgetEnded(store: Store): void {
  const releases = failed().get(store)
  if (!releases?.size) return
  const nowMs = store.runtime.clock.monotonic()
  for (const [owner, { untilMs }] of releases) if (untilMs < nowMs) releases.delete(owner)
}

/** Sends this owner's release again, if it is one of ours that has failed. Never rejects. */
export function repeatFailed(store: Store, owner: string): Promise<void> | undefined {
  const release = failed().get(store)?.get(owner)
  if (!release) return undefined
  release.sent ??= release.send().catch(() => {
    release.sent = undefined
  })
  return release.sent
}

/** Each once: a failure may lead to the next `releaseAll`. */
export function repeatOwed(store: Store): void {
  forgetEnded(store)
  for (const [owner, release] of failed().get(store) ?? []) {
    if (!release.isOwed) continue
    release.isOwed = false
    void repeatFailed(store, owner)
  }
}

/** Nobody holds what may have been granted to this owner, or waits in its place, so it need not stay until it ends. Never throws. */
export function takeBack(
  request: LockRequest,
  of: { readonly owner: string; readonly pending: boolean },
  onRequest: () => void,
): Promise<void> {
  const { store, key, share, limit } = request
  const send = async (): Promise<void> => {
    try {
      const timeoutMs = Math.max(MIN_TAKE_BACK_MS, limit.spareMs(TAKE_BACK_TIMEOUT_MS, readClock(store.runtime.clock)))
      await store.execute({ type: 'lock.release', key, hint: share && 'shared', ...of }, { timeoutMs, onRequest })
    } catch (error) {
      noteFailure(request, error, { owner: of.owner, send, isOwed: false })
      report(request, 'release-failed', codeOf(error))
      throw error
    }
  }
  return send().catch(() => undefined)
}
