import { STATUS_CODES } from 'node:http'
import { type AlonceError, type ErrorCode, isAlonceError } from '../../errors.ts'
import { escapePart } from '../../records/key.ts'
import type { HttpSettings, ProblemStatuses } from './options.ts'
import { type Asked, objectionTo } from './request.ts'

/** The answer to a refused request: `application/problem+json` (RFC 9457). */
export interface Problem {
  readonly status: number
  readonly headers: { readonly [name: string]: string }
  readonly body: string
}

/** Codes that mean something to the client. The others are mistakes of the server's, which must not hide in a response. */
const STATUS_OF: { readonly [code in ErrorCode]?: keyof ProblemStatuses | 500 } = {
  KEY_MISSING: 'badKey',
  IN_PROGRESS: 'inProgress',
  FINGERPRINT_MISMATCH: 'mismatch',
  STORE_UNAVAILABLE: 'unavailable',
  OUTCOME_UNCERTAIN: 'unavailable',
  LEASE_EXPIRED: 'unavailable',
  RESULT_TOO_LARGE: 500,
  RESULT_NOT_SERIALIZABLE: 500,
}
const COME_AGAIN_MS = 1000

/** `undefined`: not for the client. */
export function problemOf(error: unknown, settings: HttpSettings, { key, request }: Asked): Problem | undefined {
  if (!isAlonceError(error)) return undefined
  // No other payload that can't be compared is the client's doing.
  const objection = error.code === 'KEY_INVALID' && !settings.fingerprint && objectionTo(request)
  if (objection) return problem(settings.statuses.badKey, error.code, { type: settings.documentationUrl, detail: objection })
  // A lease around this call must end by its error, and an old context is the server's mistake.
  if (error.code === 'LEASE_EXPIRED' && !error.key?.startsWith(`once/${escapePart(settings.plan.operation)}/`)) return undefined
  const status = STATUS_OF[error.code]
  if (status === undefined) return undefined
  const detail = error.code === 'KEY_MISSING' ? missingDetail(settings, key.is === 'given') : detailOf(error)
  return problem(typeof status === 'number' ? status : settings.statuses[status], error.code, {
    type: settings.documentationUrl,
    detail,
    headers: retryAfter(error),
  })
}

export const badKey = ({ header, statuses, documentationUrl }: HttpSettings, why: string): Problem =>
  problem(statuses.badKey, 'KEY_INVALID', {
    type: documentationUrl,
    detail: `The header ${header} ${why}. Send 1 to 255 printable characters, such as a UUID.`,
  })

/** `cause`: why the host gives no more of the body. Not 400: an earlier sending may have been handled, and the client must ask again. */
export function brokenOff({ documentationUrl: type }: HttpSettings, cause?: unknown): Problem {
  const { status, statusCode = status } = Object(cause)
  if (statusCode === 413) return problem(413, undefined, { type, detail: 'The body is too large.' })
  return problem(408, undefined, { type, detail: 'The request could not be read whole. Send it again, under the same key.' })
}

export const emptied = ({ documentationUrl: type }: HttpSettings): Problem =>
  problem(500, 'CONFIG_INVALID', {
    type,
    detail: 'The server has lost the body. Send the request again later, under the same key.',
  })

function problem(
  status: number,
  code: ErrorCode | undefined,
  {
    type,
    detail,
    headers,
  }: { readonly type: string | undefined; readonly detail: string; readonly headers?: Problem['headers'] },
): Problem {
  const body = JSON.stringify({ type, title: STATUS_CODES[status] ?? 'Error', status, detail, code })
  return { status, body, headers: { 'Content-Type': 'application/problem+json', 'Cache-Control': 'no-store', ...headers } }
}

const missingDetail = ({ header }: HttpSettings, hasKey: boolean): string =>
  hasKey
    ? 'The caller of this request could not be identified, and its key counts for one caller only.'
    : `This request needs the header ${header}: a value that is new for each operation, and the same when it is sent again.`

/** Written for the client: an error's own message is for the author of the server. */
function detailOf({ code }: AlonceError): string {
  switch (code) {
    case 'IN_PROGRESS':
      return 'A request with this key is still being handled. Send it again later, under the same key.'
    case 'FINGERPRINT_MISMATCH':
      return 'This key was used with another request, which may have been carried out. To repeat that one, send the same bytes. Only a new request takes a new key.'
    case 'STORE_UNAVAILABLE': // an earlier sending may have been handled
    case 'OUTCOME_UNCERTAIN':
    case 'LEASE_EXPIRED':
      return 'What became of the request is not known yet. Send it again later, under the same key.'
    default:
      return 'The request has been handled, but its response could not be kept, so it can’t be repeated.'
  }
}

function retryAfter(error: AlonceError): Problem['headers'] {
  if (STATUS_OF[error.code] !== 'unavailable') return error.headers
  return { 'Retry-After': String(Math.ceil((error.retryAfterMs ?? COME_AGAIN_MS) / 1000)) }
}
