import type { Store } from './store.ts'

/** Registered, so that two copies of this package in one process see the same results. */
const LATE: unique symbol = /* @__PURE__ */ Symbol.for('alonce.late') as never

function late(): WeakMap<Store, Promise<unknown>> {
  const registry = globalThis as { [LATE]?: WeakMap<Store, Promise<unknown>> }
  registry[LATE] ??= new WeakMap()
  return registry[LATE]
}

/** Resolves when the results that are being sent on in the background have arrived, or their leases have ended. The same until another is late. */
export const lateResultsOf = (store: Store): Promise<unknown> | undefined => late().get(store)

/** Its failure goes no further. */
export function noteLateResult(store: Store, delivery: Promise<unknown>): void {
  const earlier = late().get(store)
  const next = (): unknown => earlier
  late().set(store, delivery.then(next, next))
}
