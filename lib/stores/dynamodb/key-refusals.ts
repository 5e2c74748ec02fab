import type { ClockReading } from '../../records/time.ts'
import { longest } from '../server-clock.ts'

/** AWS takes seconds to learn of a new key, and a source such as Vault makes another each time it is asked. */
export const NEW_KEY_MS = 15_000
const SAME_KEY_MS = 1000
/** A good key may lack the right for some request. One that has been denied for so long, and has not written, is no good. */
const DENIED_MS = 2000

/** When to fetch new credentials. Both clocks count: the monotonic one stands still while the process is frozen. */
export class KeyRefusals {
  #kept: { readonly since: ClockReading; forMs: number } | undefined
  /** The first denial since the last write. The key may be revoked, or the machine's role: the SDK takes that when a source fails. */
  #deniedSince: ClockReading | undefined

  /** The SDK tells a key's end by this machine's clock, which may be behind. It keeps one that was revoked, and an answer without one. */
  judge(error: unknown, now: ClockReading): { readonly mustFetch: boolean; readonly awaitsKey: boolean } {
    const { name, message, code } = Object(error)
    const isNoKey = /^UnrecognizedClient/.test(name) || /credential object is not valid/.test(message)
    // Node sends no token that has a control character.
    const isDenied = /^(AccessDenied|InvalidSignature|IncompleteSignature)/.test(name) || code === 'ERR_INVALID_CHAR'
    if (isDenied) this.#deniedSince ??= now
    const isKept = this.#kept && longest(this.#kept.since, now) <= this.#kept.forMs
    const isUnknown = (isNoKey || (isDenied && longest(this.#deniedSince ?? now, now) >= DENIED_MS)) && !isKept
    if (isUnknown) this.#kept = { since: now, forMs: NEW_KEY_MS }
    const mustFetch = isUnknown || /^ExpiredToken/.test(name)
    return { mustFetch, awaitsKey: mustFetch || isNoKey }
  }

  gotNoNewKey(nowMs: number): void {
    if (this.#kept) this.#kept.forMs = Math.min(this.#kept.forMs, nowMs - this.#kept.since.monotonic + SAME_KEY_MS)
  }

  hasWritten(): void {
    this.#deniedSince = undefined
  }
}
