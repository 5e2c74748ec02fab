import type { Command } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'

const MAX_REMEMBERED = 10_000

export type Asker = Pick<Command, 'key'> & { readonly owner?: string }

/** The records as this process saw them last: its next command most likely finds them so. Without results, which are large. */
export class LastSeen {
  readonly #records = new Map<string, AlonceRecord>()
  readonly #isByOwner: boolean

  /** `isByOwner`: another caller may have another database, where another record has the same key and the same version. */
  constructor(isByOwner: boolean) {
    this.#isByOwner = isByOwner
  }

  recall(asker: Asker): AlonceRecord | undefined {
    return this.#records.get(this.#nameOf(asker))
  }

  remember(asker: Asker, record: AlonceRecord | undefined): AlonceRecord | undefined {
    const name = this.#nameOf(asker)
    this.#records.delete(name)
    // Each refused duplicate would leave a copy of the checkpoints.
    const isOfOther = this.#isByOwner && record?.kind === 'once' && record.owner !== asker.owner
    if (record && !isOfOther && (record.kind === 'lock' || !record.result)) this.#records.set(name, record)
    if (this.#records.size > MAX_REMEMBERED) this.#records.delete(this.#records.keys().next().value as string)
    return record
  }

  #nameOf({ key, owner }: Asker): string {
    return this.#isByOwner ? `${owner} ${key}` : key
  }
}

export function hasEndedLease(record: AlonceRecord, nowMs: number): boolean {
  const leases = record.kind === 'once' ? [record] : [record.holder, ...Object.values(record.pool?.members ?? {})]
  return leases.some((lease) => (lease?.expiresAtMs ?? nowMs) < nowMs)
}
