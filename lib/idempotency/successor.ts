import { AlonceError } from '../errors.ts'
import { differs } from '../records/operation-rules.ts'
import type { OnceRecord } from '../records/record.ts'
import type { Claim } from './claim.ts'
import type { Completed } from './completion.ts'
import { recall } from './result-encoding.ts'

/** Whether the completion was refused; or has no answer, and the record shows another attempt or can't be read. */
export async function wasReplaced(claim: Claim, outcome: Completed): Promise<boolean> {
  if (outcome !== 'uncertain') return outcome === 'lost'
  const { owner, started } = claim
  return readRecord(claim).then(
    (record) => (record?.status === 'completed' ? record.owner !== owner : (record?.attempt ?? 0) > started.attempt),
    () => true,
  )
}

/** Whether an attempt that has nothing to store is late, and sees another's outcome. Not in doubt: who calls again runs again. */
export async function wasDecidedMeanwhile(claim: Claim): Promise<boolean> {
  const { lease, owner } = claim
  if (!lease.hasEndedEarly && lease.recordLeftMs(claim.startTiming().startedAt) > 0) return false
  const record = await readRecord(claim).catch(() => undefined)
  return record?.status === 'completed' && record.owner !== owner
}

/**
 * The attempt ran past its lease, and a newer one owns the record. What that one has stored is what every other caller
 * gets, so this caller gets it too.
 *
 * @throws AlonceError `OUTCOME_UNCERTAIN` when it has stored nothing yet
 */
export async function successorsOutcome(claim: Claim, own?: { readonly cause: unknown }): Promise<unknown> {
  const { plan, key, report } = claim.call
  const found = (await readRecord(claim).catch(() => undefined))?.result
  const recalled = found && (await recall(found, plan.codec, key))
  if (recalled) report('replayed', { reason: 'lost', traceparent: found?.traceparent })
  if (recalled?.kind === 'replay') return recalled.value
  if (recalled?.kind === 'rethrow') throw recalled.error
  throw uncertain({ key, ...own })
}

/** Not that of another payload, for which the key was used after this attempt's record had expired, or was forgotten. */
async function readRecord(claim: Claim): Promise<OnceRecord | undefined> {
  const { call, lease } = claim
  const options = { timeoutMs: call.limit.requestMs(claim.startTiming().startedAt) }
  const record = await lease.fromOrigin(() => call.plan.store.read(call.key, options))
  return record?.kind === 'once' && !differs(record, call) ? record : undefined
}

/** With a `status` of its own: some versions of h3 would take that of the cause. */
export const uncertain = (
  details: ConstructorParameters<typeof AlonceError>[2],
  why = 'Another attempt, or a transaction of this one, may have succeeded.',
): AlonceError =>
  Object.assign(new AlonceError('OUTCOME_UNCERTAIN', `${why} Call again under the same key.`, details), { status: 503 })
