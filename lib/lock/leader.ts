import { callable, isPlain, MAX_LABEL_CHARS, shortText } from '../check.ts'
import { configInvalid, isAlonceError } from '../errors.ts'
import { callHook, type OnEvent } from '../events.ts'
import { aggregated, anyOf, comesOfAbort, type LeaseEndedError, resultOf } from '../lease/ended.ts'
import { type KeyPart, lockKey } from '../records/key.ts'
import { obstacle } from '../records/lock-rules.ts'
import type { AlonceRecord, Fence } from '../records/record.ts'
import { backOffMs, sleep } from '../runtime.ts'
import type { Store } from '../stores/store.ts'
import { pauseOf, type Rhythm } from './back-off.ts'
import { runHolding } from './current-lock.ts'
import type { LeasedLock, Lock } from './lock.ts'
import { lockSettings } from './options.ts'
import { elapsedMs, type LockRequest, lockRequests, monotonic } from './request.ts'
import { type Acquisition, acquire, type HeldByOther } from './waiting.ts'

export interface ElectionOptions {
  readonly store: Store
  /** What is led: of all processes that name the same key, one leads. */
  readonly key: KeyPart
  /** How long a leader that has died still counts as one, in milliseconds. Renewed at a third of itself. Default: 60 s. */
  readonly leaseMs?: number | undefined
  /** This process, for observers. */
  readonly label?: string | undefined
  readonly onEvent?: OnEvent | undefined
  /** Ends it: the leader stops its work, and then gives the leadership up. */
  readonly signal?: AbortSignal | undefined
}

export interface LeaderHandler {
  /**
   * Called whenever this process has become the leader. `signal` aborts when it leads no longer, or shall stop; it is not called
   * again before it has come to its end. If it returns early, the process goes on leading; if it throws, the process gives up, and
   * the election ends for it. A function that it returns is never called: clean up when `signal` aborts.
   */
  onLeading(lock: Lock, signal: AbortSignal): unknown
  /** Called as soon as the leadership is lost, while `onLeading` may still run. When both have ended, the process stands for election again. */
  onLost?(end: LeaseEndedError): unknown
}

/** A follower reads the record so often in the time of a lease. */
const READS_PER_LEASE = 10
const MIN_READ_MS = 250
const MAX_READ_MS = 3000
/** Causes may go in a circle. */
const MAX_DEPTH = 8
const BACK_OFF_MS = [500, 30_000] as const
/** Timers can't wait for longer: 25 days. */
const LONGEST_TIMER_MS = 2_147_483_647

/**
 * Takes part in the election of one leader among many processes, and leads while it can, until `signal` aborts. A leader is the holder
 * of a lock that is always renewed: at most one in the store's history, and each with a larger fence (the sequencer of Burrows, "The
 * Chubby lock service", 2006). A leader that was paused may believe in itself a little longer than others do: what it writes has to
 * be checked by the fence.
 *
 * @throws AlonceError `CONFIG_INVALID`; whatever the store throws, `STORE_UNAVAILABLE` apart; what `onLeading` throws
 *
 * @example
 * await electLeader({ store, key: 'scheduler', label: hostname(), signal }, {
 *   onLeading: (lock, signal) => runScheduler({ fence: lock.fence, signal }),
 * })
 */
export async function electLeader(options: ElectionOptions, handler: LeaderHandler): Promise<void> {
  callable('onLeading', handler?.onLeading ?? null, 'a function, in the second argument: electLeader(options, { onLeading })')
  callable('onLost', handler.onLost ?? undefined)
  const stray = handler.onLost ? undefined : strayHook(handler)
  if (stray)
    throw configInvalid(
      stray,
      'is never called. End the work by the signal that onLeading gets second: onLost tells only of a loss.',
    )
  const { signal } = options
  const [request] = lockRequests({ ...lockSettings(options, 'electLeader'), waitMs: 0 }, options.key, undefined)
  // Not cut: others may take it for the leader's address.
  shortText('label', options.label, MAX_LABEL_CHARS)
  let failures = 0
  while (!signal?.aborted) {
    const outcome = await stand(request)
    if (outcome === 'stopped') return
    if (outcome === 'unavailable' || outcome.lock) {
      const ledMs = outcome === 'unavailable' ? 0 : await lead(outcome.lock, handler, request)
      failures = ledMs > request.leaseMs ? 1 : failures + 1
      const { random, timer } = request.store.runtime
      if (!signal?.aborted) await sleep(timer, backOffMs(random, failures - 1, BACK_OFF_MS), signal)
    } else {
      await follow(request, outcome.held)
    }
  }
}

/** An instance may have hooks for others: of it, only the name in Kubernetes counts. */
function strayHook(handler: LeaderHandler): string | undefined {
  const names = isPlain(handler) ? Object.keys(handler) : ['onStoppedLeading']
  return names.find((name) => /^on(?!Leading$)([A-Z]|lost$)/.test(name) && typeof Reflect.get(handler, name) === 'function')
}

