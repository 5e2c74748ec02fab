import { configInvalid } from '../errors.ts'
import {
  type AttemptCommand,
  interventionOf,
  isOwnStep,
  type OnceAbandon,
  type OnceBegin,
  type OnceCheckpoint,
  type OnceCommand,
  type OnceComplete,
  type OnceExtend,
  type OnceForget,
  type OnceSettle,
  type OnceUnhold,
  type Replies,
  type Transitioned,
} from './command.ts'
import { isLate, mustWithdraw, stillLate, withdraw } from './late.ts'
import type { Crashed, Fence, OnceRecord } from './record.ts'
import { DAY_MS, type Moment } from './time.ts'

/**
 * The specification of idempotency. A record goes from absent to in progress to completed; it is given back by its owner,
 * taken over when its owner's lease has ended, and begun anew when its retention has.
 */
export function onceTransition(record: OnceRecord | undefined, command: OnceCommand, moment: Moment): Transitioned<OnceRecord> {
  switch (command.type) {
    case 'once.forget':
      return forget(record, command, moment)
    case 'once.unhold':
      return unhold(record, command, moment)
    case 'once.settle':
      return settle(record, command, moment)
    default:
      return attemptTransition(record, command, moment)
  }
}

/** The same without the commands of operators, for a smaller bundle. @throws AlonceError `CONFIG_INVALID` */
export function attemptTransition(
  record: OnceRecord | undefined,
  command: AttemptCommand,
  moment: Moment,
): Transitioned<OnceRecord> {
  switch (command.type) {
    case 'once.begin':
      return begin(record, command, moment)
    case 'once.extend':
      return extend(record, command, moment)
    case 'once.checkpoint':
      return checkpoint(record, command, moment)
    case 'once.complete':
      return complete(record, command, moment)
    case 'once.abandon':
      return abandon(record, command, moment)
    default:
      throw configInvalid('store', 'was not made for the commands of operators: use dynamodbStore({ … }).')
  }
}

function begin(record: OnceRecord | undefined, command: OnceBegin, moment: Moment): Transitioned<OnceRecord> {
  if (record && isRunBy(record, command.owner)) return same(record, started(record, false))
  if (record && isCurrent(record, command, moment)) return same(record, refusal(record, command))
  if (isGhost(record, command.owner, moment)) return same(record, { outcome: 'stale' })

  const expiresAtMs = moment.latest + command.leaseMs
  const samePayload = record !== undefined && record.status !== 'completed' && !differs(record, command)
  const hold = command.hold || command.reconcile || undefined
  const mustReconcile = command.reconcile && samePayload && record.status === 'in-progress'
  // The former owner is marked as gone: its late begin must not bring it back (V3).
  const reason = record?.status === 'in-progress' ? 'taken over' : undefined
  const tombstone = record?.owner === undefined ? record?.tombstone : { owner: record.owner, atMs: moment.earliest, reason }
  const begun: OnceRecord = {
    kind: 'once',
    fence: ((record?.fence ?? moment.seed) + 1) as Fence,
    version: (record?.version ?? moment.seed) + 1,
    status: 'in-progress',
    owner: command.owner,
    sinceMs: moment.latest,
    label: command.label,
    attempt: samePayload ? record.attempt + 1 : 1,
    expiresAtMs,
    fingerprint: command.fingerprint ?? (samePayload ? record.fingerprint : undefined),
    hold,
    crashed: mustReconcile ? crashedIn(record) : undefined,
    checkpoints: samePayload ? record.checkpoints : {},
    epoch: record?.epoch ?? 0,
    tombstone,
    withdrawn: stillLate(record?.withdrawn, tombstone),
    intervention: record?.intervention,
    purgeAtMs: hold ? undefined : purgeAt(record?.epoch, moment, moment.latest + Math.max(command.leaseMs, command.retainMs)),
  }
  return next(begun, started(begun, record?.status === 'in-progress'))
}

/**
 * The attempt whose outcome is open, if the record's owner does not come back. `crashed` names the owner itself where its fence was
 * raised: then it may have gone on renewing.
 */
export function crashedIn({ crashed, fence, attempt, expiresAtMs }: OnceRecord): Crashed {
  const open = crashed ?? { fence, attempt }
  return { ...open, expiresAtMs: (open.attempt === attempt ? undefined : crashed?.expiresAtMs) ?? expiresAtMs }
}

