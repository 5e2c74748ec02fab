import { isSoleVoter, membersOf } from '../core/configuration.ts'
import { type Entry, type HardState, type MemberId, NONE } from '../core/entry.ts'
import type { StableLog } from '../core/log.ts'
import type { ConfChange } from '../core/membership-change.ts'
import type { Message, StorageResponse } from '../core/messages.ts'
import { RaftCore } from '../core/raft-core.ts'
import type { Ready } from '../core/ready.ts'
import type { RaftStatus } from '../core/status.ts'
import type { GroupRecord } from '../group/record.ts'
import type { RaftLog } from '../log/log.ts'
import { Admission } from './admission.ts'
import { type AppliedTo, Applier, isBatch } from './applier.ts'
import { Callbacks } from './callbacks.ts'
import { ClusterTime } from './cluster-time.ts'
import { Office } from './office.ts'
import { type NodeOptions, type NodeSettings, nodeSettings } from './options.ts'
import { type Answer, type ChangeDone, type CommandDone, notExecuted } from './outcomes.ts'
import type { NodeObserver, PeerMessage } from './ports.ts'
import { type ReadDone, Reads } from './reads.ts'
import { LogRoom } from './room/room.ts'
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
 * Callbacks are called during a turn, not during the call that they were passed to, except to refuse. What they throw is reported.
 */
export class RaftNode {
  readonly id: MemberId
  /** The durable log, for tests. */
  readonly durable: StableLog
  readonly #options: NodeOptions
  readonly #settings: NodeSettings
  readonly #state: ReplicatedState
  readonly #core: RaftCore
  readonly #time: ClusterTime
  readonly #room: LogRoom
  readonly #applier: Applier
  readonly #admission: Admission
  readonly #office: Office
  readonly #callbacks: Callbacks
  readonly #reads: Reads
  readonly #versions: Versions
  readonly #stopTicks: () => void
  #tick = 0
  #scheduled = false
  #stopped = false
  #failure: unknown
  /** Called once if this member can't continue: its disk has failed, or an invariant is broken. The process has to end. */
  onFailure: ((error: unknown) => void) | undefined

