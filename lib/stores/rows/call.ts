import { AlonceError, isAlonceError } from '../../errors.ts'
import type { SendOptions } from '../../records/command.ts'
import type { Moment } from '../../records/time.ts'
import type { Runtime } from '../../runtime.ts'
import { Call, HELD_UP_MS } from '../call.ts'
import type { ServerClock } from '../server-clock.ts'
import type { Activity } from './activity.ts'
import { type Backlog, type Entry, PROBE_MS, type Rank, type Request } from './backlog.ts'
import { LARGE_BODY, MIN_CHARS_PER_MS, type NextRow, type Rows, type Seen, type Swapped, unanswered } from './rows.ts'
import { MAX_TURN_MS } from './turns.ts'

export interface Connection {
  readonly rows: Rows
  readonly clock: ServerClock
  readonly activity: Activity
  readonly backlog: Backlog
  readonly runtime: Runtime
  readonly requestTimeoutMs: number
  readonly totalTimeoutMs: number
}

/** How long a call stands in the line of a store that is overloaded, in milliseconds. That line would grow for ever. */
const MAX_CROWDED_MS = 9000

const DENIALS = /^STORE_(DENIED|NOT_FOUND|SCHEMA)$/

type Timed = Pick<Seen, 'now'>

/** Its clients leave it in the message. */
const REDIS_CODE = /^(?:OOM|READONLY|MISCONF|NOREPLICAS|LOADING|BUSY|MASTERDOWN|CLUSTERDOWN)\b/

/** For people who read no causes. Only the code: the message of a client may name hosts and users. */
function codeOf(error: unknown): string {
  const { message, code = REDIS_CODE.exec(message)?.[0] } = Object((error as Error).cause)
  return typeof code === 'string' && /^[A-Z0-9_]+$/.test(code) ? ` (${code})` : ''
}

/** Rows of your own may throw at once. */
function started<A>(request: () => Promise<A>): Promise<A> {
  try {
    return request()
  } catch (error) {
    return Promise.reject(error)
  }
}

/** One call of a store's method: what it sends to the database, and what it knows of the answers. */
export class RowsCall {
  /** See `Backlog`. */
  rank: Rank = 'begun'
  /** Of a call that has a place in the `Line`: it gives that up. */
  stepAside: (() => void) | undefined
  readonly #connection: Connection
  readonly #call: Call
  readonly #key: string | undefined
  readonly #mark: number
  #firstSentAtMs: number | undefined
  #sentAtMs = 0
  /** What a large row may take on a slow line. */
  #transferMs = 0
  #cause: unknown
  #contendedKey: string | undefined
  /** The last request was not sent: that was no try. */
  #heldBack: Request | undefined
  /** It has waited, and its next request goes out in any case. */
  #hasTurn = false
  #wasExcused = false
  #wasDenied = false
  #hasLooked = false
  #hasReadAgain = false
  #crowdedMs = 0
  /** The last word: who asks again hears the same. */
  #failure: AlonceError | undefined

  constructor(connection: Connection, options: SendOptions, key?: string) {
    this.#key = key
    this.#mark = connection.activity.mark
    this.#connection = connection
    this.#call = new Call(connection.runtime, connection.totalTimeoutMs, options)
    this.#firstSentAtMs = options.firstSentAtMs
  }

  /** It has waited for its turn at the row. For longer than that takes, the process stood still. */
  goOn(): this {
    this.#call.excuseDelay(this.#call.at.monotonic + MAX_TURN_MS)
    return this
  }

  /** The caller gets the answer only now, and must judge a new lease by this time. */
  arrive(): void {
    if (this.rank === 'new') this.#call.onAnswer()
  }

