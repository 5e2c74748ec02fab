import { readable } from '../../check.ts'
import { callHook } from '../../events.ts'
import type { Attempt } from '../../idempotency/attempt.ts'
import type { Operation } from '../../idempotency/operation.ts'
import { resultOf } from '../../lease/ended.ts'
import type { Lock } from '../../lock/lock.ts'

/** What we use of middy's request, in middy 6 and 7 alike. */
export interface MiddyRequest {
  readonly event: unknown
  context: object
  response: unknown
  earlyResponse?: unknown
  error: unknown
  readonly internal: { readonly [name: string]: unknown }
}

/** How the code that something was taken for came to its end. */
export type Ending =
  | { readonly as: 'returned'; readonly value: unknown }
  | { readonly as: 'threw'; readonly error: unknown }
  | { readonly as: 'never-ran' }
  /** middy's early time-out: the invocation ends, the handler goes on. */
  | { readonly as: 'still-running' }
  /** The code is at its end, but middy does not let us see at which. */
  | { readonly as: 'unknown' }

/** A lock or an operation that this request holds until its end. */
export interface Taken {
  /** The middleware that took it. */
  readonly by: symbol
  /** Resolves to the response: another one only when a newer attempt's outcome counts. */
  end(ending: Ending): Promise<unknown>
  /** Of an operation. */
  readonly attempt?: Attempt
}

/** What the plugin has seen of a request. */
export interface Trace {
  handlerCalled: boolean
  /** A response was assigned that was not an early answer: by middy after the handler, or by hand in some `before`. */
  answered: boolean
  timedOut: boolean
  /** The response was set to `undefined`, and not as the handler's result: an error that follows was thrown. */
  isEmptied: boolean
  failure: { readonly error: unknown } | undefined
}

export interface Handles {
  lock?: Lock | undefined
  operation?: Operation | undefined
}

interface Registry {
  /** In the order in which it was taken. */
  readonly taken: Taken[]
  trace: Trace | undefined
  /** Without the plugin: whether `error` has been middy's time-out, since the first thing was taken. */
  hasTimedOut?: boolean
  handles: Handles | undefined
  /** A copy of another request's, which the context shows until this one has its own. */
  borrowed?: Handles
}

/**
 * Registered, so that a plugin and a middleware from two copies of this package in one bundle see the same registry.
 */
const REGISTRY: unique symbol = Symbol.for('alonce.middy') as never

/**
 * What Alonce holds for a request: a hidden property of the request, which middy makes anew for each call. Not in
 * `request.internal`, which middy 6 shares between all requests when the plugin has an `internal`; nor in a map of this
 * module's, of which two copies of the package would have two.
 */
export function registryOf(request: MiddyRequest): Registry {
  const carrier: { [REGISTRY]?: Registry } = request as object
  const known = carrier[REGISTRY]
  if (known) return known
  const registry: Registry = { taken: [], trace: undefined, handles: undefined }
  Object.defineProperty(request, REGISTRY, { value: registry })
  return registry
}

export function take(request: MiddyRequest, taken: Taken): void {
  const registry = registryOf(request)
  registry.taken.push(taken)
  if (registry.trace || registry.hasTimedOut !== undefined) return
  registry.hasTimedOut = false
  // The `onError` of a later middleware comes before ours, and may put another error in its place.
  define(request, 'error', {
    initial: request.error,
    onSet: (error) => {
      registry.hasTimedOut ||= isMiddysTimeout(error)
      return error
    },
  })
}

interface Watched {
  readonly initial: unknown
  readonly onGet?: () => void
  readonly onSet?: (value: unknown) => unknown
}

export function define(request: MiddyRequest, name: string, { initial, onGet, onSet }: Watched): void {
  let current = initial
  Object.defineProperty(request, name, {
    enumerable: true,
    configurable: true,
    get: () => {
      onGet?.()
      return current
    },
    set: (value: unknown) => {
      current = onSet ? onSet(value) : value
    },
  })
}

/**
 * The end of `by`'s own part, when middy calls its `after`: the first time that we see anything of the handler.
 *
 * @throws AlonceError `CONFIG_INVALID` for a generator; middy then calls `onError`, which ends the part
 */
export async function endReturned(request: MiddyRequest, by: symbol): Promise<void> {
  const value = await resultOf(() => request.response)
  // A query of an ORM would run again when middy waits for it.
  respond(request, value)
  const mine = takeOut(request, by)
  if (!mine) return
  // A time-out's answer is not the handler's.
  if (isStillRunning(request)) await mine.end({ as: 'still-running' })
  else respond(request, await mine.end({ as: 'returned', value }))
}

/** The plugin takes an `undefined` that is assigned for the beginning of a failure. Ours is none. */
function respond(request: MiddyRequest, value: unknown): void {
  if (value === request.response) return
  request.response = value
  const { trace } = registryOf(request)
  if (trace) trace.isEmptied = false
}

/** The end of `by`'s own part, when middy calls its `onError`: also for what an earlier or later middleware has thrown. */
export async function endThrown(request: MiddyRequest, by: symbol): Promise<void> {
  const mine = takeOut(request, by)
  try {
    await mine?.end(isStillRunning(request) ? { as: 'still-running' } : { as: 'threw', error: request.error })
  } catch (error) {
    // A later middleware has made its answer of the error that does not count.
    request.response = undefined
    // Thrown, it would skip the `onError` of earlier middlewares.
    request.error = error
  }
}

