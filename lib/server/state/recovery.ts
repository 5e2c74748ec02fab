import { invariant } from '../../errors.ts'
import type { Command, Reply, Transitioned } from '../../records/command.ts'
import { crashedIn } from '../../records/operation-rules.ts'
import type { AlonceRecord, Fence, OnceRecord } from '../../records/record.ts'
import type { Moment } from '../../records/time.ts'
import { transition } from '../../records/transition.ts'
import type { Refused } from '../../stores/raft/codec.ts'
import type { Marks } from './marks.ts'

/**
 * A backup lacks the grants that came after it. Their holders may still be at work, resources have seen their fences, and the holders
 * that the backup knows may have been replaced by them.
 */

const FENCE_GAP = 2 ** 32
const MIN_WAIT_MS = 60_000
/** More than a cluster can write, so the wall clock outruns its fences. They stay safe integers until the year 2255. */
const FENCES_PER_MS = 1000

export interface Recovery {
  /** The cluster time at which the new cluster begins. */
  readonly timeMs: number
  /** Epoch milliseconds: all that tells a second restore of a backup from the first. */
  readonly wallMs: number
}

export function recovered(marks: Marks, { timeMs, wallMs }: Recovery): Marks {
  const recoveries = marks.recoveries + 1
  const byBackup = Math.max(marks.highest, marks.timeMs) + FENCE_GAP
  const floor = Math.max(byBackup, Math.floor(wallMs) * FENCES_PER_MS + recoveries * FENCE_GAP)
  invariant(Number.isSafeInteger(floor + FENCE_GAP), () => `a clock at ${wallMs} leaves no room for fences`)
  invariant(timeMs >= marks.timeMs, () => `cluster time goes back from ${marks.timeMs} to ${timeMs}`)
  const grantsFromMs = timeMs + Math.ceil(Math.max(MIN_WAIT_MS, marks.longestTodayMs, marks.longestYesterdayMs))
  return { ...marks, timeMs, dayBeganMs: timeMs, recoveries, floor, highest: floor, grantsFromMs, leasesEndMs: grantsFromMs }
}

/**
 * The new cluster begins at the wall clock's time, and the old one's had fallen behind it by every pause of its life. That leap must not
 * count against what an operation keeps, nor to the age of a crashed attempt.
 */
export function keptLonger(record: OnceRecord, leapMs: number): OnceRecord {
  const { retainUntilMs, purgeAtMs, expiresAtMs, sinceMs, crashed } = record
  const later = (ms: number | undefined): number | undefined => ms && ms + leapMs
  return {
    ...record,
    retainUntilMs: later(retainUntilMs),
    purgeAtMs: later(purgeAtMs),
    expiresAtMs: later(expiresAtMs),
    sinceMs: later(sinceMs),
    crashed: crashed && { ...crashed, expiresAtMs: later(crashed.expiresAtMs) },
  }
}

type Circumstances = Moment & Pick<Marks, 'floor' | 'grantsFromMs'>

/** `transition`, and the very same where no backup was ever restored. A record is raised when it is next written. */
export function guardedTransition(
  before: AlonceRecord | undefined,
  command: Command,
  moment: Circumstances,
): Transitioned | Refused {
  const { floor, grantsFromMs, earliest } = moment
  const plain = transition(before, command, moment)
  if (floor === 0 || !plain.record) return plain
  const { record, reply } = plain
  const isNewGrant = before !== undefined && record.fence > before.fence
  const leased = leasedFence(command, reply, record)
  if (earliest < grantsFromMs && (isNewGrant || leased !== undefined))
    return { refused: 'recovering', retryAfterMs: grantsFromMs - earliest }
  if (isNewGrant) return before.fence < floor ? transition(raised(before, floor), command, moment) : plain
  // An ended lease may be renewed while nobody has taken over (V7). Of a restored one nobody knows that.
  if (leased !== undefined && leased < floor) {
    return { record: before, reply: { outcome: 'fence' in reply ? 'stale' : moment.resent ? 'uncertain' : 'lost' } }
  }
  return record === before ? plain : { record: { ...record, version: Math.max(record.version, floor) }, reply }
}

/** The fence under which the reply lets its receiver work. */
function leasedFence(command: Command, reply: Reply, record: AlonceRecord): Fence | undefined {
  if (reply.outcome === 'acquired' || reply.outcome === 'started') return reply.fence
  if (reply.outcome === 'renewed' && command.type === 'lock.renew') return command.fence
  return reply.outcome === 'extended' ? record.fence : undefined
}

/** Only for a grant: until then the record's fence is its holder's. Who reconciles is told the crashed attempt's true fence. */
function raised(record: AlonceRecord, floor: number): AlonceRecord {
  const head = { fence: floor as Fence, version: Math.max(record.version, floor) }
  if (record.kind === 'lock') return { ...record, ...head }
  return { ...record, ...head, crashed: crashedIn(record) }
}
