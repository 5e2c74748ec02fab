import type { Command, Share } from '../../records/command.ts'
import type { RecordKey } from '../../records/record.ts'
import { DAY_MS } from '../../records/time.ts'
import * as stored from './codec-records.ts'
import { optional, struct, union } from './codec-shapes.ts'
import { boolean, branded, checked, choice, type Format, number, text } from './codec-values.ts'
import { MAX_RESULT_BYTES } from './protocol.ts'

/** A command as it travels, and as it lies in the log. Its times are the cluster's. */
export interface Request {
  readonly command: Command
  readonly resent: boolean
  /** Default: its stamp. */
  readonly firstSentAtMs: number | undefined
  /** With a later stamp it is not applied. */
  readonly deadlineMs: number | undefined
}

// The limits decide what a replay of the log executes: to change one takes a new version of the transitions (R2).
const MAX_NOTE_CHARS = 1024

const chars = (what: string, most: number): Format<string> =>
  checked(text, (value) => value.length <= most, `${what} of at most ${most} characters`)
const duration = (what: string, most: number): Format<number> =>
  checked(number, (value) => value >= 0 && value <= most, `${what} from 0 to ${most}`)
const note = (what: string) => optional(chars(what, MAX_NOTE_CHARS))

const addressed = { key: branded<string, RecordKey>(chars('a key', 4096)), owner: chars('an owner', 256) }
const fence = checked(stored.fence, Number.isFinite, 'a fence')
const decided = { ...addressed, fence, reason: note('a reason'), by: note('a name') }
const leaseMs = duration('leaseMs', DAY_MS)
const retainMs = duration('retainMs', 36_500 * DAY_MS)
const label = note('a label')
const flag = optional(boolean)
const hint = optional(choice('shared', 'queue'))
const permits = checked(number, (value) => Number.isInteger(value) && value >= 1 && value <= 2 ** 32, 'a number of permits')
const share = checked(
  struct<Share>({ limit: optional(permits), weight: permits }),
  ({ weight, limit = weight }) => weight <= limit,
  'a weight within the limit',
)
const result = checked(
  stored.result,
  ({ body, codec, traceparent = '' }) =>
    (body as Uint8Array).length <= MAX_RESULT_BYTES && Math.max(codec.length, traceparent.length) <= MAX_NOTE_CHARS,
  `a result of at most ${MAX_RESULT_BYTES} bytes, with a codec and a trace of at most ${MAX_NOTE_CHARS} characters`,
)

const command = union<Command, 'type'>('type', {
  'lock.acquire': {
    ...addressed,
    leaseMs,
    label,
    share: optional(share),
    queueMs: optional(duration('queueMs', DAY_MS)),
    hint: optional(choice('free', 'queue')),
  },
  'lock.renew': { ...addressed, leaseMs, fence, hint },
  'lock.release': { ...addressed, label, pending: flag, hint },
  'lock.break': decided,
  'once.begin': { ...addressed, leaseMs, retainMs, fingerprint: note('a fingerprint'), hold: flag, reconcile: flag, label },
  'once.extend': { ...addressed, leaseMs, resolved: flag },
  'once.checkpoint': {
    ...addressed,
    name: chars('a name', MAX_NOTE_CHARS),
    value: chars('a checkpoint', 1024 * 1024),
    retainMs: optional(retainMs),
  },
  'once.complete': { ...addressed, result, retainMs, token: note('a token') },
  'once.abandon': { ...addressed, error: note('an error'), retainMs: optional(retainMs), pending: flag, unanswered: flag },
  'once.forget': { ...decided, unlessCompleted: flag },
  'once.unhold': decided,
  'once.settle': { ...decided, result, retainMs, unlessCompleted: flag, orFailed: flag },
})

/** Infinite where the sender does not know the cluster's time yet. */
const time = optional(checked(number, (value) => !Number.isNaN(value), 'a time'))

export const request: Format<Request> = struct<Request>({ resent: boolean, firstSentAtMs: time, deadlineMs: time, command })
