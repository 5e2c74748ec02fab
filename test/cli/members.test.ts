import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { bestOf } from '../../lib/cli/raft/requests.ts'
import { endpointAt } from '../../lib/stores/raft/endpoint.ts'
import { alonce } from '../server/running.ts'

test('members remove ends on the word of its cluster’s leader only: one that replays its log tells the members of long ago', async () => {
  let isAsked = false
  const statusOf = (names: readonly string[], more = {}) => ({
    ...{ clusterId: 'own', role: 'leader', status: 'ready', ...more },
    members: names.map((name) => ({ id: name, name, address })),
  })
  let later: object[] = []
  const server = createServer(({ method }, response) => {
    isAsked ||= method === 'POST'
    const status = isAsked && method === 'GET' ? (later.shift() ?? statusOf(['a', 'b'])) : statusOf(['a', 'b', 'c'])
    response.end(JSON.stringify(status))
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  // Each look asks four times: the address that was given, and those of three members.
  later = [{ role: 'follower' }, { clusterId: 'other' }].flatMap((more) => Array(4).fill(statusOf(['a', 'old'], more)))
  const { out } = await alonce(['members', 'remove', 'c', '--store', `raft://${address}`, '--yes', '--json'])
  expect(JSON.parse(out)).toMatchObject({ members: [{ name: 'a' }, { name: 'b' }] })
})

test.each([
  [false, expect.stringContaining('runs alone')],
  [true, undefined],
])('R1 commands that name several servers complain of a lone one, unless it was restored: %s', async (isRestored, problem) => {
  const status = { clusterId: 'own', role: 'leader', status: 'ready', members: [{ name: 'a' }], isRestored }
  const server = createServer((_request, response) => response.end(JSON.stringify(status))).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const addresses = [`127.0.0.1:${(server.address() as AddressInfo).port}`, '127.0.0.1:1']
  expect((await bestOf(addresses.map((address) => endpointAt(address, {})))).status.problem).toEqual(problem)
})
