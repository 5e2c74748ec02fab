import type { Command, OnceCheckpoint, Reply } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'
import type { Moment } from '../../records/time.ts'
import { transition } from '../../records/transition.ts'
import type { RowsCall } from './call.ts'

/** A record to write, and what the calls that wait hear once it is written. */
export interface Joint {
  readonly record: AlonceRecord
  readonly replies: readonly (readonly [RowsCall, Reply])[]
}

/** The steps of one attempt that are on their way. */
interface Group {
  readonly steps: Map<RowsCall, OnceCheckpoint>
  /** Resolves when the call that is at work has ended. */
  turn?: Promise<void> | undefined
  /** Those that were there when it began: what it reads is news for them too. */
  earlier?: readonly (readonly [RowsCall, OnceCheckpoint])[]
  answered: number
}

/**
 * The steps of an attempt all change one row, where each would need a round trip of its own, and refuse the others. So one call is at work
 * at a time, and its write takes along the steps of those that wait: a group commit.
 */
export class Steps {
  readonly #groups = new Map<string, Group>()
  readonly #replies = new WeakMap<RowsCall, Reply>()

  /** @throws AlonceError what `work` throws; `STORE_UNAVAILABLE` when the call's time is over before its turn */
  async take(call: RowsCall, command: OnceCheckpoint, work: () => Promise<Reply>): Promise<Reply> {
    if (!isSmall(command)) return work()
    const name = nameOf(command)
    const group: Group = this.#groups.get(name) ?? { steps: new Map(), answered: 0 }
    this.#groups.set(name, group)
    group.steps.set(call, command)
    try {
      while (group.turn !== undefined) {
        const { answered } = group
        await call.standInLine(group.turn, () => group.answered > answered)
        const reply = this.#replies.get(call)
        if (reply) return reply
      }
      return await atWork(group, work)
    } finally {
      group.steps.delete(call)
      if (group.steps.size === 0) this.#groups.delete(name)
    }
  }

  /** `decided`: the record after `command`. It keeps its version, for this is still one write. */
  join(decided: AlonceRecord, command: OnceCheckpoint, moment: Moment): Joint {
    const replies: [RowsCall, Reply][] = []
    let record = decided
    for (const [call, step] of this.#groupOf(command)?.steps ?? []) {
      const next = transition(record, step, moment)
      if (step === command || (next.reply.outcome !== 'saved' && next.reply.outcome !== 'exists')) continue
      call.doubt()
      replies.push([call, next.reply])
      record = next.record ?? record
    }
    return { record: { ...record, version: decided.version }, replies }
  }

  written({ replies }: Joint): void {
    for (const [call, reply] of replies) this.#replies.set(call, reply)
  }

  /** `record` was read for `command`, which has nothing to write. */
  found(record: AlonceRecord | undefined, command: OnceCheckpoint, moment: Moment): void {
    for (const [call, step] of this.#groupOf(command)?.earlier ?? []) {
      const { reply } = transition(record, step, moment)
      if (reply.outcome === 'exists') this.#replies.set(call, reply)
    }
  }

  #groupOf(command: OnceCheckpoint): Group | undefined {
    return isSmall(command) ? this.#groups.get(nameOf(command)) : undefined
  }
}

/** A larger step goes by itself: it may be slow or refused, and the small ones would wait for its tries. */
const isSmall = ({ value }: OnceCheckpoint): boolean => value.length <= 8192

const nameOf = ({ key, owner }: Command): string => `${owner} ${key}`

async function atWork(group: Group, work: () => Promise<Reply>): Promise<Reply> {
  const { promise, resolve } = Promise.withResolvers<void>()
  group.turn = promise
  group.earlier = [...group.steps]
  try {
    const reply = await work()
    group.answered++
    return reply
  } finally {
    group.turn = undefined
    resolve()
  }
}
