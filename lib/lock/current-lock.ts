import { AsyncLocalStorage } from 'node:async_hooks'
import { AlonceError } from '../errors.ts'
import { isOver, keepOpen, type Run, resultOf, trimmed } from '../lease/ended.ts'
import type { LambdaContext } from '../lease/invocation.ts'
import type { Holder } from '../records/record.ts'
import type { HeldLock, Lock } from './lock.ts'
import type { LockRequest } from './request.ts'
import type { Steps } from './steps.ts'

/** `lock` is `undefined` where the code runs unprotected: an outer lock must not be taken for this one. */
interface Holding extends Run {
  readonly lock: HeldLock | undefined
  /** Of the code that called this code. */
  outer: Holding | undefined
}

/** Registered, so that two copies of this package in one process see the same locks. */
const HOLDING = Symbol.for('alonce.locks')

function holding(): AsyncLocalStorage<Holding> {
  const registry = globalThis as { [HOLDING]?: AsyncLocalStorage<Holding> }
  registry[HOLDING] ??= new AsyncLocalStorage()
  return registry[HOLDING]
}

/**
 * The innermost lock that the running code was called under, by `withLock` or `makeLocked`. A middleware can't
 * reach into the handler's calls: under `locked()` the handle is `context.alonce.lock`.
 *
 * Call it before you put work into a queue: a job may start in the context of the one before it, and would find that one's lock.
 *
 * @throws AlonceError `CONFIG_INVALID` where there is none, or its code has ended
 */
export function currentLock(): Lock {
  const current = holding().getStore()
  if (current?.lock && !isOver(current)) return current.lock
  const why =
    current && !isOver(current)
      ? 'this code runs unprotected, because the store could not be reached and onStoreUnavailable is "run-unprotected"'
      : 'this code was not called by withLock or by a function of makeLocked, or that call has ended: ask before you queue work (under the middleware locked() use context.alonce.lock)'
  throw new AlonceError('CONFIG_INVALID', `There is no current lock: ${why}.`)
}

export function runHolding<R>(lock: HeldLock | undefined, fn: () => R, steps?: Steps): Promise<Awaited<R>> {
  const outer = trimmed(holding().getStore())
  const run: Holding = { lock, outer, busy: 0, steps: steps ?? outer?.steps }
  return keepOpen(run, () => {
    const returned = holding().run(run, () => resultOf(fn))
    return steps?.after(returned) ?? returned
  })
}

/**
 * The one of these locks that the running code was called under: to wait for it would be to wait for itself. A middleware can't call the
 * handler under its lock: it puts the handle into the context.
 */
export function ownLock(requests: readonly LockRequest[], context: Exposing | undefined): LockRequest | undefined {
  const heldAs = (lock: Partial<HeldLock> | undefined) => requests.find((request) => lock?.isOn?.(request))
  let own = heldAs(context?.alonce?.lock)
  for (let at = holding().getStore(); at && !own; at = at.outer) own = heldAs(at.lock)
  return own
}

interface Exposing extends LambdaContext {
  readonly alonce?: { readonly lock?: Partial<HeldLock> }
}

/** The same through another store object, which may be for the same table: only the record's owner tells. */
export function isOwnGrant({ owner }: Holder): boolean {
  for (let at = holding().getStore(); at; at = at.outer) {
    if (at.lock?.locks.some((lock) => lock.owner === owner && lock.remainingMs() > 0)) return true
  }
  return false
}

export function heldByCaller({ name }: LockRequest): AlonceError {
  const message = `The lock "${name}" is held by the code that asks for it, which would wait for itself. Take it once, around both; the handle is currentLock(), which you must not release.`
  return new AlonceError('HELD_BY_CALLER', message, { key: name })
}
