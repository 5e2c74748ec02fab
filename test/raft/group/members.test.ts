import { describe, expect, test } from 'vitest'
import { Gate } from '../../../lib/raft/group/gate.ts'
import type { Hello, Peers } from '../../../lib/raft/group/peers.ts'
import type { GroupRecord } from '../../../lib/raft/group/record.ts'
import type { PeerMessage } from '../../../lib/raft/node/ports.ts'
import { ABC, Fleet, JOIN } from './fleet.ts'

const EXECUTED = { outcome: 'executed' }
const REMOVED = { code: 'MEMBER_REMOVED' }
const followers = (fleet: Fleet): [string, string] => [...'abc'.replace(fleet.lead, '')] as [string, string]

async function joined(fleet: Fleet, names: string): Promise<Fleet> {
  for (const name of names) fleet.start(name, JOIN)
  await fleet.run(600)
  return fleet
}

describe('messages', () => {
  const foreign = ({ group }: Hello): Partial<Hello> => ({ group: { ...(group as GroupRecord), clusterId: 'other' } })
  test.each<[string, object, (hello: Hello) => Partial<Hello>]>([
    ["R1 those of another cluster's member", {}, foreign],
    ['R4 those of another disk than the recorded one', {}, () => ({ diskId: 'other' })],
    ["R18 a stranger's", { from: 9 }, () => ({})],
    ["R18 those in another member's name", { from: 3 }, () => ({})],
    ['R18 those for somebody else', { to: 3 }, () => ({})],
  ])('%s are dropped', async (_, envelope, differing) => {
    const fleet = await Fleet.of('abc')
    const heartbeat = { type: 'MsgHeartbeat', from: 2, to: 1, term: 99, commit: 0, round: 0 } as PeerMessage
    const [{ listener }, sender] = [fleet.process('a'), fleet.hello('b')]
    listener?.receive({ ...heartbeat, ...envelope }, { ...sender, ...differing(sender) })
    expect(fleet.node('a').status().term).toBeLessThan(99)
    listener?.receive(heartbeat, sender)
    expect(fleet.node('a').status().term).toBe(99)
  })

  test('R18 a leader that was added while a member was down is no stranger to it', async () => {
    const fleet = await Fleet.of('abc')
    fleet.kill('c')
    await joined(fleet, 'de')
    for (const name of 'ab') fleet.kill(name)
    fleet.start('c', ABC)
    await fleet.run(800)
    expect(await fleet.execute('x')).toMatchObject(EXECUTED)
  })
})

describe('newcomers', () => {
  test('R13 those that have not caught up get no vote, and a group of one goes on', async () => {
    const fleet = await Fleet.of('a')
    fleet.loses = ({ type }) => type === 'SnapshotPart'
    expect((await joined(fleet, 'bc')).roll).toBe('Abc')
    expect(await fleet.execute('x')).toMatchObject(EXECUTED)
  })

  test('R13 the second learns until there is a third, and both are there', async () => {
    const fleet = await joined(await Fleet.of('a'), 'b')
    expect(fleet.roll).toBe('Ab')
    fleet.loses = ({ to }) => to === 3
    await joined(fleet, 'c')
    fleet.kill('b')
    await fleet.run(200)
    fleet.loses = () => false
    await fleet.run(600)
    expect(fleet.roll).toBe('Abc')
    expect((await joined(fleet, 'b')).roll).toBe('ABC')
  })

  test('R13 a successor that is not there changes no vote, and gives way to the next', async () => {
    const fleet = await joined(await Fleet.of('a'), 'b')
    const absent = { name: 'z', address: 'z:1', diskId: 'z', listed: [], group: undefined }
    await fleet.outcome(fleet.leader.members.replace('a', absent))
    expect(fleet.roll).toBe('Abz')
    await fleet.outcome(fleet.leader.members.replace('a', fleet.hello('b')))
    expect([fleet.roll, fleet.process('a').failure]).toMatchObject(['B', REMOVED])
  })
})

