import { AlonceError, isAlonceError } from '../../errors.ts'
import { emitWarning } from '../../events.ts'
import { crashedIn } from '../../records/operation-rules.ts'
import type { AlonceRecord, RecordKey } from '../../records/record.ts'
import { type Interval, UNKNOWN_TIME } from '../../records/time.ts'
import { sleep, systemRuntime } from '../../runtime.ts'
import { recordOf, rowOf } from '../../stores/rows/record-text.ts'
import type { ListedRows, Row, Rows, Seen } from '../../stores/rows/rows.ts'
import type { Store } from '../../stores/store.ts'
import type { Backend, Finding, ListEntry, ListPage, ListQuery, RaisedFences } from '../backend.ts'
import { positionOf, restOf, startOf } from '../position.ts'
import { whyUnanswered } from '../unanswered.ts'
import { pagesOf } from './pages.ts'

/** A database with rows, as the command line has opened it. */
export interface OpenRows {
  readonly store: Store
  readonly rows: Rows
  /** For messages: `postgres://db.example.com/shop`. */
  readonly name: string
  diagnose(): Promise<readonly Finding[]>
  close(): Promise<void>
}

export function rowsBackend({ store, rows: silent, name, diagnose, close }: OpenRows): Backend {
  const clock = new LastTime()
  const explained = <T>(work: Promise<T>): Promise<T> =>
    work.catch((error) => {
      throw forOperators(error, name)
    })
  const { purge, list: lists } = silent
  const rows: Rows = {
    name,
    // Not the store's own read: that tries for longer, and an operator wants to know at once what is wrong.
    load: (key) => explained(silent.load(key)),
    swap: (...swap) => explained(silent.swap(...swap)),
    ...(lists && { list: (query) => explained(lists.call(silent, query)) }),
    ...(purge && { purge: (most) => explained(purge.call(silent, most)) }),
  }
  return {
    store,
    description: name,
    read: async (key) => recordOf(clock.seen(await rows.load(key)).row, key),
    explained,
    now: () => clock.now,
    list: (query) => list(rows, clock, query),
    raiseFences: () => raiseFences(rows, clock),
    purge: rows.purge,
    diagnose,
    close,
  }
}

/** An application tries again later. A person wants to know the reason. */
function forOperators(error: unknown, name: string): unknown {
  if (!isAlonceError(error, 'STORE_UNAVAILABLE') || !error.cause) return error
  const { maybeApplied } = error
  // A call's error holds that of its last request.
  const cause = (isAlonceError(error.cause) && error.cause.cause) || error.cause
  return new AlonceError('STORE_UNAVAILABLE', `${whyUnanswered(cause, name)} Check the URL and the network.`, {
    cause,
    maybeApplied,
  })
}

/** The database's time, as its last answer told it. */
class LastTime {
  now: Interval = UNKNOWN_TIME

  seen<A extends Pick<Seen, 'now'>>(answer: A): A {
    this.now = answer.now
    return answer
  }
}

/** Between pages, a list continues where the database says. Within a page, it continues behind an entry. */
async function* list(rows: Rows, clock: LastTime, query: ListQuery): AsyncGenerator<ListPage> {
  let { from, after } = startOf(query.from)
  for await (const page of pagesOf(rows, { ...query, from })) {
    clock.seen(page)
    const entries = restOf(page.rows, { from, after }).map((row): ListEntry => {
      const key = row.key as RecordKey
      return { key, record: readable(row, key), position: row.position }
    })
    yield { entries, scanned: page.scanned, next: page.next === undefined ? undefined : positionOf(page.next) }
    from = page.next
    after = undefined
  }
}

function readable(row: Row, key: RecordKey): ListEntry['record'] {
  try {
    return recordOf(row, key) as AlonceRecord
  } catch (error) {
    if (isAlonceError(error)) return error.code
    throw error
  }
}

const PARALLEL = 10
const LOCKED_PAUSE_MS = 200
/** A client takes a fence from the time as it knows it, which is ahead by its last request at most. */
const AHEAD_MS = 60_000

/**
 * Raises fence and version of every record to the database's time in milliseconds, like the one for DynamoDB: that is above every fence
 * that a backup has lost.
 */
async function* raiseFences(rows: Rows, clock: LastTime): AsyncGenerator<RaisedFences> {
  let fence: number | undefined
  for await (const page of pagesOf(rows)) {
    clock.seen(page)
    fence ??= Math.ceil(page.now.latest) + AHEAD_MS
    const to = fence
    let raised = 0
    for (let index = 0; index < page.rows.length; index += PARALLEL) {
      const some = page.rows.slice(index, index + PARALLEL)
      raised += (await Promise.all(some.map((row) => raise(rows, row, to)))).filter(Boolean).length
    }
    yield { raised, fence }
  }
}

/** @returns `false` if the record's fence is higher already, or the record is gone */
async function raise(rows: Rows, { key, ...first }: ListedRows['rows'][number], fence: number): Promise<boolean> {
  for (let row: Row | undefined = first, pauses = 0; ;) {
    const record = recordOf(row, key as RecordKey)
    if (!row || !record || record.fence >= fence) return false
    // Not ahead of the time: versions would be counted one by one, and could come again after the next failover.
    const version = Math.max(fence - AHEAD_MS, record.version + 1)
    // Who reconciles is told the fence that the attempt had.
    const held = record.kind === 'once' && record.hold ? { crashed: crashedIn(record) } : {}
    const next = rowOf({ ...record, ...held, fence: fence as AlonceRecord['fence'], version })
    // A fence may rise late, too, and must before a full server has room for new work again.
    const answer = await rows.swap(key, row.version, { ...next, untilMs: Number.MAX_SAFE_INTEGER, isBegun: true })
    if (answer.applied === true) return true
    if (answer.row?.version === row.version) {
      if (pauses++ === 0) emitWarning(`alonce: waiting for ${key}. If an open transaction has locked it, end that one.`)
      await sleep(systemRuntime.timer, LOCKED_PAUSE_MS)
    }
    row = answer.row
  }
}
