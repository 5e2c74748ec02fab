import { expect, onTestFinished, test } from 'vitest'
import { silentNetwork } from '../support/silent-network.ts'
import { newAddress } from './cluster.ts'
import { alonce, embedded } from './running.ts'

test('status and doctor fail if the members reach their leader, and this machine does not', async () => {
  const listen = await newAddress()
  const network = await silentNetwork(new URL(`raft://${listen}`))
  onTestFinished(network.close)
  const address = new URL(network.url).host
  await embedded({ name: 'a', listen, address })
  const b = await embedded({ name: 'b', join: [address] })
  const run = (command: string, ...addresses: string[]) => alonce([command, '--store', `raft://${addresses.join()}`])
  // One that is no member any more does no harm.
  const removed = await newAddress()
  await expect.poll(() => run('status', b.address, removed)).toMatchObject({ status: 0 })

  network.refuseNew()
  const failed = { status: 1, out: expect.stringContaining('not from this machine') }
  await expect.poll(() => run('status', address, b.address)).toMatchObject(failed)
  await expect.poll(() => run('doctor', b.address)).toMatchObject(failed)
})