/**
 * Whether the record stands in the sender's way (V7): a kept result, a live lease, a held attempt of any age, or another payload under
 * the same key. What had not ended when the begin was sent is not taken over by its late arrival.
 */
function isCurrent(record: OnceRecord, command: OnceBegin, { earliest, sentAtMs }: Moment): boolean {
  const asOfMs = Math.min(earliest, sentAtMs)
  if (record.status === 'completed') return asOfMs <= (record.retainUntilMs ?? 0)
  if (differs(record, command)) return true
  if (record.status !== 'in-progress') return false
  return isHeldAgainst(record, command) || asOfMs <= (record.expiresAtMs ?? 0)
}

/** A held attempt may be taken over only with the same payload, by a sender that finds out what it did. */
const isHeldAgainst = (record: OnceRecord, command: OnceBegin): boolean =>
  record.hold === true && (!command.reconcile || differs(record, command))

function refusal(record: OnceRecord, command: OnceBegin): Replies['once.begin'] {
  if (differs(record, command)) return { outcome: 'mismatch', status: record.status ?? 'failed' }
  if (record.status === 'completed' && record.result) {
    return { outcome: 'completed', fence: record.fence, result: record.result, retainUntilMs: record.retainUntilMs ?? 0 }
  }
  const { owner, fence, expiresAtMs = 0, label } = record
  return { outcome: 'in-progress', owner, fence, expiresAtMs, hold: isHeldAgainst(record, command), label }
}

/**
 * Only two known fingerprints of one version can differ: so the option can be added, dropped or changed while there are records.
 * Before a colon stands the version.
 */
export function differs({ fingerprint: known }: OnceRecord, { fingerprint: given }: Pick<OnceBegin, 'fingerprint'>): boolean {
  return known !== undefined && given !== undefined && known !== given && versionOf(known) === versionOf(given)
}

const versionOf = (fingerprint: string): string => fingerprint.slice(0, Math.max(0, fingerprint.indexOf(':')))

function started(record: OnceRecord, tookOver: boolean): Replies['once.begin'] {
  const { fence, attempt, expiresAtMs = 0, checkpoints, epoch, crashed } = record
  return { outcome: 'started', fence, attempt, expiresAtMs, tookOver, checkpoints, epoch, crashed }
}

function extend(record: OnceRecord | undefined, command: OnceExtend, moment: Moment): Transitioned<OnceRecord> {
  if (!record || !isRunBy(record, command.owner)) return same(record, unowned(moment))
  const expiresAtMs = Math.max(record.expiresAtMs ?? 0, moment.latest + command.leaseMs)
  const crashed = command.resolved ? undefined : record.crashed
  if (expiresAtMs === record.expiresAtMs && crashed === record.crashed) return same(record, { outcome: 'extended', expiresAtMs })
  const purgeAtMs = record.purgeAtMs && Math.max(record.purgeAtMs, expiresAtMs + DAY_MS)
  return next({ ...record, version: record.version + 1, expiresAtMs, crashed, purgeAtMs }, { outcome: 'extended', expiresAtMs })
}

function checkpoint(record: OnceRecord | undefined, command: OnceCheckpoint, moment: Moment): Transitioned<OnceRecord> {
  if (!record || !isRunBy(record, command.owner)) return same(record, unowned(moment))
  const known = Object.hasOwn(record.checkpoints, command.name) ? record.checkpoints[command.name] : undefined
  if (known !== undefined) return same(record, { outcome: 'exists', value: known })
  const checkpoints = { ...record.checkpoints, [command.name]: command.value }
  return next({ ...record, version: record.version + 1, checkpoints }, { outcome: 'saved' })
}

function complete(record: OnceRecord | undefined, command: OnceComplete, moment: Moment): Transitioned<OnceRecord> {
  if (!record || record.owner !== command.owner) return same(record, unowned(moment))
  if (record.status === 'completed') {
    // Completed by something else than this transaction, which can't complete it any more.
    const byAnother = command.token !== undefined && command.token !== record.token
    return same(record, byAnother ? unowned(moment) : { outcome: 'completed' })
  }
  const retainUntilMs = moment.latest + command.retainMs
  const completed: OnceRecord = {
    ...record,
    version: record.version + 1,
    status: 'completed',
    sinceMs: moment.latest,
    expiresAtMs: undefined,
    hold: undefined,
    crashed: undefined,
    checkpoints: {},
    result: command.result,
    token: command.token,
    retainUntilMs,
    purgeAtMs: purgeAt(record.epoch, moment, Math.max(retainUntilMs, record.expiresAtMs ?? 0)),
  }
  return next(completed, { outcome: 'completed' })
}

