import type { MemberId } from '../../lib/raft/core/entry.ts'
import type { PeerMessage } from '../../lib/raft/node/ports.ts'
import type { Profile } from './profile.ts'
import type { SeededRandom } from './random.ts'
import type { Scheduler } from './scheduler.ts'

/** Loses, repeats, delays and reorders messages, and can be cut in one direction. It delivers copies: members share no memory. */
export class SimulatedNetwork {
  readonly #cuts = new Set<string>()
  readonly #scheduler: Scheduler
  readonly #random: SeededRandom
  readonly #profile: Profile
  readonly #deliver: (message: PeerMessage) => void
  extraLoss = 0
  /** If set, entries reach only this member (0: none), while all other messages are delivered. */
  entriesOnlyTo: number | undefined
  isPerfect = false

  constructor(parts: {
    readonly scheduler: Scheduler
    readonly random: SeededRandom
    readonly profile: Profile
    readonly deliver: (message: PeerMessage) => void
  }) {
    this.#scheduler = parts.scheduler
    this.#random = parts.random
    this.#profile = parts.profile
    this.#deliver = parts.deliver
  }

  cut(from: MemberId, to: MemberId): void {
    this.#cuts.add(`${from}-${to}`)
  }

  mend(from: MemberId, to: MemberId): void {
    this.#cuts.delete(`${from}-${to}`)
  }

  heal(): void {
    this.#cuts.clear()
    this.extraLoss = 0
    this.entriesOnlyTo = undefined
    this.isPerfect = true
  }

  send(message: PeerMessage): void {
    if (this.#isLost(message)) return
    this.#later(clone(message))
    if (!this.isPerfect && this.#random.happens(this.#profile.repeats)) this.#later(clone(message))
  }

  #later(message: PeerMessage): void {
    this.#scheduler.after(this.delay(), () => {
      if (this.#cuts.size === 0 || !this.#cuts.has(`${message.from}-${message.to}`)) this.#deliver(message)
    })
  }

  /** For what is no message of the protocol. */
  carry(from: MemberId, to: MemberId, arrive: () => void): void {
    if (!this.#isLost({ from, to })) this.#scheduler.after(this.delay(), arrive)
  }

  delay(): number {
    const { delayMs, tailMs, tailShare } = this.#profile
    const tail = this.#random.happens(tailShare) ? this.#random.fraction() * tailMs : 0
    return delayMs * (0.5 + this.#random.fraction()) + (this.isPerfect ? 0 : tail)
  }

  #isLost({ type, from, to }: Partial<Pick<PeerMessage, 'type' | 'from' | 'to'>>): boolean {
    if (this.#cuts.size > 0 && this.#cuts.has(`${from}-${to}`)) return true
    if (type === 'MsgApp' && this.entriesOnlyTo !== undefined && this.entriesOnlyTo !== to) return true
    return !this.isPerfect && this.#random.happens(this.#profile.loss + this.extraLoss)
  }
}

export function clone<T>(value: T): T {
  if (typeof value !== 'object' || value === null) return value
  if (value instanceof Uint8Array) return (value.length === 0 ? NO_BYTES : new Uint8Array(value)) as T
  if (Array.isArray(value)) return value.map(clone) as T
  const copy: Record<string, unknown> = { ...(value as object) }
  for (const name in value) if (typeof value[name] === 'object') copy[name] = clone(value[name])
  return copy as T
}

const NO_BYTES = new Uint8Array(0)