export interface Leader {
  readonly label: string | undefined
  /** The leader's: a message that carries a smaller one is from a leader before it. */
  readonly fence: Fence
}

/**
 * The leader, as far as the store knows now; `undefined`: there is none whose lease has not ended.
 *
 * @param key the election's `key` itself: `{ key }` would be another key
 */
export async function observeLeader(store: Store, key: KeyPart): Promise<Leader | undefined> {
  const record = await store.read(lockKey(key))
  if (record?.kind !== 'lock' || !record.holder || store.now().earliest > record.holder.expiresAtMs) return undefined
  return { label: record.holder.label, fence: record.fence }
}

async function stand(request: LockRequest): Promise<Acquisition | 'unavailable' | 'stopped'> {
  try {
    return await acquire(request)
  } catch (error) {
    if (request.signal?.aborted) return 'stopped'
    if (isAlonceError(error) && ['STORE_UNAVAILABLE', 'LEASE_EXPIRED', 'LEASE_ENDED'].includes(error.code)) return 'unavailable'
    throw error
  }
}

/** For how long it has led, in milliseconds. */
async function lead(lock: LeasedLock, handler: LeaderHandler, request: LockRequest): Promise<number> {
  const sinceMs = monotonic(request)
  const over = request.signal ? anyOf([lock.signal, request.signal]) : lock.signal
  // At once: it may be what stops the work, and another leads in a moment.
  const told = untilAborted(request, lock.signal).then(() => {
    const end = lock.signal.reason
    return end.reason === 'released' ? undefined : handler.onLost?.(end)
  })
  callHook('onLost', () => told) // thrown only when the work has ended, which may be never
  try {
    await runHolding(lock, async () => {
      if (!over.aborted) await resultOf(() => handler.onLeading(lock, over))
      await untilAborted(request, over)
    })
  } catch (error) {
    // An error that the loss itself has caused is reported by `onLost`.
    const isExpected = isOnlyAbort(error, over) || (lock.hasEndedEarly && comesOfAbort(error))
    if (!over.aborted || !isExpected) throw error
  } finally {
    // Only now: the leader's work is over before the next leader's begins.
    await lock[Symbol.asyncDispose]()
  }
  await told
  return elapsedMs(request, sinceMs)
}

/** After a stop, a last write that times out is a failure, and so is one of several. */
function isOnlyAbort(error: unknown, signal: AbortSignal, depth = 0): boolean {
  if (error === signal.reason) return true
  const { name, cause } = Object(error)
  if (name === 'TimeoutError') return cause === signal.reason
  const parts = depth < MAX_DEPTH ? partsOf(error) : []
  return parts.length === 0 ? comesOfAbort(error) : parts.every((part) => isOnlyAbort(part, signal, depth + 1))
}

function partsOf(error: unknown): readonly unknown[] {
  if (isAlonceError(error)) return error.option === 'onCrash' || error.option === 'signal' ? [error.cause] : []
  const errors = aggregated(error)
  if (errors.length > 0) return errors
  const { cause, suppressed, error: disposal } = Object(error)
  // The cause of an abort may be any reason that somebody has given.
  return suppressed && disposal ? [suppressed, disposal] : [cause].filter(comesOfAbort)
}

/** Its timer keeps the process alive, whatever `onLeading` returns, and also while that is pending. */
async function untilAborted({ store }: LockRequest, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) await sleep(store.runtime.timer, LONGEST_TIMER_MS, signal)
}

/** Waits by reading until nobody seems to lead. */
async function follow(request: LockRequest, held: HeldByOther): Promise<void> {
  const { store, key, signal, leaseMs } = request
  const { random, timer } = store.runtime
  const stepMs = Math.min(MAX_READ_MS, Math.max(MIN_READ_MS, leaseMs / READS_PER_LEASE))
  let { holder } = held
  let known: Rhythm = { stepMs, capMs: stepMs }
  while (!signal?.aborted) {
    const pause = pauseOf(known, holder, { now: store.now(), fraction: random.fraction() })
    known = pause.backOff
    await sleep(timer, pause.ms, signal)
    if (signal?.aborted) return
    const record = await read(store, key)
    if (record === 'unknown') continue
    const inTheWay = record?.kind === 'lock' ? obstacle(record, { owner: '' }, store.now().earliest) : undefined
    if (!inTheWay) return
    holder = inTheWay.holder
  }
}

async function read(store: Store, key: LockRequest['key']): Promise<AlonceRecord | undefined | 'unknown'> {
  try {
    return await store.read(key)
  } catch (error) {
    if (isAlonceError(error, 'STORE_UNAVAILABLE')) return 'unknown'
    throw error
  }
}
