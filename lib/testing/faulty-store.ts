import { oneOf } from '../check.ts'
import { AlonceError, type ErrorDetails, invariant } from '../errors.ts'
import type { CommandType, SendOptions } from '../records/command.ts'
import { type Runtime, sleep } from '../runtime.ts'
import type { Store } from '../stores/store.ts'
import type { Transactions } from '../stores/transaction.ts'

export interface FaultyStoreOptions {
  /** The client's own clocks and timers. Default: the store's. */
  readonly runtime?: Runtime | undefined
  /** How often a request is sent before the client gives up, as the AWS SDK does. Default: 3. */
  readonly attempts?: number | undefined
}

export interface FaultyStore extends Store {
  readonly wire: Wire
}

/**
 * A store behind a wire that loses requests and answers, delays and repeats them, and behind a client that sends again what
 * was not answered. What is true of a store must be true of this one.
 *
 * @example
 * const store = faultyStore(memoryStore())
 * store.wire.inject('drop-answer', 'once.begin') // applied, its answer lost, sent again
 */
export function faultyStore(inner: Store, options: FaultyStoreOptions = {}): FaultyStore {
  const { runtime = inner.runtime, attempts = 3 } = options
  const wire = new Wire()

  async function persist<T>(type: RequestType, given: SendOptions, send: (options: SendOptions) => Promise<T>): Promise<T> {
    const firstSentAtMs = given.firstSentAtMs ?? inner.now().latest
    const since = runtime.clock.monotonic()
    const isOver = (): boolean => given.timeoutMs !== undefined && runtime.clock.monotonic() - since >= given.timeoutMs
    let maybeApplied = given.resent ?? false
    let cause: unknown
    // A store that does not know the time yet would take the request for as old as can be. Only a copy may be that.
    let isUndated = !maybeApplied && !Number.isFinite(firstSentAtMs)
    const arrive = (resent: boolean): Promise<T> => {
      const sending = isUndated ? { resent } : { resent, firstSentAtMs }
      isUndated = false
      return send(sending)
    }
    for (let attempt = 1; attempt <= attempts && !isOver(); attempt++) {
      const resent = maybeApplied
      try {
        given.onRequest?.()
        return await wire.through(type, () => arrive(resent))
      } catch (error) {
        if (error instanceof AlonceError) throw error
        cause = error
        maybeApplied ||= !(error instanceof Throttled)
        await sleep(runtime.timer, 50 * attempt)
      }
    }
    throw unavailable({ cause, maybeApplied })
  }

  const through = <T>(type: RequestType, given: SendOptions, send: (options: SendOptions) => Promise<T>): Promise<T> =>
    withinTime(runtime, given, persist(type, given, send))

  return {
    name: inner.name,
    capabilities: inner.capabilities,
    transactions: inner.transactions && {
      guard: inner.transactions.guard,
      refusal: inner.transactions.refusal,
      transact: (command, items, given = {}) =>
        through('transact', given, (options) => transactionsOf(inner).transact(command, items, options)),
    },
    // The caller's own connection has no wire of ours.
    within: inner.within,
    admit: inner.admit,
    runtime,
    wire,
    now: () => inner.now(),
    execute: (command, given = {}) => through(command.type, given, (options) => inner.execute(command, options)),
    read: (key, given = {}) => through('read', given, () => inner.read(key)),
  }
}

/** A request that a test holds on the wire has no answer within the time of the call; it may still arrive. */
function withinTime<T>(runtime: Runtime, { timeoutMs }: SendOptions, work: Promise<T>): Promise<T> {
  if (timeoutMs === undefined) return work
  const since = runtime.clock.monotonic()
  return new Promise((resolve, reject) => {
    let cancel = (): void => undefined
    const look = (): void => {
      // A frozen process finds its timers due when it thaws, though for it no time has passed.
      const leftMs = since + timeoutMs - runtime.clock.monotonic()
      if (leftMs <= 0) reject(unavailable({ maybeApplied: true }))
      else cancel = runtime.timer.after(leftMs, look)
    }
    look()
    work.then(resolve, reject).finally(() => cancel())
  })
}

function transactionsOf({ transactions }: Store): Transactions {
  invariant(transactions !== undefined, () => 'a faulty store outlives the transactions of its store')
  return transactions
}

const unavailable = (details: ErrorDetails): AlonceError =>
  new AlonceError('STORE_UNAVAILABLE', 'The store did not answer, however often it was asked. Try again later.', details)

/** What a request is: the command it carries, a transaction with items of the caller's, or a read. */
export type RequestType = CommandType | 'transact' | 'read'

