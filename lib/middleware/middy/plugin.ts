import type middy from '@middy/core'
import { callable, readable, synchronous } from '../../check.ts'
import { configInvalid } from '../../errors.ts'
import { callHook, isPromise, unrejected } from '../../events.ts'
import {
  define,
  detachContext,
  type Ending,
  endAll,
  isMiddysTimeout,
  isStillRunning,
  type MiddyRequest,
  registryOf,
  type Trace,
} from './request.ts'

/** The second argument of middy, as the installed major knows it. */
export type PluginConfig = NonNullable<Parameters<typeof middy>[1]>

const HOOKS = ['requestStart', 'beforeHandler', 'requestEnd'] as const
/** middy calls them between the handler and our ends, and would take their errors for the handler's. */
const OBSERVERS = ['afterHandler', 'beforeMiddleware', 'afterMiddleware'] as const
const OUR_ENDS = /^(idempotent|locked)Middleware(After|OnError)$/

/**
 * The safety net under `locked` and `idempotent`, for where middy skips their ends: locks are released, and the operation is
 * completed when the handler ran, fails with the error when it threw, and is given back when it was never called. Where that
 * can't be known it is left to its lease, and the event `completion-failed` tells.
 *
 * A configuration of your own goes in here, hooks and `timeoutEarlyResponse` above all; other options may as well be spread
 * beside it. middy before 7.3.1 calls `requestEnd` for answers only: there, what an `onError` that throws has skipped is renewed until
 * the invocation or `timeoutMs` ends. Nothing can change the response any more when `requestEnd` runs.
 *
 * @throws AlonceError `CONFIG_INVALID` when a hook is not a function, or `timeoutEarlyResponse` is async
 *
 * @example
 * middy({ ...aloncePlugin(), timeoutEarlyInMillis: 0 }).use(idempotent({ … })).handler(charge)
 */
export function aloncePlugin(config: PluginConfig = {}): PluginConfig {
  checkHooks(config)
  const turn: Turn = { handlerIsNext: false, assigned: undefined }
  const observers = observersOf(config)
  let isWatching = false
  const hooks: PluginConfig = {
    ...observers,
    requestStart(request) {
      if (!request) throw configInvalid('config', 'of aloncePlugin needs middy 6.4.5 or later: update @middy/core.')
      isWatching = true
      watch(request as MiddyRequest, turn)
      detachContext(request as MiddyRequest)
      config.requestStart?.(request)
    },
    beforeHandler() {
      config.beforeHandler?.()
      turn.handlerIsNext = true
      // Of a request that we do not watch, it would count for the next one.
      queueMicrotask(() => {
        turn.handlerIsNext = false
      })
    },
    afterHandler() {
      if (turn.assigned) turn.assigned.isEmptied = false
      observers.afterHandler?.()
    },
    async requestEnd(request) {
      try {
        await endAll(request as MiddyRequest, endingOf(request as MiddyRequest))
      } finally {
        await config.requestEnd?.(request)
      }
    },
  }
  // An `undefined` would take the place of middy's default, and its time-out would look like the handler's error.
  const { timeoutEarlyResponse, ...others } = config
  if (!timeoutEarlyResponse) return { ...others, ...hooks }
  const answer = (): EarlyTimeout => {
    if (isWatching) return marked(timeoutEarlyResponse)
    throw middysTimeout('Another requestStart has taken the place of aloncePlugin’s: pass it to aloncePlugin.')
  }
  return { ...config, ...hooks, timeoutEarlyResponse: answer }
}

function observersOf(config: PluginConfig): PluginConfig {
  const given = OBSERVERS.filter((name) => typeof config[name] === 'function')
  const guarded = (name: (typeof OBSERVERS)[number]) => (middleware: string) => {
    const hook = (): unknown => config[name]?.(middleware)
    // Before the handler, an error may be meant to stop the request.
    return name === 'afterHandler' || OUR_ENDS.test(middleware) ? callHook(name, hook) : hook()
  }
  return Object.fromEntries(given.map((name) => [name, guarded(name)]))
}

function checkHooks(config: PluginConfig): void {
  if (typeof config !== 'object' || config === null) throw configInvalid('config', 'of aloncePlugin must be an object.')
  for (const name of HOOKS) callable(name, config[name])
  synchronous('timeoutEarlyResponse', config.timeoutEarlyResponse)
}

/** The answer or the error of an early time-out, on its way through middy into the request. */
class EarlyTimeout {
  readonly mark = EARLY_TIMEOUT
  readonly outcome: unknown

  constructor(outcome: unknown) {
    this.outcome = isEarlyTimeout(outcome) ? outcome.outcome : outcome
  }
}

