import { describe, expect, test } from 'vitest'
import type { Entry, LogIndex, MemberId, Term } from '../../../lib/raft/core/entry.ts'
import type { Proposed } from '../../../lib/raft/core/proposal.ts'
import type { RaftCore } from '../../../lib/raft/core/raft-core.ts'
import { Admission } from '../../../lib/raft/node/admission.ts'
import { commandBytes, decodeBatch } from '../../../lib/raft/node/batch.ts'
import { type NodeSettings, nodeSettings } from '../../../lib/raft/node/options.ts'
import type { CommandOutcome } from '../../../lib/raft/node/outcomes.ts'
import { groupOf } from '../group/records.ts'
import { bytes, text } from './text.ts'

const LEAD = 7 as MemberId
const STAMP = { timeMs: 40, version: 1 }
const COMMAND = bytes('hello')
const EXECUTED = { outcome: 'executed', reply: bytes('done'), index: 1 as LogIndex, timeMs: 40 } as const

/** A core that appends every proposal to its log, or returns what the test sets. */
class FakeCore {
  readonly entries: Entry[] = []
  term = 2 as Term
  last = 0
  now = 0
  refuses: Proposed | undefined

  get core(): RaftCore {
    return this as unknown as RaftCore
  }

  propose(...data: readonly Uint8Array[]): Proposed {
    if (this.refuses) return this.refuses
    for (const each of data) this.entries.push({ term: this.term, index: ++this.last as LogIndex, kind: 'normal', data: each })
    return { outcome: 'appended', term: this.term, index: this.last as LogIndex }
  }

  /** The entry that was committed at `index` in `term`. */
  decided(index: number, term: number): Entry {
    return { term: term as Term, index: index as LogIndex, kind: 'normal', data: bytes('x') }
  }
}

function given(settings: Partial<NodeSettings> = {}): {
  readonly fake: FakeCore
  readonly admission: Admission
  readonly heard: CommandOutcome[]
  readonly add: (count: number) => void
} {
  const heard: CommandOutcome[] = []
  const fake = new FakeCore()
  const clock = { monotonic: () => fake.now }
  const admission = new Admission({
    core: fake.core,
    clock,
    limits: groupOf(1).limits,
    settings: nodeSettings(settings),
    lead: () => LEAD,
  })
  const add = (count: number): void => {
    for (let i = 0; i < count; i++) admission.add(COMMAND, (outcome) => heard.push(outcome), 100)
  }
  return { fake, admission, heard, add }
}

