import type { IncomingMessage } from 'node:http'
import { expect, test } from 'vitest'
import { headersOf } from '../../lib/server/peers/hello.ts'
import { Transport } from '../../lib/server/peers/transport.ts'

const helloOf = (clusterId: string, size: number, restoredFrom?: string) =>
  ({
    name: 'a',
    diskId: clusterId,
    address: 'a:1',
    listed: [],
    group: { clusterId, restoredFrom, members: Array(size).fill({}) },
  }) as never

test.each([
  ['it is alone', { size: 1 }, true],
  ['it has founded alone, and a newcomer was quicker than the call', { size: 2 }, true],
  ['it has grown to three', { size: 3 }, false],
  ['it was started as one of several', { size: 2, members: ['a:1', 'b:1'] }, false],
  ['it has joined', { size: 2, join: ['b:1'] }, false],
  ['it was restored from the caller’s cluster', { size: 1, restoredFrom: 'old' }, false],
])('R1 a server that another cluster calls as its member: %s', (_what, given, isClaimed) => {
  const { size, restoredFrom, ...peers } = { restoredFrom: undefined, ...given }
  const transport = new Transport({ members: [], join: [], ...peers } as never, () => expect.unreachable())
  const hello = () => helloOf('own', size, restoredFrom)
  transport.listen({ hello, answer: hello, receive: () => undefined, addressOf: () => undefined })
  const call = { headers: headersOf(helloOf('old', 3)) } as IncomingMessage
  expect(() => transport.accept(call, undefined as never)).toThrow()
  expect(transport.claimant !== undefined).toBe(isClaimed)
})
