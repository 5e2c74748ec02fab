import { checkArity, checkOnce, labelText, refuseInstance } from '../check.ts'
import { configInvalid, isAlonceError } from '../errors.ts'
import { earlyEndOf, leasesAround } from '../lease/around.ts'
import { isStillRead, type Signalling } from '../lease/ended.ts'
import { checkCall, findContext, type LambdaContext, TimeLimit } from '../lease/invocation.ts'
import { escapePart, type KeyPart } from '../records/key.ts'
import { readClock } from '../stores/server-clock.ts'
import { Attempt, type CallDecision } from './attempt.ts'
import { type BeginOutcome, begin } from './begin.ts'
import { type Call, reporter } from './claim.ts'
import { fingerprintOf, onceKey } from './key.ts'
import { exposedIn, type Operation, runWithin, unprotectedHandle } from './operation.ts'
import { type IdempotencyOptions, type Plan, planOf } from './options.ts'
import { consult } from './predecessor.ts'
import { reconcile } from './reconcile.ts'
import { recall } from './result-encoding.ts'

export interface WithIdempotencyOptions extends Omit<IdempotencyOptions<[]>, 'key' | 'scope'> {
  /** Names the request: a value, an array of parts, or a function. A part that is `undefined` or `null` is a missing key. */
  readonly key: KeyPart | (() => KeyPart)
  /** Tenant or caller: the same key in two scopes is two operations. When given, `undefined` is refused. */
  readonly scope?: KeyPart | (() => KeyPart)
  /** Lambda's context, for the invocation's remaining time. */
  readonly context?: LambdaContext | undefined
}

/**
 * Runs `fn` now, unless it has run before under this key: then its earlier result is returned, as a fresh copy.
 *
 * @throws AlonceError `IN_PROGRESS`, `FINGERPRINT_MISMATCH`, `KEY_MISSING`, … and whatever `fn` throws, unchanged; but
 * `OUTCOME_UNCERTAIN` in place of an error that was to be stored, if the store has not taken it, the attempt stays held, or its
 * transaction may be committed
 *
 * @example
 * await withIdempotency({ store, operation: 'charge', key: order.id }, (operation) =>
 *   provider.charge(order, { idempotencyKey: operation.downstreamKey('charge') }),
 * )
 */
export async function withIdempotency<R>(options: WithIdempotencyOptions, fn: (operation: Operation) => R): Promise<Awaited<R>> {
  refuseInstance(options, 'withIdempotency')
  if (!('key' in options)) throw configInvalid('key', 'is required: a value, an array of parts, or a function.')
  checkArity(options, 0)
  checkOnce(fn, 'fn')
  checkCall(undefined, options.context)
  const { context, key, scope, ...rest } = options
  const plan = planOf({ ...rest, key: asFunction(key), ...('scope' in options ? { scope: asFunction(scope) } : {}) })
  return runOnce(plan, { args: [], context }, fn)
}

const asFunction = (part: KeyPart | (() => KeyPart)): (() => KeyPart) => (typeof part === 'function' ? part : () => part)

/** Begins, runs, ends: the way of every wrapper that can hold the function in its hands. */
export async function runOnce<R>(plan: Plan, input: CallInput, fn: (operation: Operation) => R): Promise<Awaited<R>> {
  const begun = await beginOperation(plan, input)
  switch (begun.kind) {
    case 'replay':
      return begun.value as Awaited<R>
    case 'rethrow':
      throw begun.error
    case 'unprotected':
      return await runWithin(begun.handle, () => fn(begun.handle))
    case 'run': {
      const { attempt } = begun
      const late = attempt.withdrawIfLate(begun.around)
      if (late !== undefined) throw await late
      let value: Awaited<R>
      try {
        value = await runWithin(attempt.handle, () => fn(attempt.handle))
      } catch (error) {
        await attempt.fail(error)
        throw error
      }
      if (isStillRead(value)) attempt.silence()
      return (await attempt.complete(value)) as Awaited<R>
    }
  }
}

