import { describe, expect, test } from 'vitest'
import type { LogIndex, MemberId } from '../../../lib/raft/core/entry.ts'
import type { RaftCore } from '../../../lib/raft/core/raft-core.ts'
import { type ReadOutcome, Reads } from '../../../lib/raft/node/reads.ts'
import { exactly } from '../../../lib/records/time.ts'

const LEAD = 7 as MemberId
const REQUEST = { deadline: 100, lead: LEAD }

function given(
  answer: 'pending' | 'dropped' = 'pending',
  fraction = 0,
): {
  readonly reads: Reads
  readonly questions: number[]
  readonly heard: ReadOutcome[]
  readonly core: RaftCore
  readonly add: (count: number) => void
} {
  const questions: number[] = []
  const heard: ReadOutcome[] = []
  const reads = new Reads(fraction)
  const readIndex = (context: number): string => {
    questions.push(context)
    return answer
  }
  const add = (count: number): void => {
    for (let i = 0; i < count; i++) reads.add((outcome) => heard.push(outcome))
  }
  return { reads, questions, heard, core: { readIndex } as unknown as RaftCore, add }
}

const index = (value: number): LogIndex => value as LogIndex
const ready = (at: number, timeMs: number): ReadOutcome => ({ outcome: 'ready', index: index(at), time: exactly(timeMs) })

describe('reads without a write (thesis §6.4)', () => {
  test('a thousand reads in one turn share one request', () => {
    const { reads, questions, heard, core, add } = given()
    add(1000)
    reads.request(core, REQUEST)
    expect(questions).toHaveLength(1)
    reads.handleReadState({ context: questions[0] as number, index: index(5) })
    reads.serve(index(5), exactly(40))
    expect(heard).toHaveLength(1000)
    expect(new Set(heard.map(({ outcome }) => outcome))).toEqual(new Set(['ready']))
  })

  test('a read waits until the state contains everything that was committed when it was requested', () => {
    const { reads, questions, heard, core, add } = given()
    add(1)
    reads.request(core, REQUEST)
    reads.serve(index(9), exactly(40))
    expect(heard).toEqual([])
    reads.handleReadState({ context: questions[0] as number, index: index(10) })
    reads.serve(index(9), exactly(40))
    expect(heard).toEqual([])
    reads.serve(index(11), exactly(44))
    expect(heard).toEqual([ready(11, 44)])
  })

  test('after a restart, the answer to an older request is not taken for the answer to a new one', () => {
    const before = given('pending', 0.1)
    const after = given('pending', 0.7)
    for (const { reads, core, add } of [before, after]) {
      add(1)
      reads.request(core, REQUEST)
    }
    after.reads.handleReadState({ context: before.questions[0] as number, index: index(1) })
    after.reads.serve(index(1), exactly(0))
    expect(after.heard).toEqual([])
  })

  test('a read is refused at once if there is no leader', () => {
    const { reads, heard, core, add } = given('dropped')
    add(2)
    reads.request(core, REQUEST)
    const refused = { outcome: 'not-executed', reason: 'not-leader', lead: LEAD }
    expect(heard).toEqual([refused, refused])
  })

  test('when the leader changes, reads without an index are refused, and the others are still served', () => {
    const { reads, questions, heard, core, add } = given()
    add(1)
    reads.request(core, REQUEST)
    add(1)
    reads.request(core, REQUEST)
    reads.handleReadState({ context: questions[0] as number, index: index(3) })
    reads.leaderChanged(LEAD)
    expect(heard).toEqual([{ outcome: 'not-executed', reason: 'not-leader', lead: LEAD }])
    reads.serve(index(3), exactly(1))
    expect(heard.at(-1)).toEqual(ready(3, 1))
  })

  test('a read without an answer is refused after a timeout', () => {
    const { reads, heard, core, add } = given()
    add(1)
    reads.request(core, REQUEST)
    reads.expire(99, LEAD)
    expect(heard).toEqual([])
    reads.expire(100, LEAD)
    expect(heard).toHaveLength(1)
    expect(reads.waiting).toBe(0)
  })
})
