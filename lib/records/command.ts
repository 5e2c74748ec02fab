import type { AlonceRecord, Crashed, Fence, Holder, Intervention, RecordKey, StoredResult } from './record.ts'
import type { ClockReading, Moment } from './time.ts'

/**
 * All that can be asked of a record. Each command names its `key` and its `owner`: an unguessable id of one attempt, by
 * which a re-sent command is recognised. Leases are durations; the store makes them absolute by its own clock.
 */
export type Command = LockCommand | OnceCommand

export type LockCommand = LockAcquire | LockRenew | LockRelease | LockBreak
export type OnceCommand = AttemptCommand | OnceForget | OnceUnhold | OnceSettle
/** What attempts send. The rest comes from operators. */
export type AttemptCommand = OnceBegin | OnceExtend | OnceCheckpoint | OnceComplete | OnceAbandon

interface Addressed {
  readonly key: RecordKey
  readonly owner: string
}

export interface LockAcquire extends Addressed {
  readonly type: 'lock.acquire'
  readonly leaseMs: number
  readonly label?: string | undefined
  /** To hold it together with others. Default: alone. */
  readonly share?: Share | undefined
  /** If the lock can't be had now, take a place in the queue, which is kept for this long without a sign of life. Not with `share`. */
  readonly queueMs?: number | undefined
  /** With `queueMs`: `free` to have it, `queue` to have a place, as a read has just shown. It decides nothing. */
  readonly hint?: 'free' | 'queue' | undefined
}
export interface LockRenew extends Addressed {
  readonly type: 'lock.renew'
  readonly leaseMs: number
  readonly fence: Fence
  readonly hint?: Hint | undefined
}
/** The owner leaves: as the holder (the lock then goes to the head of the queue), as one of the shared holders, or from the queue. */
export interface LockRelease extends Addressed {
  readonly type: 'lock.release'
  /** As in the acquire: the tombstone says who it was. */
  readonly label?: string | undefined
  /** The acquire may still be on its way, because it had no answer or was sent more than once. It must take nothing when it arrives. */
  readonly pending?: boolean | undefined
  readonly hint?: Hint | undefined
}
export interface Share {
  /** As in `Pool`: `undefined` is a shared lock. */
  readonly limit?: number | undefined
  /** From 1 to `limit`. */
  readonly weight: number
}
/** What the sender expects to find, so that a store may try that first. It decides nothing. */
export type Hint = 'shared' | 'queue'
/** An operator ends somebody else's lease. It names the fence it was decided on, and applies to that one only. */
export interface LockBreak extends Addressed {
  readonly type: 'lock.break'
  readonly fence: Fence
  readonly reason?: string | undefined
  /** The operator's name, for people. */
  readonly by?: string | undefined
}

export interface OnceBegin extends Addressed {
  readonly type: 'once.begin'
  readonly leaseMs: number
  /** How long a result would be replayed; the record and its checkpoints live at least as long. */
  readonly retainMs: number
  readonly fingerprint?: string | undefined
  readonly hold?: boolean | undefined
  /** The sender will find out what a crashed attempt did, so it may take over a held one. Implies `hold`. */
  readonly reconcile?: boolean | undefined
  readonly label?: string | undefined
}
export interface OnceExtend extends Addressed {
  readonly type: 'once.extend'
  readonly leaseMs: number
  /** The sender has found out that the crashed attempt must be repeated, and is about to run. */
  readonly resolved?: boolean | undefined
}
export interface OnceCheckpoint extends Addressed {
  readonly type: 'once.checkpoint'
  readonly name: string
  readonly value: string
  /** How long the record lives after this, as in `once.begin`: for a store that keeps the value apart. Default: 400 days. */
  readonly retainMs?: number | undefined
}
export interface OnceComplete extends Addressed {
  readonly type: 'once.complete'
  readonly result: StoredResult
  readonly retainMs: number
  /** Of a completion in a transaction: a record that was completed under another token was not completed by this one. */
  readonly token?: string | undefined
}
export interface OnceAbandon extends Addressed {
  readonly type: 'once.abandon'
  /** The name of the error that the attempt failed with: the tombstone says why. */
  readonly error?: string | undefined
  /** How long the record and its checkpoints live on, where the attempt was held and the record had no end. Default: 0, and a day. */
  readonly retainMs?: number | undefined
  /** The begin may still be on its way, because it was sent more than once. It must take nothing when it arrives. */
  readonly pending?: boolean | undefined
  /** The begin had no answer: it may be on its way, nothing was run, and nothing was found out about an attempt before it. */
  readonly unanswered?: boolean | undefined
}
/** An operator clears a record, so that the operation may run again. It names the fence it was decided on. */
export interface OnceForget extends Addressed {
  readonly type: 'once.forget'
  readonly fence: Fence
  /** It was decided on an attempt without an outcome, which keeps its fence if it completes meanwhile. */
  readonly unlessCompleted?: boolean | undefined
  readonly reason?: string | undefined
  /** The operator's name, for people. */
  readonly by?: string | undefined
}

