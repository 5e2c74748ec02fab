import { type AlonceError, isAlonceError } from '../../errors.ts'
import type { Runtime } from '../../runtime.ts'
import { type Rows, unanswered } from '../rows/rows.ts'
import { found } from './found.ts'
import { hear } from './hear.ts'
import {
  countOn,
  IDENTITY_KEY,
  identityOf,
  isOn,
  namedTwice,
  notOnRoster,
  type Roster,
  rosterOf,
  type Shown,
  whyOtherQuorum,
  writeIdentity,
} from './identity.ts'
import { type Seat, type Vote, Voter } from './voter.ts'

export interface RosterOptions {
  readonly keepMs?: number | undefined
  readonly requestTimeoutMs: number
  readonly runtime: Runtime
  warn(message: string): void
}

/** A client may never settle what it has lost. */
const MAX_FOUNDING_MS = 30_000
const NEEDS_ALL = 'A new quorum must reach all of its members once, and write to each'

/**
 * The same members, of which only those answer that are on the quorum's roster.
 *
 * Paxos counts on acceptors that remember. A database that has lost its data, or a wrong one, says "I have accepted nothing", and with
 * one member that is behind it outvotes a payment. So that answer counts only together with the member's identity.
 */
export function identified(members: readonly Rows[], options: RosterOptions): readonly Rows[] {
  const roll = new RollCall([...members], options)
  return members.map((member, seat): Rows => {
    const { name, maxBodyBytes, maxResultBytes, isSynchronous, queue } = member
    const voter = new Voter(name, roll.seat(seat), options.runtime.timer)
    const list = member.list?.bind(member)
    return {
      name,
      maxBodyBytes,
      maxResultBytes,
      isSynchronous,
      queue,
      load: (key) => voter.read((guard) => member.load(escaped(key), guard)),
      swap: (key, version, next) =>
        voter.send((guard) => member.swap(escaped(key), version, guard ? { ...next, guard } : next), next),
      watch: (watcher) => member.watch?.(watcher),
      ...(member.purge && { purge: member.purge.bind(member) }),
      // A list, too, says what is not there.
      ...(list && { list: (query) => list(query).then((page) => roll.check(seat).then(() => page)) }),
    }
  })
}

/** A quorum may be a member of another one, which keeps an identity in it. */
const escaped = (key: string): string => (key.startsWith(IDENTITY_KEY) ? `${key}+` : key)

const isVote = (verdict: Vote | AlonceError | undefined): verdict is Vote => verdict !== undefined && !isAlonceError(verdict)

/** What one process knows of who the members are. */
class RollCall {
  readonly #members: readonly Rows[]
  readonly #options: RosterOptions
  readonly #majority: number
  /** The one that a majority holds. It never changes. */
  #roster: Roster | undefined
  #finding: Promise<Roster | undefined> | undefined
  /** The requests of that search, by seat. */
  #looks: readonly Promise<Shown>[] = []
  /** By seat, from its last answer: the member's identity, or why it has no vote. */
  readonly #verdicts: (Vote | AlonceError | undefined)[] = []
  /** The seats whose last answer is that of a connection that has failed since. */
  readonly #silent = new Set<number>()
  readonly #told = new Set<string>()

  constructor(members: readonly Rows[], options: RosterOptions) {
    this.#members = members
    this.#options = options
    this.#majority = Math.floor(members.length / 2) + 1
  }

