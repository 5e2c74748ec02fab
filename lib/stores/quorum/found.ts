import { AlonceError } from '../../errors.ts'
import type { Random } from '../../runtime.ts'
import type { ListedRows, ListRows, Rows } from '../rows/rows.ts'
import { isFault } from './hear.ts'
import { EMPTIED, identityOf, isOn, namedTwice, type Roster, rosterOf, type Shown, writeIdentity } from './identity.ts'
import { isRecordKey, isRegister, registerOf } from './register.ts'

/**
 * Founds a quorum, or finishes what another process has begun. Each member keeps the first id that it gets, so processes with the same
 * members make the same roster, and need no agreement.
 *
 * @returns `undefined` if a member is on another roster, or missing from it
 * @throws AlonceError
 */
export async function found(members: readonly Rows[], keepMs: number | undefined, random: Random): Promise<Roster | undefined> {
  // In this order: records that come after the look at the identities may be those of this very quorum.
  const fault = await whyNotToFound(members)
  let all = await Promise.all(members.map(identityOf))
  if (!rosterOf(all)) {
    if (fault) throw fault
    all = await Promise.all(all.map(async (shown) => (shown.id ? shown : writeIdentity(shown, { id: random.id() }))))
  }
  // One that was asked before it had its id.
  if (all.some(({ id }) => id === undefined)) all = await Promise.all(members.map(identityOf))
  const ids = all.map(({ id }) => id ?? '')
  const roster = rosterOf(all) ?? { ids: ids.toSorted(), keepMs }
  if (roster.ids.length !== all.length || !all.every((shown) => isOn(roster, shown))) return undefined
  for (const [seat, id] of ids.entries()) if (ids.indexOf(id) < seat) throw namedTwice(seat, ids.indexOf(id))
  // One after the other, by id. Of two processes whose lists differ, the first common member decides: the loser gets none of them.
  for (const id of roster.ids) {
    const shown = all[ids.indexOf(id)] as Shown
    const written = shown.roster ? shown : await writeIdentity(shown, { id, roster })
    if (!(written.roster && isOn(roster, written))) return undefined
  }
  return roster
}

type Content = 'nothing' | 'records of a store' | 'records of a quorum' | 'unknown'

/** Redis goes through the keys of others too. A row has its whole result, so few are asked for while there may be many. */
const SAMPLE_PAGES = [10, 300, 10_000]

/** So many records of one member are looked for in another, whose list does not tell what it has. */
const PROBES = 10

/** `keys`: of the records that were seen. */
export async function sampleOf(member: Rows): Promise<{ readonly content: Content; readonly keys: readonly string[] }> {
  let from: string | undefined
  for (const most of SAMPLE_PAGES) {
    const page = await pageOf(member, { prefix: '', from, most })
    if (!page) break
    const records = page.rows.filter((row) => isRecordKey(row.key) && (!isRegister(row) || registerOf(row).accepted > 0))
    const keys = records.map(({ key }) => key)
    if (records.length > 0) return { content: records.every(isRegister) ? 'records of a quorum' : 'records of a store', keys }
    if (page.next === undefined) return { content: 'nothing', keys }
    from = page.next
  }
  return { content: 'unknown', keys: [] }
}

async function contentsOf(members: readonly Rows[]): Promise<readonly Content[]> {
  const samples = await Promise.all(members.map(sampleOf))
  const probes = samples.flatMap(({ keys }) => keys.slice(0, PROBES))
  const lacksAll = async (member: Rows): Promise<boolean> => {
    for (const key of probes) if ((await member.load(key)).row) return false
    return probes.length > 0
  }
  return Promise.all(
    samples.map(async ({ content }, seat) =>
      content === 'unknown' && (await lacksAll(members[seat] as Rows)) ? 'nothing' : content,
    ),
  )
}

const LIST_TRIES = 3

/** `undefined` if it may not list, has other keys under its prefix, or answers all but lists, as a proxy without `SCAN` does. */
export async function pageOf(member: Rows, query: ListRows): Promise<ListedRows | undefined> {
  for (let tries = 0; tries < LIST_TRIES; tries++) {
    try {
      return await member.list?.(query)
    } catch (error) {
      if (isFault(error)) break
      await identityOf(member)
    }
  }
  return undefined
}

/** The empty members would outvote the records of the others. */
function whyUneven(contents: readonly Content[]): AlonceError | undefined {
  const at = (content: Content, problem: string): AlonceError | undefined =>
    contents.includes(content)
      ? new AlonceError('STORE_SCHEMA', `Member ${contents.indexOf(content) + 1} ${problem}`, { maybeApplied: false })
      : undefined
  return at('records of a store', IS_STORE) ?? (contents.includes('records of a quorum') ? at('nothing', IS_EMPTY) : undefined)
}

const IS_STORE =
  'has records of a store that is no quorum. Keep its operations and locks on that store, and give a new quorum empty tables or prefixes.'
const IS_EMPTY = `has no records, and others have, but none has an identity. ${EMPTIED}`

/** For members that have no roster yet. It writes nothing. @throws AlonceError */
export const whyNotToFound = async (members: readonly Rows[]): Promise<AlonceError | undefined> =>
  whyUneven(await contentsOf(members))
