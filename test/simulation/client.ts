import type { RaftNode } from '../../lib/raft/node/node.ts'
import type { CommandOutcome } from '../../lib/raft/node/outcomes.ts'
import type { Host } from './host.ts'
import type { Leases } from './leases.ts'
import type { HistoryOperation } from './linearizability.ts'
import type { Operation, Reply } from './machine.ts'
import type { Action } from './models.ts'
import type { SeededRandom } from './random.ts'
import type { Scheduler } from './scheduler.ts'
import { verify } from './violation.ts'

export interface ClientWorld {
  readonly scheduler: Scheduler
  readonly leases: Leases
  readonly hosts: () => readonly Host[]
  /** The delay of a message between client and member; undefined if it is lost. */
  readonly delay: () => number | undefined
  /** How often a request arrives a second time, much later. */
  readonly ghosts: () => number
  readonly record: (key: string, operation: HistoryOperation<Action>) => void
  readonly log: (line: string) => void
}

export interface Held {
  readonly key: string
  readonly owner: string
  readonly fence: number
}

/** An attempt at an operation that this client believes to be running. */
export interface Attempt extends Held {
  /** Whether a completion was sent for it, with an unknown outcome. */
  readonly resent: boolean
}

const ANSWER_TIMEOUT_MS = 120
/** Long enough for the answer of a leader that was paused and does not know yet that it was replaced. */
const READ_TIMEOUT_MS = 700
export const LEASE_MS = 150
/** How long results are kept: short enough that some expire during a run. */
export const RETAIN_MS = 400

type Ended = CommandOutcome | { readonly outcome: 'failed' | 'unknown' }

/** A client that sends one command at a time, and sends it again if there is no answer. */
export class Client {
  readonly #name: string
  readonly #world: ClientWorld
  readonly #random: SeededRandom
  #sequence = 0
  #owners = 0
  #target: number
  held: Held | undefined
  attempt: Attempt | undefined
  /** The command that has no answer yet. */
  #pending: { readonly operation: Operation; readonly start: number } | undefined
  maxAttempts = 6

  constructor(world: ClientWorld, name: string, random: SeededRandom) {
    this.#world = world
    this.#name = name
    this.#random = random
    this.#target = random.below(100)
  }

  newOwner(): string {
    return `${this.#name}.${this.#owners++}`
  }

  /** Calls `done` with the reply; without one if the outcome is unknown. */
  execute(operation: Operation, done: (reply: Reply | undefined) => void): void {
    const { now: start } = this.#world.scheduler
    this.#sequence++
    this.#pending = { operation, start }
    const payload = new TextEncoder().encode(JSON.stringify({ ...operation, id: `${this.#name} ${this.#sequence}` }))
    this.#send(payload, (ended) => this.#ended(operation, { start, ended, done }))
  }

