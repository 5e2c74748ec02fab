import type { ListedRows, Rows } from '../../stores/rows/rows.ts'
import type { ListQuery } from '../backend.ts'
import { UsageError } from '../host.ts'

/** Few, because a row has the whole result, which may be large. */
const PAGE_ROWS = 100

/** By default, all rows. A page may be empty though more follow. */
export async function* pagesOf(
  rows: Rows,
  query: Partial<ListQuery> = {},
  pageRows: number = PAGE_ROWS,
): AsyncGenerator<ListedRows> {
  if (!rows.list) throw new UsageError(`${rows.name} can't list its records.`)
  let { from, scanLimit: left = Number.POSITIVE_INFINITY } = query
  do {
    const page = await rows.list({ prefix: query.prefix ?? '', from, most: Math.min(pageRows, left) })
    yield page
    left -= page.scanned
    from = page.next
  } while (from !== undefined && left > 0)
}
