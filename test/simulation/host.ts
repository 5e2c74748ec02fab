import type { MemberId } from '../../lib/raft/core/entry.ts'
import type { RaftNode } from '../../lib/raft/node/node.ts'
import { openNode } from '../../lib/raft/node/open.ts'
import type { NodeOptions } from '../../lib/raft/node/options.ts'
import type { PeerMessage } from '../../lib/raft/node/ports.ts'
import { groupOf } from '../raft/group/records.ts'
import { type CrashKind, type Operation, SimulatedDisk } from './disk.ts'
import type { Handshakes } from './handshakes.ts'
import { type MachineWorld, WatchedMachine } from './machine.ts'
import { type Profile, TICK_MS } from './profile.ts'
import { SeededRandom } from './random.ts'
import { ENTRY_BYTES } from './room.ts'
import type { Scheduler } from './scheduler.ts'

export interface HostWorld {
  readonly seed: number
  readonly profile: Profile
  readonly scheduler: Scheduler
  readonly founders: readonly MemberId[]
  /** Without it a member is told who it is, and takes every message. */
  readonly handshakes: Handshakes | undefined
  readonly send: (host: Host, message: PeerMessage) => void
  readonly opened: (host: Host) => void
  /** Its process has stopped, or did not start. */
  readonly stopped: (host: Host, error: unknown) => void
  readonly stepped: (host: Host) => void
  /** The release that the member starts with. */
  readonly release: (id: MemberId) => number
  readonly watch: (host: Host) => Pick<MachineWorld, 'advanced' | 'executed'>
  readonly options: (host: Host) => Pick<NodeOptions, 'observer'>
}

/** Far more than in production, so that it shows within a second. */
const CLOCK_DRIFT = 0.03

/** A machine with a disk, on which a member runs between crashes. */
export class Host {
  readonly id: MemberId
  readonly #world: HostWorld
  readonly #random: SeededRandom
  #start: 'found' | 'join' | 'resume'
  #life = 0
  /** Each start begins a new life. Everything that is pending in the old one is dropped. */
  disk: SimulatedDisk
  machine: WatchedMachine
  node: RaftNode | undefined
  isUp = false
  isDamaged = false
  wasFlipped = false
  release = 1
  pausedUntil = 0
  /** Multiplies the duration of each operation of the disk. */
  slowness = 1
  /** Delays each turn of the loop. */
  busyMs = 0
  #clockOrigin = 0
  #clockRate = 1
  duringNextWrite: (() => void) | undefined

