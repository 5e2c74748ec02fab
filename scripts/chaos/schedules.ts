import { median } from '../../bench/statistics.ts'
import { SeededRandom } from '../../test/simulation/random.ts'
import { FAULTS, type FaultName } from './faults.ts'
import type { Machine } from './machine.ts'
import { foundAwkwardly } from './operator.ts'
import { announce, recovered, type Stage } from './scene.ts'

/** Starts members and clients, and does its harm. Returns lines for the summary. */
export type Schedule = (stage: Stage) => Promise<readonly string[]>

/** Each fault once in a random order, again and again. */
export function* shuffled(names: readonly FaultName[], seed: number): Generator<FaultName, never> {
  const random = new SeededRandom(seed, 'order')
  for (;;) for (const left = [...names]; left.length > 0;) yield* left.splice(random.below(left.length), 1)
}

/** Until the time is over, and each fault has had its turn. */
export const mixed =
  (names: readonly FaultName[], minutes: number): Schedule =>
  async (stage) => {
    const { run, cluster, crowd } = stage
    const order = shuffled(names, run.seed)
    crowd.start(300)
    await foundAwkwardly(stage)
    for (let turn = 0; turn < names.length || run.now < minutes * 60_000; turn++) {
      const random = new SeededRandom(run.seed, `fault ${turn}`)
      const leader = await recovered(stage)
      await run.pause(random.below(1500))
      const victim = random.happens(0.7) ? leader : random.pick(cluster.members.filter((member) => member !== leader))
      const name = order.next().value
      announce(stage, name)
      run.log(`${leader.name} leads, ${victim.name} is the victim`)
      await FAULTS[name]({ ...stage, random, leader, victim, others: cluster.members.filter((member) => member !== victim) })
    }
    return [`Disks: ${cluster.spare.volume.isMounted ? 'a small tmpfs each' : 'folders, with ENOSPC injected'}.`]
  }

/** Always the leader. The write is asked for after the signal, by a client that was connected to that leader. */
export const failovers =
  (fault: 'kill' | 'stop', count: number): Schedule =>
  async (stage) => {
    const { run, cluster, crowd } = stage
    const random = new SeededRandom(run.seed, 'failovers')
    const times: number[] = []
    crowd.start(100)
    for (const member of cluster.members) member.start()
    while (times.length < count) {
      await recovered(stage)
      await run.pause(random.between(500, 1000))
      const leader = await recovered(stage)
      announce(stage, fault)
      const since = run.now
      const signalled = fault === 'kill' ? leader.kill() : leader.signal('SIGSTOP')
      await crowd.write()
      times.push(Math.round(run.now - since))
      run.log(`written after ${times.at(-1)} ms`)
      await signalled
      if (fault === 'kill') leader.start()
      else leader.signal('SIGCONT')
    }
    return [
      `From the leader's ${fault} to the next acknowledged write: median ${median(times)} ms, worst ${Math.max(...times)} ms.`,
    ]
  }

/** A member that is alone is killed under load, while it reads its files, and while it takes a snapshot. */
export const crashes =
  (count: number): Schedule =>
  async (stage) => {
    const { run, cluster, crowd } = stage
    const [member] = cluster.members as [Machine]
    const random = new SeededRandom(run.seed, 'crashes')
    crowd.start(10)
    for (let round = 0; round < count; round++) {
      const when = (['load', 'snapshot', 'load', 'start'] as const)[round % 4]
      const enough = crowd.timeline.answered + 10 + random.below(50)
      member.start(when === 'load' ? undefined : `${when} ${1 + random.below(when === 'start' ? 24 : 10)}`)
      await run.until('the moment to kill', () => (when === 'load' ? crowd.timeline.answered >= enough : !member.isRunning), 5)
      await member.kill()
      const hasServed = member.output.includes('ALONCE_URL')
      announce(stage, when === 'snapshot' ? 'kill-in-snapshot' : hasServed ? 'kill' : 'kill-in-start')
    }
    member.start()
    return []
  }
