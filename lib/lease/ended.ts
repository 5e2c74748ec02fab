import type { AsyncLocalStorage } from 'node:async_hooks'
import { forEachItem, hasMethod, hasRun, isFetchMessage, listsWith, readable, refuseGenerator } from '../check.ts'
import { AlonceError, type ErrorCode, isAlonceError } from '../errors.ts'
import { isPromise } from '../events.ts'
import { keepingAlive } from '../runtime.ts'

/**
 * Why a lock or an attempt is over.
 *
 * - `lost`: the store says that it is no longer ours: another took it over, or an operator ended it;
 * - `expired`: by our reading of the store's clock the lease has ended, or is about to;
 * - `uncertain`: a request was sent again and refused, and nobody knows what became of the first;
 * - `deadline`: `timeoutMs` has passed, or the invocation is about to end;
 * - `released`: the lock was given back;
 * - `finished`: the operation's function has returned or thrown.
 */
export type LeaseEnd = 'lost' | 'expired' | 'uncertain' | 'deadline' | 'released' | 'finished'

const CODE: { readonly [end in LeaseEnd]: ErrorCode } = {
  lost: 'LEASE_LOST',
  expired: 'LEASE_EXPIRED',
  uncertain: 'OUTCOME_UNCERTAIN',
  deadline: 'LEASE_ENDED',
  released: 'LEASE_ENDED',
  finished: 'LEASE_ENDED',
}

const SENTENCE: { readonly [end in LeaseEnd]: string } = {
  lost: 'was lost, and another may have it now. Stop the work that it protects, and let the resource check the fence.',
  expired:
    'has expired: its lease could not be renewed in time, and another may have it soon. Stop the work that it protects. If this is not rare, use a longer leaseMs.',
  uncertain: 'may have been lost: an answer of the store is missing. Stop the work that it protects.',
  deadline:
    'has run out of time (timeoutMs, or the end of the invocation). Throw to leave the rest to the next call: what returns counts as done.',
  released: 'was released. Do the work that it protects before the release.',
  finished: 'has finished. Do the work that belongs to it before the function returns.',
}

/** What a lease is on, for messages. */
export interface LeaseSubject {
  /** `The lock "a"`, `The operation "charge"`. */
  readonly title: string
  readonly key: string
  readonly fence: number
}

/** The reason of a lock's or an operation's `signal`, and what its handle throws when it is too late. */
export class LeaseEndedError extends AlonceError {
  readonly reason: LeaseEnd

  constructor(reason: LeaseEnd, { title, key, fence }: LeaseSubject) {
    super(CODE[reason], `${title} (fence ${fence}) ${SENTENCE[reason]}`, { key, fence })
    this.reason = reason
  }
}

/**
 * Nobody waits for a heartbeat, and one that the release overtakes must not end the process after the work. Whoever waits still gets the
 * error. One that begins later stays loud: its work goes on without the lock.
 */
export function quietAtRelease(lock: { remainingMs(): number }, renew: () => Promise<void>): Promise<void> {
  const wasHeld = lock.remainingMs() > 0
  const renewed: Promise<void> = renew().catch((error) => {
    if (wasHeld && error?.reason === 'released') renewed.catch(() => undefined)
    throw error
  })
  return renewed
}

/** The second is what Axios throws. */
const ABORTS: readonly unknown[] = ['AbortError', 'CanceledError']

/** Not by its class: another realm has another one. Those of p-map 4 and Bluebird have no `errors`: one is iterable, one like an array. */
export function aggregated(error: unknown): unknown[] {
  const { name, errors = error } = Object(error)
  const found: unknown[] = []
  if (error instanceof AggregateError || name === 'AggregateError')
    readable(() => forEachItem('length' in errors ? errors : [...errors], (one) => found.push(one)))
  return found
}

/** An error of Alonce (a lock is held, the store is away) says that the work is not done, never that it can't be. So does an abort. */
export const saysNotNow = (error: unknown): boolean =>
  consistsOf(error, (one) => (isAlonceError(one) ? !hasRun(one) : ABORTS.includes(Object(one).name)))

