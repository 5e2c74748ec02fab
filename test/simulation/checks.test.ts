import { describe, expect, test } from 'vitest'
import { type Configuration, NO_MEMBERS } from '../../lib/raft/core/configuration.ts'
import type { Entry, LogIndex, MemberId, Term } from '../../lib/raft/core/entry.ts'
import { encodeConfChange } from '../../lib/raft/core/membership-change.ts'
import type { RaftStatus } from '../../lib/raft/core/status.ts'
import { encodeBatch } from '../../lib/raft/node/batch.ts'
import { MemoryLog } from '../raft/core/memory-log.ts'
import { CommandOutcomes } from './command-outcomes.ts'
import { Configurations } from './configurations.ts'
import { Invariants } from './invariants.ts'
import { encodeProbe } from './probes.ts'

const [one, two, three] = [1, 2, 3] as MemberId[] as [MemberId, MemberId, MemberId]
const founders = [one, two, three]
const configuration: Configuration = { ...NO_MEMBERS, voters: founders }
const snapshot = { index: 1 as LogIndex, term: 1 as Term, configuration, data: new Uint8Array(0) }

const entry = (index: number, term: number, data: Uint8Array = new Uint8Array(0)): Entry => ({
  index: index as LogIndex,
  term: term as Term,
  kind: 'normal',
  data,
})

/** A disk whose entries, from index 2 on, are of these terms. */
function disk(...terms: readonly number[]): MemoryLog {
  const log = new MemoryLog(snapshot)
  log.write(
    undefined,
    undefined,
    terms.map((term, i) => entry(2 + i, term)),
  )
  return log
}

function status(id: MemberId, at: { readonly term: number; readonly commit: number; readonly last: number }): RaftStatus {
  const { term, commit, last } = at
  const role = id === one ? 'leader' : 'follower'
  const whole = {
    id,
    term,
    vote: one,
    commit,
    lead: one,
    role,
    applied: 1,
    lastIndex: last,
    configuration,
    transferee: 0,
    progress: [],
  }
  return whole as unknown as RaftStatus
}

const at = { index: 1 as LogIndex, configuration }

describe('a committed entry', () => {
  /** The paper's figure 8 with three members: 1 brings its entry of term 2 to 3, while 2 has one of term 3. */
  function figure8(ofOne: readonly number[], ofThree: readonly number[], commit: number): () => void {
    const invariants = new Invariants(founders)
    invariants.check(status(two, { term: 3, commit: 1, last: 2 }), disk(3), at)
    invariants.check(status(three, { term: 4, commit: 1, last: 1 + ofThree.length }), disk(...ofThree), at)
    return () => invariants.check(status(one, { term: 4, commit, last: 1 + ofOne.length }), disk(...ofOne), at)
  }

  test('of an old term is reported, although a majority has it: a member without it may still be elected', () => {
    expect(figure8([2], [2], 2)).toThrow('member 2 lacks it and could be elected')
    expect(figure8([2, 4], [2, 4], 3)).not.toThrow()
  })

  test('that is not on the disks of a majority is reported', () => {
    expect(figure8([2, 4], [2], 3)).toThrow('no majority has it')
  })
})

describe('a command that is sent once', () => {
  const probe = 300
  const data = encodeBatch({ version: 1, timeMs: 0, commands: [encodeProbe(probe)] })

  test('may be reported as not executed if it is in no log, or another entry was committed at its index', () => {
    new CommandOutcomes(() => undefined).told(probe, 'not-executed')
    const outcomes = new CommandOutcomes(() => 3)
    outcomes.placed(entry(2, 2, data))
    expect(() => outcomes.told(probe, 'not-executed')).not.toThrow()
  })

  test('must not be reported as not executed while its entry is in a log', () => {
    const outcomes = new CommandOutcomes(() => undefined)
    outcomes.placed(entry(2, 2, data))
    expect(() => outcomes.told(probe, 'not-executed')).toThrow('may still be committed')
  })

  test('must not be executed after it was reported as not executed, nor twice', () => {
    const outcomes = new CommandOutcomes(() => undefined)
    outcomes.told(probe, 'not-executed')
    expect(() => outcomes.decided(entry(2, 2, data))).toThrow('reported as not executed')
    const others = new CommandOutcomes(() => undefined)
    others.decided(entry(2, 2, data))
    expect(() => others.decided(entry(3, 2, data))).toThrow('for the second time')
  })
})

describe('configurations', () => {
  test('are compared with those that follow from the committed changes', () => {
    const configurations = new Configurations(founders)
    const removal = encodeConfChange({ transition: 'auto', changes: [{ type: 'remove', id: three }], context: '' })
    configurations.decided({ ...entry(5, 2, removal), kind: 'conf-change' })
    const without = { ...configuration, voters: [one, two] }
    expect(() => configurations.verifyAt(one, 4, configuration)).not.toThrow()
    expect(() => configurations.verifyAt(one, 5, without)).not.toThrow()
    expect(() => configurations.verifyAt(one, 5, configuration)).toThrow('the others voters=(1 2)')
    expect(() => configurations.verifyKnown(one, { ...configuration, voters: [two] })).toThrow('never in force')
  })
})
