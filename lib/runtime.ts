import type { Cluster } from 'node:cluster'

/** Two clocks, because each lies in its own way: the wall clock jumps, the monotonic one may stop while a process is frozen. */
export interface Clock {
  /** Epoch milliseconds. */
  wall(): number
  /** Milliseconds since an arbitrary moment; never runs backwards. */
  monotonic(): number
}

export const systemClock: Clock = {
  wall: () => Date.now(),
  monotonic: () => performance.now(),
}

export interface Timer {
  /**
   * Calls `action` once after `ms` milliseconds, unless the returned function was called before.
   *
   * Somebody waits for a `foreground` timer (the default), so it keeps the process alive; a `background` one (a renewal,
   * a lease's end) does not.
   */
  after(ms: number, action: () => void, ground?: 'foreground' | 'background'): () => void
}

/** `setTimeout` fires at once when asked for more. */
const MAX_MS = 2_147_483_647

const systemTimer: Timer = {
  after(ms, action, ground = 'foreground') {
    // Fake timers would round a fraction down to no time at all.
    const handle = setTimeout(action, Math.min(Math.max(ms, ms > 0 ? 1 : 0), MAX_MS))
    // Under jsdom it is a number.
    if (ground === 'background') handle.unref?.()
    return () => clearTimeout(handle)
  },
}

/** The event loop, as a Raft member needs it. */
export const systemLoop = {
  soon(work: () => void): void {
    setImmediate(work)
  },
  every(ms: number, work: () => void): () => void {
    const handle = setInterval(work, ms)
    return () => clearInterval(handle)
  },
}

/** Calls `action` when this turn of the event loop has handled its input. A timer would take a millisecond. */
export type Defer = (action: () => void) => unknown

/** Not `setImmediate`, which the fake timers of an application's tests would stop, in `node:timers` too. */
export const systemDefer: Defer = (action) => process.getBuiltinModule('node:timers/promises').scheduler.yield().then(action)

export interface Random {
  /** An unguessable id of at most 24 characters, safe in any key. */
  id(): string
  /** Uniform in [0, 1), for jitter. */
  fraction(): number
}

/**
 * `node:crypto`, loaded by the first call that needs it: that takes 4 ms, as long as all of Alonce. Where the AWS SDK is
 * loaded it is there already. `import()` would make every caller wait for a promise.
 */
function crypto(): typeof import('node:crypto') {
  loaded ??= process.getBuiltinModule('node:crypto')
  return loaded
}
let loaded: typeof import('node:crypto') | undefined

/** In 43 characters that are safe in any key. */
export const sha256 = (data: string | Uint8Array): string => crypto().hash('sha256', data, 'base64url')

/** 120 bits. */
const ID_CHARS = 20
const MAX_SEED_MS = 1000
/** Each request for random bytes takes ten microseconds and more, however few they are: so one serves many ids. */
let seed = ''
let seededAtMs = Number.NEGATIVE_INFINITY
let drawn = 0

/** Copies of a process that a snapshot was made of have the same random bytes to come. Their clocks tell them apart. */
function nextId(): string {
  const now = Date.now()
  if (Math.abs(now - seededAtMs) > MAX_SEED_MS) {
    seed = crypto().randomBytes(32).toString('hex')
    seededAtMs = now
  }
  return sha256(`${seed} ${drawn++} ${now} ${performance.now()}`).slice(0, ID_CHARS)
}

const systemRandom: Random = {
  id: nextId,
  // With the clock, for those copies too.
  fraction: () => (Math.random() + (performance.now() % 1)) % 1,
}

/** All that a program takes from its surroundings besides the network: simulated twins take its place in tests. */
export interface Runtime {
  readonly clock: Clock
  readonly random: Random
  readonly timer: Timer
}

export const systemRuntime: Runtime = { clock: systemClock, random: systemRandom, timer: systemTimer }

/** Its runtime for Node.js gives this to every function: https://docs.aws.amazon.com/lambda/latest/dg/config-rs-write-functions.html */
export function isLambda(): boolean {
  const { awslambda } = globalThis as { readonly awslambda?: { readonly streamifyResponse?: unknown } }
  return typeof awslambda?.streamifyResponse === 'function'
}

/** A sign that other processes do the same work as this one; `undefined`: there is none. */
export function signOfOthers(): string | undefined {
  if (isLambda()) return 'this is a function on Lambda'
  // Only a process with a channel to its parent can be a cluster's worker: all others need not load the module.
  if (process.connected && (process.getBuiltinModule('node:cluster') as unknown as Cluster).isWorker)
    return 'this is a worker of a cluster'
  const mode = process.env['NODE_ENV']
  // Test runners give each file a thread.
  if (mode !== 'test' && !process.getBuiltinModule('node:worker_threads').isMainThread)
    return 'this is a worker thread, which counts as a process of its own'
  return mode === 'production' ? 'NODE_ENV is "production"' : undefined
}

/** Resolves after `ms`, or as soon as `signal` aborts; the caller checks the signal. */
export function sleep(timer: Timer, ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve()
    const done = (): void => {
      cancel()
      signal?.removeEventListener('abort', done)
      resolve()
    }
    const cancel = timer.after(ms, done)
    signal?.addEventListener('abort', done, { once: true })
  })
}

/**
 * For an outcome that is held back until `work` has ended. If nothing else is left to do, the process would end with status 0 meanwhile, and
 * Lambda on Node 22 would answer with a success.
 */
export const keepingAlive = <T>(work: Promise<T>, timer: Timer = systemTimer): Promise<T> =>
  work.finally(timer.after(MAX_MS, () => undefined))

/**
 * How long to wait before the next try: twice as long after each failure, from `firstMs` up to `maxMs`, and drawn from the upper half, so
 * that those who failed together do not try again together.
 */
export function backOffMs(random: Random, failures: number, [firstMs, maxMs]: readonly [number, number]): number {
  return Math.min(maxMs, firstMs * 2 ** Math.min(failures, 30)) * (0.5 + random.fraction() / 2)
}

/** Resolves when `work` has settled, or after `ms`. */
export function atMost(timer: Timer, ms: number, work?: Promise<unknown>): Promise<void> {
  const over = new AbortController()
  const end = (): void => over.abort()
  work?.then(end, end)
  return sleep(timer, Math.max(0, ms), over.signal)
}
