import { crc32 } from 'node:zlib'
import { describe, expect, test } from 'vitest'
import { type MemberOptions, openMember } from '../../../lib/raft/node/member.ts'
import type { RaftNode } from '../../../lib/raft/node/node.ts'
import { mulberry32, SimulatedDisk } from '../../simulation/disk.ts'
import { NotedMachine } from '../node/noted-machine.ts'
import { bytes } from '../node/text.ts'

const random = { fraction: mulberry32(1) }
const backup = { founding: { timeMs: 5, index: 2 ** 32 + 7, pieces: ['x', 'y'].map(bytes) } }

/** Its loop never turns: only the start is looked at. */
const open = (disk: SimulatedDisk, options: Partial<MemberOptions> = {}): Promise<RaftNode> =>
  openMember({
    name: undefined,
    defaultName: 'a',
    address: 'a:7420',
    founding: { timeMs: 5 },
    disk,
    random,
    machine: new NotedMachine(),
    network: { send: () => undefined },
    loop: { soon: () => undefined, every: () => () => undefined },
    clock: { wall: () => 0, monotonic: () => 0 },
    log: { segmentBytes: 4096 },
    ...options,
  })

async function founded(): Promise<{ disk: SimulatedDisk; node: RaftNode }> {
  const disk = new SimulatedDisk()
  const node = await open(disk)
  return { disk: disk.crash('power', 1), node }
}

/** What a kill or a power cut leaves of a first start, at each operation of the disk. */
async function* interrupted(options: Partial<MemberOptions>): AsyncGenerator<SimulatedDisk> {
  for (let operation = 1; ; operation++) {
    const disk = new SimulatedDisk()
    disk.stopAt(operation)
    await open(disk, options).catch(() => undefined)
    if (!disk.stopped) return expect(operation).toBeGreaterThan(20)
    yield disk.crash('process', operation)
    for (const seed of [1, 2, 3]) yield disk.crash('power', seed * 100 + operation)
  }
}

describe("a member's folder", () => {
  test('R1 two foundings with the same options make two clusters, and a restart keeps the record', async () => {
    const [one, other] = [await founded(), await founded()]
    expect(one.node.group.clusterId).not.toBe(other.node.group.clusterId)
    expect(one.node.group.members).toEqual([
      { id: 1, name: 'a', address: 'a:7420', diskId: expect.stringMatching(/^[0-9a-f]{32}$/) },
    ])
    expect((await open(one.disk, { founding: { timeMs: 9 } })).group).toEqual(one.node.group)
  })

  test('R4 a first start that ends at any point is followed by one that works, and that lasts', async () => {
    for await (const disk of interrupted({})) {
      const { group } = await open(disk)
      expect((await open(disk.crash('power', 1))).group).toEqual(group)
    }
  })

  test('R4 a restore that ends at any point is whole or refused, and can be repeated', async () => {
    let refused = 0
    for await (const disk of interrupted(backup)) {
      // It has not begun.
      if (disk.names().every((name) => name === 'identity.tmp')) continue
      const machine = new NotedMachine()
      const node = await open(disk, { machine }).catch((error: unknown) => {
        expect(error).toMatchObject({ code: 'RESTORE_UNFINISHED' })
        refused++
        return open(disk, { ...backup, machine })
      })
      expect([machine.executed, node.applied.index]).toEqual([['x', 'y'], 2 ** 32 + 7])
    }
    expect(refused).toBeGreaterThan(50)
  })

  test('R4 a backup that breaks off leaves no cluster', async () => {
    const disk = new SimulatedDisk()
    async function* pieces(): AsyncGenerator<Uint8Array> {
      yield bytes('x')
      throw new Error('cut short')
    }
    await expect(open(disk, { founding: { timeMs: 5, pieces: pieces() } })).rejects.toThrow('cut short')
    await expect(open(disk)).rejects.toMatchObject({ code: 'RESTORE_UNFINISHED' })
  })

  test.each([
    [/^identity/, 'IDENTITY_MISSING'],
    [/^(segment|snapshot)/, 'LOG_MISSING'],
    [/^segment/, 'LOG_DAMAGED'],
    [/^snapshot/, 'LOG_DAMAGED'],
  ])('R4 one that has lost %s is refused and left as it is', async (lost, code) => {
    const { disk } = await founded()
    for (const name of disk.names()) if (lost.test(name)) await disk.remove(name)
    const left = disk.names()
    await expect(open(disk)).rejects.toMatchObject({ code })
    expect(disk.names()).toEqual(left)
  })

  test('is refused if its identity is damaged, or of a newer format', async () => {
    const { disk } = await founded()
    disk.flip('identity', 400)
    await expect(open(disk)).rejects.toMatchObject({ code: 'LOG_DAMAGED' })
    disk.put('identity', bytes(`${crc32('{"format":2}').toString(16).padStart(8, '0')}{"format":2}`))
    await expect(open(disk)).rejects.toMatchObject({ code: 'LOG_FOREIGN' })
  })

  test('takes no backup once it has a cluster, and names that cluster', async () => {
    const { disk, node } = await founded()
    await expect(open(disk, backup)).rejects.toThrow(`belongs to cluster ${node.group.clusterId} already`)
  })

  test('keeps its name on another host, and refuses to be given another', async () => {
    const { disk } = await founded()
    await expect(open(disk, { name: 'b' })).rejects.toThrow('This folder belongs to member a, not to b.')
    expect((await open(disk, { defaultName: 'b' })).group.members[0]?.name).toBe('a')
  })
})
