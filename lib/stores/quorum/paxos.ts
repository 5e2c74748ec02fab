import { type ClockReading, type Interval, UNKNOWN_TIME } from '../../records/time.ts'
import { backOffMs, type Runtime, sleep } from '../../runtime.ts'
import { type Row, type Rows, refusedRow, type Seen, type Swapped, unanswered } from '../rows/rows.ts'
import { longest, readClock, type ServerClock } from '../server-clock.ts'
import { type Heard, hear, isBusy, isFault, isRefusal, passing } from './hear.ts'
import { EMPTY, type Register, registerOf, rowOf } from './register.ts'

/**
 * CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without logs", 2018) over nothing but compare-and-swap.
 * `docs/background/paxos.md` explains it along this file, and tells what breaks without each rule.
 *
 * A *proposer* changes a value that several *acceptors* keep, in two phases. First it asks them to promise its *ballot*, a number, and
 * to tell what they have accepted. Then it asks them to accept the newest of that, changed. What a majority has accepted under one
 * ballot is *chosen*: any other majority shares an acceptor with it, so every later proposer finds it.
 */
export interface Quorum {
  readonly name: string
  readonly members: readonly Rows[]
  readonly majority: number
  readonly runtime: Runtime
  /** The time of the members' databases, as this process knows it. */
  readonly clock: ServerClock
  readonly requestTimeoutMs: number
  readonly ages: Ages
}

/** In milliseconds. */
export interface Ages {
  /** A value is forgotten so long after its ballot, whatever it asks for: so it never outlives the one that replaced it. */
  readonly keepMs: number
  /** What is forgotten is deleted so much later: by then it is forgotten by every clock. */
  readonly graceMs: number
  /** Neither a promise nor a call is good for longer. */
  readonly ballotMs: number
}

/** What an acceptor says. */
interface Answer {
  readonly from: Acceptor
  readonly register: Register
  /** It has promised our ballot, or accepted our value. `unknown`: perhaps, and others have changed it since. */
  readonly yes: Swapped['applied']
  /** The clock of its database. */
  readonly now: Interval
}

/**
 * An acceptor is a row of one database, and *the row's version is its promise*: whoever raises it to a ballot has the promise for that
 * ballot, and nobody else can get it. So a ballot belongs to whoever has it from a majority, and needs no proposer's name.
 */
class Acceptor {
  readonly #rows: Rows
  readonly #key: string
  readonly #seat: number
  readonly #keptMs: number
  readonly #ballotMs: number
  /** Others may have changed it since: then it refuses our next request, and says what there is now. */
  #last: Answer = { from: this, register: EMPTY, yes: false, now: UNKNOWN_TIME }

  constructor([seat, rows]: readonly [number, Rows], key: string, { keepMs, graceMs, ballotMs }: Ages) {
    this.#rows = rows
    this.#key = key
    this.#seat = seat
    this.#keptMs = keepMs + graceMs
    this.#ballotMs = ballotMs
  }

  get promised(): number {
    return this.#last.register.promised ?? 0
  }

  async read(): Promise<Answer> {
    const { row, now } = await this.#rows.load(this.#key)
    this.#last = { from: this, register: registerOf(row), yes: false, now }
    return this.#last
  }

  /** Phase 1: promise to accept nothing under a smaller ballot, and tell what you have accepted. */
  prepare(ballot: number): Promise<Answer> {
    return this.#swap(ballot, { ...this.#last.register, promised: ballot })
  }

