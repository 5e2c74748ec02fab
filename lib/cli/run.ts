import { mkdirSync } from 'node:fs'
import { isAbsolute, join } from 'node:path'
import { type AlonceError, isAlonceError } from '../errors.ts'
import { LeaseEndedError } from '../lease/ended.ts'
import { acquireLock } from '../lock/acquire.ts'
import type { Lock } from '../lock/lock.ts'
import type { Clock } from '../runtime.ts'
import type { Store } from '../stores/store.ts'
import { Child, type ChildOptions } from './child.ts'
import { durationText } from './format.ts'
import { STATUS, STOP_SIGNALS, type StopSignal, UsageError } from './host.ts'
import { lockKeyOf, lockNameOf, lockParts } from './key-arguments.ts'
import type { Session } from './session.ts'

export interface RunOptions {
  readonly wait: number
  readonly lease: number
  readonly grace: number
  readonly onHeld: 'fail' | 'skip'
  readonly fair?: boolean | undefined
  readonly label?: string | undefined
}

export interface Job {
  readonly lock: string
  readonly command: string
  readonly args: readonly string[]
  readonly options: RunOptions
}

const SIGNAL_NUMBER: { readonly [signal in StopSignal]: number } = { SIGHUP: 1, SIGINT: 2, SIGTERM: 15 }

export async function run(session: Session, job: Job): Promise<number> {
  const { store, read, explained } = await session.open(() => ownFile(session))
  // Without a way to the store this says so at once. The store would try for longer.
  await read(lockKeyOf(lockNameOf(job.lock)))
  const lock = await explained(acquire(session, store, job))
  if (typeof lock === 'number') return lock
  return runWithLock(session, lock, { job, store })
}

/** Where nothing names a store, the lock still keeps the jobs of this machine apart. @returns a URL */
function ownFile(session: Session): string {
  const { stateFolder } = session.host
  if (!isAbsolute(stateFolder)) throw new UsageError('No store is named, and HOME is no absolute path. Set ALONCE_URL, or HOME.')
  mkdirSync(stateFolder, { recursive: true })
  const url = `sqlite:${join(stateFolder, 'alonce.db').replace(/[%?]/g, encodeURIComponent)}`
  session.note(`No store is named, so this lock counts for your jobs on this machine only. It is in ${url} (set ALONCE_URL).`)
  return url
}

/** It may have been lost after the command's end, and a status other than the command's would have a finished job run again. */
const LOST_UNSEEN = 'The lock was lost since its last renewal. Another command may have run beside this one.'

/** @returns the lock, or the exit status if it was not acquired. A signal ends the wait. */
async function acquire(session: Session, store: Store, { lock: lockName, options }: Job): Promise<Lock | number> {
  const key = lockParts(lockNameOf(lockName))
  if (!key) throw new UsageError(`The lock "${lockName}" has a structured part, so it can't be acquired by its name.`)
  const { wait: waitMs, lease: leaseMs, fair, label = session.host.label } = options
  let stopped: StopSignal | undefined
  const stop = new AbortController()
  const removeListeners = session.host.onSignals(STOP_SIGNALS, (signal) => {
    stopped = signal
    stop.abort(new Error(signal))
  })
  try {
    const lock = await acquireLock({
      store,
      key,
      waitMs,
      leaseMs,
      fair,
      label,
      signal: stop.signal,
      // This command prints its own messages. Of a loss that only the release finds, the event is all that tells.
      onEvent: ({ event, requests, code }) => {
        if (event === 'release-failed') session.note(`The lock could not be released (${code}). It is free when its lease ends.`)
        if (event === 'lost' && requests !== undefined) session.note(LOST_UNSEEN)
      },
    })
    if (stopped === undefined) return lock
    await lock.release()
    return STATUS.signalled + SIGNAL_NUMBER[stopped]
  } catch (error) {
    if (stopped !== undefined) return STATUS.signalled + SIGNAL_NUMBER[stopped]
    if (!isAlonceError(error, 'LOCK_HELD')) throw error
    session.refuse(error.code, heldText(error, lockName))
    // Held by the job around this one: wrapped twice, it would never run, and end with 0.
    const isOwn = grantsAround(session).includes(`${error.key}=${error.fence}`)
    return options.onHeld === 'skip' && !isOwn ? STATUS.done : STATUS.held
  } finally {
    removeListeners()
  }
}

/** Of the jobs that this one runs within. A lock's name is escaped, and has no spaces. */
const grantsAround = ({ host }: Session): string[] => host.env['ALONCE_HELD']?.split(' ') ?? []

