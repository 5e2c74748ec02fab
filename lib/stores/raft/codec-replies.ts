import type { Completed, Reply } from '../../records/command.ts'
import { checkpoints, crashed, fence, holder, label, result } from './codec-records.ts'
import { either, optional, struct, union } from './codec-shapes.ts'
import { boolean, choice, type Format, number, text } from './codec-values.ts'

/**
 * The command was in the log, and nothing was applied.
 *
 * - `unreadable`: it is malformed, or does not fit the record under its key;
 * - `expired`: it was stamped after its deadline;
 * - `recovering`: it would grant a lease too soon after a backup was restored;
 * - `too-large`: its record has no room for another checkpoint;
 * - `overloaded`: its entry of the log has too many large answers.
 */
export interface Refused {
  readonly refused: 'unreadable' | 'expired' | 'recovering' | 'too-large' | 'overloaded'
  readonly retryAfterMs?: number
}

const refused = struct<Refused>({
  refused: choice('unreadable', 'expired', 'recovering', 'too-large', 'overloaded'),
  retryAfterMs: optional(number),
})

const obstacle = {
  fence,
  holder,
  because: optional(choice('shared', 'full', 'limit', 'queue', 'queue-full')),
}

/** Apart from the others: its outcome has the same name as that of a completion. */
const replay = struct<Completed>({ outcome: choice('completed'), fence, retainUntilMs: number, result })

const outcome = union<Exclude<Reply, Completed>, 'outcome'>('outcome', {
  acquired: { fence, expiresAtMs: number, tookOver: boolean },
  released: {},
  renewed: { expiresAtMs: number },
  held: obstacle,
  queued: { ...obstacle, place: number },
  started: { fence, attempt: number, expiresAtMs: number, tookOver: boolean, checkpoints, epoch: number, crashed },
  completed: {},
  extended: { expiresAtMs: number },
  'in-progress': { owner: optional(text), fence, expiresAtMs: number, hold: boolean, label },
  mismatch: { status: choice('in-progress', 'completed', 'failed') },
  saved: {},
  exists: { value: text },
  abandoned: {},
  stale: {},
  lost: {},
  gone: {},
  uncertain: {},
  broken: {},
  forgotten: {},
  unheld: {},
  settled: {},
  unchanged: {},
})

const applied = either((value: Reply): value is Completed => 'result' in value, replay, outcome)

export const reply: Format<Reply | Refused> = either<Refused, Reply>((value) => 'refused' in value, refused, applied)
