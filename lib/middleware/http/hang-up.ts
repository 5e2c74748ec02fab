import { isAlonceError } from '../../errors.ts'
import type { Attempt } from '../../idempotency/attempt.ts'
import { marginMs } from '../../lease/lease.ts'
import type { Timer } from '../../runtime.ts'

/** Longer than a charge takes. Not for ever: the hang-up may be all that ends a call that hangs. */
const GRACE_MS = 120_000

/** Replays, or calls the handler, and before that `onRun`. */
export type Answering = (onRun?: (attempt: Attempt) => void) => Promise<Response>

/**
 * Routers give up when `request.signal` aborts, and the retry would charge beside the charge that goes on. So until there is an answer,
 * another signal stands in, which follows late. The request is not copied: frameworks know it by its class, its members and its identity.
 */
export async function outlivingClient(request: Request, timer: Timer, answer: Answering): Promise<Response> {
  const { signal } = request
  const own = Reflect.getOwnPropertyDescriptor(request, 'signal')
  const graces: Grace[] = []
  const standIn = (): void => {
    const grace = new Grace(signal, timer)
    graces.push(grace)
    Reflect.defineProperty(request, 'signal', { value: grace.signal, configurable: true, writable: true })
    // A proxy of h3 remembers what was read, until it is assigned.
    Reflect.set(request, 'signal', grace.signal)
  }
  standIn()
  try {
    return await answer((attempt) => {
      // The wait for another attempt may have used up the first.
      if (signal?.aborted) standIn()
      for (const grace of graces) grace.endWith(attempt)
    })
  } finally {
    // Otherwise another wrapped handler is at work on this request.
    if (request.signal === graces.at(-1)?.signal) {
      Reflect.set(request, 'signal', signal)
      if (own) Reflect.defineProperty(request, 'signal', own)
      else Reflect.deleteProperty(request, 'signal')
    }
    for (const grace of graces) grace.close()
  }
}

/** The time for which an abort is withheld. */
class Grace {
  readonly #controller = new AbortController()
  /** Follows the source when the grace has ended. */
  readonly signal: AbortSignal = this.#controller.signal
  readonly #timer: Timer
  readonly #cancels: (() => void)[] = []
  #source: AbortSignal | undefined
  #attempt: Attempt | undefined
  #hasEnded = false

  constructor(source: AbortSignal | undefined, timer: Timer) {
    this.#source = source
    this.#timer = timer
    // The end of a lock is no hang-up.
    const onAbort = (): void => this.#endIn(isAlonceError(source?.reason) ? 0 : GRACE_MS)
    if (source?.aborted) onAbort()
    else source?.addEventListener?.('abort', onAbort)
    this.#cancels.push(() => source?.removeEventListener?.('abort', onAbort))
  }

  /** After the record's lease, the retry may be at work. That lease may outlast `timeoutMs`, and a result would still be stored. */
  endWith(attempt: Attempt): void {
    this.#attempt = attempt
    const { claim } = attempt
    const { lease, call } = claim
    const leftMs = (): number =>
      lease.end === 'deadline' ? lease.recordLeftMs(claim.startTiming().startedAt) - marginMs(call.plan.leaseMs) : 0
    lease.signal.addEventListener('abort', () => lease.hasEndedEarly && this.#endIn(leftMs()))
    // After a pause, the timers may not have fired yet.
    this.signal.throwIfAborted = () => {
      lease.look()
      if (lease.hasEndedEarly && leftMs() <= 0) this.#end()
      if (this.signal.aborted) throw this.signal.reason
    }
  }

  /** The signal stays as it is. After the answer, an abort would break its body, or undo what is stored or what the retry does. */
  close(): void {
    this.#source = undefined
    for (const cancel of this.#cancels) cancel()
  }

  #end(): void {
    this.#hasEnded = true
    // Not while the answer is being stored.
    if (this.#source?.aborted && this.#attempt?.isAtWork !== false) this.#controller.abort(this.#source.reason)
  }

  #endIn(ms: number): void {
    if (this.#hasEnded || ms <= 0) this.#end()
    else this.#cancels.push(this.#timer.after(ms, () => this.#end(), 'background'))
  }
}