/**
 * - `drop-request`: it never arrives, and the sender sees a broken connection;
 * - `drop-answer`: it is applied, and the sender sees a broken connection;
 * - `throttle`: the store refuses it, and nothing is applied.
 */
export type Fault = 'drop-request' | 'drop-answer' | 'throttle'

/** The sender of a dropped request or answer sees this. */
export class ConnectionBroken extends Error {
  override readonly name = 'TimeoutError'
  readonly code = 'ECONNRESET'
}

/** The sender of a throttled request sees this. */
export class Throttled extends Error {
  override readonly name = 'ThrottlingException'
}

export interface Held {
  /** Resolves when the request has been sent and lies on the wire. */
  readonly arrived: Promise<void>
  /** Lets it go on to the store. */
  letGo(): void
}

export interface Ghost {
  /** Resolves when the request has been answered the first time. */
  readonly captured: Promise<void>
  /** Delivers the same bytes once more: a late duplicate. Its answer goes nowhere. */
  deliver(): Promise<void>
}

const FAULTS: readonly Fault[] = ['drop-request', 'drop-answer', 'throttle']
const TYPES: { readonly [type in RequestType]: true } = {
  'lock.acquire': true,
  'lock.break': true,
  'lock.release': true,
  'lock.renew': true,
  'once.abandon': true,
  'once.begin': true,
  'once.checkpoint': true,
  'once.complete': true,
  'once.extend': true,
  'once.forget': true,
  'once.settle': true,
  'once.unhold': true,
  transact: true,
  read: true,
}

interface Rule {
  readonly match: RequestType | undefined
  left: number
  apply<T>(send: () => Promise<T>): Promise<T>
}

/** The network between one client and a store, in the hands of a test. Rules apply in the order in which they were made. */
export class Wire {
  /** Every request that the client sent, whatever became of it. */
  readonly sent: RequestType[] = []
  #rules: Rule[] = []
  #cut: Fault | undefined

  /** The next `times` requests (of that type) meet the fault. */
  inject(fault: Fault, match?: RequestType, times = 1): void {
    oneOf('fault', fault, FAULTS)
    this.#add({ match, left: times, apply: (send) => suffer(fault, send) })
  }

  /** Every request meets the fault, until `heal()`. */
  cut(fault: Fault = 'drop-request'): void {
    this.#cut = oneOf('fault', fault, FAULTS)
  }

  heal(): void {
    this.#cut = undefined
    this.#rules = []
  }

  /** The next request (of that type) waits on the wire until it is let go. */
  hold(match?: RequestType): Held {
    const arrived = Promise.withResolvers<void>()
    const gate = Promise.withResolvers<void>()
    const apply = async <T>(send: () => Promise<T>): Promise<T> => {
      arrived.resolve()
      await gate.promise
      return send()
    }
    this.#add({ match, left: 1, apply })
    return { arrived: arrived.promise, letGo: gate.resolve }
  }

  /** The next request (of that type) passes, and can be delivered again later. */
  capture(match?: RequestType): Ghost {
    const captured = Promise.withResolvers<void>()
    let again: (() => Promise<unknown>) | undefined
    const apply = async <T>(send: () => Promise<T>): Promise<T> => {
      again = send
      try {
        return await send()
      } finally {
        captured.resolve()
      }
    }
    this.#add({ match, left: 1, apply })
    const deliver = async (): Promise<void> => {
      if (!again) throw new Error('Wire.capture: no matching request has been sent yet')
      await again().catch(() => undefined)
    }
    return { captured: captured.promise, deliver }
  }

  /** With a misspelt type, a test would pass without its fault. */
  #add(rule: Rule): void {
    oneOf('match', rule.match, Object.keys(TYPES))
    this.#rules.push(rule)
  }

  /** Sends one request through this wire. `send` must deliver the same bytes each time it is called. */
  async through<T>(type: RequestType, send: () => Promise<T>): Promise<T> {
    this.sent.push(type)
    const rule = this.#rules.find((candidate) => candidate.left > 0 && (candidate.match ?? type) === type)
    if (rule) {
      rule.left--
      return rule.apply(send)
    }
    return this.#cut ? suffer(this.#cut, send) : send()
  }
}

async function suffer<T>(fault: Fault, send: () => Promise<T>): Promise<T> {
  if (fault === 'throttle') throw new Throttled('Throughput exceeds the current capacity')
  if (fault === 'drop-answer') await send().catch(() => undefined)
  throw new ConnectionBroken('socket hang up')
}
