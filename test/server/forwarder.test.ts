import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { Forwarder } from '../../lib/server/peers/forwarder.ts'
import { type Access, endpointAt } from '../../lib/stores/raft/endpoint.ts'
import { NO_BODY } from '../../lib/stores/raft/protocol.ts'

test('a follower connects to its leader with the settings of TLS that it has now: the authority may have been exchanged', async () => {
  const leader = createServer().listen(0, '127.0.0.1')
  onTestFinished(() => void leader.close())
  await once(leader, 'listening')
  let upgrades = 0
  leader.on('upgrade', (_, socket) => {
    upgrades++
    socket.destroy()
  })
  const address = `127.0.0.1:${(leader.address() as AddressInfo).port}`
  let access: Access = { tls: {} }
  const node = { id: 1, lead: 2, group: { members: [1] } }
  const transport = { addressOf: () => address, endpointAt: () => endpointAt(address, access) }
  const forwarder = new Forwarder(node as never, transport as never, () => expect.unreachable())
  await forwarder.ask('read', NO_BODY)
  expect(upgrades).toBe(0)
  access = {}
  await forwarder.ask('read', NO_BODY)
  expect(upgrades).toBe(1)
})
