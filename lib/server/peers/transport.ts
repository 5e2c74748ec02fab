import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import type { MemberId } from '../../raft/core/entry.ts'
import type { Hello, Listener, Peers } from '../../raft/group/peers.ts'
import type { GroupRecord } from '../../raft/group/record.ts'
import type { Network, PeerMessage } from '../../raft/node/ports.ts'
import { type Endpoint, get } from '../../stores/raft/endpoint.ts'
import { Problem } from '../http/problem.ts'
import type { ServerSettings } from '../options.ts'
import { askHello, headersOf, PEER_PATH, PEER_PROTOCOL, peerHelloIn, TO_HEADER } from './hello.ts'
import { readMessages } from './incoming.ts'
import { Outgoing } from './outgoing.ts'

/** The members' network. Each keeps a connection to each other one, also as a follower: an election then waits for no handshake. */
export class Transport implements Peers, Network {
  readonly members: readonly string[]
  readonly join: readonly string[]
  /** With this member's secret and certificate. */
  readonly endpointAt: (address: string) => Endpoint
  /**
   * A member of another cluster that has taken this lone server for one of its own: most likely its folder was lost, and it has founded a
   * cluster by mistake. It must serve nobody, also when the others have replaced it and call no more.
   */
  claimant: Hello | undefined
  onEnded: ((id: MemberId) => void) | undefined
  readonly outgoing: Map<MemberId, Outgoing> = new Map()
  #listener: Listener | undefined

  constructor({ members, join }: ServerSettings, endpointAt: (address: string) => Endpoint) {
    this.members = members
    this.join = join
    this.endpointAt = endpointAt
  }

  /** The newest record that this member has heard of. */
  get group(): GroupRecord | undefined {
    return this.#listener?.hello().group
  }

  listen(listener: Listener): void {
    this.#listener = listener
  }

  async ask(address: string, own?: Hello): Promise<Hello> {
    return await askHello(this.endpointAt(address), own)
  }

  addressOf(id: MemberId): string | undefined {
    return this.#listener?.addressOf(id)
  }

  send(message: PeerMessage): void {
    this.outgoing.get(message.to)?.send(message)
  }

  /** Follows the group's record, and looks whether the others are there. */
  ping(): void {
    const listener = this.#listener
    if (!listener) return
    const own = listener.hello()
    const others = own.group?.members.filter(({ diskId }) => diskId !== own.diskId) ?? []
    for (const [id, outgoing] of this.outgoing) {
      if (others.some((other) => other.id === id)) outgoing.ping()
      else if (this.outgoing.delete(id)) outgoing.close()
    }
    for (const { id, address, diskId } of others.filter((other) => !this.outgoing.has(other.id))) {
      const headers = { connection: 'upgrade', upgrade: PEER_PROTOCOL, [TO_HEADER]: diskId }
      const connect = () =>
        get(this.endpointAt(this.addressOf(id) ?? address), PEER_PATH, {
          headers: { ...headers, ...headersOf(listener.hello()) },
        })
      this.outgoing.set(id, new Outgoing({ connect, ended: () => this.onEnded?.(id) }))
    }
  }

  /** @throws Problem */
  answer(request: IncomingMessage): Hello {
    if (!this.#listener) throw new Problem('unavailable')
    const asker = peerHelloIn(request)
    // A newcomer would be added.
    return asker && !this.claimant ? this.#listener.answer(asker) : this.#listener.hello()
  }

  /** Another member's connection. @throws Problem unless it is of this cluster, and meant for this disk */
  accept(request: IncomingMessage, socket: Duplex): void {
    const [own, sender] = [this.answer(request), peerHelloIn(request)]
    if (sender?.group && own.group && this.#yields(own.group, sender.group)) this.claimant ??= sender
    if (!sender?.group || sender.group.clusterId !== own.group?.clusterId || request.headers[TO_HEADER] !== own.diskId)
      throw new Problem('stale')
    // It is back, so the way to it is open too.
    for (const { id, diskId } of sender.group.members) if (diskId === sender.diskId) this.outgoing.get(id)?.open()
    readMessages(socket, (message) => this.#listener?.receive(message, sender))
  }

  #yields({ clusterId, restoredFrom, members }: GroupRecord, other: GroupRecord): boolean {
    if (other.clusterId === clusterId || other.clusterId === restoredFrom) return false
    // A newcomer that was waiting may have asked before the others have called.
    const hasFoundedAlone = this.members.length <= 1 && this.join.length === 0
    return members.length <= (hasFoundedAlone ? 2 : 1)
  }

  close(): void {
    this.#listener = undefined
    for (const outgoing of this.outgoing.values()) outgoing.close()
    this.outgoing.clear()
  }
}
