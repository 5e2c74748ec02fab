import { isAsyncFunction, isGeneratorFunction, isGeneratorObject } from 'node:util/types'
import { AlonceError, configInvalid, isAlonceError } from './errors.ts'

/**
 * Checks of options, for every entrance. Each gives back what it has checked, `undefined` too: that is no value, and its
 * default is the caller's.
 *
 * All throw AlonceError `CONFIG_INVALID`, naming the option.
 */

export type Range = readonly [least: number, most: number]

export function wholeNumber<T extends number | undefined>(option: string, value: T, [least, most]: Range): T {
  if (value === undefined || (Number.isInteger(value) && value >= least && value <= most)) return value
  throw configInvalid(option, `must be a whole number from ${least} to ${most}, not ${String(value)}.`)
}

export function oneOf<T extends string | boolean | undefined>(option: string, value: T, choices: readonly T[]): T {
  if (value === undefined || choices.includes(value)) return value
  throw configInvalid(option, `must be ${choices.map((choice) => JSON.stringify(choice)).join(' or ')}, not ${String(value)}.`)
}

export const flag = (option: string, value: boolean | undefined): boolean => oneOf(option, value, [true, false]) ?? false

export function shortText<T extends string | undefined>(option: string, value: T, mostChars: number): T {
  if (value === undefined || (typeof value === 'string' && value.length <= mostChars)) return value
  throw configInvalid(option, `must be a string of at most ${mostChars} characters.`)
}

export const MAX_LABEL_CHARS = 256

/** Cut or left out, not refused: it may be a customer's value, in a call that follows an effect. Only a function can't be that. */
export function labelText(label: unknown): string | undefined {
  if (typeof label === 'function') throw configInvalid('label', 'must be a string.')
  if (typeof label === 'string' || typeof label === 'number') return detached(`${label}`.slice(0, MAX_LABEL_CHARS).toWellFormed())
  return undefined
}

/** `what` it must be, where a function of any kind would say too little. */
export function callable<T>(option: string, value: T, what = 'a function'): T {
  if (value === undefined || typeof value === 'function') return value
  throw configInvalid(option, `must be ${what}.`)
}

/** A plain object of another realm has another prototype, which has none itself. */
export function isPlain(value: object): boolean {
  const prototype: object | null = Object.getPrototypeOf(value)
  return prototype === null || Object.getPrototypeOf(prototype) === null
}

const FAR_INDEX = 2 ** 30

/** `Object.fromEntries` for a client's names. V8 gives `{ 999: 0 }` an array of 12 KB, unless the object has had a far index. */
export function objectOf(entries: readonly (readonly [string, unknown])[]): object {
  if (!entries.some(([name]) => Number(name) > 0)) return Object.fromEntries(entries)
  const object = Object.fromEntries([[FAR_INDEX, entries], ...entries])
  if (object[FAR_INDEX] === entries) delete object[FAR_INDEX]
  return object
}

/** The methods of a class are lost when its instance is copied: a "scope" or "fingerprint" among them would be gone without a word. */
export function refuseInstance(options: object, entrance: string): void {
  if (typeof options === 'object' && options !== null && isPlain(options)) return
  throw configInvalid('options', `of ${entrance} must be a plain object, not an instance of a class.`)
}

/** An option that would silently do nothing is refused: a misspelt "fingerprint" would take a protection away without a word. */
export function refuseUnknown(options: object, entrance: string, names: readonly string[]): void {
  refuseInstance(options, entrance)
  for (const [name, value] of Object.entries(options)) {
    if (value === undefined || names.includes(name)) continue
    throw configInvalid(name, `is not an option of ${entrance}. It takes ${names.join(', ')}.`)
  }
}

export function abortSignal(option: string, value: AbortSignal | undefined): AbortSignal | undefined {
  if (value === undefined || value instanceof AbortSignal) return value
  throw configInvalid(option, 'must be an AbortSignal, such as that of an AbortController.')
}

/** A fraction of a millisecond, of a computed time, is rounded up. */
export const rounded = (option: string, ms: number | undefined, range: Range): number | undefined =>
  wholeNumber(option, typeof ms === 'number' ? Math.ceil(ms) : ms, range)

/** `undefined` for what throws when it is read: getters were written for other moments, and a strict proxy refuses unknown names. */
export function readable<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}

/** A function whose answer is needed at once. */
export function synchronous<T>(option: string, value: T, what?: string): T {
  if (!isAsyncFunction(value)) return callable(option, value, what)
  throw configInvalid(option, 'must not be async: its answer is needed at once.')
}

/** To a method of an RPC client every member is another remote method: `length`, and `apply` and `call` too, so use `Reflect.apply`. */
export const arityOf = ({ length }: { readonly length: unknown }): number => (typeof length === 'number' ? length : 0)

/** Set by `awslambda.streamifyResponse`. */
const STREAMING = Symbol.for('aws.lambda.runtime.handler.streaming')

const RUNS_LATE = 'gives a generator, a stream or an Observable, which runs after it has returned. Return a whole result.'

