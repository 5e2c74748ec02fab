import type { Claim } from '../../idempotency/claim.ts'
import { marginMs } from '../../lease/lease.ts'
import type { Timer } from '../../runtime.ts'

/** Longer than a charge takes. Not for ever: the hang-up may be all that ends a call that hangs. */
const GRACE_MS = 120_000

/** Replays, or calls the handler, and before that `onRun`. */
export type Answering = (onRun?: (claim: Claim) => void) => Promise<Response>

/**
 * Routers give up when `request.signal` aborts, and the retry would charge beside the charge that goes on. So until there is an answer,
 * another signal stands in, which follows late. The request is not copied: frameworks know it by its class, its members and its identity.
 */
export async function outlivingClient(request: Request, timer: Timer, answer: Answering): Promise<Response> {
  const { signal } = request
  const own = Reflect.getOwnPropertyDescriptor(request, 'signal')
  const graces = [standIn(request, signal, timer)]
  const endGraces = (): void => {
    for (const end of graces) end()
  }
  try {
    return await answer((claim) => {
      // The wait for another attempt may have used up the first.
      if (signal?.aborted) graces.push(standIn(request, signal, timer))
      claim.lease.signal.addEventListener('abort', () => {
        const ms = stillAloneMs(claim)
        if (ms > 0) graces.push(timer.after(ms, endGraces, 'background'))
        else endGraces()
      })
    })
  } finally {
    if (own) Reflect.defineProperty(request, 'signal', own)
    else Reflect.deleteProperty(request, 'signal')
    endGraces()
  }
}

/** The record outlasts `timeoutMs`: no retry is at work yet, and a result would still be stored. */
function stillAloneMs(claim: Claim): number {
  const { lease, call } = claim
  return lease.end === 'deadline' ? lease.recordLeftMs(claim.startTiming().startedAt) - marginMs(call.plan.leaseMs) : 0
}

/** Gives the request a signal that follows this one after the grace. Returns what ends the grace. */
function standIn(request: Request, signal: AbortSignal | undefined, timer: Timer): () => void {
  const late = new AbortController()
  let hasGrace = true
  let cancel: (() => void) | undefined
  const follow = (): void => {
    if (!signal?.aborted) return
    const abort = (): void => late.abort(signal.reason)
    if (hasGrace) cancel = timer.after(GRACE_MS, abort, 'background')
    else abort()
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
