import type { Store } from './store.ts'

const late = /* @__PURE__ */ new WeakMap<Store, Promise<unknown>>()

/** Resolves when the results that are being sent on in the background have arrived, or their leases have ended. */
export async function lateResultsOf(store: Store): Promise<void> {
  await late.get(store)
}

/** Its failure goes no further. */
export function noteLateResult(store: Store, delivery: Promise<unknown>): void {
  const earlier = late.get(store)
  const next = (): unknown => earlier
  late.set(store, delivery.then(next, next))
}
