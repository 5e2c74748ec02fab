import { hash } from 'node:crypto'
import { readable } from '../check.ts'
import type { AlonceRecord, Intervention, LockRecord, OnceRecord, RecordKey } from '../records/record.ts'
import type { Interval } from '../records/time.ts'
import {
  type Cell,
  type Color,
  columns,
  durationText,
  ending,
  iso,
  moment,
  relativeTime,
  type StoreClock,
  type Terminal,
} from './format.ts'

/**
 * - `held`, `running`: it has a holder, or a running attempt;
 * - `expired`: the lease has ended, and the next caller takes over;
 * - `stuck`: the lease of an attempt with `hold` has ended, and an operator must decide;
 * - `completed`: its result is replayed;
 * - `free`: it has no holder, no attempt and no result.
 */
export type State = 'held' | 'running' | 'expired' | 'stuck' | 'completed' | 'free'
export const STATES: readonly State[] = ['held', 'running', 'expired', 'stuck', 'completed', 'free']

/** A record as `--json` prints it. The fields are documented and stable, and contain no secrets. Times are the store's. */
export type RecordView = LockView | OnceView

interface Common {
  readonly key: string
  readonly state: State
  readonly fence: number
  readonly version: number
  readonly lastRelease?: ReleaseView | undefined
  readonly intervention?: InterventionView | undefined
}

interface ReleaseView {
  readonly owner: string
  readonly label?: string | undefined
  readonly at?: string | undefined
  /** `taken over`, an operator's reason, or the name of the error that the attempt failed with. */
  readonly reason?: string | undefined
}

interface InterventionView {
  readonly fence: number
  readonly reason: string
  readonly by?: string | undefined
  readonly at?: string | undefined
}

interface LockView extends Common {
  readonly kind: 'lock'
  readonly name: string
  readonly limit?: number | undefined
  readonly holders: readonly HolderView[]
  readonly waiting: readonly WaiterView[]
}

interface WaiterView {
  readonly owner: string
  readonly label?: string | undefined
  readonly since?: string | undefined
}

interface HolderView extends WaiterView {
  readonly mode: 'exclusive' | 'shared' | 'permit'
  readonly fence: number
  readonly weight: number
  readonly expiresAt?: string | undefined
  readonly expiresAtMs: number
}

export interface OnceView extends Common {
  readonly kind: 'once'
  readonly operation: string
  readonly owner?: string | undefined
  readonly label?: string | undefined
  readonly attempt: number
  /** When the attempt has begun, or was completed. */
  readonly since?: string | undefined
  readonly expiresAt?: string | undefined
  readonly expiresAtMs?: number | undefined
  readonly hold: boolean
  /** The attempt whose outcome is open, where later ones have only run `reconcile`. The other fields are the last of those. */
  readonly inDoubt?: { readonly attempt: number; readonly expiresAt?: string | undefined } | undefined
  /** Only their names. None once a result or an error is stored. */
  readonly checkpoints: readonly string[]
  /** Without the body. */
  readonly result?: { readonly form: string; readonly codec: string; readonly bytes: number } | undefined
  readonly replayedUntil?: string | undefined
  readonly replayedUntilMs?: number | undefined
  readonly epoch: number
}

export const viewOf = (key: RecordKey, record: AlonceRecord, now: Interval): RecordView =>
  record.kind === 'lock' ? lockView(key, record, now) : onceView(key, record, now)

function lockView(key: RecordKey, record: LockRecord, now: Interval): LockView {
  const holders = holdersOf(record)
  const live = holders.some((holder) => !isOver(holder.expiresAtMs, now))
  return {
    kind: 'lock',
    key,
    name: key.slice('lock/'.length),
    state: holders.length === 0 ? 'free' : live ? 'held' : 'expired',
    ...commonFields(record),
    limit: record.pool?.limit,
    holders,
    waiting: (record.queue ?? []).map(({ owner, label, sinceMs }) => ({ owner: digestOf(owner), label, since: iso(sinceMs) })),
  }
}

function holdersOf({ holder, pool, fence }: LockRecord): readonly HolderView[] {
  const alone = holder ? [{ ...holder, fence, weight: 1, mode: 'exclusive' as const }] : []
  const mode = pool?.limit === undefined ? ('shared' as const) : ('permit' as const)
  const members = Object.entries(pool?.members ?? {}).map(([owner, member]) => ({ owner, ...member, mode }))
  return [...alone, ...members].map(({ owner, label, sinceMs, mode: kind, fence: own, weight, expiresAtMs }) => ({
    owner: digestOf(owner),
    label,
    since: iso(sinceMs),
    mode: kind,
    fence: own,
    weight,
    expiresAt: iso(expiresAtMs),
    expiresAtMs,
  }))
}

