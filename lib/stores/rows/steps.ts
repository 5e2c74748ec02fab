import type { OnceCheckpoint, Reply } from '../../records/command.ts'
import type { AlonceRecord } from '../../records/record.ts'
import { isLargeStep } from '../../records/step-values.ts'
import type { Moment } from '../../records/time.ts'
import { transition } from '../../records/transition.ts'
import type { RowsCall } from './call.ts'

/** A record to write, and what the calls that wait hear once it is written. */
export interface Joint {
  readonly record: AlonceRecord
  readonly replies: readonly (readonly [RowsCall, Reply])[]
}

/** Of the call that is at work. */
interface Turn {
  readonly call: RowsCall
  /** The steps that were there when it began: what it reads is news for them too. */
  readonly earlier: readonly (readonly [RowsCall, OnceCheckpoint])[]
  readonly over: PromiseWithResolvers<void>
}

/** The small steps of one attempt that are on their way, or the large ones: these may be slow, or refused. */
interface Group {
  readonly isLarge: boolean
  readonly steps: Map<RowsCall, OnceCheckpoint>
  turn?: Turn | undefined
  answered: number
}

/**
 * The steps of an attempt all change one row, where each would need a round trip of its own, and refuse the others. So one call is at work
 * at a time, and its write takes along the steps of those that wait: a group commit.
 */
export class Steps {
  readonly #groups = new Map<string, Group>()
  readonly #groupOf = new WeakMap<RowsCall, Group>()
  readonly #replies = new WeakMap<RowsCall, Reply>()
  readonly #suspects = new WeakSet<RowsCall>()

  /** @throws AlonceError what `work` throws; `STORE_UNAVAILABLE` when the call's time is over before its turn */
  async take(call: RowsCall, command: OnceCheckpoint, work: () => Promise<Reply>): Promise<Reply> {
    const isLarge = isLargeStep(command.value)
    const name = `${isLarge} ${command.owner} ${command.key}`
    const group = this.#groups.getOrInsertComputed(name, () => ({ isLarge, steps: new Map(), answered: 0 }))
    this.#groupOf.set(call, group)
    group.steps.set(call, command)
    try {
      while (group.turn !== undefined) {
        const { answered } = group
        await call.standInLine(group.turn.over.promise, () => group.answered > answered)
        const reply = this.#replies.get(call)
        if (reply) return reply
      }
      group.turn = { call, earlier: [...group.steps], over: Promise.withResolvers() }
      const reply = await work()
      group.answered++
      return reply
    } finally {
      endTurn(group, call)
      group.steps.delete(call)
      if (group.steps.size === 0) this.#groups.delete(name)
    }
  }

  /** `decided`: the record after the command of `call`. It keeps its version, for this is still one write. */
  join(call: RowsCall, decided: AlonceRecord, moment: Moment): Joint {
    const replies: [RowsCall, Reply][] = []
    let record = decided
    for (const [other, step] of this.#ledBy(call)?.steps ?? []) {
      if (other === call || this.#suspects.has(other)) continue
      const next = transition(record, step, moment)
      if (next.reply.outcome !== 'saved' && next.reply.outcome !== 'exists') continue
      other.doubt()
      replies.push([other, next.reply])
      record = next.record ?? record
    }
    return { record: record === decided ? record : { ...record, version: decided.version }, replies }
  }

  written({ replies }: Joint): void {
    for (const [call, reply] of replies) this.#replies.set(call, reply)
  }

  /** A write that carried no other step has failed, perhaps for its size. Nobody takes a large one along again, or waits for its tries. */
  failed(call: RowsCall): void {
    const group = this.#ledBy(call)
    if (!group?.isLarge) return
    this.#suspects.add(call)
    endTurn(group, call)
  }

  /** `record` was read for `call`, which has nothing to write. */
  found(call: RowsCall, record: AlonceRecord | undefined, moment: Moment): void {
    for (const [other, step] of this.#ledBy(call)?.turn?.earlier ?? []) {
      const { reply } = transition(record, step, moment)
      if (reply.outcome === 'exists') this.#replies.set(other, reply)
    }
  }

  #ledBy(call: RowsCall): Group | undefined {
    const group = this.#groupOf.get(call)
    return group?.turn?.call === call ? group : undefined
  }
}

function endTurn(group: Group, call: RowsCall): void {
  if (group.turn?.call !== call) return
  group.turn.over.resolve()
  group.turn = undefined
}
