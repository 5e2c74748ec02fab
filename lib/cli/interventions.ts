import { isAlonceError } from '../errors.ts'
import { longestRetention } from '../idempotency/options.ts'
import type { LockBreak, OnceForget, OnceSettle, OnceUnhold } from '../records/command.ts'
import { hasFailed } from '../records/operation-rules.ts'
import type { AlonceRecord, Fence, RecordKey, StoredResult } from '../records/record.ts'
import type { Backend } from './backend.ts'
import { CLEAR_LINE, printable, widthOf } from './format.ts'
import { STATUS, UsageError } from './host.ts'
import { lockKeyOf, lockNameOf } from './key-arguments.ts'
import { type GivenOutcome, outcomeOf } from './outcome.ts'
import { type OnceView, type RecordView, recordText, viewOf } from './record-view.ts'
import type { Session } from './session.ts'

export interface AuditOptions {
  readonly reason: string
  readonly by?: string | undefined
  readonly fence?: number | undefined
  readonly yes?: boolean | undefined
}

export interface ForgetOptions extends AuditOptions {
  /** Although its attempt is still running. */
  readonly running?: boolean | undefined
  /** Although it has a result. Without `yes`, the question shows that. */
  readonly completed?: boolean | undefined
}

export interface SettleOptions extends AuditOptions, GivenOutcome {
  /** Default: as long as the store can. A record does not tell its operation's `retainMs`, and too short a time lets it run again. */
  readonly retain?: number | undefined
  /** Although an operator has settled it. */
  readonly again?: boolean | undefined
}

/** Both are stored in the record, which should stay below 1 KiB. */
const MAX_REASON = 200
const MAX_BY = 64

/** What every operator's command says. */
type Decision = Pick<OnceForget, 'key' | 'owner' | 'fence' | 'reason' | 'by'>

interface Intervention {
  readonly question: string
  readonly done: string
  /** What follows from it, printed afterwards. */
  consequence?(shown: RecordView): string | undefined
  /** Why there is nothing to do. `undefined`: there is. */
  obstacle(view: RecordView, record: AlonceRecord): string | undefined
  commandOf(decision: Decision, shown: AlonceRecord): LockBreak | OnceForget | OnceUnhold | OnceSettle
}

const BREAK: Intervention = {
  question: 'Break this lock? Its holder keeps running. Its writes are refused only where the fence is checked.',
  done: 'broken',
  obstacle: (view) => (view.kind === 'lock' && view.holders.length > 0 ? undefined : 'The lock is not held.'),
  commandOf: (decision) => ({ type: 'lock.break', ...decision }),
}

const NEW_KEYS =
  'The next call runs it with new downstream keys: a payment provider takes it for another payment, and parts under such keys run again.'
const forgetting = ({ running, completed, yes }: ForgetOptions): Intervention => ({
  question: `Forget this operation? ${NEW_KEYS}`,
  done: 'forgotten',
  consequence: () => NEW_KEYS,
  obstacle: (view, record) => {
    if (view.kind !== 'once' || view.owner === undefined)
      return `There is nothing to forget: the operation is not running and has no result. Checkpoints that it has left stay.${isFailed(record) ? ' To end it, use: alonce settle' : ''}`
    if (view.state === 'completed' && yes && !completed)
      return 'The operation is completed, perhaps since you looked. If it may run once more, add --completed.'
    if (completed && (view.state === 'stuck' || view.state === 'expired'))
      return 'The operation is not completed: its attempt ended without an outcome. Decide that first: alonce retry, settle or forget.'
    if (view.state !== 'running' || running) return undefined
    return `${STILL_RUNNING} If the next call may run beside it, add --running.`
  },
  commandOf: (decision, shown) => ({ type: 'once.forget', ...decision, unlessCompleted: completerOf(shown) === undefined }),
})

const SAME_KEYS = 'The next call runs it with the same downstream keys and checkpoints.'
const STILL_RUNNING = 'The attempt is still running. Decide when its lease has ended.'
const RETRY: Intervention = {
  question: `Let this operation run again? ${SAME_KEYS}`,
  done: 'free to run again',
  consequence: () => SAME_KEYS,
  obstacle: ({ state }) => {
    if (state === 'stuck') return undefined
    if (state === 'running') return STILL_RUNNING
    if (state === 'completed')
      return 'The operation is completed, and may have succeeded: see "alonce get". "alonce settle --again" replaces a stored error. To run it once more as a new one, use: alonce forget'
    return 'Nothing holds the operation back: the next call runs it, unless its fingerprint is another.'
  },
  commandOf: (decision) => ({ type: 'once.unhold', ...decision }),
}

const AS_SUCCESS = 'A result passes for a success: an operation around it would go on.'
const NO_REFUND = 'This makes no refund safe: if it has charged, other records and callers may have kept the success.'
const whyNoValue = ({ result }: OnceView): string =>
  result?.form === 'error'
    ? `It is completed, and its callers get an error. ${AS_SUCCESS}`
    : 'Its function has returned a success or a decline that could not be stored, so its callers get an error. Find out which.'

