import type { Hello, Listener, Peers } from '../../../lib/raft/group/peers.ts'
import { type MemberNode, type MemberOptions, openMember } from '../../../lib/raft/node/member.ts'
import type { CommandOutcome } from '../../../lib/raft/node/outcomes.ts'
import type { Loop, PeerMessage } from '../../../lib/raft/node/ports.ts'
import { mulberry32, SimulatedDisk } from '../../simulation/disk.ts'
import { clone } from '../../simulation/network.ts'
import { Scheduler } from '../../simulation/scheduler.ts'
import { NotedMachine } from '../node/noted-machine.ts'
import { bytes } from '../node/text.ts'

export const ABC = { members: ['a:1', 'b:1', 'c:1'] }
export const JOIN = { join: ['a:1', 'b:1'] }

interface Process {
  readonly address: string
  readonly disk: SimulatedDisk
  readonly machine: NotedMachine
  readonly said: string[]
  isUp: boolean
  listener?: Listener
  node?: MemberNode
  failure?: unknown
}

type Start = Partial<MemberOptions> & Pick<Peers, 'members' | 'join'> & { readonly isEmptied?: boolean }

/** Processes that know only what an operator tells them, joined by a transport in virtual time. */
export class Fleet {
  readonly #scheduler = new Scheduler()
  readonly #random = { fraction: mulberry32(1) }
  readonly #processes = new Map<string, Process>()
  loses: (message: PeerMessage) => boolean = () => false

  static async of(names: string, start: Start = { members: [...names].map((name) => `${name}:1`) }): Promise<Fleet> {
    const fleet = new Fleet()
    for (const name of names) fleet.start(name, start)
    await fleet.run(600)
    return fleet
  }

  start(name: string, { members, join, isEmptied, address = `${name}:1`, ...options }: Start = {}): void {
    const before = this.#processes.get(name)
    if (before) before.isUp = false
    const disk = before && !isEmptied ? before.disk.crash('power', 1) : new SimulatedDisk()
    const own: Process = { address, disk, machine: new NotedMachine(), said: [], isUp: true }
    this.#processes.set(name, own)
    const failed = (failure: unknown): void => void Object.assign(own, { failure, isUp: false })
    openMember({
      name,
      defaultName: name,
      address,
      disk,
      machine: own.machine,
      founding: { timeMs: 0 },
      peers: { members, join, ask: (to, hello) => this.#ask(to, hello), listen: (listener) => Object.assign(own, { listener }) },
      network: { send: (message) => this.#send(own, message) },
      loop: this.#loop(own),
      clock: { wall: () => 0, monotonic: () => this.#scheduler.now },
      random: this.#random,
      onWaiting: (sentence) => own.said.push(sentence),
      tickMs: 10,
      log: { segmentBytes: 16 * 1024 },
      ...options,
    }).then((node) => {
      own.node = node
      node.onFailure = failed
    }, failed)
  }

  #loop(own: Process): Loop {
    const later = (ms: number, work: () => void): void => this.#scheduler.after(ms, () => own.isUp && work())
    const every: Loop['every'] = (ms, work) => {
      let isEnded = false
      const again = (): void => {
        if (isEnded) return
        work()
        later(ms, again)
      }
      later(ms, again)
      return () => {
        isEnded = true
      }
    }
    return { soon: (work) => later(0, work), every }
  }

  #at(address: string | undefined): Listener | undefined {
    return [...this.#processes.values()].find((each) => each.isUp && each.address === address)?.listener
  }

  async #ask(address: string, hello: Hello): Promise<Hello> {
    await new Promise<void>((resolve) => this.#scheduler.after(1, resolve))
    const answer = this.#at(address)?.answer(clone(hello))
    if (!answer) throw new Error('connection refused')
    return clone(answer)
  }

  #send({ listener }: Process, message: PeerMessage): void {
    if (!listener || this.loses(message)) return
    const [address, hello, copy] = [listener.addressOf(message.to), listener.hello(), clone(message)]
    this.#scheduler.after(1, () => this.#at(address)?.receive(copy, hello))
  }

  process(name: string): Process {
    return this.#processes.get(name) as Process
  }

  node(name: string): MemberNode {
    return this.process(name).node as MemberNode
  }

  hello(name: string): Hello {
    return this.process(name).listener?.hello() as Hello
  }

  kill(name: string): void {
    this.process(name).isUp = false
  }

  get lead(): string {
    const found = [...this.#processes].find(([, { isUp, node }]) => isUp && node?.status().role === 'leader')
    if (!found) throw new Error('no leader')
    return found[0]
  }

  get leader(): MemberNode {
    return this.node(this.lead)
  }

  /** The names in the leader's record; those of voters in capitals. */
  get roll(): string {
    const { voters } = this.leader.status().configuration
    return this.leader.group.members.map(({ id, name }) => (voters.includes(id) ? name.toUpperCase() : name)).join('')
  }

  async run(ms: number): Promise<void> {
    const end = this.#scheduler.now + ms
    await this.#scheduler.run(() => this.#scheduler.next > end)
    this.#scheduler.now = end
  }

  /** Undefined if there is no outcome after `ms`. */
  async outcome<T>(pending: Promise<T>, ms = 600): Promise<T | undefined> {
    await this.run(ms)
    return await Promise.race([pending, undefined])
  }

  execute(command: string): Promise<CommandOutcome | undefined> {
    return this.outcome(new Promise((resolve) => this.leader.submit(bytes(command), resolve)), 50)
  }
}
