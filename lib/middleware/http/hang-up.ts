import { currentOperation } from '../../idempotency/operation.ts'
import type { Timer } from '../../runtime.ts'

/** Longer than a charge takes. Not for ever: the hang-up may be all that ends a call that hangs. */
const GRACE_MS = 120_000

export type Run = () => Promise<Response>

interface Serving {
  readonly timer: Timer
  readonly run: Run
  /** Replays, or calls what it gets within an operation. */
  readonly answer: (run: Run) => Promise<Response>
}

/**
 * Routers give up when `request.signal` aborts, and the retry would charge beside the charge that goes on. So until there is an answer,
 * another signal stands in, which follows late. The request is not copied: frameworks know it by its class, its members and its identity.
 */
export async function outlivingClient(request: Request, { timer, run, answer }: Serving): Promise<Response> {
  const { signal } = request
  const own = Reflect.getOwnPropertyDescriptor(request, 'signal')
  const graces = [standIn(request, signal, timer)]
  const endGraces = (): void => {
    for (const end of graces) end()
  }
  try {
    return await answer(() => {
      // The wait for another attempt may have used up the first.
      if (signal?.aborted) graces.push(standIn(request, signal, timer))
      // After the lease, the retry may be at work.
      currentOperation().signal.addEventListener('abort', endGraces)
      return run()
    })
  } finally {
    if (own) Reflect.defineProperty(request, 'signal', own)
    else Reflect.deleteProperty(request, 'signal')
    endGraces()
  }
}

/** Gives the request a signal that follows this one after the grace. Returns what ends the grace. */
function standIn(request: Request, signal: AbortSignal | undefined, timer: Timer): () => void {
  const late = new AbortController()
  let hasGrace = true
  let cancel: (() => void) | undefined
  const follow = (): void => {
    if (!signal?.aborted) return
    const abort = (): void => late.abort(signal.reason)
    // A time-out is the application's own wish.
    if (!hasGrace || signal.reason?.name === 'TimeoutError') abort()
    else cancel = timer.after(GRACE_MS, abort, 'background')
  }
  signal?.addEventListener?.('abort', follow, { once: true })
  follow()
  Reflect.defineProperty(request, 'signal', { value: late.signal, configurable: true, writable: true })
  return () => {
    hasGrace = false
    cancel?.()
    follow()
  }
}
