import { AlonceError, isAlonceError } from '../errors.ts'
import { innermost, isOver, outwards } from '../lease/ended.ts'
import { startTiming, type Timing } from '../lease/timing.ts'
import type { Mismatch, OnceAbandon, Replies, Reply } from '../records/command.ts'
import type { Fence, RecordKey, StoredResult } from '../records/record.ts'
import type { ClockReading } from '../records/time.ts'
import { sleep } from '../runtime.ts'
import { ofStore } from '../stores/foreign-error.ts'
import { lateResultsOf } from '../stores/late-results.ts'
import { readClock } from '../stores/server-clock.ts'
import { type Call, Claim, type GrantedBegin, type Report } from './claim.ts'
import { refuseOwnAttempt } from './operation.ts'
import { heldRetention } from './options.ts'
import { uncertain } from './successor.ts'
import { untilFree, WaitBudget } from './waiting.ts'

/** What a call finds: it may run, it has run before, or the store does not say. */
export type BeginOutcome =
  | { readonly kind: 'claimed'; readonly claim: Claim; readonly leave?: Leave }
  | { readonly kind: 'completed'; readonly result: StoredResult; readonly fence: Fence }
  | Unavailable

/** Until it is called, the store is not closed. */
type Leave = (() => void) | undefined

interface Unavailable {
  readonly kind: 'unavailable'
  readonly error: AlonceError
  readonly timing: Timing
}

/** A begin is stale when somebody gave the record back after it was sent. More often than this in a row, something else is wrong. */
const MAX_STALE = 8
/** A begin with less than this part of its lease left is of no use. */
const MIN_SHARE_LEFT = 0.1
/** A store's line may outlast the minute of a `close()`. After so long in it, a call is admitted anew. */
const LONG_LINE_MS = 5000
const GIVE_BACK_MS = 1000
const MIN_GIVE_BACK_MS = 100

/**
 * Begins the operation, after waiting for a running attempt if need be.
 *
 * @throws AlonceError `IN_PROGRESS`, `FINGERPRINT_MISMATCH`, `LEASE_EXPIRED`, `OUTCOME_UNCERTAIN` for `signal`, and what a store throws
 */
export async function begin(call: Call): Promise<BeginOutcome> {
  const { report, plan } = call
  const timing = startTiming(plan.store.runtime.clock, call.startedAt)
  const budget = new WaitBudget(call)
  let leave: Leave
  const admit = (): void => {
    const last = leave
    leave = admitted(call)
    last?.()
  }
  try {
    admit()
    const found = await tryToBegin(call, { timing, budget }, admit)
    if (budget.waited) report('waited', timing.elapsed())
    if (found.kind === 'claimed') reportStart(found.claim, timing)
    if (found.kind === 'completed')
      report('replayed', { fence: found.fence, traceparent: found.result.traceparent, ...timing.elapsed() })
    if (found.kind === 'claimed') return leave ? { ...found, leave } : found
    leave?.()
    return found
  } catch (thrown) {
    leave?.()
    const error = await explained(thrown, call)
    if (budget.waited) report('waited', timing.elapsed())
    if (isAlonceError(error)) reportRefusal(report, error, timing)
    throw error
  }
}

/** The bare reason of `signal` would be taken for the payment's error: a fallback would pay again. */
async function explained(cause: unknown, { key, plan: { signal, store } }: Call): Promise<unknown> {
  if (!signal?.aborted || cause !== signal.reason) return ofStore(cause, key)
  // A caller that repeats at once must not keep the attempts under way from their end.
  await sleep(store.runtime.timer, 0)
  return uncertain({ key, cause, option: 'signal' }, 'Its "signal" has aborted, and another call may have succeeded.')
}

/** @throws AlonceError `STORE_UNAVAILABLE` */
function admitted({ plan: { store }, outer }: Call): Leave {
  if (!store.admit) return undefined
  const run = innermost('operations')
  const leave = store.admit(outer || outwards(run, isOver).length > 0 ? 'running' : run && 'ended')
  if (!leave) return undefined
  const before = lateResultsOf(store)
  return () => {
    const late = lateResultsOf(store)
    if (late && late !== before) void late.then(leave)
    else leave()
  }
}

/** `admitAnew`: the store may have been closed during a wait. */
async function tryToBegin(
  call: Call,
  { timing, budget }: { timing: Timing; budget: WaitBudget },
  admitAnew: () => void,
): Promise<BeginOutcome> {
  call.plan.signal?.throwIfAborted()
  for (let refusals = 0, stale = 0; stale < MAX_STALE;) {
    // Not when the call started: a predecessor may have been asked since, or a large payload hashed.
    const sentAt = readClock(call.plan.store.runtime.clock)
    const sent = await send(call, { timing, sentAt, isRefused: refusals > 0, admitAnew })
    if ('kind' in sent) return sent
    const { reply, owner, isPending } = sent
    switch (reply.outcome) {
      case 'started':
        return {
          kind: 'claimed',
          claim: await claimed(call, { owner, isPending, started: reply, sentAt, answeredAt: timing.now() }),
        }
      case 'completed':
        return { kind: 'completed', result: reply.result, fence: reply.fence }
      case 'mismatch':
        throw mismatch(call.key, reply.status)
      case 'in-progress':
        refuseOwnAttempt(call.key, reply, call.outer)
        refusals++
        if ((await untilFree(reply, budget, timing)) === 'free') admitAnew()
        break
      case 'stale':
        stale++
        break
    }
  }
  const message = `The record was given back ${MAX_STALE} times while this call was beginning. Try again later.`
  throw new AlonceError('STORE_UNAVAILABLE', message, { key: call.key })
}

