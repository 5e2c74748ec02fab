import { depose } from './depose.ts'
import { CLIENTS } from './network.ts'
import { replace, restore, upgrade } from './operator.ts'
import type { Fault, Scene } from './scene.ts'

/** From less than an election timeout to more than a client's patience. */
const aWhile = ({ run, random }: Scene): Promise<void> => run.pause(200 + 3500 * random.fraction() ** 2)

const kill: Fault = async (scene) => {
  await scene.victim.kill()
  await scene.crowd.write()
  await aWhile(scene)
  scene.victim.start()
}

const killAll: Fault = async ({ cluster }) => {
  await cluster.killAll()
  for (const member of cluster.members) member.start()
}

const stop: Fault = async (scene) => {
  scene.victim.signal('SIGSTOP')
  await aWhile(scene)
  scene.victim.signal('SIGCONT')
}

/** Whom the victim does not reach, and whom it does not hear. */
type Ways = (others: readonly string[]) => { readonly to?: readonly string[]; readonly from?: readonly string[] }

const cut =
  (ways: Ways, meanwhile: Fault = aWhile): Fault =>
  async (scene) => {
    const { cluster, victim, others, random } = scene
    const { to = [], from = [] } = ways(others.map(({ name }) => name))
    for (const name of to) cluster.network.cut(victim.name, name)
    for (const name of from) cluster.network.cut(name, victim.name)
    await meanwhile(scene)
    cluster.network.heal(random.pick(['deliver', 'drop']))
  }

/** The majority has to go on. */
const untilWritten: Fault = async (scene) => {
  await aWhile(scene)
  await scene.crowd.write()
}

/** The victim lags behind, and is needed for a majority as soon as it is back. */
const cutThenKill: Fault = async (scene) => {
  await cut((others) => ({ to: others, from: others }))(scene)
  await kill({ ...scene, victim: scene.random.pick(scene.others) })
}

const fillDisk: Fault = async (scene) => {
  const { run, cluster, victim, random } = scene
  const filled = random.happens(0.3) ? cluster.members : [victim]
  for (const member of filled) member.output = ''
  await run.until('a member to say that its disk is full', () => {
    for (const { volume } of filled) volume.fill()
    return filled.some(({ output }) => output.includes('No room'))
  })
  await aWhile(scene)
  for (const { volume } of filled) volume.makeRoom()
}

export const FAULTS = {
  kill,
  'kill-all': killAll,
  stop,
  depose,
  'cut-off': cut((others) => ({ to: others, from: others }), untilWritten),
  'cut-outgoing': cut((others) => ({ to: others }), untilWritten),
  'cut-incoming': cut((others) => ({ from: others }), untilWritten),
  'cut-one-link': cut((others) => ({ to: others.slice(0, 1), from: others.slice(0, 1) }), untilWritten),
  'cut-answers': (scene) => cut(() => ({ to: [CLIENTS] }))({ ...scene, victim: scene.leader }),
  'cut-requests': (scene) => cut(() => ({ from: [CLIENTS] }))({ ...scene, victim: scene.leader }),
  'cut-then-kill': cutThenKill,
  'fill-disk': fillDisk,
  replace,
  restore,
  upgrade,
} satisfies Record<string, Fault>

export type FaultName = keyof typeof FAULTS
