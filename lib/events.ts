import { type Channel, channel } from 'node:diagnostics_channel'
import type { ErrorCode } from './errors.ts'

const OF_BOTH = ['waited', 'lost', 'overdue', 'run-unprotected'] as const
const OF_LOCKS = ['acquired', 'held', 'renewed', 'renewal-failed', 'released', 'release-failed', 'skipped'] as const
const OF_OPERATIONS = [
  'started',
  'took-over',
  'replayed',
  'rejected',
  'mismatch',
  'extended',
  'extend-failed',
  'checkpointed',
  'checkpoint-failed',
  'reconciled',
  'reconcile-failed',
  'refused-in-doubt',
  'completed',
  'completion-failed',
  'abandoned',
  'abandon-failed',
] as const

export type LockEventName = 'waited' | 'lost' | 'overdue' | (typeof OF_LOCKS)[number]
export type OnceEventName = 'waited' | 'lost' | 'overdue' | (typeof OF_OPERATIONS)[number]
export type EventName = LockEventName | OnceEventName | 'run-unprotected'

/** Looked up once: finding a channel by its name would double the time of an event. */
const CHANNELS: { readonly [event in EventName]: Channel } = /* @__PURE__ */ channels()

function channels(): { readonly [event in EventName]: Channel } {
  const names: readonly EventName[] = [...OF_BOTH, ...OF_LOCKS, ...OF_OPERATIONS]
  return Object.fromEntries(names.map((name) => [name, channel(`alonce:${name}`)])) as { [event in EventName]: Channel }
}

/** A decision, reported as it is made. It never carries payloads, results, owners or raw idempotency keys. */
export interface AlonceEvent {
  readonly event: EventName
  readonly kind: 'lock' | 'once'
  /** The store's name. */
  readonly store: string
  /** The record's key: a lock's name is readable in it, an idempotency key is hashed. */
  readonly key: string
  readonly operation?: string | undefined
  /** The operation's label: which payment it is, say. */
  readonly label?: string | undefined
  readonly fence?: number | undefined
  readonly attempt?: number | undefined
  /** How long the step took, or for `released` and `completed` how long it was held. Milliseconds. */
  readonly durationMs?: number | undefined
  /** Requests sent to the store for this step. */
  readonly requests?: number | undefined
  /** The label of the other holder or attempt. */
  readonly holder?: string | undefined
  /** Why: `lost`, `expired`, `uncertain`, … or an error code. */
  readonly reason?: string | undefined
  readonly code?: ErrorCode | undefined
  /** Of `replayed`: the trace in which the result came about, where the option `traceparent` gave one. */
  readonly traceparent?: string | undefined
}

/** May be async. What it throws or rejects with becomes a process warning, and changes nothing else. */
export type OnEvent = (event: AlonceEvent) => unknown

/** Without a listener these are worth a line: somebody's effect may run twice, or already has, or is denied. */
const WARN: ReadonlySet<EventName> = new Set([
  'lost',
  'completion-failed',
  'checkpoint-failed',
  'refused-in-doubt',
  'run-unprotected',
])

/**
 * Publishes on `node:diagnostics_channel` as `alonce:<event>` and gives the event to `onEvent`. Without `onEvent`, `lost`,
 * `completion-failed`, `checkpoint-failed`, `refused-in-doubt` and `run-unprotected` print one line of JSON as a warning, as does `completed`
 * with a `code`. What `onEvent` throws becomes a process warning.
 * What a subscriber of the channel throws becomes an uncaught exception: Node.js sees to that, and we can't catch it.
 */
export function emit(event: AlonceEvent, onEvent: OnEvent | undefined): void {
  const topic = CHANNELS[event.event]
  if (topic.hasSubscribers) topic.publish(event)
  if (onEvent) callHook('onEvent', () => onEvent(event))
  else if (WARN.has(event.event) || isUnstored(event)) printWarning({ alonce: event.event, ...event })
}

/** The function has run, and its result could not be stored: each repetition gets an error. */
export const isUnstored = ({ event, code }: AlonceEvent): boolean => event === 'completed' && code !== undefined

const ignore = (): void => undefined

/** Runs it at once, and drops what it throws or rejects with. */
function quietly(action: () => unknown): void {
  new Promise((resolve) => resolve(action())).catch(ignore)
}

/** Node ends the process when standard error fails twice, as on a full disk. It may still have results to send. */
function outliveLog(): void {
  // Beside others too: that of a pipe, which each worker thread has, throws the error again.
  // `Boolean` does nothing, and is the same listener in all copies of this package.
  quietly(() => process.stderr.off('error', Boolean).on('error', Boolean))
}

export function printWarning(fields: object): void {
  outliveLog()
  // An application may have put its logger there. If that fails, a process warning would only go there too.
  quietly(() => console.warn(JSON.stringify(fields)))
}

/**
 * As `process.emitWarning`. Node hands the warning to the console and to the listeners in a tick of its own, where a logger that throws
 * would end the process. So that one tick is guarded.
 */
export function emitWarning(...warning: [message: string, options?: { readonly type?: string; readonly code?: string }]): void {
  outliveLog()
  let unguard = ignore
  process.nextTick(quietly, () => {
    unguard = guardListeners()
  })
  quietly(() => process.emitWarning(...warning))
  process.nextTick(() => unguard())
}

function guardListeners(): () => void {
  const { emit } = process
  process.emit = (...event: unknown[]) => {
    try {
      return Reflect.apply(emit, process, event)
    } catch {
      return true
    }
  }
  return () => {
    process.emit = emit
  }
}

const warnOf =
  (name: string) =>
  (error: unknown): void =>
    quietly(() => emitWarning(`alonce: ${name} failed: ${error instanceof Error ? error.message : 'not an Error'}`))

export const isPromise = (value: unknown): value is PromiseLike<unknown> =>
  Object(value) === value && typeof (value as { then?: unknown }).then === 'function'

/** A promise is refused where its value is needed. Should it reject as well, nobody is there to hear it, and the process would end. */
export function unrejected<T>(value: T): T {
  if (isPromise(value)) value.then(ignore, ignore)
  return value
}

/** Calls a user's hook that nothing depends on: an error or a rejection becomes a process warning. */
export function callHook(name: string, hook: () => unknown): void {
  try {
    const result = hook()
    // The reply of Fastify is a thenable that needs both functions.
    if (isPromise(result)) result.then(ignore, warnOf(name))
  } catch (error) {
    warnOf(name)(error)
  }
}

/** Asks a user's hook that must answer at once. `otherwise` counts when it fails or returns a promise, and a process warning tells. */
export function askHook<T>(name: string, hook: () => T, otherwise: T): T {
  try {
    const answer = unrejected(hook())
    if (!isPromise(answer)) return answer
    throw new Error('it must answer at once, and returned a promise')
  } catch (error) {
    warnOf(name)(error)
    return otherwise
  }
}

/** For `askHook`, against mistakes that compile: a member that is not there, a forgotten `return`, a method that is not called. */
export function answered<T>(answer: T): T {
  if (answer === undefined || typeof answer === 'function') throw new Error(`it returned ${typeof answer}`)
  return answer
}
