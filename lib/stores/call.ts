import type { SendOptions } from '../records/command.ts'
import type { ClockReading } from '../records/time.ts'
import { atMost, type Runtime } from '../runtime.ts'
import { readClock } from './server-clock.ts'

/** Those in front have sent their requests in vain by then: the store is away. */
const MAX_LINE_MS = 10_000
/** A timer that comes later than this was held up by the process itself. The answer may be there already. */
export const HELD_UP_MS = 100

/** An open connection that times out fails with the code of the last ICMP message, as if it had never been made. */
export const wasConnected = (error: unknown): boolean => ['read', 'write'].includes(Object(error).syscall)

/** One call of the store: its time, and whether something of it may have been applied already. */
export class Call {
  readonly runtime: Runtime
  /** When the caller's own time is over. */
  readonly #endMs: number
  #deadlineMs: number
  /** Requests that are under way together are late by the same delay. */
  #excusedUntilMs = 0
  #wasHeldUp = false
  readonly #options: SendOptions
  /** The clocks as they were last read: when the call began, at each answer and after each pause. */
  at: ClockReading
  /** A write of this command was sent whose outcome we don't know. */
  resent: boolean
  /** Of the record that it is about. An error names it when the store has refused, so that nobody takes that for an outage. */
  key: string | undefined
  /** It is of a lock or an operation whose lease is running: in a line, it goes before new work. */
  hasBegun = false
  /** When the store's time was taken that its requests now carry. */
  timedAt: ClockReading | undefined

  constructor(runtime: Runtime, totalTimeoutMs: number, options: SendOptions) {
    this.runtime = runtime
    this.#options = options
    this.at = options.sentAt ?? readClock(runtime.clock)
    this.#endMs = this.at.monotonic + (options.timeoutMs ?? Number.POSITIVE_INFINITY)
    this.#deadlineMs = Math.min(this.#endMs, this.at.monotonic + totalTimeoutMs)
    this.resent = options.resent ?? false
  }

  get remainingMs(): number {
    return this.#deadlineMs - this.at.monotonic
  }

  /** What is left of the caller's own time. */
  get callersMs(): number {
    return this.#endMs - this.at.monotonic
  }

  readClock(): ClockReading {
    this.at = readClock(this.runtime.clock)
    return this.at
  }

  /** Waits for `ms`, or until `work` has ended. */
  async wait(ms: number, work?: Promise<unknown>): Promise<void> {
    const dueMs = this.at.monotonic + ms
    await atMost(this.runtime.timer, ms, work)
    this.excuseDelay(dueMs)
  }

  /** Waits for a socket. That says nothing of the store, so its time does not count, but for the caller's own. */
  async standInLine(turn: Promise<void>): Promise<void> {
    const leftMs = this.remainingMs
    const waitMs = (): number => Math.min(MAX_LINE_MS, this.#endMs - this.at.monotonic)
    const dueMs = this.at.monotonic + waitMs()
    await this.wait(waitMs(), turn)
    // A line can't move while the process stands still.
    if (this.at.monotonic - dueMs > HELD_UP_MS) await this.wait(waitMs(), turn)
    this.#deadlineMs = Math.min(this.#endMs, this.at.monotonic + leftMs)
  }

  /** For what says nothing of the store. The caller's own time stays as it is. */
  extend(ms: number): void {
    this.#deadlineMs = Math.min(this.#endMs, this.#deadlineMs + ms)
  }

  /** A timer was due at `dueMs`. If it comes late, the process stood still, and that says nothing of the store either. */
  excuseDelay(dueMs: number): void {
    const now = this.readClock().monotonic
    this.extend(Math.max(0, now - Math.max(dueMs, this.#excusedUntilMs)))
    this.#excusedUntilMs = now
  }

  /**
   * Gives a request `ms`, and excuses a standstill of the process beyond that. `onTimeout` hears whether there was one: then the
   * request may have left only now, or its answer lie in the socket.
   *
   * @returns what to call with the time at which the request has settled: after a standstill, sockets may be read before timers fire
   */
  limit(ms: number, onTimeout: (isHeldUp: boolean) => void): (nowMs: number) => void {
    let dueMs = this.at.monotonic + ms
    const excuse = (): boolean => {
      this.excuseDelay(dueMs)
      const isHeldUp = this.at.monotonic - dueMs > HELD_UP_MS
      // Only the first standstill gives back all of a request's time, or a busy process would not hear of an outage.
      if (isHeldUp && !this.#wasHeldUp) this.extend(ms)
      this.#wasHeldUp ||= isHeldUp
      dueMs = Number.POSITIVE_INFINITY
      return isHeldUp
    }
    const cancel = this.runtime.timer.after(ms, () => onTimeout(excuse()))
    return (nowMs) => {
      cancel()
      if (nowMs > dueMs) excuse()
    }
  }

  /** Large values go out, or have arrived. */
  onUpload(isUnderWay: boolean): void {
    this.#options.onUpload?.(isUnderWay)
  }

  /** Its wait in line is over. @throws why the caller does not want it any more */
  onTurn(): void {
    this.#options.onTurn?.(this.at)
  }

  /** An HTTP request goes out. */
  onRequest(): void {
    this.#options.onRequest?.()
  }

  /** An HTTP request was answered. */
  onAnswer(): ClockReading {
    const at = this.readClock()
    this.#options.onAnswer?.(at)
    return at
  }
}
