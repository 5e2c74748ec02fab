import type { MemberId } from '../../lib/raft/core/entry.ts'
import { isLogFailure } from '../../lib/raft/log/failure.ts'
import type { AppliedTo } from '../../lib/raft/node/applier.ts'
import type { PeerMessage } from '../../lib/raft/node/ports.ts'
import { VersionUnknown } from '../../lib/raft/node/versions.ts'
import { Administrator } from './administrator.ts'
import { Client } from './client.ts'
import { type Execution, History } from './history.ts'
import { Host } from './host.ts'
import { Invariants } from './invariants.ts'
import { SimulatedNetwork } from './network.ts'
import { Operator } from './operator.ts'
import { Probes } from './probes.ts'
import { type Fault, faultsOf, type Profile, profileOf, SETTLE_MS } from './profile.ts'
import { mix, SeededRandom } from './random.ts'
import { NEW, Releases } from './releases.ts'
import { isEndedByDisk, wasteOf } from './room.ts'
import { Scheduler } from './scheduler.ts'
import { Violation, verify } from './violation.ts'
import { Workload } from './workload.ts'

export interface WorldOptions {
  readonly seed: number
  /** Which of the seed's faults happen, by their positions; all by default. */
  readonly keep?: readonly number[] | undefined
  /** When the faults and the clients stop; decided by the seed by default. */
  readonly horizonMs?: number | undefined
  /** Return a line for each event. */
  readonly trace?: boolean | undefined
}

export interface WorldReport {
  readonly seed: number
  readonly problem: string | undefined
  readonly events: number
  /** A hash of all events, in order. */
  readonly digest: number
  readonly lines: readonly string[]
  readonly faults: readonly Fault[]
  readonly horizonMs: number
  readonly counts: Readonly<Record<string, number>>
}

/** The whole cluster, its clients and all faults, drawn from one seed. The same seed gives the same run, to the byte. */
export async function runWorld(options: WorldOptions): Promise<WorldReport> {
  const world = new World(options)
  return await world.run()
}

export class World {
  readonly seed: number
  readonly profile: Profile
  readonly scheduler: Scheduler = new Scheduler()
  readonly hosts: Host[] = []
  readonly network: SimulatedNetwork
  readonly invariants: Invariants
  readonly faults: readonly Fault[]
  readonly counts: Record<string, number> = {}
  readonly #random: SeededRandom
  readonly #clients: readonly Client[]
  readonly #operator: Operator
  readonly #administrator: Administrator | undefined
  readonly #probes: Probes
  readonly #workload: Workload
  readonly #releases: Releases
  readonly #history = new History()
  readonly #founders: readonly MemberId[]
  readonly #lines: string[] = []
  readonly #traces: boolean
  #digest = 0
  #stampMs = 0
  #problem: Violation | undefined
  /** The hosts to check after the current task. */
  readonly #stepped: Host[] = []
  faultsEnded = false

