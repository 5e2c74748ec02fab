import { hash } from 'node:crypto'
import { UsageError } from './host.ts'

interface Start {
  readonly from: string | undefined
  readonly after: string | undefined
}

/** Where a list continues: at the page that the store calls `from`, behind the entry with the mark `after`. */
export const positionOf = (from: string | undefined, after?: string): string =>
  Buffer.from(JSON.stringify([from ?? null, after])).toString('base64url')

/**
 * What is left of a page, each with its position. Without the mark `after`, the page has changed: all of it is left, and without positions,
 * or the list of a busy store would never get past it.
 */
export function restOf<E extends { readonly key: string }>(
  page: readonly E[],
  { from, after }: Start,
): readonly (E & { readonly position?: string })[] {
  const marks = marksOf(page.map(({ key }) => key))
  const shown = after === undefined ? 0 : marks.indexOf(after) + 1
  if (after !== undefined && shown === 0) return page
  return page.map((entry, at) => ({ ...entry, position: positionOf(from, marks[at]) })).slice(shown)
}

/** The order of the keys lasts. Any other may change, so there a mark stands for a key and all before it. */
function marksOf(keys: readonly string[]): readonly string[] {
  if (keys.every((key, at) => key > (keys[at - 1] ?? ''))) return keys
  const marks: string[] = []
  for (const key of keys) marks.push(hash('sha256', `${marks.at(-1) ?? ''} ${key}`).slice(0, 16))
  return marks
}

export function startOf(position: string = positionOf(undefined)): Start {
  try {
    const [from, after] = JSON.parse(Buffer.from(position, 'base64url').toString()) as (string | null)[]
    return { from: from ?? undefined, after: after ?? undefined }
  } catch {
    throw new UsageError('--from must be a position that "alonce ls" printed for the same store.')
  }
}