/** An operator lets a held attempt's operation run again. Its downstream keys and checkpoints stay. Applies once the lease has ended. */
export interface OnceUnhold extends Addressed {
  readonly type: 'once.unhold'
  readonly fence: Fence
  readonly reason?: string | undefined
  readonly by?: string | undefined
}
/**
 * An operator completes the operation of an attempt whose lease has ended: its effect has happened, and this is its result. It also
 * corrects the result of an earlier such command, and replaces a stored error or the mark of an unstorable result.
 */
export interface OnceSettle extends Addressed {
  readonly type: 'once.settle'
  readonly fence: Fence
  readonly result: StoredResult
  readonly retainMs: number
  /** It is no correction: of two operators, only one is told `settled`. */
  readonly unlessCompleted?: boolean | undefined
  /** Also if the attempt has given its record back. A flag, so that older entries of a log keep their meaning. */
  readonly orFailed?: boolean | undefined
  readonly reason?: string | undefined
  readonly by?: string | undefined
}

/**
 * The answers to a command that only its owner may give (invariant V6).
 *
 * - `lost`: refused at its first sending; another owner has the record, or nobody has.
 * - `gone`: a *re-sent* release or abandonment was refused; whatever became of the first, nothing of ours is left.
 * - `uncertain`: a *re-sent* renewal or completion was refused; the first may have been applied. Neither success nor failure.
 */
export interface Lost {
  readonly outcome: 'lost'
}
export interface Gone {
  readonly outcome: 'gone'
}
export interface Uncertain {
  readonly outcome: 'uncertain'
}
/** A late duplicate: it arrived after its own release, or was first sent before another one. Send a new command, under a new owner. */
export interface Stale {
  readonly outcome: 'stale'
}

/** It has a place in the queue. It has to read the record to learn that the lock was handed over to it. */
export interface Queued extends Obstacle {
  readonly outcome: 'queued'
  readonly fence: Fence
  /** How many wait before it. */
  readonly place: number
}
/**
 * The holder to wait for, and if it does not hold the lock alone, why the lock can't be had:
 *
 * - `shared`: others share it, or have permits;
 * - `full`: no permits are left;
 * - `limit`: it is a shared lock, and a permit is asked for, or the other way round;
 * - `queue`: an earlier waiter comes first;
 * - `queue-full`: the queue is full.
 */
export interface Obstacle {
  readonly holder: Holder
  readonly because?: 'shared' | 'full' | 'limit' | 'queue' | 'queue-full' | undefined
}

export interface Replies {
  readonly 'lock.acquire':
    | { readonly outcome: 'acquired'; readonly fence: Fence; readonly expiresAtMs: number; readonly tookOver: boolean }
    | Queued
    | ({ readonly outcome: 'held'; readonly fence: Fence } & Obstacle)
    | Stale
  readonly 'lock.renew': { readonly outcome: 'renewed'; readonly expiresAtMs: number } | Lost | Uncertain
  readonly 'lock.release': { readonly outcome: 'released' } | Lost | Gone
  readonly 'lock.break': { readonly outcome: 'broken' | 'unchanged' }
  readonly 'once.begin': Started | InProgress | Completed | Mismatch | Stale
  readonly 'once.extend': { readonly outcome: 'extended'; readonly expiresAtMs: number } | Lost | Uncertain
  readonly 'once.checkpoint':
    | { readonly outcome: 'saved' }
    | { readonly outcome: 'exists'; readonly value: string }
    | Lost
    | Uncertain
  readonly 'once.complete': { readonly outcome: 'completed' } | Lost | Uncertain
  readonly 'once.abandon': { readonly outcome: 'abandoned' | 'completed' } | Lost | Gone
  readonly 'once.forget': { readonly outcome: 'forgotten' | 'unchanged' }
  readonly 'once.unhold': { readonly outcome: 'unheld' | 'unchanged' }
  readonly 'once.settle': { readonly outcome: 'settled' | 'unchanged' }
}

