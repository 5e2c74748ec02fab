import { atMost } from '../runtime.ts'
import { readClock } from '../stores/server-clock.ts'
import type { Store } from '../stores/store.ts'
import type { LockRequest } from './request.ts'

const MAX_WAIT_MS = 1000

/** The last release of each lock, while it is on its way. */
const underWay = /* @__PURE__ */ new WeakMap<Store, Map<string, Promise<void>>>()

export function noteRelease({ store, key }: LockRequest, release: Promise<void>): Promise<void> {
  const releases = underWay.get(store) ?? new Map()
  const forget = (): unknown => releases.get(key) === release && releases.delete(key)
  underWay.set(store, releases.set(key, release))
  release.then(forget, forget)
  return release
}

/** A single try must not overtake a release of its own process: it would skip its work, though nobody does that. */
export function afterOwnRelease({ store, key, waitMs, limit }: LockRequest): Promise<void> | undefined {
  const { timer, clock } = store.runtime
  const release = waitMs === 0 ? underWay.get(store)?.get(key) : undefined
  return release && atMost(timer, limit.spareMs(MAX_WAIT_MS, readClock(clock)), release)
}