  /** Instead of phase 1, where the last accept has brought the promise along. Phase 2 will show whether it still holds. */
  async recall(ballot: number): Promise<Answer> {
    return { ...this.#last, yes: this.promised === ballot }
  }

  /**
   * Phase 2: accept this value. The row goes from the promised version to the next: so nothing is overwritten that came in between, a late
   * request is refused by itself, and the next ballot is promised to us.
   */
  async accept(ballot: number, value: Row | undefined): Promise<Answer> {
    // A value never makes a row: the request may reach a database that has lost its data since, which would then seem to remember.
    if (this.promised === 0) await this.prepare(ballot)
    if (this.promised === 0 || this.promised > ballot) return this.read()
    const next = { promised: ballot + 1, accepted: ballot, seat: this.#seat, value }
    const answer = await this.#swap(ballot, next)
    // A client library that sends twice is refused by its own first sending.
    return { ...answer, yes: isSameVote(answer.register, next) || answer.yes }
  }

  async #swap(ballot: number, next: Register): Promise<Answer> {
    const purgeAtMs = Number.isFinite(this.#keptMs) ? ballot + this.#keptMs : undefined
    const { promised } = this.#last.register
    const written = { ...rowOf(next, purgeAtMs), untilMs: ballot + this.#ballotMs }
    const { applied, row, now } = await this.#rows.swap(this.#key, promised, written)
    this.#last = { from: this, register: applied === true ? next : registerOf(row), yes: applied, now }
    return this.#last
  }
}

export interface Swap {
  readonly version: number | undefined
  readonly next: Row
}

/** What is to be done to a row. Without a swap: nothing, but what others have left half done is finished. */
class Change {
  readonly #swap: Swap | undefined
  /** Somebody may have accepted our row, and then others may finish what we have begun. */
  inDoubt = false

  constructor(swap: Swap | undefined) {
    this.#swap = swap
  }

  /** What is to follow on `row`: the row itself, if nothing is left to do. */
  on(row: Row | undefined): Row | undefined {
    return this.#swap && row?.version === this.#swap.version && !this.#isDone(row) ? this.#swap.next : row
  }

  outcome(row: Row | undefined): Swapped['applied'] {
    return this.#isDone(row) || (this.inDoubt && 'unknown')
  }

  #isDone(row: Row | undefined): boolean {
    const next = this.#swap?.next
    return this.inDoubt && row !== undefined && row.version === next?.version && row.body === next.body
  }
}

const MAX_ROUNDS = 12
const CROWD_MS = [8, 1000] as const
/**
 * The least that the slower members get to answer, once a majority has. It doubles with each round: a member whose row stays locked says
 * no at once, every time, and only the slowest can make up for it.
 */
const PATIENCE_MS = 20
/** Whether a value that was refused is lost or in doubt, only the last member can tell. */
const ACCEPT_PATIENCE_MS = 250

interface Hearing {
  readonly phase?: 'accept'
  readonly patienceMs: number
  readonly majorityMs?: number
}

/** Reads and changes one key. It does one thing at a time: two changes must not use the same ballot. */
export class Proposer {
  readonly #quorum: Quorum
  readonly #key: string
  readonly #acceptors: readonly Acceptor[]
  /** A majority has promised us this ballot, and we have not used it yet. 0: none. */
  #promised = 0
  /** Of the last requests. A full member answers reads at once, and no writes. */
  #majorityMs = 0

  constructor(quorum: Quorum, key: string) {
    this.#quorum = quorum
    this.#key = key
    this.#acceptors = [...quorum.members.entries()].map((member) => new Acceptor(member, key, quorum.ages))
  }

  /** What there is, in one round trip. `undefined`: no majority agrees, for a change is under way or was left half done. */
  async read(inDoubt = false, patienceMs: number = PATIENCE_MS, majorityMs = 0): Promise<Seen | undefined> {
    const asked = this.#acceptors.map((acceptor) => acceptor.read())
    const { answers } = await this.#hear(asked, inDoubt, { patienceMs, majorityMs })
    const agreed = chosen(answers, this.#quorum.majority)
    return agreed && { row: this.#living(agreed), now: hull(answers) }
  }

  /** `since`: our clocks before the caller's first look at the key. @throws AlonceError */
  async change(swap: Swap | undefined, since: ClockReading): Promise<Swapped> {
    const { runtime, ages, name } = this.#quorum
    const change = new Change(swap)
    for (let round = 0; round < MAX_ROUNDS; round++) {
      // The first refusal only tells what there is. After the second, somebody else is at work: let them finish, then look again.
      if (round > 1) {
        await sleep(runtime.timer, backOffMs(runtime.random, round - 2, CROWD_MS))
        // Whom the last round needed, the next one needs. Unheard, that member would refuse it, and it would only void those of others.
        await this.read(change.inDoubt, PATIENCE_MS, this.#majorityMs)
      }
      // Who has slept must not begin anew: what the first try did may be forgotten by now, and would be done twice.
      if (longest(since, readClock(runtime.clock)) > ages.ballotMs) break
      const outcome = await this.#round(change, PATIENCE_MS * 2 ** round)
      if (outcome) return outcome
    }
    throw unanswered(name, new Error('Others kept changing the row'), change.inDoubt)
  }

  /**
   * Brings the value to a majority, and the largest promise too. With a promise that a member has forgotten, a smaller ballot could be
   * chosen, and lose later to a value that one member has accepted.
   *
   * @throws AlonceError
   */
  async repair(): Promise<void> {
    const { majority, name, runtime } = this.#quorum
    const since = readClock(runtime.clock)
    const asked = this.#acceptors.map((acceptor) => acceptor.read())
    const { answers } = await this.#hear(asked, false, { patienceMs: PATIENCE_MS })
    const byPromise = Map.groupBy(answers, ({ register }) => register.promised)
    if (byPromise.values().some((equals) => chosen(equals, majority))) return
    for (let round = 0; round < MAX_ROUNDS; round++) {
      await this.change(undefined, since)
      if (this.#promised > 0) return
    }
    throw unanswered(name, new Error('Others kept changing the row'), false)
  }

  /** Both phases. `undefined`: others came in between. */
  async #round(change: Change, patienceMs: number): Promise<Swapped | undefined> {
    const { clock, ages, majority } = this.#quorum
    const nowMs = clock.read().latest
    const isPromised = this.#promised > nowMs - ages.ballotMs / 2
    const ballot = isPromised ? this.#promised : Math.max(nowMs, ...this.#acceptors.map(({ promised }) => promised + 1))

    // Phase 1: who promises us the ballot, and what have they accepted?
    const asked = this.#acceptors.map((acceptor) => (isPromised ? acceptor.recall(ballot) : acceptor.prepare(ballot)))
    const promises = isPromised ? await Promise.all(asked) : (await this.#hear(asked, change.inDoubt, { patienceMs })).answers
    this.#promised = ayes(promises).length >= majority ? ballot : 0
    // If nothing is to be done, this may be the whole answer. What members once said is none.
    const found = isPromised ? undefined : this.#outcome(change, promises)
    if (found || this.#promised === 0) return found

    // Phase 2: what follows on the newest value, for that may have been chosen. One ballot is for one value.
    this.#promised = 0
    const last = newest(ayes(promises), this.#quorum)
    if (!last) return undefined
    const row = this.#living(last)
    const next = change.on(row)
    const wasInDoubt = change.inDoubt
    change.inDoubt ||= next !== row
    const accepts = asked.map((promise) => promise.then(({ from }) => from.accept(ballot, next)))
    const accepting = { phase: 'accept', patienceMs: Math.max(ACCEPT_PATIENCE_MS, patienceMs) } as const
    const { answers, errors } = await this.#hear(accepts, change.inDoubt, accepting)
    // Nobody can finish what every member has refused.
    const refusals = answers.filter(({ yes }) => yes === false).length + errors.filter(isRefusal).length
    if (refusals === accepts.length) change.inDoubt = wasInDoubt
    if (ayes(answers).length >= majority) this.#promised = ballot + 1
    return this.#outcome(change, answers)
  }

  /** If a majority agrees, and nothing is left to do. */
  #outcome(change: Change, answers: readonly Answer[]): Swapped | undefined {
    const agreed = chosen(answers, this.#quorum.majority)
    const row = agreed && this.#living(agreed)
    return agreed && change.on(row) === row ? { row, now: hull(answers), applied: change.outcome(row) } : undefined
  }

  /** Waits for a majority that says yes; or, unless it is to accept, one that says no and agrees on what there is. */
  async #hear(asked: readonly Promise<Answer>[], inDoubt: boolean, { phase, ...waits }: Hearing): Promise<Heard<Answer>> {
    const { name, runtime, clock, majority, requestTimeoutMs } = this.#quorum
    const enough = (answers: readonly Answer[]): boolean => {
      const count = ayes(answers).length
      if (count >= majority) return newest(ayes(answers), this.#quorum) !== undefined
      return count === 0 && phase === undefined && chosen(answers, majority) !== undefined
    }
    const sent = readClock(runtime.clock)
    const heard = await hear(asked, { majority, enough, ...waits, timeoutMs: requestTimeoutMs }, runtime)
    this.#majorityMs = heard.majorityMs
    if (heard.answers.length < majority) {
      const fault = inDoubt ? undefined : heard.errors.find(isFault)
      if (fault) throw passing(fault)
      const error = unanswered(name, new AggregateError(heard.errors, 'No majority has answered'), inDoubt)
      throw heard.answers.length + heard.errors.filter(isBusy).length < majority ? error : refusedRow(this.#key, error)
    }
    const { earliest, latest } = hull(heard.answers)
    clock.observe({ stampMs: earliest, spreadMs: latest - earliest, sent, received: readClock(runtime.clock) })
    return heard
  }

  /** One clock, ours, judges what all members have said: so of two values the older one is forgotten first. */
  #living({ accepted, value }: Register): Row | undefined {
    const { clock, ages } = this.#quorum
    return accepted + ages.keepMs < clock.read().earliest ? undefined : value
  }
}

const ayes = (answers: readonly Answer[]): readonly Answer[] => answers.filter(({ yes }) => yes === true)

/** The ballot alone does not tell: copies of a process, as from a memory snapshot, share its promise, and may each send a value. */
const isSame = (a: Register, b: Register): boolean =>
  a.accepted === b.accepted && a.value?.version === b.value?.version && a.value?.body === b.value?.body

/** A stale name may lead two connections to one database. */
const isSameVote = (a: Register, b: Register): boolean => a.seat !== undefined && a.seat === b.seat && isSame(a, b)

const distinct = (answers: readonly Answer[]): readonly Answer[] =>
  answers.filter((one, at) => !answers.slice(0, at).some((earlier) => isSameVote(earlier.register, one.register)))

const votesFor = (one: Register, answers: readonly Answer[]): number =>
  answers.filter(({ register }) => isSame(register, one)).length

/**
 * What was accepted under the largest ballot. Of several such values, the one that may have a majority, as in Lamport's "Fast Paxos" (2006).
 * `undefined`: more than one may, and only the other members can tell.
 */
function newest(answers: readonly Answer[], { members, majority }: Quorum): Register | undefined {
  const registers = answers.map(({ register }) => register)
  const last = registers.reduce((a, b) => (b.accepted > a.accepted ? b : a))
  const unheard = members.length - answers.length
  const [first = last, ...others] = registers.filter(
    (one) => one.accepted === last.accepted && votesFor(one, answers) + unheard >= majority,
  )
  return others.every((other) => isSame(other, first)) ? first : undefined
}

/** What a majority has accepted under one ballot. Nothing newer was chosen when the first of them was asked. */
const chosen = (answers: readonly Answer[], majority: number): Register | undefined =>
  answers.find(({ register }) => votesFor(register, distinct(answers)) >= majority)?.register

/** Any two majorities share a clock: so of two who judge a lease by such intervals, only one can be right. */
const hull = (answers: readonly Answer[]): Interval => ({
  earliest: Math.min(...answers.map(({ now }) => now.earliest)),
  latest: Math.max(...answers.map(({ now }) => now.latest)),
})
