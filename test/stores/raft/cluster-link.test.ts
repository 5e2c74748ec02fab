import { expect, onTestFinished, test, vi } from 'vitest'
import { systemRuntime } from '../../../lib/runtime.ts'
import { ClusterLink } from '../../../lib/stores/raft/cluster-link.ts'
import { endpointsOf } from '../../../lib/stores/raft/endpoint.ts'
import { NO_BODY } from '../../../lib/stores/raft/protocol.ts'
import { standIns } from '../../support/stand-in-members.ts'
import { World } from '../../support/world.ts'

async function behind(routes: number[], informed = 0) {
  const world = new World()
  const { cluster, members } = await standIns(routes, informed)
  const link = new ClusterLink(endpointsOf(members.slice(0, 2), {}), world.client().timer)
  onTestFinished(() => link.close())
  const askFor = async (ms: number): Promise<unknown> => {
    let last: unknown
    for (let turn = 0; turn < ms / 20; turn++) {
      last = await new Promise((resolve) => link.send('read', NO_BODY, ({ outcome }) => resolve(outcome)))
      await world.advance(20)
    }
    return last
  }
  expect(await askFor(4000)).not.toBe('done')
  return { cluster, askFor, link }
}

test.each([
  [1, [2, 2, 3]],
  [2, [1, 1, 3]],
  [2, [1, 3, 3]],
  [3, [1, 2, 2]],
  [3, [1, 2, 4]],
])('a client finds leader %i, though stale names have led it to the members %j', async (leader, stale) => {
  const { cluster, askFor } = await behind(stale)
  Object.assign(cluster, { leader, routes: [1, 2, 3] })
  expect(await askFor(20_000)).toBe('done')
})

test('two connections to one member are doubted at once: one after another, five would outlast a short lease', async () => {
  const { cluster, askFor } = await behind([1, 2, 3, 4, 4])
  Object.assign(cluster, { leader: 5, routes: [1, 2, 3, 4, 5] })
  expect(await askFor(4000)).toBe('done')
})

test('a client finds the leader, though a member that was replaced says only that its disk is full', async () => {
  const { cluster, askFor } = await behind([4, 2, 3])
  Object.assign(cluster, { leader: 1, full: 4, routes: [1, 2, 3] })
  expect(await askFor(20_000)).toBe('done')
})

test.each([
  ['no other can be made', { routes: [0] }],
  ['the other leads to a follower', { routes: [2] }],
  ['the other leads to another cluster', { id: 'two' }],
  ['the other greets, and answers nothing', { routes: [2], mute: 2 }],
])('a slow connection stays if %s', async (_what, other) => {
  const { cluster, askFor, link } = await behind([1])
  Object.assign(cluster, { leader: 1, ...other })
  link.tryAnother(1000)
  await expect.poll(() => cluster.closed).toBe(1)
  expect([await askFor(100), cluster.closed]).toEqual(['done', 1])
})

test('a slow connection gives way to one that has answered in time', async () => {
  const { cluster, askFor, link } = await behind([1])
  Object.assign(cluster, { leader: 2, routes: [2] })
  link.tryAnother(60_000)
  await expect.poll(() => cluster.closed).toBe(1)
  expect([await askFor(100), cluster.connections]).toEqual(['done', 2])
})

test('so it does to the same member, though that does not lead', async () => {
  const { cluster, askFor, link } = await behind([1])
  link.tryAnother(60_000)
  await expect.poll(() => cluster.closed).toBe(1)
  expect([await askFor(20), cluster.lastAsked]).toEqual(['not-leader', 2])
})

test('only the new connection’s answer is timed: a distant client’s handshake takes several round trips', async () => {
  const { cluster, link } = await behind([1])
  const greetedBy = new Map<number, number>()
  using _ = vi.spyOn(systemRuntime.timer, 'after').mockImplementation((ms) => {
    greetedBy.set(ms, cluster.connections)
    return () => undefined
  })
  link.tryAnother(777)
  await expect.poll(() => greetedBy.get(777)).toBeDefined()
  expect(greetedBy.get(777)).toBe(2)
})

test('an election of a few seconds costs no connection, and a longer one few', async () => {
  const { cluster, askFor } = await behind([1, 2, 3])
  expect(cluster.connections).toBe(3)
  await askFor(10_000)
  expect(cluster.connections).toBeLessThanOrEqual(5)
})

test.each([
  ['a follower', 0, 'done'],
  ['the leader', 2, 'not-leader'],
])('a client stops asking a member only on the leader’s word: %s says that it has gone', async (_who, leader, outcome) => {
  const { cluster, askFor } = await behind([1, 2, 3], 2)
  cluster.leader = leader
  await askFor(400)
  Object.assign(cluster, { leader: 3, routes: [] })
  expect(await askFor(400)).toBe(outcome)
})

test.each([
  ['stays: a certificate may have ended since', NO_BODY, 'done'],
  ['goes if an upload fills the line', new Uint8Array(100_000), 'not-leader'],
])('the connection to a leader that has handed over %s', async (_what, body, outcome) => {
  const { cluster, askFor, link } = await behind([1, 2])
  cluster.leader = 1
  await askFor(100)
  cluster.leader = 2
  const unanswered = new Promise((resolve) =>
    link.send('read', NO_BODY, () => {
      cluster.mute = 1
      link.send('execute', body, resolve)
    }),
  )
  expect(await unanswered).toMatchObject({ outcome: 'unanswered', wasSent: true, cause: { message: 'Another member leads' } })
  expect(await askFor(100)).toBe('done')
  Object.assign(cluster, { leader: 1, mute: 0, routes: [] })
  expect(await askFor(400)).toBe(outcome)
})
