import { type AlonceError, configInvalid } from '../errors.ts'
import { anyOf, type LeaseSignal, quietAtRelease } from '../lease/ended.ts'
import type { Fence } from '../records/record.ts'
import { ofStore } from '../stores/foreign-error.ts'
import type { Fenced, FencedOptions, FencedWrite } from './fenced.ts'
import type { HeldLock, LeasedLock } from './lock.ts'
import { elapsedMs, type LockRequest, monotonic } from './request.ts'
import { acquire, type HeldByOther } from './waiting.ts'

type Requests = readonly [LockRequest, ...LockRequest[]]

/** `request`: the one of several that was refused. */
export type Acquisition =
  | { readonly lock: HeldLock; readonly held?: never }
  | { readonly lock?: never; readonly held: HeldByOther; readonly request: LockRequest }

type Refused = Extract<Acquisition, { readonly held: HeldByOther }>

/**
 * Takes the locks one after the other, or none: when one can't be had, those that were taken are given back. Everybody takes them
 * in the order of their names, so there is no circle of waiting (Havender, "Avoiding deadlock in multitasking systems", 1968). The
 * wait is for all of them, and `timeoutMs` counts from its end.
 */
export async function acquireAll(requests: Requests): Promise<Acquisition> {
  const taken: LeasedLock[] = []
  try {
    const refused = await takeAll(requests, taken)
    if (refused) {
      await giveBack(taken)
      return refused
    }
    const asked = requests.flatMap(({ name }) => taken.filter((lock) => lock.name === name))
    const [only, ...others] = asked
    if (only && others.length === 0) return { lock: only }
    for (const one of taken) one.limitTo(requests[0].timeoutMs)
    const lock = new LockSet(asked)
    lock.assertHeld() // the first ones may have been lost while we waited for the last
    return { lock }
  } catch (error) {
    await giveBack(taken)
    const [{ signal, name }] = requests
    throw signal?.aborted && error === signal.reason ? error : ofStore(error, name)
  }
}

async function takeAll(requests: Requests, taken: LeasedLock[]): Promise<Refused | undefined> {
  const sinceMs = monotonic(requests[0])
  for (const request of requests.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    const waitMs = Math.max(0, request.waitMs - elapsedMs(request, sinceMs))
    const timeoutMs = requests.length > 1 ? undefined : request.timeoutMs
    const outcome = await acquire({ ...request, waitMs, timeoutMs })
    if (outcome.held) return { held: outcome.held, request }
    taken.push(outcome.lock)
  }
  return undefined
}

async function giveBack(taken: readonly HeldLock[]): Promise<void> {
  await Promise.all(taken.toReversed().map((lock) => lock[Symbol.asyncDispose]()))
}

/** Several locks as one: it is over as soon as one of them is. */
class LockSet implements HeldLock {
  readonly #locks: readonly HeldLock[]
  #signal: LeaseSignal | undefined

  constructor(locks: readonly HeldLock[]) {
    this.#locks = locks
  }

  get locks(): readonly HeldLock[] {
    return [...this.#locks]
  }
  get name(): string {
    return this.#locks.map((lock) => lock.name).join(', ')
  }
  get fences(): { readonly [name: string]: Fence } {
    return Object.fromEntries(this.#locks.map((lock) => [lock.name, lock.fence]))
  }
  get fence(): Fence {
    throw ofEach('fence', 'fences[name]')
  }
  get owner(): string {
    throw ofEach('owner', 'locks')
  }
  get signal(): LeaseSignal {
    // Each looks at the clocks when it is asked for.
    const signals = this.#locks.map((lock) => lock.signal)
    this.#signal ??= anyOf(signals)
    return this.#signal
  }
  get hasEndedEarly(): boolean {
    return this.#locks.some((lock) => lock.hasEndedEarly)
  }

  // Fields, so that they work without their lock: `work().finally(lock.release)`.
  readonly remainingMs = (): number => Math.min(...this.#locks.map((lock) => lock.remainingMs()))

  readonly assertHeld = (): void => {
    for (const lock of this.#locks) lock.assertHeld()
  }

  readonly renew = (): Promise<void> =>
    quietAtRelease(this, async () => {
      await Promise.all(this.#locks.map((lock) => lock.renew()))
    })

  readonly release = async (): Promise<void> => {
    await Promise.all(this.#locks.toReversed().map((lock) => lock.release()))
  }

  guard(): never {
    throw ofEach('guard()', 'locks, and on PostgreSQL await the guard of each')
  }

  fenced<W extends FencedWrite>(_write: W, _options?: FencedOptions): Fenced<W> {
    throw ofEach('fenced()', 'locks')
  }

  stop(): void {
    for (const lock of this.#locks) lock.stop()
  }

  silence(): void {
    for (const lock of this.#locks) lock.silence()
  }

  isOn(request: LockRequest): boolean {
    return this.#locks.some((lock) => lock.isOn(request))
  }

  [Symbol.dispose](): void {
    for (const lock of this.#locks) lock[Symbol.dispose]()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await giveBack(this.#locks)
  }
}

const ofEach = (what: string, instead: string): AlonceError =>
  configInvalid('keys', `takes several locks, and each has a ${what} of its own: use lock.${instead}.`)