const settlingWith = (result: StoredResult, retainMs: number, { again }: SettleOptions): Intervention => ({
  question: `Settle this operation? It does not run again, and every call gets the ${result.form === 'error' ? 'error' : 'result'} that you gave.`,
  done: 'settled',
  consequence: (shown) => {
    if (shown.kind !== 'once') return undefined
    if (shown.result?.form === 'error' && result.form === 'value')
      return `Its callers got an error until now. ${AS_SUCCESS} If that was wrong, settle it --again with an --error.`
    const steps = `The record no longer tells that it had these checkpoints: ${printable(shown.checkpoints.join(', '))}`
    return [result.form === 'error' && NO_REFUND, shown.checkpoints.length > 0 && steps].filter(Boolean).join(' ') || undefined
  },
  obstacle: (view, record) => {
    const { state, fence, intervention } = view
    if (state === 'stuck' || state === 'expired') return undefined
    if (state === 'running') return STILL_RUNNING
    if (isFailed(record)) return undefined
    if (state !== 'completed')
      return 'There is nothing to settle: the record is free, and the next call runs. If "alonce retry" or "forget" has freed it, that can’t be taken back.'
    if (view.kind === 'once' && view.result?.form !== 'value' && intervention?.fence !== fence)
      return again ? undefined : `${whyNoValue(view)} To replace it from now on, add --again.`
    // What an operator has settled, an operator may correct.
    if (intervention?.fence !== fence)
      return `There is nothing to settle: the operation is completed.${again ? ' --again corrects only what was settled, and not after "fences raise".' : ''}`
    if (again) return undefined
    return `It was settled by ${printable(intervention.by ?? 'somebody')}, perhaps since you looked. To correct that, add --again.`
  },
  commandOf: (decision, shown) => ({
    type: 'once.settle',
    ...decision,
    result,
    retainMs,
    unlessCompleted: !again,
    orFailed: isFailed(shown) || undefined,
  }),
})

/** @param name with or without `lock/` */
export const breakLock = (session: Session, name: string, options: AuditOptions): Promise<number> =>
  intervene(session, BREAK, { key: lockKeyOf(lockNameOf(name)), options })

export const forgetOperation = (session: Session, key: RecordKey, options: ForgetOptions): Promise<number> =>
  intervene(session, forgetting(options), { key: operationOnly(key), options })

export const retryOperation = (session: Session, key: RecordKey, options: AuditOptions): Promise<number> =>
  intervene(session, RETRY, { key: operationOnly(key), options })

export async function settleOperation(session: Session, key: RecordKey, options: SettleOptions): Promise<number> {
  const { store } = await session.open()
  const result = await outcomeOf(options, store.capabilities.maxResultBytes)
  const { retain = Infinity } = options
  const retainMs = retain === Infinity ? longestRetention(store) : retain
  return intervene(session, settlingWith(result, retainMs, options), { key: operationOnly(key), options })
}

function operationOnly(key: RecordKey): RecordKey {
  if (!key.startsWith('lock/')) return key
  throw new UsageError('This names a lock. For an operation add its key. To end a lock, use "alonce break".')
}

interface Target {
  readonly key: RecordKey
  readonly options: AuditOptions
}

/** Shows the record, asks for confirmation, and changes the record if it still has the fence that was shown. */
async function intervene(session: Session, intervention: Intervention, { key, options }: Target): Promise<number> {
  const { question, done } = intervention
  const { reason, by } = checkAudit(session, options)
  const backend = await session.open()
  const record = await backend.read(key)
  if (!record) return session.noRecord(key, backend)
  const now = backend.now()
  const view = viewOf(key, record, now)
  const obstacle = intervention.obstacle(view, record)
  if (obstacle !== undefined) return session.nothing(obstacle)
  const fence = options.fence ?? onlyFence(view)
  if (
    !options.yes &&
    !(await confirm(session, recordText(view, { now: now.latest, hasOwnTime: backend.hasOwnTime }, session.terminal), question))
  ) {
    session.note('Nothing was changed.')
    return STATUS.failed
  }
  const decision = { key, owner: backend.store.runtime.random.id(), fence: fence as Fence, reason, by }
  // The fence stays if an attempt completes or renews, or a colleague settles, while the question is open.
  const current = options.yes ? record : await backend.read(key)
  const isAllowed = options.yes || !current || intervention.obstacle(viewOf(key, current, backend.now()), current) === undefined
  const isAsShown = isAllowed && completerOf(current) === completerOf(record)
  const outcome = isAsShown
    ? await backend.explained(send(session, backend, intervention.commandOf(decision, record)))
    : 'unchanged'
  if (outcome === 'unchanged') {
    return session.nothing(
      `The record has changed since then, or does not have the fence ${fence}${view.kind === 'once' ? ', or its lease has only just ended' : ''}. Nothing was done. Check it with: alonce get ${key}`,
    )
  }
  const checkpoints = view.kind === 'once' ? view.checkpoints : undefined
  session.print(
    { outcome, key, fence, reason, by, checkpoints },
    `${key} is ${done} (fence ${fence}, by ${printable(by)}: ${printable(reason)})\n`,
  )
  const consequence = intervention.consequence?.(view)
  if (consequence !== undefined && !session.json) session.note(consequence)
  return STATUS.done
}

