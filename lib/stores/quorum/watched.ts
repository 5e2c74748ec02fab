import { emitWarning } from '../../events.ts'
import type { Clock } from '../../runtime.ts'
import type { Rows } from '../rows/rows.ts'
import { isFault } from './hear.ts'

/** Longer than a restart, in milliseconds. */
const IDLE_MS = 60_000

/** A full disk may still take updates, such as a leader's renewals. */
type Write = 'insert' | 'update'

/** The others hide that a member is misconfigured or gone, until one of them fails too: so that is said, once. */
export function watched(member: Rows, seat: number, clock: Clock): Rows {
  let isFaultTold = false
  /** Since when all of its writes of a kind have failed, by the monotonic clock. */
  const failingSinceMs = new Map<Write, number>()
  let toldAtMs = Number.NEGATIVE_INFINITY
  const tellFault = (error: unknown): never => {
    if (isFault(error) && !isFaultTold) {
      isFaultTold = true
      emitWarning(`alonce: the quorum has to do without ${member.name}: ${error.message}`)
    }
    throw error
  }
  const failed = (write: Write): void => {
    const nowMs = clock.monotonic()
    const sinceMs = failingSinceMs.getOrInsert(write, nowMs)
    if (nowMs - sinceMs < IDLE_MS || toldAtMs > sinceMs) return
    toldAtMs = nowMs
    const remedy = 'Run: alonce doctor. If that finds nothing, look at its disk, and then restart this process.'
    emitWarning(`alonce: the quorum’s member ${seat + 1} (${member.name}) has refused writes for a minute. ${remedy}`)
  }
  return {
    ...member,
    load: (key) => member.load(key).catch(tellFault),
    async swap(key, version, next) {
      const write = version === undefined ? 'insert' : 'update'
      const answer = await member.swap(key, version, next).catch((error: unknown) => {
        failed(write)
        return tellFault(error)
      })
      if (answer.applied) failingSinceMs.delete(write)
      // Nobody else was first.
      else if (answer.row?.version === version) failed(write)
      return answer
    },
  }
}
