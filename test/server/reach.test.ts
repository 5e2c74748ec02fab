import { expect, onTestFinished, test } from 'vitest'
import type { RaftNodeOptions } from '../../lib/server/options.ts'
import { silentNetwork } from '../support/silent-network.ts'
import { newAddress } from './cluster.ts'
import { alonce, embedded } from './running.ts'

const run = (command: string, ...addresses: string[]) => alonce([command, '--store', `raft://${addresses.join()}`])

async function behindFirewall(options: RaftNodeOptions) {
  const listen = await newAddress()
  const network = await silentNetwork(new URL(`raft://${listen}`))
  onTestFinished(network.close)
  const address = new URL(network.url).host
  await embedded({ ...options, listen, address })
  return { address, network }
}

test('status and doctor fail if the members reach their leader, and this machine does not', async () => {
  const { address, network } = await behindFirewall({ name: 'a' })
  const b = await embedded({ name: 'b', join: [address] })
  // One that is no member any more does no harm.
  const removed = await newAddress()
  await expect.poll(() => run('status', b.address, removed)).toMatchObject({ status: 0 })

  network.refuseNew()
  const failed = { status: 1, out: expect.stringContaining('gave this machine no status') }
  await expect.poll(() => run('status', address, b.address)).toMatchObject(failed)
  await expect.poll(() => run('doctor', b.address)).toMatchObject(failed)
})

test('and if only the leader reaches a member: without it, nobody would be elected', async () => {
  const patient = { electionTimeoutMs: 5000 }
  const a = await embedded({ name: 'a', ...patient })
  const b = await behindFirewall({ name: 'b', join: [a.address], ...patient })
  await expect.poll(() => run('status', a.address)).toMatchObject({ status: 0, out: expect.stringContaining(b.address) })
  b.network.refuseNew()
  const c = await embedded({ name: 'c', join: [a.address], ...patient })
  const failed = { status: 1, out: expect.stringContaining('c does not reach b') }
  for (const command of ['status', 'doctor']) await expect.poll(() => run(command, a.address, c.address)).toMatchObject(failed)
})

test('and if the URL names servers of two clusters', async () => {
  const [a, stranger] = [await embedded({ name: 'a' }), await embedded({ name: 'stranger' })]
  await embedded({ name: 'b', join: [a.address] })
  await expect.poll(() => run('status', a.address)).toMatchObject({ status: 0, out: expect.stringMatching(/^b /m) })
  const failed = { status: 1, out: expect.stringContaining(`${stranger.address} and raft://${a.address} are of two clusters`) }
  for (const command of ['status', 'doctor']) expect(await run(command, a.address, stranger.address)).toMatchObject(failed)
})
