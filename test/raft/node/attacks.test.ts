import { describe, expect, test } from 'vitest'
import type { MemberId } from '../../../lib/raft/core/entry.ts'
import { Cluster, threeMembers } from './cluster.ts'
import { bytes } from './text.ts'

const MIB = 1024 * 1024

describe('what must not end a member', () => {
  test('R7 a command that makes the state machine throw fails alone, on every member and at the next start', async () => {
    const { cluster, lead } = await threeMembers()
    const asked = ['a', 'poison', 'b'].map((name) => cluster.submit(lead, name))
    await cluster.run(100)
    expect(asked.map(({ outcome }) => outcome?.outcome)).toEqual(['executed', 'failed', 'executed'])
    cluster.start(lead)
    await cluster.run(1000)
    for (const id of [1, 2, 3]) expect(cluster.machine(id).executed).toEqual(['a', 'b'])
  })

  test('R8 a command of 65 MiB is refused, and one of 8 MiB executed', async () => {
    const cluster = await Cluster.found(1)
    await cluster.leader()
    const [huge, large] = [65, 8].map((size) => cluster.submit(1, new Uint8Array(size * MIB)))
    await cluster.until('an answer', () => large?.outcome !== undefined)
    expect(huge?.outcome).toMatchObject({ outcome: 'not-executed', reason: 'too-large' })
    expect(large?.outcome?.outcome).toBe('executed')
  })

  test('R8 of 95,000 commands that arrive during an election, those that fit are executed and the others refused', async () => {
    const cluster = await Cluster.found(1, { maxPendingBytes: 2_000_000 })
    await cluster.leader()
    const command = new Uint8Array(1000)
    const asked = Array.from({ length: 95_000 }, () => cluster.submit(1, command))
    await cluster.run(2000)
    const count = (which: string): number => asked.filter(({ outcome }) => outcome?.outcome === which).length
    expect([count('executed'), count('not-executed')]).toEqual([2000, 93_000])
  })

  test('R9 callbacks that throw are reported, and everybody else is answered', async () => {
    const { cluster, lead } = await threeMembers()
    const throws = (message: string) => (): never => {
      throw new Error(message)
    }
    cluster.node(lead).submit(bytes('a'), throws('command'))
    cluster.node(lead).read(throws('read'))
    cluster.member(lead).observer.applied = throws('observer')
    expect(await cluster.execute(lead, 'b')).toBe('2:b')
    for (const what of ['command', 'read', 'observer']) expect(cluster.journal).toContain(`${lead} reports Error: ${what}`)
  })

  test('R6 nothing is kept for clients that have left', async () => {
    const cluster = await Cluster.found(1, { snapshotAfterBytes: 1 })
    await cluster.leader()
    cluster.machine(1).apply = () => new Uint8Array(100_000)
    for (let client = 0; client < 10; client++) await cluster.execute(1, 'x')
    await cluster.run(500)
    const { disk } = cluster.member(1)
    expect(cluster.node(1).durable.snapshot()?.index).toBeGreaterThan(5)
    expect(Math.max(...disk.names().map((name) => disk.content(name).length))).toBeLessThan(100_000)
  })
})

describe('a disk that hangs', () => {
  test('R11 the leader hands over after an election timeout, and sends those who wait to its successor', async () => {
    const { cluster, lead, followers } = await threeMembers()
    cluster.member(lead).diskMs = 60_000
    cluster.submit(lead, 'being written')
    await cluster.run(80)
    const waiting = cluster.submit(lead, 'waiting')
    expect(cluster.node(lead).status()).toMatchObject({ role: 'leader', transferee: 0 })
    await cluster.run(100)
    expect(cluster.node(lead).status().role).toBe('follower')
    const next = await cluster.leader(followers)
    expect(waiting.outcome).toEqual({ outcome: 'not-executed', reason: 'not-leader', lead: next })
    expect(await cluster.execute(next, 'waiting')).toBe('2:waiting')
  })

  test.each(['hangs', 'is full'])('R11 a leader whose disk %s gives way to two, of which it reaches only one', async (how) => {
    const { cluster, lead, followers } = await threeMembers()
    cluster.isolate(lead, followers.slice(1))
    if (how === 'hangs') cluster.member(lead).diskMs = 600_000
    else cluster.member(lead).disk.capacityBytes = 0
    cluster.submit(lead, new Uint8Array(2 * MIB))
    await cluster.run(6000)
    expect(cluster.node(lead).status().role).toBe('leader')
    await cluster.run(3000)
    expect(cluster.node(lead).status().role).toBe('follower')
    expect(await cluster.execute(await cluster.leader(followers), 'next')).toBe('2:next')
  })

  test('R11 so does one that has written all entries, and hangs in the commit of a change of members', async () => {
    const { cluster, lead, followers } = await threeMembers()
    for (const id of followers) cluster.pause(id, 40)
    cluster
      .node(lead)
      .changeMembers({ transition: 'auto', changes: [{ type: 'add-learner', id: 4 as MemberId }], context: '' }, String)
    await cluster.run(30)
    cluster.member(lead).diskMs = 600_000
    await cluster.run(9000)
    expect(cluster.node(lead).status().role).toBe('follower')
    expect(await cluster.execute(await cluster.leader(followers), 'next')).toBe('1:next')
  })

  test('R11 but not if one of them can’t write either: reads go on', async () => {
    const { cluster, lead, followers } = await threeMembers()
    for (const id of [lead, ...followers.slice(1)]) cluster.member(id).disk.capacityBytes = 0
    cluster.submit(lead, new Uint8Array(2 * MIB))
    await cluster.run(12_000)
    const read = cluster.read(lead)
    await cluster.run(100)
    expect(read.outcome?.outcome).toBe('ready')
  })

  test('R11 without a successor, each command is answered by its deadline, counted from its arrival', async () => {
    const cluster = await Cluster.found(1)
    await cluster.execute(await cluster.leader(), 'x')
    await cluster.run(50)
    cluster.member(1).diskMs = 60_000
    const written = cluster.submit(1, 'being written', 300)
    await cluster.run(100)
    const waiting = cluster.submit(1, 'waiting', 200)
    await cluster.run(199)
    expect([written.outcome, waiting.outcome]).toEqual([undefined, undefined])
    await cluster.run(11)
    expect([written.outcome, waiting.outcome]).toMatchObject([{ outcome: 'unknown' }, { reason: 'timed-out' }])
  })
})

describe('taking office', () => {
  test('R17 from the beginning of a transfer to its end, the hint names the successor', async () => {
    const { cluster, lead } = await threeMembers()
    cluster.node(lead).transferLeadership(3 as MemberId)
    for (let ms = 0; ms < 20; ms++) {
      const asked = cluster.submit(lead, 'x')
      await cluster.run(1)
      expect(asked.outcome).toEqual({ outcome: 'not-executed', reason: 'not-leader', lead: 3 })
    }
    expect(cluster.node(lead).status().lead).toBe(3)
  })

  test('a sole voter serves what arrives at its start, without an election timeout', async () => {
    const cluster = await Cluster.found(1)
    await cluster.until('its start', () => cluster.member(1).node !== undefined)
    const asked = [cluster.submit(1, 'x'), cluster.read(1)]
    await cluster.run(50)
    expect(asked.map(({ outcome }) => outcome?.outcome)).toEqual(['executed', 'ready'])
  })
})
