/** What a store for another database needs: see docs/guides/own-store.md. */
export type { Transitioned } from '../../records/command.ts'
export type { Moment } from '../../records/time.ts'
export { transition } from '../../records/transition.ts'
export { type RowStoreOptions, rowStore } from './row-store.ts'
export {
  type Guard,
  type GuardKey,
  type ListedRows,
  type ListRows,
  type NextRow,
  type Row,
  type Rows,
  type Seen,
  type Swapped,
  unanswered,
} from './rows.ts'
