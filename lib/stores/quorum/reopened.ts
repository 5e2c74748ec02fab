import type { Clock } from '../../runtime.ts'
import type { Rows, Watcher } from '../rows/rows.ts'
import { identityOf, type Shown } from './identity.ts'

interface Opened {
  readonly rows: Rows
  close(): Promise<void>
}

interface Setting {
  readonly clock: Clock
  /** The rows of all members, these too. */
  readonly seats: readonly Rows[]
}

/** Between two new clients, in milliseconds. A member that has lost its data has no vote for hours. */
const PAUSE_MS = 5000

const ignore = (): undefined => undefined

const isLacking = (id: string | undefined, present: readonly (Shown | undefined)[]): boolean =>
  id !== undefined && present.some((one) => one?.roster?.ids.includes(id)) && present.every((one) => one?.id !== id)

/**
 * A connection outlives the name that has led to it. So these rows try a new client when the quorum asks for one, and take it if it shows
 * a member that no client has now: the old one may be the right one, and needed for the majority.
 */
export function reopened(first: Opened, open: () => Promise<Opened>, { clock, seats }: Setting): Opened {
  const { name, maxBodyBytes, maxResultBytes, isSynchronous, queue, purge } = first.rows
  const watchers: Watcher[] = []
  let current = first
  let changing: Promise<void> | undefined
  let openAtMs = Number.NEGATIVE_INFINITY
  async function change(): Promise<void> {
    const [former, next] = [current, await open()]
    const [shown, ...present] = await Promise.all([next.rows, ...seats].map((rows) => identityOf(rows).catch(ignore)))
    if (!isLacking(shown?.id, present)) return next.close()
    current = next
    for (const watcher of watchers) current.rows.watch?.(watcher)
    // Commands use the first one's client by itself.
    if (former !== first) await former.close()
  }
  const rows: Rows = {
    name,
    maxBodyBytes,
    maxResultBytes,
    isSynchronous,
    queue,
    load: (key, guard) => current.rows.load(key, guard),
    swap: (key, version, next) => current.rows.swap(key, version, next),
    list: (query) => (current.rows as Required<Rows>).list(query),
    ...(purge && { purge: (most: number) => (current.rows as Required<Rows>).purge(most) }),
    watch(watcher) {
      watchers.push(watcher)
      current.rows.watch?.(watcher)
    },
    reconnect() {
      if (changing || clock.monotonic() < openAtMs) return
      openAtMs = clock.monotonic() + PAUSE_MS
      changing = change()
        .catch(ignore)
        .finally(() => {
          changing = undefined
        })
    },
  }
  async function close(): Promise<void> {
    openAtMs = Number.POSITIVE_INFINITY
    await changing
    await Promise.all([...new Set([first, current])].map((one) => one.close()))
  }
  return { rows, close }
}
