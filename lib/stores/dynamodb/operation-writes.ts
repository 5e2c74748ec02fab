import type { AttemptCommand, OnceAbandon, OnceCheckpoint, OnceCommand, OnceComplete, OnceExtend } from '../../records/command.ts'
import { attemptTransition, onceTransition } from '../../records/operation-rules.ts'
import type { OnceRecord } from '../../records/record.ts'
import { DAY_MS, type Moment } from '../../records/time.ts'
import { type ConditionalWrite, conditionalWrite, TTL } from './expression.ts'
import { memberName, number, text, ttlSeconds } from './fields.ts'
import type { Rules } from './item.ts'
import { operationFields, operationOf, resultFields, STATUS } from './operation-fields.ts'

const RUNNING = ['sv = :sv', 's = :running', 'o = :o'] as const
const RUNNING_STATUS = { S: STATUS['in-progress'] } as const

function firstWrite(command: OnceCommand, moment: Moment): ConditionalWrite | undefined {
  switch (command.type) {
    case 'once.extend':
      return extend(command, moment)
    case 'once.checkpoint':
      return checkpoint(command)
    case 'once.complete':
      return complete(command, moment)
    case 'once.abandon':
      // Whether there was a crashed attempt to find out about, and which others are named as gone, shows only in the record.
      return command.unanswered || command.pending ? undefined : abandon(command, moment)
    case 'once.begin':
    case 'once.forget':
    case 'once.unhold':
    case 'once.settle':
      return undefined
  }
}

/** A record that an operator has forgotten lives longer: the transition computes its TTL after a read. */
const NEVER_FORGOTTEN = 'attribute_not_exists(e)'

function extend({ owner, leaseMs, resolved = false }: OnceExtend, moment: Moment): ConditionalWrite {
  const expiresAtMs = moment.latest + leaseMs
  return conditionalWrite({
    set: ['x = :x', 'v = v + :one'],
    remove: [resolved && 'cr'],
    // The TTL mostly suffices, because retention is longer than a lease. Where it does not, the transition raises it after a
    // read.
    when: [...RUNNING, 'x < :x', '(attribute_not_exists(#t) OR #t >= :t)'],
    values: {
      ':running': RUNNING_STATUS,
      ':o': text(owner),
      ':x': number(expiresAtMs),
      ':t': number(ttlSeconds(expiresAtMs + DAY_MS)),
    },
    reply: { outcome: 'extended', expiresAtMs },
    names: TTL,
  })
}

function checkpoint({ owner, name, value }: OnceCheckpoint): ConditionalWrite {
  return conditionalWrite({
    set: ['cp.#n = :value', 'v = v + :one'],
    when: [...RUNNING, 'attribute_exists(cp)', 'attribute_not_exists(cp.#n)'],
    values: { ':running': RUNNING_STATUS, ':o': text(owner), ':value': text(value) },
    names: { '#n': memberName(name) },
    reply: { outcome: 'saved' },
  })
}

export function complete({ owner, result, retainMs, token }: OnceComplete, moment: Moment): ConditionalWrite {
  const retainUntilMs = moment.latest + retainMs
  const { rf, rc, rb, rp, rw } = resultFields(result)
  return conditionalWrite({
    set: [
      's = :completed',
      'b = :b',
      'r = :r',
      '#t = :t',
      'v = v + :one',
      'rf = :rf',
      'rc = :rc',
      rb ? 'rb = :rb' : 'rp = :rp',
      rw && 'rw = :rw',
      token !== undefined && 'tk = :tk',
    ],
    remove: ['x', 'cp', 'hd', 'cr'],
    // The TTL covers the lease too. Where that is longer than the retention, the transition computes it after a read.
    when: [...RUNNING, 'x <= :r', NEVER_FORGOTTEN],
    values: {
      ':running': RUNNING_STATUS,
      ':completed': text(STATUS.completed),
      ':o': text(owner),
      ':b': number(moment.latest),
      ':r': number(retainUntilMs),
      ':t': number(ttlSeconds(retainUntilMs + DAY_MS)),
      ':rf': rf,
      ':rc': rc,
      ':rb': rb,
      ':rp': rp,
      ':rw': rw,
      ':tk': text(token),
    },
    names: TTL,
    reply: { outcome: 'completed' },
  })
}

function abandon({ owner, retainMs = 0, error }: OnceAbandon, moment: Moment): ConditionalWrite {
  return conditionalWrite({
    set: ['lo = :o', 'g = :earliest', 'v = v + :one', error !== undefined && 'le = :le', '#t = if_not_exists(#t, :keep)'],
    remove: ['s', 'o', 'x', 'b', 'hd', 'cr', 'lr', error === undefined && 'le'],
    when: [...RUNNING, '(attribute_not_exists(#t) OR #t >= :t)', NEVER_FORGOTTEN],
    values: {
      ':running': RUNNING_STATUS,
      ':o': text(owner),
      ':le': text(error),
      ':earliest': number(moment.earliest),
      ':keep': number(ttlSeconds(moment.latest + retainMs + DAY_MS)),
      ':t': number(ttlSeconds(moment.latest + DAY_MS)),
    },
    reply: { outcome: 'abandoned' },
    names: TTL,
  })
}

/** Without the commands of operators. */
export const attemptRules: Rules<OnceRecord, AttemptCommand> = {
  transition: attemptTransition,
  firstWrite,
  encode: operationFields,
  decode: operationOf,
}

export const operationRules: Rules<OnceRecord, OnceCommand> = {
  transition: onceTransition,
  firstWrite,
  encode: operationFields,
  decode: operationOf,
}
