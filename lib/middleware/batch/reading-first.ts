import { AlonceError, isAlonceError } from '../../errors.ts'
import type { OnceBegin, Replies, SendOptions } from '../../records/command.ts'
import { onceTransition } from '../../records/operation-rules.ts'
import type { OnceRecord } from '../../records/record.ts'
import type { Store } from '../../stores/store.ts'

type Begin = Replies['once.begin']

/**
 * For a record that was delivered before, and so has probably run: a begin first reads, and only writes when it may succeed. A refused
 * write costs a write unit, a read half of one.
 *
 * What a read says of a refusal is what the transition itself says, so nothing is decided here that the store would decide otherwise.
 */
export async function refusalByReading(store: Store, command: OnceBegin, options: SendOptions): Promise<Begin | undefined> {
  const record = await read(store, command, options)
  if (!record) return undefined
  const now = store.now()
  // Without the store's time every lease seems live: only the store itself can decide.
  if (record.status !== 'completed' && !Number.isFinite(now.earliest)) return undefined
  const reply = onceTransition(record, command, { ...now, sentAtMs: now.latest, resent: false, seed: 0 }).reply as Begin
  switch (reply.outcome) {
    case 'in-progress':
    case 'mismatch':
    case 'completed':
      return reply
    case 'started':
    case 'stale':
      return undefined
  }
}

/** A read that fails has changed nothing: there is no begin to give back. */
async function read(store: Store, { key }: OnceBegin, options: SendOptions): Promise<OnceRecord | undefined> {
  try {
    const record = await store.read(key, options)
    return record?.kind === 'once' ? record : undefined
  } catch (cause) {
    // The parts of an expired result may be deleted before its head. The begin tells that from damage.
    if (isAlonceError(cause, 'RECORD_UNREADABLE')) return undefined
    if (!isAlonceError(cause, 'STORE_UNAVAILABLE')) throw cause
    // With its `key`, which tells a busy record from an outage.
    throw new AlonceError('STORE_UNAVAILABLE', cause.message, {
      cause,
      key: cause.key,
      retryAfterMs: cause.retryAfterMs,
      maybeApplied: false,
    })
  }
}
