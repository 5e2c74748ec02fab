import { emitWarning } from '../../events.ts'
import type { Clock } from '../../runtime.ts'
import type { Rows } from '../rows/rows.ts'
import { isFault } from './hear.ts'

/** Longer than a restart, in milliseconds. */
const IDLE_MS = 60_000

/** The others hide that a member is misconfigured or gone, until one of them fails too: so that is said, once. */
export function watched(member: Rows, seat: number, clock: Clock): Rows {
  let isFaultTold = false
  /** Since when all of its writes have failed, by the monotonic clock. Infinity: that has been said. */
  let failingSinceMs: number | undefined
  const tellFault = (error: unknown): never => {
    if (isFault(error) && !isFaultTold) {
      isFaultTold = true
      emitWarning(`alonce: the quorum has to do without ${member.name}: ${error.message}`)
    }
    throw error
  }
  const failed = (): void => {
    failingSinceMs ??= clock.monotonic()
    if (clock.monotonic() - failingSinceMs < IDLE_MS) return
    failingSinceMs = Number.POSITIVE_INFINITY
    const remedy = 'Run: alonce doctor. If that finds nothing, restart this process.'
    emitWarning(`alonce: the quorum’s member ${seat + 1} (${member.name}) has taken no write for a minute. ${remedy}`)
  }
  return {
    ...member,
    load: (key) => member.load(key).catch(tellFault),
    async swap(key, version, next) {
      const answer = await member.swap(key, version, next).catch((error: unknown) => {
        failed()
        return tellFault(error)
      })
      if (answer.applied) failingSinceMs = undefined
      // Nobody else was first.
      else if (answer.row?.version === version) failed()
      return answer
    },
  }
}
