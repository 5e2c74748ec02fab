import { join } from 'node:path'
import { checkBackup } from '../../lib/server/backup.ts'
import { verify } from '../../test/simulation/violation.ts'
import type { Machine } from './machine.ts'
import { type Fault, recovered, type Stage } from './scene.ts'

/** Two majorities find each other empty, one after the other. Neither may found a cluster. */
export async function foundAwkwardly({ run, cluster, history }: Stage): Promise<void> {
  const [first, ...others] = cluster.members as [Machine, ...Machine[]]
  const half = others.length / 2
  const meet = async (partners: readonly Machine[]): Promise<void> => {
    const { commands } = history
    for (const member of [first, ...partners]) member.start()
    await run.until(`${first.name} to wait for the others`, () => {
      history.catchUp()
      return first.output.includes(`Waiting for ${half} more`) || history.commands > commands
    })
  }
  await meet(others.slice(0, half))
  await cluster.killAll()
  first.volume.wipe()
  await meet(others.slice(half))
  for (const member of others.slice(0, half)) member.start()
}

/** A member that runs, one that is dead, or one whose disk was emptied. */
export const replace: Fault = async ({ run, cluster, victim, others, random }) => {
  const state = random.pick(['running', 'dead', 'emptied'])
  const newcomer = state === 'emptied' ? victim : cluster.spare
  const addresses = others.map(({ address }) => address)
  victim.mayEnd = true
  if (state !== 'running') await victim.kill()
  if (newcomer !== victim) newcomer.name = cluster.newName()
  newcomer.volume.wipe()
  newcomer.flags = ['--join', random.pick(addresses)]
  newcomer.start()
  await run.until(`the start of ${newcomer.name}`, () => newcomer.output)
  const command = ['members', 'replace', victim.name, '--by', newcomer.address, '--store', `raft://${addresses}`, '--yes']
  // A command that has failed may have had its effect.
  const votes = async () => (await newcomer.status())?.members?.some(({ name, voter }) => voter && name === newcomer.name)
  await run.until(`${victim.name} to be replaced`, async () => (await cluster.alonce(...command)) || votes(), 500)
  if (newcomer === victim) return
  await run.until(`${victim.name} to learn that it was removed`, () => !victim.isRunning)
  cluster.spare = victim
}

/** All disks are lost, a while after a backup. The clients live on. */
export const restore: Fault = async ({ run, cluster, crowd, history, victim, others, random }) => {
  const file = join(run.folder, 'backup')
  const goBackTo = history.beforeBackup()
  await run.until('a backup', () => cluster.alonce('backup', file, '--store', `raft://${victim.address}`), 500)
  await crowd.write()
  await run.pause(random.below(1000))
  await cluster.killAll()
  goBackTo((await checkBackup(file)).index)
  for (const { volume } of cluster.members) volume.wipe()
  const restored = await cluster.output('restore', file, '--data', victim.volume.data, '--name', victim.name, '--json')
  verify(restored !== undefined, () => 'The restore has failed')
  history.leap(JSON.parse(String(restored)).leapMs)
  victim.flags = []
  for (const other of others) other.flags = ['--join', victim.address]
  for (const member of cluster.members) member.start()
}

/** One by one. The new version must be in force after the last, and not before. */
export const upgrade: Fault = async (scene) => {
  const { run, cluster, victim, others } = scene
  const version = cluster.raiseVersion()
  const isInForce = async (): Promise<boolean> => (await victim.status())?.versions.rules === version
  for (const member of [victim, ...others]) {
    verify(!(await isInForce()), () => `Version ${version} is in force before ${member.name} knows it`)
    await member.terminate()
    member.start()
    await recovered(scene)
  }
  await run.until(`version ${version} to be in force`, isInForce, 100)
}
