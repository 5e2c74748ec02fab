import type { Fence, OnceRecord, Withdrawal } from '../../lib/records/record.ts'
import { DAY_MS } from '../../lib/records/time.ts'
import { type Complete, endedBefore, FENCE, NOW, PAST, TOMBSTONE } from './instants.ts'
import { PAID, RETAIN_MS } from './operation-caller.ts'

const mark = (endsAtMs: number | undefined): number | undefined =>
  endsAtMs === undefined ? undefined : endsAtMs < NOW ? PAST : NOW

/** The record as the walk remembers it: times become what they mean now, fences and versions are all the same. */
export const settled = (record: OnceRecord): OnceRecord =>
  ({
    kind: 'once',
    fence: FENCE as Fence,
    version: FENCE,
    status: record.status,
    owner: record.owner,
    label: undefined,
    sinceMs: undefined,
    fingerprint: record.fingerprint,
    hold: record.hold,
    checkpoints: record.checkpoints[PAID] === undefined ? {} : { [PAID]: 'known' },
    result: record.result,
    token: record.token,
    attempt: 1,
    expiresAtMs: mark(record.expiresAtMs),
    retainUntilMs: mark(record.retainUntilMs),
    crashed: record.crashed && { fence: (FENCE - 1) as Fence, attempt: 1, expiresAtMs: PAST },
    purgeAtMs: record.purgeAtMs && (record.purgeAtMs < NOW + RETAIN_MS ? NOW + DAY_MS : NOW + RETAIN_MS),
    epoch: record.epoch && FENCE - 1,
    withdrawn: record.withdrawn?.map(({ owner }) => ({ owner, atMs: NOW }) satisfies Complete<Withdrawal>),
    intervention: record.intervention && endedBefore(record.intervention),
    tombstone: record.tombstone && { ...record.tombstone, atMs: TOMBSTONE },
  }) satisfies Complete<OnceRecord>

/** Tells all that `settled` keeps, so that equal records are one object. */
export function nameOf(record: OnceRecord): string {
  const { owner, expiresAtMs, retainUntilMs, tombstone, withdrawn, result } = record
  const names = `${owner} ${result?.codec} ${tombstone?.owner} ${tombstone?.reason} ${withdrawn?.map((left) => left.owner)}`
  return `${shapeOf(record)} ${names} ${(expiresAtMs ?? 0) < NOW} ${(retainUntilMs ?? 0) < NOW}`
}

/** What is left of that without the owners. */
export function shapeOf(record: OnceRecord): string {
  const { status, fingerprint, hold, crashed, tombstone, purgeAtMs, checkpoints, token } = record
  const flags = [
    hold && 'h',
    crashed && 'c',
    tombstone && 't',
    checkpoints[PAID] && 'p',
    token && 'k',
    record.intervention && 'i',
    record.epoch && 'e',
  ]
  return `${status?.[0]} ${fingerprint} ${flags.map((flag) => flag ?? '-').join('')} ${purgeAtMs && purgeAtMs - NOW}`
}

/** What the record says of an owner. */
export function roleOf(
  { status, owner, expiresAtMs = 0, retainUntilMs = 0, tombstone, withdrawn }: OnceRecord,
  name: string,
  isOld: boolean,
): string {
  let role = ''
  if (owner === name) role += status === 'completed' ? (retainUntilMs < NOW ? 'c' : 'C') : expiresAtMs < NOW ? 'r' : 'R'
  if (tombstone?.owner === name && !isOld) role += tombstone.reason === undefined ? 'T' : 't'
  if (withdrawn?.some((withdrawal) => withdrawal.owner === name)) role += 'd'
  return role
}

export const describe = ({ status, owner, hold, fence, fingerprint }: OnceRecord): string =>
  `${status === undefined ? "nobody's" : `${status}, ${owner}`}${fingerprint ? `, payload ${fingerprint}` : ''}${hold ? ', held' : ''} (fence ${fence})`
