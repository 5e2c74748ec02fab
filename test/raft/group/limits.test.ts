import { expect, test } from 'vitest'
import type { MemberId } from '../../../lib/raft/core/entry.ts'
import { writeIdentity } from '../../../lib/raft/group/identity-file.ts'
import { readParts } from '../../../lib/raft/node/open.ts'
import type { NodeOptions } from '../../../lib/raft/node/options.ts'
import { SimulatedDisk } from '../../simulation/disk.ts'
import { NotedMachine } from '../node/noted-machine.ts'
import { Fleet, JOIN } from './fleet.ts'
import { groupOf } from './records.ts'

/** The folder of a cluster of one that a release with another limit has founded. */
async function foundedWith(maxCommandBytes: number): Promise<SimulatedDisk> {
  const disk = new SimulatedDisk()
  const seat = { id: 1 as MemberId, group: { ...groupOf(1), limits: { maxCommandBytes } } }
  const options: Partial<NodeOptions> = {
    ...seat,
    disk,
    start: 'found',
    machine: new NotedMachine(),
    log: { segmentBytes: 4096 },
  }
  await (await readParts(options as NodeOptions)).log.close()
  await writeIdentity(disk, { name: 'm1', diskId: 'disk1', isRestored: false, seat })
  return disk
}

test("R2 the group's limits decide what is executed, whoever leads and whatever its options", async () => {
  const fleet = await Fleet.of('a', { name: 'm1', disk: await foundedWith(3) })
  fleet.start('b', { ...JOIN, maxPendingCommands: 1, maxBatchCommands: 1, maxBatchBytes: 1 })
  for (const name of 'xy') fleet.leader.submit(Buffer.from(name), () => undefined)
  await fleet.run(300)
  await fleet.outcome(fleet.leader.members.replace('m1', fleet.hello('b')))
  expect(await fleet.execute('four')).toMatchObject({ reason: 'too-large' })
  await fleet.execute('one')
  expect([fleet.lead, fleet.process('b').machine.executed]).toEqual(['b', ['x', 'y', 'one']])
})
