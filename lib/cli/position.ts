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
 * What is left of a page, each with its position. A mark stands for an entry and all before it: if those are others by now, the whole page
 * is left. A record may be shown twice, then, but none is skipped.
 */
export function restOf<E extends { readonly key: string }>(
  page: readonly E[],
  { from, after }: Start,
): readonly (E & { readonly position: string })[] {
  const marks: string[] = []
  for (const { key } of page) marks.push(hash('sha256', `${marks.at(-1) ?? ''} ${key}`).slice(0, 16))
  const shown = after === undefined ? 0 : marks.indexOf(after) + 1
  return page.map((entry, at) => ({ ...entry, position: positionOf(from, marks[at]) })).slice(shown)
}

export function startOf(position: string = positionOf(undefined)): Start {
  try {
    const [from, after] = JSON.parse(Buffer.from(position, 'base64url').toString()) as (string | null)[]
    return { from: from ?? undefined, after: after ?? undefined }
  } catch {
    throw new UsageError('--from must be a position that "alonce ls" printed for the same store.')
  }
}
