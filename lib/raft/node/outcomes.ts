import type { LogIndex, MemberId } from '../core/entry.ts'

/** Why a command was not executed, and never will be by this submission. */
export type Refusal =
  /** Ask `lead` instead; 0 if no leader is known. */
  | 'not-leader'
  /** Too many commands or bytes wait for an answer. */
  | 'overloaded'
  | 'disk-full'
  | 'too-large'
  /** Its deadline passed before it was proposed. */
  | 'timed-out'
  /** Another leader's entry replaced this one. */
  | 'superseded'

export interface NotExecuted {
  readonly outcome: 'not-executed'
  readonly reason: Refusal
  /** The leader, or its successor while it hands over. */
  readonly lead: MemberId
}

export const notExecuted = (reason: Refusal, lead: MemberId): NotExecuted => ({ outcome: 'not-executed', reason, lead })

/** It may have taken effect, or may later. */
export const UNKNOWN: { readonly outcome: 'unknown' } = Object.freeze({ outcome: 'unknown' })

/** What came of a committed command. `timeMs` is its stamp, made after it arrived. `failed`: the state machine threw. */
export type Answer =
  | { readonly outcome: 'executed'; readonly reply: Uint8Array; readonly index: LogIndex; readonly timeMs: number }
  | { readonly outcome: 'failed'; readonly error: unknown }

/** Each submission is executed at most once. To recognise a command that is submitted again is up to the state machine. */
export type CommandOutcome = Answer | NotExecuted | typeof UNKNOWN

export type ChangeOutcome =
  { readonly outcome: 'changed' } | { readonly outcome: 'refused'; readonly reason: string } | NotExecuted | typeof UNKNOWN

export type CommandDone = (outcome: CommandOutcome) => void
export type ChangeDone = (outcome: ChangeOutcome) => void
