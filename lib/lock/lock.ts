import { type AlonceError, configInvalid, isAlonceError } from '../errors.ts'
import { emitWarning } from '../events.ts'
import { type LeaseSignal, quietAtRelease } from '../lease/ended.ts'
import { type Grant, Lease } from '../lease/lease.ts'
import { startTiming } from '../lease/timing.ts'
import type { Hint } from '../records/command.ts'
import type { Fence } from '../records/record.ts'
import { atMost, sleep } from '../runtime.ts'
import { readClock } from '../stores/server-clock.ts'
import { type Fenced, type FencedOptions, type FencedWrite, fenced, type Guard } from './fenced.ts'
import { noteFailure, noteRelease } from './own-releases.ts'
import { track, untrack } from './release-all.ts'
import { codeOf, type LockRequest, report } from './request.ts'

/** A lock that we hold, for as long as its lease is trusted. */
export interface Lock {
  /** The readable name, made of the key. It is escaped, and so is no key: given as one, it may name another lock. */
  readonly name: string
  /** Larger than that of every earlier grant. Pass it to the resource, and let the resource refuse a smaller one. */
  readonly fence: Fence
  /** The fence of each lock by its `name` (`account/=7`), where several were taken together with `keys`; then `fence` and `owner` throw. */
  readonly fences: { readonly [name: string]: Fence }
  /** Each lock once, in the order of `keys`, where several were taken together; else this one. */
  readonly locks: readonly Lock[]
  /** The unguessable id of this grant. It is enough to release the lock: keep it out of logs. */
  readonly owner: string
  /** Aborts when the lock is over. Hand it to `fetch` and the like. Not under a stream or `Response` that was returned: use `assertHeld`. */
  readonly signal: LeaseSignal
  /** Whole milliseconds for which it can still be trusted, as far as its lease, `timeoutMs` and the invocation go; 0 when it is over, which many clients take for no limit. */
  remainingMs(): number
  /**
   * Throws when the lock is over, by reading the clocks: at once after a pause, before any timer has fired.
   *
   * @throws LeaseEndedError `LEASE_LOST`, `LEASE_EXPIRED`, `OUTCOME_UNCERTAIN`; its `reason` says which end it was
   */
  assertHeld(): void
  /**
   * Prolongs the lease by its own length from now. Rarely needed: leases given as a number renew themselves.
   *
   * @throws LeaseEndedError when the lock is over; AlonceError `STORE_UNAVAILABLE` when the lease goes on as it was
   */
  renew(): Promise<void>
  /**
   * Gives the lock back. Safe to call again, and after a loss: what another holds now is left alone. Never throws, so in a `finally` it
   * can't undo a success. After the event `release-failed`, the lock is free at the lease's end, or when another call gets through.
   * With a `context`, and within an operation, it waits for half of what is left of the invocation at most.
   */
  release(): Promise<void>
  /** Cancels a transaction of your own once another has taken the lock over: `guard()` on DynamoDB, `guard({ within })` on PostgreSQL. */
  readonly guard: Guard
  /**
   * The input of a lib-dynamodb `Put` or `Update`, so that it is refused once a larger fence has written the item. Works with
   * a lock of any store. Its refusal looks like that of your own condition: `docs/guides/effects.md` tells them apart.
   *
   * It does not protect what you read before: until a newer holder has written the item, a former one still can. If you write what
   * you have computed from a read, claim the item first, or use `guard()`. A `Delete` would take the fence along, so DynamoDB refuses
   * one that was made by `fenced()`: replace the item by its key. A `BatchWriteCommand` takes no conditions, and would write without
   * the fence's: use a transaction.
   *
   * @throws AlonceError `CONFIG_INVALID`
   *
   * @example
   * await client.send(new UpdateCommand(lock.fenced({ TableName, Key, UpdateExpression, ExpressionAttributeValues })))
   * // Claims the item, and reads it
   * const { Attributes } = await client.send(new UpdateCommand({ ...lock.fenced({ TableName, Key }), ReturnValues: 'ALL_NEW' }))
   * // Deletes all but the key and the fence
   * await client.send(new PutCommand(lock.fenced({ TableName, Item: Key })))
   */
  fenced<W extends FencedWrite>(write: W, options?: FencedOptions): Fenced<W>
}

