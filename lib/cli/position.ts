import { UsageError } from './host.ts'

/** Where a list continues: at the page that the store calls `from`, behind the key `after`. */
export const positionOf = (from: string | undefined, after?: string): string =>
  Buffer.from(JSON.stringify([from ?? null, after])).toString('base64url')

export function startOf(position: string = positionOf(undefined)): {
  readonly from: string | undefined
  readonly after: string | undefined
} {
  try {
    const [from, after] = JSON.parse(Buffer.from(position, 'base64url').toString()) as (string | null)[]
    return { from: from ?? undefined, after: after ?? undefined }
  } catch {
    throw new UsageError('--from must be a position that "alonce ls" printed for the same store.')
  }
}
