import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { ClusterLink } from '../../../lib/stores/raft/cluster-link.ts'
import { endpointsOf } from '../../../lib/stores/raft/endpoint.ts'
import { FrameReader, FrameWriter } from '../../../lib/stores/raft/frames.ts'
import { HELLO_HEADER, helloText, NO_BODY, OUTCOMES, PROTOCOL } from '../../../lib/stores/raft/protocol.ts'
import { World } from '../../support/world.ts'

/** Each address leads to the member that `routes` names when a connection is made. `informed`: it knows that the last has gone. */
async function behind(routes: number[], informed = 0) {
  const world = new World()
  const cluster = { routes, leader: 0, connections: 0 }
  const members: string[] = []
  for (const place of routes.keys()) {
    const server = createServer().on('upgrade', (_request, socket) => {
      const memberId = cluster.routes[place]
      if (!memberId) return void socket.destroy()
      cluster.connections++
      const [reader, writer] = [new FrameReader(100), new FrameWriter(socket)]
      const hello = helloText({
        clusterId: 'one',
        memberId,
        members: memberId === informed ? members.slice(0, -1) : members,
        restoredAtMs: 0,
      })
      socket.write(`HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: ${PROTOCOL}\r\n${HELLO_HEADER}: ${hello}\r\n\r\n`)
      socket.on('error', String).on('data', (chunk) => {
        const code = OUTCOMES.indexOf(memberId === cluster.leader ? 'done' : 'not-leader')
        for (const { id } of reader.read(chunk) ?? []) writer.write({ id, code, body: NO_BODY })
      })
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    onTestFinished(() => void server.close())
    members.push(`127.0.0.1:${(server.address() as AddressInfo).port}`)
  }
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
  return { cluster, askFor }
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
