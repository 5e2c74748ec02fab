import { describe, expect, test } from 'vitest'
import type { MemberId } from '../../../lib/raft/core/entry.ts'
import { VersionUnknown } from '../../../lib/raft/node/versions.ts'
import { Cluster, threeMembers } from './cluster.ts'

describe('everything is persisted before it is sent, and sent before a client is answered', () => {
  test('a command is on the disks of a majority before its client is answered', async () => {
    const { cluster, lead, followers } = await threeMembers()
    cluster.journal.length = 0
    await cluster.execute(lead, 'x')
    const { journal } = cluster
    const at = (what: string): number => journal.indexOf(what)
    const [first] = followers as [number, number]
    expect(at(`${first} wrote`)).toBeGreaterThanOrEqual(0)
    expect(at(`${first} wrote`)).toBeLessThan(at(`${first} sends MsgAppResp to ${lead}`))
    expect(at(`${first} sends MsgAppResp to ${lead}`)).toBeLessThan(at(`${lead} answers x`))
    expect(journal.findIndex((line) => line.startsWith(`${lead} applies`))).toBeLessThan(at(`${lead} answers x`))
  })

  test('a vote is on the disk before it is sent', async () => {
    const cluster = await Cluster.found(3)
    await cluster.leader()
    for (const id of [2, 3]) {
      const vote = cluster.journal.indexOf(`${id} sends MsgVoteResp to 1`)
      expect(vote).toBeGreaterThan(0)
      expect(cluster.journal.slice(0, vote).filter((line) => line === `${id} wrote`).length).toBeGreaterThan(0)
      const asked = cluster.journal.indexOf(`1 sends MsgVote to ${id}`)
      expect(cluster.journal.slice(asked, vote)).toContain(`${id} wrote`)
    }
  })

  test('group commit: a hundred commands at once are one entry, and one write on each disk', async () => {
    const { cluster, lead } = await threeMembers()
    cluster.journal.length = 0
    const before = cluster.appliedBy(lead)
    const asked = Array.from({ length: 100 }, (_, i) => cluster.submit(lead, `c${i}`))
    await cluster.until('all answers', () => asked.every(({ outcome }) => outcome !== undefined))
    expect(asked.map(({ outcome }) => outcome?.outcome)).toEqual(Array(100).fill('executed'))
    expect(cluster.appliedBy(lead)).toBe(before + 1)
    for (const id of [1, 2, 3]) expect(cluster.journal.filter((line) => line === `${id} wrote`).length).toBeLessThanOrEqual(1)
    expect(cluster.machine(lead).executed).toHaveLength(100)
  })

  test('commands that arrive during a write share the next entry', async () => {
    const { cluster, lead } = await threeMembers()
    const before = cluster.appliedBy(lead)
    const first = cluster.submit(lead, 'first')
    await cluster.run(0.5)
    const later = ['b', 'c', 'd'].map((name) => cluster.submit(lead, name))
    await cluster.until('all answers', () => [first, ...later].every(({ outcome }) => outcome !== undefined))
    expect(cluster.appliedBy(lead)).toBe(before + 2)
  })
})

describe('clients', () => {
  test('a follower executes nothing and names the leader', async () => {
    const { cluster, lead, followers } = await threeMembers()
    for (const id of followers) {
      const asked = cluster.submit(id, 'x')
      await cluster.run(20)
      expect(asked.outcome).toEqual({ outcome: 'not-executed', reason: 'not-leader', lead })
    }
    expect(cluster.machine(lead).executed).toEqual([])
  })

  test('an overloaded leader refuses commands without executing them', async () => {
    const { cluster, lead } = await threeMembers({ maxPendingCommands: 2 })
    const asked = ['a', 'b', 'c'].map((name) => cluster.submit(lead, name))
    expect(asked[2]?.outcome).toMatchObject({ outcome: 'not-executed', reason: 'overloaded' })
    await cluster.run(100)
    expect(cluster.machine(lead).executed).toEqual(['a', 'b'])
  })

  test('only a leader waits for a command longer than usual: the client of one that is cut off must turn to the next', async () => {
    const { cluster, lead } = await threeMembers({ requestTimeoutTicks: 30 })
    const heard: unknown[] = []
    cluster.isolate(lead)
    cluster.node(lead).submit(Buffer.from('x'), (outcome) => heard.push(outcome), 3_600_000)
    await cluster.until('the old leader gives up', () => heard.length > 0)
    expect(heard).toEqual([{ outcome: 'unknown' }])
  })

  test('an unknown outcome is reported as unknown: the next leader may execute the command', async () => {
    const { cluster, lead, followers } = await threeMembers({ requestTimeoutTicks: 30 })
    const asked = cluster.submit(lead, 'x')
    // The others have the entry before the leader is cut off, but their responses don't reach it.
    await cluster.run(3.5)
    cluster.isolate(lead)
    const next = await cluster.leader(followers)
    await cluster.until('the old leader gives up', () => asked.outcome !== undefined)
    expect(asked.outcome).toEqual({ outcome: 'unknown' })
    expect(cluster.machine(next).executed).toEqual(['x'])
  })

  test('an entry that another leader replaced was not executed, and the old leader says so when it learns it', async () => {
    const { cluster, lead, followers } = await threeMembers({ requestTimeoutTicks: 1000 })
    cluster.isolate(lead)
    const asked = cluster.submit(lead, 'lost')
    const next = await cluster.leader(followers)
    await cluster.execute(next, 'kept')
    cluster.heal()
    await cluster.until('an answer', () => asked.outcome !== undefined)
    expect(asked.outcome).toEqual({ outcome: 'not-executed', reason: 'superseded', lead: next })
    await cluster.run(200)
    expect(cluster.machine(lead).executed).toEqual(['kept'])
  })
})

