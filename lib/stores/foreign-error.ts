import { AlonceError, InvariantError, isAlonceError } from '../errors.ts'
import { emitWarning } from '../events.ts'

let hasWarned = false

/**
 * A wrapper's own error, as for its time-out, says nothing of the write. As it is, it would pass for that of the payment, and be stored.
 * It may be a denial: with a `key` it is no outage, in which code runs unprotected.
 */
export function ofStore(cause: unknown, key: string): unknown {
  if (isAlonceError(cause) || cause instanceof InvariantError) return cause
  // Lambda logs no cause, and behind HTTP this becomes a response. Without its message, which may have a password.
  if (!hasWarned)
    emitWarning('alonce: a store has thrown an error of its own, now the cause of STORE_UNAVAILABLE: let it log that')
  hasWarned = true
  return new AlonceError('STORE_UNAVAILABLE', 'The store has failed. Try again later.', { key, cause, maybeApplied: true })
}
