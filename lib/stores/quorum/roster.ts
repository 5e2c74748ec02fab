import { AlonceError } from '../../errors.ts'
import type { Runtime } from '../../runtime.ts'
import { type NextRow, type Row, type Rows, type Seen, type Swapped, unanswered } from '../rows/rows.ts'
import { type Heard, hear, isFault } from './hear.ts'
import {
  countOn,
  IDENTITY_KEY,
  identityOf,
  isOn,
  namedTwice,
  notOnRoster,
  otherSize,
  type Roster,
  rosterOf,
  type Shown,
  writeIdentity,
} from './identity.ts'
import { isRecordKey, isRegister, registerOf } from './register.ts'

export interface RosterOptions {
  readonly requestTimeoutMs: number
  readonly runtime: Runtime
  warn(message: string): void
}

/**
 * The same members, of which only those answer that are on the quorum's roster.
 *
 * Paxos counts on acceptors that remember. A database that has lost its data, or a wrong one, says "I have accepted nothing", and with
 * one member that is behind it outvotes a payment. So that answer counts only if the member shows its identity afterwards. It gets no
 * value before it has, and so every other answer proves itself, but for the first of a process.
 */
export function identified(members: readonly Rows[], options: RosterOptions): Identified {
  const roll = new RollCall(members, options)
  return { members: members.map((member, seat) => voter(member, seat, roll)), isHalfway: roll.isHalfway }
}

export interface Identified {
  readonly members: readonly Rows[]
  /** Whether a member has answered for this key, or shown its identity, and the other of the two is under way. */
  isHalfway(key: string): boolean
}

function voter(member: Rows, seat: number, roll: RollCall): Rows {
  const { name, maxBodyBytes, maxResultBytes, isSynchronous, queue } = member
  const list = member.list?.bind(member)
  const load = (key: string): Promise<Seen> =>
    roll.ask(seat, async () => {
      const [seen] = await Promise.all([member.load(escaped(key)), roll.knows(seat) || roll.check(seat)])
      if (isBlank(seen.row)) await roll.halfway(key, roll.check(seat))
      return seen
    })
  const write = async (key: string, version: number | undefined, next: NextRow): Promise<Swapped> => {
    const answer = await member.swap(escaped(key), version, next)
    if (!isBlank(answer.applied === true ? next : answer.row)) return answer
    await roll.halfway(key, roll.check(seat)).catch((error: unknown) => {
      // It may have taken the value before it lost it.
      throw answer.applied === 'unknown' ? unanswered(name, error, true) : error
    })
    return answer
  }
  const swap: Rows['swap'] = (key, ...rest) =>
    roll.ask(seat, () =>
      roll.knows(seat) ? write(key, ...rest) : roll.check(seat).then(() => roll.halfway(key, write(key, ...rest))),
    )
  return {
    name,
    maxBodyBytes,
    maxResultBytes,
    isSynchronous,
    queue,
    load,
    swap,
    watch: (watcher) => member.watch?.(watcher),
    ...(member.purge && { purge: member.purge.bind(member) }),
    // A list, too, says what is not there.
    ...(list && { list: (query) => list(query).then((page) => roll.check(seat).then(() => page)) }),
  }
}

/** A quorum may be a member of another one, which keeps an identity in it. */
const escaped = (key: string): string => (key.startsWith(IDENTITY_KEY) ? `${key}+` : key)

const isBlank = (row: Row | undefined): boolean => registerOf(row).accepted === 0

/** Enough to tell a store that has been in use. */
const SAMPLE_ROWS = 10
const NEEDS_ALL = 'A new quorum must reach all of its members once, and write to each'

/** What one process knows of who the members are. */
class RollCall {
  readonly #members: readonly Rows[]
  readonly #options: RosterOptions
  readonly #majority: number
  /** The one of a majority. It never changes. */
  #roster: Roster | undefined
  #finding: Promise<Roster | undefined> | undefined
  /** The id that each member has shown. Forgotten when a request fails: the next connection may lead elsewhere. */
  readonly #ids: (string | undefined)[] = []
  readonly #halfway = new Map<string, number>()
  #hasWarned = false

  constructor(members: readonly Rows[], options: RosterOptions) {
    this.#members = members
    this.#options = options
    this.#majority = Math.floor(members.length / 2) + 1
  }

  knows(seat: number): boolean {
    return this.#ids[seat] !== undefined
  }

  async ask<A>(seat: number, request: () => Promise<A>): Promise<A> {
    try {
      return await request()
    } catch (error) {
      this.#ids[seat] = undefined
      throw error
    }
  }

