import { flag, refuseUnknown } from '../check.ts'
import { emitWarning } from '../events.ts'
import type { Command, ReplyTo, SendOptions } from '../records/command.ts'
import type { AlonceRecord, RecordKey } from '../records/record.ts'
import { type ClockReading, exactly, type Interval, type Moment } from '../records/time.ts'
import { transition } from '../records/transition.ts'
import { type Runtime, signOfOthers, systemRuntime } from '../runtime.ts'
import { readClock } from './server-clock.ts'
import type { Capabilities, Store } from './store.ts'

export interface MemoryStoreOptions {
  /** No other process or worker thread does the same work as this one: so do not warn of them. Default: `false`. */
  readonly oneProcess?: boolean | undefined
  /** Clock, randomness and timers. Default: the system's. */
  readonly runtime?: Runtime | undefined
}

/**
 * Records in this process's memory: for tests, development and programs of one process. Where others seem to do the same work, it warns:
 * in production, on Lambda, and in a cluster's worker.
 *
 * @example
 * const store = memoryStore()
 * await withLock({ store, key: 'nightly' }, async (lock) => settle(lock.fence))
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function memoryStore(options: MemoryStoreOptions = {}): MemoryStore {
  refuseUnknown(options, 'memoryStore', ['oneProcess', 'runtime'])
  const { oneProcess, runtime = systemRuntime } = options
  if (!flag('oneProcess', oneProcess)) warnOfOthers()
  return new Records(runtime)
}

let hasWarned = false

/** Once: a program may have many stores. */
function warnOfOthers(): void {
  const sign = hasWarned ? undefined : signOfOthers()
  if (sign === undefined) return
  hasWarned = true
  emitWarning(
    `memoryStore() keeps locks and results in this process only, and ${sign}: another process does the same work once more. ` +
      'Take a store that they share: await openStore(url) of alonce/url. If there is no other process, say so: memoryStore({ oneProcess: true }).',
    { type: 'AlonceWarning', code: 'ALONCE_MEMORY' },
  )
}

export interface MemoryStore extends Store {
  /** Deletes a record, as an operator or a clean-up would. Fences of the key still rise. */
  delete(key: RecordKey): void
}

/** After this many commands, or as many as there are records, those that have expired are deleted. */
const SWEEP_EVERY = 1024

class Records implements MemoryStore {
  readonly name = 'memory'
  readonly capabilities: Capabilities = { minLeaseMs: 1, maxResultBytes: 6 * 1024 * 1024 }
  readonly runtime: Runtime
  readonly #records = new Map<RecordKey, AlonceRecord>()
  /** No smaller than any fence or version ever given, so that a deleted key's fences still rise (V2). */
  #seed = 0
  #commands = 0
  /** Wall time at construction less monotonic time: from there on only the monotonic clock counts, which never jumps. */
  readonly #epochMs: number

  constructor(runtime: Runtime) {
    this.runtime = runtime
    this.#epochMs = runtime.clock.wall() - runtime.clock.monotonic()
  }

  async execute<C extends Command>(command: C, options: SendOptions = {}): Promise<ReplyTo<C>> {
    const before = this.#records.get(command.key)
    const { record, reply } = transition(before, command, this.#moment(options))
    if (record && record !== before) {
      this.#records.set(command.key, record)
      this.#seed = Math.max(this.#seed, record.fence, record.version)
    }
    return reply as ReplyTo<C>
  }

  #moment(options: SendOptions): Moment {
    options.onRequest?.()
    const at = options.sentAt ?? readClock(this.runtime.clock)
    const now = this.now(at)
    this.#sweep(now)
    options.onAnswer?.(at)
    return { ...now, sentAtMs: options.firstSentAtMs ?? now.latest, resent: options.resent ?? false, seed: this.#seed }
  }

  async read(key: RecordKey, options: SendOptions = {}): Promise<AlonceRecord | undefined> {
    options.onRequest?.()
    return this.#records.get(key)
  }

  delete(key: RecordKey): void {
    this.#records.delete(key)
  }

  now(at?: ClockReading): Interval {
    return exactly(Math.floor(this.#epochMs + (at?.monotonic ?? this.runtime.clock.monotonic())))
  }

  #sweep(now: Interval): void {
    if (++this.#commands < Math.max(SWEEP_EVERY, this.#records.size)) return
    this.#commands = 0
    for (const [key, record] of this.#records) {
      if (record.purgeAtMs !== undefined && record.purgeAtMs < now.earliest) this.#records.delete(key)
    }
  }
}
