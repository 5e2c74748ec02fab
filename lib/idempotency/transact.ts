import { isPlain, objectOf, readable } from '../check.ts'
import { type AlonceError, configInvalid, isAlonceError } from '../errors.ts'
import { atMost } from '../runtime.ts'
import type { TokenCompletion, TransactItem, Within } from '../stores/transaction.ts'
import type { Claim } from './claim.ts'
import { storedValue } from './result-encoding.ts'

/** What a transaction has made of the attempt: for good, unless it is the caller's: `within` that it may still be rolled back. */
export type TransactionOutcome =
  | { readonly outcome: 'completed'; readonly value: unknown; readonly within?: Within }
  | { readonly outcome: 'lost' | 'uncertain'; readonly error: AlonceError }

/** As it is now, for what is read later: the caller may use its objects again. One with a cycle is refused where it is read. */
export const snapshotOf = <T>(given: T): T => (readable(() => copyOf(given)) as T | undefined) ?? given

function copyOf(value: unknown): unknown {
  if (value instanceof Set) return new Set(value)
  if (!value || typeof value !== 'object' || !(isPlain(value) || Array.isArray(value))) return value
  const copy = objectOf(Object.entries(value).map(([name, member]) => [name, copyOf(member)]))
  // A condition that the copy lacks must not be lost: the store refuses it.
  if (Reflect.get(value, 'ConditionExpression') && !('ConditionExpression' in copy)) return value
  // Not by `map`: a client's array may have millions of holes.
  return Array.isArray(value) ? Object.assign([], copy, { length: value.length }) : copy
}

/** As the result, a write or a guard would be stored and not sent. Of a list only the first is looked at: a sparse one can be very long. */
export function refuseItem(result: unknown): void {
  const { Put, Update, Delete, ConditionCheck } = Object(Array.isArray(result) ? result[0] : result)
  if ((Put ?? Update ?? Delete ?? ConditionCheck)?.TableName)
    throw configInvalid('result', 'is an item of a transaction: put it in the first list.')
}

/**
 * Completes the attempt and writes the caller's items, all or nothing. Whatever it throws, nothing was written and the attempt
 * goes on.
 *
 * @throws TransactionRefusedError; AlonceError `CONFIG_INVALID`, `RESULT_TOO_LARGE`, `RESULT_NOT_SERIALIZABLE`, and what a
 * store throws
 */
export async function completeInTransaction(
  claim: Claim,
  items: readonly TransactItem[],
  value: unknown,
): Promise<TransactionOutcome> {
  const { call, lease } = claim
  const { transactions } = call.plan.store
  if (!transactions) throw unable(claim)
  refuseItem(value)
  const command = await completionOf(claim, value)
  if (lease.isClosed) throw lease.endedError()
  const timing = claim.startTiming()
  try {
    const reply = await lease.pauseFor(() =>
      claim.sendUntilAnswered(timing, (options) => transactions.transact(command, items, options)),
    )
    if (reply.outcome === 'completed') {
      claim.report('completed', { ...timing.elapsed(), durationMs: lease.ageMs(timing.now()) })
      return { outcome: 'completed', value }
    }
    if (reply.outcome === 'refused') throw transactions.refusal(reply, call.key)
    return { outcome: reply.outcome, error: lease.lose(reply.outcome) }
  } catch (error) {
    if (isAlonceError(error, 'STORE_UNAVAILABLE') && error.maybeApplied !== false) {
      claim.report('completion-failed', { ...timing.elapsed(), reason: 'uncertain', code: error.code })
      lease.finish('uncertain')
      return { outcome: 'uncertain', error }
    }
    // Without a look at the clocks: one that is repeated at once may still commit (V7), and the work before it is done.
    lease.resume()
    throw error
  }
}

/**
 * Completes the attempt in a transaction that the caller has opened, and will commit or roll back. The database decides whether it
 * still may, not our clocks: only that keeps the caller from committing.
 */
export async function completeWithin(
  claim: Claim,
  transaction: object,
  result: Promise<{ readonly value: unknown }>,
): Promise<TransactionOutcome> {
  const { call, owner, lease } = claim
  const completion = result.then(({ value }) => completionOf(claim, value))
  completion.catch(() => undefined) // a refusal may come first
  const within = call.plan.store.within?.(transaction)
  if (!within) throw unable(claim)
  const { outcome } = await within.complete({ key: call.key, owner }, completion)
  return outcome === 'lost' ? { outcome, error: lease.lose(outcome) } : { outcome, ...(await result), within }
}

async function completionOf({ call, owner }: Claim, value: unknown): Promise<TokenCompletion> {
  const { key, plan, traceparent } = call
  const { store, codec, retainMs } = plan
  const result = await storedValue(value, codec, store.capabilities.maxResultBytes)
  return { type: 'once.complete', key, owner, result: { ...result, traceparent }, retainMs, token: store.runtime.random.id() }
}

const unable = ({ call }: Claim): AlonceError =>
  configInvalid(
    'store',
    `is "${call.plan.store.name}", which has no transactions like this. transact() needs dynamodbStore(), complete() postgresStore().`,
  )

const LOOK_MS = 250
/** The database may hear a moment later that a connection has broken. */
const OPEN_MS = 2000
/** It may restart. But it also seems away when transactions around such calls have filled the pool. */
const AWAY_MS = 10_000

/**
 * After a rollback, a step that is aborted would be taken again. So this waits until they are `settled`, unless the caller's own
 * transaction is committed, or stays open: it may be one around the call, whose lock lets no step be stored. Never throws.
 */
export async function awaitSteps(claim: Claim, within: Within, settled: Promise<unknown>): Promise<void> {
  const done = settled.then(() => 'settled')
  const { clock, timer } = claim.call.plan.store.runtime
  const fromMs = clock.monotonic()
  let openSinceMs: number | undefined
  for (;;) {
    const ending = await Promise.race([done, claim.lease.fromOrigin(() => within.ending().catch(() => undefined))])
    if (ending === 'settled' || ending === 'committed') return
    if (typeof ending === 'object') return void (await done)
    const nowMs = clock.monotonic()
    if (ending) openSinceMs ??= nowMs
    if (ending ? nowMs - (openSinceMs ?? nowMs) > OPEN_MS : nowMs - fromMs > AWAY_MS) return
    await atMost(timer, LOOK_MS, done)
  }
}

/** For a function that has returned, and may have swallowed the failure of COMMIT. It asks briefly: its transaction may be around the call. */
export async function isRolledBack(claim: Claim, within: Within): Promise<boolean> {
  const timing = { ...claim.startTiming(), patienceMs: OPEN_MS }
  const ending = claim.sendUntilAnswered(timing, ({ timeoutMs = OPEN_MS }) =>
    within.ending({ timeoutMs: Math.min(timeoutMs, OPEN_MS) }),
  )
  return typeof (await ending.catch(() => undefined)) === 'object'
}
