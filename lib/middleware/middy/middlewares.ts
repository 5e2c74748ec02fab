import type { MiddlewareObj, Request } from '@middy/core'
import { checkArity, computed } from '../../check.ts'
import type { Attempt } from '../../idempotency/attempt.ts'
import { beginOperation } from '../../idempotency/once.ts'
import type { Operation } from '../../idempotency/operation.ts'
import { type IdempotencyOptions, planOf } from '../../idempotency/options.ts'
import { isStillRead } from '../../lease/ended.ts'
import { checkCall } from '../../lease/invocation.ts'
import type { HeldLock, Lock } from '../../lock/lock.ts'
import { type LockOptions, lockSettings } from '../../lock/options.ts'
import { enter, type Protected, settingsFor } from '../../lock/with-lock.ts'
import {
  answerEarly,
  type Ending,
  endReturned,
  endThrown,
  expose,
  isAnswered,
  type MiddyRequest,
  registryOf,
  take,
} from './request.ts'

export { aloncePlugin, type PluginConfig } from './plugin.ts'

/** As for `makeIdempotent`; `key`, `scope` and `fingerprint` are functions of the event. */
export type IdempotentOptions<TEvent> = IdempotencyOptions<[event: TEvent]>

type WithOperation = Request['context'] & { alonce: { operation: Operation } }

/**
 * Runs what comes after it in the chain, and the handler, once for each key; other requests are answered with its result, as a
 * fresh copy. The handle is `context.alonce.operation`.
 *
 * `makeIdempotent` around the handler is the first choice: it sees every end of the handler. middy skips a middleware's end
 * when a later one answers early or for it. So put this last in the chain, and give middy an `aloncePlugin()`: without one,
 * such an answer leaves the operation in progress until its lease ends. After middy's early time-out it stays so, because the
 * handler still runs. Outside of Lambda, set `timeoutMs`: without it such a lease is renewed for ever.
 * A `timeoutEarlyResponse` of your own goes into `aloncePlugin({ timeoutEarlyResponse })`:
 * without that, middy hides it, and its answer would be taken for the handler's.
 *
 * What is stored is the response as it is when this middleware's turn comes. Middlewares before it in the chain change the first
 * answer only: for a replay middy skips every `after`. If one of them sets the status or hides fields, use `makeIdempotent`.
 * One that does a part of the work, as a commit, goes behind this one: before it, its failure would be replayed as a success.
 *
 * @throws AlonceError `CONFIG_INVALID` at once; each request rejects as a function of `makeIdempotent` does
 *
 * @example
 * middy(aloncePlugin())
 *   .use(idempotent({ store, operation: 'charge', key: (event: ChargeEvent) => event.paymentId }))
 *   .handler(async (event, context) => charge(event, context.alonce.operation.downstreamKey('charge')))
 */
export function idempotent<TEvent = unknown>(
  options: IdempotentOptions<TEvent>,
): MiddlewareObj<TEvent, unknown, Error, WithOperation> {
  const plan = planOf(options)
  checkArity(options)
  const by = Symbol('idempotent')

  async function idempotentMiddlewareBefore(request: MiddyRequest): Promise<void> {
    if (isAnswered(request)) return
    checkCall(request.event, request.context)
    const begun = await beginOperation(plan, { args: [request.event], context: request.context })
    switch (begun.kind) {
      case 'replay':
        return answerEarly(request, { as: 'returned', value: begun.value })
      case 'rethrow':
        throw begun.error
      case 'unprotected':
        return expose(request, 'operation', begun.handle)
      case 'run':
        take(request, {
          by,
          end: (ending) => endAttempt(begun.attempt, ending),
          attempt: begun.attempt,
        })
        return expose(request, 'operation', begun.attempt.handle)
    }
  }

  return { before: idempotentMiddlewareBefore, ...endsOf('idempotent', by) }
}

/** The plugin knows them by their names, which a minifier must not change. */
function endsOf(name: string, by: symbol) {
  const named = (phase: string, end: typeof endReturned) =>
    Object.defineProperty((request: MiddyRequest) => end(request, by), 'name', { value: `${name}Middleware${phase}` })
  return { after: named('After', endReturned), onError: named('OnError', endThrown) }
}

