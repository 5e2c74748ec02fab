import { AlonceError } from '../../errors.ts'
import { MAX_LATE_MS, type Rows, type Seen } from '../rows/rows.ts'

/** The key of the row in which a member keeps its identity. No record has it. */
export const IDENTITY_KEY = 'quorum'

/** What all processes of a quorum must agree on. Its founder decides, for good. */
export interface Roster {
  /** Of all members, sorted. */
  readonly ids: readonly string[]
  /** With a shorter one, a process would take results for forgotten, and run them again. */
  readonly keepMs: number | undefined
}

/** It is kept among a member's rows, and so it is lost with them. */
interface Identity {
  /** Random. The first process that meets a new quorum gives one to each member. */
  readonly id: string
  /** Written before the member's first vote: while no member has one, the quorum has decided nothing. */
  readonly roster?: Roster | undefined
}

/** What a member has shown. `id` is missing if it has no identity. */
export interface Shown extends Partial<Identity> {
  readonly member: Rows
  readonly seen: Seen
}

/** The row is its own guard here: that shows whether the member's rows, through all their wrappers, find one. @throws AlonceError */
export const identityOf = async (member: Rows): Promise<Shown> =>
  shownIn(await member.load(IDENTITY_KEY, { key: IDENTITY_KEY }), member)

/** The row before it has an id. */
const BLANK = '{}'

/** Gives the member a blank row, if it has none. @throws AlonceError */
export const withRow = async (shown: Shown): Promise<Shown> => (shown.seen.row ? shown : write(shown, BLANK))

/** Writes over what was shown. @returns what is there then: another process may have been first. @throws AlonceError */
export async function writeIdentity(given: Shown, { id, roster }: Identity): Promise<Shown> {
  // Never in one write: a client may send it again, to a member that has lost its data since.
  const shown = await withRow(given)
  if (!shown.seen.row || shown.id !== given.id) return shown
  return write(shown, JSON.stringify({ id, roster: roster?.ids, keepMs: roster?.keepMs }))
}

async function write({ member, seen: { row, now } }: Shown, body: string): Promise<Shown> {
  const nowMs = Math.ceil(now.latest)
  const next = { version: Math.max(nowMs, (row?.version ?? 0) + 1), body, purgeAtMs: undefined }
  const answer = await member.swap(IDENTITY_KEY, row?.version, { ...next, untilMs: nowMs + MAX_LATE_MS })
  return shownIn(answer.applied === true ? { ...answer, row: next } : answer, member)
}

function shownIn(seen: Seen, member: Rows): Shown {
  if (!seen.row || String(seen.row.body) === BLANK) return { member, seen }
  const { id, roster: ids, keepMs } = parsed(String(seen.row.body))
  if (typeof id === 'string' && (ids === undefined || Array.isArray(ids)))
    return { member, seen, id, roster: ids && { ids, keepMs } }
  const problem = `The row "${IDENTITY_KEY}" was not written by a quorum. Give the quorum tables of its own.`
  throw new AlonceError('STORE_SCHEMA', problem, { maybeApplied: false })
}

function parsed(text: string): { readonly id?: unknown; readonly roster?: unknown; readonly keepMs?: number } {
  try {
    return Object(JSON.parse(text))
  } catch {
    return {}
  }
}

export const idIn = (body: string | undefined): unknown => parsed(String(body)).id

export const isOn = (roster: Roster, shown: Shown): shown is Shown & Identity =>
  shown.id !== undefined && roster.ids.includes(shown.id) && JSON.stringify(shown.roster ?? roster) === JSON.stringify(roster)

/** How many different members of the roster these are. */
export const countOn = (roster: Roster | undefined, all: readonly Shown[]): number =>
  new Set(all.filter((shown) => roster && isOn(roster, shown)).map(({ id }) => id)).size

/** The roster that has the most of these members. `undefined`: none of them has voted yet. */
export const rosterOf = (all: readonly Shown[]): Roster | undefined =>
  all.flatMap(({ roster }) => (roster ? [roster] : [])).toSorted((a, b) => countOn(b, all) - countOn(a, all))[0]

export const EMPTIED = 'If a member’s data is gone, read "When a member has lost its data" in the guide to quorums.'
const NAME_IT = 'Name it as the other processes do: its server, database, file, ?prefix= or ?table=.'

/** Why a member that is not on the roster has no vote. */
export const notOnRoster = ({ roster }: Shown, seat: number): AlonceError =>
  new AlonceError(
    'STORE_NOT_FOUND',
    roster
      ? `Member ${seat + 1} belongs to another quorum, and has no vote. ${NAME_IT}`
      : `Member ${seat + 1} has lost its data, or is another database, and has no vote. ${NAME_IT} ${EMPTIED}`,
    { maybeApplied: false },
  )

const wrongMembers = (problem: string): AlonceError =>
  new AlonceError('CONFIG_INVALID', problem, { option: 'members', maybeApplied: false })

export const namedTwice = (seat: number, other: number): AlonceError =>
  wrongMembers(
    `Members ${other + 1} and ${seat + 1} are one database, or copies of one, and have one vote. Name each member once.`,
  )

/** Why a process that names so many members, and has this `keepMs`, may not use the quorum. */
export function whyOtherQuorum({ ids, keepMs }: Roster, named: number, given: number | undefined): AlonceError | undefined {
  if (ids.length !== named)
    return wrongMembers(`This quorum has ${ids.length} members, and ${named} are named. Name all of its members, and no others.`)
  if (keepMs === given) return undefined
  const founded = keepMs === undefined ? 'without keepMs: leave it out' : `with keepMs=${keepMs}: give the same`
  const problem = `This quorum was founded ${founded}, in a URL too. Read "Deleting old records" in the guide to quorums.`
  return new AlonceError('CONFIG_INVALID', problem, { option: 'keepMs', maybeApplied: false })
}

/** For each member, in the order of the list, what keeps it from voting. `undefined` stands for one that has not answered. */
export function whyNoVote(all: readonly (Shown | undefined)[], keepMs: number | undefined): readonly (AlonceError | undefined)[] {
  const roster = rosterOf(all.filter((shown) => shown !== undefined))
  return all.map((shown, seat) => {
    if (!shown || !roster) return undefined
    if (!isOn(roster, shown)) return notOnRoster(shown, seat)
    const first = all.findIndex((other) => other?.id === shown.id)
    return first < seat ? namedTwice(seat, first) : whyOtherQuorum(roster, all.length, keepMs)
  })
}
