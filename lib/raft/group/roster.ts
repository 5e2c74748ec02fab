import { isJoint } from '../core/configuration.ts'
import { type MemberId, NO_INDEX, NONE } from '../core/entry.ts'
import type { ConfChange } from '../core/membership-change.ts'
import type { RaftStatus } from '../core/status.ts'
import type { RaftNode } from '../node/node.ts'
import { type ChangeOutcome, notExecuted } from '../node/outcomes.ts'
import { dueChange, type LeaderView, removal, replacement, welcome } from './changes.ts'
import { Gate } from './gate.ts'
import type { Hello, Peers } from './peers.ts'

/** A learner has caught up if it has what was committed at most this many ticks ago. */
const LAG_TICKS = 10

/** Owns the group's record: every change of it is proposed here, by the leader, one at a time. */
export class Roster {
  readonly #node: RaftNode
  readonly #gate: Gate
  /** Who has asked since the last tick, by disk id. They ask again until they have what they need. */
  readonly #askers = new Map<string, Hello>()
  #recentCommit = NO_INDEX
  #tick = 0

  constructor(node: RaftNode, own: Hello, peers: Peers) {
    this.#node = node
    this.#gate = new Gate(own, { node, peers, asked: (asker) => this.#askers.set(asker.diskId, asker) })
    peers.listen(this.#gate)
  }

  /** `changed`: it no longer counts. It stops as soon as the others can do without it. */
  remove(name: string): Promise<ChangeOutcome> {
    return this.#request((view) => removal(view, name))
  }

  /** `changed`: the successor is learning. Once it has caught up, one joint change puts it in the other's place. */
  replace(name: string, by: Hello): Promise<ChangeOutcome> {
    return this.#request((view) => replacement(view, name, by))
  }

  tick(): void {
    this.#gate.tick()
    const status = this.#node.status()
    if (this.#tick++ % LAG_TICKS === 0) this.#recentCommit = status.commit
    const askers = [this.#gate.hello(), ...this.#askers.values()]
    this.#askers.clear()
    if (status.role !== 'leader' || isChanging(status)) return
    const view = this.#view(status)
    const change = dueChange(view) ?? askers.map((asker) => welcome(view, asker)).find(Boolean)
    // If it fails, it is still due at a later tick.
    if (change) this.#node.changeMembers(change, () => undefined)
  }

  async #request(decide: (view: LeaderView) => ConfChange | string): Promise<ChangeOutcome> {
    const status = this.#node.status()
    if (status.role !== 'leader') return notExecuted('not-leader', status.lead)
    const change = isChanging(status)
      ? 'Another change of members or of the leader is under way. Try again.'
      : decide(this.#view(status))
    if (typeof change === 'string') return { outcome: 'refused', reason: change }
    return await new Promise((resolve) => this.#node.changeMembers(change, resolve))
  }

  #view({ id, configuration, progress }: RaftStatus): LeaderView {
    const hears = (other: MemberId): boolean => this.#gate.hears(other)
    const hasCaughtUp = (other: MemberId): boolean =>
      hears(other) && progress.some((each) => each.id === other && each.state === 'replicate' && each.match >= this.#recentCommit)
    return { id, group: this.#node.group, configuration, hears, hasCaughtUp }
  }
}

/** Otherwise the applied record is the latest, and the next one may be derived from it. */
const isChanging = ({ pendingConfIndex, applied, configuration, transferee }: RaftStatus): boolean =>
  pendingConfIndex > applied || isJoint(configuration) || transferee !== NONE
