import { obstacle } from '../records/lock-rules.ts'
import type { AlonceRecord, RecordKey } from '../records/record.ts'
import type { Timer } from '../runtime.ts'
import type { Wait } from '../stores/raft/protocol.ts'

interface Waiter extends Wait {
  end(isFree: boolean): void
}

const MAX_WAITERS = 100_000
const MAX_WAIT_MS = 10_000

/**
 * The clients that wait for a record, and are told when a write has made way for them. That decides nothing: a waiter still has to ask,
 * and finds the end of a lease by its own timer.
 */
export class Waiters {
  readonly #timer: Timer
  readonly #read: (key: RecordKey) => AlonceRecord | undefined
  readonly #byKey = new Map<RecordKey, Set<Waiter>>()
  size = 0

  constructor(timer: Timer, read: (key: RecordKey) => AlonceRecord | undefined) {
    this.#timer = timer
    this.#read = read
  }

  /** Calls `done` once: with `false` if nothing has happened in time, or too many wait. */
  add(wait: Wait, done: (isFree: boolean) => void): void {
    const isFree = isFreeFor(wait, this.#read(wait.key))
    if (isFree || this.size >= MAX_WAITERS) done(isFree)
    else this.#enrol(wait, done)
  }

  #enrol(wait: Wait, done: (isFree: boolean) => void): void {
    const waiters = this.#byKey.get(wait.key) ?? new Set()
    const end = (isFree: boolean): void => {
      cancel()
      this.size--
      waiters.delete(waiter)
      if (waiters.size === 0) this.#byKey.delete(wait.key)
      done(isFree)
    }
    const waiter = { ...wait, end }
    const cancel = this.#timer.after(Math.min(wait.ms, MAX_WAIT_MS), () => end(false), 'background')
    this.size++
    this.#byKey.set(wait.key, waiters.add(waiter))
  }

  /** A result is for all. Everything else wakes one, or all others would write in vain; if there is room for more, its write wakes the next. */
  changed(key: RecordKey): void {
    const waiters = this.#byKey.get(key)
    if (!waiters) return
    const record = this.#read(key)
    for (const waiter of waiters) {
      if (!isFreeFor(waiter, record)) continue
      waiter.end(true)
      if (record?.kind !== 'once' || record.status !== 'completed') return
    }
  }
}

function isFreeFor({ owner = '', share }: Wait, record: AlonceRecord | undefined): boolean {
  if (record?.kind === 'once') return record.status !== 'in-progress'
  // At the time 0 no lease has ended.
  return record?.holder?.owner === owner || obstacle(record, { owner, share }, 0) === undefined
}
