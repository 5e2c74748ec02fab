import { AlonceError, isAlonceError } from '../../errors.ts'
import type { Runtime } from '../../runtime.ts'
import { HELD_UP_MS } from '../call.ts'

export interface Question<A> {
  readonly majority: number
  /** Whether these answers, at least a majority, settle the question. */
  enough(answers: readonly A[]): boolean
  /** How long to wait for a majority, in milliseconds. */
  readonly timeoutMs: number
  /** The least that the others get once a majority has answered: a Redis is faster than a PostgreSQL that waits for its disk. */
  readonly patienceMs: number
  /** Counts as the time that the majority has taken, if it is longer. */
  readonly majorityMs?: number
}

export interface Heard<A> {
  readonly answers: readonly A[]
  readonly errors: readonly unknown[]
  /** How long it took until a majority had answered. */
  readonly majorityMs: number
}

/**
 * Waits until the answers settle the question. If a majority has answered and they don't, the others get as long again: so a database
 * that hangs costs a round trip, and not its time-out. Answers that come later are not missed.
 */
export function hear<A>(asked: readonly Promise<A>[], question: Question<A>, { clock, timer }: Runtime): Promise<Heard<A>> {
  const { majority, enough, timeoutMs, patienceMs } = question
  const answers: A[] = []
  const errors: unknown[] = []
  const sinceMs = clock.monotonic()
  let majorityMs = 0
  return new Promise((resolve) => {
    const done = (): void => {
      cancel()
      resolve({ answers: [...answers], errors: [...errors], majorityMs })
    }
    let cancel = timer.after(timeoutMs, () => {
      // That the process stood still says nothing of the members: they get their time once more.
      if (clock.monotonic() - sinceMs > timeoutMs + HELD_UP_MS) cancel = timer.after(timeoutMs, done)
      else done()
    })
    const look = (): void => {
      const isLast = answers.length + errors.length === asked.length
      if (isLast || (answers.length >= majority && enough(answers))) {
        done()
        return
      }
      if (answers.length !== majority) return
      const tookMs = clock.monotonic() - sinceMs
      cancel()
      cancel = timer.after(
        Math.min(Math.max(patienceMs, tookMs, 2 * (question.majorityMs ?? 0) - tookMs), timeoutMs - tookMs),
        done,
      )
    }
    for (const one of asked) {
      one.then(
        (answer) => {
          if (answers.push(answer) === majority) majorityMs = clock.monotonic() - sinceMs
          look()
        },
        (error) => {
          errors.push(error)
          look()
        },
      )
    }
  })
}

/** Whether the request was not applied, and never will be. */
export const isRefusal = (error: unknown): boolean => isAlonceError(error) && error.maybeApplied === false

/** The member is there, and others are at work on its row or file: that is no outage. */
export const isBusy = (error: unknown): boolean => isAlonceError(error, 'STORE_UNAVAILABLE') && error.key !== undefined

/** Somebody has to mend it: a table is missing, or a permission. */
export const isFault = (error: unknown): error is AlonceError => isAlonceError(error) && error.code !== 'STORE_UNAVAILABLE'

/** One member's fault need not last for the quorum: another may come back. So a result is sent again. */
export const passing = ({ code, message, cause, key, option, maybeApplied }: AlonceError): AlonceError =>
  new AlonceError(code, message, { cause, key, option, maybeApplied, retryAfterMs: 1000 })
