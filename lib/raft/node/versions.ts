import type { LogIndex, MemberId, Term } from '../core/entry.ts'
import type { Network, VersionAnswer, VersionQuestion } from './ports.ts'

/** The version that a new group starts with, whatever its members know: all of them must start with the same state. */
export const FIRST_VERSION = 1

const UPGRADE =
  'It has skipped nothing, and its disk is intact. Upgrade this member to the release that the others run, and start it again.'

/** This member runs an older release than the group has agreed on, and stops. Check `code`. */
export class VersionUnknown extends Error {
  override readonly name = 'VersionUnknown'
  readonly code = 'VERSION_UNKNOWN'
  readonly needed: number
  readonly known: number

  constructor(where: string, { needed, known }: { readonly needed: number; readonly known: number }) {
    super(`${where} version ${needed} of the transitions, and this member knows them up to version ${known}. ${UPGRADE}`)
    this.needed = needed
    this.known = known
  }
}

/** The leader has read a command that this member can't read. To skip it would leave the two with different states. */
export class CommandUnknown extends Error {
  override readonly name = 'CommandUnknown'
  readonly code = 'VERSION_UNKNOWN'

  constructor(index: LogIndex) {
    super(`Entry ${index} of the log has a command that this member can’t read. ${UPGRADE}`)
  }
}

/** Throws `VersionUnknown` unless this release can apply the entry at `index`. */
export function assertVersionKnown(version: number, known: number, index: LogIndex): void {
  if (version > known) throw new VersionUnknown(`Entry ${index} of the log is to be applied by`, { needed: version, known })
}

/** What a leader decides by. */
export interface Leadership {
  readonly term: Term
  /** Including learners, which apply the same entries. */
  readonly members: () => readonly MemberId[]
  /** The version in force. */
  readonly inForce: number
}

export interface VersionPorts {
  readonly id: MemberId
  readonly network: Network
  /** The newest version of the transitions in this release, which also has all earlier ones. */
  readonly newest: number
  /** Ticks between two questions to the same member. */
  readonly askTicks: number
}

/**
 * Switches the group to a newer version of the transitions once every member knows it.
 *
 * Each entry carries a version, never a lower one than the entries before it, and every member applies it by that version. The first
 * entry with a higher version is the switch. A leader that knows a newer version than the one in force asks the other members, and
 * makes that entry when all have answered recently that they know it.
 *
 * A member may still be replaced by an older release a moment later, or a new member may run one. That does no harm: a member that
 * meets an unknown version stops before it applies the entry, restores the snapshot or answers the question, and says why.
 */
export class Versions {
  readonly #ports: VersionPorts
  readonly #answers = new Map<MemberId, { readonly newest: number; readonly tick: number }>()
  readonly #nextQuestionAt = new Map<MemberId, number>()
  #term = 0 as Term
  /** The highest version that this leader has put into an entry of its term. That entry may not be applied yet. */
  #stamped = 0
  #tick = 0

  constructor(ports: VersionPorts) {
    this.#ports = ports
  }

  /** On a leader: asks the members that have not answered yet, and, while a switch is possible, all members again. */
  tick(leadership: Leadership): void {
    this.#enter(leadership.term)
    this.#tick++
    const { id, network, askTicks, newest } = this.#ports
    const canSwitch = newest > leadership.inForce
    for (const to of leadership.members()) {
      const isKnown = this.#answers.has(to) && !canSwitch
      if (to === id || isKnown || this.#tick < (this.#nextQuestionAt.get(to) ?? 0)) continue
      this.#nextQuestionAt.set(to, this.#tick + askTicks)
      network.send({ type: 'VersionQuestion', from: id, to, term: leadership.term, inForce: leadership.inForce })
    }
  }

  handleQuestion({ from, term, inForce }: VersionQuestion): void {
    const { id, network, newest } = this.#ports
    if (inForce > newest)
      throw new VersionUnknown(`Member ${from} leads a group that works by`, { needed: inForce, known: newest })
    network.send({ type: 'VersionAnswer', from: id, to: from, term, newest })
  }

  handleAnswer({ from, term, newest }: VersionAnswer): void {
    if (term === this.#term) this.#answers.set(from, { newest, tick: this.#tick })
  }

  /** Whether to make an entry without commands, only to switch. */
  isDue(leadership: Leadership): boolean {
    if (this.#ports.newest <= leadership.inForce) return false
    return this.next(leadership) > Math.max(leadership.inForce, this.#stampedIn(leadership.term))
  }

  /** The version for the next entry. */
  next(leadership: Leadership): number {
    const highest = Math.max(leadership.inForce, this.#stampedIn(leadership.term))
    return highest < this.#ports.newest ? Math.max(highest, this.#knownByAll(leadership.members())) : highest
  }

  /** An entry with this version was proposed. */
  stamped(version: number): void {
    this.#stamped = Math.max(this.#stamped, version)
  }

  #knownByAll(members: readonly MemberId[]): number {
    const { id, newest, askTicks } = this.#ports
    let lowest = newest
    for (const member of members) {
      if (member === id) continue
      const answer = this.#answers.get(member)
      // Two questions without an answer: the member may be down, and come back with another release.
      if (!answer || this.#tick - answer.tick > 3 * askTicks) return 0
      lowest = Math.min(lowest, answer.newest)
    }
    return lowest
  }

  #stampedIn(term: Term): number {
    this.#enter(term)
    return this.#stamped
  }

  /** Entries that it proposed as the leader of an earlier term may never have been committed. */
  #enter(term: Term): void {
    if (term === this.#term) return
    this.#term = term
    this.#stamped = 0
    this.#answers.clear()
    this.#nextQuestionAt.clear()
  }
}
