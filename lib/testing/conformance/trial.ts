import assert from 'node:assert/strict'
import { isUint8Array } from 'node:util/types'
import type { Command, LockAcquire, OnceBegin, Reply, ReplyTo, SendOptions } from '../../records/command.ts'
import { lockKey } from '../../records/key.ts'
import type { AlonceRecord, Fence, OnceRecord, RecordKey, StoredResult } from '../../records/record.ts'
import type { Store } from '../../stores/store.ts'
import type { TransactItem } from '../../stores/transaction.ts'
import { faultyStore, type Wire } from '../faulty-store.ts'

/** A fresh store, as the factory gives it to one case. */
export interface StoreUnderTest {
  /** The store as one more client sees it: a new object, for the same records. A case calls it up to four times. */
  connect(): Connection
  /** Moves the store's time, by up to 100 days, and purges what is then due. Without it, name the reason in `skip.time`. */
  advance?(ms: number): Promise<void>
  /** Deletes a record, as a hand or a clean-up would. Without it, name the reason in `skip.removal`. */
  remove?(key: RecordKey): Promise<void>
  /** What the caller's transactions write, where the store has `transactions`. Without it, name the reason in `skip.counters`. */
  readonly counters?: Counters | undefined
  /** Waits for a promise that needs time to pass (a client's pause before it sends again). Default: just waits. */
  run?<T>(promise: Promise<T>): Promise<T>
  close?(): Promise<void>
}

/** Counters of the caller's, new for each case. */
export interface Counters {
  /** Adds one. */
  increment(name: string): TransactItem
  /** Refuses a transaction unless the counter has been counted up. */
  mustExist(name: string): TransactItem
  /** 0 when it has not been counted up. */
  read(name: string): Promise<number>
}

export interface Connection {
  readonly store: Store
  /** The network between this client and the store. Default: one is put around `store`. */
  readonly wire?: Wire | undefined
}

export interface ConformanceOptions {
  /** Of vitest, node:test, Jest, Mocha or the like. */
  readonly describe: (title: string, body: () => void) => unknown
  readonly it: DefineCase
  /** Why the store can't be asked some things. The cases appear as skipped, with the reason. */
  readonly skip?: { readonly [need in Need]?: string | undefined } | undefined
}

export interface DefineCase {
  (title: string, body: () => Promise<void>): unknown
  readonly skip?: ((title: string, body: () => Promise<void>) => unknown) | undefined
}

/** What a case may need beyond the contract of `Store`. */
export type Need = 'time' | 'removal' | 'counters'

/** One entry of the suite. */
export interface Case {
  readonly title: string
  readonly needs?: readonly Need[]
  run(trial: Trial): Promise<void>
}

/** A client of the store under test, and the network in front of it. */
export interface Client {
  readonly store: Store
  readonly wire: Wire
}

/** Longer than any store's guard and any interval's width: after it, "before" and "after" are beyond doubt. */
export const LONG_MS = 10_000
export const RETAIN_MS = 120_000

/** What a case has in hand: two clients of one store, a lock's key and an operation's, and the words to use them. */
export class Trial {
  readonly subject: StoreUnderTest
  readonly a: Client
  readonly b: Client
  readonly lock: RecordKey
  readonly once: RecordKey
  readonly leaseMs: number

  constructor(subject: StoreUnderTest) {
    this.subject = subject
    const [a, b] = [subject.connect(), subject.connect()]
    // A store in memory is its own database.
    assert(
      a.store !== b.store || a.store.name === 'memory',
      'connect() must make a new store each time. The calls of one take turns, so no race would reach the database.',
    )
    this.a = clientOf(a)
    this.b = clientOf(b)
    const id = this.a.store.runtime.random.id()
    this.lock = lockKey(['conformance', id])
    this.once = `once/conformance/${id}` as RecordKey
    this.leaseMs = Math.max(20_000, this.a.store.capabilities.minLeaseMs)
  }

  /** Sends a command as A's client (or the one named) and waits for its reply. */
  send<C extends Command>(command: C, options?: SendOptions, client: Client = this.a): Promise<ReplyTo<C>> {
    return this.wait(client.store.execute(command, options))
  }

  async wait<T>(promise: Promise<T>): Promise<T> {
    return this.subject.run ? this.subject.run(promise) : promise
  }

  async advance(ms: number): Promise<void> {
    await this.subject.advance?.(ms)
  }

  async remove(key: RecordKey): Promise<void> {
    await this.subject.remove?.(key)
  }

  read(key: RecordKey): Promise<AlonceRecord | undefined> {
    return this.wait(this.b.store.read(key))
  }

  async readOnce(): Promise<OnceRecord> {
    const record = await this.read(this.once)
    assert(record?.kind === 'once', `expected an operation's record, found ${record?.kind ?? 'nothing'}`)
    return record
  }

  acquire(owner: string, more: Partial<LockAcquire> = {}): LockAcquire {
    return { type: 'lock.acquire', key: this.lock, owner, leaseMs: this.leaseMs, ...more }
  }

  begin(owner: string, more: Partial<OnceBegin> = {}): OnceBegin {
    return { type: 'once.begin', key: this.once, owner, leaseMs: this.leaseMs, retainMs: RETAIN_MS, ...more }
  }

  /** Acquires for `owner` and gives the fence. */
  async held(owner: string, client: Client = this.a): Promise<{ fence: Fence; expiresAtMs: number }> {
    const reply = await this.send(this.acquire(owner), {}, client)
    assert(reply.outcome === 'acquired', `${owner} expected to acquire, and was told ${reply.outcome}`)
    return reply
  }

  /** Begins for `owner` and gives the reply. */
  async started(owner: string, more: Partial<OnceBegin> = {}): Promise<ReplyTo<OnceBegin> & { outcome: 'started' }> {
    const reply = await this.send(this.begin(owner, more))
    assert(reply.outcome === 'started', `${owner} expected to start, and was told ${reply.outcome}`)
    return reply
  }

  /** Sends each command and compares the outcome; then checks that none of them changed the record. */
  async refused(key: RecordKey, sendings: readonly (readonly [Command, Reply['outcome'], SendOptions?])[]): Promise<void> {
    const before = await this.read(key)
    for (const [command, expected, options] of sendings) {
      const { outcome } = await this.send<Command>(command, options)
      assert.equal(outcome, expected, `${command.type}${options?.resent ? ' (sent again)' : ''} of ${command.owner}`)
      assert.deepEqual(await this.read(key), before, `${command.type} of ${command.owner} changed the record`)
    }
  }
}

function clientOf({ store, wire }: Connection): Client {
  if (wire) return { store, wire }
  const faulty = faultyStore(store)
  return { store: faulty, wire: faulty.wire }
}

export const AGAIN: SendOptions = { resent: true }

export const resultOf = (text: string): StoredResult => ({
  form: 'value',
  codec: 'json',
  body: new TextEncoder().encode(JSON.stringify(text)),
})

/** The bytes of a result, for comparison: stores may give any view on them. */
export function bytesOf(result: StoredResult | undefined): Uint8Array {
  assert(isUint8Array(result?.body), 'a replay carries the bytes of the result, not a pointer to them')
  return new Uint8Array(result.body)
}
