import { AlonceError, type ErrorCode } from '../../errors.ts'
import type { Refused } from './codec.ts'
import { Stranger } from './known-cluster.ts'
import type { Outcome, Unanswered } from './protocol.ts'

/** Why a request has no reply: as the connection, the member or the state machine says. */
export interface Failure {
  readonly outcome: Unanswered['outcome'] | Exclude<Outcome, 'done'> | Refused['refused']
  readonly cause?: unknown
  /** Of a command that a working server has refused. That is no outage, so nothing runs unprotected. */
  readonly key?: string | undefined
  readonly retryAfterMs?: number | undefined
}

const LATER = 'Try again later.'

const FAILURES: { readonly [outcome in Failure['outcome']]: readonly [ErrorCode, what: string, remedy: string] } = {
  unanswered: ['STORE_UNAVAILABLE', 'does not answer', 'Is alonce serve running there?'],
  unknown: ['STORE_UNAVAILABLE', 'does not know what has become of the request', LATER],
  expired: ['STORE_UNAVAILABLE', 'has received the request too late', LATER],
  'not-leader': ['STORE_UNAVAILABLE', 'has no leader', 'Try again later. If it lasts, alonce status says why.'],
  overloaded: ['STORE_UNAVAILABLE', 'has more requests than it can serve', LATER],
  'disk-full': ['STORE_UNAVAILABLE', 'has no room on its disk', 'It continues by itself when there is room.'],
  recovering: ['STORE_UNAVAILABLE', 'was restored from a backup, and grants nothing until all earlier leases have ended', LATER],
  'too-large': ['RESULT_TOO_LARGE', 'keeps no record of this size', 'Store a reference instead of the data.'],
  unreadable: ['RECORD_UNREADABLE', 'can’t read the request or its record', 'Use one release of Alonce for client and server.'],
}

export function failureError(server: string, { outcome, cause, key, retryAfterMs }: Failure, maybeApplied: boolean): AlonceError {
  const [code, what, remedy] = FAILURES[outcome]
  if (cause instanceof Stranger) return new AlonceError(code, cause.message, { maybeApplied })
  const reason = (cause as { readonly code?: string } | undefined)?.code
  const advice = /CERT|VERIFY/.test(reason ?? '') ? 'Check its certificate, and the authority that this client has.' : remedy
  return new AlonceError(code, `${server} ${what}${reason ? ` (${reason})` : ''}. ${advice}`, {
    cause,
    key,
    retryAfterMs,
    maybeApplied,
  })
}
