import { AlonceError, isAlonceError } from '../errors.ts'
import { anyOf } from '../lease/ended.ts'
import { startTiming, type Timing } from '../lease/timing.ts'
import type { LockAcquire, Obstacle, Replies, SendOptions } from '../records/command.ts'
import { isEmpty, obstacle } from '../records/lock-rules.ts'
import type { Fence, LockRecord } from '../records/record.ts'
import type { ClockReading } from '../records/time.ts'
import { sleep } from '../runtime.ts'
import { readClock } from '../stores/server-clock.ts'
import { backOffFurther, pauseOf, startBackOff } from './back-off.ts'
import { isOwnGrant } from './current-lock.ts'
import { LeasedLock, type LockGrant } from './lock.ts'
import { type Releases, releasesOf, repeatFailed, takeBack } from './own-releases.ts'
import { newOwner, QueuePlace } from './queue-place.ts'
import { RecordReader } from './record-reader.ts'
import { track, untrack } from './release-all.ts'
import { elapsedMs, type LockRequest, monotonic, report } from './request.ts'

type Granted = Pick<LockGrant, 'fence' | 'expiresAtMs' | 'hint'> & Pick<Won, 'reason'>
export interface HeldByOther extends Obstacle {
  readonly fence: Fence
}

/** A held lock is an expected outcome: a value, not an error. */
export type Acquisition = Won | { readonly lock?: never; readonly held: HeldByOther }
interface Won {
  readonly lock: LeasedLock
  readonly held?: never
  /** Taken over from a holder whose lease had ended, or handed over by the former holder; `undefined`: the lock was free. */
  readonly reason?: 'took-over' | 'handed-over' | undefined
}

/** @throws AlonceError `LEASE_EXPIRED`; whatever the store throws */
export const acquire = (request: LockRequest): Promise<Acquisition> => new Contender(request).run()

/**
 * A command that the store takes for a late duplicate is sent anew, under a new owner: at least so often, and for as long as the wait lasts.
 */
const MIN_STALE = 3
const STALE_PAUSE_MS = 20
/** So that not all waiters read in the same millisecond. */
const END_JITTER_MS = 100
/** A grant with less of its lease left than this is of no use to anybody. */
const MIN_SHARE_LEFT = 0.1
const OWN_RELEASE_MS = 1000
/** With less than this left, an invocation is as good as over. */
const LAST_MOMENTS_MS = 250

