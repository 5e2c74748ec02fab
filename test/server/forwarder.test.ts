import { expect, test, vi } from 'vitest'
import { systemRuntime } from '../../lib/runtime.ts'
import { Forwarder } from '../../lib/server/peers/forwarder.ts'
import { bare } from '../../lib/server/service.ts'
import { endpointAt } from '../../lib/stores/raft/endpoint.ts'
import { NO_BODY } from '../../lib/stores/raft/protocol.ts'
import { standIns } from '../support/stand-in-members.ts'

async function follower(reached: number) {
  const { cluster, members } = await standIns([reached])
  const [address = ''] = members
  const node = { id: 1, lead: 2, group: { clusterId: 'one', members: [1] } }
  const transport = { addressOf: () => address, endpointAt: () => endpointAt(address, {}) }
  const forwarder = new Forwarder(node as never, transport as never, () => expect.unreachable())
  cluster.leader = 2
  return { cluster, node, ask: async () => (await forwarder.ask('read', NO_BODY)).outcome }
}

test('a follower reaches its leader, though a stale name has led it to another member', async () => {
  const { cluster, ask } = await follower(3)
  expect(await ask()).toBe('not-leader')
  cluster.routes = [2]
  expect(await ask()).toBe('done')
})

test('and the member that has replaced its leader under the same name', async () => {
  const { cluster, node, ask } = await follower(2)
  expect(await ask()).toBe('done')
  Object.assign(cluster, { leader: 4, routes: [4] })
  node.lead = 4
  expect(await ask()).toBe('done')
})

test('it does not try again after seconds: its client has gone, and a lock would be granted to nobody', async () => {
  let nowMs = 0
  using _ = vi.spyOn(systemRuntime.clock, 'monotonic').mockImplementation(() => nowMs)
  const node = { id: 1, lead: 1, group: { members: [1, 2, 3] } }
  const forwarder = new Forwarder(node as never, {} as never, (_kind, _body, answer) => {
    nowMs += 3000
    answer(bare('not-leader'))
  })
  expect(await forwarder.ask('execute', NO_BODY)).toMatchObject({ outcome: 'not-leader' })
  expect(nowMs).toBeLessThan(10_000)
})
