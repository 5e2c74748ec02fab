import type { Timer } from '../../runtime.ts'
import { type Guard, type GuardKey, type Row, type Seen, type Swapped, unanswered } from '../rows/rows.ts'
import { IDENTITY_KEY } from './identity.ts'
import { registerOf } from './register.ts'

/** A member's identity. */
export interface Vote {
  readonly id: string
  /** The row in which it stands. `undefined`: the member's rows ignore guards. */
  readonly guard: Guard | undefined
}

/** What a process knows of one place in its list of members. */
export interface Seat {
  /** By the member's last answer. */
  vote(): Vote | undefined
  /** Asks the member for it. @throws AlonceError unless it has a vote */
  check(): Promise<Vote>
  heard(hasAnswered: boolean): void
  /** Warns, once for each message. */
  tell(message: string): void
}

/** A question waits so long for the one before it, in milliseconds: that may be lost, or wait for a login that hangs. */
const PATIENCE_MS = 50

const TWO_FACED = 'it shows its identity, but not with each request. Its name leads to more than one database, or to shards.'

const hasValue = (row: Row | undefined): boolean => registerOf(row).accepted > 0

/** Of rows that ignore guards, a value shows that the member remembers. Their "nothing" needs a question afterwards. */
const isVouched = ({ guardBody, row }: Seen, { guard }: Vote): boolean =>
  guardBody === undefined ? hasValue(row) : guardBody === guard?.body

/** Lets a member's answer count only if it comes from the database that has the member's identity. */
export class Voter {
  readonly #name: string
  readonly #seat: Seat
  readonly #timer: Timer
  /** The question that has not left yet. */
  #next: Promise<Vote> | undefined
  /** When it may. */
  #turn: Promise<unknown> = Promise.resolve()

  constructor(name: string, seat: Seat, timer: Timer) {
    this.#name = name
    this.#seat = seat
    this.#timer = timer
  }

  /** A read need not wait for the identity: that saves a new process a round trip. @throws AlonceError */
  async read(request: (guard?: GuardKey) => Promise<Seen>): Promise<Seen> {
    if (this.#seat.vote()) return this.send(request)
    // The question first: it is the one to get a pool's last connection.
    const question = this.#ask()
    const early = this.#turn.then(() => request({ key: IDENTITY_KEY })).catch(() => undefined)
    const [vote, seen] = await Promise.all([question, early])
    return seen && isVouched(seen, vote) ? seen : this.send(request)
  }

  /** `next`: the row that the request is to write. @throws AlonceError */
  async send<A extends Seen & Partial<Swapped>>(request: (guard?: Guard) => Promise<A>, next?: Row): Promise<A> {
    const vote = this.#seat.vote() ?? (await this.#ask())
    const answer = await request(vote.guard).catch((error: unknown) => {
      this.#seat.heard(false)
      throw error
    })
    this.#seat.heard(true)
    // A promise that was written is nothing that others could finish.
    const isInDoubt = Boolean(answer.applied) && hasValue(next)
    const inDoubt = (error: unknown) => Promise.reject(isInDoubt ? unanswered(this.#name, error, true) : error)
    const seen = answer.applied === true ? { ...answer, row: next } : answer
    const shown = isVouched(seen, vote) ? this.#seat.vote() : await this.#ask().catch(inDoubt)
    if (shown?.id !== vote.id) throw unanswered(this.#name, new Error('It has lost its vote meanwhile'), isInDoubt)
    if (answer.guardBody === undefined || answer.guardBody === vote.guard?.body) return answer
    this.#seat.tell(`the quorum has to do without ${this.#name}: ${TWO_FACED}`)
    throw unanswered(this.#name, new Error('It has answered without its identity'), isInDoubt)
  }

  /** The question leaves after this call. Those who come until then share it. @throws AlonceError */
  #ask(): Promise<Vote> {
    this.#next ??= this.#turn.then(() => {
      this.#next = undefined
      const answer = this.#seat.check()
      const { promise, resolve } = Promise.withResolvers<unknown>()
      answer.then(resolve, resolve)
      this.#turn = promise.finally(this.#timer.after(PATIENCE_MS, () => resolve(undefined), 'background'))
      return answer
    })
    return this.#next
  }
}
