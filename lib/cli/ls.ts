import type { Backend, ListEntry } from './backend.ts'
import { type Cell, CLEAR_LINE, columns, iso } from './format.ts'
import { STATUS, UsageError } from './host.ts'
import { prefixOf } from './key-arguments.ts'
import {
  ageText,
  detailText,
  holderText,
  leaseText,
  type RecordView,
  STATES,
  type State,
  stateCell,
  viewOf,
} from './record-view.ts'
import type { Session } from './session.ts'

export interface LsOptions {
  readonly kind?: 'lock' | 'once' | undefined
  readonly state?: readonly State[] | undefined
  readonly all?: boolean | undefined
  readonly limit: number
  readonly scanLimit: number
  readonly from?: string | undefined
  readonly wide?: boolean | undefined
}

/** The states that are listed by default. */
const DEFAULT_STATES: readonly State[] = ['held', 'running', 'expired', 'stuck']
/** No lock has these. */
const OF_OPERATIONS: readonly State[] = ['running', 'stuck', 'completed']

type Row = RecordView | { readonly key: string; readonly state: 'unreadable'; readonly code: string }

interface Listing {
  readonly rows: readonly Row[]
  readonly scanned: number
  readonly readUnits: number | undefined
  readonly next: string | undefined
}

/** @param name what the names begin with */
export async function ls(session: Session, name: string | undefined, options: LsOptions): Promise<number> {
  if (name?.endsWith('*')) throw new UsageError('The name is what keys begin with, and no pattern. Leave the * out.')
  const backend = await session.open()
  const states = options.all ? STATES : (options.state ?? DEFAULT_STATES)
  const query = {
    prefix: prefixFor(name, options),
    completed: states.includes('completed') || states.includes('free'),
    from: options.from,
    scanLimit: options.scanLimit,
  }
  const rowOf = ({ key, record }: ListEntry): Row =>
    typeof record === 'string' ? { key, state: 'unreadable', code: record } : viewOf(key, record, backend.now())
  const listing = await collect(session, backend.list(query), { limit: options.limit, states, rowOf })
  const now = backend.now()
  if (session.host.err.isTTY) session.host.err.write(CLEAR_LINE)
  const clock = { earliest: iso(now.earliest), latest: iso(now.latest) }
  const { rows, scanned, readUnits, next } = listing
  session.print(
    { records: rows, scanned, readUnits, next, clock },
    table(session, rows, { now: now.latest, wide: options.wide === true }),
  )
  if (!session.json) session.note(footer(listing, backend.description))
  if (rows.length === 0 && !options.kind && query.prefix.startsWith('lock/') && !name?.startsWith('lock/'))
    session.note('Only locks were searched. For operations, add --kind once')
  return STATUS.done
}

function prefixFor(name: string | undefined, { kind, state }: LsOptions): string {
  if (name === undefined) return kind === undefined ? '' : `${kind}/`
  const isOperation = kind === undefined ? state?.every((one) => OF_OPERATIONS.includes(one)) : kind === 'once'
  return prefixOf(isOperation && !name.startsWith('once/') ? `once/${name}` : name)
}

interface Filter {
  readonly limit: number
  readonly states: readonly State[]
  rowOf(entry: ListEntry): Row
}

async function collect(session: Session, pages: ReturnType<Backend['list']>, filter: Filter): Promise<Listing> {
  const { err } = session.host
  // Redis and a quorum may tell of a key twice.
  const rows = new Map<string, Row>()
  let scanned = 0
  let readUnits: number | undefined
  let next: string | undefined
  for await (const page of pages) {
    scanned += page.scanned
    if (page.readUnits !== undefined) readUnits = (readUnits ?? 0) + page.readUnits
    next = page.next
    if (err.isTTY && next !== undefined) err.write(`${CLEAR_LINE}read ${scanned} items, found ${rows.size} records `)
    for (const [index, entry] of page.entries.entries()) {
      const row = filter.rowOf(entry)
      if (row.state !== 'unreadable' && !filter.states.includes(row.state)) continue
      rows.set(row.key, row)
      if (rows.size < filter.limit || entry.position === undefined) continue
      const more = index < page.entries.length - 1 || next !== undefined
      return { rows: sorted(rows), scanned, readUnits, next: more ? entry.position : undefined }
    }
    if (rows.size >= filter.limit) break
  }
  return { rows: sorted(rows), scanned, readUnits, next }
}

const sorted = (rows: ReadonlyMap<string, Row>): readonly Row[] => [...rows.values()].sort((a, b) => (a.key < b.key ? -1 : 1))

const HEADER = ['STATE', 'KEY', 'LABEL', 'AGE', 'LEASE', ''].map((text): Cell => ({ text, color: 'dim' }))

function table(session: Session, rows: readonly Row[], { now, wide }: { readonly now: number; readonly wide: boolean }): string {
  if (rows.length === 0) return ''
  const { paint, width } = session.terminal
  return columns([HEADER, ...rows.map((row) => cells(row, now))], { paint, width: wide ? undefined : width })
}

function cells(row: Row, now: number): readonly Cell[] {
  if (row.state === 'unreadable')
    return [{ text: row.state, color: 'red' }, ...[row.key, '', '', '', row.code].map((text) => ({ text }))]
  const texts = [row.key, holderText(row), ageText(row, now), leaseText(row, now), detailText(row)]
  return [stateCell(row.state), ...texts.map((text) => ({ text }))]
}

function footer({ rows, scanned, readUnits, next }: Listing, description: string): string {
  const count = rows.length === 1 ? '1 record' : `${rows.length} records`
  const units = readUnits === undefined ? '' : `, ${readUnits} read unit${readUnits === 1 ? '' : 's'}`
  const cost = `${scanned} item${scanned === 1 ? '' : 's'} of ${description} read${units}`
  return next === undefined ? `${count}; ${cost}.` : `${count}; ${cost}. To continue, add --from ${next}`
}
