import type { Command } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'

const MAX_REMEMBERED = 10_000
/**
 * While a provider is down, each operation leaves its checkpoints here. What is forgotten costs a request. A running lease earns no
 * exception: an attempt that is held, or completed in a transaction, ends without a command here.
 */
const MAX_CHARS = 32_000_000
const CHARS_PER_OWNER = 200

export type Asker = Pick<Command, 'key'> & { readonly owner?: string }

/** The records as this process saw them last: its next command most likely finds them so. Without results, which are large. */
export class LastSeen {
  readonly #records = new Map<string, { readonly record: AlonceRecord; readonly chars: number }>()
  readonly #isByOwner: boolean
  #chars = 0

  /** `isByOwner`: another caller may have another database, where another record has the same key and the same version. */
  constructor(isByOwner: boolean) {
    this.#isByOwner = isByOwner
  }

  recall(asker: Asker): AlonceRecord | undefined {
    return this.#records.get(this.#nameOf(asker))?.record
  }

  remember(asker: Asker, record: AlonceRecord | undefined): AlonceRecord | undefined {
    const name = this.#nameOf(asker)
    this.#forget(name)
    // Each refused duplicate would leave a copy of the checkpoints.
    const isOfOther = this.#isByOwner && record?.kind === 'once' && record.owner !== asker.owner
    if (record && !isOfOther && (record.kind === 'lock' || !record.result)) {
      const chars = charsOf(record)
      this.#records.set(name, { record, chars })
      this.#chars += chars
    }
    while (this.#records.size > MAX_REMEMBERED || this.#chars > MAX_CHARS)
      this.#forget(this.#records.keys().next().value as string)
    return record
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
