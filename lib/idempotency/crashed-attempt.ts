import type { LeaseSignal } from '../lease/ended.ts'
import type { Fence } from '../records/record.ts'

// biome-ignore lint/suspicious/noExplicitAny: where the result's type is not known, `unknown` would refuse `result.ok`.
export type Unchecked = any

/** What `reconcile` must find for a function that returns `R`. In generic code, `T` would not pass for `Awaited<T>`. */
export type ToFind<R> = NoInfer<R extends PromiseLike<infer T> ? T : R>

/** `R` is the result of the operation's function. */
export type Reconcile<R = Unchecked> = (crashed: CrashedAttempt) => ReconcileDecision<R> | Promise<ReconcileDecision<R>>

/**
 * - `retry`: it has done nothing that a new attempt would do twice: the function runs;
 * - `{ result }`: it was done, and this is what callers get;
 * - `{ error }`: it has failed for good, and this is what callers get thrown;
 * - `hold`: it is not known yet. The caller gets `IN_PROGRESS`, and the next call asks again.
 */
export type ReconcileDecision<R = Unchecked> =
  'retry' | 'hold' | { readonly result: Found<R> | PromiseLike<Found<R>> } | { readonly error: unknown }

/** A function that only throws, as in a test, has no result to go by. */
type Found<R> = R | ([R] extends [never] ? unknown : Widened<R>)

/** The compiler reads `reconcile` before it knows the result's type, and takes `'paid'` there for any text. */
type Widened<R> = unknown extends R
  ? R
  : R extends string
    ? string
    : R extends number
      ? number
      : R extends boolean
        ? boolean
        : R extends readonly (infer Item)[]
          ? readonly Widened<Item>[]
          : { [name in keyof R]: Widened<R[name]> }

/** An attempt whose lease has ended without an outcome. What it has done is to be found out. */
export interface CrashedAttempt {
  /** The record's key: the operation's name, and a hash of scope and key. */
  readonly key: string
  readonly attempt: number
  readonly fence: Fence
  /**
   * Milliseconds since its lease has ended, at least. Its request may still be at the provider, who then finds nothing yet: say `hold`
   * until the attempt can't send any more (queues, the SDK's retries), and the provider has had its time.
   */
  readonly ageMs: number
  /** What it had checkpointed, or attempts before it. */
  readonly checkpoints: { readonly [name: string]: unknown }
  /** As the operation's: its lease is renewed, so give the look-up a time-out of its own. */
  readonly signal: LeaseSignal
  /** The key under which it has asked another system: ask that one what became of it. */
  downstreamKey(name: string): string
}