  /** At the end of the run: records the pending command with an unknown outcome. */
  end(): void {
    if (!this.#pending) return
    const { operation, start } = this.#pending
    this.#world.record(operation.key, {
      action: { type: 'command', operation, reply: undefined },
      start,
      end: Number.POSITIVE_INFINITY,
    })
  }

  #ended(
    operation: Operation,
    { start, ended, done }: { start: number; ended: Ended; done: (reply: Reply | undefined) => void },
  ): void {
    const { outcome } = ended
    this.#pending = undefined
    const reply = ended.outcome === 'executed' ? (JSON.parse(new TextDecoder().decode(ended.reply)) as Reply) : undefined
    const { now } = this.#world.scheduler
    const end = reply ? now : Number.POSITIVE_INFINITY
    if (outcome !== 'failed') this.#world.record(operation.key, { action: { type: 'command', operation, reply }, start, end })
    this.#world.log(`${this.#name} ${operation.type} ${operation.key}: ${reply ? JSON.stringify(reply) : outcome}`)
    if (reply) this.#recordLease(operation, reply, start)
    done(reply)
  }

  #recordLease(operation: Operation, reply: Reply, start: number): void {
    const { leases, scheduler } = this.#world
    if (operation.type === 'acquire' && reply.type === 'acquired') {
      const { key, owner, leaseMs } = operation
      const grant = { key, owner, fence: reply.fence, asked: start, since: scheduler.now, until: start + leaseMs }
      const problem = leases.granted(grant, scheduler.now)
      verify(problem === undefined, () => problem ?? '')
      this.held = { key, owner, fence: reply.fence }
    }
    const isLonger = reply.type === 'renewed' || reply.type === 'extended'
    if (isLonger && (operation.type === 'renew' || operation.type === 'extend'))
      leases.renewed(operation.key, operation.owner, start + operation.leaseMs)
  }

  /** Sends the request again until its outcome is known, or the attempts are used up. */
  #send(request: Uint8Array, done: (ended: Ended) => void): void {
    let attempts = 0
    let uncertain = false
    let isOver = false
    const end = (ended: Ended): void => {
      isOver = true
      done(ended)
    }
    const attempt = (): void => {
      if (attempts >= this.maxAttempts) {
        end({ outcome: uncertain ? 'unknown' : 'failed' })
        return
      }
      const number = ++attempts
      const answer = (outcome: CommandOutcome): void => {
        if (isOver) return
        if (outcome.outcome === 'executed') end(outcome)
        else if (outcome.outcome === 'unknown') uncertain = true
        else if (outcome.outcome === 'not-executed') {
          this.#follow(outcome.lead)
          if (number === attempts)
            this.#world.scheduler.after(5 + this.#random.below(30), () => !isOver && number === attempts && attempt())
        } else end(outcome)
      }
      if (this.#submit(request, answer)) uncertain = true
      this.#world.scheduler.after(ANSWER_TIMEOUT_MS, () => {
        if (isOver || number !== attempts) return
        uncertain = true
        this.#target = this.#random.below(100)
        attempt()
      })
    }
    attempt()
  }

  #follow(lead: number): void {
    const position = this.#world.hosts().findIndex(({ id }) => id === lead)
    this.#target = position >= 0 ? position : this.#random.below(100)
  }

  /** Returns whether the request will arrive again later. */
  #submit(request: Uint8Array, answer: (outcome: CommandOutcome) => void): boolean {
    const { delay, ghosts } = this.#world
    this.#deliver(delay(), (node) =>
      node.submit(request, (outcome) => {
        const back = delay()
        if (back !== undefined) this.#world.scheduler.after(back, () => answer(outcome))
      }),
    )
    if (!this.#random.happens(ghosts())) return false
    this.#target = this.#random.below(100)
    this.#deliver(this.#random.fraction() ** 2 * 600, (node) => node.submit(request, () => undefined))
    return true
  }

  #deliver(ms: number | undefined, act: (node: RaftNode) => void): void {
    const hosts = this.#world.hosts()
    const host = hosts[this.#target % hosts.length]
    if (ms !== undefined) this.#world.scheduler.after(ms, () => host?.call(act))
  }

  read(key: string, done: (isRead: boolean) => void): void {
    const { scheduler, delay, hosts, record, log } = this.#world
    const { now: start } = scheduler
    const host = this.#random.happens(0.3) ? this.#random.pick(hosts()) : hosts()[this.#target % hosts().length]
    let isOver = false
    const end = (isRead: boolean): void => {
      if (isOver) return
      isOver = true
      done(isRead)
    }
    const act = (node: RaftNode): void =>
      node.read((outcome) => {
        const back = delay()
        if (back === undefined) return
        if (outcome.outcome !== 'ready') {
          this.#follow(outcome.lead)
          scheduler.after(back, () => end(false))
          return
        }
        const seen = (host as Host).machine.look(key)
        scheduler.after(back, () => {
          if (isOver) return
          record(key, { action: { type: 'read', seen }, start, end: scheduler.now })
          log(`${this.#name} reads ${key}: ${JSON.stringify(seen)}`)
          end(true)
        })
      })
    const there = delay()
    if (there !== undefined) scheduler.after(there, () => host?.call(act))
    scheduler.after(READ_TIMEOUT_MS, () => {
      if (!isOver) this.#target = this.#random.below(100)
      end(false)
    })
  }
}
