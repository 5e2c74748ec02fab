import { isDeepStrictEqual } from 'node:util'
import type { Command, Reply } from '../../lib/records/command.ts'
import { CLAIM_MS } from '../../lib/records/lock-rules.ts'
import { FORGOTTEN_MS } from '../../lib/records/operation-rules.ts'
import type { AlonceRecord } from '../../lib/records/record.ts'
import { DAY_MS, type Moment } from '../../lib/records/time.ts'
import { transition } from '../../lib/records/transition.ts'

/**
 * Whether what a store did with one command is something that the pure functions permit.
 *
 * A store's moments are its own: we know the true time, and that a moment is an interval around it, no wider than
 * `SLACK_MS`. So we look for *some* sequence of permitted moments, one for each time that the command may have been
 * applied, that leads from the record before to the record after and gives the reply.
 */
export interface Observed {
  readonly command: Command
  readonly before: AlonceRecord | undefined
  readonly after: AlonceRecord | undefined
  /** `undefined`: no answer was seen, so any will do. */
  readonly reply: Reply | undefined
  /** Whether the applications may be re-sendings, one entry for each: all the sequences that the faults permit. */
  readonly sequences: readonly (readonly boolean[])[]
  /** True time when it was sent and when it was over. */
  readonly startMs: number
  readonly endMs: number
  /** True time of the very first sending. */
  readonly firstSentMs: number
  /** The largest fence or version that the key has ever had. */
  readonly highest: number
}

/** DynamoDB's interval: 1 s of its `Date`, 1 s of guard, what passes between requests, and its widening with age. */
export const SLACK_MS = 6000

/** `undefined` when it is permitted, else what was expected. */
export function verdict(observed: Observed): string | undefined {
  const { sequences, before, reply, after } = observed
  const reached: (readonly State[])[] = []
  for (const sequence of sequences) {
    let states: readonly State[] = [{ record: before, reply: undefined }]
    for (const resent of sequence) states = recordsOf(states).flatMap((record) => apply(record, resent, observed))
    for (const state of states) {
      const replied = reply === undefined || (state.reply && sameReply(state.reply, reply))
      if (replied && sameRecord(withVersionOfStore(state.record, observed), after)) return undefined
    }
    reached.push(states)
  }
  const unique = [...new Set(reached.flat().map((state) => JSON.stringify(plain(state))))].slice(0, 6)
  return `not permitted: ${JSON.stringify(plain(observed))}\nthe functions permit, among others:\n${unique.join('\n')}`
}

interface State {
  readonly record: AlonceRecord | undefined
  readonly reply: Reply | undefined
}

/** Most moments lead to the same record. */
const recordsOf = (states: readonly State[]): readonly State['record'][] => [
  ...new Map(states.map(({ record }) => [JSON.stringify(record), record])).values(),
]

function apply(record: AlonceRecord | undefined, resent: boolean, observed: Observed): readonly State[] {
  return moments(record, resent, observed).map((moment) => transition(record, observed.command, moment))
}

/** A store on rows raises the version of what it writes to its time. */
function withVersionOfStore(record: AlonceRecord | undefined, { before, after, startMs, endMs }: Observed): typeof record {
  const isTime = after !== undefined && after.version >= startMs && after.version <= endMs + SLACK_MS
  return isTime && record && record !== before && record.version < after.version ? { ...record, version: after.version } : record
}

/** The extremes of what a store may have thought the time was, and what the record that it wrote says it thought. */
function moments(record: AlonceRecord | undefined, resent: boolean, observed: Observed): readonly Moment[] {
  const { startMs, endMs, firstSentMs } = observed
  const earliest = [endMs, startMs - SLACK_MS, ...written(observed).earliest, ...endsOf(record)]
  const latest = [startMs, ...between(startMs, written(observed).latest)]
  const sent = [firstSentMs, firstSentMs + SLACK_MS]
  const seed = seedOf(record, observed)
  return [...new Set(earliest)]
    .filter((ms) => ms <= endMs && ms >= startMs - SLACK_MS)
    .flatMap((e) =>
      [...new Set(latest)]
        .filter((ms) => ms >= startMs && ms <= endMs + SLACK_MS)
        .flatMap((l) => sent.map((sentAtMs): Moment => ({ earliest: e, latest: l, sentAtMs, resent, seed }))),
    )
}

