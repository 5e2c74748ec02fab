import { expect, test } from 'vitest'
import { Cluster, threeMembers } from './cluster.ts'

/** The election timeout of these members is 100 ms. */
const SLOW_MS = 300

test.each([1, 3])('R11 a group of %i elects a leader although a vote takes three election timeouts to write', async (size) => {
  const cluster = await Cluster.found(size)
  for (let id = 1; id <= size; id++) cluster.member(id).diskMs = SLOW_MS
  await cluster.run(30_000)
  expect(await cluster.execute(await cluster.leader(), 'x')).toBe('1:x')
})

test('R11 a leader keeps its office if the other disks are nearly as slow as its own', async () => {
  const { cluster, lead } = await threeMembers()
  const { term } = cluster.node(lead).status()
  for (const id of [1, 2, 3]) cluster.member(id).diskMs = id === lead ? SLOW_MS : SLOW_MS - 30
  for (const n of [1, 2, 3]) expect(await cluster.execute(lead, 'x')).toBe(`${n}:x`)
  expect(cluster.node(lead).status()).toMatchObject({ role: 'leader', term })
})

test('R11 a fast member and a slow one elect a leader', async () => {
  const { cluster, lead } = await threeMembers()
  cluster.member(3).diskMs = SLOW_MS
  await cluster.execute(lead, 'x')
  cluster.isolate(lead)
  expect(await cluster.execute(await cluster.leader([2, 3]), 'y')).toBe('2:y')
})

test.each([2, 3])('R10 reads go on when %i of 3 disks take no writes: no successor could be elected', async (count) => {
  const { cluster, lead, followers } = await threeMembers()
  for (const id of [lead, ...followers].slice(0, count)) cluster.member(id).diskMs = 60_000
  cluster.submit(lead, 'x')
  await cluster.run(555)
  const read = cluster.read(lead)
  await cluster.run(20)
  expect([cluster.node(lead).lead, read.outcome?.outcome]).toEqual([lead, 'ready'])
})