function onceView(key: RecordKey, record: OnceRecord, now: Interval): OnceView {
  const { result, expiresAtMs, retainUntilMs, owner, crashed } = record
  return {
    kind: 'once',
    key,
    operation: readable(() => decodeURIComponent(key.split('/')[1] ?? '')) ?? '',
    state: onceState(record, now),
    ...commonFields(record),
    owner: owner === undefined ? undefined : digestOf(owner),
    label: record.label,
    attempt: record.attempt,
    since: iso(record.sinceMs),
    expiresAt: iso(expiresAtMs),
    expiresAtMs,
    hold: record.hold === true,
    inDoubt:
      crashed && crashed.attempt < record.attempt ? { attempt: crashed.attempt, expiresAt: iso(crashed.expiresAtMs) } : undefined,
    checkpoints: Object.keys(record.checkpoints),
    result: result && {
      form: result.form,
      codec: result.codec,
      bytes: result.body instanceof Uint8Array ? result.body.length : result.body.bytes,
    },
    replayedUntil: iso(retainUntilMs),
    replayedUntilMs: retainUntilMs,
    epoch: record.epoch,
  }
}

function onceState({ status, expiresAtMs = 0, retainUntilMs = 0, hold }: OnceRecord, now: Interval): State {
  if (status === undefined) return 'free'
  if (status === 'completed') return isOver(retainUntilMs, now) ? 'free' : 'completed'
  if (!isOver(expiresAtMs, now)) return 'running'
  return hold ? 'stuck' : 'expired'
}

/** Like the transitions (V5), it uses the earliest possible time. */
const isOver = (ms: number, now: Interval): boolean => now.earliest > ms

function commonFields(record: AlonceRecord): Pick<Common, 'fence' | 'version' | 'lastRelease' | 'intervention'> {
  const { fence, version, tombstone, intervention } = record
  // Of an operation that was given back, the record itself has the label.
  const label = record.kind === 'once' && record.status === undefined ? record.label : tombstone?.label
  return {
    fence,
    version,
    lastRelease: tombstone && {
      owner: digestOf(tombstone.owner),
      label,
      at: iso(tombstone.atMs),
      reason: tombstone.reason ?? tombstone.error,
    },
    intervention: intervention && interventionView(intervention),
  }
}

const interventionView = ({ fence, reason, by, atMs }: Intervention): InterventionView => ({ fence, reason, by, at: iso(atMs) })

/** An owner is a secret, because it is all that is needed to release the lock. Eight digits of its hash tell owners apart. */
const digestOf = (owner: string): string => hash('sha256', owner, 'hex').slice(0, 8)

const COLORS: { readonly [state in State]: Color | undefined } = {
  held: 'green',
  running: 'green',
  expired: 'yellow',
  stuck: 'red',
  completed: undefined,
  free: 'dim',
}

export const stateCell = (state: State): Cell => ({ text: state, color: COLORS[state] })

/** `ends in 9 min` */
export function leaseText(view: RecordView, now: number): string {
  if (view.kind === 'once' && view.state === 'completed')
    return `${view.result?.form === 'error' ? 'error ' : ''}replayed, ends ${relativeTime(view.replayedUntilMs ?? 0, now)}`
  const ends = view.kind === 'lock' ? view.holders.map(({ expiresAtMs }) => expiresAtMs) : [view.expiresAtMs ?? 0]
  if (view.state === 'free' || ends.length === 0) return ''
  const last = Math.max(...ends)
  return `${last > now ? 'ends' : 'ended'} ${relativeTime(last, now)}`
}

/** How long it has been held, running or completed: `9 min`. */
export function ageText(view: RecordView, now: number): string {
  const held = view.kind === 'lock' ? view.holders : [view]
  const times = held.flatMap(({ since }) => (since === undefined ? [] : [Date.parse(since)]))
  return times.length === 0 ? '' : spanText(Math.min(...times), now)
}

const spanText = (ms: number, now: number): string => durationText(Math.max(0, now - ms))

export function holderText(view: RecordView): string {
  if (view.kind === 'once') return view.label ?? ''
  const [first, ...others] = view.holders
  const name = first ? (first.label ?? `owner ${first.owner}`) : ''
  return others.length > 0 ? `${name} and ${others.length} more` : name
}

/** `attempt 2`, `3 of 5 permits, 2 waiting` */
export function detailText(view: RecordView): string {
  if (view.kind === 'once' && view.inDoubt) return `only asked; attempt ${view.inDoubt.attempt} is in doubt`
  if (view.kind === 'once') return view.attempt > 1 ? `attempt ${view.attempt}` : ''
  const permits =
    view.limit === undefined ? [] : [`${view.holders.reduce((sum, { weight }) => sum + weight, 0)} of ${view.limit} permits`]
  const shared = view.holders.some(({ mode }) => mode === 'shared') ? ['shared'] : []
  const waiting = view.waiting.length > 0 ? [`${view.waiting.length} waiting`] : []
  return [...permits, ...shared, ...waiting].join(', ')
}