  seat(seat: number): Seat {
    return {
      vote: () => (isVote(this.#verdicts[seat]) ? this.#verdicts[seat] : undefined),
      check: () => this.check(seat),
      heard: (hasAnswered) => (hasAnswered ? this.#silent.delete(seat) : this.#silent.add(seat)),
      tell: (message) => this.#tell(message),
    }
  }

  /** @throws AlonceError unless it has a vote */
  async check(seat: number): Promise<Vote> {
    const member = this.#members[seat] as Rows
    const { name } = member
    const verdict = await this.#verdictOn(seat).catch((error: unknown) => {
      this.#silent.add(seat)
      throw error
    })
    this.#silent.delete(seat)
    const judged = isVote(verdict) ? this.#unlessTaken(verdict, seat) : verdict
    this.#verdicts[seat] = judged
    if (isVote(judged)) return judged
    member.reconnect?.()
    if (this.#verdicts.filter((one) => isAlonceError(one)).length > this.#members.length - this.#majority) throw judged
    // As a member that is away: a fault would end waits and elections, when a second one is away for a moment.
    this.#tell(`the quorum has to do without ${name}: ${judged.message}`)
    throw unanswered(name, judged, false)
  }

  /** A database has one seat. A connection that has failed gives it up to one that leads there now. */
  #unlessTaken(vote: Vote, seat: number): Vote | AlonceError {
    const holder = this.#verdicts.findIndex((other) => isVote(other) && other.id === vote.id)
    if (holder < 0 || holder === seat) return vote
    if (this.#silent.has(holder)) {
      this.#verdicts[holder] = undefined
      return vote
    }
    // Either name may be the wrong one.
    this.#members[holder]?.reconnect?.()
    return namedTwice(seat, holder)
  }

  async #verdictOn(seat: number): Promise<Vote | AlonceError> {
    const member = this.#members[seat] as Rows
    const wasKnown = this.#roster !== undefined
    const finding = this.#roster ?? this.#find()
    // One request for both questions: a pool may have one connection.
    let [shown, roster] = await Promise.all([(!wasKnown && this.#looks[seat]) || identityOf(member), finding])
    if (!roster) throw unanswered(member.name, new Error(NEEDS_ALL), false)
    // The quorum may have been founded since.
    if (!(wasKnown || shown.roster)) shown = await identityOf(member)
    if (!isOn(roster, shown)) return notOnRoster(shown, seat)
    if (roster !== this.#roster) throw unanswered(member.name, new Error('No majority has shown its identity'), false)
    const fault = whyOtherQuorum(roster, this.#members.length, this.#options.keepMs)
    if (fault) return fault
    // Its founder has reached only a majority.
    if (!shown.roster) shown = await writeIdentity(shown, { id: shown.id, roster }).then(() => identityOf(member))
    if (!(shown.roster && isOn(roster, shown))) return notOnRoster(shown, seat)
    const body = String(shown.seen.row?.body)
    return { id: shown.id, guard: shown.seen.guardBody === body ? { key: IDENTITY_KEY, body } : undefined }
  }

  /** The likeliest roster. It becomes ours if a majority holds it. */
  #find(): Promise<Roster | undefined> {
    this.#finding ??= this.#call().finally(() => {
      this.#finding = undefined
    })
    return this.#finding
  }

  async #call(): Promise<Roster | undefined> {
    const { requestTimeoutMs: timeoutMs, runtime } = this.#options
    const majority = this.#majority
    const enough = (all: readonly Shown[]): boolean =>
      countOn(
        rosterOf(all),
        all.filter(({ roster }) => roster),
      ) >= majority
    this.#looks = this.#members.map(identityOf)
    const { answers } = await hear(this.#looks, { majority, enough, timeoutMs, patienceMs: timeoutMs }, runtime)
    if (enough(answers)) this.#roster = rosterOf(answers)
    // One that is away may be the last that knows the roster.
    else if (answers.length === this.#members.length) this.#roster = await this.#found()
    if (!this.#roster) this.#doubt(answers)
    const likeliest = this.#roster ?? rosterOf(answers)
    if (!likeliest && answers.length > 0) this.#tell(`the quorum can’t begin. ${NEEDS_ALL}. Run: alonce doctor`)
    return likeliest
  }

  /** Without a majority, nothing tells whose name is the wrong one. */
  #doubt(answers: readonly Shown[]): void {
    const ids = this.#members.map((member) => answers.find((shown) => shown.member === member)?.id)
    for (const [seat, id] of ids.entries())
      if (id && ids.indexOf(id) < seat) this.#tell(namedTwice(seat, ids.indexOf(id)).message)
    for (const { member } of answers) member.reconnect?.()
  }

  #found(): Promise<Roster | undefined> {
    const { random, timer } = this.#options.runtime
    const late = Promise.withResolvers<undefined>()
    const cancel = timer.after(MAX_FOUNDING_MS, () => late.resolve(undefined), 'background')
    return Promise.race([found(this.#members, this.#options.keepMs, random), late.promise]).finally(cancel)
  }

  #tell(message: string): void {
    if (this.#told.has(message)) return
    this.#told.add(message)
    this.#options.warn(`alonce: ${message}`)
  }
}
