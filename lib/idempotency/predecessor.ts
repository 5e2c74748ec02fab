import { AlonceError, isAlonceError } from '../errors.ts'
import { startTiming } from '../lease/timing.ts'
import { ofStore } from '../stores/foreign-error.ts'
import type { Call } from './claim.ts'
import type { LegacyOutcome, LegacyRecords } from './legacy-records.ts'

const MAX_RETRY_MS = 5000
const MIN_RETRY_MS = 100

/**
 * `undefined`: begin. Nobody waits for an old attempt, whatever `waitMs` says: its caller comes again.
 *
 * @throws AlonceError `IN_PROGRESS`, `FINGERPRINT_MISMATCH`, and what a store throws
 */
export async function consult(
  call: Call,
  predecessor: LegacyRecords,
  args: readonly unknown[],
): Promise<{ readonly kind: 'replay'; readonly value: unknown } | undefined> {
  const { plan, report, limit, startedAt } = call
  const timing = startTiming(plan.store.runtime.clock, startedAt)
  let finding: ReturnType<LegacyRecords['find']> | undefined
  try {
    finding = predecessor.find(args, { timeoutMs: limit.requestMs(startedAt), ...timing.options })
    const earlier = await finding
    if (!earlier) return undefined
    if (earlier.status !== 'completed') throw refusal(earlier, call.key)
    report('replayed', { reason: 'predecessor', ...timing.elapsed() })
    return { kind: 'replay', value: earlier.value }
  } catch (thrown) {
    const error = finding === undefined ? thrown : ofStore(thrown, call.key)
    if (!isAlonceError(error)) throw error
    const reason = 'predecessor'
    if (isAlonceError(thrown, 'STORE_UNAVAILABLE') && plan.onStoreUnavailable === 'run-unprotected') {
      // Our own record still protects the call; from what the predecessor may know, nothing does.
      report('run-unprotected', { reason, code: error.code, ...timing.elapsed() })
      return undefined
    }
    report(error.code === 'FINGERPRINT_MISMATCH' ? 'mismatch' : 'rejected', { reason, code: error.code, ...timing.elapsed() })
    throw error
  }
}

function refusal(earlier: Exclude<LegacyOutcome, { readonly status: 'completed' }>, key: string): AlonceError {
  if (earlier.status === 'mismatch') {
    const message =
      'This idempotency key was used with another payload before the change to Alonce. That one may have run: only a new request takes a new key.'
    return new AlonceError('FINGERPRINT_MISMATCH', message, { key })
  }
  const retryAfterMs = Math.ceil(Math.min(MAX_RETRY_MS, Math.max(MIN_RETRY_MS, earlier.leftMs)))
  const message = `An attempt that began before the change to Alonce is running, or has died. Try again in ${retryAfterMs} ms, under the same key.`
  return new AlonceError('IN_PROGRESS', message, { key, retryAfterMs })
}
