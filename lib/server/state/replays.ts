const SMALL_BYTES = 64 * 1024
/** More than any record has. It decides what a replay of the log executes: to change it takes a new version of the transitions (R2). */
const MAX_ENTRY_BYTES = 32 * 1024 * 1024

/**
 * A begin of 100 bytes is answered with a whole result, and every member makes all answers of an entry at once, also at each restart.
 * So an entry has a budget. Snapshots lie between entries, and need not have it.
 */
export class ReplayBudget {
  #index = 0
  #bytes = 0

  /** Whether the entry at `index` has room for the answer from one more record. */
  take(index: number, recordBytes: number): boolean {
    if (recordBytes <= SMALL_BYTES) return true
    this.#bytes = (index === this.#index ? this.#bytes : 0) + recordBytes
    this.#index = index
    return this.#bytes <= MAX_ENTRY_BYTES
  }
}