/** Refuses what may be at work after it has returned: a stream, a call that is put off, a handler after middy's early time-out. */
export function checkWrappable(fn: unknown, option: string): asserts fn is object {
  if (typeof fn !== 'function') throw configInvalid(option, 'must be a function.')
  if (isGeneratorFunction(fn) || STREAMING in fn) throw configInvalid(option, RUNS_LATE)
  const owns = (...names: string[]): boolean => names.every((name) => Object.hasOwn(fn, name))
  if (owns('pendingCount', 'unref'))
    throw configInvalid(option, 'is of util.debounce or util.throttle, which mix calls up. Put a throttle around the wrapper.')
  if (owns('use', 'before', 'onError'))
    throw configInvalid(
      option,
      'is of middy. Put middy around the wrapper, or set timeoutEarlyInMillis: 0 and wrap (a, b) => fn(a, b).',
    )
}

/** Set on a locked function that does not run while another holds the lock (`onHeld: 'skip'`). */
export const SKIPS: unique symbol = Symbol.for('alonce.skips') as never

/** As `checkWrappable`, for what is to run once. */
export function checkOnce(fn: unknown, option: string): void {
  checkWrappable(fn, option)
  if (SKIPS in fn) throw configInvalid(option, 'is skipped while its lock is held, and would count as done. Use onHeld "reject".')
}

/** The function has run, and may have charged: `hasRun` knows this error, and an operation does not run again for it. */
const hasRunBut = (why: string): AlonceError =>
  new AlonceError('CONFIG_INVALID', `The function has run, and ${why}`, { option: 'fn', maybeApplied: true })

export function refuseGenerator(value: unknown): void {
  if (isGeneratorObject(value) || readable(() => isLazy(Object(value)) || hasLazy(value))) throw hasRunBut(RUNS_LATE)
}

const hasLazy = (value: unknown): boolean =>
  listsWith(value, (one) => Object(one) === one && (isGeneratorObject(one) || isLazy(one as object))).size > 0

/**
 * The list may be a client's, with holes for minutes (`x[4000000000]` of a form), or with members in the place of its methods. An item that
 * can't be read hides no other.
 */
export function forEachItem(list: readonly unknown[], visit: (item: unknown, at: number) => void): void {
  const look = (at: number): void => readable(() => visit(list[at], at))
  readable(() => {
    let at = 0
    while (at < list.length && at in list) look(at++)
    if (at < list.length) for (const name of Object.keys(list).slice(at)) if (/^[1-9]\d*$/.test(name)) look(+name)
  })
}

/** The arrays that hold such an item at any depth, found in one walk: a client's may be deeper than the stack. */
export function listsWith(value: unknown, test: (item: unknown) => boolean): Set<unknown[]> {
  const found = new Set<unknown[]>()
  if (!Array.isArray(value)) return found
  const holders = new Map<unknown[], unknown[][]>([[value, []]])
  for (const [list] of holders) {
    forEachItem(list, (item) => {
      if (Array.isArray(item) && !holders.get(item)?.push(list)) holders.set(item, [list])
      if (test(item)) found.add(list)
    })
  }
  for (const list of found) for (const holder of holders.get(list) ?? []) found.add(holder)
  return found
}

/**
 * Compilers make a plain object of a generator. An `Observable` that is under way counts too: it tells only a subscriber of its
 * failure.
 */
const isLazy = (value: { readonly [Symbol.toStringTag]?: string; readonly subscribe?: unknown }): boolean =>
  value[Symbol.toStringTag] === 'Iterator Helper' ||
  ('throw' in value && hasMethod(value, 'next') && (Symbol.asyncIterator in value || Symbol.iterator in value)) ||
  ('pipe' in value && typeof value.subscribe === 'function')

/** Where the result is dropped, nobody would hear that a stream was never read to its end. A response's body does not matter. */
export function refuseStream(value: unknown): void {
  if (typeof value === 'function') throw hasRunBut('gives a function, which nobody calls. Call it, and wait for it.')
  const stream = Object(value)
  const isOpen = () => !stream.statusCode && (stream.readableEnded === false || stream.writableFinished === false)
  if (hasMethod(stream, 'on') && readable(isOpen)) throw hasRunBut(RUNS_LATE)
}

export const hasRun = (error: unknown): boolean => !!readable(() => isAlonceError(error, 'CONFIG_INVALID') && error.maybeApplied)

export const isObject = (value: unknown): value is { readonly [name: string]: unknown } =>
  typeof value === 'object' && value !== null

export const hasMethod = (value: unknown, name: string): boolean =>
  isObject(value) && typeof readable(() => value[name]) === 'function'

/** A `Request` or a `Response`, and no JSON. `bodyUsed` is not read: the lazy response of Hono’s adapter would rebuild itself. */
export const isFetchMessage = (value: unknown): boolean =>
  isObject(value) && 'bodyUsed' in value && hasMethod(value, 'arrayBuffer')

/** A mock, or the stub of a remote service, has every method. */
export const isKnownBy = (arg: unknown, method: string): boolean => hasMethod(arg, method) && !hasMethod(arg, 'noSuchMethod')