  constructor({ seed, keep, horizonMs, trace }: WorldOptions) {
    this.seed = seed
    const profile = profileOf(seed)
    this.profile = { ...profile, horizonMs: horizonMs ?? profile.horizonMs }
    this.faults = faultsOf(seed, profile).filter((_, i) => keep?.includes(i) ?? true)
    this.#traces = trace ?? false
    this.#random = new SeededRandom(seed, 'world')
    const deliver = (message: PeerMessage): void => this.#deliver(message)
    this.network = new SimulatedNetwork({
      scheduler: this.scheduler,
      random: new SeededRandom(seed, 'network'),
      profile: this.profile,
      deliver,
    })
    this.#founders = Array.from({ length: profile.founders }, (_, i) => (i + 1) as MemberId)
    this.invariants = new Invariants(this.#founders)
    this.#clients = Array.from({ length: profile.clients }, (_, i) => this.#client(`client${i}`))
    this.#operator = new Operator(this, new SeededRandom(seed, 'operator'))
    this.#administrator = profile.hasRoster ? new Administrator(this) : undefined
    this.#probes = new Probes({
      scheduler: this.scheduler,
      random: new SeededRandom(seed, 'observers'),
      invariants: this.invariants,
      probeMs: profile.probeMs,
      hosts: () => this.hosts,
      leader: () => this.leader(),
      faultsEnded: () => this.faultsEnded,
    })
    this.#releases = new Releases(new SeededRandom(seed, 'releases'))
    const { scheduler } = this
    this.#workload = new Workload({ scheduler, random: this.#random, profile: this.profile, history: this.#history })
  }

  #client(name: string): Client {
    return new Client(
      {
        scheduler: this.scheduler,
        history: this.#history,
        invariants: this.invariants,
        // Clients forget the members that are gone for good.
        hosts: () => this.hosts.filter(({ isDamaged }) => !isDamaged),
        delay: () => (!this.faultsEnded && this.#random.happens(this.profile.loss) ? undefined : this.network.delay()),
        ghosts: () => (this.faultsEnded ? 0 : this.profile.repeats),
        log: (line) => this.log(line),
      },
      name,
      new SeededRandom(this.seed, name),
    )
  }

  log(line: string): void {
    const { now } = this.scheduler
    this.#digest = mix(this.#digest ^ (now * 1000), line)
    if (this.#traces) this.#lines.push(`${now.toFixed(3)} ${line}`)
  }

  count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1
  }

  addHost(start: 'found' | 'join'): Host {
    const host = new Host(
      {
        seed: this.seed,
        profile: this.profile,
        scheduler: this.scheduler,
        founders: this.#founders,
        handshakes: this.#administrator?.handshakes,
        send: (from, message) => this.#guard(() => this.#send(from, message)),
        opened: (opened) => this.#guard(() => this.#opened(opened)),
        stopped: (dead, error) => this.#guard(() => this.#stopped(dead, error)),
        stepped: (stepped) => this.#stepped.push(stepped),
        release: (id) => this.#releases.start(id),
        watch: (own) => ({
          advanced: (timeMs) => this.#guard(() => this.#advanced(timeMs)),
          executed: (execution, version) => this.#guard(() => this.#executed(own, execution, version)),
        }),
        options: (own) => ({
          observer: {
            applied: (entry) => this.#guard(() => this.invariants.applied(own.id, entry, stateOf(own))),
            restored: () => this.#guard(() => this.#restored(own)),
            callbackFailed: (error) => this.#report(error),
            snapshotTaken: () => this.count('snapshots taken'),
            snapshotRefused: () => this.count('snapshots refused'),
            full: () => this.count('full disks'),
          },
        }),
      },
      (this.hosts.length + 1) as MemberId,
      start,
    )
    this.hosts.push(host)
    host.start()
    return host
  }

  #advanced(stampMs: number): void {
    if (stampMs <= this.#stampMs) return
    this.#stampMs = stampMs
    for (const client of this.#clients) client.verifyClock(stampMs)
    this.#probes.verifyClock(stampMs)
  }

  #executed({ release }: Host, execution: Execution, version: number): void {
    verify(version <= release, () => `release ${release} applies a command by version ${version}`)
    if (execution.index <= this.invariants.highestApplied) return
    verify(execution.timeMs === this.#stampMs, () => `the time goes back from ${this.#stampMs} to ${execution.timeMs}`)
    this.#history.executed(execution)
  }

  #checkSnapshot(host: Host, at: AppliedTo): void {
    this.invariants.restored(host.id, at, stateOf(host))
    for (const key of this.#history.keys) this.#history.seen(key, at.index, host.machine.records.get(key))
  }

  #restored(host: Host): void {
    this.count('snapshots installed')
    if (host.node) this.#checkSnapshot(host, host.node.applied)
  }

  /** The first violation ends the run. It must not be thrown into the node, which would change its behaviour. */
  #guard(work: () => void): void {
    if (this.#problem) return
    try {
      work()
    } catch (error) {
      this.#report(error)
    }
  }

  #report(error: unknown): void {
    this.#problem ??=
      error instanceof Violation ? error : new Violation(`unexpected error: ${(error as Error).stack ?? String(error)}`)
  }

  #send(from: Host, message: PeerMessage): void {
    this.invariants.sent(message, from.node?.durable)
    this.network.send(message)
  }

  #deliver(message: PeerMessage): void {
    this.log(`${message.from} > ${message.to} ${message.type} ${'term' in message ? message.term : message.received}`)
    this.hosts[message.to - 1]?.receive(message)
  }

  #opened(host: Host): void {
    this.log(`member ${host.id} starts`)
    const { node } = host
    if (!node) return
    const { term, vote, commit } = node.status()
    this.invariants.restarted(host.id, node.durable, { term, vote, commit })
    const at = node.applied
    if (at.index > 0) this.#checkSnapshot(host, at)
    this.#check(host)
    this.#probes.started(host)
  }

  #stopped(host: Host, error: unknown): void {
    this.log(`member ${host.id} ends: ${String(error)}`)
    if (this.#administrator?.retires(host, error)) return
    const isDamage = isLogFailure(error, 'LOG_DAMAGED') && host.wasFlipped
    const isExpected = this.#isTooOld(host, error) || isDamage || isEndedByDisk(host, error)
    verify(isExpected, () => `member ${host.id} stops: ${error instanceof Error ? error.stack : String(error)}`)
    this.count(error instanceof VersionUnknown ? 'refused releases' : isDamage ? 'damaged disks' : 'dead disks')
    host.isDamaged ||= isDamage
    if (host.node) this.invariants.follow(host.id, host.node.durable)
    host.crash(this.#random.happens(0.5) ? 'process' : 'power')
    this.scheduler.after(20 + this.#random.below(100), () => host.start())
  }

  /** Only a member that was absent during the switch, or was downgraded since, may meet an unknown version. */
  #isTooOld({ id, release }: Host, error: unknown): boolean {
    if (!(error instanceof VersionUnknown) || error.needed <= release) return false
    this.#releases.upgrade(id)
    return this.#releases.wasDowngraded(id) || this.profile.changes || id > this.profile.founders
  }

  #check(host: Host): void {
    const { node } = host
    if (!node || node.failure !== undefined) return
    const status = node.status()
    this.invariants.check(status, node.durable, node.applied)
    this.#probes.stepped(status)
  }

  async run(): Promise<WorldReport> {
    for (const _ of this.#founders) this.addHost('found')
    for (const fault of this.faults)
      this.scheduler.after(fault.at, () => this.#guard(() => this.faultsEnded || this.#operator.act(fault)))
    for (const client of this.#clients) this.scheduler.after(50 + this.#random.below(60), () => this.#workload.live(client))
    this.#probes.begin()
    await this.#until(this.profile.horizonMs, () => false)
    if (!this.#problem) await this.#settle()
    const { seed, faults } = this
    const counts = {
      ...this.counts,
      operations: this.#history.operations,
      'late grants': this.#history.lateGrants,
      elections: this.invariants.elections,
      decided: this.invariants.highestApplied,
    }
    const { horizonMs } = this.profile
    return {
      seed,
      problem: this.#problem?.message,
      events: this.scheduler.ran,
      digest: this.#digest,
      lines: this.#lines,
      faults,
      horizonMs,
      counts,
    }
  }

  async #until(ms: number, isDone: () => boolean): Promise<boolean> {
    let isEnded = false
    const isOver = (): boolean => {
      for (let host = this.#stepped.pop(); host; host = this.#stepped.pop()) this.#check(host)
      isEnded = isDone()
      return isEnded || this.#problem !== undefined || this.scheduler.next > ms
    }
    try {
      await this.scheduler.run(isOver)
    } catch (error) {
      this.#report(error)
    }
    return isEnded && this.#problem === undefined
  }

  /** Ends all faults. The group must then elect a leader, agree, serve, and let unrenewed leases expire, each within a limit. */
  async #settle(): Promise<void> {
    this.faultsEnded = true
    this.network.heal()
    this.#operator.repairAll()
    this.#upgrade()
    const end = this.scheduler.now + SETTLE_MS
    const converged = await this.#until(
      end,
      this.#nowAndThen(() => this.#hasConverged()),
    )
    this.#guard(() => verify(converged, () => `the group does not converge within ${SETTLE_MS} ms: ${this.#describeMembers()}`))
    if (this.#problem) return
    this.log('converged')
    const served = this.#serve()
    const isServed = await this.#until(this.scheduler.now + SETTLE_MS, () => served.left === 0)
    this.#guard(() => verify(isServed, () => `the group does not serve within ${SETTLE_MS} ms: ${this.#describeMembers()}`))
    const isAgreed = (): boolean => this.#hasConverged() && this.#isUpgraded()
    const agreed = await this.#until(this.scheduler.now + SETTLE_MS, this.#nowAndThen(isAgreed))
    this.#guard(() => verify(agreed, () => `the members do not agree in the end: ${this.#describeMembers()}`))
    const waste = (): string => this.hosts.flatMap((host) => wasteOf(host, this.profile)).join('; ')
    const isTidy = await this.#until(
      this.scheduler.now + SETTLE_MS,
      this.#nowAndThen(() => waste() === ''),
    )
    this.#guard(() => verify(isTidy, () => `room is not given back: ${waste()}`))
    this.log('ended')
  }

  /** Once all members know the newer transitions, the group has to use them. */
  #isUpgraded(): boolean {
    return !this.#releases.isUpgrade || this.leader()?.node?.version === NEW
  }

  /** Restarts the members with the old release, one after the other, with the new one. */
  #upgrade(): void {
    this.#releases.faultsEnded = true
    if (!this.#releases.isUpgrade) return
    const old = this.hosts.filter(({ id }) => this.#releases.isOld(id))
    for (const [i, host] of old.entries())
      this.scheduler.after(300 * i, () => {
        host.crash('process')
        host.start()
      })
  }

  /** Takes every lock and completes every operation. Unrenewed leases must expire in time. */
  #serve(): { left: number } {
    const served = { left: 2 * this.profile.keys }
    for (let key = 0; key < this.profile.keys; key++)
      for (const kind of ['lock', 'once'] as const)
        this.#workload.untilServed(this.#client(`last-${kind}${key}`), [kind, key], () => served.left--)
    return served
  }

  /** Sends many small commands, one after the other. */
  burst(commands: number, everyMs: number): void {
    this.#probes.burst(commands, everyMs)
  }

  /** The leader of the latest term, if several members think that they lead. */
  leader(): Host | undefined {
    let found: Host | undefined
    let latest = 0
    for (const host of this.hosts) {
      const status = host.isUp ? host.node?.status() : undefined
      if (status?.role !== 'leader' || status.term <= latest) continue
      found = host
      latest = status.term
    }
    return found
  }

  /** Asking after every step would take most of the time. */
  #nowAndThen(ask: () => boolean): () => boolean {
    let next = 0
    return () => {
      const { now } = this.scheduler
      if (now < next) return false
      next = now + 2
      return ask()
    }
  }

  #hasConverged(): boolean {
    const leader = this.leader()
    if (!leader?.node || this.#administrator?.isContent(leader.node) === false) return false
    const { commit, lastIndex, configuration, applied } = leader.node.status()
    if (commit !== lastIndex || applied !== commit || configuration.votersOutgoing.length > 0) return false
    return [...configuration.voters, ...configuration.learners].every((id) => {
      const host = this.hosts[id - 1]
      return host?.isUp === true && host.node?.applied.index === commit && host.machine.digest === leader.machine.digest
    })
  }

  #describeMembers(): string {
    const one = ({ id, isUp, isDamaged, node }: Host): string => {
      const status = node?.status()
      const state = isDamaged ? 'damaged' : !isUp ? 'down' : node ? 'up' : 'starting'
      return `${id} ${state}${status ? ` ${status.role} of ${status.term}, voters ${status.configuration.voters}, version ${node?.version}, log ${status.lastIndex}, commit ${status.commit}, applied ${status.applied}` : ''}`
    }
    return this.hosts.map(one).join('; ')
  }
}

/** What must be the same on every member after the same entry: everything that was executed, and the group's record. */
const stateOf = ({ machine, node }: Host): number =>
  machine.digest ^ Math.imul(node ? node.version + 16 * node.group.revision : 0, 0x9e3779b1)