interface Sending {
  readonly timing: Timing
  readonly sentAt: ClockReading
  /** Another attempt is known to run, or to have run: then `run-unprotected` does not apply. */
  readonly isRefused: boolean
  readonly admitAnew: () => void
}

interface Sent {
  readonly reply: Replies['once.begin']
  readonly owner: string
  readonly isPending: boolean
}

async function send(call: Call, { timing, sentAt, isRefused, admitAnew }: Sending): Promise<Sent | Unavailable> {
  const { plan, key, fingerprint, label, limit } = call
  const { store, retainMs, hold } = plan
  const owner = store.runtime.random.id()
  const leaseMs = limit.leaseMs(plan.leaseMs, store.capabilities.minLeaseMs, sentAt)
  const reconcile = plan.reconcile && true
  let isPending = false
  const onCopy = (): void => {
    isPending = true
  }
  let decided: Reply | undefined
  const onDecision = (reply: Reply): void => {
    decided = reply
  }
  let isClosed = false
  const onTurn = (at: ClockReading): void => {
    isClosed = true
    if (at.monotonic - sentAt.monotonic > LONG_LINE_MS) admitAnew()
    isClosed = false
  }
  try {
    const command = { type: 'once.begin', key, owner, leaseMs, retainMs, fingerprint, hold, reconcile, label } as const
    const options = { sentAt, timeoutMs: limit.requestMs(sentAt), onCopy, onDecision, onTurn, ...timing.options }
    const refusal = plan.refusalFirst && (await plan.refusalFirst(store, command, options))
    const reply = refusal ?? (await store.execute(command, options))
    // After a result, too: it may be kept no longer when the copy arrives.
    if (isPending && reply.outcome !== 'started' && reply.outcome !== 'stale') await giveBack(call, { owner, unanswered: true })
    return { reply, owner, isPending }
  } catch (error) {
    // The attempt is ours, but its checkpoints can't be read.
    if (decided?.outcome === 'started')
      await giveBack(call, { owner, unanswered: decided.crashed !== undefined, pending: isPending })
    if (isClosed || decided !== undefined) throw error
    const isUnavailable = isAlonceError(error, 'STORE_UNAVAILABLE')
    // A wrapper's own error may follow a write, and may be a denial.
    if (isUnavailable ? error.maybeApplied !== false : !isAlonceError(error)) await giveBack(call, { owner, unanswered: true })
    if (!isUnavailable || isRefused || error.key || limit.isOver(readClock(store.runtime.clock))) throw error
    return { kind: 'unavailable', error, timing }
  }
}

/** If the answer took nearly the whole lease, or the rest of the invocation, the attempt is given back: its function must not start without time. */
async function claimed(call: Call, begin: GrantedBegin): Promise<Claim> {
  const { limit, plan } = call
  const { store, leaseMs } = plan
  const { sentAt, answeredAt, started, owner } = begin
  const asked = limit.leaseMs(leaseMs, store.capabilities.minLeaseMs, sentAt)
  const leftMs = started.expiresAtMs - store.now(answeredAt).latest
  if (leftMs >= asked * MIN_SHARE_LEFT && !limit.isOver(answeredAt)) return new Claim(call, begin)
  await giveBack(call, { owner, unanswered: true })
  const tookMs = Math.round(answeredAt.monotonic - sentAt.monotonic)
  const message = `The store's answer took ${tookMs} ms of the lease of ${asked} ms, so nothing was run. Use a longer leaseMs.`
  throw new AlonceError('LEASE_EXPIRED', message, { key: call.key, fence: started.fence })
}

/** Nobody may wait for an attempt that will never run. A begin that is still under way can't be caught: its lease will end. */
export async function giveBack(
  { plan, key, limit }: Call,
  attempt: Pick<OnceAbandon, 'owner' | 'unanswered' | 'pending'>,
): Promise<void> {
  const { store } = plan
  const timeoutMs = Math.max(MIN_GIVE_BACK_MS, limit.spareMs(GIVE_BACK_MS, readClock(store.runtime.clock)))
  // It counts only for a record that is held, which may have the steps of earlier attempts.
  const retainMs = heldRetention(plan)
  await store.execute({ type: 'once.abandon', key, retainMs, ...attempt }, { timeoutMs }).catch(() => undefined)
}

function reportStart(claim: Claim, timing: Timing): void {
  claim.report(claim.started.tookOver ? 'took-over' : 'started', timing.elapsed())
}

function reportRefusal(report: Report, error: AlonceError, timing: Timing): void {
  const event = error.code === 'FINGERPRINT_MISMATCH' ? 'mismatch' : 'rejected'
  report(event, { code: error.code, holder: error.holder, fence: error.fence, ...timing.elapsed() })
}

function mismatch(key: RecordKey, status: Mismatch['status']): AlonceError {
  const message = `This idempotency key was used with another payload (status: ${status}). That one may have run: only a new request takes a new key.`
  return new AlonceError('FINGERPRINT_MISMATCH', message, { key })
}
