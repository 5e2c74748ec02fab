import { membersOf, type Snapshot } from '../core/configuration.ts'
import { type Entry, type HardState, type MemberId, NONE, type Term } from '../core/entry.ts'
import type { StableLog } from '../core/log.ts'
import type { ConfChange } from '../core/membership-change.ts'
import type { Message, MsgSnap, StorageResponse } from '../core/messages.ts'
import { RaftCore } from '../core/raft-core.ts'
import type { Ready, Role } from '../core/ready.ts'
import { type RaftStatus, transferTarget } from '../core/status.ts'
import type { GroupRecord } from '../group/record.ts'
import type { RaftLog } from '../log/log.ts'
import { type AppliedTo, Applier, installSnapshot, isBatch } from './applier.ts'
import type { Command } from './batch.ts'
import { ClusterTime } from './cluster-time.ts'
import { type Durable, LogWriter } from './log-writer.ts'
import { type NodeOptions, type NodeSettings, nodeSettings } from './options.ts'
import type { NodeObserver, PeerMessage } from './ports.ts'
import { type ChangeDone, type CommandDone, notExecuted, Proposals } from './proposals.ts'
import { type ReadDone, Reads } from './reads.ts'
import type { Answer } from './sessions.ts'
import { SnapshotReceiver, SnapshotSender, SnapshotTaker } from './snapshots.ts'
import { StableView } from './stable-view.ts'
import type { ReplicatedState } from './state.ts'
import { type Leadership, Versions } from './versions.ts'

/** What `openNode` has read from the disk. */
export interface NodeParts {
  readonly log: RaftLog
  readonly state: ReplicatedState
  readonly at: AppliedTo
  readonly hardState: HardState
}

/**
 * One member: the protocol, its log, its state machine, and the clients that wait for answers. Everything is persisted before it is
 * sent, and sent before a client is answered.
 *
 * Commands, messages and ticks only wake the loop; its next turn handles all of them as one batch. Turns go on during a write to the
 * disk. Commands that arrive meanwhile share the next entry, and the protocol's writes are joined into the next write.
 *
 * Callbacks are called during a turn, not during the call that they were passed to, except to refuse. They must not throw.
 */
export class RaftNode {
  readonly id: MemberId
  /** The durable log, for tests. */
  readonly durable: StableLog
  readonly #options: NodeOptions
  readonly #settings: NodeSettings
  readonly #log: RaftLog
  readonly #state: ReplicatedState
  readonly #core: RaftCore
  readonly #time: ClusterTime
  readonly #writer: LogWriter
  readonly #applier: Applier
  readonly #taker: SnapshotTaker
  readonly #sender: SnapshotSender
  readonly #receiver: SnapshotReceiver
  readonly #proposals: Proposals
  readonly #reads: Reads
  readonly #versions: Versions
  /** The data of received snapshots, kept as long as the protocol refers to them. */
  readonly #received = new WeakMap<Snapshot, readonly Uint8Array[]>()
  readonly #stopTicks: () => void
  #role: Role = 'follower'
  #lead: MemberId = NONE
  #term: Term
  /** Whether this member leads and has applied an entry of its own term. Then it knows the latest stamp, and may make the next. */
  #canStamp = false
  #tick = 0
  #scheduled = false
  #stopped = false
  #wasFull = false
  #failure: unknown
  /** Called once if this member can't continue: its disk has failed, or an invariant is broken. The process has to end. */
  onFailure: ((error: unknown) => void) | undefined

