import { isAlonceError } from '../../errors.ts'
import { emitWarning } from '../../events.ts'
import type { Answer, ServerHello, Unanswered } from './protocol.ts'

const MAX_KEPT = 256

/** A server that must get no request. */
export class Stranger extends Error {}

/** Which cluster a client works with, and where its members are. Two clusters would both grant the same lock. */
export class KnownCluster {
  /** Those that were given, and those that the cluster has told. */
  addresses: readonly string[]
  readonly #given: readonly string[]
  readonly #refusing = new Set<string>()
  #known: ServerHello | undefined
  #leader: ServerHello | undefined
  /** For good: a member that replays its log tells the members of long ago. */
  #hasKnownSeveral: boolean

  constructor(given: readonly string[]) {
    this.#given = given
    this.addresses = given
    this.#hasKnownSeveral = given.length > 1
  }

  includes(hello: ServerHello | undefined): boolean {
    return hello?.clusterId === this.#known?.clusterId
  }

  meet(address: string, hello: ServerHello): Stranger | undefined {
    const stranger = this.includes(hello) ? undefined : this.#objection(address, hello)
    if (stranger) return stranger
    if (this.#known && !this.includes(hello)) warn(address, this.#known, hello)
    // It may have missed a change, and know nothing of the next leader.
    this.#learn(hello, this.includes(hello) ? this.addresses.slice(0, MAX_KEPT) : this.#given)
    this.#leader = undefined
    return undefined
  }

  /** Only a leader can tell that a member has gone. */
  follow(leader: ServerHello | undefined): void {
    if (!leader || leader === this.#leader || !this.includes(leader)) return
    this.#leader = leader
    this.#learn(leader, this.#given)
  }

  #learn(hello: ServerHello, kept: readonly string[]): void {
    this.#known = hello
    // A single server need not know how clients reach it, unless it was once one of several.
    const told = hello.members.length > 1 || this.#hasKnownSeveral ? hello.members : []
    this.addresses = [...new Set([...kept, ...told])]
    this.#hasKnownSeveral ||= this.addresses.length > 1
  }

  /** One member that refuses this client for good may be the one that is set up wrongly. So it takes two to end a call. */
  weigh(server: string, answer: Answer | Unanswered): Answer | Unanswered {
    if (answer.outcome !== 'unanswered' || !isAlonceError(answer.cause)) {
      this.#refusing.delete(server)
      return answer
    }
    const isOnlyOne = this.#given.length === 1 && (this.#known?.members.length ?? 1) === 1
    const isFinal = this.#refusing.add(server).size > 1 || isOnlyOne
    return isFinal ? answer : { ...answer, cause: new Stranger(answer.cause.message) }
  }

  #objection(address: string, hello: ServerHello): Stranger | undefined {
    const { clusterId, members, restoredAtMs } = hello
    if (!this.#hasKnownSeveral || (this.#known && succeeds(hello, this.#known))) return undefined
    if (this.#known)
      return new Stranger(
        `${address} belongs to cluster ${clusterId}, not to ${this.#known.clusterId}. If that is right, restart this process.`,
      )
    if (members.length > 1 || restoredAtMs > 0) return undefined
    return new Stranger(runsAlone(address))
  }
}

/** A client follows a cluster that was restored since, from its own or from the same one as its own. It never goes back. */
const succeeds = ({ restoredAtMs, restoredFrom }: ServerHello, known: ServerHello): boolean =>
  restoredAtMs > known.restoredAtMs && (restoredFrom === known.clusterId || restoredFrom === known.restoredFrom)

export const runsAlone = (address: string): string =>
  `${address} runs alone. Name only one server, or start them as one cluster with --members.`

function warn(address: string, before: ServerHello, { clusterId, restoredAtMs }: ServerHello): void {
  const why =
    restoredAtMs > before.restoredAtMs ? 'It was restored' : 'The server has lost its folder, or two servers share this address'
  emitWarning(`${address} is cluster ${clusterId} now, no longer ${before.clusterId}. ${why}: what has run may run again.`, {
    type: 'AlonceWarning',
    code: 'ALONCE_OTHER_CLUSTER',
  })
}
