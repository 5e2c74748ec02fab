import { isDeepStrictEqual } from 'node:util'
import { crc32 } from 'node:zlib'
import type { AlonceRecord } from '../../lib/records/record.ts'
import { exactly } from '../../lib/records/time.ts'
import { decodeRecord, type decodeReply, type Request } from '../../lib/stores/raft/codec.ts'
import * as invariants from '../../test/conformance/invariants.ts'
import type { Played } from '../../test/conformance/script.ts'
import { type KeyState, step, textOf } from '../../test/simulation/models.ts'
import { Violation, verify } from '../../test/simulation/violation.ts'

const { isGrant, isHandOver, runner, tell } = invariants
/** Not `turnsAreKept`: it does not know that a process loses all its places when it fails to claim a lock. */
const V1_TO_V7 = [
  invariants.oneBeliever,
  invariants.poolsAddUp,
  invariants.fencesRise,
  invariants.ownGrantIsFinal,
  invariants.ghostsStayDead,
  invariants.strangersChangeNothing,
  invariants.resultsStay,
  invariants.expiriesRise,
  invariants.answersAreHonest,
  invariants.holdsAreKept,
  invariants.lateOwnersAreServed,
]

/** All that has to be remembered of a key. */
export interface Known {
  readonly record: AlonceRecord | undefined
  readonly checksum: number
  readonly model: KeyState
  /** The last grant, and the writes since. */
  readonly writes: readonly Played[]
}

export const UNKNOWN: Known = { record: undefined, checksum: crc32(''), model: { fence: 0 }, writes: [] }

export interface Execution {
  readonly request: Request
  readonly reply: ReturnType<typeof decodeReply>
  readonly timeMs: number
  /** The record, in base64. */
  readonly after: string
}

/** Keys that get single commands. The model knows neither the queues nor the withdrawals that the library uses on the others. */
const isModelled = (key: string): boolean => key.includes('/plain-')

/** Checks the next command of a key. `lostFence`: the highest fence before the last restore. */
export function checked(known: Known, { request, reply, timeMs, after }: Execution, lostFence: number): Known {
  const { command, resent, firstSentAtMs = timeMs, deadlineMs = timeMs } = request
  const checksum = crc32(after)
  const isWrite = checksum !== known.checksum
  if ('refused' in reply) {
    const hasReason = timeMs > deadlineMs || (reply.refused === 'recovering' && lostFence > 0)
    verify(hasReason && !isWrite, () => `Against the model: ${JSON.stringify(request)} is refused as ${reply.refused}`)
    return known
  }
  const record = isWrite ? decodeRecord(Buffer.from(after, 'base64')) : known.record
  const moment = { ...exactly(timeMs), sentAtMs: Math.min(firstSentAtMs, timeMs), resent, seed: 0 }
  const sending = resent ? 'again' : 'first'
  const played: Played = { command, moment, trueMs: timeMs, sending, deleted: false, before: known.record, after: record, reply }
  if (isRestoredHolderRefused(played, lostFence)) return known
  if (isWrite && isWithdrawal(played)) return { ...known, record, checksum }
  const grants = isGrant(played) || isHandOver(played)
  verify(!grants || Number(record?.fence) > lostFence, () => `V2: the fence was not raised by the restore: ${tell(played)}`)
  // The first fence, of a key and after a restore, is the store's choice.
  const state = grants && known.model.fence <= lostFence ? { ...known.model, fence: Number(record?.fence) - 1 } : known.model
  const model = isModelled(command.key) ? checkModel(state, request, played) : state
  const writes = [...known.writes, played]
  checkInvariants(writes)
  return isWrite ? { record, checksum, model, writes: grants ? [played] : writes } : { ...known, model }
}

/** The exception to V4: a stranger that gives up a request without an answer is noted, so that this takes nothing later. */
function isWithdrawal({ command, before, after }: Played): boolean {
  if (!('pending' in command || 'unanswered' in command)) return false
  const noted = { version: 0, purgeAtMs: 0, withdrawn: [] }
  return before ? isDeepStrictEqual({ ...before, ...noted }, { ...after, ...noted }) : invariants.runners(after).length === 0
}

/** The exception to V7: nobody knows whether a holder in a backup was replaced later. */
function isRestoredHolderRefused({ command, before, after, reply }: Played, lostFence: number): boolean {
  const own = runner(before, command.owner)
  return own !== undefined && own.fence <= lostFence && after === before && ['stale', 'lost', 'uncertain'].includes(reply.outcome)
}

function checkModel(state: KeyState, request: Request, played: Played): KeyState {
  const { reply } = played
  const [next, expected] = step(state, request, played.trueMs)
  const fields: Readonly<Record<string, unknown>> = {
    ...reply,
    ...('holder' in reply && reply.holder),
    ...('result' in reply && { result: textOf(reply.result) }),
  }
  for (const [field, value] of Object.entries(expected))
    verify(fields[field] === value, () => `Against the model: the ${field} is ${fields[field]}, not ${value}: ${tell(played)}`)
  return next
}

function checkInvariants(played: readonly Played[]): void {
  for (const check of V1_TO_V7) {
    try {
      check(REMEMBERING.has(check) ? played : played.slice(-1))
    } catch (error) {
      throw new Violation(`Against the invariants (${check.name}): ${(error as Error).message}`)
    }
  }
}

/** The others look at one step at a time. */
const REMEMBERING = new Set([invariants.oneBeliever, invariants.fencesRise, invariants.ghostsStayDead])