/** One try for one lock, by one owner: from the first write to the grant, or to the end of the wait. */
class Contender {
  readonly #request: LockRequest
  readonly #startedAtMs: number
  readonly #waitUntilMs: number
  readonly #reader: RecordReader
  readonly #stopped = new AbortController()
  /** That, or the caller's signal. */
  #either: AbortSignal | undefined
  readonly #over = Promise.withResolvers<void>()
  #isStopped = false // to ask the signal would make one, which only a waiter needs
  #owner: string
  /** An acquire of this owner may still be on its way: it had no answer, or was sent more than once. */
  #isPending = false
  /** In the queue; `undefined`: competing with all others. */
  #place: QueuePlace | undefined
  /** Others share the lock that we want alone. */
  #isBehindReaders = false
  #requests = 0
  #writes = 0
  readonly #onRequest = (): void => {
    this.#requests++
  }

  constructor(request: LockRequest) {
    this.#request = request
    this.#owner = newOwner(request.store)
    const now = this.#now()
    this.#startedAtMs = now.monotonic
    this.#waitUntilMs = now.monotonic + request.limit.spareMs(request.waitMs, now)
    this.#reader = new RecordReader(request, this.#onRequest)
    if (request.fair) this.#queueUp()
  }

  async run(): Promise<Acquisition> {
    const { signal, store, name } = this.#request
    signal?.throwIfAborted()
    track(store, this)
    try {
      const outcome = await this.#try()
      if (signal?.aborted || (outcome.lock && this.#isStopped)) {
        if (outcome.lock) await outcome.lock[Symbol.asyncDispose]()
        signal?.throwIfAborted()
        throw new AlonceError('LEASE_ENDED', `The lock "${name}" was granted after releaseAll() was called, and given back.`, {
          key: name,
        })
      }
      this.#report(outcome)
      if (outcome.held && this.#isPending) await this.#takeBack()
      return outcome
    } finally {
      // Out of the queue, whatever happened: a lock that is handed to nobody is lost for seconds.
      if (this.#place?.taken) await this.#takeBack()
      this.#place?.leave()
      if (this.#either) this.#stopped.abort() // it ends a sleep, and lets go of the caller's signal
      untrack(store, this)
      this.#over.resolve()
    }
  }

  /** For `releaseAll`: a process that shuts down must not be given a lock. Ends the wait, and gives back what is on its way. */
  giveBack(): Promise<void> {
    this.#isStopped = true
    this.#stopped.abort()
    return this.#over.promise
  }

  /** What is sent under the old owner's name and may still arrive has to be taken back first. */
  #changeOwner(): void {
    this.#owner = newOwner(this.#request.store)
    this.#isPending = false
  }

  async #try(): Promise<Acquisition> {
    const releases = releasesOf(this.#request)
    const first = this.#place ? await this.#readAndTry() : await this.#write()
    const { held } = first
    const waits = held && held.because !== 'queue-full' && !isOwnGrant(held.holder) && this.#leftMs() > 0
    const outcome = waits ? await this.#wait(held) : first
    return outcome.lock || this.#place || this.#request.waitMs >= OWN_RELEASE_MS
      ? outcome
      : this.#tryAfter(releases, outcome.held)
  }

  /**
   * The try may have overtaken releases of its own process, or met one that has failed: the caller would skip its work, though nobody
   * does that.
   */
  async #tryAfter(overtaken: Releases, first: HeldByOther): Promise<Acquisition> {
    const { store, limit } = this.#request
    const untilMs = monotonic(this.#request) + limit.spareMs(OWN_RELEASE_MS, this.#now())
    const repeated = new Set<string>()
    for (let [held, releases] = [first, overtaken]; ; releases = []) {
      const { owner } = held.holder
      const again = repeated.has(owner) ? undefined : repeatFailed(store, owner)
      if (again !== undefined) repeated.add(owner)
      else if (releases.length === 0) return { held }
      const timeUp = this.#sleep(Math.max(0, untilMs - monotonic(this.#request)))
      const settled = await Promise.race([Promise.allSettled([...releases, again]), timeUp])
      if (this.#isOver() || (!settled && again !== undefined)) return { held }
      const outcome = await this.#writeBehind(held)
      if (!outcome.held || this.#isOver() || monotonic(this.#request) >= untilMs) return outcome
      held = outcome.held
    }
  }

  #report(outcome: Acquisition): void {
    const cost = { durationMs: elapsedMs(this.#request, this.#startedAtMs), requests: this.#requests }
    if (outcome.held) report(this.#request, 'held', { fence: outcome.held.fence, holder: outcome.held.holder.label, ...cost })
    else report(this.#request, 'acquired', { fence: outcome.lock.fence, reason: outcome.reason, ...cost })
  }

  /** Waits by reading, and writes only when the lock seems free. The last read is at the very end of the wait. */
  async #wait(first: HeldByOther): Promise<Acquisition> {
    const { store, key, share } = this.#request
    const sinceMs = monotonic(this.#request)
    let held = first
    let backOff = startBackOff({ fence: first.fence, atMs: sinceMs })
    let outcome = await this.#stopOthersFromJoining(first)
    for (let left = this.#leftMs(); outcome.held && left > 0; left = this.#leftMs()) {
      void repeatFailed(store, held.holder.owner)
      const fraction = store.runtime.random.fraction()
      const pause = pauseOf(backOff, held.holder, { now: store.now(), fraction })
      // If the holder does not renew its lease, the lock is free at its end, for a waiter in the queue too.
      const untilEndMs = held.holder.expiresAtMs - store.now().earliest + 1 + fraction * END_JITTER_MS
      const placeMs = this.#place?.pauseMs(fraction)
      const pauseMs = placeMs === undefined ? pause.ms : Math.min(placeMs, untilEndMs > END_JITTER_MS ? untilEndMs : placeMs)
      const ms = Math.min(left, pauseMs)
      await (store.changed?.(key, { ms, signal: this.#signal(), owner: this.#owner, share }) ?? this.#sleep(ms))
      if (this.#isOver()) break
      const writes = this.#writes
      outcome = await this.#readAgain(held)
      held = outcome.held ?? held
      const { answerMs } = this.#reader
      const sample = { fence: held.fence, atMs: monotonic(this.#request), answerMs, lostRace: this.#writes > writes }
      backOff = backOffFurther(pause.backOff, sample)
    }
    report(this.#request, 'waited', { durationMs: elapsedMs(this.#request, sinceMs), requests: this.#requests })
    return outcome
  }

  #leftMs(): number {
    return this.#waitUntilMs - monotonic(this.#request)
  }

  /** An environment that thaws after its invocation's end must not take a lock. */
  #isOver(): boolean {
    if (this.#isStopped || this.#request.signal?.aborted) return true
    return this.#request.limit.leftMs(this.#now()) <= LAST_MOMENTS_MS
  }

  #sleep(ms: number): Promise<void> {
    return sleep(this.#request.store.runtime.timer, ms, this.#signal())
  }

  #signal(): AbortSignal {
    const { signal } = this.#request
    this.#either ??= signal ? anyOf([this.#stopped.signal, signal]) : this.#stopped.signal
    return this.#either
  }

  #now(): ClockReading {
    return readClock(this.#request.store.runtime.clock)
  }

  /** Readers could follow each other for ever. A waiting writer takes a place in the queue, which keeps new readers out. */
  async #stopOthersFromJoining(held: HeldByOther): Promise<Acquisition> {
    if (held.because !== 'shared' || this.#request.share || this.#place) return { held }
    this.#isBehindReaders = true
    this.#queueUp()
    return this.#writeBehind(held)
  }

  #queueUp(): void {
    if (this.#leftMs() > 0) this.#place = new QueuePlace(this.#request)
  }

  /** Goes on through outages, while there is time. */
  async #readAgain(known: HeldByOther): Promise<Acquisition> {
    try {
      return await this.#readAndTry(known)
    } catch (error) {
      if (this.#leftMs() <= 0) throw error
      return this.#stillHeld(known, error)
    }
  }

  /** For a place behind `held`. If the store is away, it has still said that the lock is held: nobody runs unprotected then. */
  #writeBehind(held: HeldByOther, hint?: LockAcquire['hint']): Promise<Acquisition> {
    return this.#write(hint).catch((error) => this.#stillHeld(held, error))
  }

  /** What a write may have done in an outage is taken back, and the next write has a new owner. */
  #stillHeld(held: HeldByOther, error: unknown): Acquisition {
    if (!isAlonceError(error, 'STORE_UNAVAILABLE')) throw error
    if (!this.#place?.taken) this.#changeOwner()
    return { held }
  }

  /** Reads, and writes if that may succeed. `known`: the obstacle, if we have asked before. */
  async #readAndTry(known?: HeldByOther): Promise<Acquisition> {
    const record = await this.#readFresh()
    // No answer is no news: a lock that is known to be held is not taken for free.
    if (record === 'unknown') return known ? { held: known } : this.#write()
    if (record?.holder?.owner === this.#owner) return this.#receive(record.fence, this.#place?.expectsFollowers(record))
    const inTheWay = this.#obstacleIn(record)
    this.#isBehindReaders = !isEmpty(record?.pool)
    if (!record || !inTheWay) return this.#write(this.#place && 'free')
    const held = { fence: record.fence, ...inTheWay }
    const standing = this.#place?.observe(record, this.#owner)
    // Our place is gone: a new owner, because the old one may be marked as gone. A late duplicate must not take a place for it.
    if (standing === 'none' && this.#place?.taken) {
      this.#isPending = true
      await this.#takeBack()
      this.#changeOwner()
    }
    if (standing === 'none' || standing === 'due') return this.#writeBehind(held, standing === 'none' ? 'queue' : undefined)
    return this.#stopOthersFromJoining(held)
  }

  /** A free lock in an answer that took long is read once more, after a random pause: others have seen the same. */
  async #readFresh(): ReturnType<RecordReader['read']> {
    const record = await this.#reader.read()
    if (record === 'unknown' || this.#obstacleIn(record) || !this.#reader.isStale) return record
    const { random } = this.#request.store.runtime
    await this.#sleep(Math.min(this.#reader.answerMs * random.fraction(), Math.max(0, this.#leftMs())))
    return this.#isOver() ? 'unknown' : this.#reader.read()
  }

  #obstacleIn(record: LockRecord | undefined): Obstacle | undefined {
    const { share, store } = this.#request
    return obstacle(record, { owner: this.#owner, share }, store.now().earliest)
  }

  async #write(hint?: LockAcquire['hint']): Promise<Acquisition> {
    for (let stale = 0; stale < MIN_STALE || (this.#leftMs() > 0 && !this.#isOver()); stale++) {
      if (stale >= MIN_STALE) await this.#sleep(Math.min(STALE_PAUSE_MS * stale, this.#leftMs()))
      const timing = this.#startWrite()
      const leaseMs = this.#leaseMs(timing)
      const leastEndMs = this.#place && this.#request.store.now(timing.startedAt).earliest + leaseMs
      const reply = await this.#send(leaseMs, timing, hint)
      if (reply.outcome === 'queued') this.#place?.take(reply.place)
      if (reply.outcome === 'held' || reply.outcome === 'queued') return { held: reply }
      if (reply.outcome === 'acquired') {
        // Shorter than we asked for: it was handed over while our request was on its way.
        if (leastEndMs && reply.expiresAtMs < leastEndMs) return this.#receive(reply.fence, true)
        const where = this.#request.share ? 'shared' : this.#place?.taken ? 'queue' : undefined
        return this.#grant({ hint: where, reason: reply.tookOver ? 'took-over' : undefined, ...reply }, leaseMs, timing)
      }
      this.#changeOwner()
    }
    const record = await this.#reader.read()
    const inTheWay = record === 'unknown' ? undefined : this.#obstacleIn(record)
    if (record && record !== 'unknown' && inTheWay) return { held: { fence: record.fence, ...inTheWay } }
    const message = `The store took all new requests for the lock "${this.#request.name}" to be older than its last release: the clocks of its hosts disagree. Try again later.`
    throw new AlonceError('STORE_UNAVAILABLE', message, { key: this.#request.name, maybeApplied: false })
  }

  #startWrite(): Timing {
    this.#writes++
    return startTiming(this.#request.store.runtime.clock)
  }

  #leaseMs({ startedAt }: Timing): number {
    const { limit, leaseMs, store } = this.#request
    return limit.leaseMs(leaseMs, store.capabilities.minLeaseMs, startedAt)
  }

  #options({ startedAt, options }: Timing, onCopy?: () => void): SendOptions {
    const onRequest = (): void => {
      this.#onRequest()
      options.onRequest()
    }
    const timeoutMs = this.#request.limit.requestMs(startedAt)
    return { sentAt: startedAt, timeoutMs, onAnswer: options.onAnswer, onRequest, onCopy }
  }

  async #send(leaseMs: number, timing: Timing, hint: LockAcquire['hint']): Promise<Replies['lock.acquire']> {
    const { store, key, label, share } = this.#request
    const queueMs = this.#place?.signOfLifeMs(this.#leftMs(), this.#isBehindReaders)
    const command = { type: 'lock.acquire', key, owner: this.#owner, leaseMs, label, share, queueMs, hint } as const
    try {
      const onCopy = (): void => {
        this.#isPending = true
      }
      return await store.execute(command, this.#options(timing, onCopy))
    } catch (error) {
      if (!isAlonceError(error) || error.maybeApplied) {
        this.#isPending = true
        if (!this.#place?.taken) await this.#takeBack()
      }
      throw error
    }
  }

  async #grant({ fence, expiresAtMs, hint, reason }: Granted, leaseMs: number, timing: Timing): Promise<Won> {
    const { store, name, limit } = this.#request
    const answeredAt = timing.now()
    const leftMs = expiresAtMs - store.now(answeredAt).latest
    this.#place?.leave()
    if (leftMs >= leaseMs * MIN_SHARE_LEFT && !limit.isOver(answeredAt)) {
      const grant = {
        owner: this.#owner,
        isPending: this.#isPending,
        fence,
        expiresAtMs,
        sentAt: timing.startedAt,
        answeredAt,
        hint,
      }
      this.#isPending = false
      return { lock: new LeasedLock(this.#request, grant), reason }
    }
    await this.#takeBack()
    const { durationMs } = timing.elapsed()
    const message = `The lock "${name}" was granted for ${leaseMs} ms, but the answer took ${Math.round(durationMs)} ms and ${Math.round(leftMs)} ms are left of the lease, so it was given back. Use a leaseMs well above the store's latency.`
    throw new AlonceError('LEASE_EXPIRED', message, { key: name, fence })
  }

  /** It was handed over to us for a moment, and is claimed for a whole lease before the code runs. */
  async #receive(fence: Fence, expectsFollowers: boolean | undefined): Promise<Acquisition> {
    const { store, key } = this.#request
    const timing = this.#startWrite()
    const leaseMs = this.#leaseMs(timing)
    const reply = await store.execute({ type: 'lock.renew', key, owner: this.#owner, fence, leaseMs }, this.#options(timing))
    if (reply.outcome === 'renewed') {
      const hint = expectsFollowers ? 'queue' : undefined
      return this.#grant({ fence, expiresAtMs: reply.expiresAtMs, hint, reason: 'handed-over' }, leaseMs, timing)
    }
    if (reply.outcome === 'uncertain') await this.#takeBack()
    this.#changeOwner()
    return this.#write()
  }

  async #takeBack(): Promise<void> {
    await takeBack(this.#request, { owner: this.#owner, pending: this.#isPending }, this.#onRequest)
  }
}