/** These say more: the work may be done, by this call or by another. */
export const leavesOpen = (error: unknown): boolean =>
  consistsOf(error, (one) => isAlonceError(one) && (one.statusCode === 503 || /^(IN_PROGRESS|STORE_)/.test(one.code)))

function consistsOf(error: unknown, kind: (error: unknown) => boolean): boolean {
  const all = (errors: unknown[]) => errors.every((one) => consistsOf(one, kind))
  const errors = aggregated(error)
  if (errors.length > 0) return all(errors)
  if (error instanceof Error && 'suppressed' in error && 'error' in error) return all([error.error, error.suppressed])
  return kind(unwrapped(error))
}

/** The `AbortError` of p-retry is no abort: it only ends the retries. */
export function unwrapped(error: unknown): unknown {
  const { name, message, originalError } = Object(error)
  return name === 'AbortError' && originalError && originalError.message === message ? originalError : error
}

/** Whether somebody has stopped waiting, so that the error says nothing of the work. Clients wrap aborts in errors of their own. */
export function comesOfAbort(thrown: unknown): boolean {
  const found = new Set([thrown])
  for (const error of found) {
    const { name, type, reason, cause, errors, suppressed, error: disposal, jse_cause: ofVError } = Object(error)
    // node-fetch takes the name from its class, which a minifier renames.
    if (ABORTS.includes(name) || name === 'TimeoutError' || type === 'aborted') return true
    // Not by its class: another copy of this package has another one.
    if (isAlonceError(error) && reason in CODE) return true
    // The cause of an uncertain outcome may be the user's error.
    if ((!isAlonceError(error) || error.code === 'OUTCOME_UNCERTAIN') && found.size < MAX_CAUSES)
      for (const field of [cause, errors ?? aggregated(error), suppressed, disposal, ofVError])
        for (const one of Array.isArray(field) ? Object.values(field) : [field]) found.add(one)
  }
  return false
}

/** A getter may make a new one each time. */
const MAX_CAUSES = 10_000

/** An `AbortSignal` whose reason says what ended the lease. */
export interface LeaseSignal extends AbortSignal {
  readonly reason: LeaseEndedError
}

/** As `AbortSignal.any`, and `throwIfAborted` still makes leases look at the clocks. */
export function anyOf(signals: readonly AbortSignal[]): AbortSignal {
  // Not Node's own: it keeps one with a listener for as long as its sources live, and these would live as long as it does.
  const controller = new AbortController()
  const any = controller.signal
  for (const signal of signals) {
    const abort = (): void => controller.abort(signal.reason)
    if (signal.aborted) abort()
    if (any.aborted) break
    signal.addEventListener('abort', abort)
    // Not by the option `signal`: Node holds that only weakly, and may never remove the listener.
    any.addEventListener('abort', () => signal.removeEventListener('abort', abort))
  }
  any.throwIfAborted = () => {
    if (any.aborted) throw any.reason
    for (const signal of signals) signal.throwIfAborted()
  }
  return any
}

/**
 * What `fn` comes to, awaited where it was called: a query of Prisma, Knex or Mongoose begins when somebody waits for it, and has to
 * find the lock and the operation that it belongs to. Promises in arrays are awaited, all of them. An abort counts before other
 * failures: it keeps a hold.
 *
 * @throws AlonceError `CONFIG_INVALID` for a generator
 */
export async function resultOf<R>(fn: () => R): Promise<Awaited<R>> {
  const copies = new Map<unknown, unknown[]>()
  // Each gives its failure, if it has one.
  const waits: Promise<unknown[]>[] = []
  // The lists that hold promises are copied, and each promise puts its value in its place.
  function filled(value: unknown): unknown {
    const lists = [...(readable(() => listsWith(value, isPromise)) ?? [])].filter((list) => !copies.has(list))
    for (const list of lists) copies.set(list, Object.assign([], { length: list.length }))
    for (const list of lists) {
      const copy = copies.get(list) ?? []
      const settle = async (at: number, item: unknown): Promise<unknown[]> => {
        copy[at] = filled(await item)
        return []
      }
      forEachItem(list, (item, at) => {
        copy[at] = copies.get(item) ?? item
        if (isPromise(item)) waits.push(settle(at, item).catch((error) => [error]))
      })
    }
    return copies.get(value) ?? value
  }
  const result = filled(await fn())
  const failures: unknown[] = []
  for (const wait of waits) failures.push(...(await keepingAlive(wait)))
  if (failures.length > 0) throw failures.find((error) => readable(() => comesOfAbort(error))) ?? failures[0]
  refuseGenerator(result)
  return result as Awaited<R>
}

