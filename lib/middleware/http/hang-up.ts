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
  const standIn = new AbortController()
  let hasGrace = true
  let cancel: (() => void) | undefined
  const follow = (): void => {
    if (!signal?.aborted) return
    const abort = (): void => standIn.abort(signal.reason)
    // A time-out is the application's own wish.
    if (!hasGrace || signal.reason?.name === 'TimeoutError') abort()
    else cancel = timer.after(GRACE_MS, abort, 'background')
  }
  const endGrace = (): void => {
    hasGrace = false
    cancel?.()
    follow()
  }
  signal?.addEventListener?.('abort', follow, { once: true })
  follow()
  const own = Reflect.getOwnPropertyDescriptor(request, 'signal')
  Reflect.defineProperty(request, 'signal', { value: standIn.signal, configurable: true, writable: true })
  try {
    return await answer(() => {
      // After the lease, the retry may be at work.
      currentOperation().signal.addEventListener('abort', endGrace)
      return run()
    })
  } finally {
    if (own) Reflect.defineProperty(request, 'signal', own)
    else Reflect.deleteProperty(request, 'signal')
    endGrace()
  }
}
