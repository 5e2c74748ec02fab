import { type Entry, type MemberId, NONE, type Term } from '../core/entry.ts'
import type { RaftCore } from '../core/raft-core.ts'
import type { Ready, Role } from '../core/ready.ts'
import { type RaftStatus, transferTarget } from '../core/status.ts'
import type { LogWriter } from './log-writer.ts'

const MAX_BACK_OFF = 16
/** In election timeouts, if the others answer. */
const MAX_IN_THE_WAY = 25
/** More if they don't, for the disk may only be slow and they down: then no election ends. */
const MAX_IN_THE_WAY_UNHEARD = 75

/** Another voter has written all entries. With those that the leader can't bring up to date, such voters are a majority. */
function mayWriteWithout({ id, lastIndex, progress }: RaftStatus, among: 'all' | 'heard'): boolean {
  const others = progress.filter((each) => each.id !== id && !each.isLearner)
  const able = others.filter(({ match, recentActive, state }) =>
    recentActive ? match === lastIndex || state !== 'replicate' : among === 'all',
  )
  return able.some(({ match }) => match === lastIndex) && able.length > (others.length + 1) / 2
}

/** Whether this member leads, and who does otherwise, as of the last `Ready`. */
export class Office {
  readonly #core: RaftCore
  #role: Role = 'follower'
  #lead: MemberId = NONE
  #term: Term
  #canStamp = false
  /** To whom this member has handed over. Of use until it hears from the next leader. */
  #successor: MemberId = NONE
  #ticks = 0
  #termsWithoutLeader = 0
  /** For how long the others have committed more than this leader has written. */
  #behindTicks = 0
  /** And for how long they might have, under another leader. */
  #inTheWayTicks = 0

  constructor(core: RaftCore, term: Term) {
    this.#core = core
    this.#term = term
  }

  get role(): Role {
    return this.#role
  }

  get term(): Term {
    return this.#term
  }

  /** Whether this member leads and has applied an entry of its own term. Then it knows the latest stamp, and may make the next. */
  get canStamp(): boolean {
    return this.#canStamp
  }

  /** Whom a client should ask: the leader, or its successor while it hands over. A removed member soon knows of nobody. */
  get hint(): MemberId {
    return this.#core.isOutOfTouch ? NONE : this.#core.transferee || this.#lead || this.#successor
  }

  /** Returns whether the term, the role or the leader has changed. */
  follow({ hardState, softState }: Ready): boolean {
    const { term = this.#term } = hardState ?? {}
    const { role = this.#role, lead = this.#lead } = softState ?? {}
    if (role !== 'follower' || lead !== NONE) this.#successor = this.#core.transferee
    if (term === this.#term && role === this.#role && lead === this.#lead) return false
    this.#termsWithoutLeader = lead === NONE ? this.#termsWithoutLeader + Number(term !== this.#term) : 0
    this.#term = term
    this.#role = role
    this.#lead = lead
    this.#canStamp = false
    return true
  }

  /** The protocol's clock, which has to wait for disks that are slower than the election timeout. */
  tick(writer: LogWriter): void {
    if (this.#role === 'leader') this.#tickLeader(writer)
    // A member can't vote for itself while its disk is full, or has not taken its last vote.
    else if (!writer.isFull && (this.#lead !== NONE || !writer.isBusy)) this.#tickElection()
  }

  /** Each election gets twice the time of the one that failed: a voter's disk may be slow. */
  #tickElection(): void {
    const backOff = Math.min(MAX_BACK_OFF, 2 ** Math.max(0, this.#termsWithoutLeader - 1))
    if (++this.#ticks % backOff === 0) this.#core.tick()
  }

  /** It hands over soon to a majority that writes without it, and late to one that may: if that elects nobody, reads end too. */
  #tickLeader({ isFull, stalledTicks }: LogWriter): void {
    this.#core.tick()
    const { electionTicks } = this.#core
    const status = this.#core.status()
    const { id, commit, progress } = status
    this.#behindTicks = progress.some((each) => each.id === id && each.match < commit) ? this.#behindTicks + 1 : 0
    if (Math.min(this.#behindTicks, stalledTicks) > (isFull ? 0 : electionTicks)) this.handOver()
    this.#inTheWayTicks = stalledTicks > 0 && mayWriteWithout(status, 'all') ? this.#inTheWayTicks + 1 : 0
    const patience = mayWriteWithout(status, 'heard') ? MAX_IN_THE_WAY : MAX_IN_THE_WAY_UNHEARD
    if (Math.min(this.#inTheWayTicks, stalledTicks) > patience * electionTicks) this.handOver()
  }

  applied({ term }: Entry): void {
    if (this.#role === 'leader' && term === this.#term) this.#canStamp = true
  }

  /** Transfers the leadership, if this member has it and another can take it. */
  handOver(): void {
    if (this.#role !== 'leader' || this.#core.transferee !== NONE) return
    const to = transferTarget(this.#core.status())
    if (to !== undefined) this.#core.transferLeader(to)
  }
}
