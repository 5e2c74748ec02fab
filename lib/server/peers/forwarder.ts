import type { RaftNode } from '../../raft/node/node.ts'
import { sleep, systemRuntime } from '../../runtime.ts'
import type { Answer, RequestKind } from '../../stores/raft/protocol.ts'
import { SocketLink } from '../../stores/raft/socket-link.ts'
import type { Ask } from '../connections.ts'
import { bare } from '../service.ts'
import type { Transport } from './transport.ts'

/** Together longer than an election. */
const TRIES = 40
const PAUSE_MS = 25
const SILENCE_MS = 6000
/** No try begins later: the client has gone, and a lock would be granted to nobody. */
const LAST_TRY_MS = 5000

/** Passes the requests of HTTP clients on to the leader, whole, so that any load balancer will do. */
export class Forwarder {
  readonly #node: RaftNode
  readonly #transport: Transport
  readonly #here: Ask
  #lead: number | undefined
  #address: string | undefined
  #link: SocketLink | undefined

  constructor(node: RaftNode, transport: Transport, here: Ask) {
    this.#node = node
    this.#transport = transport
    this.#here = here
  }

  /** Sends again only what was certainly not applied. */
  async ask(kind: RequestKind, body: Uint8Array): Promise<Answer> {
    const untilMs = systemRuntime.clock.monotonic() + LAST_TRY_MS
    for (let tries = 1; ; tries++) {
      this.follow()
      const link = this.#link
      const answer = await (link ? passOn(link, kind, body) : new Promise<Answer>((resolve) => this.#here(kind, body, resolve)))
      if (answer.outcome !== 'not-leader' || tries === TRIES || this.#node.group.members.length === 1) return answer
      await sleep(systemRuntime.timer, PAUSE_MS)
      if (systemRuntime.clock.monotonic() > untilMs) return answer
    }
  }

  /** What waits at a former leader is answered now. */
  follow(): void {
    const { id, lead, group } = this.#node
    const address = lead === id ? undefined : this.#transport.addressOf(lead)
    if (lead === this.#lead && address === this.#address) return
    this.#link?.reset(new Error('Another member leads'))
    this.#lead = lead
    this.#address = address
    this.#link = undefined
    if (address === undefined) return
    const { endpointAt } = this.#transport
    const endpoint = {
      ...endpointAt(address),
      // Anew for each connection: the authority may be exchanged under one leader.
      get tls() {
        return endpointAt(address).tls
      },
    }
    // A stale name may lead to anybody.
    this.#link = new SocketLink(endpoint, ({ clusterId, memberId }) =>
      clusterId === group.clusterId && memberId === lead ? undefined : new Error('This is not the leader'),
    )
  }
}

function passOn(link: SocketLink, kind: RequestKind, body: Uint8Array): Promise<Answer> {
  return new Promise((resolve) => {
    const cancel = systemRuntime.timer.after(SILENCE_MS, () => link.reset(new Error('The leader is silent')), 'background')
    link.send(kind, body, (answer) => {
      cancel()
      resolve(answer.outcome === 'unanswered' ? bare(answer.wasSent && kind === 'execute' ? 'unknown' : 'not-leader') : answer)
    })
  })
}
