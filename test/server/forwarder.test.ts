import { expect, test } from 'vitest'
import { Forwarder } from '../../lib/server/peers/forwarder.ts'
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
