import { describe, expect, onTestFinished, test, vi } from 'vitest'
import type { LogIndex } from '../../../lib/raft/core/entry.ts'
import { encodeBatch } from '../../../lib/raft/node/batch.ts'
import { nodeSettings } from '../../../lib/raft/node/options.ts'
import { ReplicatedState } from '../../../lib/raft/node/state.ts'
import { VersionUnknown } from '../../../lib/raft/node/versions.ts'
import { RecordMachine } from '../../../lib/server/state/machine.ts'
import { encodeRequest } from '../../../lib/stores/raft/codec.ts'
import { begin, requestOf } from '../../server/state/driver.ts'
import { groupOf } from '../group/records.ts'
import { NotedMachine } from './noted-machine.ts'
import { bytes, text } from './text.ts'

class Given {
  readonly machine = new NotedMachine()
  readonly state: ReplicatedState
  #index = 1

  constructor(version = 2) {
    this.state = new ReplicatedState(this.machine, nodeSettings({ version }), groupOf(1))
  }

  apply(timeMs: number, commands: readonly string[], version = 1): readonly string[] {
    const answers = this.state.apply(encodeBatch({ version, timeMs, commands: commands.map(bytes) }), ++this.#index as LogIndex)
    return answers.map((answer) => (answer.outcome === 'executed' ? text(answer.reply) : answer.outcome))
  }
}

describe('the replicated state', () => {
  test('all commands of a batch have the same time; what is due expires before the first one', () => {
    const given = new Given()
    given.apply(40, ['a', 'b'])
    expect(given.machine.notes).toEqual(['advance to 40', 'a at 40 by 1', 'b at 40 by 1'])
  })

  test('an entry without commands only tells the time', () => {
    const given = new Given()
    expect(given.apply(70, [])).toEqual([])
    expect(given.machine.notes).toEqual(['advance to 70'])
    expect(given.state.timeMs).toBe(70)
  })

  test('a member stops if the time goes back', () => {
    const given = new Given()
    given.apply(70, [])
    expect(() => given.apply(69, [])).toThrow('cluster time goes back from 70 to 69')
  })

  test('a snapshot contains time, version and state machine as of the moment it was requested', async () => {
    const given = new Given()
    given.apply(40, ['a'], 2)
    const pieces = given.state.snapshot()
    given.apply(50, ['b'], 2)
    const other = new Given()
    await other.state.restore(cutInto(3, pieces))
    expect([other.state.timeMs, other.state.version]).toEqual([40, 2])
    expect(other.machine.executed).toEqual(['a'])
  })

  test('each entry is applied by the version that it carries, even if this release has a newer one', () => {
    const given = new Given()
    given.apply(1, ['a'], 1)
    given.apply(2, ['b'], 2)
    expect(given.machine.notes.filter((note) => note.includes(' by '))).toEqual(['a at 1 by 1', 'b at 2 by 2'])
  })

  test('an entry of an unknown version is refused before any of it is applied, and the message says how to upgrade', () => {
    const given = new Given(1)
    const apply = (): unknown => given.apply(70, ['a'], 2)
    expect(apply).toThrow(VersionUnknown)
    expect(apply).toThrow(/version 2 .* up to version 1\. It has skipped nothing.*Upgrade this member/)
    expect(given.machine.notes).toEqual([])
    expect(given.state.timeMs).toBe(0)
  })

  test('a member stops at a command that it can’t read: the leader could, and has applied it', () => {
    const state = new ReplicatedState(new RecordMachine(), nodeSettings({}), groupOf(1))
    const entry = encodeBatch({ version: 1, timeMs: 70, commands: [bytes('of a later release')] })
    expect(() => state.apply(entry, 2 as LogIndex)).toThrow(/Entry 2 .* can’t read\. It has skipped nothing.*Upgrade this member/)
  })

  test.each([
    ['a Buffer', Buffer.allocUnsafe],
    ['a typed array', (bytes: number) => Buffer.from(new Uint8Array(bytes))],
  ])('a member stops when it gets no memory for %s: the others apply the command', (_, allocate) => {
    const state = new ReplicatedState(new RecordMachine(), nodeSettings({}), groupOf(1))
    const entry = encodeBatch({ version: 1, timeMs: 70, commands: [encodeRequest(requestOf(begin('a')))] })
    // More than any machine has: the error is the runtime's own.
    vi.spyOn(Buffer, 'allocUnsafe').mockImplementationOnce(() => allocate(2 ** 52))
    onTestFinished(() => void vi.restoreAllMocks())
    expect(() => state.apply(entry, 2 as LogIndex)).toThrow(/allocat/)
  })

  test('a snapshot of an unknown version is refused too', async () => {
    const newer = new Given()
    newer.apply(70, [], 2)
    const given = new Given(1)
    await expect(given.state.restore(newer.state.snapshot())).rejects.toMatchObject({
      code: 'VERSION_UNKNOWN',
      needed: 2,
      known: 1,
    })
  })

  test('a member stops if the version goes back', () => {
    const given = new Given()
    given.apply(1, [], 2)
    expect(() => given.apply(2, [], 1)).toThrow('goes back to version 1 from 2')
  })
})

/** The log may split a snapshot anywhere. */
function* cutInto(size: number, pieces: Iterable<Uint8Array>): Generator<Uint8Array, void, void> {
  const all = Buffer.concat([...pieces])
  for (let at = 0; at < all.length; at += size) yield all.subarray(at, at + size)
}