  /** Notes that a member has answered once for this key, until its `rest` has ended. */
  halfway<A>(key: string, rest: Promise<A>): Promise<A> {
    this.#halfway.set(key, (this.#halfway.get(key) ?? 0) + 1)
    return rest.finally(() => {
      const left = (this.#halfway.get(key) ?? 1) - 1
      if (left === 0) this.#halfway.delete(key)
      else this.#halfway.set(key, left)
    })
  }

  isHalfway = (key: string): boolean => this.#halfway.has(key)

  /** @throws AlonceError unless this member has a vote */
  async check(seat: number): Promise<void> {
    const member = this.#members[seat] as Rows
    const wasKnown = this.#roster !== undefined
    let [shown, roster] = await Promise.all([identityOf(member), this.#roster ?? this.#find()])
    // The quorum may have been founded since.
    if (roster && !wasKnown && !shown.id) shown = await identityOf(member)
    if (!roster) throw unanswered(member.name, new Error(NEEDS_ALL), false)
    if (!isOn(roster, shown)) throw notOnRoster(shown, seat)
    if (roster !== this.#roster) throw unanswered(member.name, new Error('No majority has shown its identity'), false)
    if (roster.length !== this.#members.length) throw otherSize(roster, this.#members.length)
    if (!shown.roster) shown = await writeIdentity(shown, { id: shown.id, roster })
    if (!isOn(roster, shown)) throw notOnRoster(shown, seat)
    if (!shown.roster) throw unanswered(member.name, new Error('It has not taken the roster'), false)
    const twin = this.#ids.indexOf(shown.id)
    if (twin >= 0 && twin !== seat) throw namedTwice(seat, twin)
    this.#ids[seat] = shown.id
  }

  /** The likeliest roster. It becomes ours if a majority is on it. */
  #find(): Promise<Roster | undefined> {
    this.#finding ??= this.#call().finally(() => {
      this.#finding = undefined
    })
    return this.#finding
  }

  async #call(): Promise<Roster | undefined> {
    const isAgreed = (all: readonly Shown[]): boolean => countOn(rosterOf(all) ?? [], all) >= this.#majority
    const { answers: all } = await this.#hear(this.#members.map(identityOf), isAgreed)
    const found = rosterOf(all)
    if (isAgreed(all)) this.#roster = found
    if (found || all.length === 0) return found
    // One that is away may be the last that knows the roster.
    if (all.length === this.#members.length) this.#roster = await this.#found(all)
    if (!this.#roster && !this.#hasWarned) {
      this.#hasWarned = true
      this.#options.warn(`alonce: the quorum can’t begin. ${NEEDS_ALL}. Run: alonce doctor`)
    }
    return this.#roster
  }

  /** Each member keeps the first id that it gets. So processes that begin at once make the same roster, and need no agreement. */
  async #found(all: readonly Shown[]): Promise<Roster | undefined> {
    const samples = await this.#hear(this.#members.map(async (member) => ({ member, isStore: await isStore(member) })))
    const store = samples.answers.find((sample) => sample.isStore)
    if (store) throw noEmptyMember(this.#members.indexOf(store.member))
    const { random } = this.#options.runtime
    const named = await this.#hear(all.map(async (shown) => (shown.id ? shown : writeIdentity(shown, { id: random.id() }))))
    const fault = named.errors.find(isFault)
    if (fault) throw fault
    const ids = this.#members.map((member) => named.answers.find((shown) => shown.member === member)?.id)
    if (ids.includes(undefined)) return undefined
    for (const [seat, id] of ids.entries()) if (ids.indexOf(id) < seat) throw namedTwice(seat, ids.indexOf(id))
    return (ids as string[]).toSorted()
  }

  /** By default it waits for all. */
  #hear<A>(asked: readonly Promise<A>[], enough: (answers: readonly A[]) => boolean = () => false): Promise<Heard<A>> {
    const { requestTimeoutMs: timeoutMs, runtime } = this.#options
    return hear(asked, { majority: this.#majority, enough, timeoutMs, patienceMs: timeoutMs }, runtime)
  }
}

async function isStore(member: Rows): Promise<boolean> {
  const page = await member.list?.({ prefix: '', from: undefined, most: SAMPLE_ROWS })
  return page?.rows.some((row) => isRecordKey(row.key) && !isRegister(row)) === true
}

const noEmptyMember = (seat: number): AlonceError =>
  new AlonceError(
    'STORE_SCHEMA',
    `Member ${seat + 1} has records of a store that is no quorum, and the others would outvote them. Keep its operations and locks on that store, and give a new quorum empty tables or prefixes.`,
    { maybeApplied: false },
  )
