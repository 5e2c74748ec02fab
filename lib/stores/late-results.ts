import type { Store } from './store.ts'

/** Registered, so that two copies of this package in one process see the same. */
export function registered<T>(name: string): WeakMap<Store, T> {
  const registry = globalThis as { [name: symbol]: WeakMap<Store, T> | undefined }
  const key = Symbol.for(name)
  registry[key] ??= new WeakMap()
  return registry[key]
}

const late = (): WeakMap<Store, Promise<unknown>> => registered('alonce.late')

/** The results that are being sent while their callers wait. Each may yet become a late one. */
export function awaitedResultsOf(store: Store): Set<Promise<unknown>> {
  return registered<Set<Promise<unknown>>>('alonce.awaited').getOrInsertComputed(store, () => new Set())
}

/** Resolves when the results that are being sent on in the background have arrived, or their leases have ended. The same until another is late. */
export const lateResultsOf = (store: Store): Promise<unknown> | undefined => late().get(store)

/** Its failure goes no further. */
export function noteLateResult(store: Store, delivery: Promise<unknown>): void {
  const earlier = late().get(store)
  const next = (): unknown => earlier
  late().set(store, delivery.then(next, next))
}
