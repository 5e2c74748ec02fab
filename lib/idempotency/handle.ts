import { AlonceError } from '../errors.ts'
import type { LeaseSignal } from '../lease/ended.ts'
import type { Checkpoints } from './checkpoints.ts'
import type { Claim } from './claim.ts'
import { downstreamKeys, type OwnedOperation } from './operation.ts'
import { MAX_LEASE_MS, type Plan } from './options.ts'

/** What a handle needs of its attempt. */
interface Handled extends Pick<OwnedOperation, 'transact'> {
  readonly claim: Claim
  readonly checkpoints: Checkpoints
  readonly isAtWork: boolean
  completeWithin<R>(transaction: object, result: R): Promise<R>
}

const LEASE = Symbol('lease')
const IS_AT_WORK = Symbol('isAtWork')
/** One getter for all handles, and a member of each, so that a handle can be spread or copied. */
const SIGNAL = {
  enumerable: true,
  get(this: { readonly [LEASE]: Claim['lease'] }): LeaseSignal {
    return this[LEASE].signal
  },
}

/**
 * Its functions can be taken out of it. A class, because of the getter: for each object literal that has one V8 makes a new hidden class,
 * which keeps the whole call in memory until the next full collection.
 */
class Handle implements OwnedOperation {
  readonly key: OwnedOperation['key']
  readonly owner: string
  readonly fence: OwnedOperation['fence']
  readonly attempt: number
  readonly isProtected = true
  declare readonly signal: LeaseSignal
  readonly downstreamKey: OwnedOperation['downstreamKey']
  readonly extend: OwnedOperation['extend']
  readonly checkpoint: OwnedOperation['checkpoint']
  readonly transact: OwnedOperation['transact']
  readonly complete: OwnedOperation['complete']
  readonly [LEASE]: Claim['lease']
  readonly [IS_AT_WORK]: () => boolean

  constructor(attempt: Handled) {
    const { call, started, lease, owner } = attempt.claim
    const { key, plan } = call
    this.key = key
    this.owner = owner
    this.fence = started.fence
    this.attempt = started.attempt
    this.downstreamKey = downstreamKeys(key, started.epoch)
    this.extend = (ms) => extend(lease, checkedMs(ms, plan))
    this.checkpoint = (name, fn) => attempt.checkpoints.take(name, fn)
    this.transact = (items, result) => attempt.transact(items, result)
    this.complete = (result, options) => attempt.completeWithin(options?.within, result)
    this[LEASE] = lease
    this[IS_AT_WORK] = () => attempt.isAtWork
    Object.defineProperty(this, 'signal', SIGNAL)
  }

  get hasEndedEarly(): boolean {
    return this[LEASE].hasEndedEarly
  }

  get isAtWork(): boolean {
    return this[IS_AT_WORK]()
  }
}

export const handleOf = (attempt: Handled): OwnedOperation => new Handle(attempt)

function extend(lease: Claim['lease'], ms: number): Promise<void> {
  const extended: Promise<void> = lease.renew(ms).then(
    () => {
      if (lease.hasEndedEarly) throw lease.endedError()
    },
    (error) => {
      // Nobody waits for a heartbeat, and one that meets the completion must not end the process.
      if (error?.reason === 'finished') extended.catch(() => undefined)
      throw error
    },
  )
  return extended
}

function checkedMs(ms: number, plan: Plan): number {
  // No less than the lease: the next renewal counts on that.
  if (ms >= 0 && ms <= MAX_LEASE_MS) return Math.max(Math.ceil(ms), plan.leaseMs)
  throw new AlonceError('CONFIG_INVALID', `extend(ms) takes 0 to ${MAX_LEASE_MS} milliseconds.`, { option: 'ms' })
}
