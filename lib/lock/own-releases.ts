import { registered } from '../stores/late-results.ts'
import type { Store } from '../stores/store.ts'
import type { LockRequest } from './request.ts'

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