function heldText({ holder, fence, retryAfterMs }: AlonceError, name: string): string {
  const by = holder === undefined ? 'another holder' : `"${holder}"`
  const until = retryAfterMs === undefined ? '' : `. Its lease ends in ${durationText(retryAfterMs)} unless it is renewed`
  return `The lock ${name} is held by ${by} (fence ${fence})${until}. To wait for the lock, add --wait.`
}

interface JobOnStore {
  readonly job: Job
  readonly store: Store
}

/** DynamoDB tells its time in whole seconds: a lease may seem a second shorter, and must still reach its renewal. */
const CLOCK_SLACK_MS = 2000

const ECHO_MS = 500

/** One Ctrl-C arrives twice under `npm run`, which passes on what the terminal has sent to both. */
export function withoutEchoes(clock: Clock, listener: (signal: NodeJS.Signals) => void): (signal: NodeJS.Signals) => void {
  const heardAtMs = new Map<NodeJS.Signals, number>()
  return (signal) => {
    if (clock.monotonic() - (heardAtMs.get(signal) ?? Number.NEGATIVE_INFINITY) < ECHO_MS) return
    heardAtMs.set(signal, clock.monotonic())
    listener(signal)
  }
}

async function runWithLock(session: Session, lock: Lock, { job, store }: JobOnStore): Promise<number> {
  const { command, args, options } = job
  const ALONCE_HELD = [...grantsAround(session), `${lock.name}=${lock.fence}`].join(' ')
  const env = { ...session.host.env, ALONCE_LOCK: lock.name, ALONCE_FENCE: String(lock.fence), ALONCE_HELD }
  // Until the lock is released, a signal must not end this process: it goes to the command.
  const removeListeners = session.host.onSignals(
    STOP_SIGNALS,
    withoutEchoes(store.runtime.clock, (signal) => child.stop(signal)),
  )
  // Ctrl-Z would stop the renewals, and not the command. So might a word about it, on a full pipe.
  const allowSuspending = session.host.onSignals(['SIGTSTP', 'SIGTTIN', 'SIGTTOU'], () => undefined)
  const stopTelling = session.host.onSignals(['SIGUSR1', 'SIGUSR2'], (signal) => child.tell(signal))
  // Two thirds of a lease are left when a renewal is due: one is for its retries, one for the command to stop.
  const lastGraceMs = Math.min(options.grace, (options.lease - CLOCK_SLACK_MS) / 3)
  const child = new Child({ command, args, env, graceMs: options.grace, lastGraceMs, runtime: store.runtime })
  let cutShortBy: string | undefined
  const cutShort = (why: string, signal: NodeJS.Signals): void => {
    cutShortBy ??= why
    child.useUpLastGrace()
    child.stop(signal)
  }
  const stopWatching = watchLease(lock, cutShort, { lastGraceMs, runtime: store.runtime })
  const status = await child.ended()
  stopWatching()
  allowSuspending()
  // Only now: a write to a full pipe blocks this process, and nobody would stop the command.
  if (cutShortBy) session.refuse('LEASE_LOST', `${cutShortBy} The command was stopped.`)
  const why = child.whyNotStarted(status)
  if (why) session.refuse('USAGE', `The command ${command} ${why}.`)
  const lost = cutShortBy !== undefined || wasLost(lock)
  await lock.release()
  removeListeners()
  stopTelling()
  return lost ? STATUS.lost : status
}

/** The grace lies before the end of the lease, not after it, when the next holder's command runs. @returns what ends the watch */
function watchLease(
  lock: Lock,
  stop: (why: string, signal: NodeJS.Signals) => void,
  { lastGraceMs, runtime }: Pick<ChildOptions, 'lastGraceMs' | 'runtime'>,
): () => void {
  let cancel: (() => void) | undefined
  const look = (): void => {
    const spareMs = lock.remainingMs() - lastGraceMs
    if (spareMs > 0) cancel = runtime.timer.after(Math.ceil(spareMs), look)
    else stop(`The lock "${lock.name}" could not be renewed, and its lease is about to end.`, 'SIGTERM')
  }
  const onLoss = (): void => {
    cancel?.()
    const { message, reason } = lock.signal.reason
    stop(message, reason === 'expired' ? 'SIGKILL' : 'SIGTERM')
  }
  lock.signal.addEventListener('abort', onLoss)
  if (lock.signal.aborted) onLoss()
  else look()
  return () => {
    cancel?.()
    lock.signal.removeEventListener('abort', onLoss)
  }
}

/** Also checks the clock: a process that was frozen may not know yet that its lease has ended. */
function wasLost(lock: Lock): boolean {
  try {
    lock.assertHeld()
    return false
  } catch (error) {
    if (error instanceof LeaseEndedError) return true
    throw error
  }
}
