import { isAlonceError } from '../../errors.ts'

/** An answer of the API. Its `status` decides the HTTP code. */
export interface Said {
  readonly status: Status
  readonly retryAfterMs?: number | undefined
  readonly [field: string]: unknown
}

export type Status =
  | ('acquired' | 'renewed' | 'released' | 'held')
  | ('started' | 'extended' | 'completed' | 'abandoned' | 'in-progress' | 'stuck' | 'mismatch')
  | ('stale' | 'lost' | 'gone' | 'uncertain')
  | (
      | 'invalid'
      | 'unauthorized'
      | 'forbidden'
      | 'not-found'
      | 'wrong-method'
      | 'too-large'
      | 'wrong-protocol'
      | 'error'
      | 'unavailable'
    )

export const STATUSES: { readonly [status in Status]: readonly [code: number, meaning: string] } = {
  acquired: [200, 'The lock is yours for leaseMs, counted from when you sent this request.'],
  renewed: [200, 'The lock stays yours for leaseMs, counted from when you sent this request.'],
  released: [200, 'The lock is no longer yours.'],
  held: [409, 'Another holds the lock.'],
  started: [201, 'Run the operation. It is yours for leaseMs, counted from when you sent this request.'],
  extended: [200, 'The operation stays yours for leaseMs, counted from when you sent this request.'],
  completed: [200, 'The operation has run. Do not run it again.'],
  abandoned: [200, 'The operation may run again.'],
  'in-progress': [409, 'Another attempt is running.'],
  stuck: [409, 'An attempt with hold has died or failed. Use alonce retry, alonce settle or alonce forget.'],
  mismatch: [422, 'This key was used with another fingerprint.'],
  stale: [409, 'This owner has had its turn. Take a new owner for each attempt.'],
  lost: [409, 'It is not yours, and nothing was changed.'],
  gone: [200, 'Whatever became of your first request, nothing of yours is left.'],
  uncertain: [409, 'It is not yours any more. Your first request may have been applied.'],
  invalid: [400, 'The request is wrong, and nothing was changed.'],
  unauthorized: [401, 'Send the secret: Authorization: Bearer SECRET.'],
  forbidden: [403, 'A server without a secret serves no web page, and no other name than localhost.'],
  'not-found': [404, 'There is no such path. /openapi.json lists them.'],
  'wrong-method': [405, 'Actions take POST, and everything else GET.'],
  'too-large': [413, 'A result may have at most 6 MiB, and any other request 64 KiB.'],
  'wrong-protocol': [426, 'Use one release of Alonce for client and server.'],
  error: [500, 'The server could not serve this request. Its log says why.'],
  unavailable: [503, 'Send the same request again. With maybeApplied, it may have been applied.'],
}

/** A request that is refused before it reaches a record. */
export class Problem extends Error {
  readonly status: Status

  constructor(status: Status, detail: string = STATUSES[status][1]) {
    super(detail)
    this.status = status
  }
}

export function saidOf(error: unknown): Said {
  if (error instanceof Problem) return { status: error.status, detail: error.message }
  if (!isAlonceError(error)) return { status: 'error' }
  const { code, message: detail, maybeApplied, retryAfterMs = 1000 } = error
  if (code === 'STORE_UNAVAILABLE') return { status: 'unavailable', detail, maybeApplied, retryAfterMs }
  if (code === 'RESULT_TOO_LARGE') return { status: 'too-large', detail }
  return { status: error.expose ? 'invalid' : 'error', detail }
}