/** Just after the end of each of several leases: which of them are over is the store's own reading of its clock. */
function endsOf(record: AlonceRecord | undefined): readonly number[] {
  if (record?.kind !== 'lock') return []
  const holders = [record.holder, ...Object.values(record.pool?.members ?? {})].flatMap((lease) => lease?.expiresAtMs ?? [])
  const waiters = (record.queue ?? []).map((waiter) => waiter.aliveUntilMs)
  // The last moment too: a turn in the queue may begin shortly before it.
  return [...holders.map((ms) => ms + 1), ...waiters.flatMap((ms) => [ms, ms + 1])]
}

/** What was written in between and then overwritten only has to lie in between. */
const between = (startMs: number, ends: readonly number[]): readonly number[] =>
  ends.flatMap((end) => [end, ...[1, 2, 3].map((part) => Math.floor(startMs + ((end - startMs) * part) / 4))])

/** A new record's seed is the store's own choice, as long as it is larger than whatever the key has had. */
function seedOf(record: AlonceRecord | undefined, { after, highest }: Observed): number {
  const chosen = record === undefined && after ? Math.min(after.fence, after.version) - 1 : highest
  return Math.max(chosen, highest)
}

function written({ command, after }: Observed): { readonly earliest: readonly number[]; readonly latest: readonly number[] } {
  if (!after) return { earliest: [], latest: [] }
  const ends =
    after.kind === 'lock'
      ? [after.holder, ...Object.values(after.pool?.members ?? {})].map((lease) => lease?.expiresAtMs)
      : [after.expiresAtMs]
  const lengths = 'leaseMs' in command ? ends.map((end) => end && end - command.leaseMs) : []
  const signs =
    after.kind === 'lock' ? (after.queue ?? []).flatMap((waiter) => [waiter.aliveUntilMs - waiter.leaseMs, waiter.sinceMs]) : []
  const claims =
    after.kind === 'lock' && command.type === 'lock.release' && after.holder ? [after.holder.expiresAtMs - CLAIM_MS] : []
  const retained =
    after.kind === 'once' && command.type === 'once.complete'
      ? [after.retainUntilMs && after.retainUntilMs - command.retainMs]
      : []
  const purged = after.purgeAtMs === undefined ? [] : [after.purgeAtMs - DAY_MS, after.purgeAtMs - DAY_MS - FORGOTTEN_MS]
  const noted = 'by' in command ? [after.intervention?.atMs] : []
  const latest = [...lengths, ...signs, ...claims, ...retained, ...purged, ...noted].filter((ms) => ms !== undefined)
  return { earliest: after.tombstone ? [after.tombstone.atMs] : [], latest }
}

const sameReply = (a: Reply, b: Reply): boolean => isDeepStrictEqual(plain(a), plain(b))

/** DynamoDB keeps the end of a record's keeping in whole seconds, rounded up: later is as good. */
function sameRecord(a: AlonceRecord | undefined, b: AlonceRecord | undefined): boolean {
  const whole = (record: AlonceRecord | undefined): unknown =>
    plain(record && { ...record, purgeAtMs: record.purgeAtMs && Math.ceil(record.purgeAtMs / 1000) })
  return isDeepStrictEqual(whole(a), whole(b))
}

/** Without members that are `undefined`, and with bytes as text: as the values are, not how a store spells them. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return `bytes ${Buffer.from(value).toString('hex')}`
  if (Array.isArray(value)) return value.map(plain)
  if (typeof value !== 'object' || value === null) return value
  const members = Object.entries(value).filter(([, member]) => member !== undefined)
  return Object.fromEntries(members.map(([name, member]) => [name, plain(member)]))
}
