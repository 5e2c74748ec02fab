import { readable, refuseStream } from '../../check.ts'
import { AlonceError, isAlonceError } from '../../errors.ts'
import { callHook } from '../../events.ts'
import type { Attempt } from '../../idempotency/attempt.ts'
import { onceKey, payloadJson } from '../../idempotency/key.ts'
import { beginOperation, type CallInput } from '../../idempotency/once.ts'
import { runWithin } from '../../idempotency/operation.ts'
import type { Plan } from '../../idempotency/options.ts'
import { snapshotOf } from '../../idempotency/transact.ts'
import { leasesAround } from '../../lease/around.ts'
import { checkCall, findContext, type LambdaContext, TimeLimit } from '../../lease/invocation.ts'
import { readClock } from '../../stores/server-clock.ts'
import { type LoopLimits, OutOfTime, type Ran, runInOrder, type Task } from './in-order.ts'
import type { BatchSettings, RecordFailure, RecordHandler } from './options.ts'
import { refusalByReading } from './reading-first.ts'

/** What Lambda wants to hear, when the trigger reports batch item failures. */
export interface BatchResponse {
  readonly batchItemFailures: { readonly itemIdentifier: string }[]
}

/** What a queue or stream says of its records. Records come from outside: each answer may be missing. */
export interface Source<R> {
  /** The `eventSource` of its records. */
  readonly name: string
  /** The name under which a record is returned as failed. */
  identifier(record: R): string | undefined
  /** Records of one group run in order; `undefined`: alone. */
  group(record: R): string | undefined
  /** Whether it was delivered before, as far as the source says. */
  isRetry(record: R): boolean
}

export interface Batch<R, C extends LambdaContext> {
  readonly source: Source<R>
  readonly settings: BatchSettings<R>
  readonly handler: RecordHandler<R, C>
}

const ALWAYS_TOLD = 100

/** Runs each record of the event, and resolves to those that failed, in the order of the batch. */
export async function runBatch<R, C extends LambdaContext>(
  batch: Batch<R, C>,
  event: { readonly Records: readonly R[] },
  context: C,
): Promise<readonly RecordFailure<R>[]> {
  const records = recordsOf(event, batch.source.name)
  checkCall(event, context)
  const { plan, concurrency, minRemainingMs } = batch.settings
  const { clock } = plan.store.runtime
  const limit = TimeLimit.ofInvocation(findContext([context]), clock)
  const leftMs = (): number => limit.workLeftMs(readClock(clock))
  const mayStart = (): boolean => leftMs() > minRemainingMs
  // Before any handler runs, which may change its record.
  const identifiers = records.map((record) => identifierOf(batch.source, record))
  markAsShared(context)
  const call = { context, around: leasesAround(context) }
  const tasks = records.map((record) => taskOf(batch, record, call))
  const verdicts = await runInOrder(tasks, { concurrency, mayStart })
  const failures = verdicts.flatMap((verdict, index): RecordFailure<R>[] => {
    if (verdict.as === 'done' || verdict.as === 'unstored') return []
    const { as: reason, ...error } = verdict
    return [{ record: records[index] as R, itemIdentifier: identifiers[index] ?? '', reason, ...error }]
  })
  for (const [at, failure] of failures.entries()) {
    // Thousands that were not started could use up the invocation, and then its whole batch comes again.
    if (at < ALWAYS_TOLD || failure.reason === 'failed' || 2 * leftMs() > minRemainingMs) tell(batch.settings, failure)
  }
  return failures
}

/** All records get it. A handler of middy then leaves it as it is, or its handles would be those of the other records too. */
function markAsShared(context: object): void {
  readable(
    () => 'alonce' in context || Reflect.defineProperty(context, 'alonce', { value: {}, writable: true, configurable: true }),
  )
}

/** SNS, S3 and SES have `Records` too, but take any answer for success. Another queue or stream has another order. */
function isForeign(record: unknown, own: string): boolean {
  const { eventSource, EventSource } = Object(record)
  const named = eventSource ?? EventSource
  return named !== own && /^aws:(sns|s3|ses|sqs|kinesis|dynamodb)$/.test(named)
}

function recordsOf<R>(event: { readonly Records: readonly R[] }, own: string): readonly R[] {
  if (Array.isArray(event?.Records) && !event.Records.some((record) => isForeign(record, own))) return [...event.Records]
  const message = `The event has no Records of ${own}: a batch handler belongs behind its own kind of queue or stream, and gets its events as they are.`
  throw new AlonceError('CONFIG_INVALID', message, { option: 'event' })
}

