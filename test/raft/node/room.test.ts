import { describe, expect, test, vi } from 'vitest'
import type { LogIndex } from '../../../lib/raft/core/entry.ts'
import type { NodeSettings } from '../../../lib/raft/node/options.ts'
import { Cluster, threeMembers } from './cluster.ts'

const KIB = 1024
const SEGMENT = 32 * KIB
const PLENTY = Number.POSITIVE_INFINITY

async function alone(settings: Partial<NodeSettings> = {}): Promise<Cluster> {
  const cluster = await Cluster.found(1, settings)
  await cluster.leader()
  await cluster.execute(1, 'first')
  return cluster
}

/** Executes commands one after the other. Returns how many succeeded before the first that did not. */
async function load(cluster: Cluster, count: number, { id = 1, bytes = 1 } = {}): Promise<number> {
  for (let done = 0; done < count; done++) if (!(await cluster.execute(id, 'x'.repeat(bytes))).endsWith('x')) return done
  return count
}

async function read(cluster: Cluster): Promise<string | undefined> {
  const asked = cluster.read(1)
  await cluster.until('an answer to the read', () => asked.outcome !== undefined)
  return asked.outcome?.outcome
}

const files = (cluster: Cluster, id: number, name: RegExp): readonly string[] =>
  cluster
    .member(id)
    .disk.names()
    .filter((each) => name.test(each))

/** A follower that was cut off while the state grew to 40 parts of a snapshot, and is about to get it. */
async function leftBehind(settings: Partial<NodeSettings> = {}): Promise<{ cluster: Cluster; lead: number; late: number }> {
  const { cluster, lead, followers } = await threeMembers({ snapshotAfterBytes: 2 * KIB, keepBytes: 0, ...settings })
  const late = followers[0] as number
  cluster.isolate(late)
  await load(cluster, 10, { id: lead, bytes: 16 * KIB })
  await cluster.run(600)
  cluster.sent.length = 0
  cluster.heal()
  return { cluster, lead, late }
}

const transfers = ({ sent }: Cluster): number =>
  new Set(sent.flatMap((m) => (m.type === 'SnapshotPart' ? [m.transfer] : []))).size
const halfReceived = (cluster: Cluster): Promise<void> =>
  cluster.until('20 parts', () => cluster.sent.some((m) => m.type === 'SnapshotPartResp' && m.received >= 20))

test('R11 a leader whose disk is too slow for a snapshot gives way to two that are up', async () => {
  const { cluster, lead } = await leftBehind()
  cluster.member(lead).diskMs = 5000
  for (let turn = 0; turn < 120; turn++) {
    cluster.submit(lead, 'x')
    await cluster.run(100)
  }
  expect(cluster.node(lead).status().role).toBe('follower')
  expect(await cluster.execute(await cluster.leader(), 'next')).toMatch(/:next$/)
})

