import { detached } from '../check.ts'
import { AlonceError, isAlonceError } from '../errors.ts'
import { type AlonceEvent, emit, type LockEventName, unrejected } from '../events.ts'
import { isInOperation, type LambdaContext, TimeLimit } from '../lease/invocation.ts'
import { type KeyPart, lockKey } from '../records/key.ts'
import type { RecordKey } from '../records/record.ts'
import type { LockSettings } from './options.ts'

/** One call for one lock: its identity is fixed here, before anything is sent. */
export interface LockRequest
  extends Omit<LockSettings<never>, 'key' | 'several' | 'onHeld' | 'skipsAtOnce' | 'onStoreUnavailable'> {
  readonly name: string
  readonly key: RecordKey
  /** Of the invocation. */
  readonly limit: TimeLimit
  /** An operation around the lock must store its result within that limit. */
  readonly sharesLimit: boolean
}

const MAX_REQUEST_ID = 64

export const MAX_KEYS = 25
/** With repetitions. The list may be a client's, and each entry takes time. */
const MAX_ENTRIES = 1000

/** The locks that `key` names, each once. @throws AlonceError `KEY_MISSING`, `KEY_INVALID` */
export function lockRequests<A extends readonly unknown[]>(
  settings: LockSettings<A>,
  key: KeyPart,
  context: LambdaContext | undefined,
): readonly [LockRequest, ...LockRequest[]] {
  unrejected(key)
  const limit = TimeLimit.ofInvocation(context, settings.store.runtime.clock)
  const sharesLimit = limit.isSet && isInOperation(context)
  const requestId = typeof context?.awsRequestId === 'string' ? context.awsRequestId.slice(0, MAX_REQUEST_ID) : undefined
  const { several, label = requestId, store, share, fair, leaseMs, timeoutMs, waitMs, signal, onEvent } = settings
  // Field by field: V8 is slow to leave fields out of a copy, and to add some.
  const requestFor = (part: KeyPart): LockRequest => {
    const key = detached(lockKey(part))
    const name = key.slice('lock/'.length)
    return { name, key, limit, sharesLimit, label, store, share, fair, leaseMs, timeoutMs, waitMs, signal, onEvent }
  }
  if (!several) return [requestFor(key)]
  if (!Array.isArray(key)) throw new AlonceError('KEY_INVALID', 'What "keys" returns must be an array of keys.')
  if (key.length > MAX_ENTRIES) throw tooMany(key.length)
  const byName = new Map(Array.from(key, requestFor).map((request) => [request.name, request]))
  const [first, ...others] = byName.values()
  if (!first) throw new AlonceError('KEY_MISSING', '"keys" names no lock. Give it at least one key.')
  if (others.length >= MAX_KEYS) throw tooMany(byName.size)
  return [first, ...others]
}

const tooMany = (count: number): AlonceError =>
  new AlonceError('KEY_INVALID', `"keys" has ${count} entries; at most ${MAX_KEYS} locks can be taken together.`)

/** Time since `since`, by the clock that never jumps. */
export const elapsedMs = (request: LockRequest, since: number): number => monotonic(request) - since

export const monotonic = ({ store }: LockRequest): number => store.runtime.clock.monotonic()

type Details = Omit<AlonceEvent, 'event' | 'kind' | 'store' | 'key'>

export function report(request: LockRequest, event: LockEventName | 'run-unprotected', details: Details = {}): void {
  emit({ event, kind: 'lock', store: request.store.name, key: request.key, ...details }, request.onEvent)
}

/** What an event says of an error: its code, never its message. */
export const codeOf = (error: unknown): Pick<AlonceEvent, 'code' | 'reason'> =>
  isAlonceError(error) ? { code: error.code, reason: error.code } : { reason: error instanceof Error ? error.name : 'unknown' }
