import type { MemberId } from '../../lib/raft/core/entry.ts'
import type { ConfChange, MemberChange, Transition } from '../../lib/raft/core/membership-change.ts'
import type { Operation } from './disk.ts'
import type { Host } from './host.ts'
import { type Fault, TICK_MS } from './profile.ts'
import type { SeededRandom } from './random.ts'
import type { World } from './world.ts'

/** The highest number of members in one world. */
const MOST_HOSTS = 9

/** Starts and ends the faults, adds and removes members, and replaces members with damaged disks. */
export class Operator {
  readonly #world: World
  readonly #random: SeededRandom
  #hasFlipped = false

  constructor(world: World, random: SeededRandom) {
    this.#world = world
    this.#random = random
  }

  act(fault: Fault): void {
    const { hosts, scheduler, network } = this.#world
    const host = hosts[fault.target % hosts.length] as Host
    const other = hosts[fault.peer % hosts.length] as Host
    const end = (undo: () => void): void => scheduler.after(fault.lastsMs, undo)
    this.#world.log(`${fault.kind} ${host.id} ${other.id}`)
    this.#world.count(fault.kind)
    switch (fault.kind) {
      case 'crash':
        this.#crash(host, fault)
        break
      case 'crash-leader':
        this.#crash(this.#world.leader() ?? host, fault)
        break
      case 'crash-all':
        for (const each of hosts) this.#crash(each, fault)
        break
      case 'pause':
        host.pausedUntil = scheduler.now + fault.lastsMs
        break
      case 'pause-leader': {
        // Long enough for another leader to be elected.
        const leader = this.#world.leader() ?? host
        leader.pausedUntil = scheduler.now + 100 + fault.lastsMs
        break
      }
      case 'pause-then-fall':
        this.#pauseThenFall(fault)
        break
      case 'cut':
        network.cut(host.id, other.id)
        end(() => network.mend(host.id, other.id))
        break
      case 'split':
        this.#split(fault)
        break
      case 'isolate':
        this.#isolate(host, fault)
        break
      case 'isolate-leader':
        this.#isolate(this.#world.leader() ?? host, fault)
        break
      case 'slow-disk':
        host.slowness = 5 + fault.draw * 60
        end(() => {
          host.slowness = 1
        })
        break
      case 'eio':
        host.disk.fail({ operation: this.#operation(fault), code: 'EIO', after: Math.floor(fault.draw * 7) })
        break
      case 'enospc':
        if (fault.draw > 0.75) host.disk.lacksDescriptors = true
        else host.disk.capacityBytes = host.disk.usedBytes + Math.floor(fault.draw * 12_000)
        end(() => {
          host.disk.capacityBytes = Number.POSITIVE_INFINITY
          host.disk.lacksDescriptors = false
        })
        break
      case 'figure-8':
        this.#replayFigure8(fault)
        break
      case 'flip':
        if (!this.#world.profile.hasRoster) this.#flip(host, fault)
        break
      case 'slow-apply':
        this.#slowDown(host, fault)
        break
      case 'stalled-disk':
        this.#stallDisk(fault.draw < 0.6 ? (this.#world.leader() ?? host) : host, fault)
        break
      case 'restart-often':
        this.#restartOften(host, fault, 3 + (fault.peer % 6))
        break
      case 'drop-entries':
        network.entriesOnlyTo = fault.draw < 0.5 ? 0 : other.id
        scheduler.after(60 + fault.lastsMs, () => {
          network.entriesOnlyTo = undefined
        })
        break
      case 'loss':
        network.extraLoss = fault.draw * 0.4
        end(() => {
          network.extraLoss = 0
        })
        break
      case 'transfer':
        this.#world.leader()?.call((node) => node.transferLeadership(other.id))
        break
      case 'change':
        if (!this.#world.profile.changes || this.#world.profile.hasRoster) break
        this.#change(fault)
        // Often a second change follows before the first one is done, perhaps under another leader.
        if (fault.peer % 2 === 0)
          scheduler.after(
            this.#random.fraction() ** 2 * 150,
            () => this.#world.faultsEnded || this.#change({ ...fault, draw: 1 - fault.draw }),
          )
        break
      case 'kill-then-power-cut':
        host.duringNextWrite = () => this.#killThenCutPower(host, fault)
        break
    }
  }

  #operation({ peer }: Fault): Operation {
    const operations: readonly Operation[] = ['write', 'write', 'write', 'sync', 'rename', 'syncDirectory', 'preallocate', 'read']
    return operations[peer % operations.length] as Operation
  }

  #crash(host: Host, { draw, lastsMs }: Pick<Fault, 'lastsMs' | 'draw'>): void {
    host.crash(draw < 0.4 ? 'process' : 'power')
    this.#world.scheduler.after(lastsMs * (0.2 + this.#random.fraction()), () => host.start())
  }

  /** The next process finds a write that only the kernel has, and relies on it. */
  #killThenCutPower(host: Host, { draw, lastsMs }: Fault): void {
    if (this.#world.faultsEnded) return
    host.crash('process')
    host.start()
    const startMs = 30 * this.#world.profile.diskMs
    this.#world.scheduler.after(startMs + draw * 60, () => this.#world.faultsEnded || this.#crash(host, { draw: 1, lastsMs }))
  }

  /** A short pause leaves the leader's time behind its followers'. It answers reads, and is replaced before a stamp reaches them. */
  #pauseThenFall(fault: Fault): void {
    const { network, scheduler } = this.#world
    const leader = this.#world.leader()
    if (!leader) return
    const pauseMs = 70 + fault.draw * 25
    network.entriesOnlyTo = 0
    scheduler.after(15, () => {
      leader.pausedUntil = scheduler.now + pauseMs
    })
    scheduler.after(15 + pauseMs + 25, () => {
      network.entriesOnlyTo = undefined
      if (!this.#world.faultsEnded) this.#isolate(leader, { lastsMs: 250, draw: 0.5 })
    })
  }

  /** Restarts it several times within milliseconds, so that messages for one life arrive in the next. */
  #restartOften(host: Host, fault: Fault, times: number): void {
    const { scheduler, faultsEnded } = this.#world
    if (times === 0 || faultsEnded) return
    host.crash(fault.draw < 0.7 ? 'process' : 'power')
    scheduler.after(this.#random.fraction() * 3, () => host.start())
    scheduler.after(10 + this.#random.below(50), () => this.#restartOften(host, fault, times - 1))
  }

  /**
   * Makes a follower apply so slowly that a configuration change is still in its queue when it gets a snapshot that includes the
   * change. It goes on applying while the snapshot is written. Or it is cut off until it starts an election with a full queue.
   */
  #slowDown(host: Host, fault: Fault): void {
    const { hosts, network, scheduler, profile } = this.#world
    const leader = this.#world.leader()
    if (!leader || host === leader || hosts.some(({ busyMs }) => busyMs > 0)) return
    const { draw, lastsMs } = fault
    const stands = fault.target % 4 === 0
    const cutForMs = stands ? 2.2 * profile.electionTicks * TICK_MS : 15 + this.#random.below(40)
    const cutAt = 62 + draw * 50 + this.#random.below(30)
    host.busyMs = 10 + draw * 30
    this.#world.burst(50, 4)
    if (profile.changes && !profile.hasRoster)
      for (let times = 0; times < 20; times++) scheduler.after(5 + times * 5, () => this.#toggleLearner())
    scheduler.after(cutAt, () => {
      if (!this.#world.faultsEnded) for (const other of hosts) network.cut(other.id, host.id)
    })
    scheduler.after(cutAt + cutForMs, () => {
      for (const other of hosts) network.mend(other.id, host.id)
      if (!this.#world.faultsEnded && !stands) host.slowness = (10 + draw * 30) / profile.diskMs
    })
    scheduler.after(cutAt + cutForMs + 100 + lastsMs / 2, () => {
      host.busyMs = 0
      host.slowness = 1
    })
  }

  /** Adds or removes a learner through a joint configuration: two entries, and the majorities stay the same. */
  #toggleLearner(): void {
    const leader = this.#world.leader()
    const configuration = leader?.node?.status().configuration
    if (!leader || !configuration || this.#world.faultsEnded) return
    const { voters, learners } = configuration
    const change: MemberChange = learners[0]
      ? { type: 'remove', id: learners[0] }
      : { type: 'add-learner', id: this.#outsider(voters) }
    this.#propose(leader, [change], 'implicit')
  }

  /** Makes the disk so slow that one write takes longer than a term: queued entries are replaced before they are written. */
  #stallDisk(host: Host, { draw, lastsMs }: Fault): void {
    const { network, scheduler, profile } = this.#world
    const leader = this.#world.leader() ?? host
    host.slowness = (100 + draw * 300) / profile.diskMs
    // During a write a leader proposes only whole batches.
    if (host === leader) this.#world.burst(16, 2)
    scheduler.after(200 + lastsMs, () => {
      host.slowness = 1
    })
    scheduler.after(5 + this.#random.below(40), () => {
      if (!this.#world.faultsEnded) network.entriesOnlyTo = host === leader ? 0 : host.id
    })
    scheduler.after(30 + this.#random.below(60), () => {
      network.entriesOnlyTo = undefined
      if (!this.#world.faultsEnded)
        this.#isolate(leader, { lastsMs: profile.electionTicks * TICK_MS * this.#random.between(1.2, 2.5), draw: 0.5 })
    })
  }

  #isolate(host: Host, { lastsMs, draw }: Pick<Fault, 'lastsMs' | 'draw'>): void {
    const { hosts, network, scheduler } = this.#world
    for (const other of hosts) {
      if (draw < 0.66) network.cut(host.id, other.id)
      if (draw > 0.33) network.cut(other.id, host.id)
      scheduler.after(lastsMs, () => {
        network.mend(host.id, other.id)
        network.mend(other.id, host.id)
      })
    }
  }

  /**
   * The paper's figure 8, in its order. The entries of a leader reach no other member, and neither do those of the next one. Then the
   * first is elected again, and replicates its old entries while the second is cut off.
   */
  #replayFigure8({ draw, lastsMs }: Fault): void {
    const { network, scheduler } = this.#world
    const first = this.#world.leader()
    if (!first) return
    network.entriesOnlyTo = 0
    const deliverEntries = (): void => {
      network.entriesOnlyTo = undefined
    }
    scheduler.after(500, deliverEntries)
    scheduler.after(5 + draw * 25, () => {
      const mendFirst = this.#cutOff(first)
      this.#onceLed(first, (second) => {
        mendFirst()
        const mendSecond = this.#cutOff(second)
        scheduler.after(300 + lastsMs, mendSecond)
        this.#onceLed(second, deliverEntries)
      })
      scheduler.after(300, mendFirst)
    })
  }

  /** Calls `then` as soon as another member than `former` leads, if that happens soon. */
  #onceLed(former: Host, then: (leader: Host) => void, patience = 100): void {
    if (patience === 0 || this.#world.faultsEnded) return
    const leader = this.#world.leader()
    if (leader && leader !== former) then(leader)
    else this.#world.scheduler.after(2, () => this.#onceLed(former, then, patience - 1))
  }

  /** Returns a function that reconnects it. */
  #cutOff(host: Host): () => void {
    const { hosts, network } = this.#world
    const others = this.#world.faultsEnded ? [] : [...hosts]
    for (const other of others) {
      network.cut(host.id, other.id)
      network.cut(other.id, host.id)
    }
    return () => {
      for (const other of others) {
        network.mend(host.id, other.id)
        network.mend(other.id, host.id)
      }
    }
  }