/**
 * What calls back is at work after it has returned, and a duplicate's callback would never be called. Found at the first call, before
 * anything runs: by a function as the last argument, or by its absence, because Lambda calls a handler with two. An async function
 * may take a function, but not Lambda's callback: a failure that it reports there would count as done.
 */
export function refuseCallback(fn: { readonly length: number }, args: readonly unknown[]): void {
  const isHandler = arityOf(fn) > 2 && isKnownBy(args[1], 'getRemainingTimeInMillis')
  const callsBack = looksAsync(fn)
    ? isHandler && typeof args[2] === 'function'
    : (isHandler && args.length === 2) || typeof args[arityOf(fn) - 1] === 'function'
  if (callsBack) throw configInvalid('fn', CALLS_BACK)
}

const CALLS_BACK = 'takes a callback. Wrap (a, b) => promisify(fn)(a, b) if it calls that, or else async (a, b) => fn(a, b).'

/**
 * A rest parameter or a default value hides a callback from `length`: then it shows by what the function returns at once. Lambda on Node 22
 * gives every handler a callback, which those that return a promise leave alone.
 */
export function refuseLateCallback<R>(returned: R, args: readonly unknown[]): R {
  // Koa passes `next`, and goes by the promise.
  if (returned === undefined && typeof args.at(-1) === 'function' && !heldBy(args[0], 'res')) throw hasRunBut(CALLS_BACK)
  return returned
}

/** As hosts see it: a bound async method counts too. */
export const looksAsync = (fn: object): boolean => Reflect.get(fn, Symbol.toStringTag) === 'AsyncFunction'

/** The response of `node:http` in Koa's context (`res`) or Fastify's reply (`raw`). GraphQL Yoga's context has `request` and `res` too. */
const heldBy = (arg: unknown, name: 'res' | 'raw'): unknown =>
  isObject(arg) && 'request' in arg && (name === 'raw' || 'originalUrl' in arg) && arg[name]

/** Fastify waits for the reply of a handler that returns nothing, but answers 200 when a wrapper's promise resolves without one. */
export function refuseLateReply(fn: { readonly length: number }, [, reply]: readonly unknown[]): void {
  if (arityOf(fn) > 1 && !looksAsync(fn) && hasMethod(heldBy(reply, 'raw'), 'writeHead'))
    throw configInvalid('fn', 'may answer through Fastify’s reply after it has returned. Make it async, and await its work.')
}

/**
 * A handler of Express or `node:http` answers through its second argument. None of that is stored: a repeated request would get no answer,
 * nor would one that a held lock turns away.
 */
export function refuseServerResponse(args: readonly unknown[], method = 'writeHead'): void {
  if (args.some((arg) => isKnownBy(arg, method)))
    throw configInvalid(
      'fn',
      'answers through a web server’s response, which can’t be stored. Use fetchIdempotency of alonce/http, or wrap what it calls.',
    )
}

/**
 * Koa's context and Fastify's reply hold that response. What a function returns is Fastify's answer as well, so one that takes no reply is
 * fine. Under a lock all are: both frameworks answer when it is held.
 */
export function refuseFramework({ length }: { readonly length: number }, args: readonly unknown[]): void {
  refuseServerResponse(args.map((arg, at) => heldBy(arg, 'res') || ((length !== 1 || at !== 1) && heldBy(arg, 'raw'))))
  // A call of gRPC that is answered by its callback or as a stream, and the stream that Lambda gives to a handler within `streamifyResponse`.
  if (typeof args[1] === 'function' || (isObject(args[0]) && 'write' in args[0])) refuseServerResponse([args[0]], 'sendMetadata')
  if (isObject(args[2]) && 'getRemainingTimeInMillis' in args[2]) refuseServerResponse([args[1]], 'setContentType')
}

function refuseThis(): never {
  throw new AlonceError(
    'CONFIG_INVALID',
    'A key, scope, fingerprint or reconcile must be a function of the arguments, without this.',
  )
}

const NO_THIS: object = /* @__PURE__ */ new Proxy({}, { get: refuseThis, ownKeys: refuseThis })

/** What a key, scope or fingerprint comes to. In sloppy code a missing `this` is the global object, which is the same for all callers. */
export const computed = <A extends readonly unknown[], T>(given: T | ((...args: A) => T), args: A, self?: unknown): T =>
  typeof given === 'function' ? Reflect.apply(given, self ?? NO_THIS, args) : given

/** For entrances that give these options only `count` arguments. With a fallback for one more, all callers would be one. */
export function checkArity(options: object, count = 1): void {
  for (const [name, given] of Object.entries(options))
    if (['key', 'keys', 'scope', 'fingerprint'].includes(name) && typeof given === 'function' && arityOf(given) > count)
      throw configInvalid(name, `has a parameter that gets no value here: give it at most ${count}.`)
}

/** For what a store may remember: in V8, a piece of a text keeps the whole text alive. */
export const detached = <T extends string>(text: T): T => JSON.parse(JSON.stringify(text))
