import {
  arityOf,
  checkOnce,
  checkWrappable,
  computed,
  looksAsync,
  refuseCallback,
  refuseFramework,
  refuseLateCallback,
  refuseLateReply,
  SKIPS,
} from '../check.ts'
import type { ToFind } from '../idempotency/crashed-attempt.ts'
import { runOnce } from '../idempotency/once.ts'
import { type IdempotencyOptions, type Plan, planOf } from '../idempotency/options.ts'
import { checkCall, findContext } from '../lease/invocation.ts'
import { type LockOptions, type LockSettings, lockSettings } from '../lock/options.ts'
import { enter, type Rejecting, runUnder, settingsFor } from '../lock/with-lock.ts'
import type { KeyPart } from '../records/key.ts'

/**
 * Wraps a function so that it runs once for each key; other calls get its result, as a fresh copy. Arguments, `this` and name
 * stay; Lambda's context is recognised among the arguments.
 *
 * The key is read at the call, and `fn` runs later with the same arguments: don't change them for the next call.
 *
 * @throws AlonceError `CONFIG_INVALID`, naming the option
 *
 * @example
 * const charge = makeIdempotent(chargeCard, { store, operation: 'charge', key: (event) => event.paymentId })
 */
export function makeIdempotent<This, A extends unknown[], R>(
  fn: (this: This, ...args: A) => R,
  options: IdempotencyOptions<A, NoInfer<Awaited<R>>, ToFind<R>>,
): (this: This, ...args: A) => Promise<Awaited<R>> {
  return idempotentBy(planOf(options), fn)
}

export function idempotentBy<This, A extends unknown[], R>(
  plan: Plan,
  fn: (this: This, ...args: A) => R,
): (this: This, ...args: A) => Promise<Awaited<R>> {
  checkOnce(fn, 'fn')
  const idempotent = async function (this: This, ...args: A): Promise<Awaited<R>> {
    checkCall(...args)
    refuseFramework(fn, args)
    refuseCallback(fn, args)
    return runOnce(plan, { args }, () => refuseLateCallback(Reflect.apply(fn, this, args), args))
  }
  return standingFor(fn, idempotent)
}

/**
 * Hosts tell a function that calls back by its parameters, or by its not being async. One that is not async shows both as they are: so it
 * gets its callback, by which `refuseCallback` knows it. An async one shows two parameters at most, for Lambda would refuse a third.
 */
function standingFor<This, A extends unknown[], R>(
  fn: (this: This, ...args: A) => unknown,
  wrapper: (this: This, ...args: A) => R,
): typeof wrapper {
  function plain(this: This, ...args: A): R {
    return wrapper.apply(this, args)
  }
  const isAsync = looksAsync(fn)
  return Object.defineProperties(isAsync ? wrapper : plain, {
    name: { value: fn.name, configurable: true },
    length: { value: isAsync ? Math.min(arityOf(fn), 2) : arityOf(fn), configurable: true },
  })
}

/**
 * Wraps `fn` so that each call runs under the lock that `key` makes of its arguments. Arguments, result and `this` stay as
 * they are, but that promises in an array are awaited: one that fails, fails the call. Lambda's context is recognised among the
 * arguments. The handle is `currentLock()`.
 *
 * The key is read at the call, and `fn` runs later with the same arguments: don't change them for the next call.
 *
 * With `onHeld: 'skip'` the result is `undefined` when another holds the lock. An operation refuses
 * such a function: it would take the skipped run for done.
 *
 * @throws AlonceError `CONFIG_INVALID` at once; each call rejects as `acquireLock` does, or with what `fn` throws
 *
 * @example
 * const charge = makeLocked(chargeCard, { store, key: (event) => ['account', event.accountId] })
 */
export function makeLocked<A extends unknown[], R, T = unknown>(
  fn: (this: T, ...args: A) => R,
  options: LockOptions<A> & Rejecting,
): (this: T, ...args: A) => Promise<Awaited<R>>
export function makeLocked<A extends unknown[], R, T = unknown>(
  fn: (this: T, ...args: A) => R,
  options: LockOptions<A>,
): (this: T, ...args: A) => Promise<Awaited<R> | undefined>
export function makeLocked<A extends unknown[], R, T = unknown>(
  fn: (this: T, ...args: A) => R,
  options: LockOptions<A>,
): (this: T, ...args: A) => Promise<Awaited<R> | undefined> {
  return lockedBy(lockSettings(options, 'makeLocked'), fn)
}

export function lockedBy<A extends unknown[], R, T>(
  settings: LockSettings<A>,
  fn: (this: T, ...args: A) => R,
): (this: T, ...args: A) => Promise<Awaited<R> | undefined> {
  checkWrappable(fn, 'fn')
  const { key } = settings
  async function locked(this: T, ...args: A): Promise<Awaited<R> | undefined> {
    checkCall(...args)
    refuseLateReply(fn, args)
    refuseCallback(fn, args)
    const part: KeyPart = computed(key, args)
    const entered = await enter(settingsFor(args, settings), part, findContext(args))
    return runUnder(entered, () => refuseLateCallback(Reflect.apply(fn, this, args), args))
  }
  const wrapped = standingFor(fn, locked)
  return settings.onHeld === 'skip' || SKIPS in fn ? Object.defineProperty(wrapped, SKIPS, { value: true }) : wrapped
}
