import { type Entry, type MemberId, NONE, type Term } from '../core/entry.ts'
import type { RaftCore } from '../core/raft-core.ts'
import type { Ready, Role } from '../core/ready.ts'
import { transferTarget } from '../core/status.ts'

/** Whether this member leads, and who does otherwise, as of the last `Ready`. */
export class Office {
  readonly #core: RaftCore
  #role: Role = 'follower'
  #lead: MemberId = NONE
  #term: Term
  #canStamp = false
  /** To whom this member has handed over. Of use until it hears from the next leader. */
  #successor: MemberId = NONE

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

  /** Whom a client should ask: the leader, or its successor while it hands over. */
  get hint(): MemberId {
    return this.#core.transferee || this.#lead || this.#successor
  }

  /** Returns whether the term, the role or the leader has changed. */
  follow({ hardState, softState }: Ready): boolean {
    const { term = this.#term } = hardState ?? {}
    const { role = this.#role, lead = this.#lead } = softState ?? {}
    if (role !== 'follower' || lead !== NONE) this.#successor = this.#core.transferee
    if (term === this.#term && role === this.#role && lead === this.#lead) return false
    this.#term = term
    this.#role = role
    this.#lead = lead
    this.#canStamp = false
    return true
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