/** A lock that is yours to release. Only this one is for `using`: at the end of its block, a helper would release its caller's lock. */
export interface AcquiredLock extends Lock, AsyncDisposable, Disposable {
  /** As `release()`. */
  [Symbol.asyncDispose](): Promise<void>
  /** The same for `using`, which can't wait: the release goes on in the background. */
  [Symbol.dispose](): void
}

/** For the code that took the lock, and decides how it ends. */
export interface HeldLock extends AcquiredLock {
  readonly hasEndedEarly: boolean
  /** For an invocation that ends while its code is still at work: timers stop, the signal aborts, the lease ends by itself. */
  stop(): void
  /** What the code has returned is still being read: the signal does not abort any more. */
  silence(): void
  /** Whether this is, or contains, the lock that is asked for. */
  isOn(request: Pick<LockRequest, 'store' | 'key'>): boolean
}

export interface LockGrant extends Grant {
  readonly owner: string
  readonly fence: Fence
  /** A copy of the acquire may still be on its way. */
  readonly isPending: boolean
  /** Where a store should look first for what we hold. */
  readonly hint?: Hint | undefined
}

/** A renewal that finds its row locked pauses for up to half a second. */
const MAX_GIVE_WAY_MS = 600
const MIN_RELEASE_MS = 100

const warnedStores = /* @__PURE__ */ new WeakSet<object>()

/** No error: the guard does protect, and a payment may have been made before it. */
function warnOfOthers({ store, fair, share }: LockRequest): void {
  if (!(fair || share) || warnedStores.has(store)) return
  warnedStores.add(store)
  emitWarning('alonce: guard({ within }) blocks the other callers of a fair or shared lock, or a semaphore. Take a plain lock')
}

/** Its fields are private, so that printing a handle shows no owner. */
export class LeasedLock implements HeldLock {
  readonly #request: LockRequest
  readonly #grant: LockGrant
  readonly #lease: Lease
  #released: Promise<void> | undefined
  /** A release has failed. That another holds the lock by now is no news. */
  #isLate = false
  /** The function or the block that it was taken for has ended. */
  #isDisposed = false
  /** When the release was first sent that has had no answer. */
  #unansweredSinceMs: number | undefined

