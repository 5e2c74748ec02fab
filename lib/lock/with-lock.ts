import { checkArity, checkWrappable, computed, readable } from '../check.ts'
import { isAlonceError } from '../errors.ts'
import { earlyEndOf, leasesAround } from '../lease/around.ts'
import { innermost, isStillRead, type Signalling } from '../lease/ended.ts'
import { checkCall, findContext } from '../lease/invocation.ts'
import type { KeyPart } from '../records/key.ts'
import { readClock } from '../stores/server-clock.ts'
import { lockHeld } from './acquire.ts'
import { heldByCaller, isOwnGrant, ownLock, runHolding } from './current-lock.ts'
import type { HeldLock, Lock } from './lock.ts'
import { type LockSettings, lockSettings, type WithLockOptions } from './options.ts'
import { lockRequests, report } from './request.ts'
import { acquireAll } from './several-keys.ts'
import { Steps } from './steps.ts'

/** With these options the code never runs without the lock. */
export interface Protected {
  readonly onStoreUnavailable?: 'reject' | undefined
}
/** With these options the code has run when the call returns. */
export interface Rejecting {
  readonly onHeld?: 'reject' | undefined
}

/**
 * Takes the lock, runs `fn`, gives the lock back, and returns what `fn` returned or throws what it threw. A release that
 * fails changes neither: an event tells.
 *
 * With `onHeld: 'skip'` the result is `undefined` when another holds the lock; with
 * `onStoreUnavailable: 'run-unprotected'` the lock is `undefined` when the store could not be reached.
 *
 * @throws as `acquireLock`, and whatever `fn` throws
 *
 * @example
 * const total = await withLock({ store, key: ['account', 7] }, async (lock) => settle(lock.fence))
 */
export async function withLock<R>(options: WithLockOptions & Protected & Rejecting, fn: (lock: Lock) => R): Promise<Awaited<R>>
export async function withLock<R>(options: WithLockOptions & Protected, fn: (lock: Lock) => R): Promise<Awaited<R> | undefined>
export async function withLock<R>(options: WithLockOptions & Rejecting, fn: (lock: Lock | undefined) => R): Promise<Awaited<R>>
export async function withLock<R>(options: WithLockOptions, fn: (lock: Lock | undefined) => R): Promise<Awaited<R> | undefined>
export async function withLock(options: WithLockOptions, fn: (lock: Lock) => unknown): Promise<unknown> {
  checkWrappable(fn, 'fn')
  const settings = lockSettings(options, 'withLock')
  checkArity(options, 0)
  checkCall(undefined, options.context)
  const key = computed(settings.key, [])
  return runUnder(await enter(settings, key, options.context), fn as (lock: Lock | undefined) => unknown)
}

/** How the code is to run. */
export type Entered =
  | { readonly as: 'holder'; readonly lock: HeldLock; readonly steps?: Steps; readonly around?: readonly Signalling[] }
  | { readonly as: 'skipped' }
  | { readonly as: 'unprotected' }

const BATCH_SOURCE = /^aws:(sqs|kinesis|dynamodb|docdb|kafka|[ar]?mq)$|^SelfManagedKafka$/

/** The batch of a queue or a stream is never skipped: Lambda would take that for success, and its messages would be lost. */
export function settingsFor<A extends readonly unknown[]>(args: readonly unknown[], settings: LockSettings<A>): LockSettings<A> {
  if (settings.onHeld === 'reject') return settings
  // A pipe of EventBridge gives the bare list.
  const parts = args.flatMap((event) => [event, readable(() => (Object(event).Records ?? event)[0])])
  const sources = parts.map((part) => readable(() => Object(part).eventSource))
  return sources.some((one) => typeof one === 'string' && BATCH_SOURCE.test(one)) ? { ...settings, onHeld: 'reject' } : settings
}

/** Takes the lock, and applies the user's choices where that can't be done. Every wrapper and middleware goes through here. */
export async function enter<A extends readonly unknown[]>(
  settings: LockSettings<A>,
  key: KeyPart,
  given: object | undefined,
): Promise<Entered> {
  const context = findContext([given])
  const isAtOnce = settings.onHeld === 'skip' && settings.skipsAtOnce
  const requests = lockRequests(isAtOnce ? { ...settings, waitMs: 0 } : settings, key, context)
  const own = ownLock(requests, context)
  if (own) throw heldByCaller(own) // with `skip` too: a job that is wrapped twice would never run
  const around = leasesAround(given)
  const outer = innermost('locks')?.steps
  // One that has ended by now is only an earlier job of a queue.
  const within = outer?.isOpen ? outer : undefined
  const entered = await take(settings, requests)
  const end = earlyEndOf(around)
  if (end && entered.as === 'holder') await entered.lock[Symbol.asyncDispose]()
  if (end) throw end
  if (entered.as !== 'holder' || around.length === 0) return entered
  const { timer } = settings.store.runtime
  return { ...entered, around, steps: new Steps(entered.lock.locks[0] ?? entered.lock, { around, outer: within, timer }) }
}

async function take<A extends readonly unknown[]>(
  settings: LockSettings<A>,
  requests: ReturnType<typeof lockRequests>,
): Promise<Entered> {
  try {
    const outcome = await acquireAll(requests)
    if (outcome.lock) return { as: 'holder', lock: outcome.lock }
    const { held, request } = outcome
    if (settings.onHeld === 'reject' || isOwnGrant(held.holder)) throw lockHeld(request, held)
    report(request, 'skipped', { fence: held.fence, holder: held.holder.label })
    return { as: 'skipped' }
  } catch (error) {
    const isOver = requests[0].limit.isOver(readClock(settings.store.runtime.clock))
    if (isOver || settings.onStoreUnavailable === 'reject' || !isAlonceError(error, 'STORE_UNAVAILABLE') || error.key) throw error
    settings.signal?.throwIfAborted()
    settings.store.admit?.(undefined)?.() // a store that was closed is no outage
    report(requests[0], 'run-unprotected', { code: error.code, reason: error.code })
    return { as: 'unprotected' }
  }
}

/** Runs `fn` as it was entered, and leaves: on the way out timers stop, the signal aborts, and the lock is given back. */
export async function runUnder<R>(entered: Entered, fn: (lock: Lock | undefined) => R): Promise<Awaited<R> | undefined> {
  switch (entered.as) {
    case 'skipped':
      return undefined
    case 'unprotected':
      return await runHolding(undefined, () => fn(undefined))
    case 'holder': {
      const { lock, steps, around = [] } = entered
      try {
        // Since the store's answer, other work may have blocked the event loop.
        lock.assertHeld()
        const end = earlyEndOf(around)
        if (end) throw end
        const value = await runHolding(lock, () => fn(lock), steps)
        if (isStillRead(value)) lock.silence()
        return value
      } finally {
        await lock[Symbol.asyncDispose]()
      }
    }
  }
}