async function send(session: Session, { store }: Backend, command: ReturnType<Intervention['commandOf']>): Promise<string> {
  try {
    return (await store.execute(command)).outcome
  } catch (error) {
    if (isAlonceError(error) && (error.maybeApplied ?? error.code === 'STORE_UNAVAILABLE'))
      session.note(
        `It may have been applied, or may be later, whatever alonce get shows: count on that. Repeat it only with --fence ${command.fence}, or it may hit what has begun since.`,
      )
    throw error
  }
}

const isFailed = (record: AlonceRecord): boolean => record.kind === 'once' && hasFailed(record)
/** The attempt or the operator whose outcome it has. */
const completerOf = (record: AlonceRecord | undefined): string | undefined =>
  record?.kind === 'once' && record.status === 'completed' ? (record.owner ?? '') : undefined

function checkAudit(
  { host }: Session,
  { reason, by = host.user }: AuditOptions,
): { readonly reason: string; readonly by: string } {
  if (reason.trim() === '' || widthOf(reason) > MAX_REASON)
    throw new UsageError(`--reason must have 1 to ${MAX_REASON} characters.`)
  if (by.trim() === '' || widthOf(by) > MAX_BY) throw new UsageError(`--by must have 1 to ${MAX_BY} characters.`)
  return { reason, by }
}

/** The fence of the only holder, or of the attempt. */
function onlyFence(view: RecordView): number {
  if (view.kind === 'once' || view.holders.length === 1) return view.kind === 'once' ? view.fence : (view.holders[0]?.fence ?? 0)
  const fences = view.holders.map(({ fence, label, owner }) => `${fence} (${label ?? `owner ${owner}`})`).join(', ')
  throw new UsageError(`The lock has ${view.holders.length} holders. Choose one with --fence: ${printable(fences)}.`)
}

async function confirm({ host }: Session, record: string, question: string): Promise<boolean> {
  const { ask, err } = host
  if (!ask)
    throw new UsageError(
      'There is no terminal to confirm it. Check the record with "alonce get", then add --yes, and --fence with the fence that you saw.',
    )
  err.write(record)
  return /^y(es)?$/i.test((await ask(`${question} [y/N] `)).trim())
}

/** `alonce fences raise`: a table that was restored from a backup has old fences, and would grant them again. */
export async function raiseFences(session: Session, { yes }: { readonly yes?: boolean | undefined }): Promise<number> {
  const backend = await session.open()
  if (backend.reach) session.note(backend.reach)
  const question = `Raise the fences of all records in ${backend.description}? Locks that are held now are lost.`
  if (!(yes || (await session.confirm(question)))) return STATUS.failed
  let records = 0
  let fence: number | undefined
  for await (const page of backend.raiseFences()) {
    records += page.raised
    fence = page.fence
  }
  session.print({ records, fence }, `Raised to ${fence}: the fences of ${records} record${records === 1 ? '' : 's'}.\n`)
  if (records === 0)
    session.note(
      'No fence was raised. After a restore, see with "alonce ls --state completed" that its records are in this store.',
    )
  return STATUS.done
}

/** `alonce admit`: a member of a quorum that has lost its data has no vote, until the others hold every record without it. */
export async function admit(
  session: Session,
  { yes, pageRows }: { readonly yes?: boolean; readonly pageRows?: number },
): Promise<number> {
  const backend = await session.open()
  if (!backend.admit) throw new UsageError(`${backend.description} is no quorum. Give the quorum’s URL, with all members.`)
  const question =
    'Are the members named as in the applications? And are all processes stopped, or has keepMs passed since the loss, and two hours?'
  if (!(yes || (await session.confirm(question)))) return STATUS.failed
  const { err } = session.host
  const progress = (text: string): unknown => err.isTTY && err.write(`${CLEAR_LINE}${text}`)
  const { members, rows } = await backend
    .admit({ pageRows, onProgress: (read) => progress(`Rows read: ${read}`) })
    .finally(() => progress(''))
  const done = members.map((member) => `Member ${member} has its vote again.\n`).join('')
  session.print(
    { members, rows },
    done ? `Rows read from the others: ${rows}.\n${done}` : 'Every member has its vote. Nothing was changed.\n',
  )
  return STATUS.done
}
