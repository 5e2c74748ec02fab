import { CLAIM_MS, placeOf } from '../records/lock-rules.ts'
import type { LockRecord } from '../records/record.ts'
import type { Store } from '../stores/store.ts'
import { turnPauseMs } from './back-off.ts'
import { type LockRequest, monotonic } from './request.ts'

const PROCESS_ID_LENGTH = 8
const PROCESSES = /* @__PURE__ */ new WeakMap<Store, string>()

/**
 * An owner's name begins with the id of its process: when one waiter of a dead process does not take the lock that it was handed, the
 * rules drop the others with it (L32).
 */
export function newOwner(store: Store): string {
  const { random } = store.runtime
  const process = PROCESSES.getOrInsertComputed(store, () => random.id().slice(0, PROCESS_ID_LENGTH))
  return `${process}.${random.id()}`
}

/** How long a waiter counts as alive after its last sign of life. */
const SIGN_OF_LIFE_MS = 60_000
/** The same for a waiter behind readers: while they hold the lock, it can't be handed over, so nothing else shows that the waiter is dead. */
const SIGN_BEHIND_READERS_MS = CLAIM_MS
/** It is renewed after this part of that time, unless our turn is expected before the rest is over. */
const DUE_AFTER = 2 / 3
/** At the latest, whatever is expected. */
const DUE_AT_LATEST_AFTER = 0.95
/** For a wait that ends late, and the uncertainty of the store's clock. */
const MARGIN_MS = 3000
const MIN_PAUSE_MS = 20
/** If at least so many waiters were before us, and none has come behind us, none is expected while we hold the lock. */
const FEW = 2

/** A waiter's place in the queue of a lock: how many are before it, how fast they go, and when to give a sign of life. */
export class QueuePlace {
  readonly #request: LockRequest
  /** When the last sign of life was given, if it has to be renewed; `undefined`: it lasts for the rest of the wait. */
  #signedAtMs: number | undefined
  #signMs = SIGN_OF_LIFE_MS
  #taken: { readonly ahead: number; readonly atMs: number } | undefined
  #now: { readonly ahead: number; readonly sinceMs: number } | undefined

  constructor(request: LockRequest) {
    this.#request = request
  }

  get taken(): boolean {
    return this.#taken !== undefined
  }

  /** For the next sign: no longer than the rest of the wait needs, so that a short wait blocks nobody for long. */
  signOfLifeMs(leftMs: number, isBehindReaders: boolean): number {
    this.#signMs = isBehindReaders ? SIGN_BEHIND_READERS_MS : SIGN_OF_LIFE_MS
    const ms = Math.ceil(Math.min(this.#signMs, Math.max(0, leftMs) + MARGIN_MS))
    this.#signedAtMs = ms < this.#signMs ? undefined : monotonic(this.#request)
    return ms
  }

  take(ahead: number): void {
    this.#taken ??= { ahead, atMs: monotonic(this.#request) }
    this.#move(ahead)
  }

  /** `none`: we have no place (any more); `due`: it is time for a sign of life. */
  observe({ queue }: LockRecord, owner: string): 'none' | 'due' | 'waiting' {
    const ahead = placeOf(queue, owner)
    if (ahead < 0) return 'none'
    this.#move(ahead)
    return this.#isSignDue() ? 'due' : 'waiting'
  }

  #isSignDue(): boolean {
    if (this.#signedAtMs === undefined) return false
    const ageMs = monotonic(this.#request) - this.#signedAtMs
    if (ageMs < this.#signMs * DUE_AFTER) return false
    const turnMs = this.#turnMs()
    const waitMs = turnMs === undefined ? Number.POSITIVE_INFINITY : ((this.#now?.ahead ?? 0) + 1) * turnMs
    return ageMs + waitMs > this.#signMs * DUE_AT_LATEST_AFTER
  }

  /** Whether somebody will probably wait when we release the lock. */
  expectsFollowers({ queue = [] }: LockRecord): boolean {
    return queue.length > 0 || (this.#taken?.ahead ?? 0) < FEW
  }

  #move(ahead: number): void {
    if (this.#now?.ahead !== ahead) this.#now = { ahead, sinceMs: monotonic(this.#request) }
  }

  pauseMs(fraction: number): number | undefined {
    if (!this.#now || !this.#taken) return undefined
    const { ahead, sinceMs } = this.#now
    const nowMs = monotonic(this.#request)
    const pauseMs = turnPauseMs({ ahead, turnMs: this.#turnMs(), waitedHereMs: nowMs - sinceMs }, fraction)
    const untilDueMs = (this.#signedAtMs ?? Number.POSITIVE_INFINITY) + this.#signMs * DUE_AFTER - nowMs
    return untilDueMs > 0 ? Math.min(pauseMs, Math.max(MIN_PAUSE_MS, untilDueMs)) : pauseMs
  }

  /** The mean length of the turns that we have seen end; `undefined`: none has. */
  #turnMs(): number | undefined {
    if (!this.#now || !this.#taken) return undefined
    const moved = this.#taken.ahead - this.#now.ahead
    return moved > 0 ? (this.#now.sinceMs - this.#taken.atMs) / moved : undefined
  }

  /** The wait is over, one way or the other. */
  leave(): void {
    this.#taken = undefined
  }
}
