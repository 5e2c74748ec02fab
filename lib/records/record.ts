/** What a store keeps under a key. Values are immutable: a transition makes a new record or returns the one it was given. */
export type AlonceRecord = LockRecord | OnceRecord

/** Rises strictly with each grant of a key. Pass it to the resource, and let the resource refuse a smaller one. */
export type Fence = number & { readonly __brand: 'Fence' }

/** `lock/<name>` or `once/<operation>/<hash>`: made by `lockKey` and `onceKey` only, so that no two inputs collide. */
export type RecordKey = string & { readonly __brand: 'RecordKey' }

/** The version of these shapes and of the transitions. A record that carries another one is refused (`STORE_SCHEMA`). */
export const SCHEMA = 1

interface Head {
  /** The fence of the last grant. */
  readonly fence: Fence
  /** Rises with every write, so that "write if the version is still the one that I read" is safe. */
  readonly version: number
  /** The last release: a command of its owner, or one that was first sent before it, is a late duplicate. */
  readonly tombstone?: Tombstone | undefined
  /** Owners that have gone while an acquire or a begin of theirs may still arrive. It is refused. */
  readonly withdrawn?: readonly Withdrawal[] | undefined
  /** What an operator did last. It outlives the tombstone, which the next release replaces. */
  readonly intervention?: Intervention | undefined
  /** Epoch milliseconds after which the store may delete the record; `undefined` means never. */
  readonly purgeAtMs?: number | undefined
}

export interface Tombstone {
  readonly owner: string
  /** The earliest time, by the store's clock, at which the release can have happened. */
  readonly atMs: number
  /** Why it ended, when its owner did not release it. */
  readonly reason?: string | undefined
  /** Who it was, for people. An operation's record keeps its own label. */
  readonly label?: string | undefined
  /** The name of the error for which its owner gave the operation back. */
  readonly error?: string | undefined
}

export interface Withdrawal {
  readonly owner: string
  /** The latest time, by the store's clock, at which it can have happened. */
  readonly atMs: number
}

/** What an operator did to the record, kept for later questions. */
export interface Intervention {
  /** Of the grant or attempt that was ended. */
  readonly fence: Fence
  readonly reason: string
  /** The operator, by their own word. */
  readonly by?: string | undefined
  /** The latest time, by the store's clock, at which it can have happened. */
  readonly atMs: number
}

export interface LockRecord extends Head {
  readonly kind: 'lock'
  /** The one exclusive holder. */
  readonly holder?: ExclusiveHolder | undefined
  /** The shared holders. There are none while there is a live exclusive holder, and the other way round. */
  readonly pool?: Pool | undefined
  /** The waiters, in the order of arrival. Nobody overtakes a live one. */
  readonly queue?: readonly Waiter[] | undefined
}

export interface Holder {
  readonly owner: string
  readonly expiresAtMs: number
  /** Names the holder for people: a host name, a request id. Never a secret. */
  readonly label?: string | undefined
}

/** For people who ask "since when?". No rule depends on it, and records that were written before it have none. */
interface Since {
  /** The latest time, by the store's clock, at which it can have begun. */
  readonly sinceMs?: number | undefined
}

export interface ExclusiveHolder extends Holder, Since {
  /** The lock was handed over, and the holder has not renewed it yet: it may be dead. */
  readonly unclaimed?: true | undefined
}

/** The holders of a shared lock, or of a semaphore's permits. It stays when they are gone, so that the next can join in one write. */
export interface Pool {
  /**
   * The most that `weight` may be, as the last to join has said; `undefined`: a shared lock, for any number. A shared lock can become a
   * semaphore, and the other way round, only while nobody is in the pool.
   */
  readonly limit?: number | undefined
  /** The sum of the members' weights. */
  readonly weight: number
  readonly members: { readonly [owner: string]: Member }
}

export interface Member extends Since {
  /** Of this member's own grant. */
  readonly fence: Fence
  readonly expiresAtMs: number
  /** The length of its lease. */
  readonly leaseMs: number
  readonly weight: number
  readonly label?: string | undefined
}

export interface Waiter extends Since {
  readonly owner: string
  /** A waiter that has not said anything until then counts as dead, and others may overtake it. */
  readonly aliveUntilMs: number
  /** How long its last sign of life counts. */
  readonly leaseMs: number
  readonly label?: string | undefined
}

export interface OnceRecord extends Head {
  readonly kind: 'once'
  /** `undefined`: no attempt owns it (given back, or forgotten). */
  readonly status?: 'in-progress' | 'completed' | undefined
  /** Of the running or of the completed attempt. */
  readonly owner?: string | undefined
  /** When the attempt has begun, or when it was completed: the latest time, by the store's clock, at which that can have been. */
  readonly sinceMs?: number | undefined
  /** Of the last attempt, for people. */
  readonly label?: string | undefined
  /** Counts the beginnings of one payload. */
  readonly attempt: number
  /** End of the lease while in progress. */
  readonly expiresAtMs?: number | undefined
  readonly fingerprint?: string | undefined
  /** An attempt whose outcome is unknown is never run again by itself. */
  readonly hold?: boolean | undefined
  /** The crashed attempt whose outcome is open: the owner is to find out what it did, and has not run anything itself. */
  readonly crashed?: Crashed | undefined
  readonly checkpoints: { readonly [name: string]: string }
  readonly result?: StoredResult | undefined
  /** Of the transaction that completed it. */
  readonly token?: string | undefined
  /** A completed record is replayed until then. */
  readonly retainUntilMs?: number | undefined
  /** Changes when an operator forgets the record; 0 before. Part of every downstream key. */
  readonly epoch: number
}

export interface Crashed {
  readonly fence: Fence
  readonly attempt: number
  /** The end of its lease. No rule depends on it, and records that were written before it have none. */
  readonly expiresAtMs?: number | undefined
}

/**
 * The outcome of a completed operation.
 *
 * - `value`: what the function returned;
 * - `error`: a final error that is thrown again;
 * - `unstorable`: it ran, and its result could not be kept; `codec` is then the error code that says why.
 */
export interface StoredResult {
  readonly form: 'value' | 'error' | 'unstorable'
  readonly codec: string
  readonly body: Uint8Array | ResultPointer
  /** The trace that it comes from: a replay in another trace can be linked to it. W3C `traceparent`. */
  readonly traceparent?: string | undefined
}

/** Where a result lies that is too large for the head: `count` immutable parts, written before the completion. */
export interface ResultPointer {
  readonly owner: string
  readonly count: number
  readonly bytes: number
  readonly sha256: string
}