type CallOf<C> = Pick<CallInput, 'around'> & { readonly context: C }

/** Everything that identifies the record is fixed here, before any handler runs: what handlers do to records changes nothing. */
function taskOf<R, C extends LambdaContext>({ source, settings, handler }: Batch<R, C>, record: R, call: CallOf<C>): Task {
  if (typeof record !== 'object' || record === null) return { orderKeys: [], run: () => Promise.reject(malformed()) }
  const plan = fixedPlan(settings.plan, record)
  const group = source.group(record)
  const key = knownKey(plan)
  const orderKeys = [group === undefined ? undefined : `group ${group}`, key && `key ${key}`].filter(
    (orderKey) => orderKey !== undefined,
  )
  const known = source.isRetry(record) ? { ...plan, refusalFirst: refusalByReading } : plan
  const run: Task['run'] = (mayStart, hasRun) =>
    runRecord(known, { ...call, args: [record], mayStart }, () => (hasRun ? undefined : handler(record, call.context)))
  return { orderKeys, run, identity: () => key && readable(() => JSON.stringify({ key, payload: plan.fingerprint?.([]) })) }
}

const malformed = (): AlonceError => new AlonceError('KEY_INVALID', 'A record of the batch is not an object.')

/** With copies: a function may fill one object anew for each record. */
function fixedPlan(plan: Plan, record: unknown): Plan {
  const { key, scope, fingerprint, label } = plan
  return {
    ...plan,
    key: fixed(() => snapshotOf(key([record]))),
    scope: scope && fixed(() => snapshotOf(scope([record]))),
    fingerprint: fingerprint && fixed(() => JSON.parse(payloadJson(fingerprint([record]))).payload),
    label: label && fixed(() => label([record])),
  }
}

/** Asks now, and answers or throws the same ever after. */
function fixed<T>(ask: () => T): () => T {
  try {
    const value = ask()
    return () => value
  } catch (error) {
    return () => {
      throw error
    }
  }
}

/** What duplicates in one batch have in common. A record without a key, or with a wrong one, says so when it is begun. */
function knownKey({ operation, key, scope }: Plan): string | undefined {
  try {
    return onceKey(operation, scope ? { key: key([]), scope: scope([]) } : { key: key([]) })
  } catch {
    return undefined
  }
}

const UNCOMMITTED =
  'The transaction is still open, or the database is away. Commit before the handler returns. A redelivery runs only if it was rolled back.'

function ranIn(attempt: Attempt): Ran {
  if (attempt.isUncommitted) throw new AlonceError('OUTCOME_UNCERTAIN', UNCOMMITTED, { key: attempt.handle.key })
  return attempt.unstored ? 'unstored' : undefined
}

/** Its result is not kept: nobody is there to get it, and a record without one is small. */
async function runRecord(plan: Plan, call: CallInput & Pick<LoopLimits, 'mayStart'>, handle: () => unknown): Promise<Ran> {
  const begun = await beginOperation(plan, call)
  // The store, or a wait for another attempt, may have taken the time.
  if ((begun.kind === 'run' || begun.kind === 'unprotected') && !call.mayStart()) {
    if (begun.kind === 'run') await begun.attempt.giveBack()
    throw new OutOfTime()
  }
  switch (begun.kind) {
    case 'replay':
      return begun.attempt && ranIn(begun.attempt)
    case 'rethrow':
      // Kept by another entrance, and it has run: that there is no result to replay is no news for a queue.
      if (isAlonceError(begun.error, 'RESULT_TOO_LARGE') || isAlonceError(begun.error, 'RESULT_NOT_SERIALIZABLE')) return
      throw begun.error
    case 'unprotected':
      refuseStream(await runWithin(begun.handle, handle))
      return
    case 'run': {
      const { attempt } = begun
      const late = attempt.withdrawIfLate(begun.around)
      if (late !== undefined) throw await late
      try {
        refuseStream(await runWithin(attempt.handle, handle))
      } catch (error) {
        await attempt.fail(error)
        throw error
      }
      await attempt.complete(undefined)
      return ranIn(attempt)
    }
  }
}

/** Lambda takes an empty name for "the whole batch": a record that can't be named must not count as done. */
function identifierOf<R>(source: Source<R>, record: R): string {
  const named = typeof record === 'object' && record !== null ? source.identifier(record) : undefined
  return typeof named === 'string' ? named : ''
}

/** A listener that throws must not turn done records into failed ones. */
function tell<R>({ onRecordFailure }: BatchSettings<R>, failure: RecordFailure<R>): void {
  callHook('onRecordFailure', () => onRecordFailure(failure))
}
