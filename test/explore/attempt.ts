/**
 * One attempt of a caller, as a number: its phase in the lowest three bits, and above them what the network knows of it. The network
 * keeps whatever was sent, and may deliver it at any time, and again: so lost, late and repeated requests need no bookkeeping.
 */
export type Attempt = number

/** Not begun yet; or over, and nothing that it has sent can do anything any more. */
export const NONE = 0
/** Has sent its first request, or is about to, and waits for the answer. */
export const ASKS = 1
/** Was refused, and may ask again. */
export const WAITS = 2
/** Has a place in the queue. */
export const QUEUES = 3
/** Was handed the lock, and found its time to claim it over. */
export const CLAIMS = 4
/** Believes that it has the lock, or that it runs alone. */
export const HOLDS = 5
/** Its lease is over, and it has noticed, or still runs, or is dead. */
export const LAPSED = 6
export const OVER = 7
const PHASE = 7

/** An acquire or a begin was sent. */
export const ASKED = 1 << 3
/** An acquire that takes a place in the queue was sent. */
export const QUEUED = 1 << 4
/** What it has asked was sent before the last tombstone. */
export const OLD = 1 << 5
/** A lease or a retention has ended since. */
export const EARLY = 1 << 6
/** By the store's clock it may have been sent after everything that has happened so far. */
export const RECENT = 1 << 7
/** In a blurred world: it was sent more than once, and a copy of it may still arrive. */
export const COPIED = 1 << 8
/** It was told to go on. Its renewals are on their way as soon as it does: no behaviour is left out by that. */
export const RAN = 1 << 9
export const RELEASED = 1 << 10
/** A release has arrived. */
export const LEFT = 1 << 11
export const COMPLETED = 1 << 12
/** The same in a transaction. */
export const TRANSACTED = 1 << 13
/** Checkpoints were sent. */
export const SAVED = 1 << 14
/** What it has asked had an effect, though it has not heard of it. */
export const SERVED = 1 << 15
/** Its release says that what it has asked may still be on its way. */
export const PENDING = 1 << 16
export const ATTEMPT_BITS = 17

/** What a caller sends, in the order of `bitOf`. Of an operation `ask` is its begin, `renew` its extension, `release` its hand-back. */
export const messages = ['ask', 'queue', 'renew', 'release', 'complete', 'transact', 'save'] as const
export type What = (typeof messages)[number]
export const bitOf: { readonly [what in What]: number } = {
  ask: ASKED,
  queue: QUEUED,
  renew: RAN,
  release: RELEASED,
  complete: COMPLETED,
  transact: TRANSACTED,
  save: SAVED,
}

export const phaseOf = (attempt: Attempt): number => attempt & PHASE
export const isOver = (attempt: Attempt): boolean => (attempt & PHASE) === OVER
export const at = (attempt: Attempt, phase: number): Attempt => (attempt & ~PHASE) | phase
/** It sends `bits`, and ends. */
export const ended = (attempt: Attempt, bits = 0): Attempt => attempt | bits | OVER

/** It asks now, for the first time or anew. */
export const asks = (attempt: Attempt, bits: number): Attempt => at(attempt & ~(OLD | EARLY), ASKS) | bits

/** A lease has ended: what was sent before is known to be earlier. */
export const overtaken = (attempt: Attempt): Attempt =>
  attempt & (ASKED | QUEUED) && !(attempt & OLD) ? attempt | EARLY : attempt

/** A tombstone was written: what was sent before it is older, as far as the clock can tell. */
export const aged = (attempt: Attempt): Attempt =>
  attempt & (ASKED | QUEUED) && !(attempt & RECENT) ? (attempt | OLD) & ~EARLY : attempt

/** In a blurred world a request arrives once. Its sender sends it again, or takes it back, if it hears nothing. */
export function received(attempt: Attempt, answered: boolean): Attempt {
  if (attempt & COPIED) return attempt
  return answered || isOver(attempt) ? attempt & ~(ASKED | QUEUED) : attempt | COPIED
}

/** What the record says of an attempt. */
export type Sight = number
/** It has the lock or a share of it, or owns the operation. */
export const IN = 1
/** Its lease has not ended. */
export const ALIVE = 2
/** It has a place in the queue. */
export const PLACED = 4
/** It is named as gone: whatever it has asked is refused. */
export const NAMED = 8
/** Of the whole record: others share the lock. */
export const SHARED = 16

/** What a caller may do next by itself, or which answer it may hear. */
export type Move =
  { readonly say: string; readonly to: Attempt } | { readonly hears: What /** Sent at this moment. */; readonly isNew?: boolean }