/**
 * Ends whatever is left, the last taken first. Each is ended, whatever happens to another. As within a wrapper, the outer one gets what has
 * come of the inner one: its failure, or a newer attempt's outcome.
 *
 * @returns the response
 */
export async function endAll(request: MiddyRequest, ending: Ending): Promise<unknown> {
  const failures: unknown[] = []
  const { taken } = registryOf(request)
  let current = ending
  for (let last = taken.pop(); last; last = taken.pop()) {
    try {
      const value = await last.end(current)
      if (current.as === 'returned') current = { as: 'returned', value }
    } catch (error) {
      failures.push(error)
      if (current.as === 'returned' || current.as === 'threw') current = { as: 'threw', error }
    }
  }
  if (failures.length > 0) throw failures[0]
  return current.as === 'returned' ? current.value : undefined
}

/**
 * Answers without the handler. middy then skips every `after`, so what was taken earlier in this request ends here: with the
 * result of a replay, or given back.
 */
export async function answerEarly(request: MiddyRequest, ending: Ending): Promise<void> {
  const value = await endAll(request, ending)
  await cleanUpPowertools(request)
  // Not by returning it: `undefined` is an answer too.
  request.earlyResponse = value
  // middy 4 and 5 know only this way, and would run the handler. Later ones put `earlyResponse` in its place.
  request.response = value ?? null
}

/** middy 4 and 5 go on with the middlewares after an early answer, and never call their `after`. */
export const isAnswered = (request: MiddyRequest): boolean => 'earlyResponse' in request && request.response !== undefined

const POWERTOOLS = /* @__PURE__ */ ['tracer', 'metrics', 'logger', 'idempotency'].map((name) => `powertools-for-aws.${name}`)

/** What `cleanupMiddlewares` of @aws-lambda-powertools/commons does, which has no other way to hear of an early answer. */
async function cleanUpPowertools(request: MiddyRequest): Promise<void> {
  for (const name of POWERTOOLS) {
    const cleanUp = Object.hasOwn(request.internal, name) ? request.internal[name] : undefined
    if (typeof cleanUp !== 'function') continue
    // With `throwOnEmptyMetrics`, each replay of a payment would be told as a failure.
    const cleaned = resultOf(() => cleanUp(request))
    callHook(name, () => cleaned)
    await Promise.allSettled([cleaned])
  }
}

/** Whether middy gave up waiting: the handler is at work, and may yet do all that it was to do. */
export function isStillRunning(request: MiddyRequest): boolean {
  const { trace, hasTimedOut } = registryOf(request)
  return trace?.timedOut || hasTimedOut || isMiddysTimeout(request.error)
}

/** How deep a cause may lie: nobody wraps an error more often. */
const DEEPEST_CAUSE = 8

/**
 * Told by its `cause`, which middy 6 and 7 set alike: a `TimeoutError` of `fetch`, `AbortSignal.timeout` or the AWS SDK has
 * ended the handler, and is its error as any other. Wrapped in another error it still says that a handler is at work.
 */
export const isMiddysTimeout = (error: unknown): boolean => readable(() => hasMiddysCause(error)) === true

function hasMiddysCause(error: unknown): boolean {
  let at: unknown = error
  for (let depth = 0; depth < DEEPEST_CAUSE && typeof at === 'object' && at !== null; depth++) {
    const { name, cause } = at as { readonly name?: unknown; readonly cause?: unknown }
    const maker = typeof cause === 'object' && cause !== null && 'package' in cause ? cause.package : undefined
    if (name === 'TimeoutError' && maker === '@middy/core') return true
    at = cause
  }
  return false
}

/**
 * Puts the handle where the handler finds it: `context.alonce`, as middy's own middlewares do. Where the context can't take
 * it, or another request has put its own there (one context for two calls), this request gets a context that inherits.
 */
export function expose<Name extends keyof Handles>(request: MiddyRequest, name: Name, handle: Handles[Name]): void {
  const registry = registryOf(request)
  if (!registry.handles) {
    // The same object: a middleware may have kept a copy of the context.
    const handles = registry.borrowed ?? {}
    delete handles.lock
    delete handles.operation
    registry.handles = handles
    const context: { readonly alonce?: Handles } = request.context
    if (Object.isExtensible(context) && !('alonce' in context)) Object.defineProperty(context, 'alonce', member(handles))
    else if (context.alonce !== handles) request.context = inheriting(context, handles)
  }
  registry.handles[name] = handle
}

/**
 * Before any middleware can keep a context that has another request's handles: `expose` would put another in its place, and the code
 * that has kept it would pay with the other's downstream keys.
 */
export function detachContext(request: MiddyRequest): void {
  const { alonce } = Object(request.context)
  if (!alonce) return
  const borrowed = { ...alonce }
  registryOf(request).borrowed = borrowed
  request.context = inheriting(request.context, borrowed)
}

const member = (value: Handles): PropertyDescriptor => ({ value, enumerable: true, writable: true, configurable: true })

/** With the members as its own too: `{ ...context }` would lose them. */
const inheriting = (context: object, handles: Handles): object =>
  Object.create(context, { ...Object.getOwnPropertyDescriptors(context), alonce: member(handles) })

function takeOut(request: MiddyRequest, by: symbol): Taken | undefined {
  const { taken } = registryOf(request)
  const at = taken.findLastIndex((one) => one.by === by)
  return at === -1 ? undefined : taken.splice(at, 1)[0]
}
