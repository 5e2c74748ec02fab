import { isAlonceError } from '../errors.ts'
import type { LockRecord } from '../records/record.ts'
import { readClock } from '../stores/server-clock.ts'
import { isStale } from './back-off.ts'
import { elapsedMs, type LockRequest } from './request.ts'

/** Reads the lock's record for a waiter, and keeps how long the answers take. */
export class RecordReader {
  readonly #request: LockRequest
  readonly #onRequest: () => void
  #quickestMs = Number.POSITIVE_INFINITY
  /** How long the last answer took. */
  answerMs = 0

  constructor(request: LockRequest, onRequest: () => void) {
    this.#request = request
    this.#onRequest = onRequest
  }

  /** `unknown`: the store did not answer. */
  async read(): Promise<LockRecord | undefined | 'unknown'> {
    const { store, key, limit } = this.#request
    const sentAt = readClock(store.runtime.clock)
    try {
      const record = await store.read(key, { timeoutMs: limit.requestMs(sentAt), sentAt, onRequest: this.#onRequest })
      return record?.kind === 'lock' ? record : undefined
    } catch (error) {
      if (isAlonceError(error, 'STORE_UNAVAILABLE')) return 'unknown'
      throw error
    } finally {
      this.answerMs = elapsedMs(this.#request, sentAt.monotonic)
      this.#quickestMs = Math.min(this.#quickestMs, this.answerMs)
    }
  }

  /** Whether to read again before writing. */
  get isStale(): boolean {
    return isStale(this.answerMs, this.#quickestMs)
  }
}
