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

/** Whether it tells its caller that nothing was done. `otherwise` counts if the user's function fails. */
export function isRefusal({ claim, handle }: Refusing, value: unknown, otherwise = true): boolean {
  // Not as a method: one that has lost its own object must fail.
  const { isRefusal: ask } = claim.call.plan
  return !!askWithin(handle, () => askHook('isRefusal', () => ask?.(value), otherwise))
}

/** Payment Required: what providers say of a charge that they have not made. */
export const DECLINED = 402

/** Its own come first. p-retry has them in the error within, ky and got in the `response`. */
export const statusesOf = (error: unknown): number[] =>
  [() => error, () => unwrapped(error), () => Object(unwrapped(error)).response]
    .flatMap((part) => readable(() => [Object(part()).status, Object(part()).statusCode].map(Number)) ?? [])
    .filter(Boolean)

/**
 * Under a hold, a catch-all may have made this refusal of a charge's time-out. It is stored all the same: the function may as well have
 * refunded, and another attempt would ship. So somebody has to look.
 */
export function reportIfInDoubt(attempt: Refusing, value: unknown): void {
  const reason = attempt.claim.call.plan.hold && doubtOf(attempt)
  if (reason && isRefusal(attempt, value)) attempt.claim.report('refused-in-doubt', { reason })
}

/** The same for an error that is to be final, with or without a hold. Another attempt might charge again, so it stays so. */
export function reportErrorInDoubt(attempt: Refusing, error: unknown): void {
  const reason = readable(() => (comesOfAbort(unwrapped(error)) ? 'aborted' : !hasRun(error) && doubtOf(attempt)))
  if (reason) attempt.claim.report('refused-in-doubt', { reason })
}

function doubtOf({ claim, checkpoints }: Refusing): string | false {
  if (
    checkpoints.unknown
      .values()
      .some((error) => statusesOf(error)[0] !== DECLINED || readable(() => comesOfAbort(unwrapped(error))))
  )
    return 'unknown'
  if (checkpoints.hasUnreadable) return 'unreadable'
  if (checkpoints.isAtWork || checkpoints.wasLeftBehind) return 'still-running'
  // Without a look at the clocks, which would end a lease that its owner may still complete (V7).
  const { end } = claim.lease
  return end !== undefined && isEarly(end) && 'aborted'
}
