import { arityOf, callable, checkArity, checkOnce, readable, refuseInstance, wholeNumber } from '../../check.ts'
import { configInvalid } from '../../errors.ts'
import { printWarning } from '../../events.ts'
import { type IdempotencyOptions, type Plan, planOf } from '../../idempotency/options.ts'
import type { LambdaContext } from '../../lease/invocation.ts'
import { DAY_MS } from '../../records/time.ts'

/** As for `makeIdempotent`, with `key`, `scope` and `fingerprint` as functions of the record. Results of records are not kept. */
export interface BatchOptions<R> extends Omit<IdempotencyOptions<[record: R]>, (typeof NOT_HERE)[number]> {
  /** How many records run at once, 1 to 1000. Default: 10. */
  readonly concurrency?: number | undefined
  /**
   * No record is started with less than this left until its `signal` is due to abort, shortly before the invocation's end: it is
   * returned as failed and delivered again. In milliseconds; give it the longest that a record takes and two seconds,
   * well below the function's timeout. Default: 1000.
   */
  readonly minRemainingMs?: number | undefined
  /**
   * Told of each record that is returned as failed; beyond the first hundred, of one that was not started only while half of
   * `minRemainingMs` is left. Default: a line of JSON on the console, with the error's name and message.
   */
  readonly onRecordFailure?: ((failure: RecordFailure<R>) => unknown) | undefined
}

export interface RecordFailure<R> {
  readonly record: R
  /** As it is returned to Lambda. */
  readonly itemIdentifier: string
  /**
   * `failed`: see `error`. `behind-failure`: an earlier record of its group or key has failed, or could not be stored. `out-of-time`: the invocation is
   * about to end.
   */
  readonly reason: 'failed' | 'behind-failure' | 'out-of-time'
  /** What the handler threw, or why Alonce did not run it: `IN_PROGRESS`, `KEY_MISSING`, … */
  readonly error?: unknown
}

export type RecordHandler<R, C extends LambdaContext> = (record: R, context: C) => unknown

/** The options, checked once, with their defaults. */
export interface BatchSettings<R> {
  readonly plan: Plan
  readonly concurrency: number
  readonly minRemainingMs: number
  readonly onRecordFailure: (failure: RecordFailure<R>) => unknown
}

const MAX_AT_ONCE = 1000
/** A message can come back after up to 14 days, from a dead-letter queue too. */
const RETAIN_MS = 15 * DAY_MS
const MAX_MS = 900_000
const NOT_HERE = ['codec', 'onUnstorable', 'storeWhen', 'isRefusal'] as const

/** @throws AlonceError `CONFIG_INVALID`, naming the option */
export function batchSettings<R>(options: BatchOptions<R>): BatchSettings<R> {
  refuseInstance(options, 'a batch')
  checkArity(options)
  const { concurrency = 10, minRemainingMs = 1000, onRecordFailure, ...rest } = options
  for (const name of NOT_HERE) {
    if (name in rest) throw configInvalid(name, 'is not an option of a batch: the results of records are not kept.')
  }
  wholeNumber('concurrency', concurrency, [1, MAX_AT_ONCE])
  wholeNumber('minRemainingMs', minRemainingMs, [0, MAX_MS])
  callable('onRecordFailure', onRecordFailure, 'a function of a failure')
  const plan = planOf({ ...rest, retainMs: rest.retainMs === undefined ? RETAIN_MS : rest.retainMs })
  return { plan, concurrency, minRemainingMs, onRecordFailure: onRecordFailure ?? printing(plan) }
}

export function checkHandler(handler: unknown): void {
  if (typeof handler !== 'function') throw configInvalid('recordHandler', 'must be a function of a record.')
  checkOnce(handler, 'recordHandler')
  if (arityOf(handler) > 2) throw configInvalid('recordHandler', 'takes a callback. Lambda has none any more: return a promise.')
}

/** A batch that answers swallows its errors, and Lambda reports none of them: without a listener they would be lost. */
function printing<R>(plan: Plan): (failure: RecordFailure<R>) => void {
  return ({ itemIdentifier, reason, error }) => {
    const hasMessage = typeof Object(error).message === 'string'
    const { name, message } = hasMessage ? (error as Error) : { name: undefined, message: error && readable(() => String(error)) }
    printWarning({ alonce: 'record-failed', operation: plan.operation, itemIdentifier, reason, name, message })
  }
}
