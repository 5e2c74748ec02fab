import { quorumRows } from '../../lib/stores/quorum/store.ts'
import type { Rows } from '../../lib/stores/rows/rows.ts'

/** The same members, after a process has used them as a quorum. From then on some may be away. */
export async function founded<const M extends readonly Rows[]>(members: M): Promise<M> {
  await quorumRows(members, { requestTimeoutMs: 60_000 }).load('')
  return members
}