describe('a shortage', () => {
  test('R9 too many open files do not end a member: it says so, answers reads, and goes on when they are closed', async () => {
    const cluster = await alone({ snapshotAfterBytes: 8 * KIB })
    const { disk, observer } = cluster.member(1)
    observer.full = vi.fn()
    disk.lacksDescriptors = true
    expect(await load(cluster, 100)).toBeLessThan(100)
    expect(await read(cluster)).toBe('ready')
    expect(observer.full).toHaveBeenCalledExactlyOnceWith(true, 0, 'open-files')
    await cluster.run(3000)
    disk.lacksDescriptors = false
    await cluster.run(200)
    expect(cluster.node(1).durable.snapshot()?.index).toBeGreaterThan(1)
    expect(await load(cluster, 100)).toBe(100)
  })

  test('R9 a leader sends its snapshot although it can open no file', async () => {
    const { cluster, lead, late } = await leftBehind()
    cluster.member(lead).disk.lacksDescriptors = true
    await cluster.until('it has caught up', () => cluster.appliedBy(late) === cluster.appliedBy(lead))
  })

  test('R10 the log leaves room for the next snapshot, so a small disk never gets full', async () => {
    const cluster = await alone()
    await load(cluster, 4, { bytes: 10 * KIB })
    cluster.member(1).disk.capacityBytes = 7 * SEGMENT
    expect(await load(cluster, 700)).toBe(700)
  })

  test('R10 a snapshot that found no room is tried again by time, and compaction passes the write that keeps failing', async () => {
    const cluster = await alone()
    const { disk } = cluster.member(1)
    await load(cluster, 200)
    disk.capacityBytes = disk.usedBytes
    expect(await load(cluster, 200)).toBeLessThan(200)
    disk.capacityBytes += SEGMENT / 4
    await cluster.run(5000)
    expect(await load(cluster, 200)).toBe(200)
  })

  test('R10 a sole member with a full disk answers reads, also after a restart, and goes on when there is room', async () => {
    const cluster = await alone()
    const { disk, observer } = cluster.member(1)
    observer.full = vi.fn()
    disk.capacityBytes = disk.usedBytes
    const executed = 1 + (await load(cluster, 100))
    expect(await read(cluster)).toBe('ready')
    cluster.start(1)
    cluster.member(1).disk.capacityBytes = disk.capacityBytes
    await cluster.leader()
    expect([await read(cluster), cluster.machine(1).executed.length, await load(cluster, 1)]).toEqual(['ready', executed, 0])
    cluster.member(1).disk.capacityBytes += vi.mocked(observer.full).mock.calls[0]?.[1] ?? 0
    await cluster.run(200)
    expect(await load(cluster, 10)).toBe(10)
  })

  test('R21 the answers that wait for a full disk are bounded', async () => {
    const { cluster, lead, followers } = await threeMembers()
    const full = followers[0] as number
    cluster.member(full).disk.capacityBytes = 0
    await load(cluster, 2, { id: lead, bytes: SEGMENT })
    await cluster.run(10_000)
    cluster.sent.length = 0
    cluster.member(full).disk.capacityBytes = PLENTY
    await cluster.until('it has caught up', () => cluster.appliedBy(full) === cluster.appliedBy(lead))
    expect(cluster.sent.filter(({ type }) => type === 'MsgAppResp').length).toBeLessThan(300)
  })
})

test('R14 few large entries are replaced by a snapshot as many small ones are', async () => {
  const cluster = await alone({ snapshotAfterBytes: 100 * KIB, keepBytes: 50 * KIB })
  cluster.machine(1).snapshot = () => []
  await load(cluster, 40, { bytes: 20 * KIB })
  await cluster.run(100)
  const { durable } = cluster.node(1)
  const kept = durable.entries(durable.firstIndex(), (durable.lastIndex() + 1) as LogIndex, PLENTY) ?? []
  expect(kept.length).toBeLessThanOrEqual(7)
  expect((durable.snapshot()?.index ?? 0) - durable.firstIndex() + 1).toBe(2)
  expect(files(cluster, 1, /log$/).length).toBeLessThanOrEqual(8)
})

describe('a follower that needs a snapshot', () => {
  test('R12 catches up by one transfer under load, and then the log is cut again', async () => {
    const { cluster, lead, late } = await leftBehind()
    cluster.member(late).diskMs = 8
    await load(cluster, 400, { id: lead })
    expect(cluster.appliedBy(lead) - cluster.appliedBy(late)).toBeLessThan(30)
    expect(transfers(cluster)).toBe(1)
    expect(cluster.node(lead).durable.firstIndex()).toBeGreaterThan(300)
  })

  test('R12 makes the leader keep no more than its limit', async () => {
    const { cluster, lead, late } = await leftBehind({ maxKeepBytes: 10 * KIB })
    cluster.member(late).diskMs = 1000
    await load(cluster, 150, { id: lead })
    const { durable } = cluster.node(lead)
    expect((durable.snapshot()?.index ?? 0) - durable.firstIndex() + 1).toBe(19)
  })

  test('R16 receives it to the disk, and removes it if the rest never comes', async () => {
    const { cluster, late } = await leftBehind()
    await halfReceived(cluster)
    const { disk } = cluster.member(late)
    expect(files(cluster, late, /state.tmp/).map((name) => disk.content(name).length > 80 * KIB)).toEqual([true])
    cluster.isolate(late)
    await cluster.run(600)
    expect(files(cluster, late, /state.tmp/)).toEqual([])
  })

  test('R16 tells the leader that it has no room, is asked again seldom, and catches up when it has', async () => {
    const { cluster, lead, late } = await leftBehind()
    const { observer } = cluster.member(lead)
    observer.snapshotRefused = vi.fn()
    cluster.member(late).disk.capacityBytes = 2 * SEGMENT
    await cluster.run(1000)
    expect(observer.snapshotRefused).toHaveBeenCalledWith(late, 'disk-full')
    expect(transfers(cluster)).toBeLessThanOrEqual(3)
    cluster.member(late).disk.capacityBytes = PLENTY
    await cluster.until('it has caught up', () => cluster.appliedBy(late) === cluster.appliedBy(lead))
  })
})