describe('reads', () => {
  test('a hundred reads in one turn share one round of heartbeats, write nothing, and see what was acknowledged before', async () => {
    const { cluster, lead } = await threeMembers()
    await cluster.execute(lead, 'x')
    await cluster.run(50)
    cluster.sent.length = 0
    cluster.journal.length = 0
    const asked = Array.from({ length: 100 }, () => cluster.read(lead))
    await cluster.until('all answers', () => asked.every(({ outcome }) => outcome !== undefined))
    expect(new Set(asked.map(({ outcome }) => outcome?.outcome))).toEqual(new Set(['ready']))
    const questions = cluster.sent.filter((message) => message.type === 'MsgHeartbeat' && message.to !== lead)
    expect(questions.length).toBeLessThanOrEqual(4)
    expect(cluster.journal.filter((line) => line.endsWith('wrote'))).toEqual([])
  })

  test('a follower serves a read after it has applied everything that the leader had acknowledged', async () => {
    const { cluster, lead, followers } = await threeMembers()
    await cluster.execute(lead, 'x')
    const [follower] = followers as [number]
    let seen: readonly string[] | undefined
    cluster.node(follower).read(() => {
      seen = [...cluster.machine(follower).executed]
    })
    await cluster.until('an answer', () => seen !== undefined)
    expect(seen).toEqual(['x'])
  })

  test('a leader that is cut off answers no read', async () => {
    const { cluster, lead, followers } = await threeMembers()
    cluster.isolate(lead)
    const asked = cluster.read(lead)
    await cluster.leader(followers)
    await cluster.run(2000)
    expect(asked.outcome).toMatchObject({ outcome: 'not-executed' })
  })
})

describe('cluster time', () => {
  test('a new leader continues the time of the last one: no lease starts again, and none ends early', async () => {
    const { cluster, lead, followers } = await threeMembers()
    await cluster.run(4000)
    await cluster.execute(lead, 'x')
    const [stamp, at] = [cluster.machine(lead).times.at(-1) as number, cluster.scheduler.now]
    // The other members' time continues from when they apply the stamp.
    await cluster.run(100)
    cluster.isolate(lead)
    const next = await cluster.leader(followers)
    await cluster.execute(next, 'y')
    const passed = cluster.scheduler.now - at
    const stamps = cluster.machine(next).times
    expect(stamps.at(-1)).toBeGreaterThan(stamp)
    expect((stamps.at(-1) as number) - stamp).toBeLessThanOrEqual(passed)
    expect(stamps).toEqual(stamps.toSorted((a, b) => a - b))
  })

  test('a leader that was stopped for a minute advances the time by one limited step', async () => {
    const cluster = await Cluster.found(1, { maxTimeStepMs: 500 })
    const lead = await cluster.leader()
    await cluster.execute(lead, 'x')
    const stamp = cluster.machine(lead).times.at(-1) as number
    cluster.pause(lead, 60_000)
    await cluster.run(60_000)
    await cluster.execute(lead, 'y')
    const step = (cluster.machine(lead).times.at(-1) as number) - stamp
    expect(step).toBeGreaterThanOrEqual(500)
    expect(step).toBeLessThan(600)
  })

  test('a restart does not set it back', async () => {
    const cluster = await Cluster.found(1)
    await cluster.leader()
    await cluster.run(5000)
    await cluster.execute(1, 'x')
    const stamp = cluster.machine(1).times.at(-1) as number
    cluster.start(1)
    await cluster.leader()
    await cluster.execute(1, 'y')
    expect(cluster.machine(1).times.at(-1)).toBeGreaterThanOrEqual(stamp)
  })

  test('what is due expires on time without a command, by a single entry', async () => {
    const { cluster, lead } = await threeMembers()
    const now = cluster.machine(lead).times.at(-1) ?? 0
    for (const id of [1, 2, 3]) cluster.machine(id).dueAt = now + 500
    const before = cluster.appliedBy(lead)
    await cluster.run(1500)
    expect(cluster.appliedBy(lead)).toBe(before + 1)
    for (const id of [1, 2, 3]) expect(cluster.machine(id).times.at(-1)).toBeGreaterThanOrEqual(now + 500)
  })
})

