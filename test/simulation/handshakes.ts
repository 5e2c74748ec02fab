import type { Hello, Listener, Peers } from '../../lib/raft/group/peers.ts'
import { type MemberNode, openMember } from '../../lib/raft/node/member.ts'
import type { NodeOptions } from '../../lib/raft/node/options.ts'
import type { PeerMessage } from '../../lib/raft/node/ports.ts'
import type { Host } from './host.ts'
import { clone } from './network.ts'
import { verify } from './violation.ts'
import type { World } from './world.ts'

const TIMEOUT_MS = 25

/** The transport of worlds whose members are not told who they are. A host's address is its number. */
export class Handshakes {
  /** Of hosts that take over another's name. */
  readonly names = new Map<number, string>()
  /** What each member said when it first had a seat: the oldest hello that a connection can have. */
  readonly seated = new Map<number, Hello>()
  readonly #world: World
  /** By disk, which is another object in each life of a host. */
  readonly #listeners = new WeakMap<object, Listener>()

  constructor(world: World) {
    this.#world = world
  }

  nameOf({ id }: Host): string {
    return this.names.get(id) ?? `m${id}`
  }

  listenerOf(host: Host): Listener | undefined {
    return this.#listeners.get(host.disk)
  }

  async open(host: Host, options: NodeOptions): Promise<MemberNode> {
    const own = { name: undefined, defaultName: this.nameOf(host), address: String(host.id) }
    const node = await openMember({ ...options, ...own, founding: { timeMs: 0 }, peers: this.#peers(host) })
    verify(node.id === host.id, () => `the disk of host ${host.id} takes the seat of member ${node.id}`)
    const [first] = this.seated.values()
    verify(!first || first.group?.clusterId === node.group.clusterId, () => `member ${host.id} is in a second cluster`)
    if (!this.seated.has(host.id)) this.seated.set(host.id, this.#listeners.get(options.disk)?.hello() as Hello)
    return node
  }

  receive(host: Host, message: PeerMessage): void {
    const sender = this.seated.get(message.from)
    if (sender) this.listenerOf(host)?.receive(message, sender)
  }

  #peers(host: Host): Peers {
    const { hosts, profile } = this.#world
    const { disk } = host
    return {
      // The operator keeps the list up to date.
      get members() {
        return Array.from({ length: Math.max(profile.founders, hosts.length) }, (_, i) => String(i + 1))
      },
      listen: (listener) => this.#listeners.set(disk, listener),
      ask: (address, own) => this.#ask(host, hosts[Number(address) - 1] as Host, own),
    }
  }

  #ask(from: Host, to: Host, own: Hello): Promise<Hello> {
    const { network, scheduler } = this.#world
    const [{ disk }, deadline] = [from, scheduler.now + TIMEOUT_MS]
    const carry = (one: Host, other: Host, arrive: () => void): void =>
      network.carry(one.id, other.id, () => other.after(0, () => from.disk === disk && scheduler.now < deadline && arrive()))
    return new Promise((resolve, reject) => {
      from.after(TIMEOUT_MS, () => reject('timed out'))
      carry(from, to, () => {
        const answer = this.listenerOf(to)?.answer(clone(own))
        if (answer) carry(to, from, () => resolve(clone(answer)))
      })
    })
  }
}
