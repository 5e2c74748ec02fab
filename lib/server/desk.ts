import type { GroupRecord } from '../raft/group/record.ts'
import { sleep, systemClock, systemRuntime } from '../runtime.ts'
import type { ServerHello } from '../stores/raft/protocol.ts'
import { type Ask, Connections } from './connections.ts'
import { Metrics } from './metrics.ts'
import { Forwarder } from './peers/forwarder.ts'
import { handOver } from './peers/succession.ts'
import { bare, type Member, serve } from './service.ts'
import { type ServerStatus, type Surroundings, statusOf } from './status.ts'

/** Shorter than a client's patience. */
const PAUSE_MS = 2000
const DRAIN_STEP_MS = 5
/** By then the member has answered every command but large ones. Their clients send them to the next leader. */
const MAX_DRAIN_MS = 6000

/** Where a running member meets its clients. */
export class Desk {
  readonly member: Member
  readonly connections: Connections
  readonly forwarder: Forwarder
  readonly #surroundings: Surroundings
  readonly #metrics = new Metrics()
  #awakeAtMs = systemClock.monotonic()
  #pausedMs = 0
  #revision: number
  #commandsUnderWay = 0
  #isClosed = false

  constructor(member: Member, surroundings: Surroundings) {
    this.member = member
    this.#surroundings = surroundings
    this.#revision = this.#group.revision
    this.connections = new Connections(this.#ask, () => this.#noticePause())
    this.forwarder = new Forwarder(member.node, surroundings.transport, this.#ask)
  }

  readonly #ask: Ask = (kind, body, done) => {
    if (this.#isClosed || this.#surroundings.transport.claimant) return done(bare('not-leader'))
    if (kind !== 'execute') return serve(this.member, { kind, body }, done)
    const sinceMs = systemClock.monotonic()
    this.#commandsUnderWay++
    serve(this.member, { kind, body }, (answer) => {
      this.#commandsUnderWay--
      this.#metrics.countCommand(answer.outcome, systemClock.monotonic() - sinceMs)
      done(answer)
    })
  }

  /** The node's own record is of long ago while it replays its log, and a removed member's address may be another's by now. */
  get #group(): GroupRecord {
    return this.#surroundings.transport.group ?? this.member.node.group
  }

  hello(): ServerHello {
    const group = this.#group
    const members = group.members.map(({ address }) => address)
    return {
      clusterId: group.clusterId,
      memberId: this.member.node.id,
      members,
      restoredAtMs: this.member.machine.grantsFromMs && group.foundedAtMs,
      restoredFrom: group.restoredFrom,
    }
  }

  status(): Promise<ServerStatus> {
    return statusOf(this.member, this.#surroundings)
  }

  async metrics(): Promise<string> {
    return this.#metrics.text(await this.status(), { connections: this.connections.size, waiters: this.member.waiters.size })
  }

  /** Several times a second. @returns for how long the process stood still before the last time: by now it knows who leads */
  look(): number {
    const pausedMs = this.#pausedMs
    const { revision } = this.#group
    this.#pausedMs = 0
    this.#noticePause()
    this.forwarder.follow()
    if (revision !== this.#revision) this.connections.announce(this.hello())
    this.#revision = revision
    return pausedMs
  }

  /**
   * After a pause the sockets hold requests that nobody waits for any more. Their deadlines have not passed if the cluster's time has
   * stood still too, and they would take locks for nobody. So they go with their connections.
   */
  #noticePause(): void {
    const nowMs = systemClock.monotonic()
    const ms = nowMs - this.#awakeAtMs
    this.#awakeAtMs = nowMs
    if (ms < PAUSE_MS) return
    this.connections.dropAll()
    this.#metrics.pauses++
    this.#pausedMs += ms
  }

  /** Takes no more requests, answers those that it has, and hands its leadership over. */
  async close(): Promise<void> {
    this.#isClosed = true
    const untilMs = systemClock.monotonic() + MAX_DRAIN_MS
    do await sleep(systemRuntime.timer, DRAIN_STEP_MS)
    while (this.#commandsUnderWay > 0 && systemClock.monotonic() < untilMs)
    await handOver(this.member.node, systemRuntime.timer)
    this.connections.dropAll()
  }
}
