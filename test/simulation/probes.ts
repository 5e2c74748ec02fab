import type { MemberId } from '../../lib/raft/core/entry.ts'
import type { RaftNode } from '../../lib/raft/node/node.ts'
import type { CommandOutcome } from '../../lib/raft/node/outcomes.ts'
import type { ReadOutcome } from '../../lib/raft/node/reads.ts'
import type { Host } from './host.ts'
import type { Invariants } from './invariants.ts'
import type { SeededRandom } from './random.ts'
import type { Scheduler } from './scheduler.ts'
import { verify } from './violation.ts'

export interface ProbedWorld {
  readonly scheduler: Scheduler
  readonly random: SeededRandom
  readonly invariants: Invariants
  readonly probeMs: number
  readonly hosts: () => readonly Host[]
  readonly leader: () => Host | undefined
  readonly faultsEnded: () => boolean
}

/** No request begins with this byte, so these commands can be recognised in the log, and kept from the records. */
const MARK = 0xff

export const encodeProbe = (probe: number): Uint8Array => Uint8Array.of(MARK, probe >> 16, probe >> 8, probe)

export const probeIn = (command: Uint8Array): number | undefined =>
  command[0] === MARK ? command.reduce((probe, byte) => probe * 256 + byte) % 2 ** 24 : undefined

/**
 * Reads and commands that only test whether the members answer truthfully. Each answer is checked at once against the state of the
 * whole world, so that a wrong one is found even if it harms no client. They are never sent twice.
 */
export class Probes {
  readonly #world: ProbedWorld
  readonly #leads = new Set<string>()
  #next = 0
  /** The most that the cluster time can be ahead of real time, by all that was told so far. */
  #aheadMs = Number.POSITIVE_INFINITY

  constructor(world: ProbedWorld) {
    this.#world = world
  }

  begin(): void {
    const { scheduler, random, probeMs, faultsEnded } = this.#world
    if (faultsEnded()) return
    this.#read(this.#anyHost())
    this.#command(random.happens(0.8) ? this.#world.leader() : this.#anyHost())
    scheduler.after(probeMs * (0.3 + random.fraction()), () => this.begin())
  }

  /** A member that has just started or was just elected knows least. */
  stepped({ id, term, role }: { readonly id: MemberId; readonly term: number; readonly role: string }): void {
    if (role !== 'leader' || this.#world.faultsEnded()) return
    const key = `${id} in ${term}`
    if (this.#leads.has(key)) return
    this.#leads.add(key)
    const host = this.#world.hosts()[id - 1]
    for (const later of [0, 0.5, 2, 5]) this.#probeAfter(later, host)
  }

  started(host: Host): void {
    if (!this.#world.faultsEnded()) for (const later of [3, 6, 9, 12, 15, 18]) this.#probeAfter(later, host)
  }

  /** A told time plus the real time since is a bound for every later stamp (R5, R20). */
  verifyClock(stampMs: number): void {
    const excessMs = stampMs - this.#aheadMs - this.#world.scheduler.now
    verify(excessMs <= 0, () => `a stamp is ${excessMs.toFixed(1)} ms beyond a time that was told plus the real time since`)
  }

  #told(latestMs: number, at: number): void {
    this.#aheadMs = Math.min(this.#aheadMs, latestMs - at)
  }

  burst(commands: number, everyMs: number): void {
    for (let i = 0; i < commands; i++)
      this.#world.scheduler.after(i * everyMs, () => this.#world.faultsEnded() || this.#command(this.#world.leader()))
  }

  #probeAfter(ms: number, host: Host | undefined): void {
    this.#world.scheduler.after(ms, () => {
      this.#read(host)
      if (this.#world.random.happens(0.5)) this.#command(host)
    })
  }

  #anyHost(): Host {
    return this.#world.random.pick(this.#world.hosts())
  }

  /** A read sees everything that was committed when it was requested (thesis §6.4). */
  #read(host: Host | undefined): void {
    const { invariants, scheduler } = this.#world
    const bound = invariants.highest
    const check = (outcome: ReadOutcome): void => {
      invariants.read(host?.id ?? 0, outcome, bound)
      if (outcome.outcome === 'ready' && outcome.time) this.#told(outcome.time.latest, scheduler.now)
    }
    host?.call((node: RaftNode) => node.read(check))
  }

  #command(host: Host | undefined): void {
    const { invariants, scheduler } = this.#world
    const [probe, sent] = [this.#next++, scheduler.now]
    const check = (outcome: CommandOutcome): void => {
      invariants.told(probe, outcome)
      // A stamp is rounded down.
      if (outcome.outcome === 'executed') this.#told(outcome.timeMs + 1, sent)
    }
    host?.call((node) => node.submit(encodeProbe(probe), check))
  }
}
