import { readable } from '../../check.ts'
import { AlonceError, configInvalid, isAlonceError } from '../../errors.ts'
import { callHook, emitWarning } from '../../events.ts'
import type { Attempt, CallDecision, ResultPolicy } from '../../idempotency/attempt.ts'
import { reporter } from '../../idempotency/claim.ts'
import type { Reconcile } from '../../idempotency/crashed-attempt.ts'
import { beginOperation, type CallInput } from '../../idempotency/once.ts'
import { currentOperation, type Operation, runWithin } from '../../idempotency/operation.ts'
import type { Plan } from '../../idempotency/options.ts'
import { DECLINED, statusesOf } from '../../idempotency/refusal.ts'
import { uncertain } from '../../idempotency/successor.ts'
import { refuseItem, snapshotOf } from '../../idempotency/transact.ts'
import { isStillRead, resultOf } from '../../lease/ended.ts'
import type { LambdaContext } from '../../lease/invocation.ts'
import { escapePart } from '../../records/key.ts'
import { type HttpSettings, planFor } from './options.ts'
import { badKey, type Problem, problemOf } from './problem.ts'
import type { Asked } from './request.ts'

/** What an entrance knows of its answers. */
export interface Answers<A> {
  /** Whether a client can get this as an answer: what `transact` and `reconcile` are given. */
  isAnswer(value: unknown): value is A
  /** `streams` when what was returned is no answer of this entrance, and hides the status that the client will get. */
  status(answer: A): number | 'streams'
  /** What is stored of it, without omitted headers; `streams` when there is no end that could be waited for. */
  keep(answer: A): Promise<{ readonly kept: unknown } | 'streams'>
  /** An answer made of what was kept, and marked as replayed. */
  replay(kept: unknown): A
  /** The answer itself, or one like it if its body has been taken since it was kept. */
  unused?(answer: A, kept: unknown): A
  /** What the client gets of an answer that could not be kept. */
  unkept?(answer: A): A
  problem(problem: Problem): A
}

export interface Exchange<A> extends Pick<CallInput, 'around'> {
  readonly asked: Asked
  readonly context: LambdaContext | undefined
  readonly answers: Answers<A>
  readonly run: () => A | Promise<A>
  /** Hears that this request has the record, and is about to run. */
  readonly onRun?: ((attempt: Attempt) => void) | undefined
}

export const REPLAYED = 'Idempotency-Replayed'

/** One request from begin to end: the way of events and of `Request`s. For what the handler throws, see `Attempt.fail`. */
export async function exchange<A>(
  settings: HttpSettings,
  { asked, context, around, answers, run, onRun }: Exchange<A>,
): Promise<A> {
  const { plan } = settings
  if (asked.key.is === 'invalid') {
    reporter(plan, `once/${escapePart(plan.operation)}/?`)('rejected', { code: 'KEY_INVALID' })
    return answers.problem(badKey(settings, asked.key.why))
  }
  const refuse = (error: unknown): A => {
    const problem = problemOf(error, settings, asked)
    if (problem === undefined) throw error
    return answers.problem(problem)
  }
  let begun: CallDecision
  try {
    const own = { ...planFor(settings, asked), isRefusal: (kept: unknown) => saysNo(statusOfKept(kept, answers), settings) }
    begun = await beginOperation(finding(own, answers), { args: [asked.original], context, around })
  } catch (error) {
    return refuse(error)
  }
  switch (begun.kind) {
    case 'replay':
      return answers.replay(begun.value)
    case 'rethrow':
      return refuse(begun.error)
    case 'unprotected':
      return await runWithin(begun.handle, run)
    case 'run':
      onRun?.(begun.attempt)
      return begun.attempt.withdrawIfLate(begun.around)?.then(refuse) ?? finish(begun.attempt, { answers, run, refuse, settings })
  }
}

function finding<A>(plan: Plan, answers: Answers<A>): Plan {
  const { reconcile } = plan
  if (!reconcile) return plan
  const find: Reconcile = async (crashed) => {
    const handle = currentOperation()
    const writing: Writing = {
      transact: async (items, result) =>
        handle.transact(snapshotOf(items), await keptOf(result, answers, 'transact')).then(() => result),
      complete: async (result, options) => handle.complete(await keptOf(result, answers, 'complete'), options).then(() => result),
    }
    const decision = await runWithin(withWriting(handle, writing), () => reconcile(crashed))
    const isResult = typeof decision === 'object' && 'result' in decision
    return isResult ? { result: await keptOf(decision.result, answers, 'onCrash') } : decision
  }
  return { ...plan, reconcile: find }
}

/** @throws AlonceError `CONFIG_INVALID`: nothing else can be sent to the next client */
async function keptOf<A>(value: unknown, answers: Answers<A>, source: 'onCrash' | 'transact' | 'complete'): Promise<unknown> {
  if (source === 'transact') refuseItem(value)
  if (!answers.isAnswer(value))
    throw configInvalid(
      source,
      'gives a result that is no response. Behind HTTP it is what clients get: give the whole response.',
    )
  const keeping = await answers.keep(value)
  if (keeping === 'streams') throw streaming()
  return keeping.kept
}

interface Finish<A> extends Pick<Exchange<A>, 'answers' | 'run'> {
  readonly refuse: (error: unknown) => A
  readonly settings: HttpSettings
}