  /** Waits for its turn as long as its time lasts, and gets that time back if the line has moved. @throws AlonceError `STORE_UNAVAILABLE` */
  async standInLine(turn: Promise<void>, hasMoved: () => boolean): Promise<void> {
    const { backlog } = this.#connection
    const { served, crowded } = backlog
    if (this.#crowdedMs >= MAX_CROWDED_MS) await this.retryAfter(0, stillBusy(), true)
    const leftMs = this.#call.remainingMs
    const dueMs = this.#call.at.monotonic + leftMs
    await this.#call.wait(leftMs, turn)
    if (backlog.served > served && backlog.crowded > crowded) {
      this.#crowdedMs += leftMs
      // What has begun is served first, and that is no outage.
      this.#contendedKey ??= this.#key
    }
    // A line can't move while the process stands still. That counts once, or a busy process would not hear of an outage.
    const isExcused = !this.#wasExcused && this.#call.at.monotonic - dueMs > HELD_UP_MS
    this.#wasExcused ||= isExcused
    if (hasMoved() || isExcused) this.#call.extend(leftMs - this.#call.remainingMs)
    if (this.#call.remainingMs > 0) return
    // The caller's own time may end in a line that moves: that is no outage.
    if (hasMoved()) this.#contendedKey ??= this.#key
    await this.retryAfter(0, new Error('All connections were busy'), true)
  }

  /** @throws why the caller does not want it any more */
  onTurn(): void {
    this.#call.onTurn()
  }

  /** How long ago the database told its time, in milliseconds. */
  get clockAgeMs(): number {
    return this.#connection.clock.ageMs(this.#call.at)
  }

  /** The moment of the next sending. One that was refused for certain has never been. */
  moment(): Moment {
    const { at, resent } = this.#call
    const { earliest, latest } = this.#connection.clock.read(at)
    // Before our first answer nobody knows when it was first sent: it may be older than any tombstone.
    const first = this.#firstSentAtMs === Number.POSITIVE_INFINITY ? 0 : this.#firstSentAtMs
    this.#sentAtMs = first ?? latest
    return { earliest, latest, seed: latest, sentAtMs: this.#sentAtMs, resent }
  }

  async load(key: string): Promise<Seen> {
    const seen = await this.ask((rows) => rows.load(key))
    const { clock, requestTimeoutMs } = this.#connection
    // Where all answers are slow, the write still needs its time: given up, it would claim its key for nobody.
    if (this.rank === 'new' && !this.#hasLooked) this.#call.extend(Math.min(clock.roundTripMs, requestTimeoutMs))
    this.#hasLooked = true
    return this.#afresh(key, seen)
  }

  /**
   * An answer that is later than its time-out has met a standstill, and its request may have left only after that. By its time, all leases
   * would seem shorter by the standstill, and new ones become longer. So the row and the time are read again, once.
   */
  #afresh<A extends Seen>(key: string, answer: A): A | Promise<A> {
    const { clock, requestTimeoutMs } = this.#connection
    const isLarge = this.#transferMs > 0 || (answer.row?.body.length ?? 0) > LARGE_BODY
    if (clock.roundTripMs <= requestTimeoutMs + HELD_UP_MS || isLarge || this.#hasReadAgain) return answer
    this.#hasReadAgain = true
    return this.ask((rows) => rows.load(key)).then(({ row, now }) => ({ ...answer, row, now }))
  }

  async swap(key: string, version: number | undefined, next: Omit<NextRow, 'untilMs'>): Promise<Swapped> {
    const isFirstUpload = this.#transferMs === 0 && next.body.length > LARGE_BODY
    if (isFirstUpload) {
      this.#transferMs = next.body.length / MIN_CHARS_PER_MS
      this.#call.extend(this.#transferMs)
    }
    try {
      const { latest } = this.#connection.clock.read(this.#call.at)
      // A request that is answered in time is never too late, even if the clocks drift.
      const untilMs = Math.ceil(latest + this.#patienceMs + 2 * HELD_UP_MS)
      const asked = this.ask((rows) => rows.swap(key, version, { ...next, untilMs }), next.body.length)
      if (isFirstUpload && !this.#call.resent) this.#connection.activity.note(asked)
      const answer = await asked
      if (answer.applied === 'unknown') this.doubt()
      if (answer.applied !== true) return this.#afresh(key, answer)
      // What is written stands, whatever becomes of a second look; and a lease can't wait for one.
      return this.rank === 'renewal' ? answer : Promise.resolve(this.#afresh(key, answer)).catch(() => answer)
    } catch (error) {
      if (isAlonceError(error, 'STORE_UNAVAILABLE') && (error.maybeApplied ?? true)) this.doubt()
      throw error
    }
  }

  /** The last swap may have been applied, or may still be; or that of another call, which takes this one's step along. */
  doubt(): void {
    this.#call.resent = true
    this.#firstSentAtMs ??= this.#sentAtMs
  }

  /**
   * As `retryAfter`, for a denial that follows a write that may have been applied: the caller has to hear of that above all. And for one
   * that says it may pass: new work then has one more try, at once, for it holds up the line. Whatever follows is no outage, for the other
   * calls neither.
   */
  async retryDenied(ms: number, error: unknown, isLast: boolean): Promise<void> {
    if (!isAlonceError(error) || !DENIALS.test(error.code)) throw error
    this.#connection.activity.note()
    const isNew = !this.#call.resent && this.stepAside !== undefined
    if ((!this.#call.resent && !error.retryAfterMs) || (isNew && this.#wasDenied)) throw error
    this.#wasDenied = true
    if (!isNew) this.stepAside?.()
    await this.retryAfter(isNew ? 0 : ms, error, isLast).catch(() => {
      if (!this.#call.resent) throw error
      throw new AlonceError('STORE_UNAVAILABLE', error.message, { key: this.#key, cause: error, maybeApplied: true })
    })
  }

  /** As `retryAfter`, where the database answers and others are at work on the row: whatever follows is no outage. */
  giveWay(key: string, ms: number): Promise<void> {
    this.#contendedKey = key
    return this.retryAfter(ms)
  }

  /** Waits before another try. @throws AlonceError `STORE_UNAVAILABLE` if the time does not last until then, or this was the last */
  async retryAfter(ms: number, cause?: unknown, isLast = false): Promise<void> {
    this.#cause = cause ?? this.#cause
    if (isAlonceError(cause)) this.#contendedKey ??= cause.key
    this.#call.readClock()
    if (this.#heldBack) {
      this.#hasTurn = await this.#waitForRoom(this.#heldBack)
      if (this.#hasTurn) return
    } else if (!isLast && ms < this.#call.remainingMs) return this.#call.wait(ms)
    const { name } = this.#connection.rows
    const message = this.#cause
      ? `${name} did not serve the call in time${codeOf(this.#cause)}. Try again later.`
      : `Others kept changing the record in ${name}, or an open transaction has locked it. Try again later.`
    this.#failure ??= new AlonceError('STORE_UNAVAILABLE', message, {
      cause: this.#cause,
      key: this.#connection.activity.isSeenSince(this.#mark) ? this.#key : this.#contendedKey,
      maybeApplied: this.#call.resent,
    })
    throw this.#failure
  }

  /** The last request was not sent. */
  get isHeldBack(): boolean {
    return this.#heldBack !== undefined
  }

  /** `false`: its time was over first. If others were served meanwhile, this is no outage. */
  async #waitForRoom(request: Request): Promise<boolean> {
    const { backlog } = this.#connection
    const { served, heard } = backlog
    const call = this.#call
    const leftMs = call.remainingMs
    const { promise: turn, resolve } = Promise.withResolvers<void>()
    let hasRoom = false
    backlog.wait(request, resolve)
    while (!hasRoom && call.remainingMs > 0) {
      await call.wait(Math.min(PROBE_MS, Math.ceil(call.remainingMs)), turn)
      hasRoom = backlog.isCalled(request) || (call.remainingMs > 0 && backlog.admits(request, call.at.monotonic))
    }
    backlog.leave(request)
    if (backlog.served > served) this.#contendedKey ??= this.#key
    // After late answers too: if each went out with its last milliseconds, none would ever be in time.
    if (backlog.heard > heard) call.extend(leftMs - call.remainingMs)
    return hasRoom && call.remainingMs > 0
  }

  /** Sends one request and learns the time from its answer. @throws AlonceError */
  async ask<A extends Timed>(request: (rows: Rows) => Promise<A>, chars = 0): Promise<A> {
    const { rows, clock, backlog, requestTimeoutMs: timeoutMs } = this.#connection
    const sent = this.#call.at
    const asked = { key: this.#key, chars, rank: this.rank, timeoutMs }
    this.#heldBack = this.#hasTurn || backlog.admits(asked, sent.monotonic) ? undefined : asked
    this.#hasTurn = false
    if (this.#heldBack) throw unanswered(rows.name, stillBusy(), false)
    const entry = backlog.sent(asked, sent.monotonic)
    this.#call.onRequest()
    const { answer, settle } = await this.#inTime(
      started(() => request(rows)),
      entry,
    )
    const { earliest, latest } = answer.now
    clock.observe({ stampMs: earliest, spreadMs: latest - earliest, sent, received: this.#call.onAnswer() })
    // Once more: the process may have stood still since the answer came.
    settle(this.#call.at.monotonic)
    return answer
  }

  /** How long the next request may take. */
  get #patienceMs(): number {
    return Math.max(1, Math.min(this.#connection.requestTimeoutMs + this.#transferMs, this.#call.remainingMs))
  }

  /** Who does not wait for an answer any more does not know whether the request will be applied. */
  #inTime<A>(answer: Promise<A>, entry: Entry): Promise<{ readonly answer: A; settle(nowMs: number): void }> {
    const { rows, runtime, backlog } = this.#connection
    let settle: (nowMs: number) => void
    const settled = (how: 'answered' | 'failed') => (): void => {
      const nowMs = runtime.clock.monotonic()
      backlog[how](entry, nowMs)
      settle(nowMs)
    }
    answer.then(settled('answered'), settled('failed'))
    return new Promise((resolve, reject) => {
      const wait = (isExcused: boolean): void => {
        settle = this.#call.limit(this.#patienceMs, (isHeldUp) => {
          if (isHeldUp && !isExcused) return wait(true)
          backlog.giveUp(entry, this.#call.at.monotonic)
          reject(unanswered(rows.name, new Error('The answer took too long'), true))
        })
      }
      wait(false)
      // Rows of your own may let their driver's error out. What has begun must be sent again; for new work it is no outage.
      const fail = (error: unknown): void =>
        reject(isAlonceError(error) || this.rank === 'new' ? error : unanswered(rows.name, error, true))
      answer.then((value) => resolve({ answer: value, settle }), fail)
    })
  }
}

/** Named as a time-out, which it comes of. */
const stillBusy = (): Error =>
  Object.assign(new Error('The client is still busy with requests that were given up'), { name: 'TimeoutError' })