  constructor(options: NodeOptions, { log, state, at, hardState }: NodeParts) {
    const { id, network, loop, clock, random } = options
    const settings = nodeSettings(options)
    this.id = id
    this.#options = options
    this.#settings = settings
    this.#callbacks = new Callbacks(options.observer)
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
    this.#time = new ClusterTime(settings, clock.monotonic())
    this.#time.resetTo(state.timeMs)
    this.#office = new Office(this.#core, hardState.term)
    this.#applier = new Applier(
      {
        state,
        clock,
        observer: this.#observer,
        changeConfiguration: (entry) => this.#core.applyConfChange(entry),
        applied: (entry, answers) => this.#onApplied(entry, answers),
        respond: (response) => this.#deliver(response),
      },
      at,
    )
    this.#room = new LogRoom({
      log,
      state,
      network,
      settings,
      random,
      core: this.#core,
      applier: this.#applier,
      observer: this.#observer,
      deliver: (message) => this.#deliver(message),
      installed: (index) => this.#onInstalled(index),
      changed: () => this.#wake(),
      failed: (error) => this.#fail(error),
    })
    const lead = (): MemberId => (this.#stopped ? NONE : this.#office.hint)
    this.#admission = new Admission({ core: this.#core, clock, settings, limits: state.group.limits, lead })
    this.#reads = new Reads(random.fraction())
    this.#versions = new Versions({ id, network, newest: settings.version, askTicks: settings.versionTicks })
    this.#stopTicks = loop.every(settings.tickMs, () => this.#onTick())
    this.#wake()
  }

  get #observer(): NodeObserver {
    return this.#callbacks.observer
  }

  /** Executes `command` once it is committed. Only the leader accepts commands; other members name the leader. */
  submit(command: Uint8Array, done: CommandDone, timeoutMs?: number): void {
    const answer = this.#callbacks.safe(done)
    if (this.#stopped) answer(notExecuted('not-leader', NONE))
    else if (this.#room.writer.isFull) answer(notExecuted('disk-full', this.#office.hint))
    else this.#admission.add(command, answer, timeoutMs)
    this.#wake()
  }

  /** On any member. `done` may read the state machine during its call. */
  read(done: ReadDone): void {
    const answer = this.#callbacks.safe(done)
    if (this.#stopped) answer(notExecuted('not-leader', NONE))
    else this.#reads.add(answer)
    this.#wake()
  }

  /** For `Roster`, which decides whether a change is wise. */
  changeMembers(change: ConfChange, done: ChangeDone): void {
    const answer = this.#callbacks.safe(done)
    if (this.#stopped) answer(notExecuted('not-leader', NONE))
    else this.#guard(() => this.#admission.proposeChange(change, answer))
    this.#wake()
  }

  transferLeadership(to: MemberId): void {
    if (this.#stopped) return
    this.#guard(() => this.#core.transferLeader(to))
    this.#wake()
  }

  /** To the voter that has most of the log. */
  handOver(): void {
    if (!this.#stopped) this.#guard(() => this.#office.handOver())
    this.#wake()
  }

  /** The leader's process has ended: vote for another at once, and with `stand`, ask for the votes. */
  forgetLeader({ stand }: { readonly stand: boolean }): void {
    if (this.#stopped) return
    this.#guard(() => (stand && this.#canWrite ? this.#core.campaign() : this.#core.forgetLeader()))
    this.#wake()
  }

  /** Whom a client should ask; 0 if nobody is known to lead. */
  get lead(): MemberId {
    return this.#office.hint
  }

  get term(): number {
    return this.#office.term
  }

  /** For `Gate`, which decides whose messages count. */
  receive(message: PeerMessage): void {
    if (this.#stopped) return
    this.#guard(() => {
      if (message.type === 'SnapshotPart' || message.type === 'SnapshotPartResp') this.#room.handle(message)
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

  /** The cluster time as this member counts it. Unlike what a leader tells with a read, it is no bound. */
  get timeMs(): number {
    return this.#time.ms
  }

  /** For how long a write has been under way. */
  get stalledMs(): number {
    return this.#room.writer.stalledTicks * this.#settings.tickMs
  }

  get failure(): unknown {
    return this.#failure
  }

  /** Answers the waiting clients, with `unknown` where the outcome is unknown. Resolves when all files are closed. */
  async stop(): Promise<void> {
    this.#end()
    await this.#room.close()
  }

  #end(): void {
    if (this.#stopped) return
    this.#stopped = true
    this.#stopTicks()
    this.#room.stop()
    this.#admission.stop()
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

  #readClock(): void {
    const { clock } = this.#options
    const pausedMs = this.#time.observe(clock.monotonic(), clock.wall())
    if (pausedMs > 0) this.#observer.paused?.(pausedMs)
  }

  /** False while the disk is full, or a write has taken longer than an election timeout. */
  get #canWrite(): boolean {
    return !this.#room.writer.isFull && this.#room.writer.stalledTicks <= this.#core.electionTicks
  }

  #onTick(): void {
    if (this.#stopped) return
    this.#tick++
    this.#guard(() => {
      this.#readClock()
      this.#office.tick(this.#room.writer)
      this.#room.tick()
      if (this.#office.canStamp) this.#versions.tick(this.#leadership)
      this.#options.onTick?.()
      this.#admission.expire(this.#office.role !== 'leader')
      this.#reads.expire(this.#tick, this.#office.hint)
      if (this.#room.writer.isFull) this.#admission.refuseQueued('disk-full')
    })
    this.#wake()
  }

  #turn(): void {
    this.#readClock()
    // A sole voter has nobody to wait for.
    const isAboutToLead = this.#office.role !== 'leader' && this.#canWrite && isSoleVoter(this.#applier.at.configuration, this.id)
    if (isAboutToLead && this.#office.role === 'follower') this.#core.campaign()
    // First, since this member may have been elected after the last turn, and then may not stamp yet.
    this.#handleReadys()
    if (this.#office.role === 'leader' || !isAboutToLead) this.#request()
    this.#handleReadys()
    this.#applier.run(this.#settings.maxApplyPerTurn, this.#settings.maxApplyMs)
    this.#handleReadys()
    if (this.#applier.hasWork) this.#wake()
    if (this.#applier.isPaused) return
    const awaitsStamp = this.#office.role === 'leader' && this.#time.isVague && this.#canWrite
    if (!awaitsStamp) this.#reads.serve(this.#applier.at.index, this.#time.told)
    this.#room.tidy()
  }

  /** Passes what the clients ask for to the protocol. */
  #request(): void {
    if (this.#office.role !== 'leader' || this.#core.transferee !== NONE) this.#admission.refuseQueued('not-leader')
    else if (this.#office.canStamp) this.#propose()
    this.#reads.request(this.#core, { deadline: this.#tick + this.#settings.requestTimeoutTicks, lead: this.#office.hint })
  }

  /** One entry in a turn. During a write the leader waits for more commands, until there are enough for an entry. */
  #propose(): void {
    if (this.#room.writer.isBusy && !(this.#admission.hasFullBatch && this.#canWrite)) return
    if (!this.#admission.hasQueued && !this.#isTimeDue() && !this.#versions.isDue(this.#leadership)) return
    const version = this.#versions.next(this.#leadership)
    const index = this.#admission.propose({ timeMs: this.#time.ms, version })
    if (this.#admission.hasQueued) this.#wake()
    if (index === undefined) return
    this.#time.stamped(index)
    this.#versions.stamped(version)
  }

  get #leadership(): Leadership {
    return { term: this.#office.term, members: () => membersOf(this.#applier.at.configuration), inForce: this.#state.version }
  }

  /** Whether something is due to expire, or the time can't be told well, and no pending entry will advance the time. */
  #isTimeDue(): boolean {
    if (this.#applier.isPaused || this.#time.hasPending) return false
    const dueAtMs = this.#state.dueAtMs
    return this.#time.isVague || (dueAtMs !== undefined && dueAtMs <= this.#time.ms)
  }

  #handleReadys(): void {
    while (this.#core.hasReady()) this.#handleReady(this.#core.ready())
  }

  /** As `Ready` states it for asynchronous storage. */
  #handleReady(ready: Ready): void {
    if (this.#office.follow(ready)) {
      this.#room.leaderChanged()
      this.#time.forgetStamps()
      this.#reads.leaderChanged(this.#office.hint)
    }
    for (const message of ready.messages) this.#send(message)
    if (ready.storageAppend) this.#room.writer.enqueue(ready.storageAppend)
    if (ready.storageApply) this.#applier.enqueue(ready.storageApply)
    for (const readState of ready.readStates) this.#reads.handleReadState(readState)
  }

  #onApplied(entry: Entry, answers: readonly Answer[]): void {
    if (!this.#office.canStamp && isBatch(entry)) this.#time.resetTo(this.#state.timeMs)
    this.#time.committed(entry.index)
    this.#office.applied(entry)
    this.#admission.applied(entry, answers)
  }

  #send(message: Message): void {
    if (message.type === 'MsgSnap') this.#room.send(message)
    else this.#options.network.send(message)
  }

  #deliver(response: Message | StorageResponse): void {
    if (response.to === this.id) this.#core.step(response)
    else this.#send(response as Message)
    this.#wake()
  }

  #onInstalled(index: AppliedTo['index']): void {
    this.#time.resetTo(this.#state.timeMs)
    this.#admission.snapshotInstalled(index)
  }
}
