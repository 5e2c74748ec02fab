import { describe, expect, test, vi } from 'vitest'
import type { ToldTime } from '../../../lib/raft/node/cluster-time.ts'
import { backupOf } from '../../../lib/server/backup.ts'
import type { Member } from '../../../lib/server/service.ts'
import { Cluster, threeMembers } from './cluster.ts'

async function timeOf(cluster: Cluster, id: number): Promise<ToldTime | undefined> {
  const asked = cluster.read(id)
  await cluster.until('an answer', () => asked.outcome !== undefined)
  if (asked.outcome?.outcome !== 'ready') throw new Error('The read was refused.')
  return asked.outcome.time
}

async function stampOf(cluster: Cluster, id: number): Promise<number> {
  expect(await cluster.execute(id, 'x')).toMatch(/:x$/)
  return cluster.machine(id).times.at(-1) as number
}

/** Reads from `lead`, and replaces it. Returns by how much the next stamp stays below the reader's bound. */
async function marginAfter(cluster: Cluster, lead: number): Promise<number> {
  const sent = cluster.scheduler.now
  const { latest } = (await timeOf(cluster, lead)) as ToldTime
  cluster.isolate(lead)
  const stamp = await stampOf(cluster, await cluster.leader([1, 2, 3].filter((id) => id !== lead)))
  return latest + (cluster.scheduler.now - sent) - stamp
}

describe('the time that is told', () => {
  test('R5 a leader tells its running time, however old the last stamp; a follower tells none', async () => {
    const { cluster, lead, followers } = await threeMembers()
    await cluster.run(3000)
    expect(await timeOf(cluster, followers[0] as number)).toBeUndefined()
    const { earliest, latest } = (await timeOf(cluster, lead)) as ToldTime
    const stamp = await stampOf(cluster, lead)
    expect(earliest).toBe(stamp)
    expect(latest - stamp).toBeGreaterThanOrEqual(0)
    expect(latest - stamp).toBeLessThan(10)
  })

  test('a follower’s backup notes the running time too: a restore must not begin before what holders were told', async () => {
    using _ = vi.spyOn(Date, 'now').mockReturnValue(0)
    const { cluster, lead, followers } = await threeMembers()
    const machine = { timeMs: await stampOf(cluster, lead), snapshot: () => [] }
    await cluster.run(3000)
    const head = backupOf({ node: cluster.node(followers[0] as number), machine } as unknown as Member).next()
    const { earliest } = (await timeOf(cluster, lead)) as ToldTime
    await cluster.run(100)
    expect(Number(/"aheadMs":(\d+)/.exec(String((await head).value))?.[1])).toBeCloseTo(earliest, -2)
  })

  test.each([40, 20])('R5 that of a paused leader holds for a successor that was not paused (steps of %i ms)', async (ms) => {
    const { cluster, lead } = await threeMembers({ maxTimeStepMs: ms })
    cluster.pause(lead, 68)
    await cluster.run(70)
    expect(cluster.journal).toContain(`${lead} was paused`)
    expect(await marginAfter(cluster, lead)).toBeGreaterThanOrEqual(0)
  })

  test('R5 so does that of a leader whose machine was suspended, while nobody could be elected', async () => {
    const { cluster, lead, followers } = await threeMembers()
    cluster.isolate(followers[1] as number, followers)
    cluster.pause(lead, 4000)
    cluster.member(lead).suspendedMs = 4000
    await cluster.run(4010)
    cluster.heal()
    expect(await marginAfter(cluster, lead)).toBeGreaterThanOrEqual(0)
  })

  test.each([3_600_000, -3_600_000])('R5 a wall clock that is set by %i ms changes nothing of it', async (ms) => {
    const { cluster, lead } = await threeMembers()
    const before = await stampOf(cluster, lead)
    cluster.member(lead).wallAheadMs = ms
    const { earliest, latest } = (await timeOf(cluster, lead)) as ToldTime
    for (const told of [earliest, latest]) expect(told).toBeCloseTo(before, -2)
  })

  test('R5 that of a restarted leader holds for a successor that has run all the time', async () => {
    const { cluster, lead } = await threeMembers()
    await cluster.run(3000)
    cluster.start(3)
    await cluster.run(300)
    cluster.node(lead).transferLeadership(cluster.member(3).id)
    expect(await marginAfter(cluster, await cluster.leader([3]))).toBeGreaterThanOrEqual(0)
  })

  test('R5 with a full disk a read is answered, and the time allows for a pause that no stamp could follow', async () => {
    const cluster = await Cluster.found(1)
    const stamp = await stampOf(cluster, await cluster.leader())
    cluster.member(1).disk.capacityBytes = 0
    cluster.submit(1, new Uint8Array(100_000))
    await cluster.run(200)
    expect(cluster.submit(1, 'x').outcome).toMatchObject({ reason: 'disk-full' })
    cluster.pause(1, 60_000)
    await cluster.run(60_000)
    expect((await timeOf(cluster, 1))?.latest).toBeGreaterThan(stamp + 60_000)
  })

  test('R5 none is told between a leap of the wall clock and the next stamp: readers would give up their leases', async () => {
    const cluster = await Cluster.found(1)
    const stamp = await stampOf(cluster, await cluster.leader())
    cluster.member(1).disk.capacityBytes = 0
    cluster.submit(1, new Uint8Array(100_000))
    await cluster.run(200)
    cluster.member(1).wallAheadMs = 120_000
    expect(await timeOf(cluster, 1)).toBeUndefined()
    cluster.member(1).disk.capacityBytes = Number.POSITIVE_INFINITY
    await cluster.run(5000)
    expect((await timeOf(cluster, 1))?.latest).toBeLessThan(stamp + 6000)
  })

  test('R20 stamps are no further apart than the real time between them, though the clock is 0.1 % fast', async () => {
    const cluster = await Cluster.found(1)
    cluster.member(1).clockRate = 1.001
    await stampOf(cluster, await cluster.leader())
    const [sent, first] = [cluster.scheduler.now, await stampOf(cluster, 1)]
    await cluster.run(30_000)
    expect((await stampOf(cluster, 1)) - first).toBeLessThanOrEqual(cluster.scheduler.now - sent)
  })
})