test('R16 a leader that finds its snapshot damaged goes on, and takes one that it can send and start from', async () => {
  const { cluster, lead, late } = await leftBehind()
  const { disk, observer } = cluster.member(lead)
  const [name = ''] = files(cluster, lead, /state$/)
  observer.snapshotDamaged = vi.fn()
  disk.flip(name, 8 * 100 * KIB)
  // The new one needs an entry that the old one has not.
  await cluster.run(1000)
  expect(transfers(cluster)).toBeLessThanOrEqual(3)
  expect(await cluster.execute(lead, 'next')).toMatch(/:next$/)
  await cluster.until('it has caught up', () => cluster.appliedBy(late) === cluster.appliedBy(lead))
  expect(observer.snapshotDamaged).toHaveBeenCalledOnce()
  cluster.start(lead)
  await cluster.run(1000)
  expect(cluster.appliedBy(lead)).toBe(cluster.appliedBy(late))
})

describe('stop() leaves no operation running and no file open', () => {
  async function expectCleanStop(cluster: Cluster, id: number): Promise<void> {
    const { disk } = cluster.member(id)
    let atStop: readonly number[] | undefined
    void cluster
      .node(id)
      .stop()
      .then(() => {
        atStop = [disk.running, disk.openFiles, disk.begun]
      })
    await cluster.run(1000)
    expect([atStop, files(cluster, id, /state.tmp/)]).toEqual([[0, 0, disk.begun], []])
  }

  test.each(['lead', 'late'] as const)('during a transfer: %s', async (which) => {
    const given = await leftBehind()
    await halfReceived(given.cluster)
    await expectCleanStop(given.cluster, given[which])
  })

  test('during an installation', async () => {
    const { cluster, late } = await leftBehind()
    await cluster.until('it is accepted', () => cluster.node(late).status().commit > 5)
    await expectCleanStop(cluster, late)
  })

  test('during a snapshot, which it does not wait for', async () => {
    const cluster = await alone({ snapshotAfterBytes: 4 * KIB })
    cluster.machine(1).snapshot = () => Array(1000).fill(Buffer.alloc(4 * KIB))
    await load(cluster, 20)
    expect(files(cluster, 1, /state.tmp/)).toHaveLength(1)
    await expectCleanStop(cluster, 1)
  })
})

test.each([
  { operation: 'create', after: 0 },
  { operation: 'write', after: 0 },
  { operation: 'write', after: 2 },
] as const)('the iterator of a snapshot is closed when $operation $after fails', async (fault) => {
  const cluster = await alone({ snapshotAfterBytes: 4 * KIB })
  const pieces = Object.assign(
    Array(9)
      .fill(Buffer.alloc(4 * KIB))
      .values(),
    { return: vi.fn(() => ({ done: true as const, value: undefined })) },
  )
  cluster.machine(1).snapshot = () => pieces
  cluster.member(1).disk.fail({ ...fault, code: 'ENOSPC', name: /snap/ })
  await load(cluster, 20)
  expect(pieces.return).toHaveBeenCalledOnce()
})

test('a start reads the snapshot once', async () => {
  const cluster = await alone({ snapshotAfterBytes: 4 * KIB, keepBytes: 0 })
  await load(cluster, 1, { bytes: 400 * KIB })
  await cluster.run(500)
  cluster.start(1)
  await cluster.leader()
  expect(Math.round((cluster.member(1).disk.counts.get('read') ?? 0) / 100)).toBe(1)
})
