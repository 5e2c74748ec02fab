import type { Command } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'

const MAX_REMEMBERED = 10_000
/** While a provider is down, each operation leaves its checkpoints here. What is forgotten costs a request. */
const MAX_CHARS = 32_000_000
const CHARS_PER_OWNER = 200

export type Asker = Pick<Command, 'key'> & { readonly owner?: string }

interface Entry {
  readonly record: AlonceRecord
  readonly chars: number
  /** The end of this process's own attempt, or 0. That has the checkpoints in memory anyway, and its result must not wait for them. */
  readonly neededUntilMs: number
}

/** The records as this process saw them last: its next command most likely finds them so. Without results, which are large. */
export class LastSeen {
  readonly #records = new Map<string, Entry>()
  readonly #isByOwner: boolean
  readonly #nowMs: () => number
  #chars = 0

  /** `isByOwner`: another caller may have another database, where another record has the same key and the same version. */
  constructor(isByOwner: boolean, nowMs: () => number) {
    this.#nowMs = nowMs
    this.#isByOwner = isByOwner
  }

  recall(asker: Asker): AlonceRecord | undefined {
    return this.#records.get(this.#nameOf(asker))?.record
  }

  remember(asker: Asker, record: AlonceRecord | undefined): AlonceRecord | undefined {
    const name = this.#nameOf(asker)
    const before = this.#records.get(name)
    this.#forget(name)
    const isOfOther = record?.kind === 'once' && record.owner !== asker.owner
    // Each refused duplicate would leave a copy of the checkpoints.
    if (record && !(isOfOther && this.#isByOwner) && (record.kind === 'lock' || !record.result)) {
      const chars = charsOf(record)
      // A duplicate in this process sees the same attempt.
      const isOwn = record.kind === 'once' && (!isOfOther || (before?.neededUntilMs && before.record.fence === record.fence))
      this.#records.set(name, { record, chars, neededUntilMs: isOwn ? (record.expiresAtMs ?? 0) : 0 })
      this.#chars += chars
    }
    if (this.#records.size > MAX_REMEMBERED) this.#forget(this.#records.keys().next().value as string)
    if (this.#chars > MAX_CHARS) this.#makeRoom()
    return record
  }

  #makeRoom(): void {
    const nowMs = this.#nowMs()
    for (const [name, { chars, neededUntilMs }] of this.#records) {
      if (chars > 0 && neededUntilMs <= Math.max(nowMs, 0)) this.#forget(name)
      if (this.#chars <= MAX_CHARS) return
    }
  }

  #forget(name: string): void {
    this.#chars -= this.#records.get(name)?.chars ?? 0
    this.#records.delete(name)
  }

  #nameOf({ key, owner }: Asker): string {
    return this.#isByOwner ? `${owner} ${key}` : key
  }
}

/** Of the parts that can grow. A damaged row may lack them, or hold anything there. */
function charsOf(record: AlonceRecord): number {
  if (record.kind === 'once') return Object.values(record.checkpoints ?? {}).reduce((sum, text) => sum + String(text).length, 0)
  return CHARS_PER_OWNER * (Object.keys(record.pool?.members ?? {}).length + Object.keys(record.queue ?? {}).length)
}

export function hasEndedLease(record: AlonceRecord, nowMs: number): boolean {
  const leases = record.kind === 'once' ? [record] : [record.holder, ...Object.values(record.pool?.members ?? {})]
  return leases.some((lease) => (lease?.expiresAtMs ?? nowMs) < nowMs)
}