/** All fields of a record, one per line. */
export function recordText(view: RecordView, clock: StoreClock, terminal: Terminal): string {
  const { now } = clock
  const facts: readonly (readonly [string, Cell | string | undefined])[] = [
    ['state', stateCell(view.state)],
    ['fence', String(view.fence)],
    ...(view.kind === 'lock' ? lockFacts(view, clock) : onceFacts(view, clock)),
    ['last release', releaseText(view, now)],
    ['intervention', interventionText(view.intervention, now)],
  ]
  const rows = facts.flatMap(([name, value]) =>
    value === undefined || value === ''
      ? []
      : [[{ text: `  ${name}`, color: 'dim' as const }, typeof value === 'string' ? { text: value } : value]],
  )
  // The key stays on one line, to be copied.
  return `${columns([[{ text: view.key, color: 'bold' }]], { ...terminal, width: undefined })}${columns(rows, terminal)}`
}

function lockFacts(view: LockView, clock: StoreClock): readonly (readonly [string, string])[] {
  return [
    ...view.holders.map((holder) => ['holder', holderLine(holder, clock)] as const),
    ['permits', view.limit === undefined ? '' : `${view.limit} in total`],
    ...view.waiting.map((waiter) => ['waiting', inPlace(waiter, clock.now)] as const),
  ]
}

const holderLine = (holder: HolderView, clock: StoreClock): string => {
  const share = {
    exclusive: '',
    shared: `, shared, fence ${holder.fence}`,
    permit: `, ${holder.weight} permit${holder.weight === 1 ? '' : 's'}, fence ${holder.fence}`,
  }[holder.mode]
  return `${inPlace(holder, clock.now)}${share}, lease ${ending(holder.expiresAtMs, clock)}`
}

const named = (owner: string, label: string | undefined): string =>
  label === undefined ? `owner ${owner}` : `${label} (owner ${owner})`

const inPlace = ({ owner, label, since }: WaiterView, now: number): string =>
  `${named(owner, label)}${since === undefined ? '' : ` for ${spanText(Date.parse(since), now)}`}`

function onceFacts(view: OnceView, clock: StoreClock): readonly (readonly [string, string])[] {
  const { owner, label, since, attempt, expiresAtMs, replayedUntilMs, result, checkpoints, hold, epoch, inDoubt } = view
  const itsEnd = inDoubt?.expiresAt === undefined ? '' : `, whose lease ${ending(Date.parse(inDoubt.expiresAt), clock)}`
  return [
    [
      'in doubt',
      inDoubt
        ? `attempt ${inDoubt.attempt}${itsEnd}. ${view.state === 'running' ? 'The current one asks what it did, and may then run' : 'Later ones have only asked what it did'}`
        : '',
    ],
    [
      inDoubt ? 'asked by' : 'run by',
      owner === undefined ? '' : result ? named(owner, label) : inPlace({ owner, label, since }, clock.now),
    ],
    ['completed', result && since !== undefined ? moment(Date.parse(since), clock) : ''],
    ['attempt', String(attempt)],
    ['lease', expiresAtMs === undefined ? '' : ending(expiresAtMs, clock)],
    [
      'after a crash',
      hold ? 'stays stuck until a call with a reconcile function decides, or an operator: alonce retry, settle or forget' : '',
    ],
    ['checkpoints', result?.form === 'error' ? 'not kept with an error: steps may have run' : checkpoints.join(', ')],
    ['result', result ? `${result.form}, ${result.codec}, ${result.bytes} bytes` : ''],
    ['replayed', replayedUntilMs === undefined ? '' : ending(replayedUntilMs, clock)],
    ['forgotten', epoch > 0 ? 'what ran before; later runs have other downstream keys' : ''],
  ]
}

function releaseText({ lastRelease, intervention }: RecordView, now: number): string {
  // An operator ended it, not its owner: the next line says so.
  const byOperator = lastRelease?.reason !== undefined && lastRelease.reason === intervention?.reason
  if (!lastRelease || byOperator) return ''
  const reason = lastRelease.reason === undefined ? '' : `: ${lastRelease.reason}`
  return `${when(lastRelease.at, now)} by ${named(lastRelease.owner, lastRelease.label)}${reason}`
}

export function interventionText(intervention: InterventionView | undefined, now: number): string {
  if (!intervention) return ''
  const { by, reason, fence, at } = intervention
  return `${when(at, now)} by ${by ?? 'an unknown user'} on fence ${fence}: ${reason}`
}

const when = (at: string | undefined, now: number): string =>
  // The record has the latest possible time, which may be after `now`.
  at === undefined ? 'at an unknown time' : relativeTime(Math.min(Date.parse(at), now), now)
