import { AlonceError } from '../../errors.ts'
import type { Row } from '../rows/rows.ts'

/** What one database keeps of a key. */
export interface Register {
  /** The version of its row: it accepts nothing under a smaller ballot. `undefined`: there is no row. */
  readonly promised: number | undefined
  /** The ballot under which `value` was accepted; 0: none was. */
  readonly accepted: number
  /** Which member it was in the list of that ballot's proposer. Two answers with one ballot and seat come from one database. */
  readonly seat?: number | undefined
  /** `undefined`: nothing. */
  readonly value: Row | undefined
}

export const EMPTY: Register = /* @__PURE__ */ Object.freeze({ promised: undefined, accepted: 0, value: undefined })

/** One line of numbers, and then the value's own text: it is not escaped a second time. */
export const rowOf = ({ promised = 0, accepted, seat, value }: Register, purgeAtMs: number | undefined): Row => ({
  version: promised,
  purgeAtMs,
  body: `${JSON.stringify({ accepted, seat, version: value?.version, purgeAtMs: value?.purgeAtMs })}\n${value?.body ?? ''}`,
})

/** A member also lists its identity, and under the prefix `shop:` Redis lists the rows of `shop:alonce:`. */
export const isRecordKey = (key: string): boolean => /^(lock|once)\//.test(key)

/** A record's own text has one line. */
export const isRegister = ({ body }: Row): boolean => body.includes('\n')

/** @throws AlonceError `STORE_SCHEMA` */
export function registerOf(row: Row | undefined): Register {
  if (!row) return EMPTY
  // A ballot is counted on from it.
  if (typeof row.version !== 'number')
    throw new AlonceError('STORE_SCHEMA', 'A member of a quorum must give versions as numbers.')
  if (!isRegister(row))
    throw new AlonceError('STORE_SCHEMA', 'This row was not written by a quorum. Give the quorum tables of its own.')
  const end = row.body.indexOf('\n')
  const { accepted, seat, version, purgeAtMs } = JSON.parse(row.body.slice(0, end))
  // A driver may give bytes, which would be equal to no others.
  const value = version === undefined ? undefined : { version, purgeAtMs, body: String(row.body.slice(end + 1)) }
  return { promised: row.version, accepted, seat, value }
}
