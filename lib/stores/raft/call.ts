import { AlonceError, isAlonceError } from '../../errors.ts'
import type { SendOptions } from '../../records/command.ts'
import { backOffMs } from '../../runtime.ts'
import { Call } from '../call.ts'
import type { CallSettings } from '../call-options.ts'
import type { ServerClock } from '../server-clock.ts'
import { type Answer, BYTES_PER_MS, type Link, MAX_RESULT_BYTES, type RequestKind, type Unanswered } from './protocol.ts'
import { type Failure, failureError } from './refusals.ts'
import type { Uploads } from './uploads.ts'

export interface Server extends CallSettings {
  readonly link: Link
  readonly clock: ServerClock
  readonly silence: Silence
  readonly uploads: Uploads
}

/** Short, so that a call finds a server that has restarted. */
const FAILURE_MS = [25, 400] as const
const MIN_PAUSE_MS = 5
/** Of a call's time. A request that had less was sent again, perhaps on a connection that is just beginning. */
const WAITED_SHARE = 2 / 3
/** A connection that talks, but for so long has answered nothing in time, gets a rival, which may take another path. */
const MAX_LATE_MS = 10_000

/**
 * Calls that have little time left tell a silence only together. If each ended the connection by itself, a busy process would never get
 * a new one through its handshake.
 */
export class Silence {
  #since: { readonly heard: number; readonly ms: number } | undefined
  #lateSinceMs: number | undefined

  /** A request has heard nothing between these times of the monotonic clock. */
  isTooLong(heard: number, { fromMs, forMs }: { fromMs: number; forMs: number }, mostMs: number): boolean {
    if (this.#since?.heard !== heard) this.#since = { heard, ms: fromMs }
    const isTooLong = Math.max(0, fromMs - this.#since.ms) + forMs >= mostMs
    if (isTooLong) this.#since = undefined
    return isTooLong
  }

  /** A request was given up while late answers to others came. */
  isLateTooLong(nowMs: number): boolean {
    this.#lateSinceMs ??= nowMs
    const isTooLong = nowMs - this.#lateSinceMs >= MAX_LATE_MS
    if (isTooLong) this.answered()
    return isTooLong
  }

  /** In time, or by the end of the connection. */
  answered(): void {
    this.#lateSinceMs = undefined
  }
}

/** One call of a store's method: its requests, and the pauses between them. */
export class ServerCall extends Call {
  readonly #server: Server
  readonly #retryMs: number
  #failingSinceMs: number | undefined
  #failures = 0
  #excusableBytes = MAX_RESULT_BYTES
  #hasMetUpload = false

  /** `retryMs`: for how long after its first failure it tries again. */
  constructor(server: Server, options: SendOptions, retryMs: number = Number.POSITIVE_INFINITY) {
    super(server.runtime, server.totalTimeoutMs, options)
    this.#server = server
    this.#retryMs = retryMs
  }

  /** A large answer or request has filled the line while this call waited. */
  get hasMetTransfer(): boolean {
    return this.#hasMetUpload || this.#excusableBytes < MAX_RESULT_BYTES
  }

  /** Asks what changes nothing, until it is answered. `key`: for an error that tells of no outage. @throws AlonceError */
  async query(kind: RequestKind, body: Uint8Array, key?: string): Promise<Uint8Array> {
    for (;;) {
      const answer = await this.ask(kind, body, this.#server.requestTimeoutMs)
      if (answer.outcome === 'done') return answer.body
      await this.pauseAfter({ ...(answer as Failure), key: this.hasMetTransfer ? key : undefined })
    }
  }

  /** Sends one request and learns the time from its answer. A connection that says nothing for `silenceMs` is ended. */
  ask(kind: RequestKind, body: Uint8Array, silenceMs: number): Promise<Answer | Unanswered> {
    const { link, clock, silence, uploads } = this.#server
    const { heard } = link
    const sent = this.at
    this.onRequest()
    uploads.add(this, body.byteLength)
    return new Promise((resolve) => {
      const giveUp = link.send(kind, body, (answer) => {
        uploads.answered(this)
        silence.answered()
        if (answer.outcome !== 'unanswered' && answer.time) {
          const { earliest, latest } = answer.time
          clock.observe({ stampMs: earliest, spreadMs: latest - earliest, sent, received: this.onAnswer() })
        }
        // Last, for it excuses a standstill of the process up to here.
        stopWatching()
        resolve(answer)
      })
      const stopWatching = this.#watch(silenceMs, (isSilent) => {
        const cause = Object.assign(new Error('The answer took too long'), { code: 'ETIMEDOUT' })
        const wasSent = giveUp()
        resolve({ outcome: 'unanswered', cause, wasSent })
        const hasWaited = this.at.monotonic - sent.monotonic >= this.#server.totalTimeoutMs * WAITED_SHARE
        const isLate =
          link.heard !== heard && !(this.#hasMetUpload || link.awaitsLarge) && silence.isLateTooLong(this.at.monotonic)
        if (uploads.giveUp(this, wasSent ? body.byteLength : 0, hasWaited) || isSilent) link.reset(cause)
        else if (isLate) link.tryAnother?.(this.#server.requestTimeoutMs)
      })
    })
  }

  /** A connection loses no single request. So while anything arrives, to wait is better than to send again. */
  #watch(silenceMs: number, onTimeout: (isSilent: boolean) => void): () => void {
    const { link, silence, uploads } = this.#server
    let settle: (nowMs: number) => void
    const wait = (heard: number, isExcused: boolean): void => {
      const quiet = { fromMs: this.at.monotonic, forMs: Math.max(1, Math.min(silenceMs, this.remainingMs)) }
      const { downloadedBytes = 0 } = link
      settle = this.limit(quiet.forMs, (isHeldUp) => {
        this.#excuseDownload(downloadedBytes)
        this.#hasMetUpload ||= link.heard !== heard && uploads.hasLarge
        if (isHeldUp && !isExcused) wait(link.heard, true)
        else if (link.heard !== heard && this.remainingMs > 0) wait(link.heard, false)
        else onTimeout(link.heard === heard && silence.isTooLong(heard, quiet, silenceMs))
      })
    }
    wait(link.heard, false)
    return () => settle(this.runtime.clock.monotonic())
  }

  #excuseDownload(bytesBefore: number): void {
    const bytes = Math.min(this.#excusableBytes, Math.max(0, (this.#server.link.downloadedBytes ?? 0) - bytesBefore))
    this.#excusableBytes -= bytes
    this.extend(bytes / BYTES_PER_MS)
  }

  /** Waits before another try. @throws AlonceError if none can help, or the time does not last until then */
  async pauseAfter(failure: Failure): Promise<void> {
    const { cause, retryAfterMs = 0 } = failure
    const maybeApplied = this.resent
    if (isAlonceError(cause)) throw new AlonceError(cause.code, cause.message, { maybeApplied })
    const error = failureError(this.#server.link.name, failure, maybeApplied)
    const nowMs = this.readClock().monotonic
    this.#failingSinceMs ??= nowMs
    const failingMs = nowMs - this.#failingSinceMs
    // An election is over in a moment, and nobody should be much later than it.
    const mostMs = this.#server.link.hasOthers ? MIN_PAUSE_MS + failingMs / 8 : Number.POSITIVE_INFINITY
    const ms = Math.max(retryAfterMs, Math.min(mostMs, backOffMs(this.runtime.random, this.#failures++, FAILURE_MS)))
    if (error.code !== 'STORE_UNAVAILABLE' || ms >= this.remainingMs || failingMs + ms > this.#retryMs) throw error
    await this.wait(Math.floor(ms))
  }
}