/** One call of an idempotent function. */
export interface CallInput {
  /** What key, scope and fingerprint are computed from. Read before the first `await`, and never again. */
  readonly args: readonly unknown[]
  /** Lambda's, or whatever else the host gives. Default: recognised among the arguments. */
  readonly context?: object | undefined
  /** The leases around the call, from an entrance that has waited since it was called. */
  readonly around?: readonly Signalling[] | undefined
}

/**
 * The seam between idempotency and whatever wraps code in it (functions, middleware).
 *
 * @throws AlonceError `KEY_MISSING`, `KEY_INVALID`, `IN_PROGRESS`, `FINGERPRINT_MISMATCH`, `RECORD_UNREADABLE`, and what a
 * store throws
 */
export async function beginOperation(plan: Plan, input: CallInput): Promise<CallDecision> {
  const call = identify(plan, input)
  if (call === undefined) return { kind: 'unprotected', handle: unprotectedHandle(plan, undefined) }
  const around = input.around ?? leasesAround(input.context ?? findContext(input.args))
  const earlier = plan.predecessor && (await consult(call, plan.predecessor, input.args))
  if (earlier) return earlier
  const found = await begin(call)
  switch (found.kind) {
    case 'claimed':
      return started(new Attempt(found.claim, found.leave), around)
    case 'completed':
      return recall(found.result, plan.codec, call.key)
    case 'unavailable':
      return withoutStore(call, found, around)
  }
}

async function started(attempt: Attempt, around: readonly Signalling[]): Promise<CallDecision> {
  const { call, started } = attempt.claim
  const decide = call.plan.reconcile
  const decision: CallDecision = decide && started.crashed ? await reconcile(attempt, decide) : { kind: 'run', attempt }
  if (decision.kind !== 'run') return decision
  const end = earlyEndOf(around)
  if (!end) return { ...decision, around }
  await attempt.giveBack()
  throw end
}

/** Fixes what identifies the call. `undefined`: it has no key, and runs unprotected. */
function identify(plan: Plan, { args, context: given }: CallInput): Call | undefined {
  const context = findContext(given ? [given] : args)
  const startedAt = readClock(plan.store.runtime.clock)
  let key: Call['key'] | undefined
  try {
    const parts = { key: plan.key(args) }
    // By itself first: whoever has a key relies on it, though its scope is missing.
    key = onceKey(plan.operation, parts)
    if (plan.scope) key = onceKey(plan.operation, { ...parts, scope: plan.scope(args) })
    const fingerprint = plan.fingerprint && fingerprintOf(plan.fingerprint(args), plan.fingerprintVersion)
    const label = plan.label?.(args) ?? (typeof context?.awsRequestId === 'string' ? labelText(context.awsRequestId) : undefined)
    const traceparent = plan.traceparent?.()
    const limit = TimeLimit.ofInvocation(context, plan.store.runtime.clock, startedAt)
    return {
      plan,
      key,
      fingerprint,
      label,
      traceparent,
      outer: exposedIn(given ?? context),
      startedAt,
      limit,
      report: reporter(plan, key, label),
    }
  } catch (error) {
    if (!isAlonceError(error)) throw error
    const report = reporter(plan, `once/${escapePart(plan.operation)}/?`)
    if (!key && error.code === 'KEY_MISSING' && plan.onMissingKey === 'run-unprotected') {
      report('run-unprotected', { reason: 'missing-key', code: error.code })
      return undefined
    }
    report('rejected', { code: error.code })
    throw error
  }
}

function withoutStore(
  call: Call,
  { error, timing }: BeginOutcome & { kind: 'unavailable' },
  around: readonly Signalling[],
): CallDecision {
  const { plan, key, report } = call
  if (plan.onStoreUnavailable === 'reject') {
    report('rejected', { code: error.code, ...timing.elapsed() })
    throw error
  }
  const end = earlyEndOf(around)
  if (end) throw end
  report('run-unprotected', { reason: 'store-unavailable', code: error.code, ...timing.elapsed() })
  return { kind: 'unprotected', handle: unprotectedHandle(plan, key) }
}
