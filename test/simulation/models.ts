import type { Command } from '../../lib/records/command.ts'
import type { AlonceRecord, StoredResult } from '../../lib/records/record.ts'
import type { Request } from '../../lib/stores/raft/codec.ts'

/** Exclusive locks and idempotent operations by the rules of the specification. They share no code with the transitions. */

export interface KeyState {
  readonly fence: number
  readonly owner?: string | undefined
  /** When the lease ends, or the retention of the result. */
  readonly endsAtMs?: number | undefined
  readonly result?: string | undefined
  /** Attempts since the last result. */
  readonly attempts?: number | undefined
  /** The last owner, and whether it left by itself. */
  readonly gone?: { readonly owner: string; readonly atMs: number; readonly hasLeft: boolean } | undefined
  /** The fence that an operator cleared last. */
  readonly forgotten?: number | undefined
}

/** The next state, and fields that the reply must have. */
type Step = readonly [KeyState, Readonly<Record<string, unknown>>]
type Of<Type extends Command['type']> = Extract<Command, { readonly type: Type }>

interface Arrival {
  readonly timeMs: number
  readonly sentAtMs: number
  readonly resent: boolean
}

export function step(state: KeyState, { command, resent, firstSentAtMs, deadlineMs }: Request, timeMs: number): Step {
  if (timeMs > (deadlineMs ?? timeMs)) return [state, { refused: 'expired' }]
  const arrival = { timeMs, resent, sentAtMs: Math.min(timeMs, firstSentAtMs ?? timeMs) }
  const isOwn = state.owner === command.owner
  // A command that was sent again may have succeeded the first time.
  const lost: Step = [state, { outcome: resent ? 'uncertain' : 'lost' }]
  switch (command.type) {
    case 'lock.acquire':
    case 'once.begin':
      return take(state, command, arrival)
    case 'lock.renew':
      return isOwn && state.fence === command.fence ? prolong(state, timeMs + command.leaseMs, 'renewed') : lost
    case 'once.extend':
      return isOwn && !state.result ? prolong(state, timeMs + command.leaseMs, 'extended') : lost
    case 'once.complete': {
      const completed = { ...state, result: textOf(command.result), endsAtMs: timeMs + command.retainMs, attempts: 0 }
      return isOwn ? [state.result ? state : completed, { outcome: 'completed' }] : lost
    }
    case 'lock.release':
    case 'once.abandon':
      return leave(state, command, arrival)
    case 'once.forget':
      return forget(state, command, arrival)
    default:
      throw new Error(`Nobody in this world sends ${command.type}.`)
  }
}

function take(state: KeyState, { type, owner, leaseMs }: Of<'lock.acquire' | 'once.begin'>, arrival: Arrival): Step {
  const { fence, endsAtMs, result, gone, attempts = 0 } = state
  const { timeMs, sentAtMs } = arrival
  const isLock = type === 'lock.acquire'
  const outcome = isLock ? 'acquired' : 'started'
  if (state.owner === owner && !result) return [state, { outcome, fence, expiresAtMs: endsAtMs }]
  if (endsAtMs !== undefined && sentAtMs <= endsAtMs) {
    if (result) return [state, { outcome: 'completed', fence, result, retainUntilMs: endsAtMs }]
    return [state, { outcome: isLock ? 'held' : 'in-progress', fence, owner: state.owner, expiresAtMs: endsAtMs }]
  }
  if (state.owner === owner || (gone && (gone.owner === owner || gone.atMs > sentAtMs))) return [state, { outcome: 'stale' }]
  const next = { ...cleared(state, timeMs, false), fence: fence + 1, owner, endsAtMs: timeMs + leaseMs, attempts: attempts + 1 }
  const tookOver = state.owner !== undefined && !result
  return [next, { outcome, fence: next.fence, expiresAtMs: next.endsAtMs, tookOver, attempt: isLock ? undefined : next.attempts }]
}

function prolong(state: KeyState, untilMs: number, outcome: string): Step {
  const endsAtMs = Math.max(state.endsAtMs ?? 0, untilMs)
  return [
    { ...state, endsAtMs },
    { outcome, expiresAtMs: endsAtMs },
  ]
}

function leave(state: KeyState, { type, owner }: Command, { timeMs, resent }: Arrival): Step {
  const outcome = type === 'lock.release' ? 'released' : 'abandoned'
  if (state.owner === owner) return state.result ? [state, { outcome: 'completed' }] : [cleared(state, timeMs, true), { outcome }]
  if (state.owner === undefined && state.gone?.owner === owner && state.gone.hasLeft) return [state, { outcome }]
  return [state, { outcome: resent ? 'gone' : 'lost' }]
}

function forget(state: KeyState, { fence }: Of<'once.forget'>, { timeMs, resent }: Arrival): Step {
  if (state.owner !== undefined && state.fence === fence)
    return [{ ...cleared(state, timeMs, false), attempts: 0, forgotten: fence }, { outcome: 'forgotten' }]
  return [state, { outcome: resent && state.forgotten === fence ? 'forgotten' : 'unchanged' }]
}

function cleared({ fence, owner, attempts, gone, forgotten }: KeyState, atMs: number, hasLeft: boolean): KeyState {
  return { fence, attempts, forgotten, gone: owner === undefined ? gone : { owner, atMs, hasLeft } }
}

export const textOf = ({ body }: StoredResult): string => Buffer.from(body as Uint8Array).toString()

/** What a read shows of the state. */
export function stateIn(record: AlonceRecord | undefined): KeyState {
  if (record?.kind !== 'once')
    return { fence: record?.fence ?? 0, owner: record?.holder?.owner, endsAtMs: record?.holder?.expiresAtMs }
  const { fence, owner, expiresAtMs, retainUntilMs, result } = record
  return { fence, owner, endsAtMs: expiresAtMs ?? retainUntilMs, result: result && textOf(result) }
}
