import { readable } from '../check.ts'
import type { AlonceError, ErrorDetails } from '../errors.ts'
import { askHook, emitWarning } from '../events.ts'
import type { Checkpoints } from './checkpoints.ts'
import type { Claim } from './claim.ts'
import { askWithin, type Operation } from './operation.ts'
import { uncertain } from './successor.ts'

/** What these need of an attempt. */
interface Refusing {
  readonly claim: Claim
  readonly handle: Operation
  readonly checkpoints: Checkpoints
}

/** Whether it tells its caller that nothing was done. `otherwise` counts if the user's function fails. */
export function isRefusal({ claim, handle }: Refusing, value: unknown, otherwise = true): boolean {
  // Not as a method: one that has lost its own object must fail.
  const { isRefusal: ask } = claim.call.plan
  return !!askWithin(handle, () => askHook('isRefusal', () => ask?.(value), otherwise))
}

/** No other status tells a provider's definite "no" from a ledger's 404 after the charge. */
const DECLINED = 402

export const statusesOf = (error: unknown): number[] =>
  readable(() => [Object(error).status, Object(error).statusCode].map(Number)) ?? []

/**
 * Under a hold: whether the function or a step was cut off, and may have paid. A catch-all makes a refusal of that too. A later step
 * shows that the function has dealt with an error, as by a refund; unless it answers with that error's `status`, as frameworks do.
 */
export function mayHavePaid(attempt: Refusing, status?: number): boolean {
  const { call, lease } = attempt.claim
  if (!call.plan.hold) return false
  const { unknown, dealtWith, isAtWork } = attempt.checkpoints
  const isOpen = ([name, error]: [string, unknown]): boolean => {
    const own = statusesOf(error)
    return !own.includes(DECLINED) && (!dealtWith.has(name) || own.includes(status ?? 0))
  }
  return lease.hasEndedEarly || isAtWork || unknown.entries().some(isOpen)
}

let hasWarned = false

/** In place of such a refusal. One that is true would meet this in every attempt, and behind HTTP nobody sees the error. */
export function misleading(details: ErrorDetails): AlonceError {
  if (!hasWarned)
    emitWarning('alonce: a refusal stays held: a step or the lease was cut off. Catch a definite error within its step')
  hasWarned = true
  return uncertain(details)
}
