import type { RaftNode } from '../raft/node/node.ts'
import { claimed, diskFull, noLeader, otherMembers, paused } from './mistakes.ts'
import type { ServerEvent } from './options.ts'
import { freeBytesIn, membersOf, otherLeader, type Surroundings } from './status.ts'

/** An election, or the replay of the log, is over by then. */
const SETTLED_LOOKS = 8

/** Tells the operator what has changed, once. */
export class Lookout {
  readonly #node: RaftNode
  readonly #surroundings: Surroundings
  readonly #report: (event: ServerEvent) => void
  #looks = 0
  #leader: string | undefined
  #looksWithoutLeader = 0
  #complaint: string | undefined
  #isClaimed = false
  #fullLooks = 0
  #writesGoTo: string | undefined

  constructor(node: RaftNode, surroundings: Surroundings, report: (event: ServerEvent) => void) {
    this.#node = node
    this.#surroundings = surroundings
    this.#report = report
  }

  look(pausedMs: number): void {
    if (pausedMs > 0) this.#report({ event: 'paused', message: paused(pausedMs, otherLeader(this.#node)) })
    if (this.#node.group.members.length > 1) this.#lookAtLeader()
    if (++this.#looks === SETTLED_LOOKS) this.#lookAtMembers()
    const { claimant } = this.#surroundings.transport
    if (claimant && !this.#isClaimed) this.#report({ event: 'members', message: claimed(claimant) })
    this.#isClaimed = claimant !== undefined
    void this.#lookAtDisk()
  }

  #lookAtLeader(): void {
    const members = membersOf(this.#node, this.#surroundings.transport)
    const leader = members.find(({ leads }) => leads)?.name
    if (leader !== undefined && leader !== this.#leader) this.#report({ event: 'leader', message: `${leader} leads.` })
    this.#leader = leader
    this.#looksWithoutLeader = leader === undefined ? this.#looksWithoutLeader + 1 : 0
    // The members in a log that is behind may have left long ago: their silence says nothing.
    const isBehind = (this.#surroundings.transport.group?.revision ?? 0) > this.#node.group.revision
    const isNewcomer = isBehind && !members.some(({ id }) => id === this.#node.id)
    const message = this.#looksWithoutLeader >= SETTLED_LOOKS ? noLeader(isNewcomer ? [] : members) : undefined
    if (message !== undefined && message !== this.#complaint) this.#report({ event: 'no-leader', message })
    this.#complaint = message
  }

  #lookAtMembers(): void {
    // The node's own record is of long ago while it replays its log.
    const { members, group = this.#node.group } = this.#surroundings.transport
    const given = members.toSorted().join(', ')
    const recorded = [...new Set(group.members.map(({ address }) => address))].sort().join(', ')
    if (given !== '' && given !== recorded) this.#report({ event: 'members', message: otherMembers(given, recorded) })
  }

  /** At the second look, when most leaders have handed over, and again when writes go elsewhere. */
  async #lookAtDisk(): Promise<void> {
    const { data, lack } = this.#surroundings
    const leader = otherLeader(this.#node)
    if (!lack) {
      if (this.#fullLooks >= 2) this.#report({ event: 'disk-free', message: `There is room in ${data} again. Writes go on.` })
      this.#fullLooks = 0
    } else if (++this.#fullLooks === 2 || (this.#fullLooks > 2 && leader !== this.#writesGoTo)) {
      this.#writesGoTo = leader
      const freeBytes = await freeBytesIn(data)
      this.#report({ event: 'disk-full', message: diskFull({ data, freeBytes, ...lack }, leader) })
    }
  }
}