  constructor(options: NodeOptions, { log, state, at, hardState }: NodeParts) {
    const { id, network, loop, clock, random } = options
    const settings = nodeSettings(options)
    const failed = (error: unknown): void => this.#fail(error)
    this.id = id
    this.#options = options
    this.#settings = settings
    this.#log = log
    this.#state = state
    this.durable = new StableView(log)
    this.#core = new RaftCore({
      ...options.raft,
      id,
      log: this.durable,
      hardState,
      configuration: at.configuration,
      applied: at.index,
      fraction: () => random.fraction(),
      asyncStorageWrites: true,
    })
    this.#time = new ClusterTime(settings.maxTimeStepMs, clock.monotonic())
    this.#time.resetTo(state.timeMs)
    this.#term = hardState.term
    this.#applier = new Applier(
      {
        state,
        observer: this.#observer,
        changeConfiguration: (entry) => this.#core.applyConfChange(entry),
        applied: (entry, answers) => this.#onApplied(entry, answers),
        respond: (response) => this.#deliver(response),
      },
      at,
    )
    this.#writer = new LogWriter({
      log,
      install: (snapshot, follows) => this.#install(snapshot, follows),
      written: ({ responses }) => {
        for (const response of responses) this.#deliver(response)
      },
      changed: () => this.#wake(),
      failed,
    })
    const taken = (index: AppliedTo['index']): void => this.#observer.snapshotTaken?.(index)
    this.#taker = new SnapshotTaker({ log, settings, taken, failed })
    const ended = (to: MemberId, how: 'delivered' | 'failed'): void => {
      this.#core.reportSnapshot(to, how)
      this.#wake()
    }
    this.#sender = new SnapshotSender({ log, network, settings, ended, failed }, random.fraction())
    this.#receiver = new SnapshotReceiver({
      id,
      network,
      settings,
      complete: (message, pieces) => this.#receiveSnapshot(message, pieces),
    })
    this.#proposals = new Proposals(settings.maxPendingCommands)
    this.#reads = new Reads(random.fraction())
    this.#versions = new Versions({ id, network, newest: settings.version, askTicks: settings.versionTicks })
    this.#stopTicks = loop.every(settings.tickMs, () => this.#onTick())
    this.#wake()
  }

  get #observer(): NodeObserver {
    return this.#options.observer ?? NO_OBSERVER
  }

  /** Executes `command` once it is committed. Only the leader accepts commands; other members name the leader. */
  submit(command: Command, done: CommandDone): void {
    if (this.#stopped) {
      done(notExecuted('not-leader', NONE))
      return
    }
    if (this.#writer.isFull) {
      done(notExecuted('overloaded', this.#lead))
      return
    }
    this.#proposals.add(command, done)
    this.#wake()
  }

  /** Opens a session: the reply to the command is its id, eight bytes, little-endian. */
  openSession(done: CommandDone): void {
    this.submit({ session: 0, sequence: 0, acknowledged: 0, payload: NO_PAYLOAD }, done)
  }

  /** On any member. `done` may read the state machine during its call. */
  read(done: ReadDone): void {
    if (this.#stopped) {
      done(notExecuted('not-leader', NONE))
      return
    }
    this.#reads.add(done)
    this.#wake()
  }

  changeMembers(change: ConfChange, done: ChangeDone): void {
    if (this.#stopped) {
      done(notExecuted('not-leader', NONE))
      return
    }
    this.#guard(() => this.#proposals.proposeChange(this.#core, change, { deadline: this.#deadline(), done }))
    this.#wake()
  }

  transferLeadership(to: MemberId): void {
    if (this.#stopped) return
    this.#guard(() => this.#core.transferLeader(to))
    this.#wake()
  }

  receive(message: PeerMessage): void {
    if (this.#stopped) return
    this.#guard(() => {
      if (message.type === 'SnapshotPart') this.#receiver.handle(message)
      else if (message.type === 'SnapshotPartResp') this.#sender.handle(message)
      else if (message.type === 'VersionQuestion') this.#versions.handleQuestion(message)
      else if (message.type === 'VersionAnswer') this.#versions.handleAnswer(message)
      else this.#core.step(message)
    })
    this.#wake()
  }

  status(): RaftStatus {
    return this.#core.status()
  }

  /** As of the last applied entry. */
  get group(): GroupRecord {
    return this.#state.group
  }

  get applied(): AppliedTo {
    return this.#applier.at
  }

  /** The version of the transitions in force, as of the last applied entry. */
  get version(): number {
    return this.#state.version
  }

  get failure(): unknown {
    return this.#failure
  }

  /** Answers the waiting clients, with `unknown` where the outcome is unknown. Closes the log after the last write. */
  async stop(): Promise<void> {
    this.#end()
    await this.#log.close()
  }

  #end(): void {
    if (this.#stopped) return
    this.#stopped = true
    this.#stopTicks()
    this.#writer.stop()
    this.#sender.dropAll()
    this.#proposals.stop()
    this.#reads.stop()
  }

  #fail(error: unknown): void {
    if (this.#stopped) return
    this.#failure = error
    this.#end()
    this.onFailure?.(error)
  }

  #guard(work: () => void): void {
    try {
      work()
    } catch (error) {
      this.#fail(error)
    }
  }

  #wake(): void {
    if (this.#scheduled || this.#stopped) return
    this.#scheduled = true
    this.#options.loop.soon(() => {
      this.#scheduled = false
      if (!this.#stopped) this.#guard(() => this.#turn())
    })
  }

  #deadline(): number {
    return this.#tick + this.#settings.requestTimeoutTicks
  }

  #onTick(): void {
    if (this.#stopped) return
    this.#tick++
    this.#guard(() => {
      this.#time.observe(this.#options.clock.monotonic())
      // A member that can't write can't vote for itself either, so it starts no election.
      if (!this.#writer.isFull || this.#role === 'leader') this.#core.tick()
      this.#sender.tick()
      if (this.#canStamp) this.#versions.tick(this.#leadership)
      this.#proposals.expire(this.#tick)
      this.#reads.expire(this.#tick, this.#lead)
      this.#handleFullDisk()
    })
    this.#wake()
  }

  /** While the disk is full, a leader transfers its leadership, and the queued commands are refused. Reads are still answered. */
  #handleFullDisk(): void {
    const { isFull } = this.#writer
    if (isFull !== this.#wasFull) this.#observer.full?.(isFull)
    this.#wasFull = isFull
    if (!isFull) return
    this.#proposals.refuseQueued('overloaded', this.#lead)
    const to = this.#role === 'leader' ? transferTarget(this.#core.status()) : undefined
    if (to !== undefined) this.#core.transferLeader(to)
    this.#writer.retry()
  }

  #turn(): void {
    this.#time.observe(this.#options.clock.monotonic())
    // First, since this member may have been elected after the last turn, and then may not stamp yet.
    this.#handleReadys()
    this.#propose()
    this.#reads.request(this.#core, { deadline: this.#deadline(), lead: this.#lead })
    this.#handleReadys()
    this.#applier.run(this.#settings.maxApplyPerTurn)
    this.#handleReadys()
    if (this.#applier.hasWork) this.#wake()
    if (this.#applier.isPaused) return
    this.#reads.serve(this.#applier.at.index, this.#state.timeMs)
    if (!this.#writer.isInstalling) this.#taker.takeIfDue({ ...this.#applier.at, pieces: () => this.#state.snapshot() })
  }

  /** Proposes all queued commands. During a write the leader waits for more of them, until there are enough for an entry. */
  #propose(): void {
    const { maxBatchBytes } = this.#settings
    const isLeader = this.#role === 'leader'
    if (isLeader && !this.#canStamp) return
    if (isLeader && this.#writer.isBusy && this.#proposals.queuedBytes < maxBatchBytes) return
    if (!this.#proposals.hasQueued && !(isLeader && (this.#isTimeDue() || this.#versions.isDue(this.#leadership)))) return
    const version = this.#versions.next(this.#leadership)
    const stamp = { timeMs: this.#time.ms, version, maxBatchBytes, deadline: this.#deadline() }
    if (this.#proposals.hasQueued) this.#proposals.propose(this.#core, stamp)
    else this.#proposals.proposeTime(this.#core, stamp)
    this.#versions.stamped(version)
  }

  get #leadership(): Leadership {
    return { term: this.#term, members: () => membersOf(this.#applier.at.configuration), inForce: this.#state.version }
  }

  /** Whether something is due to expire and no pending entry will advance the time. */
  #isTimeDue(): boolean {
    if (this.#applier.isPaused || this.#proposals.hasPending) return false
    const dueAtMs = this.#state.dueAtMs
    return dueAtMs !== undefined && dueAtMs <= this.#time.ms
  }

  #handleReadys(): void {
    while (this.#core.hasReady()) this.#handleReady(this.#core.ready())
  }

  /** As `Ready` states it for asynchronous storage. */
  #handleReady(ready: Ready): void {
    if (ready.hardState && ready.hardState.term !== this.#term) {
      this.#term = ready.hardState.term
      this.#canStamp = false
    }
    if (ready.softState) this.#changeRole(ready.softState.role, ready.softState.lead)
    for (const message of ready.messages) this.#send(message)
    if (ready.storageAppend) this.#writer.enqueue(ready.storageAppend)
    if (ready.storageApply) this.#applier.enqueue(ready.storageApply)
    for (const readState of ready.readStates) this.#reads.handleReadState(readState)
  }

  #onApplied(entry: Entry, answers: readonly Answer[]): void {
    if (!this.#canStamp && isBatch(entry)) this.#time.resetTo(this.#state.timeMs)
    if (this.#role === 'leader' && entry.term === this.#term) this.#canStamp = true
    this.#proposals.applied(entry, answers, this.#lead)
  }

  #changeRole(role: Role, lead: MemberId): void {
    if (this.#role === 'leader' && role !== 'leader') this.#sender.dropAll()
    if (role !== this.#role || lead !== this.#lead) this.#reads.leaderChanged(lead)
    if (role !== 'leader') this.#canStamp = false
    this.#role = role
    this.#lead = lead
  }

  #send(message: Message): void {
    if (message.type === 'MsgSnap') this.#sender.begin(message)
    else this.#options.network.send(message)
  }

  #deliver(response: Message | StorageResponse): void {
    if (response.to === this.id) this.#core.step(response)
    else this.#send(response as Message)
    this.#wake()
  }

  #receiveSnapshot(message: MsgSnap, pieces: readonly Uint8Array[]): void {
    this.#received.set(message.snapshot, pieces)
    this.#core.step(message)
  }

  async #install(snapshot: Snapshot, follows: Durable): Promise<void> {
    await this.#taker.idle()
    const pieces = this.#received.get(snapshot)
    await installSnapshot({ log: this.#log, applier: this.#applier, pieces }, snapshot, follows)
    this.#time.resetTo(this.#state.timeMs)
    this.#proposals.snapshotInstalled(snapshot.index)
  }
}

const NO_OBSERVER: NodeObserver = Object.freeze({})
const NO_PAYLOAD = new Uint8Array(0)
