import { askHook, emitWarning } from '../events.ts'
import type { Checkpoints } from './checkpoints.ts'
import type { Claim } from './claim.ts'
import { askWithin, type Operation } from './operation.ts'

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

let hasWarned = false

/**
 * Under a hold, a catch-all may have made this refusal of a charge's time-out. It is stored all the same: the function may as well have
 * refunded, and another attempt would ship.
 */
export function warnIfUnfounded(attempt: Refusing, value: unknown): void {
  const { call, lease } = attempt.claim
  if (hasWarned || !call.plan.hold) return
  const { unknown, isAtWork } = attempt.checkpoints
  hasWarned = (lease.hasEndedEarly || isAtWork || unknown.size > 0) && isRefusal(attempt, value, false)
  if (hasWarned) emitWarning(`alonce: ${call.key} is refused for good, though a step may have paid: let unknown errors out`)
}