async function endAttempt(attempt: Attempt, ending: Ending): Promise<unknown> {
  switch (ending.as) {
    case 'returned':
      if (isStillRead(ending.value)) attempt.silence()
      return attempt.complete(ending.value)
    case 'threw':
      return attempt.fail(ending.error)
    case 'never-ran':
      return attempt.giveBack()
    case 'still-running':
    case 'unknown': {
      // Its effect may be done or to come: only the lease's end may let another attempt begin.
      attempt.stop()
      attempt.claim.report('completion-failed', { reason: ending.as })
    }
  }
}

/** As for `makeLocked`; `key` is a function of the event. */
export type LockedOptions<TEvent> = LockOptions<[event: TEvent]>

type With<Handle> = Request['context'] & { alonce: { lock: Handle } }

/**
 * Runs what comes after it in the chain, and the handler, under a lock. The handle is `context.alonce.lock`; with several
 * `locked` in a chain it is that of the last one.
 *
 * `makeLocked` around the handler is the first choice: it sees every end of the handler. middy skips a middleware's end when a
 * later one answers early or for it. So put this last in the chain, and give middy an `aloncePlugin()`: without one, such an
 * answer leaves the lock held until its lease ends. After middy's early time-out it is held until then, because the handler still
 * runs. Outside of Lambda, set `timeoutMs`: without it such a lease is renewed for ever.
 *
 * With `onHeld: 'skip'` a lock that is held is answered early with `undefined`. With `onStoreUnavailable: 'run-unprotected'` the
 * handle is `undefined` when the store could not be reached.
 *
 * @throws AlonceError `CONFIG_INVALID` at once; each request rejects as `acquireLock` does
 *
 * @example
 * middy(aloncePlugin())
 *   .use(locked({ store, key: (event: ChargeEvent) => ['account', event.accountId] }))
 *   .handler(async (event, context) => settle(event, context.alonce.lock.fence))
 */
export function locked<TEvent = unknown>(
  options: LockedOptions<TEvent> & Protected,
): MiddlewareObj<TEvent, unknown, Error, With<Lock>>
export function locked<TEvent = unknown>(
  options: LockedOptions<TEvent>,
): MiddlewareObj<TEvent, unknown, Error, With<Lock | undefined>>
export function locked(options: LockedOptions<unknown>): MiddlewareObj<unknown, unknown, Error, With<Lock>> {
  const settings = lockSettings(options, 'locked')
  checkArity(options)
  const { key } = settings
  const by = Symbol('locked')

  async function lockedMiddlewareBefore(request: MiddyRequest): Promise<void> {
    if (isAnswered(request)) return
    checkCall(request.event, request.context)
    const part = computed(key, [request.event])
    const entered = await enter(settingsFor([request.event], settings), part, request.context)
    switch (entered.as) {
      case 'skipped':
        return answerEarly(request, { as: 'never-ran' })
      case 'unprotected':
        return expose(request, 'lock', undefined)
      case 'holder':
        take(request, { by, end: (ending) => endLock(entered.lock, ending, request) })
        return expose(request, 'lock', entered.lock)
    }
  }

  return { before: lockedMiddlewareBefore, ...endsOf('locked', by) }
}

/** Never throws: an event reports a release that fails, which hides neither the response nor an error. */
async function endLock(lock: HeldLock, ending: Ending, request: MiddyRequest): Promise<unknown> {
  // The steps of an operation before it in the chain run under this lock.
  for (const { attempt } of registryOf(request).taken) {
    if (ending.as === 'threw' || (ending.as === 'returned' && attempt?.checkpoints.isAtWork)) await attempt?.checkpoints.settle()
  }
  if (ending.as === 'returned' && isStillRead(ending.value)) lock.silence()
  if (ending.as === 'still-running') lock.stop()
  else await lock[Symbol.asyncDispose]()
  return ending.as === 'returned' ? ending.value : undefined
}
