import { expect, onTestFinished, test, vi } from 'vitest'
import { AlonceError } from '../../../lib/errors.ts'
import { KnownCluster, Stranger } from '../../../lib/stores/raft/known-cluster.ts'
import type { ServerHello, Unanswered } from '../../../lib/stores/raft/protocol.ts'

const hello = (clusterId: string, members: readonly string[]) => ({ clusterId, members, restoredAtMs: 0 }) as ServerHello

test('a client that has known several members follows no emptied one, though a member that replays its log has named only that', () => {
  const cluster = new KnownCluster(['a'])
  expect(cluster.meet('a', hello('grown', ['a', 'b', 'c']))).toBeUndefined()
  expect(cluster.meet('b', hello('grown', ['a']))).toBeUndefined()
  expect(cluster.meet('a', hello('empty', ['a']))).toBeInstanceOf(Stranger)
})

test.each([
  ['its own cluster', { restoredFrom: 'second' }, true],
  ['the backup that its own cluster began with', { restoredFrom: 'first' }, true],
  ['that backup, but earlier', { restoredFrom: 'first', restoredAtMs: 1 }, false],
  ['another application’s cluster', { restoredFrom: 'other' }, false],
])('R19 a client meets a cluster that was restored from %s', (_, origin, follows) => {
  const warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  onTestFinished(() => warned.mockRestore())
  const cluster = new KnownCluster(['a', 'b'])
  cluster.meet('b', { ...hello('second', ['b', 'c']), restoredAtMs: 2, restoredFrom: 'first' })
  const met = { ...hello('third', ['a']), restoredAtMs: 3, ...origin }
  expect(cluster.meet('a', met)).toEqual(follows ? undefined : expect.any(Stranger))
  expect(cluster.includes(met)).toBe(follows)
})

test('a client keeps the address that its single server has moved to, but takes none that a single server only tells', () => {
  const cluster = new KnownCluster(['proxy'])
  cluster.meet('proxy', hello('moved', ['a']))
  expect(cluster.addresses).toEqual(['proxy'])
  cluster.meet('proxy', hello('moved', ['a', 'd']))
  // As a recovered member does, until it has recorded its address.
  cluster.meet('d', hello('moved', ['default']))
  cluster.follow(hello('moved', ['d']))
  expect(cluster.addresses).toEqual(['proxy', 'd'])
})

test('the refusal of a cluster’s last member is final, though the client has two addresses for it', () => {
  const cluster = new KnownCluster(['proxy'])
  const refusal = { outcome: 'unanswered', cause: new AlonceError('STORE_DENIED', 'Another secret.') } as Unanswered
  cluster.meet('proxy', hello('shrunk', ['a', 'b', 'c']))
  expect(cluster.weigh('proxy', refusal)).toMatchObject({ cause: expect.any(Stranger) })
  cluster.meet('proxy', hello('shrunk', ['a']))
  expect(cluster.weigh('proxy', refusal)).toBe(refusal)
})

test('a member that has missed its replacement does not make a client forget the new one; the leader ends the doubt', () => {
  const cluster = new KnownCluster(['a', 'b'])
  const ofLeader = hello('one', ['a', 'b', 'd'])
  cluster.meet('a', ofLeader)
  cluster.meet('c', hello('one', ['a', 'b', 'c']))
  expect(cluster.addresses).toContain('d')
  cluster.follow(ofLeader)
  expect(cluster.addresses).toEqual(['a', 'b', 'd'])
})

test('a member that tells ever new addresses does not fill the client’s memory', () => {
  const cluster = new KnownCluster(['a'])
  for (let told = 0; told < 1000; told++) cluster.meet('a', hello('one', ['a', `b${told}`]))
  expect(cluster.addresses.length).toBeLessThan(300)
  expect(cluster.addresses).toEqual(expect.arrayContaining(['a', 'b999']))
})
