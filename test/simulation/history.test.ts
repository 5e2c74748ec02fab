import { describe, expect, test } from 'vitest'
import type { LogIndex } from '../../lib/raft/core/entry.ts'
import type { Command, Reply } from '../../lib/records/command.ts'
import type { Fence, RecordKey } from '../../lib/records/record.ts'
import { RecordMachine } from '../../lib/server/state/machine.ts'
import { encodeReply, encodeRequest } from '../../lib/stores/raft/codec.ts'
import { type Execution, History } from './history.ts'

const key = 'lock' as RecordKey

const execution = (command: Command, reply: Reply, [timeMs = 0, firstSentAtMs]: readonly number[]): Execution => ({
  index: timeMs,
  timeMs,
  request: encodeRequest({ command, resent: false, firstSentAtMs, deadlineMs: undefined }),
  reply: encodeReply(reply),
})

/** `times`: the stamp, which is also the index, and that of the first sending. */
function granted(owner: string, fence: number, times: readonly [number, ...number[]]): Execution {
  const reply = { outcome: 'acquired', fence: fence as Fence, expiresAtMs: times[0] + 100, tookOver: times[0] > 100 } as const
  return execution({ type: 'lock.acquire', key, owner, leaseMs: 100 }, reply, times)
}

const released = (owner: string, timeMs: number): Execution =>
  execution({ type: 'lock.release', key, owner }, { outcome: 'released' }, [timeMs])

function historyOf(...executions: readonly Execution[]): History {
  const history = new History()
  for (const each of executions) history.executed(each)
  return history
}

describe('the check of histories', () => {
  const first = granted('a', 7, [10])

  test('finds a lock that is granted before the lease has expired, or with the same fence', () => {
    expect(() => historyOf(first, granted('b', 8, [111]))).not.toThrow()
    expect(() => historyOf(first, granted('b', 8, [110]))).toThrow('acquired, not held')
    expect(() => historyOf(first, granted('b', 7, [111]))).toThrow('fence 7, not 8')
  })

  test('R6 finds a late duplicate that takes a lock after its release', () => {
    const between = [released('a', 20), granted('b', 8, [30]), released('b', 40)]
    expect(() => historyOf(first, ...between, granted('a', 9, [50, 10]))).toThrow('acquired, not stale')
  })

  test.each([
    [10, 0],
    [45, 1],
  ])('R6 a duplicate that says it was first sent at %i takes %i locks after a release at 40', (firstSentAtMs, taken) => {
    const machine = new RecordMachine()
    const sent = [first, released('a', 20), granted('b', 8, [30]), released('b', 40), granted('a', 9, [50, firstSentAtMs])]
    const replyTo = ({ request, index, timeMs }: Execution): Uint8Array =>
      machine.apply(request, { timeMs, index: index as LogIndex, version: 1 })
    expect(historyOf(...sent.map((each) => ({ ...each, reply: replyTo(each) }))).lateGrants).toBe(taken)
  })

  test("finds another's answer, and one from before the request", () => {
    expect(() => historyOf(first).answered(first, 9)).not.toThrow()
    expect(() => historyOf(first).answered(granted('b', 7, [10]), 9)).toThrow('did not give it')
    expect(() => historyOf(first).answered(first, 10)).toThrow('before it asked')
  })

  test('finds a read of old data', () => {
    expect(() => historyOf(first).seen(key, 9, undefined)).not.toThrow()
    expect(() => historyOf(first).seen(key, 10, undefined)).toThrow('fence 0 at 10, not 7')
  })
})
