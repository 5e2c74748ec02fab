import { checkArity, computed } from '../check.ts'
import { AlonceError, configInvalid } from '../errors.ts'
import { earlyEndOf, leasesAround } from '../lease/around.ts'
import { heldByCaller, isOwnGrant, ownLock } from './current-lock.ts'
import type { AcquiredLock } from './lock.ts'
import { type AcquireOptions, type ApiFunction, lockSettings, type TryAcquireOptions } from './options.ts'
import { type LockRequest, lockRequests } from './request.ts'
import { acquireAll } from './several-keys.ts'
import type { HeldByOther } from './waiting.ts'

/**
 * Takes the lock, waiting for its holder up to `waitMs`.
 *
 * @throws AlonceError `LOCK_HELD` with `holder`, `fence` and `retryAfterMs`; `HELD_BY_CALLER`; `LEASE_EXPIRED` when the answer took longer
 * than the lease; LeaseEndedError of a lock or operation around the call that has ended meanwhile; `KEY_MISSING`, `KEY_INVALID`, `CONFIG_INVALID`;
 * whatever the store throws
 *
 * @example
 * await using lock = await acquireLock({ store, key: ['account', 7] })
 * await settle({ fence: lock.fence, signal: lock.signal })
 */
export function acquireLock(options: AcquireOptions): Promise<AcquiredLock>
export async function acquireLock(options: AcquireOptions, fn?: unknown): Promise<AcquiredLock> {
  const requests = requestsOf(options, 'acquireLock', fn)
  const own = ownLock(requests, options.context)
  if (own) throw heldByCaller(own)
  const around = leasesAround(options.context)
  const outcome = await acquireAll(requests)
  const end = earlyEndOf(around)
  if (end) {
    await outcome.lock?.[Symbol.asyncDispose]()
    throw end
  }
  if (outcome.lock) return outcome.lock
  throw lockHeld(outcome.request, outcome.held)
}

/**
 * Takes the lock if it is free now; otherwise `undefined`.
 *
 * @throws as {@link acquireLock}, but for `LOCK_HELD` and `HELD_BY_CALLER`
 */
export function tryAcquireLock(options: TryAcquireOptions): Promise<AcquiredLock | undefined>
export async function tryAcquireLock(options: TryAcquireOptions, fn?: unknown): Promise<AcquiredLock | undefined> {
  const [first, ...others] = requestsOf(options, 'tryAcquireLock', fn)
  const outcome = await acquireAll([atOnce(first), ...others.map(atOnce)])
  return outcome.lock
}

const atOnce = (request: LockRequest): LockRequest => ({ ...request, waitMs: 0 })

function requestsOf(options: AcquireOptions, entrance: ApiFunction, fn: unknown): readonly [LockRequest, ...LockRequest[]] {
  // Other libraries take the work here.
  if (typeof fn === 'function') throw configInvalid('fn', 'would never run. Use withLock.')
  const settings = lockSettings(options, entrance)
  checkArity(options, 0)
  return lockRequests(settings, computed(settings.key, []), options.context)
}

/** The refusal as an error. */
export function lockHeld(request: LockRequest, { fence, holder, because }: HeldByOther): AlonceError {
  if (isOwnGrant(holder)) return heldByCaller(request)
  const { store, name, waitMs, share } = request
  const untilEndMs = holder.expiresAtMs - store.now().earliest
  const retryAfterMs = Number.isFinite(untilEndMs) ? Math.max(1, Math.ceil(untilEndMs)) : undefined
  const other = holder.label === undefined ? 'another' : `"${holder.label}"`
  const why = {
    alone: `is held by ${other}`,
    shared: `is shared by ${other}`,
    full: `has no permits left for a weight of ${share?.weight}: ${other} has some`,
    limit: `is in use by ${other} as a ${share?.limit === undefined ? 'semaphore' : 'shared lock'}: give all of them a "limit", or none`,
    queue: `is waited for by ${other}, which came earlier`,
    'queue-full': `has a full queue behind ${other}`,
  }[because ?? 'alone']
  const message = `The lock "${name}" ${why} (fence ${fence}), after a wait of up to ${waitMs} ms. Try again later, or raise waitMs.`
  return new AlonceError('LOCK_HELD', message, { key: name, holder: holder.label, fence, retryAfterMs })
}
