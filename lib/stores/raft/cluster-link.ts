import type { Timer } from '../../runtime.ts'
import { type Endpoint, endpointAt } from './endpoint.ts'
import { KnownCluster } from './known-cluster.ts'
import { type Link, NO_BODY, type Outcome, type RequestKind } from './protocol.ts'
import { SocketLink } from './socket-link.ts'

const LOOK_EVERY_MS = 50
/** So the others are asked after 250 ms of silence at the latest. */
const SILENT_LOOKS = 4
const PROBE_MS = 2000
/** Longer than an election. */
const LEADERLESS_MS = 5000

/**
 * Sends everything to the member that it takes for the leader. When that one refuses, fails or is silent, all others are asked for the
 * time, which only a leader tells. The old connection stays until another has answered: a leader that is only slow keeps its requests.
 */
export class ClusterLink implements Link {
  readonly name: string
  readonly #given: readonly [Endpoint, ...Endpoint[]]
  readonly #timer: Timer
  readonly #cluster: KnownCluster
  readonly #links = new Map<string, SocketLink>()
  readonly #probed = new Set<SocketLink>()
  /** Their last answers were that they do not lead, or that their disks are full, which any member may say. */
  readonly #followers = new Set<SocketLink>()
  #leader: SocketLink
  #cancelDoubt: (() => void) | undefined
  #isLooking = false

  constructor(given: readonly [Endpoint, ...Endpoint[]], timer: Timer) {
    this.name = [given[0].name, ...given.slice(1).map(({ address }) => address)].join(',')
    this.#given = given
    this.#timer = timer
    this.#cluster = new KnownCluster(given.map(({ address }) => address))
    this.#leader = this.#linkTo(given[0].address)
  }

  get heard(): number {
    return this.#leader.heard
  }

  get downloadedBytes(): number {
    return this.#leader.downloadedBytes
  }

  get awaitsLarge(): boolean {
    return this.#leader.awaitsLarge
  }

  get hasOthers(): boolean {
    return this.#cluster.addresses.length > 1
  }

  send(kind: RequestKind, body: Uint8Array, done: Parameters<Link['send']>[2]): () => boolean {
    const link = this.#leader
    if (kind === 'wait') return link.send(kind, body, done)
    if (!this.#isLooking && this.hasOthers) this.#look(link.heard, 0)
    return link.send(kind, body, (answer) => {
      this.#note(link, answer.outcome)
      if (answer.outcome !== 'done' && link === this.#leader) this.#search()
      done(this.#cluster.weigh(link.name, answer))
    })
  }

  reset(cause: Error): void {
    this.#leader.giveUp(cause)
    this.#search()
  }

  tryAnother(withinMs: number): void {
    this.#leader.tryAnother(withinMs)
    this.#search()
  }

  close(): void {
    // The leader's first: its failed requests begin a search.
    for (const link of [this.#leader, ...this.#links.values()]) link.reset(new Error('The store was closed'))
  }

  #look(heard: number, silentLooks: number): void {
    const look = (): void => {
      this.#isLooking = false
      if (!this.#leader.owesAnswers) return
      const looks = this.heard === heard ? silentLooks + 1 : 0
      if (looks >= SILENT_LOOKS) this.#search()
      this.#look(this.heard, looks)
    }
    this.#isLooking = true
    this.#timer.after(LOOK_EVERY_MS, look, 'background')
  }

  #search(): void {
    for (const address of this.#cluster.addresses) {
      const link = this.#linkTo(address)
      if (link !== this.#leader && !this.#probed.has(link)) this.#probe(link)
    }
  }

  #probe(link: SocketLink): void {
    const cancel = this.#timer.after(PROBE_MS, () => link.giveUp(new Error('The member is silent')), 'background')
    this.#probed.add(link)
    link.send('read', NO_BODY, (answer) => {
      const { outcome } = this.#cluster.weigh(link.name, answer)
      cancel()
      this.#note(link, outcome)
      this.#probed.delete(link)
      const former = this.#leader
      // One member may have two addresses.
      if (outcome !== 'done' || link.member === former.member || !this.#cluster.includes(link.hello)) return
      this.#leader = link
      const cause = new Error('Another member leads')
      if (this.#followers.has(former)) former.leave(cause)
      else former.reset(cause)
    })
  }

  #note(link: SocketLink, outcome: Outcome | 'unanswered'): void {
    if (outcome === 'not-leader' || outcome === 'disk-full') {
      this.#followers.add(link)
      this.#cancelDoubt ??= this.#timer.after(LEADERLESS_MS, () => this.#doubt(), 'background')
    } else this.#followers.delete(link)
    if (outcome !== 'done') return
    this.#cluster.follow(link.hello)
    this.#cancelDoubt?.()
    this.#cancelDoubt = undefined
  }

  /**
   * A connection may lead to another member than its name does by now, after stale DNS or a replacement. They are made anew in turn, and
   * two to one member at once.
   */
  #doubt(): void {
    const all = [...this.#followers]
    const hasTwin = (link: SocketLink): boolean => all.some((other) => other !== link && other.member === link.member)
    this.#cancelDoubt = undefined
    for (const link of all.filter((one, place) => place === 0 || (one.member && hasTwin(one)))) {
      this.#followers.delete(link)
      link.reset(new Error('No member says that it leads'))
    }
  }

  #linkTo(address: string): SocketLink {
    const link =
      this.#links.get(address) ??
      new SocketLink(endpointAt(address, this.#given[0]), (hello) => this.#cluster.meet(address, hello))
    this.#links.set(address, link)
    return link
  }
}
