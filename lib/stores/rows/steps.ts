import type { Command, OnceCheckpoint, Reply } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'
import type { Moment } from '../../records/time.ts'
import { transition } from '../../records/transition.ts'
import type { RowsCall } from './call.ts'

/** A record to write, and the calls whose steps it takes along. */
export interface Joint {
  readonly record: AlonceRecord
  readonly calls: readonly RowsCall[]
}

/** The steps of one attempt that are on their way. */
interface Group {
  readonly steps: Map<RowsCall, OnceCheckpoint>
  /** Resolves when the call that is at work has ended. */
  turn?: Promise<void> | undefined
  answered: number
}

/**
 * The steps of an attempt all change one row, where each would need a round trip of its own, and refuse the others. So one call is at work
 * at a time, and its write takes along the steps of those that wait: a group commit.
 */
export class Steps {
  readonly #groups = new Map<string, Group>()
  readonly #saved = new WeakSet<RowsCall>()

  /** @throws AlonceError what `work` throws; `STORE_UNAVAILABLE` when the call's time is over before its turn */
  async take(call: RowsCall, command: OnceCheckpoint, work: () => Promise<Reply>): Promise<Reply> {
    const name = nameOf(command)
    const group: Group = this.#groups.get(name) ?? { steps: new Map(), answered: 0 }
    this.#groups.set(name, group)
    group.steps.set(call, command)
    try {
      while (group.turn !== undefined) {
        const { answered } = group
        await call.standInLine(group.turn, () => group.answered > answered)
        if (this.#saved.has(call)) return { outcome: 'saved' }
      }
      return await atWork(group, work)
    } finally {
      group.steps.delete(call)
      if (group.steps.size === 0) this.#groups.delete(name)
    }
  }

  /** `decided`: the record after `command`. It keeps its version, for this is still one write. */
  join(decided: AlonceRecord, command: OnceCheckpoint, moment: Moment): Joint {
    const calls: RowsCall[] = []
    let record = decided
    for (const [call, step] of this.#groups.get(nameOf(command))?.steps ?? []) {
      const next = transition(record, step, moment)
      if (next.reply.outcome !== 'saved') continue
      call.isTakenAlong = true
      calls.push(call)
      record = next.record ?? record
    }
    return { record: { ...record, version: decided.version }, calls }
  }

  written({ calls }: Joint): void {
    for (const call of calls) this.#saved.add(call)
  }
}

const nameOf = ({ key, owner }: Command): string => `${owner} ${key}`

async function atWork(group: Group, work: () => Promise<Reply>): Promise<Reply> {
  const { promise, resolve } = Promise.withResolvers<void>()
  group.turn = promise
  try {
    const reply = await work()
    group.answered++
    return reply
  } finally {
    group.turn = undefined
    resolve()
  }
}
