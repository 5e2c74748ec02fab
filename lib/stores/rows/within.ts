import { AlonceError } from '../../errors.ts'
import type { Command, Lost, Replies, SendOptions } from '../../records/command.ts'
import type { AlonceRecord, Fence, RecordKey } from '../../records/record.ts'
import type { TokenCompletion, Within } from '../transaction.ts'
import type { RowsCall } from './call.ts'
import { decide } from './decide.ts'
import { recordOf, rowOf } from './record-text.ts'
import type { RowsWithin } from './rows.ts'

/** Records in a transaction that the caller has opened. Its locks see to it that what is true here is true until its end. */
export class RecordsWithin implements Within {
  readonly #rows: RowsWithin
  readonly #call: (options: SendOptions) => RowsCall
  #written: TokenCompletion | undefined

  /** `call`: for what is asked outside of the transaction. */
  constructor(rows: RowsWithin, call: (options: SendOptions) => RowsCall) {
    this.#rows = rows
    this.#call = call
  }

  async complete(
    { key, owner }: Pick<TokenCompletion, 'key' | 'owner'>,
    completion: Promise<TokenCompletion>,
  ): Promise<{ readonly outcome: 'completed' } | Lost> {
    const seen = await this.#rows.lock(key, 'write')
    const found = recordOf(seen?.row, key)
    // Only for a write is the completion waited for: later, a refusal could spoil the connection's next transaction.
    if (seen && found?.kind === 'once' && found.status === 'in-progress' && found.owner === owner) {
      const command = await completion
      const { earliest, latest } = seen.now
      const { record } = decide(found, command, { earliest, latest, seed: latest, sentAtMs: latest, resent: false })
      await this.#rows.write(key, rowOf(record as AlonceRecord))
      this.#written = command
      return { outcome: 'completed' }
    }
    if (found?.kind !== 'once' || found.status !== 'completed' || found.owner !== owner) return this.#lost(key)
    // The caller repeats a transaction because the answer to its COMMIT was lost, and it was committed.
    const message =
      'The operation was completed before, by an earlier transaction or in this one. This one is rolled back, so that nothing happens twice.'
    await this.#spoil(message)
    throw new AlonceError('LEASE_ENDED', `${message} Complete it once, and call again under the same key.`, { key })
  }

  async guard(
    key: RecordKey,
    grant: { readonly owner: string; readonly fence: Fence },
    turn?: Promise<void>,
  ): Promise<{ readonly outcome: 'held' } | Lost> {
    if (turn !== undefined) await Promise.all([this.#rows.pin(), turn])
    const seen = await this.#rows.lock(key, 'share')
    return isHeldBy(recordOf(seen?.row, key), grant) ? { outcome: 'held' } : this.#lost(key)
  }

  async ending({ timeoutMs }: SendOptions = {}): ReturnType<Within['ending']> {
    const call = this.#call({ timeoutMs })
    if ((await this.#shown(call)) === 'committed') return 'committed'
    const { state } = await call.ask(() => this.#rows.ending())
    const ending = state === 'ended' ? await this.#shown(call) : state
    if (ending !== 'aborted') return ending === 'open' ? 'unknown' : ending
    return new AlonceError('TRANSACTION_REFUSED', 'The transaction that completed the operation was rolled back. Try again.')
  }

  /** What the record says of a transaction that has ended: after a crash or a failover, another transaction may have the number of ours. */
  async #shown(call: RowsCall): Promise<'committed' | 'aborted' | 'unknown'> {
    if (!this.#written) return 'unknown'
    const { key, token, owner } = this.#written
    const record = recordOf((await call.load(key)).row, key)
    if (record?.kind !== 'once') return 'unknown'
    if (record.token === token) return 'committed'
    return record.status === 'in-progress' && record.owner === owner ? 'aborted' : 'unknown'
  }

  async #lost(key: RecordKey): Promise<Lost> {
    await this.#spoil(`Another may own ${key} now. This transaction is rolled back.`)
    return { outcome: 'lost' }
  }

  /** Should the caller overlook our error, its COMMIT becomes a rollback. */
  async #spoil(reason: string): Promise<void> {
    await this.#rows.spoil(`Alonce: ${reason}`).catch(() => undefined) // it is meant to fail
  }
}

/**
 * To a renewal that arrives after its own attempt's transaction was committed, while the function still runs: nobody can take the
 * operation over. `undefined`: that is not so.
 */
export function extendedForGood(record: AlonceRecord | undefined, { type, owner }: Command): Replies['once.extend'] | undefined {
  if (type !== 'once.extend' || record?.kind !== 'once' || record.status !== 'completed') return undefined
  const isOwn = record.owner === owner && record.token !== undefined
  return isOwn ? { outcome: 'extended', expiresAtMs: record.retainUntilMs ?? 0 } : undefined
}

/** Alone, or with others: every holder has a fence of its own. */
const isHeldBy = (
  record: AlonceRecord | undefined,
  { owner, fence }: { readonly owner: string; readonly fence: Fence },
): boolean =>
  record?.kind === 'lock' &&
  ((record.holder?.owner === owner && record.fence === fence) || record.pool?.members[owner]?.fence === fence)
