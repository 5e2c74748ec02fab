/** AWS takes seconds to learn of a new key, and a source such as Vault makes another each time it is asked. */
export const NEW_KEY_MS = 15_000
const SAME_KEY_MS = 1000
/** A good key may lack the right for some request. One that has been denied for so long, and has not written, is no good. */
const DENIED_MS = 2000

/** When to fetch new credentials. */
export class KeyRefusals {
  #keptUntilMs = Number.NEGATIVE_INFINITY
  /** The same by the wall clock, which goes on while the process is frozen. */
  #keptUntilWallMs = 0
  /** The first denial since the last write. The key may be revoked, or the machine's role: the SDK takes that when a source fails. */
  #deniedSinceMs: number | undefined

  /** The SDK tells a key's end by this machine's clock, which may be behind. It keeps one that was revoked, and an answer without one. */
  judge(error: unknown, nowMs: number, wallMs: number): { readonly mustFetch: boolean; readonly awaitsKey: boolean } {
    const { name, message, code } = Object(error)
    const isNoKey = /^UnrecognizedClient/.test(name) || /credential object is not valid/.test(message)
    // Node sends no token that has a control character.
    const isDenied = /^(AccessDenied|InvalidSignature|IncompleteSignature)/.test(name) || code === 'ERR_INVALID_CHAR'
    if (isDenied) this.#deniedSinceMs ??= nowMs
    const isKept = nowMs <= this.#keptUntilMs && wallMs <= this.#keptUntilWallMs
    const isUnknown = (isNoKey || (isDenied && nowMs - (this.#deniedSinceMs ?? nowMs) >= DENIED_MS)) && !isKept
    if (isUnknown) [this.#keptUntilMs, this.#keptUntilWallMs] = [nowMs + NEW_KEY_MS, wallMs + NEW_KEY_MS]
    const mustFetch = isUnknown || /^ExpiredToken/.test(name)
    return { mustFetch, awaitsKey: mustFetch || isNoKey }
  }

  gotNoNewKey(nowMs: number): void {
    this.#keptUntilMs = Math.min(this.#keptUntilMs, nowMs + SAME_KEY_MS)
  }

  hasWritten(): void {
    this.#deniedSinceMs = undefined
  }
}