  /** Splits the group into two halves without a connection. */
  #split({ lastsMs }: Fault): void {
    const { hosts, network, scheduler } = this.#world
    const isHere = hosts.map(() => this.#random.happens(0.5))
    for (const [i, one] of hosts.entries())
      for (const [j, other] of hosts.entries()) {
        if (isHere[i] === isHere[j]) continue
        network.cut(one.id, other.id)
        scheduler.after(100 + lastsMs, () => network.mend(one.id, other.id))
      }
  }

  /** Damages one disk only, so that a majority always has intact ones. */
  #flip(host: Host, fault: Fault): void {
    if (this.#hasFlipped || this.#world.profile.changes || this.#world.profile.founders < 3 || !host.isUp) return
    this.#hasFlipped = true
    host.crash(fault.draw < 0.5 ? 'process' : 'power')
    host.flip()
    this.#world.scheduler.after(20 + fault.lastsMs, () => host.start())
    this.#replaceDamaged()
  }

  /** Removes a member with a damaged disk, and adds a new one under a new id. */
  #replaceDamaged(): void {
    const { scheduler, hosts } = this.#world
    scheduler.after(60, () => this.#replaceDamaged())
    const damaged = hosts.find(({ isDamaged }) => isDamaged)
    const leader = this.#world.leader()
    const configuration = leader?.node?.status().configuration
    if (!damaged || !leader || !configuration) return
    const isMember = configuration.voters.includes(damaged.id)
    if (isMember) this.#propose(leader, [{ type: 'remove', id: damaged.id }])
    else if (configuration.voters.length < this.#world.profile.founders) {
      const fresh = hosts.find(({ id }) => id > this.#world.profile.founders) ?? this.#world.addHost('join')
      this.#propose(leader, [{ type: 'add-voter', id: fresh.id }])
    }
  }

  #change({ draw, target }: Fault): void {
    const leader = this.#world.leader()
    const configuration = leader?.node?.status().configuration
    if (!leader || !configuration) return
    const { voters, learners } = configuration
    const victim = voters[target % voters.length] as MemberId
    const isSpare = voters.length > 1
    if (draw < 0.3) this.#propose(leader, [{ type: 'add-voter', id: this.#outsider(voters) }])
    else if (draw < 0.45) this.#propose(leader, [{ type: 'add-learner', id: this.#outsider([...voters, ...learners]) }])
    else if (draw < 0.6 && learners[0]) this.#propose(leader, [{ type: 'add-voter', id: learners[0] }])
    else if (draw < 0.8 && isSpare) this.#propose(leader, [{ type: 'remove', id: victim }])
    else if (isSpare) {
      // Replaces most of the members at once, so that a majority of the new ones is far from one of the old ones.
      const victims = voters.filter((_, i) => (i + target) % voters.length < Math.min(voters.length / 2 + 0.5, voters.length - 1))
      const added = victims.slice(0, this.#random.below(victims.length + 1))
      const fresh = added.map((): MemberChange => ({ type: 'add-voter', id: this.#outsider(voters) }))
      this.#propose(leader, [...fresh, ...victims.map((id): MemberChange => ({ type: 'remove', id }))])
    }
  }

  #outsider(members: readonly MemberId[]): MemberId {
    const { hosts } = this.#world
    const spare = hosts.find(({ id }) => !members.includes(id))
    if (hosts.length < MOST_HOSTS && (!spare || this.#random.happens(0.6))) return this.#world.addHost('join').id
    return (spare ?? (hosts.at(-1) as Host)).id
  }

  #propose(leader: Host, changes: readonly MemberChange[], transition: Transition = 'auto'): void {
    const change: ConfChange = { transition, changes, context: '' }
    leader.call((node) => node.changeMembers(change, ({ outcome }) => this.#world.count(`change ${outcome}`)))
  }

  /** Repairs everything that can be repaired. */
  repairAll(): void {
    for (const host of this.#world.hosts) {
      host.disk.capacityBytes = Number.POSITIVE_INFINITY
      host.disk.lacksDescriptors = false
      host.slowness = 1
      host.busyMs = 0
      host.pausedUntil = 0
      host.start()
    }
  }
}