describe('a removed member', () => {
  test.each(['leader', 'follower', 'learner'] as const)('R19 is told so and stops, at each start: a %s', async (role) => {
    const fleet = await joined(await Fleet.of('abc'), 'd')
    const name = { leader: fleet.lead, follower: followers(fleet)[0], learner: 'd' }[role]
    expect(await fleet.outcome(fleet.leader.members.remove(name))).toEqual({ outcome: 'changed' })
    expect(String(fleet.process(name).failure)).toContain(`Member ${name} was removed from cluster`)
    expect(String(fleet.process(name).failure)).toContain('--join')
    await joined(fleet, name)
    expect(fleet.process(name).failure).toMatchObject(REMOVED)
    expect(fleet.roll).toBe('abcd'.replace(name, '').toUpperCase())
  })

  test('R19 stays while another needs its vote, not knowing of the removal', async () => {
    const fleet = await Fleet.of('abc')
    await fleet.outcome(fleet.leader.members.remove(followers(fleet)[0]))
    const { lead, leader } = fleet
    const { commit } = leader.status()
    fleet.loses = (message) => 'commit' in message && message.commit > commit
    expect(await fleet.outcome(leader.members.remove(lead))).toEqual({ outcome: 'changed' })
    fleet.loses = () => false
    await fleet.run(600)
    expect([await fleet.execute('x'), fleet.process(lead).failure]).toMatchObject([EXECUTED, REMOVED])
  })
})

test('a change is refused if it names nobody, costs the majority, or comes during another', async () => {
  const fleet = await Fleet.of('abc')
  const [[down, up], { members }] = [followers(fleet), fleet.leader]
  const refusal = (text: string): object => ({ outcome: 'refused', reason: expect.stringContaining(text) })
  fleet.kill(down)
  await fleet.run(200)
  expect(await members.remove('z')).toEqual(refusal('no member z'))
  expect(await fleet.outcome(members.remove(up), 0)).toEqual(refusal('1 of 2 voters would answer'))
  expect(await members.replace(down, fleet.hello(up))).toEqual(refusal('takes an empty folder'))
  expect(await fleet.node(up).members.remove(down)).toMatchObject({ reason: 'not-leader', lead: fleet.leader.id })
  void members.remove(down)
  expect(await members.remove(down)).toEqual(refusal('under way'))
})

test('a voter that nobody can call does not count for a removal, though it keeps asking for votes', async () => {
  const fleet = await Fleet.of('abc')
  const [[deaf, up], { members }] = [followers(fleet), fleet.leader]
  const { id } = fleet.node(deaf)
  fleet.loses = ({ to }) => to === id
  await fleet.run(200)
  for (let turn = 0; turn < 10; turn++) {
    expect(await fleet.outcome(members.remove(up), 0)).toMatchObject({ reason: expect.stringContaining('1 of 2 voters') })
    await fleet.run(50)
  }
})

test.each(['a', 'abc'])('all addresses of %s may change at once', async (names) => {
  const fleet = await Fleet.of(names)
  const members = [...names].map((name) => `${name}:2`)
  for (const name of names) fleet.start(name, { members, address: `${name}:2` })
  await fleet.run(1000)
  expect(fleet.node('a').group.members.map(({ address }) => address)).toEqual(members)
})

test.each(['leader', 'follower'])('R19 a %s that restarts alone never names a member that was removed', async (role) => {
  const fleet = await Fleet.of('abc')
  const [gone, follower] = followers(fleet)
  const name = role === 'leader' ? fleet.lead : follower
  await fleet.outcome(fleet.leader.members.remove(gone))
  for (const each of 'abc') fleet.kill(each)
  const named = new Set<string>()
  const listen: Peers['listen'] = (listener) => {
    if (listener instanceof Gate) for (const member of listener.hello().group?.members ?? []) named.add(member.name)
  }
  fleet.start(name, { peers: { ask: () => Promise.reject(new Error('down')), listen } })
  await fleet.run(100)
  expect([...named].join('')).toBe('abc'.replace(gone, ''))
})

test('R19 a change of members that was written and never committed does not count after a restart', async () => {
  const fleet = await Fleet.of('abc')
  const { lead } = fleet
  fleet.loses = ({ type }) => type === 'MsgApp'
  await joined(fleet, 'd')
  for (const each of 'abcd') fleet.kill(each)
  fleet.start(lead)
  await fleet.run(100)
  expect(fleet.hello(lead).group?.members.map(({ name }) => name)).toEqual([...'abc'])
})
