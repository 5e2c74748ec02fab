import { configInvalid } from '../errors.ts'
import { emitWarning } from '../events.ts'
import type { SendOptions } from '../records/command.ts'

/**
 * The records of another library, read only: for a team that comes to Alonce while its old records are still good. It is
 * consulted before the first begin of each call, and whatever it knows counts.
 */
export interface LegacyRecords<A extends readonly unknown[] = readonly unknown[]> {
  /**
   * What is known there of the request with these arguments; `undefined`: nothing that counts any more. The arguments are read
   * before the first `await`. An error of your own that it throws at once, as for a bad payload, comes out as it is; one with which it
   * rejects, as the `cause` of `STORE_UNAVAILABLE`.
   *
   * @throws AlonceError what a store throws
   */
  find(args: A, options: SendOptions): Promise<LegacyOutcome | undefined>
}

export type LegacyOutcome =
  /** `value`: a fresh copy for each call. */
  | { readonly status: 'completed'; readonly value: unknown }
  /** `leftMs`: how long that attempt may still own its record. */
  | { readonly status: 'in-progress'; readonly leftMs: number }
  /** The same key, another payload. */
  | { readonly status: 'mismatch' }

/** The operation that each was given to. Empty: to several, which has been told. */
const served = /* @__PURE__ */ new WeakMap<object, string>()

export function predecessorOf<A extends readonly unknown[]>(
  predecessor: LegacyRecords<A> | undefined,
  operation: string,
): LegacyRecords | undefined {
  if (predecessor === undefined) return undefined
  if (typeof predecessor?.find !== 'function' || Array.isArray(predecessor))
    throw configInvalid('predecessor', 'must be a reader of old records, such as powertoolsReader({ … }).')
  const first = served.get(predecessor) ?? operation
  served.set(predecessor, first === operation ? first : '')
  // No error: one old function may have become several.
  if (first && first !== operation)
    emitWarning(`alonce: "${first}" and "${operation}" have the same predecessor, and replay the same old results`)
  return predecessor as LegacyRecords
}
