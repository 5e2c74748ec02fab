import { type AlonceError, configInvalid, isAlonceError } from '../errors.ts'
import { callHook } from '../events.ts'
import type { Fence } from '../records/record.ts'
import type { Attempt, CallDecision } from './attempt.ts'
import { giveBack } from './begin.ts'
import type { Details } from './claim.ts'
import type { CrashedAttempt, Reconcile, ReconcileDecision } from './crashed-attempt.ts'
import { downstreamKeys, runWithin } from './operation.ts'
import { uncertain } from './successor.ts'
import { unresolved } from './waiting.ts'

/**
 * Has `decide` say what became of the attempt that this one has taken over. One owner at a time does that, under a fence and a
 * lease of its own. If it throws, the record stays held.
 *
 * @throws AlonceError `IN_PROGRESS` for `hold`, `RECORD_UNREADABLE`, `OUTCOME_UNCERTAIN` with what `decide` has thrown as its cause;
 * LeaseEndedError
 */
export async function reconcile(attempt: Attempt, decide: Reconcile): Promise<CallDecision> {
  const decision = await decisionOf(attempt, decide)
  if (decision === 'retry') {
    await noteRetry(attempt)
    return { kind: 'run', attempt }
  }
  if (decision === 'hold') {
    attempt.stop()
    const { call, owner, started } = attempt.claim
    // Its lease ends now: an operator, or the next caller, need not wait for it.
    await giveBack(call, { owner, unanswered: true })
    throw unresolved(call.key, { fence: started.fence, label: call.label })
  }
  // It has run: if that can't be stored, the record is not given back.
  attempt.isInDoubt = true
  if ('result' in decision) return { kind: 'replay', value: await attempt.complete(decision.result, 'store'), attempt }
  return attempt.failForGood(decision.error)
}

/** From now on this attempt may have done something: whoever finds it dead has to ask about it, and no longer about the one before. */
async function noteRetry(attempt: Attempt): Promise<void> {
  const { call, owner, lease } = attempt.claim
  const { store, leaseMs } = call.plan
  try {
    if (await attempt.afterTransaction()) throw configInvalid('onCrash', 'must not say "retry" after complete or transact.')
    await attempt.checkpoints.catchUp()
    const timing = attempt.claim.startTiming()
    const ms = call.limit.leaseMs(leaseMs, store.capabilities.minLeaseMs, timing.startedAt)
    const command = { type: 'once.extend', key: call.key, owner, leaseMs: ms, resolved: true } as const
    const { outcome } = await attempt.claim.sendUntilAnswered(timing, (options) => store.execute(command, options))
    if (outcome !== 'extended') throw lease.lose(outcome)
    lease.assertHeld()
  } catch (error) {
    attempt.stop()
    throw error
  }
}

async function decisionOf(attempt: Attempt, decide: Reconcile): Promise<ReconcileDecision> {
  const { claim } = attempt
  const timing = claim.startTiming()
  const details = (reason?: string): Details => ({ reason, ...timing.elapsed() })
  try {
    // Not by `then`, whose callbacks zone.js runs in the async context of another call.
    const decision = await runWithin(attempt.handle, async () => decide(await describe(attempt)))
    claim.report('reconciled', details(typeof decision === 'string' ? decision : Object.keys(decision)[0]))
    return decision
  } catch (error) {
    // Nobody knows yet, so nothing is given back.
    claim.report('reconcile-failed', details())
    attempt.stop()
    throw asUndecided(error, claim.call.key)
  }
}

/** A look-up's own error would be taken for the payment's, and nobody repeats a payment that was "not found". */
function asUndecided(error: unknown, key: string): AlonceError {
  // These say nothing of the payment.
  if (isAlonceError(error) && !error.expose && !error.code.startsWith('RESULT_')) return error
  // Lambda logs no cause, and behind HTTP this becomes a response.
  callHook('reconcile', () => Promise.reject(error))
  const retryAfterMs = isAlonceError(error) ? error.retryAfterMs : undefined
  return uncertain({ key, cause: error, retryAfterMs, option: 'onCrash' }, 'The reconcile function has failed.')
}

async function describe({ claim, checkpoints }: Attempt): Promise<CrashedAttempt> {
  const { key, plan } = claim.call
  const { crashed, epoch } = claim.started
  return {
    key,
    attempt: crashed?.attempt ?? 0,
    fence: crashed?.fence ?? (0 as Fence),
    ageMs: Math.max(0, plan.store.now().earliest - (crashed?.expiresAtMs ?? Number.POSITIVE_INFINITY)),
    checkpoints: await checkpoints.left(),
    signal: claim.lease.signal,
    downstreamKey: downstreamKeys(key, epoch),
  }
}