function abandon(record: OnceRecord | undefined, command: OnceAbandon, moment: Moment): Transitioned<OnceRecord> {
  const given = giveBack(record, command, moment)
  const isPending = command.pending || command.unanswered
  if (!isPending || given.reply.outcome === 'completed' || !mustWithdraw(record, command.owner, moment)) return given
  const left = given.record ?? nobodys(moment)
  const version = (record?.version ?? moment.seed) + 1
  return next({ ...left, version, ...withdraw(left, command.owner, moment) }, given.reply as OnceReply)
}

function giveBack(record: OnceRecord | undefined, command: OnceAbandon, moment: Moment): Transitioned<OnceRecord> {
  if (record && record.owner === command.owner) {
    if (record.status === 'completed') return same(record, { outcome: 'completed' })
    if (command.unanswered && record.crashed) return leaveUnresolved(record, moment)
    const keptMs = record.purgeAtMs === undefined ? purgeAt(record.epoch, moment, moment.latest + (command.retainMs ?? 0)) : 0
    const given = freed(record, { owner: command.owner, atMs: moment.earliest, error: command.error }, moment)
    return next({ ...given, purgeAtMs: Math.max(given.purgeAtMs ?? 0, keptMs) }, { outcome: 'abandoned' })
  }
  // Its own hand-back, not an operator's command: that has a reason.
  if (record?.status === undefined && record?.tombstone?.owner === command.owner && record.tombstone.reason === undefined) {
    return same(record, { outcome: 'abandoned' })
  }
  return same(record, { outcome: moment.resent ? 'gone' : 'lost' })
}

/** Nobody has found out what the crashed attempt did: the next begin has to, and may do so at once. */
function leaveUnresolved(record: OnceRecord, moment: Moment): Transitioned<OnceRecord> {
  const expiresAtMs = moment.earliest - 1
  if (expiresAtMs >= (record.expiresAtMs ?? 0)) return same(record, { outcome: 'abandoned' })
  return next({ ...record, version: record.version + 1, expiresAtMs }, { outcome: 'abandoned' })
}

const nobodys = ({ seed, latest }: Moment): OnceRecord => ({
  kind: 'once',
  fence: seed as Fence,
  version: seed,
  attempt: 0,
  checkpoints: {},
  epoch: 0,
  purgeAtMs: latest + DAY_MS,
})

function forget(record: OnceRecord | undefined, command: OnceForget, moment: Moment): Transitioned<OnceRecord> {
  const isOvertaken = command.unlessCompleted && record?.status === 'completed'
  if (!record || record.status === undefined || record.fence !== command.fence || isOvertaken) {
    const isOwn = record?.epoch === command.fence && isOwnStep(record, command, moment)
    return same(record, { outcome: isOwn ? 'forgotten' : 'unchanged' })
  }
  const intervention = interventionOf(command, moment, 'forgotten')
  const tombstone = { owner: record.owner ?? '', atMs: moment.earliest, reason: intervention.reason }
  const cleared = {
    ...freed(record, tombstone, moment),
    intervention,
    attempt: 0,
    checkpoints: {},
    fingerprint: undefined,
    label: undefined,
  }
  const epoch = record.fence
  return next({ ...cleared, epoch, purgeAtMs: purgeAt(epoch, moment, 0) }, { outcome: 'forgotten' })
}

function unhold(record: OnceRecord | undefined, command: OnceUnhold, moment: Moment): Transitioned<OnceRecord> {
  if (!record?.hold || !isDead(record, command, moment)) {
    const isOwn = record && !isClosed(record, command) && isOwnStep(record, command, moment)
    return same(record, { outcome: isOwn ? 'unheld' : 'unchanged' })
  }
  const intervention = interventionOf(command, moment, 'unheld')
  const tombstone = { owner: record.owner ?? '', atMs: moment.earliest, reason: intervention.reason }
  // A held record had no end. The next attempt needs its checkpoints, whenever it comes.
  const purgeAtMs = moment.latest + FORGOTTEN_MS + DAY_MS
  return next({ ...freed(record, tombstone, moment), intervention, purgeAtMs }, { outcome: 'unheld' })
}

