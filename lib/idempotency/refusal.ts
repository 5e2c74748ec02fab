import { hasRun, readable } from '../check.ts'
import { askHook } from '../events.ts'
import { comesOfAbort, isEarly, unwrapped } from '../lease/ended.ts'
import type { Checkpoints } from './checkpoints.ts'
import type { Claim } from './claim.ts'
import { askWithin, type Operation } from './operation.ts'

/** What these need of an attempt. */
interface Refusing {
  readonly claim: Claim
  readonly handle: Operation
  readonly checkpoints: Checkpoints
}

/** Why a refusal may hide an effect. */
export type Doubt = 'unknown' | 'unreadable' | 'still-running' | 'aborted' | false

/** Whether it tells its caller that nothing was done. `otherwise` counts if the user's function fails. */
export function isRefusal({ claim, handle }: Refusing, value: unknown, otherwise = true): boolean {
  // Not as a method: one that has lost its own object must fail.
  const { isRefusal: ask } = claim.call.plan
  return !!askWithin(handle, () => askHook('isRefusal', () => ask?.(value), otherwise))
}

/** Payment Required: what providers say of a charge that they have not made. */
export const DECLINED = 402

export const statusesOf = (error: unknown): number[] =>
  readable(() => [Object(error).status, Object(error).statusCode].map(Number)) ?? []

/**
 * Under a hold, a catch-all may have made this refusal of a charge's time-out. It is stored all the same: the function may as well have
 * refunded, and another attempt would ship. So somebody has to look.
 */
export function reportIfInDoubt(attempt: Refusing, value: unknown): void {
  const reason = attempt.claim.call.plan.hold && doubtOf(attempt)
  if (reason && isRefusal(attempt, value, false)) attempt.claim.report('refused-in-doubt', { reason })
}

/** The same for an error that is to be final, with or without a hold. To be asked when it is thrown: its steps are awaited after that. */
export const doubtOfError = (attempt: Refusing, error: unknown): Doubt =>
  readable(() => (comesOfAbort(unwrapped(error)) ? 'aborted' : !hasRun(error) && doubtOf(attempt))) ?? false

function doubtOf({ claim, checkpoints }: Refusing): Doubt {
  if (checkpoints.unknown.values().some((error) => !statusesOf(error).includes(DECLINED))) return 'unknown'
  if (checkpoints.hasUnreadable) return 'unreadable'
  // Without a look at the clocks, which would end a lease that its owner may still complete (V7).
  const { end } = claim.lease
  return checkpoints.isAtWork ? 'still-running' : end !== undefined && isEarly(end) && 'aborted'
}