/** Each value of Effect has a `pipe` too. */
const isBody = (value: object): boolean =>
  isFetchMessage(value) || hasMethod(value, 'getReader') || (hasMethod(value, 'pipe') && hasMethod(value, 'on'))

/**
 * A body that comes from elsewhere may be fetched with the lease's signal, and is read after the function has returned it. The function
 * has run, so nothing may throw here: there may be no global `Response` (Jest with jsdom), and a strict proxy refuses unknown names.
 */
export function isStillRead(value: unknown): boolean {
  return typeof value === 'object' && value !== null && readable(() => isBody(value)) === true
}

/** Code that was called under a lock or an operation. */
export interface Run {
  /** How many are still at work, of its function and its steps. */
  busy: number
  /** Its function has returned something that is still read, and nobody tells for how long. */
  isRead?: true
  outer: Run | undefined
  readonly lock?: Signalling | undefined
  readonly steps?: LockSteps | undefined
  readonly operation?: Signalling
}

/** What a lock is told of the checkpoints under it. `owner`: of their attempt. */
export interface LockSteps {
  /** Its function or its steps are still at work. */
  readonly isOpen: boolean
  /** Its function has ended before its steps, or that of a lock around it. */
  readonly isWaiting: boolean
  /** `within`: the ids of the steps around the new one. @throws LeaseEndedError when the lock's function has failed */
  admit(owner: string, within: readonly string[]): void
  /** `ended` never rejects. */
  add(owner: string, id: string, ended: Promise<unknown>): void
}

export interface Signalling {
  /** Of an operation. */
  readonly key?: string
  readonly owner?: string | undefined
  readonly signal: LeaseSignal
  /** Of several locks, `signal` tells only of the first end. */
  readonly locks?: readonly Signalling[]
  /** Known without making the signal. */
  readonly hasEndedEarly?: boolean
  /** Of an attempt: it has neither ended nor been stopped, or a step is under way. */
  readonly isAtWork?: boolean
}

/** The one that the calling code runs under, of whichever copy of this package. */
export const innermost = (kind: 'locks' | 'operations'): Run | undefined =>
  (globalThis as { [name: symbol]: AsyncLocalStorage<Run> | undefined })[Symbol.for(`alonce.${kind}`)]?.getStore()

/** This one and those around it. Where each job starts the next, these are all that have ever run: keep no such list. */
export function outwards(from: Run | undefined, until?: (run: Run) => unknown): Run[] {
  const runs: Run[] = []
  for (let at = from; at && !until?.(at); at = at.outer) runs.push(at)
  return runs
}

/** One that has ended may still be waiting for its steps. So many are never within each other: they are earlier jobs. */
const MAX_ENDED_RUNS = 16

/** For a new run to be within. Where each job starts the next, all would be kept for ever. */
export function trimmed<R extends Run>(from: R | undefined): R | undefined {
  let ended = 0
  for (let at: Run | undefined = from; at; at = at.outer) {
    while (at.outer && (isOver(at.outer) || at.outer.isRead) && ended++ >= MAX_ENDED_RUNS) {
      // A handle may keep the async context that it was made in, and so the run before.
      if (isOver(at.outer)) Object.assign(at.outer, { lock: undefined, operation: undefined })
      at.outer = at.outer.outer
    }
  }
  return from
}

export const isEarly = (end: LeaseEnd): boolean => end !== 'released' && end !== 'finished'

/** A queue in the process may start other code from here, as if it still belonged to this run. */
export const isOver = (run: Run): boolean => run.busy === 0

/** The run lasts at least as long as this work. */
export function keepOpen<R>(run: Run, work: () => Promise<R>): Promise<R> {
  const end = (value?: unknown): void => {
    if (isStillRead(value)) run.isRead = true
    else run.busy--
  }
  run.busy++
  const result = work()
  result.then(end, () => end())
  return result
}