function settle(record: OnceRecord | undefined, command: OnceSettle, moment: Moment): Transitioned<OnceRecord> {
  if (!record || ![isDead, isGivenUp, isCorrected].some((may) => may(record, command, moment))) {
    const isOwn = record?.owner === command.owner && isOwnStep(record, command, moment)
    return same(record, { outcome: isOwn ? 'settled' : 'unchanged' })
  }
  const intervention = interventionOf(command, moment, 'settled')
  const tombstone = { owner: record.owner ?? record.tombstone?.owner ?? '', atMs: moment.earliest, reason: intervention.reason }
  const retainUntilMs = moment.latest + command.retainMs
  const settled: OnceRecord = {
    ...freed(record, tombstone, moment),
    intervention,
    status: 'completed',
    // Not the attempt's: if it is still alive, it must learn that its own result does not count.
    owner: command.owner,
    sinceMs: moment.latest,
    checkpoints: {},
    result: command.result,
    retainUntilMs,
    purgeAtMs: purgeAt(record.epoch, moment, retainUntilMs),
  }
  return next(settled, { outcome: 'settled' })
}

/** Whether the named attempt has ended without an outcome. An operator's decision about a live one would be a guess. */
const isDead = (record: OnceRecord, { fence }: OnceUnhold | OnceSettle, { earliest }: Moment): boolean =>
  record.status === 'in-progress' && record.fence === fence && earliest > (record.expiresAtMs ?? 0)

/** Whether the named attempt was forgotten or settled, perhaps by a colleague with the same login and ticket. */
const isClosed = (record: OnceRecord, { fence }: OnceUnhold): boolean =>
  record.epoch === fence || (record.status === 'completed' && record.fence === fence)

/** Whether an attempt has given the record back, and no operator: the next call would go on with its steps. */
export const hasFailed = ({ status, attempt, tombstone }: OnceRecord): boolean =>
  status === undefined && attempt > 0 && tombstone?.reason === undefined

const isGivenUp = (record: OnceRecord, { fence, orFailed = false }: OnceSettle): boolean =>
  orFailed && record.fence === fence && hasFailed(record)

/**
 * Whether an operator puts right what an operator has settled, or what has left no value: an attempt's own result never has the fence of
 * an intervention. A late copy of the former command must not undo the correction.
 */
const isCorrected = (record: OnceRecord, { fence, owner, unlessCompleted }: OnceSettle, moment: Moment): boolean =>
  !unlessCompleted &&
  record.status === 'completed' &&
  record.fence === fence &&
  (record.intervention?.fence === fence || record.result?.form !== 'value') &&
  !isGhost(record, owner, moment)

/** No provider remembers an idempotency key for longer. */
export const FORGOTTEN_MS: number = 400 * DAY_MS

/** A day after `untilMs`. Once it was forgotten, the record lives on: without its epoch the old downstream keys would come back. */
const purgeAt = (epoch: number | undefined, { latest }: Moment, untilMs: number): number =>
  Math.max(untilMs, epoch ? latest + FORGOTTEN_MS : 0) + DAY_MS

/** Without an owner. Checkpoints, fingerprint and attempts stay for the next attempt at the same payload. */
const freed = (record: OnceRecord, tombstone: OnceRecord['tombstone'], moment: Moment): OnceRecord => ({
  ...record,
  version: record.version + 1,
  status: undefined,
  owner: undefined,
  sinceMs: undefined,
  expiresAtMs: undefined,
  hold: undefined,
  crashed: undefined,
  result: undefined,
  token: undefined,
  retainUntilMs: undefined,
  tombstone,
  purgeAtMs: Math.max(record.purgeAtMs ?? 0, moment.latest + DAY_MS),
})

const isRunBy = (record: OnceRecord, owner: string): boolean => record.status === 'in-progress' && record.owner === owner

function isGhost(record: OnceRecord | undefined, owner: string, moment: Moment): boolean {
  // Its own result has outlived its retention: a begin may not match its own record a second time (V3).
  return record !== undefined && (record.owner === owner || isLate(record, owner, moment))
}

const unowned = (moment: Moment): Replies['once.extend' | 'once.complete'] & { outcome: 'lost' | 'uncertain' } => ({
  outcome: moment.resent ? 'uncertain' : 'lost',
})

type OnceReply = Replies[OnceCommand['type']]
const same = (record: OnceRecord | undefined, reply: OnceReply): Transitioned<OnceRecord> => ({ record, reply })
const next = (record: OnceRecord, reply: OnceReply): Transitioned<OnceRecord> => ({ record, reply })