describe('the version of the transitions', () => {
  const inForce = (cluster: Cluster): readonly number[] => [1, 2, 3].map((id) => cluster.node(id).version)

  test('members are upgraded one by one; all use the newer version once the last one has it, and not before', async () => {
    const { cluster } = await threeMembers()
    for (const id of [3, 2, 1]) {
      expect(inForce(cluster)).toEqual([1, 1, 1])
      cluster.start(id, { version: 2 })
      await cluster.run(1000)
      await cluster.execute(await cluster.leader(), `after ${id}`)
    }
    await cluster.until('the switch', () => inForce(cluster).every((version) => version === 2))
    await cluster.execute(await cluster.leader(), 'last')
    await cluster.run(100)
    for (const id of [1, 2, 3]) {
      const executed = cluster.machine(id).notes.filter((note) => note.startsWith('last') || note.startsWith('after'))
      expect(executed.at(-1)).toMatch(/^last at \d+ by 2$/)
      expect(executed.at(0)).toMatch(/by 1$/)
    }
  })

  test('a member that is down delays the switch, since it may come back with the old release', async () => {
    const { cluster } = await threeMembers()
    cluster.isolate(3)
    for (const id of [1, 2]) {
      cluster.start(id, { version: 2 })
      await cluster.run(1500)
    }
    expect([1, 2].map((id) => cluster.node(id).version)).toEqual([1, 1])
  })

  /** A group that uses version 2. */
  async function upgraded(settings: Parameters<typeof Cluster.found>[1] = {}): Promise<Cluster> {
    const { cluster } = await threeMembers(settings)
    for (const id of [3, 2, 1]) {
      cluster.start(id, { version: 2 })
      await cluster.run(1000)
    }
    await cluster.until('the switch', () => inForce(cluster).every((version) => version === 2))
    await cluster.run(500)
    return cluster
  }

  test('after the switch a member with the old release stops at the first entry of the newer version, and says what to do', async () => {
    const cluster = await upgraded()
    const lead = await cluster.leader()
    const [id] = [1, 2, 3].filter((other) => other !== lead) as [number]
    cluster.start(id, { version: 1 })
    await cluster.until('its refusal', () => cluster.member(id).failure !== undefined)
    expect(cluster.member(id).failure).toBeInstanceOf(VersionUnknown)
    expect(String(cluster.member(id).failure)).toContain('Upgrade this member')
    expect(cluster.machine(id).notes.filter((note) => note.endsWith('by 2'))).toEqual([])
    cluster.start(id, { version: 2 })
    await cluster.run(1000)
    expect(cluster.appliedBy(id)).toBe(cluster.appliedBy(await cluster.leader()))
  })

  test('with a snapshot of the newer version on its disk it does not start', async () => {
    const cluster = await upgraded({ snapshotAfterBytes: 1, keepBytes: 0 })
    await cluster.leader()
    await cluster.execute(await cluster.leader(), 'x')
    await cluster.run(500)
    cluster.start(1, { version: 1 })
    await cluster.until('its refusal', () => cluster.member(1).failure !== undefined)
    expect(String(cluster.member(1).failure)).toMatch(/The snapshot was taken under version 2/)
  })

  test('a new member with the old release is told so, and stops', async () => {
    const cluster = await upgraded()
    cluster.start(4, { start: 'join', version: 1 })
    await cluster.run(20)
    const change = { transition: 'auto', changes: [{ type: 'add-learner', id: 4 as MemberId }], context: '' } as const
    cluster.node(await cluster.leader()).changeMembers(change, () => undefined)
    await cluster.until('its refusal', () => cluster.member(4).failure !== undefined)
    expect(cluster.member(4).failure).toBeInstanceOf(VersionUnknown)
    expect(cluster.machine(4).notes).toEqual([])
  })
})

describe("a member that can't continue", () => {
  test('stops when its disk fails, answers the waiting clients, and accepts nothing more', async () => {
    const { cluster, lead } = await threeMembers()
    const node = cluster.node(lead)
    cluster.member(lead).disk.fail({ operation: 'write', code: 'EIO' })
    const asked = cluster.submit(lead, 'x')
    await cluster.until('its end', () => cluster.member(lead).failure !== undefined)
    expect(cluster.member(lead).failure).toMatchObject({ code: 'LOG_FAILED' })
    expect(asked.outcome).toEqual({ outcome: 'unknown' })
    let heard: unknown
    node.submit(new Uint8Array(0), (outcome) => {
      heard = outcome
    })
    expect(heard).toEqual({ outcome: 'not-executed', reason: 'not-leader', lead: 0 })
  })
})