describe('admission', () => {
  test('all commands of one turn share an entry, its time and its version, in their order', () => {
    const { fake, admission } = given()
    for (const name of ['a', 'b', 'c']) admission.add(bytes(name), () => undefined)
    admission.propose(STAMP)
    expect(fake.entries).toHaveLength(1)
    const { timeMs, version, commands } = decodeBatch((fake.entries[0] as Entry).data)
    expect({ timeMs, version, names: commands.map(text) }).toEqual({
      timeMs: 40,
      version: 1,
      names: ['a', 'b', 'c'],
    })
    expect(admission.hasQueued).toBe(false)
  })

  test.each([{ maxBatchBytes: 2 * commandBytes(COMMAND) }, { maxBatchCommands: 2 }])(
    'R8 commands are proposed in portions: %o',
    (limit) => {
      const { fake, admission, heard, add } = given(limit)
      add(5)
      while (admission.hasQueued) admission.propose(STAMP)
      expect(fake.entries.map(({ data }) => decodeBatch(data).commands.length)).toEqual([2, 2, 1])
      admission.applied(fake.entries[2] as Entry, [EXECUTED])
      expect(heard).toEqual([EXECUTED])
    },
  )

  test('commands are answered when their entry is applied, each with its own answer', () => {
    const { fake, admission, heard, add } = given()
    add(2)
    admission.propose(STAMP)
    expect(heard).toEqual([])
    admission.applied(fake.entries[0] as Entry, [EXECUTED, { outcome: 'failed', error: 'why' }])
    expect(heard).toEqual([EXECUTED, { outcome: 'failed', error: 'why' }])
  })

  test.each([{ maxPendingCommands: 3 }, { maxPendingBytes: 15 }])(
    'R8 commands beyond %o, queued or pending, are refused',
    (limit) => {
      const { fake, admission, heard, add } = given(limit)
      add(2)
      admission.propose(STAMP)
      add(2)
      expect(heard).toEqual([{ outcome: 'not-executed', reason: 'overloaded', lead: LEAD }])
      admission.applied(fake.entries[0] as Entry, [EXECUTED, EXECUTED])
      add(1)
      expect(heard).toHaveLength(3)
    },
  )

  test('a member that does not lead names the leader', () => {
    const { fake, admission, heard, add } = given()
    fake.refuses = { outcome: 'dropped', reason: 'no-leader', lead: LEAD } as unknown as Proposed
    add(1)
    admission.propose(STAMP)
    expect(heard).toEqual([{ outcome: 'not-executed', reason: 'not-leader', lead: LEAD }])
  })

  test('a leader with too much uncommitted data refuses as overloaded, not as a follower', () => {
    const { fake, admission, heard, add } = given()
    fake.refuses = { outcome: 'dropped', reason: 'too-much-uncommitted', lead: LEAD }
    add(1)
    admission.propose(STAMP)
    expect(heard).toEqual([{ outcome: 'not-executed', reason: 'overloaded', lead: LEAD }])
  })

  test("commands were not executed if another leader's entry is applied at their index", () => {
    const { fake, admission, heard, add } = given()
    add(1)
    admission.propose(STAMP)
    admission.applied(fake.decided(1, 3), [EXECUTED])
    expect(heard).toEqual([{ outcome: 'not-executed', reason: 'superseded', lead: LEAD }])
  })

  test('the outcome is unknown if this leader replaced its own earlier entry (figure 8)', () => {
    const { fake, admission, heard, add } = given()
    add(1)
    admission.propose(STAMP)
    fake.last = 0
    fake.term = 4 as Term
    add(1)
    admission.propose(STAMP)
    expect(heard).toEqual([{ outcome: 'unknown' }])
    admission.applied(fake.decided(1, 4), [EXECUTED])
    expect(heard).toEqual([{ outcome: 'unknown' }, EXECUTED])
  })

  test('the outcome is unknown after a timeout, or if a snapshot replaced the entry', () => {
    const { fake, admission, heard, add } = given()
    add(1)
    admission.propose(STAMP)
    fake.now = 99
    admission.expire()
    expect(heard).toEqual([])
    fake.now = 100
    admission.expire()
    add(1)
    admission.propose(STAMP)
    admission.snapshotInstalled(1 as LogIndex)
    expect(heard).toEqual([{ outcome: 'unknown' }])
    admission.snapshotInstalled(2 as LogIndex)
    expect(heard).toEqual([{ outcome: 'unknown' }, { outcome: 'unknown' }])
    admission.applied(fake.entries[0] as Entry, [EXECUTED])
    expect(heard).toHaveLength(2)
  })

  test('R8 a command whose deadline has passed is not proposed', () => {
    const { fake, admission, heard, add } = given()
    add(1)
    fake.now = 100
    admission.propose(STAMP)
    expect(heard).toEqual([{ outcome: 'not-executed', reason: 'timed-out', lead: LEAD }])
    expect(fake.entries.flatMap(({ data }) => decodeBatch(data).commands)).toEqual([])
  })

  test('when the member stops, queued commands were not executed, and the outcome of pending ones is unknown', () => {
    const { admission, heard, add } = given()
    add(1)
    admission.propose(STAMP)
    add(1)
    admission.stop()
    expect(heard).toEqual([{ outcome: 'not-executed', reason: 'not-leader', lead: LEAD }, { outcome: 'unknown' }])
  })
})
