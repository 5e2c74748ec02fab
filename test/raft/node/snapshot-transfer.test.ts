import { describe, expect, test } from 'vitest'
import { NO_MEMBERS } from '../../../lib/raft/core/configuration.ts'
import { type LogIndex, type MemberId, NO_DATA, type Term } from '../../../lib/raft/core/entry.ts'
import type { RaftStatus } from '../../../lib/raft/core/status.ts'
import type { HeldSnapshot } from '../../../lib/raft/log/held-snapshot.ts'
import type { RaftLog } from '../../../lib/raft/log/log.ts'
import { openLog } from '../../../lib/raft/log/open.ts'
import { nodeSettings } from '../../../lib/raft/node/options.ts'
import type { PeerMessage, SnapshotPart, SnapshotPartResp } from '../../../lib/raft/node/ports.ts'
import { SnapshotReceiver } from '../../../lib/raft/node/room/receiver.ts'
import { SnapshotSender } from '../../../lib/raft/node/room/sender.ts'
import { Tasks } from '../../../lib/raft/node/room/tasks.ts'
import { SimulatedDisk } from '../../simulation/disk.ts'
import { identity, meta, small } from '../log/sample.ts'
import { bytes, text } from './text.ts'

const SETTINGS = nodeSettings({ partsInFlight: 3, partRetryTicks: 3, maxPartAttempts: 2 })
const snapshot = { index: 9 as LogIndex, term: 2 as Term, configuration: NO_MEMBERS, data: NO_DATA }

const soon = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))

/** The sender of "aabbccdd" in parts of two bytes, the receiver, and the messages between them. */
class Given {
  readonly parts: SnapshotPart[] = []
  readonly responses: SnapshotPartResp[] = []
  readonly journal: string[] = []
  readonly sender: SnapshotSender
  readonly receiver: SnapshotReceiver

  private constructor(log: RaftLog, settings: typeof SETTINGS) {
    const send = (message: PeerMessage): unknown =>
      message.type === 'SnapshotPart' ? this.parts.push(message) : this.responses.push(message as SnapshotPartResp)
    const ports = { log, settings, network: { send }, tasks: new Tasks((error) => this.journal.push(String(error))) }
    const core = {
      reportSnapshot: (_: MemberId, how: string) => this.journal.push(how),
      status: () => ({ progress: [] }) as unknown as RaftStatus,
    }
    this.sender = new SnapshotSender({ ...ports, core, observer: {}, damaged: () => this.journal.push('damaged') }, 0.5)
    this.receiver = new SnapshotReceiver({
      ...ports,
      objection: () => undefined,
      complete: (_, staged) => void this.#note(staged),
    })
  }

  static async begun(latest = 9, settings = SETTINGS): Promise<Given> {
    const log = await openLog(new SimulatedDisk(), identity, { ...small, sliceBytes: 2 })
    await log.installSnapshot(meta(latest, 2), [bytes('aabbccdd')])
    const given = new Given(log, settings)
    await given.begin()
    return given
  }

  async #note(staged: HeldSnapshot): Promise<void> {
    let all = ''
    for await (const slice of staged.read()) all += text(slice)
    this.journal.push(all)
  }

  begin(): Promise<void> {
    this.sender.begin({ type: 'MsgSnap', from: 1 as MemberId, to: 2 as MemberId, term: 3 as Term, snapshot })
    return soon()
  }

  get positions(): readonly number[] {
    return this.parts.map(({ position }) => position)
  }

  /** Delivers the parts that were sent as these numbers, and the responses. */
  async deliver(...numbers: readonly number[]): Promise<void> {
    for (const number of numbers) {
      this.receiver.handle(this.parts[number] as SnapshotPart)
      await soon()
      for (const response of this.responses.splice(0)) this.sender.handle(response)
      await soon()
    }
  }

  tick(count: number): void {
    for (let tick = 0; tick < count; tick++) this.sender.tick()
  }
}

describe('a snapshot transfer', () => {
  test('R12 has several parts in flight, sends one more for each response, and reports the end on both sides', async () => {
    const given = await Given.begun()
    expect(given.positions).toEqual([0, 1, 2])
    await given.deliver(0)
    expect(given.positions).toEqual([0, 1, 2, 3])
    await given.deliver(1, 2, 3, 4)
    expect(given.journal).toEqual(['aabbccdd', 'delivered'])
  })

  test('sends only a lost part again; parts may arrive twice and in any order', async () => {
    const given = await Given.begun()
    await given.deliver(2, 1, 1)
    given.tick(3)
    expect(given.positions).toEqual([0, 1, 2, 0])
    await given.deliver(3, 0, 5, 4, 5)
    expect(given.journal).toEqual(['aabbccdd', 'delivered'])
  })

  test('R12 learns that a line is slow: parts that are only late are not sent again and again', async () => {
    const given = await Given.begun(9, nodeSettings({}))
    for (const part of [0, 1, 2, 3, 4]) {
      given.tick(10)
      await given.deliver(part)
    }
    expect(given.journal).toEqual(['aabbccdd', 'delivered'])
    expect(given.positions).toEqual([0, 1, 2, 3, 4, 0, 0])
  })

  test('R12 on a quick line, parts that a broken connection has lost are sent again as soon as ever', async () => {
    const given = await Given.begun(9, nodeSettings({}))
    await given.deliver(0)
    for (const repeated of [5, 6, 7, 8]) {
      given.tick(4)
      expect(given.parts).toHaveLength(repeated + 1)
      await given.deliver(repeated)
    }
    expect(given.journal).toEqual(['aabbccdd', 'delivered'])
  })

  test('R12 a gap before the first response does not keep lost parts from being sent again', async () => {
    const given = await Given.begun(9, nodeSettings({}))
    given.tick(32)
    await given.deliver(0)
    given.tick(39)
    expect(given.positions.at(-1)).toBe(1)
  })

  test('fails after enough attempts, and tells the protocol', async () => {
    const given = await Given.begun()
    given.tick(12)
    expect([given.journal, given.positions]).toEqual([['failed'], [0, 1, 2, 0]])
  })

  test('does not begin if a newer snapshot has replaced this one on the disk', async () => {
    const given = await Given.begun(12)
    expect([given.journal, given.parts]).toEqual([['failed'], []])
  })

  test('is disturbed neither by responses to an earlier transfer nor by its parts', async () => {
    const given = await Given.begun()
    await given.begin()
    await given.deliver(0)
    expect(given.positions).toEqual([0, 1, 2, 0, 1, 2])
    given.parts[2] = { ...(given.parts[2] as SnapshotPart), data: bytes('xx') }
    await given.deliver(3, 4, 0, 2, 5, 6, 7)
    expect(given.journal).toEqual(['aabbccdd', 'delivered'])
  })
})
