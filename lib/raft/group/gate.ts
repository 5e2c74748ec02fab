import type { MemberId } from '../core/entry.ts'
import type { RaftNode } from '../node/node.ts'
import type { PeerMessage } from '../node/ports.ts'
import { removed } from './failure.ts'
import { addressesOf, askAll, type Hello, type Listener, type Peers } from './peers.ts'
import { type GroupRecord, memberOf, newer } from './record.ts'

export interface GatePorts {
  readonly node: RaftNode
  readonly peers: Peers
  /** A process of this cluster, or of none, has asked. */
  readonly asked: (asker: Hello) => void
}

/** After this many ticks without a message a member counts as silent. */
const SILENT_TICKS = 10

/**
 * Stands between the transport and the node, and lets through only what a recorded disk of this cluster sends to this member.
 *
 * It goes by the newest record that it has seen, the sender's included: a member that is behind must follow a leader that was added
 * meanwhile. That is safe, since a record is shown only once it is committed.
 */
export class Gate implements Listener {
  readonly #ports: GatePorts
  readonly #own: Hello
  readonly #heardAt = new Map<MemberId, number>()
  /** By disk id: what members have said themselves. If all have moved, there is no leader to record it. */
  readonly #addresses = new Map<string, string>()
  #group: GroupRecord
  #tick = 0
  #isAsking = false

  constructor(own: Hello, ports: GatePorts) {
    this.#own = own
    this.#ports = ports
    this.#group = newer(ports.node.group, own.group ?? ports.node.group)
  }

  hello(): Hello {
    return { ...this.#own, group: this.#group }
  }

  answer(asker: Hello): Hello {
    if (!asker.group || this.#meet(asker)) this.#ports.asked(asker)
    return this.hello()
  }

  receive(message: PeerMessage, sender: Hello): void {
    const { node } = this.#ports
    if (message.to !== node.id || message.from === node.id || !this.#learn(sender.group)) return
    if (memberOf(this.#group, message.from)?.diskId !== sender.diskId) return
    // Who hears nobody sends these all the time.
    if (message.type !== 'MsgPreVote') this.#heardAt.set(message.from, this.#tick)
    node.receive(message)
  }

  addressOf(id: MemberId): string | undefined {
    const member = memberOf(this.#group, id)
    return member && (this.#addresses.get(member.diskId) ?? member.address)
  }

  hears(id: MemberId): boolean {
    return id === this.#ports.node.id || this.#tick - (this.#heardAt.get(id) ?? Number.NEGATIVE_INFINITY) <= SILENT_TICKS
  }

  /**
   * No leader sends anything to a removed member, or to a new address. So whoever hears none, or has moved, asks around.
   *
   * @throws MemberFailure if this member was removed.
   */
  tick(): void {
    const { node } = this.#ports
    this.#learn(node.group)
    const recorded = memberOf(this.#group, node.id)
    if (!recorded) throw removed(this.#own.name, this.#group.clusterId)
    if (++this.#tick % SILENT_TICKS !== 0 || this.#isAsking) return
    if (!this.hears(node.status().lead) || recorded.address !== this.#own.address) void this.#askAround()
  }

  async #askAround(): Promise<void> {
    const { peers } = this.#ports
    this.#isAsking = true
    const { answers } = await askAll(peers, [...addressesOf(peers, this.#group), ...this.#addresses.values()], this.hello())
    this.#isAsking = false
    for (const answer of answers) this.#meet(answer)
  }

  #meet({ group, diskId, address }: Hello): boolean {
    const isOurs = this.#learn(group)
    if (isOurs) this.#addresses.set(diskId, address)
    return isOurs
  }

  /** False unless the record is this cluster's. */
  #learn(group: GroupRecord | undefined): boolean {
    if (group?.clusterId !== this.#group.clusterId) return false
    if (group.revision <= this.#group.revision) return true
    for (const { id, diskId, address } of this.#group.members)
      if (memberOf(group, id)?.address !== address) this.#addresses.delete(diskId)
    this.#group = group
    return true
  }
}
