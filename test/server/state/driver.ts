import * as fc from 'fast-check'
import type { LogIndex } from '../../../lib/raft/core/entry.ts'
import type { Command, CommandType, Reply } from '../../../lib/records/command.ts'
import type { AlonceRecord, Fence, RecordKey } from '../../../lib/records/record.ts'
import { RecordMachine, type RecordMachineOptions } from '../../../lib/server/state/machine.ts'
import { decodeRecord, decodeReply, encodeRequest, type Refused, type Request } from '../../../lib/stores/raft/codec.ts'

export const START_MS = 1_800_000_000_000
export const LOCK = 'lock/a' as RecordKey
export const ONCE = 'once/pay/a' as RecordKey

export const requestOf = (command: Command, more?: Partial<Request>): Request => ({
  command,
  resent: false,
  firstSentAtMs: undefined,
  deadlineMs: undefined,
  ...more,
})
export const acquire = (owner: string, more?: object): Command => ({
  type: 'lock.acquire',
  key: LOCK,
  owner,
  leaseMs: 10_000,
  ...more,
})
export const begin = (owner: string, more?: object): Command => ({
  type: 'once.begin',
  key: ONCE,
  owner,
  leaseMs: 10_000,
  retainMs: 1e7,
  ...more,
})
export const complete = (owner: string, body = Uint8Array.of(1)): Command => ({
  type: 'once.complete',
  key: ONCE,
  owner,
  retainMs: 1e7,
  result: { form: 'value', codec: 'json', body },
})

/** A machine, used as a node uses it. */
export class Driver {
  readonly machine: RecordMachine
  timeMs = START_MS
  index = 0

  constructor(options?: RecordMachineOptions) {
    this.machine = new RecordMachine({ random: { id: () => 'the-secret-of-a-test' }, ...options })
  }

  pass(ms: number): void {
    this.timeMs += ms
    this.machine.advanceTo(this.timeMs)
  }

  apply(bytes: Uint8Array): Reply | Refused {
    this.pass(0)
    return decodeReply(this.machine.apply(bytes, { timeMs: this.timeMs, version: 1, index: ++this.index as LogIndex }))
  }

  send(command: Command, more?: Partial<Request>): Reply | Refused {
    return this.apply(encodeRequest(requestOf(command, more)))
  }

  grant(command: Command): Fence {
    const reply = this.send(command)
    if ('tookOver' in reply) return reply.fence
    throw new Error(`No grant: ${JSON.stringify(reply)}`)
  }

  read(key: RecordKey): AlonceRecord | undefined {
    const bytes = this.machine.get(key)
    return bytes && decodeRecord(bytes)
  }

  /** Another member, with another secret, from a snapshot of this one. */
  async copy(): Promise<Driver> {
    const other = new Driver({ random: { id: () => `${this.index}-is-another-secret` } })
    await other.machine.restore(this.machine.snapshot())
    return Object.assign(other, { timeMs: this.timeMs, index: this.index })
  }
}

export const maybe = <T>(value: fc.Arbitrary<T>): fc.Arbitrary<T | undefined> => fc.option(value, { nil: undefined, freq: 2 })

/** Every command with every field. */
export function commands(text: fc.Arbitrary<string>, ms: fc.Arbitrary<number>): fc.Arbitrary<Command> {
  const [note, flag, fence] = [maybe(text), maybe(fc.boolean()), fc.maxSafeNat()]
  const hint = maybe(fc.constantFrom('shared', 'queue'))
  const form = fc.constantFrom('value', 'error', 'unstorable')
  const result = fc.record({ form, codec: text, body: fc.uint8Array(), traceparent: note })
  const share = maybe(fc.constantFrom({ weight: 1 }, { weight: 1, limit: 3 }, { weight: 2, limit: 3 }))
  const decided = { fence, reason: note, by: note }
  const fields: {
    [Type in CommandType]: Record<Exclude<keyof Extract<Command, { type: Type }>, keyof Command>, fc.Arbitrary<unknown>>
  } = {
    'lock.acquire': { leaseMs: ms, label: note, share, queueMs: maybe(ms), hint: maybe(fc.constantFrom('free', 'queue')) },
    'lock.renew': { leaseMs: ms, fence, hint },
    'lock.release': { label: note, pending: flag, hint },
    'lock.break': decided,
    'once.begin': { leaseMs: ms, retainMs: ms, fingerprint: note, hold: flag, reconcile: flag, label: note },
    'once.extend': { leaseMs: ms, resolved: flag },
    'once.checkpoint': { name: text, value: text, retainMs: maybe(ms) },
    'once.complete': { result, retainMs: ms, token: note },
    'once.abandon': { error: note, retainMs: maybe(ms), pending: flag, unanswered: flag },
    'once.forget': { ...decided, unlessCompleted: flag },
    'once.unhold': decided,
    'once.settle': { ...decided, result, retainMs: ms, unlessCompleted: flag, orFailed: flag },
  }
  const all = Object.entries(fields).map(([type, own]) => ({
    arbitrary: fc.record<object>({ type: fc.constant(type), key: text, owner: text, ...own }) as fc.Arbitrary<Command>,
    weight: /acquire|begin|checkpoint/.test(type) ? 3 : 1,
  }))
  return fc.oneof(...all)
}
