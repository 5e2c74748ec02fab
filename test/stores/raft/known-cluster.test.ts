import { expect, test } from 'vitest'
import { KnownCluster, Stranger } from '../../../lib/stores/raft/known-cluster.ts'
import type { ServerHello } from '../../../lib/stores/raft/protocol.ts'

const hello = (clusterId: string, members: readonly string[]) => ({ clusterId, members, restoredAtMs: 0 }) as ServerHello

test('a client that has known several members follows no emptied one, though a member that replays its log has named only that', () => {
  const cluster = new KnownCluster(['a'])
  expect(cluster.meet('a', hello('grown', ['a', 'b', 'c']))).toBeUndefined()
  expect(cluster.meet('b', hello('grown', ['a']))).toBeUndefined()
  expect(cluster.meet('a', hello('empty', ['a']))).toBeInstanceOf(Stranger)
})