export interface Started {
  readonly outcome: 'started'
  readonly fence: Fence
  readonly attempt: number
  readonly expiresAtMs: number
  readonly tookOver: boolean
  readonly checkpoints: { readonly [name: string]: string }
  readonly epoch: number
  /** With `reconcile`: the attempt that was taken over, whose outcome nobody knows. */
  readonly crashed?: Crashed | undefined
}
export interface InProgress {
  readonly outcome: 'in-progress'
  readonly owner?: string | undefined
  readonly fence: Fence
  readonly expiresAtMs: number
  /** With `hold` the end of the lease changes nothing: somebody has to decide. */
  readonly hold: boolean
  readonly label?: string | undefined
}
export interface Completed {
  readonly outcome: 'completed'
  readonly fence: Fence
  readonly result: StoredResult
  readonly retainUntilMs: number
}
export interface Mismatch {
  readonly outcome: 'mismatch'
  /** `failed`: the attempt was given back. */
  readonly status: 'in-progress' | 'completed' | 'failed'
}

export type CommandType = Command['type']
export type Reply = Replies[CommandType]
export type ReplyTo<C extends Command> = Replies[C['type']]

export interface SendOptions {
  /** The caller has sent this very command before and had no answer. Default: false. */
  readonly resent?: boolean | undefined
  /** With `resent`: the store's `latest` when the command was first sent. Default: now. */
  readonly firstSentAtMs?: number | undefined
  /** Milliseconds for the whole call, retries included. Default: the store's own bound. */
  readonly timeoutMs?: number | undefined
  /** The clocks when the command was sent: a caller that has just read them spares the store a reading. Default: read anew. */
  readonly sentAt?: ClockReading | undefined
  /** Called for each request that goes out, retries included: events and tests count them. */
  readonly onRequest?: (() => void) | undefined
  /**
   * Called before the call resolves if the command was sent more than once and the store's clock can't tell a late copy from a new command.
   * An owner that leaves then has to say `pending`. Stores that know their time exactly never call it.
   */
  readonly onCopy?: (() => void) | undefined
  /**
   * Called when the record has been decided on, before the store reads values that lie beside it. If the call rejects after that, the
   * command was answered, and only its values are missing.
   */
  readonly onDecision?: ((reply: Reply) => void) | undefined
  /** Called when its wait in the store's line is over, before anything is sent. What it throws, the call rejects with. */
  readonly onTurn?: ((at: ClockReading) => void) | undefined
  /** Called when large values go out that lie beside the record, and when they have arrived: until then its lease must go on. */
  readonly onUpload?: ((isUnderWay: boolean) => void) | undefined
  /** Called with the clocks at each answer: the last time before the call resolves or rejects, not at all where there was none. */
  readonly onAnswer?: ((at: ClockReading) => void) | undefined
}

export interface Transitioned<R extends AlonceRecord = AlonceRecord> {
  readonly record: R | undefined
  readonly reply: Reply
}

type Step = LockBreak | OnceForget | OnceUnhold | OnceSettle

/** What an operator's command leaves in the record. */
export const interventionOf = (
  { fence, reason, by }: Step,
  { latest }: Moment,
  fallback: 'broken' | 'forgotten' | 'unheld' | 'settled',
): Intervention => ({ fence, reason: reason ?? fallback, by, atMs: latest })

/** The command was applied before, and its answer was lost (V3). Equal words about the same grant count as the same command. */
export function isOwnStep(record: AlonceRecord, { fence, reason, by }: Step, { resent }: Moment): boolean {
  const last = record.intervention
  if (!resent || last?.fence !== fence || last.by !== by) return false
  return reason === undefined || last.reason === reason
}
