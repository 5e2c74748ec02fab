import { askHook } from '../events.ts'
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
export const isRefusal = ({ claim, handle }: Refusing, value: unknown, otherwise = true): boolean =>
  !!askWithin(handle, () => askHook('isRefusal', () => claim.call.plan.isRefusal?.(value), otherwise))

/** Under a hold: whether the function or a step was cut off, and may have paid. A catch-all makes a refusal of that too. */
export function mayHavePaid(attempt: Refusing, isDecline?: (error: unknown) => unknown): boolean {
  const { call, lease } = attempt.claim
  return call.plan.hold && (lease.hasEndedEarly || attempt.checkpoints.unknown.values().some((error) => !isDecline?.(error)))
}