  constructor(world: HostWorld, id: MemberId, start: 'found' | 'join') {
    this.#world = world
    this.id = id
    this.#start = start
    this.#random = new SeededRandom(world.seed, `host ${id}`)
    this.disk = new SimulatedDisk(this.#diskOptions())
    this.machine = this.#newMachine()
  }

  #diskOptions(): { seed: number; turn: (operation: Operation) => Promise<void> } {
    return { seed: 0, turn: (operation) => this.#diskTurn(operation) }
  }

  #diskTurn(operation: Operation): Promise<void> {
    if (operation === 'write' && this.duringNextWrite) {
      this.#later(0, this.duringNextWrite)
      this.duringNextWrite = undefined
    }
    const ms = this.#world.profile.diskMs * (0.5 + this.#random.fraction()) * this.slowness
    return new Promise((resolve) => this.#later(ms, resolve))
  }

  /** Only in this life, and not during a pause: the operating system keeps what arrives meanwhile. */
  #later(ms: number, run: () => void): void {
    const life = this.#life
    const attempt = (): void => {
      const { scheduler } = this.#world
      if (life !== this.#life) return
      if (scheduler.now < this.pausedUntil) scheduler.after(this.pausedUntil - scheduler.now, attempt)
      else {
        run()
        this.#world.stepped(this)
      }
    }
    this.#world.scheduler.after(ms, attempt)
  }

  start(): void {
    if (this.isUp || this.isDamaged) return
    this.isUp = true
    this.#life++
    const life = this.#life
    this.release = this.#world.release(this.id)
    this.machine = this.#newMachine()
    this.#clockOrigin = this.#world.scheduler.now - this.#random.below(1_000_000)
    this.#clockRate = 1 + CLOCK_DRIFT * this.#random.pick([-1, 0, 1, 1])
    const isCurrent = (): boolean => life === this.#life
    const options = this.#options(isCurrent)
    const opening = this.#world.handshakes?.open(this, options) ?? openNode(options)
    opening.then(
      (node) => {
        if (!isCurrent()) return
        this.node = node
        this.#start = 'resume'
        node.onFailure = (error) => isCurrent() && this.#world.stopped(this, error)
        this.#world.opened(this)
      },
      (error: unknown) => {
        if (isCurrent()) this.#world.stopped(this, error)
      },
    )
  }

  #options(isCurrent: () => boolean): NodeOptions {
    const { profile, scheduler, founders, send } = this.#world
    const { snapshotEntries, keepEntries, maxApplyPerTurn, sliceBytes, requestTimeoutTicks, turnMs } = profile
    const { electionTicks, maxMessageBytes, maxInflightMessages } = profile
    return {
      group: groupOf(founders.length),
      id: this.id,
      start: this.#start,
      disk: this.disk,
      machine: this.machine,
      network: { send: (message) => isCurrent() && send(this, message) },
      loop: {
        soon: (work) => this.#later(turnMs + this.busyMs, work),
        every: (ms, work) => this.#every(ms, work),
      },
      clock: { wall: () => 0, monotonic: () => (scheduler.now - this.#clockOrigin) * this.#clockRate },
      random: this.#random,
      raft: { electionTicks, maxMessageBytes, maxInflightMessages, maxInflightBytes: 8000, maxApplyingBytes: 3000 },
      log: { segmentBytes: 8192, reserveBytes: 1024, sliceBytes },
      tickMs: TICK_MS,
      version: this.release,
      maxPendingCommands: 20,
      maxPendingBytes: 600,
      maxBatchCommands: 5,
      maxBatchBytes: 150,
      clockDrift: CLOCK_DRIFT,
      requestTimeoutTicks,
      maxTimeStepMs: 50,
      partRetryTicks: 3,
      maxPartAttempts: 6,
      partsInFlight: 3,
      roomRetryTicks: 2,
      snapshotAfterBytes: snapshotEntries * ENTRY_BYTES,
      keepBytes: keepEntries * ENTRY_BYTES,
      maxKeepBytes: 30 * ENTRY_BYTES,
      maxApplyPerTurn,
      ...this.#world.options(this),
    }
  }

  #newMachine(): WatchedMachine {
    const { restoreMs } = this.#world.profile
    return new WatchedMachine({
      ...this.#world.watch(this),
      secret: String(this.#random.below(2 ** 31)),
      restoring: () => (restoreMs > 0 ? new Promise((resolve) => this.#later(restoreMs, resolve)) : undefined),
    })
  }

  #every(ms: number, work: () => void): () => void {
    let ended = false
    const again = (): void => {
      if (ended) return
      work()
      this.#later(ms, again)
    }
    this.#later(ms * this.#random.fraction(), again)
    return () => {
      ended = true
    }
  }

  receive(message: PeerMessage): void {
    const { node } = this
    if (!node || !this.isUp) return
    if (this.#world.scheduler.now < this.pausedUntil) this.call(() => this.receive(message))
    else {
      if (this.#world.handshakes) this.#world.handshakes.receive(this, message)
      else node.receive(message)
      this.#world.stepped(this)
    }
  }

  /** Runs in this process, whether or not it has a node yet. */
  after(ms: number, run: () => void): void {
    if (this.isUp) this.#later(ms, run)
  }

  /** Calls the node from outside. False if no process is running. */
  call(act: (node: RaftNode) => void): boolean {
    if (!this.node || !this.isUp) return false
    this.#later(0, () => this.node && act(this.node))
    return true
  }

  crash(kind: CrashKind): void {
    if (!this.isUp) return
    this.isUp = false
    this.#life++
    this.node = undefined
    this.pausedUntil = 0
    const { capacityBytes } = this.disk
    this.disk = this.disk.crash(kind, this.#random.below(2 ** 31), this.#diskOptions())
    this.disk.capacityBytes = capacityBytes
  }

  /** Flips one bit on the disk while the process is down: often in the last write, where damage looks most like a torn one. */
  flip(): void {
    const names = this.disk.names().filter((name) => this.disk.content(name).length > 0)
    if (names.length === 0 || this.isUp) return
    const newest = this.#random.happens(0.4) ? names.findLast((name) => name.endsWith('.log')) : undefined
    const name = newest ?? this.#random.pick(names)
    const content = this.disk.content(name)
    const at = newest ? content.findLastIndex(Boolean) - this.#random.below(512) : this.#random.below(content.length)
    this.disk.flip(name, Math.max(0, at) * 8 + this.#random.below(8))
    this.wasFlipped = true
  }
}
