import type { CommandOutcome } from '../../lib/raft/node/outcomes.ts'
import type { ReadOutcome } from '../../lib/raft/node/reads.ts'
import type { Command, Reply } from '../../lib/records/command.ts'
import type { Fence, RecordKey } from '../../lib/records/record.ts'
import type { Clock } from '../../lib/runtime.ts'
import { decodeReply, encodeRequest } from '../../lib/stores/raft/codec.ts'
import { DRIFT, readClock, ServerClock } from '../../lib/stores/server-clock.ts'
import type { History } from './history.ts'
import type { Host } from './host.ts'
import type { Invariants } from './invariants.ts'
import type { SeededRandom } from './random.ts'
import type { Scheduler } from './scheduler.ts'
import { verify } from './violation.ts'

export interface ClientWorld {
  readonly scheduler: Scheduler
  readonly history: History
  readonly invariants: Invariants
  readonly hosts: () => readonly Host[]
  /** The delay of a message between client and member; undefined if it is lost. */
  readonly delay: () => number | undefined
  /** How often a request arrives a second time, much later. */
  readonly ghosts: () => number
  readonly log: (line: string) => void
}

/** A lock, or an attempt at an operation, that this client believes to have. */
export interface Held {
  readonly key: RecordKey
  readonly owner: string
  readonly fence: Fence
}

/** With the index of its entry. Undefined if the client has given up. */
export type Answered = (Reply & { readonly index: number }) | undefined

const ANSWER_TIMEOUT_MS = 120
const MAX_SENDINGS = 6
/** Some late duplicates arrive before it, and some after. */
const DEADLINE_MS = 400
/** Long enough for the answer of a leader that was paused and does not know yet that it was replaced. */
const READ_TIMEOUT_MS = 700

/** Sends one command at a time. Without an answer it sends it again, with the same owner and the time of the first sending. */
export class Client {
  readonly #name: string
  readonly #world: ClientWorld
  readonly #random: SeededRandom
  readonly #clock: Clock
  readonly #clusterTime: ServerClock
  #owners = 0
  #target: number
  held: Held | undefined
  attempt: Held | undefined

  constructor(world: ClientWorld, name: string, random: SeededRandom) {
    this.#world = world
    this.#name = name
    this.#random = random
    this.#target = random.below(100)
    const rate = random.between(1 / (1 + DRIFT), 1 + DRIFT)
    const now = (): number => world.scheduler.now * rate
    this.#clock = { monotonic: now, wall: now }
    this.#clusterTime = new ServerClock(this.#clock, 1)
  }

  newOwner(): string {
    return `${this.#name}.${this.#owners++}`
  }

  /** It trusts a lease while its `latest` is before the end. So no stamp may ever be beyond that (R5). */
  verifyClock(stampMs: number): void {
    const { latest } = this.#clusterTime.read()
    verify(stampMs <= latest, () => `a stamp is ${stampMs - latest} ms beyond the latest time that ${this.#name} thinks possible`)
  }

  execute(command: Command, done: (reply: Answered) => void): void {
    const { scheduler, log } = this.#world
    const firstSentAtMs = this.#latestIn(0)
    let [sendings, refusals, isOver] = [0, 0, false]
    const end = (reply: Answered): void => {
      if (isOver) return
      isOver = true
      log(`${this.#name} ${command.type} ${command.key}: ${reply?.outcome}`)
      done(reply)
    }
    const send = (): void => {
      const request = encodeRequest({
        command,
        firstSentAtMs,
        resent: sendings > refusals,
        deadlineMs: this.#latestIn(DEADLINE_MS),
      })
      const number = ++sendings
      const again = (lead: number): void => {
        if (isOver || number !== sendings) return
        this.#follow(lead)
        if (sendings < MAX_SENDINGS) send()
        else end(undefined)
      }
      this.#submit(request, end, (lead) => {
        refusals++
        scheduler.after(5 + this.#random.below(30), () => again(lead))
      })
      scheduler.after(ANSWER_TIMEOUT_MS, () => again(0))
    }
    send()
  }

  #submit(request: Uint8Array, answered: (reply: Answered) => void, refused: (lead: number) => void): void {
    const { scheduler, history, invariants, ghosts, hosts } = this.#world
    const [host, sent, committed] = [this.#host, readClock(this.#clock), invariants.highest]
    const hear = (outcome: CommandOutcome): void => {
      verify(outcome.outcome !== 'failed', () => `a command of ${this.#name} has failed`)
      if (outcome.outcome === 'not-executed') refused(outcome.lead)
      if (outcome.outcome !== 'executed') return
      history.answered({ ...outcome, request }, committed)
      this.#clusterTime.observe({ stampMs: outcome.timeMs, sent, received: readClock(this.#clock) })
      const reply = decodeReply(outcome.reply)
      if ('refused' in reply) refused(host.id)
      else answered({ ...reply, index: outcome.index })
    }
    this.#travel(() => host.call((node) => node.submit(request, (outcome) => this.#travel(() => hear(outcome)))))
    if (!this.#random.happens(ghosts())) return
    const haunted = this.#random.happens(0.5) ? host : this.#random.pick(hosts())
    scheduler.after(this.#random.fraction() ** 2 * 600, () => haunted.call((node) => node.submit(request, () => undefined)))
  }

  /** `strays`: how often it asks any member, and not the one that it takes for the leader. */
  read(key: RecordKey, done: (isRead: boolean) => void, strays = 0.3): void {
    const { scheduler, hosts, history, invariants, log } = this.#world
    const host = this.#random.happens(strays) ? this.#random.pick(hosts()) : this.#host
    const [sent, committed] = [readClock(this.#clock), invariants.highest]
    let isOver = false
    const end = (outcome?: ReadOutcome): void => {
      if (isOver) return
      isOver = true
      log(`${this.#name} reads ${key}: ${outcome?.outcome}`)
      if (outcome?.outcome !== 'ready') this.#follow(outcome?.lead ?? 0)
      else if (outcome.time) {
        const { earliest, latest } = outcome.time
        this.#clusterTime.observe({ stampMs: earliest, spreadMs: latest - earliest, sent, received: readClock(this.#clock) })
      }
      done(outcome?.outcome === 'ready')
    }
    const serve = (outcome: ReadOutcome): void => {
      invariants.read(host.id, outcome, committed)
      if (outcome.outcome === 'ready') history.seen(key, outcome.index, host.machine.records.get(key))
      this.#travel(() => end(outcome))
    }
    this.#travel(() => host.call((node) => node.read(serve)))
    scheduler.after(READ_TIMEOUT_MS, end)
  }

  #latestIn(ms: number): number | undefined {
    return this.#clusterTime.known ? this.#clusterTime.read().latest + ms : undefined
  }

  get #host(): Host {
    const hosts = this.#world.hosts()
    return hosts[this.#target % hosts.length] as Host
  }

  #follow(lead: number): void {
    const position = this.#world.hosts().findIndex(({ id }) => id === lead)
    this.#target = position >= 0 ? position : this.#random.below(100)
  }

  #travel(arrive: () => void): void {
    const ms = this.#world.delay()
    if (ms !== undefined) this.#world.scheduler.after(ms, arrive)
  }
}
