import { membersOf } from '../../lib/raft/core/configuration.ts'
import { MemberFailure } from '../../lib/raft/group/failure.ts'
import type { MemberNode } from '../../lib/raft/node/member.ts'
import type { RaftNode } from '../../lib/raft/node/node.ts'
import { Handshakes } from './handshakes.ts'
import type { Host } from './host.ts'
import { SeededRandom } from './random.ts'
import type { World } from './world.ts'

const MOST_HOSTS = 8

/** Changes the members as people do, by starting processes and by `remove` and `replace`. The leader's `Roster` does the rest. */
export class Administrator {
  readonly handshakes: Handshakes
  readonly #world: World
  readonly #random: SeededRandom

  constructor(world: World) {
    this.#world = world
    this.handshakes = new Handshakes(world)
    this.#random = new SeededRandom(world.seed, 'administrator')
    this.#act()
  }

  /** One newcomer at a time, so that each gets the number of its host as its id. */
  get #areAllSeated(): boolean {
    return this.handshakes.seated.size === this.#world.hosts.length
  }

  #act(): void {
    const { scheduler, hosts, profile, faultsEnded } = this.#world
    if (faultsEnded) return
    scheduler.after(20 + this.#random.below(150), () => this.#act())
    const host = this.#random.pick(hosts.filter(({ isDamaged }) => !isDamaged))
    if (!host || !this.#areAllSeated) return
    const draw = this.#random.fraction()
    if (!profile.changes) this.#loseDisk(host)
    else if (draw < 0.4 || hosts.length >= MOST_HOSTS) this.#remove(host)
    else if (draw < 0.8) this.#world.addHost('join')
    else this.#replace(host)
  }

  /** Once, and in worlds without other changes, so that a majority is left. */
  #loseDisk(host: Host): void {
    const { hosts, profile } = this.#world
    if (profile.founders < 3 || hosts.length > profile.founders) return
    this.#retire(host, 'emptied disks')
    this.#replace(host)
  }

  #remove(host: Host): void {
    this.#world.leader()?.call((node) => this.#areAllSeated && (node as MemberNode).members.remove(this.handshakes.nameOf(host)))
  }

  #replace(old: Host): void {
    const name = this.handshakes.nameOf(old)
    this.handshakes.names.set(this.#world.hosts.length + 1, name)
    const successor = this.#world.addHost('join')
    const insist = (): void => {
      if (this.handshakes.seated.has(successor.id)) return
      this.#world.scheduler.after(40, insist)
      this.#world.leader()?.call((node) => {
        const hello = this.handshakes.listenerOf(successor)?.hello()
        if (hello && node.group.nextId <= successor.id) void (node as MemberNode).members.replace(name, hello)
      })
    }
    insist()
  }

  #retire(host: Host, counted: string): void {
    if (host.node) this.#world.invariants.follow(host.id, host.node.durable)
    host.crash('power')
    host.isDamaged = true
    this.#world.count(counted)
  }

  /** A member that says it was removed is never started again. If the group still needs it, the group does not converge. */
  retires(host: Host, error: unknown): boolean {
    const isRemoved = error instanceof MemberFailure && error.code === 'MEMBER_REMOVED'
    if (isRemoved) this.#retire(host, 'removed members')
    return isRemoved
  }

  /** Record, configuration and running processes agree, and no learner is left to promote. */
  isContent(leader: RaftNode): boolean {
    const { configuration } = leader.applied
    const running = String(this.#world.hosts.filter(({ isDamaged }) => !isDamaged).map(({ id }) => id))
    const isAgreed = running === String(membersOf(configuration)) && running === String(leader.group.members.map(({ id }) => id))
    return isAgreed && configuration.learners.length <= configuration.voters.length % 2
  }
}