  constructor(request: LockRequest, grant: LockGrant) {
    const { store, name, key, leaseMs, limit, timeoutMs } = request
    const { owner, fence, hint } = grant
    this.#request = request
    this.#grant = grant
    this.#lease = new Lease(
      {
        store,
        title: `The lock "${name}"`,
        key: name,
        fence,
        leaseMs,
        limit: limit.within(timeoutMs, grant.answeredAt),
        renew: (ms, options) => store.execute({ type: 'lock.renew', key, owner, fence, leaseMs: ms, hint }, options),
        report: (event, details) => report(request, event, { fence, ...details }),
        onEnd: () => untrack(store, this),
      },
      grant,
    )
    track(store, this)
  }

  get name(): string {
    return this.#request.name
  }
  get fence(): Fence {
    return this.#grant.fence
  }
  get fences(): { readonly [name: string]: Fence } {
    return { [this.name]: this.fence }
  }
  get locks(): readonly Lock[] {
    return [this]
  }
  get owner(): string {
    return this.#grant.owner
  }
  get signal(): LeaseSignal {
    return this.#lease.signal
  }
  get hasEndedEarly(): boolean {
    return this.#lease.hasEndedEarly
  }

  // Fields, so that they work without their lock: `work().finally(lock.release)`.
  readonly remainingMs = (): number => Math.floor(this.#lease.usableMs())
  readonly assertHeld = (): void => this.#lease.assertHeld()

  readonly renew = (): Promise<void> =>
    quietAtRelease(this, async () => {
      this.assertHeld()
      await this.#lease.renew()
      this.assertHeld()
    })

  readonly release = async (): Promise<void> => {
    const { store, limit, sharesLimit } = this.#request
    const ended = this.giveBack().catch(() => undefined) // told by the event `release-failed`
    if (!sharesLimit) return ended
    // The operation needs as much time for its result. The tries go on meanwhile.
    await atMost(store.runtime.timer, Math.max(MIN_RELEASE_MS, limit.leftMs(readClock(store.runtime.clock)) / 2), ended)
  }

  giveBack(): Promise<void> {
    if (this.#lease.end === 'lost') return Promise.resolve()
    if (this.#released !== undefined) return this.#released
    // It is known before the signal aborts: a listener may ask for the lock, or call `releaseAll`.
    const { promise: released, resolve } = Promise.withResolvers<void>()
    this.#released = noteRelease(this.#request, released)
    this.#lease.look()
    this.#lease.finish('released')
    resolve(this.#sendRelease())
    return released
  }

  readonly guard = ((options?: { readonly within: object }) => {
    if (options) return this.#guardWithin(options.within)
    this.assertHeld()
    const { store, key } = this.#request
    if (store.transactions) return store.transactions.guard(key, this.#grant)
    throw this.#unable()
  }) as Guard

  readonly fenced = <W extends FencedWrite>(write: W, options?: FencedOptions): Fenced<W> => fenced(write, this.fence, options)

  /** The database decides whether the lock is still ours, not our clocks: only that keeps the caller from committing. */
  async #guardWithin(transaction: object): Promise<void> {
    const { store, key } = this.#request
    if (!store.within) throw this.#unable()
    // Its function has given up, and the connection may be another's by now.
    if (this.#isDisposed) throw this.#lease.endedError()
    warnOfOthers(this.#request)
    const { outcome } = await store.within(transaction).guard(key, this.#grant, this.#afterRenewal())
    if (outcome === 'lost') throw this.#lease.lose(outcome)
  }

  /** Between guarded transactions in a row, a renewal would never find the record free. Not for long: it may be waiting for this one. */
  #afterRenewal(): Promise<void> | undefined {
    const { store } = this.#request
    const ended = this.#lease.renewal?.catch(() => undefined)
    return ended && Promise.race([ended, sleep(store.runtime.timer, Math.min(MAX_GIVE_WAY_MS, this.remainingMs() / 3))])
  }

  #unable(): AlonceError {
    return configInvalid(
      'store',
      `is "${this.#request.store.name}", whose records can't be part of this transaction. guard({ within }) needs postgresStore(), and guard() dynamodbStore(); fenced() works with every store.`,
    )
  }

  limitTo(timeoutMs: number | undefined): void {
    this.#lease.limitTo(timeoutMs)
  }

  stop(): void {
    this.#lease.finish('deadline')
  }

  silence(): void {
    this.#lease.silence()
  }

  isOn({ store, key }: Pick<LockRequest, 'store' | 'key'>): boolean {
    return this.#lease.end === undefined && this.#request.store === store && this.#request.key === key
  }

  [Symbol.dispose](): void {
    void this[Symbol.asyncDispose]()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true
    await this.release()
  }

  async #sendRelease(): Promise<void> {
    const { store, key, limit, label } = this.#request
    const { owner, fence, hint, isPending: pending } = this.#grant
    const timing = startTiming(store.runtime.clock)
    const { startedAt } = timing
    const durationMs = this.#lease.ageMs(startedAt)
    const firstSentAtMs = this.#unansweredSinceMs ?? store.now(startedAt).latest
    const resent = this.#unansweredSinceMs !== undefined
    try {
      const sending = { resent, firstSentAtMs, timeoutMs: limit.requestMs(startedAt), sentAt: startedAt, ...timing.options }
      const command = { type: 'lock.release', key, owner, hint, pending, label } as const
      const { outcome } = await this.#lease.fromOrigin(() => store.execute(command, sending))
      this.#lease.forgetOrigin()
      const { requests } = timing.elapsed()
      if (outcome !== 'lost') {
        const reason = outcome === 'gone' ? outcome : undefined
        report(this.#request, 'released', { fence, durationMs, requests, reason })
      } else if (!this.#isLate && (this.#lease.end === 'released' || this.#lease.end === 'deadline')) {
        report(this.#request, 'lost', { fence, durationMs, requests, reason: 'lost', code: 'LEASE_LOST' })
      }
    } catch (error) {
      if (!isAlonceError(error) || error.maybeApplied !== false) this.#unansweredSinceMs = firstSentAtMs
      this.#released = undefined
      this.#isLate = true
      limit.noteFailure(error, readClock(store.runtime.clock))
      noteFailure(this.#request, error, { owner, send: () => this.giveBack(), isOwed: true })
      report(this.#request, 'release-failed', { fence, durationMs, requests: timing.elapsed().requests, ...codeOf(error) })
      throw error
    }
  }
}