/** The same in every copy of the package. */
const EARLY_TIMEOUT = Symbol.for('alonce.timeout')

const isEarlyTimeout = (value: unknown): value is EarlyTimeout =>
  readable(() => Object.hasOwn(Object(value), 'mark') && (value as EarlyTimeout).mark) === EARLY_TIMEOUT

/**
 * middy's early time-out knows no request: its outcome is marked here, and unwrapped where middy assigns it. At once: a handler that ends
 * at middy's abort would win the race, and seem to have ended in time.
 */
function marked(timeoutEarlyResponse: () => unknown): EarlyTimeout {
  try {
    const answer = unrejected(timeoutEarlyResponse())
    if (isPromise(answer)) throw middysTimeout('timeoutEarlyResponse must answer at once, and has returned a promise.')
    return new EarlyTimeout(answer)
  } catch (error) {
    throw new EarlyTimeout(error)
  }
}

/** As middy's own, which is recognised without a mark. */
const middysTimeout = (why: string): Error =>
  Object.assign(new Error(`The handler has timed out. ${why}`, { cause: { package: '@middy/core' } }), { name: 'TimeoutError' })

/** middy tells its hooks around the handler of no request. But each is in one synchronous stretch with what middy does to that request. */
interface Turn {
  /** From `beforeHandler` to middy's reading of the handler's arguments. */
  handlerIsNext: boolean
  /** Of the request that has last got a response: `afterHandler` follows the handler's. */
  assigned: Trace | undefined
}

/**
 * Watches what middy does to the request: it reads `event` when it calls the handler, assigns `response`, and empties that before it assigns
 * an error that it has caught. Other middlewares do such things as well, but not in this order.
 */
function watch(request: MiddyRequest, turn: Turn): void {
  const trace: Trace = { handlerCalled: false, answered: false, timedOut: false, isEmptied: false, failure: undefined }
  registryOf(request).trace = trace
  const unwrap = (value: unknown): unknown => {
    if (!isEarlyTimeout(value)) return value
    trace.timedOut = true
    return value.outcome
  }
  // `Object.assign(request, { ...request })` may assign what middy does after `throw undefined`; but also `event`, in the same turn.
  let isCopying = false
  const onEvent = (value: unknown): unknown => {
    isCopying = true
    queueMicrotask(() => {
      isCopying = false
    })
    return value
  }
  const onError = (value: unknown): unknown => {
    if (value === undefined && isCopying) return value
    const error = unwrap(value)
    if (isMiddysTimeout(error)) trace.timedOut = true
    // A middleware that clears the error has handled it; the handler has failed all the same.
    if (trace.failure || isBlind(request) ? error : trace.isEmptied) trace.failure = { error }
    return error
  }
  const onResponse = (value: unknown): unknown => {
    if (!Object.hasOwn(request, 'earlyResponse')) trace.answered = true
    turn.assigned = trace
    trace.isEmptied = value === undefined
    if (trace.isEmptied) listen('error', onError)
    // A query of an ORM runs each time that somebody waits for it.
    return isPromise(value) ? unrejected(Promise.resolve(value)) : unwrap(value)
  }
  // Each again before middy assigns it: a middleware may have deleted it.
  const listen = (name: 'response' | 'error', onSet: typeof unwrap): void =>
    define(request, name, { initial: request[name], onSet })
  const listenToBoth = (): void => {
    listen('response', onResponse)
    listen('error', onError)
  }
  listenToBoth()
  define(request, 'event', {
    initial: request.event,
    onSet: onEvent,
    onGet: () => {
      if (!turn.handlerIsNext) return
      turn.handlerIsNext = false
      isCopying = false
      Object.assign(trace, { handlerCalled: true, isEmptied: false, failure: undefined })
      listenToBoth()
    },
  })
}

/** A middleware has deleted the response, and with it our watch: then every error counts. */
const isBlind = (request: MiddyRequest): boolean => !Object.getOwnPropertyDescriptor(request, 'response')?.set

/** At the request's very end: how did the code end that something is still held for? */
function endingOf(request: MiddyRequest): Ending {
  const { trace } = registryOf(request)
  if (isStillRunning(request)) return { as: 'still-running' }
  const failure = trace ? trace.failure : request.error ? { error: request.error } : undefined
  if (failure) return { as: 'threw', error: failure.error }
  if (trace?.handlerCalled) return { as: 'returned', value: request.response }
  // Two witnesses, because a user's own `beforeHandler` may have taken the place of ours.
  return trace && !trace.answered && !isBlind(request) ? { as: 'never-ran' } : { as: 'unknown' }
}
