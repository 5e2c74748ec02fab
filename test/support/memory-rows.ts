import { exactly } from '../../lib/records/time.ts'
import type { GuardKey, ListedRows, ListRows, NextRow, Row, Rows, Seen, Swapped } from '../../lib/stores/rows/rows.ts'

/** For a swap that may be late. */
export const EVER = Number.MAX_SAFE_INTEGER

/** Rows in this process's memory, with a clock in the test's hands. */
export class MemoryRows implements Rows {
  readonly name: string
  readonly followsCaller = false
  readonly #nowMs: () => number
  #rows = new Map<string, Row>()

  constructor(nowMs: () => number, name = 'rows in memory') {
    this.name = name
    this.#nowMs = nowMs
  }

  async load(key: string, guard?: GuardKey): Promise<Seen> {
    return { row: this.#rows.get(key), now: exactly(this.#nowMs()), ...(guard && { guardBody: this.#bodyOf(guard) }) }
  }

  async swap(key: string, version: number | undefined, { untilMs, guard, ...next }: NextRow): Promise<Swapped> {
    const applied =
      this.#rows.get(key)?.version === version && this.#nowMs() <= untilMs && (!guard || this.#bodyOf(guard) === guard.body)
    if (applied) this.#rows.set(key, next)
    return { ...(await this.load(key, guard)), applied }
  }

  #bodyOf({ key }: GuardKey): string {
    return this.#rows.get(key)?.body ?? ''
  }

  async purge(most: number): Promise<number> {
    const old = [...this.#rows].filter(([, { purgeAtMs }]) => purgeAtMs !== undefined && purgeAtMs < this.#nowMs()).slice(0, most)
    for (const [key] of old) this.#rows.delete(key)
    return old.length
  }

  async list({ prefix, from = '', most }: ListRows): Promise<ListedRows> {
    const left = [...this.#rows].filter(([key]) => key > from).sort(([a], [b]) => (a < b ? -1 : 1))
    const read = left.slice(0, most).map(([key, row]) => ({ key, ...row }))
    const next = left.length > most ? read.at(-1)?.key : undefined
    return { rows: read.filter(({ key }) => key.startsWith(prefix)), scanned: read.length, next, now: exactly(this.#nowMs()) }
  }

  delete(key: string): void {
    this.#rows.delete(key)
  }

  peek(key: string): Row | undefined {
    return this.#rows.get(key)
  }

  /** @returns a function that restores what there is now */
  backup(): () => void {
    const copy = new Map(this.#rows)
    return () => {
      this.#rows = new Map(copy)
    }
  }

  /** All at once, as with the disk. */
  lose(): void {
    this.#rows.clear()
  }
}
