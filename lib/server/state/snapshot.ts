import { AlonceError, invariant } from '../../errors.ts'
import { struct } from '../../stores/raft/codec-shapes.ts'
import { decode, encode, number } from '../../stores/raft/codec-values.ts'
import type { Hash } from './keyed-hash.ts'
import { firstMarks, type Marks, marksFormat } from './marks.ts'
import { Table } from './table.ts'

export interface State {
  readonly marks: Marks
  readonly table: Table
}

/** The first piece is this byte and the head. The others are the table's. */
const FORMAT = 1
const headFormat = struct<{ marks: Marks; size: number }>({ marks: marksFormat, size: number })

export const emptyState = (hash: Hash): State => ({ marks: firstMarks(), table: new Table(hash) })

/** Equal states need not give equal bytes: the order of the records is that of this member's memory. */
export function piecesOf({ marks, table }: State): Iterable<Uint8Array> {
  const head = Buffer.concat([Uint8Array.of(FORMAT), encode(headFormat, { marks, size: table.size })])
  const records = table.snapshot()
  return (function* () {
    yield head
    yield* records
  })()
}

export async function stateOf(pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>, hash: Hash): Promise<State> {
  let state: (State & { readonly size: number }) | undefined
  for await (const piece of pieces) {
    if (state) state.table.load(piece)
    else state = begin(piece, hash)
  }
  if (!state) return emptyState(hash)
  const { size, table } = state
  invariant(table.size === size, () => `a snapshot of ${size} records has ${table.size}`)
  table.loaded()
  return state
}

function begin(head: Uint8Array, hash: Hash): State & { readonly size: number } {
  if (head[0] !== FORMAT) {
    throw new AlonceError(
      'STORE_SCHEMA',
      `The records are in format ${head[0]}, and this release reads ${FORMAT}. Use a newer release.`,
    )
  }
  const { marks, size } = decode(headFormat, head.subarray(1))
  return { marks, size, table: new Table(hash, size) }
}
