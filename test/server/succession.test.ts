import { expect, test } from 'vitest'
import type { MemberId } from '../../lib/raft/core/entry.ts'
import type { RaftNode } from '../../lib/raft/node/node.ts'
import { systemRuntime } from '../../lib/runtime.ts'
import { succeed } from '../../lib/server/peers/succession.ts'

test('R13 after a split vote one survivor stands again, and only one', async () => {
  const lastTermOf = async (id: number): Promise<number> => {
    let status = { term: 1, lead: 1, role: 'follower', configuration: { voters: [1, 2, 3] } }
    const forgetLeader = ({ stand }: { stand: boolean }): void => {
      status = { ...status, lead: 0, ...(stand && { role: 'candidate', term: status.term + 1 }) }
    }
    await succeed({ id, status: () => status, forgetLeader } as unknown as RaftNode, 1 as MemberId, systemRuntime.timer)
    return status.term
  }
  expect(await Promise.all([2, 3].map(lastTermOf))).toEqual([3, 2])
})
