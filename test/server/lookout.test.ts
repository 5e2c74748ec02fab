import { expect, test } from 'vitest'
import { Lookout } from '../../lib/server/lookout.ts'

const groupOf = (...addresses: string[]) => ({ members: addresses.map((address) => ({ address })) })

test.each([
  [['a:1', 'b:1'], []],
  [['a:1', 'c:1'], [expect.stringContaining('its cluster has a:1, b:1. Correct its --members')]],
])('a member that replays its log compares --members %j with the newest list that it has heard of', (members, expected) => {
  const said: string[] = []
  const surroundings = { transport: { members, group: groupOf('a:1', 'b:1') } }
  const lookout = new Lookout({ group: groupOf('a:1') } as never, surroundings as never, ({ message }) => said.push(message))
  for (let looks = 0; looks < 20; looks++) lookout.look(0)
  expect(said).toEqual(expected)
})

test.each([
  [1, expect.stringContaining('alonce recover')],
  [7, 'This member has not received the records yet.'],
])('a member whose log has revision 1 of the members, and that has heard of revision %i, says %s', (revision, expected) => {
  const said: string[] = []
  const members = [1, 2, 3].map((id) => ({ id, name: `m${id}`, address: `m${id}:1` }))
  const status = () => ({ configuration: { voters: [1, 2, 3], votersOutgoing: [] }, progress: [] })
  const node = { id: 4, group: { revision: 1, members }, status }
  const surroundings = { transport: { members: [], outgoing: new Map(), group: { revision, members } } }
  const lookout = new Lookout(node as never, surroundings as never, ({ message }) => said.push(message))
  for (let looks = 0; looks < 20; looks++) lookout.look(0)
  expect(said).toEqual([expected])
})
