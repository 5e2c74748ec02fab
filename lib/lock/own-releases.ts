import type { Store } from '../stores/store.ts'
import type { LockRequest } from './request.ts'

/** The last release of each lock, while it is on its way. */
const underWay = /* @__PURE__ */ new WeakMap<Store, Map<string, Promise<void>>>()

export function noteRelease({ store, key }: LockRequest, release: Promise<void>): Promise<void> {
  const releases = underWay.get(store) ?? new Map()
  const forget = (): unknown => releases.get(key) === release && releases.delete(key)
  underWay.set(store, releases.set(key, release))
  release.then(forget, forget)
  return release
}

export const releaseUnderWay = ({ store, key }: LockRequest): Promise<void> | undefined => underWay.get(store)?.get(key)