async function finish<A>(attempt: Attempt, { answers, run, refuse, settings }: Finish<A>): Promise<A> {
  /** What the handler has given to `transact` or `complete`. If that was written, it is the answer, whatever the handler returns. */
  let offered: { readonly answer: A; readonly kept: unknown } | undefined
  let reading: Promise<unknown> | undefined
  const offer = async <R>(
    source: 'transact' | 'complete',
    result: R,
    write: (kept: Promise<unknown>) => Promise<unknown>,
  ): Promise<R> => {
    reading = keptOf(result, answers, source).then((kept) => {
      offered = { answer: result as unknown as A, kept }
      return kept
    })
    await Promise.all([reading, write(reading)])
    return result
  }
  const writing: Writing = {
    transact: (given, result) => {
      const items = snapshotOf(given)
      return offer('transact', result, async (kept) => attempt.transact(items, await kept))
    },
    complete: (result, options) => {
      const within = options?.within
      return offer('complete', result, (kept) => attempt.completeWithin(within, result, kept))
    },
  }
  // Its body is read within the operation: the work may go on in there.
  const respond = async (): Promise<Judged & { readonly answer: A }> => {
    const answer = await resultOf(run)
    return { answer, ...(await judged<A>(answer, attempt, { answers, settings })) }
  }
  const [ran] = await Promise.allSettled([runWithin(withWriting(attempt.handle, writing), respond)])
  if (ran.status === 'rejected') return failed(attempt, ran.reason).then(() => Promise.reject(ran.reason), refuse)
  const { answer, kept, policy, isStream } = ran.value
  if (isStillRead(answer)) attempt.silence()
  // A transaction that the handler has not waited for must begin before the attempt ends.
  await reading?.catch(() => undefined)
  let outcome: unknown
  try {
    outcome = await attempt.complete(kept, policy)
  } catch (error) {
    if (policy === 'misleading') emitWarning(`alonce: ${attempt.handle.key} ${HELD_REFUSAL}`)
    return refuse(error)
  }
  if (offered && outcome === offered.kept) return answers.unused?.(offered.answer, outcome) ?? offered.answer
  // Another value is a newer attempt's: what every other caller gets.
  if (outcome !== kept) return answers.replay(outcome)
  if (isStream) throw streaming()
  if (policy === 'store') return answers.unused?.(answer, kept) ?? answer
  return policy === 'unstorable' && answers.unkept ? answers.unkept(answer) : answer
}

const HELD_REFUSAL =
  'is answered with 503, not with the status of a step’s error that is held. If that is final, catch it within the step.'

const is4xx = (status: number): boolean => status >= 400 && status < 500

/** Whether a client takes it to say that nothing was done. */
const saysNo = (status: number, { stores }: HttpSettings): boolean =>
  is4xx(status) || (status >= 500 && status <= 599 && stores(status))

/** `kept` is the answer itself, if nothing was kept of that. */
const statusOfKept = <A>(kept: unknown, answers: Answers<A>): number =>
  Number(readable(() => Object(kept).statusCode ?? answers.status(kept as A)))

/** The same handle, its getters unread: the signal is made when somebody asks for it. */
const withWriting = (handle: Operation, writing: Writing): Operation =>
  Object.create(Object.getPrototypeOf(handle), {
    ...Object.getOwnPropertyDescriptors(handle),
    ...Object.getOwnPropertyDescriptors(writing),
  })

type Writing = Pick<Operation, 'transact' | 'complete'>

/** Whoever is turned away at the door must not be able to block a free key, nor to free a held one. */
const NOT_LET_IN: ReadonlySet<number> = new Set([401, 403, 407, 429])

/** Frameworks answer with the status of an error that nobody has caught: a ledger's 404 would be final, after the charge. */
const comesOfStep = (status: number, { checkpoints }: Attempt): boolean =>
  status !== DECLINED && checkpoints.unknown.values().some((error) => statusesOf(error).includes(status))

/** As `Attempt.fail`. Nor may a framework around us answer with that status. */
async function failed(attempt: Attempt, cause: unknown): Promise<void> {
  await attempt.fail(cause)
  if (!statusesOf(cause).some((status) => is4xx(status) && comesOfStep(status, attempt))) return
  callHook('an operation whose outcome is uncertain', () => Promise.reject(cause))
  throw uncertain({ key: attempt.handle.key, cause })
}

interface Judged {
  readonly kept: unknown
  readonly policy: ResultPolicy
  readonly isStream?: boolean
}

/** The handler has run: whatever is wrong with its answer, a body that breaks off too, does not make it run again. */
async function judged<A>(
  answer: A,
  attempt: Attempt,
  { answers, settings }: Pick<Finish<A>, 'answers' | 'settings'>,
): Promise<Judged> {
  const { stores, plan } = settings
  try {
    const status = readable(() => answers.status(answer)) ?? Number.NaN
    if (status === 'streams') return { kept: answer, policy: 'unstorable', isStream: true }
    // It may be a failure with an error's code for its status, or a success.
    if (!(status >= 100 && status <= 599)) return { kept: answer, policy: plan.hold ? 'hold' : 'unstorable' }
    if (plan.hold && saysNo(status, settings) && comesOfStep(status, attempt)) return { kept: answer, policy: 'misleading' }
    const isFree = NOT_LET_IN.has(status) && !attempt.claim.started.crashed
    if (!stores(status)) return { kept: answer, policy: isFree ? 'retry' : plan.onFailure }
    const keeping = await answers.keep(answer)
    if (keeping === 'streams') return { kept: answer, policy: 'unstorable', isStream: true }
    return { ...keeping, policy: 'store' }
  } catch (error) {
    return { kept: answer, policy: isAlonceError(error, 'RESULT_TOO_LARGE') ? 'too-large' : 'unstorable' }
  }
}

const streaming = (): AlonceError =>
  new AlonceError(
    'CONFIG_INVALID',
    'The handler streams its response, sends it by itself, or passes the request on as a proxy of Next.js does, and that can’t be stored and replayed. Return a whole body (on Lambda: no Response), or guard what the handler does with makeIdempotent instead.',
    { option: 'handler' },
  )
