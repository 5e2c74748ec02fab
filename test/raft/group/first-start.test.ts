import { describe, expect, test } from 'vitest'
import { firstStart } from '../../../lib/raft/group/first-start.ts'
import type { Hello } from '../../../lib/raft/group/peers.ts'
import { foundingRecord } from '../../../lib/raft/group/record.ts'
import { bytes } from '../node/text.ts'
import { ABC, Fleet, JOIN } from './fleet.ts'

describe('the first start', () => {
  test('goes on from the time, the index and the state of a backup, after a restart and on those who join', async () => {
    const [timeMs, index] = [1_765_000_000_000, 2 ** 33 + 5]
    const fleet = await Fleet.of('a', { founding: { timeMs, index, pieces: [bytes('old')] } })
    expect(await fleet.execute('x')).toMatchObject({
      timeMs: expect.closeTo(timeMs + 600, -2),
      index: expect.closeTo(index + 5, -1),
    })
    for (const name of 'abc') fleet.start(name, ABC)
    await fleet.run(600)
    await fleet.execute('y')
    expect([fleet.roll, fleet.process('c').machine.executed]).toEqual(['ABC', ['old', 'x', 'y']])
  })

  test.each(['a', 'c'])('R4 waits for every listed member, and names %s, who is down, once', async (down) => {
    const fleet = await Fleet.of('abc'.replace(down, ''), ABC)
    expect(fleet.process('b').node).toBeUndefined()
    expect(fleet.process('b').said).toEqual([
      `${down}:1 does not answer (connection refused). Waiting for 1 more of a:1, b:1, c:1 to found the cluster; nothing is served before. Is the port right?`,
    ])
    fleet.start(down, { members: ABC.members.toReversed() })
    await fleet.run(600)
    expect(fleet.roll).toBe('ABC')
    for (const name of 'bc') expect(fleet.node(name).group).toEqual(fleet.node('a').group)
  })

  test.each([
    [{ members: ['a:1', 'c:1'] }, 'c:1 was started with the members [a:1, c:1], this one with [a:1, b:1, c:1].'],
    [{ ...ABC, name: 'b' }, 'Two of a:1, b:1, c:1 answer as b.'],
  ])('R1 founds nothing if one was started with %j', async (start, sentence) => {
    const fleet = await Fleet.of('ab', ABC)
    fleet.start('c', start)
    await fleet.run(200)
    expect(fleet.process('a').said.at(-1)).toContain(sentence)
    for (const name of 'abc') expect(fleet.process(name).node).toBeUndefined()
  })

  test('R1 joins neither of two clusters', async () => {
    const fleet = await Fleet.of('ab', {})
    fleet.start('c', ABC)
    await fleet.run(200)
    expect(fleet.process('c').said).toEqual([
      expect.stringMatching(/^a:1 belongs to cluster \w+, b:1 to \w+\. This member joins neither/),
    ])
  })

  test('R4 does not found on an answer that was out of date when it arrived', async () => {
    const hello = (name: string, diskId: string): Hello => ({ name, diskId, address: name, listed: ['a', 'b'], group: undefined })
    const b = hello('b', 'only')
    const answers = [b, { ...b, group: foundingRecord('first', [hello('a', 'lost'), b], 0) }]
    const peers = { members: b.listed, ask: async () => answers.shift() as Hello, listen: () => undefined }
    const ports = { peers, pause: () => Promise.reject(new Error('waits')), waiting: () => undefined }
    await expect(firstStart(hello('a', 'new'), ports)).rejects.toThrow('waits')
  })

  test('R4 an emptied disk neither founds nor votes, until it replaces the member that it was', async () => {
    const fleet = await Fleet.of('abc')
    await fleet.execute('x')
    fleet.start('a', { ...ABC, isEmptied: true })
    await fleet.run(600)
    expect(fleet.process('a').node).toBeUndefined()
    expect(fleet.process('a').said).toEqual([
      'The cluster knows a, and this folder is empty. An emptied member may not vote again. To take its place: alonce members replace a --by a:1',
    ])
    expect(await fleet.outcome(fleet.leader.members.replace('a', fleet.hello('a')))).toEqual({ outcome: 'changed' })
    expect([fleet.roll, fleet.node('a').id, fleet.process('a').machine.executed]).toEqual(['BCA', 4, ['x']])
  })

  test('who has the name of a running member is not told to replace it', async () => {
    const running: Hello = { name: 'a', diskId: 'old', address: 'a:1', listed: [], group: undefined }
    const peers = {
      join: ['a:1'],
      ask: async () => ({ ...running, group: foundingRecord('id', [running], 0) }),
      listen: () => undefined,
    }
    const said: string[] = []
    const ports = { peers, pause: () => Promise.reject(new Error('waits')), waiting: (text: string) => said.push(text) }
    await expect(firstStart({ ...running, diskId: 'new', address: 'a:2' }, ports)).rejects.toThrow('waits')
    expect(said).toEqual(['Member a is running at a:1. Start this one with another name and a new folder.'])
  })

  test('one of two founders becomes a learner', async () => {
    expect(['Ab', 'aB']).toContain((await Fleet.of('ab')).roll)
  })

  test('who is not on its own list is told so', async () => {
    const fleet = await Fleet.of('abc', { members: ['b:1', 'c:1'] })
    expect(fleet.process('a').said[0]).toBe('None of b:1, c:1 is this member. Add a:1 to the list.')
  })

  test('who is to join never founds, and can be stopped', async () => {
    const stop = new AbortController()
    const fleet = await Fleet.of('ab', { ...JOIN, signal: stop.signal })
    stop.abort('stopped')
    await fleet.run(100)
    expect(fleet.process('a')).toMatchObject({ said: ['Waiting for a cluster to join.'], failure: 'stopped' })
  })
})
