import { callable, flag, refuseUnknown, wholeNumber } from '../../check.ts'
import { AlonceError, configInvalid, isAlonceError } from '../../errors.ts'
import { callHook } from '../../events.ts'
import { type ListedRows, type Rows, unanswered } from '../rows/rows.ts'
import { pageOf, sampleOf } from './found.ts'
import {
  countOn,
  IDENTITY_KEY,
  identityOf,
  idIn,
  isOn,
  notOnRoster,
  type Roster,
  rosterOf,
  type Shown,
  whyNoVote,
  withRow,
  writeIdentity,
} from './identity.ts'
import { isRecordKey, isRegister } from './register.ts'
import { checkQuorum, type QuorumOptions, quorumOf } from './store.ts'

export interface AdmitOptions extends QuorumOptions {
  /** `keepMs` and two hours have passed since the loss. Needed if a member has no `list`: nothing is copied from it. Default: `false`. */
  readonly hasWaited?: boolean | undefined
  /** How many rows to read at a time, with their results: fewer where results are large and a line is slow. Default: 20. */
  readonly pageRows?: number | undefined
  /** Told how many rows have been read so far. */
  readonly onProgress?: ((rows: number) => void) | undefined
}

export interface Admitted {
  /** Their places in the list, counted from 1. Empty if every member had its vote. */
  readonly members: readonly number[]
  /** How many rows of the other members were read. */
  readonly rows: number
}

/**
 * Gives their votes back to the members that have lost their data. First it brings every record to a majority of the others.
 * **Stop all processes before, or wait for `keepMs` and two hours after the loss.** Only the wait will do if a member can't `list`.
 * Every member must answer. After a failure, call it again.
 *
 * @throws AlonceError `CONFIG_INVALID`, `STORE_NOT_FOUND` if no majority has kept its data, and what the members throw
 */
export async function admitMembers(members: readonly Rows[], options: AdmitOptions = {}): Promise<Admitted> {
  refuseUnknown(options, 'admitMembers', ['keepMs', 'requestTimeoutMs', 'runtime', 'hasWaited', 'pageRows', 'onProgress'])
  const { hasWaited, pageRows = 20, onProgress, ...ofQuorum } = options
  wholeNumber('pageRows', pageRows, [1, 1000])
  callable('onProgress', onProgress)
  checkQuorum(members, ofQuorum)
  // Before any load, which a shard may refuse with less help.
  for (const [seat, member] of members.entries())
    refuseShard(await pageOf(member, { prefix: '', from: undefined, most: 1 }), seat)
  const all = await Promise.all(members.map(identityOf))
  const roster = checkedRoster(all, options.keepMs)
  const emptied = all.filter((shown) => !isOn(roster, shown))
  if (emptied.length === 0) return { members: [], rows: 0 }
  const others = all.filter((shown) => isOn(roster, shown))
  if (!(flag('hasWaited', hasWaited) && options.keepMs !== undefined) && others.some(({ member }) => !member.list))
    throw configInvalid(
      'members',
      'must list their rows, or records would be lost. With a keepMs, wait for it, and set hasWaited.',
    )
  for (const shown of emptied) await refuseRecords(shown.member, all.indexOf(shown))
  // Their rows tell at the end that they have not lost their data once more, with records that came after the copy.
  const marked = await Promise.all(emptied.map(withRow))

  // A repair ends when a majority has the record, and the emptied members are in none.
  const quorum = quorumOf(
    all.map((shown) => (isOn(roster, shown) ? shown.member : absent(shown.member))),
    ofQuorum,
  )
  let rows = 0
  for (const shown of others) {
    const { member } = shown
    for await (const keys of keysOf(shown, all.indexOf(shown), pageRows)) {
      await Promise.all(keys.map((key) => quorum.repair(key).catch((error) => Promise.reject(naming(key, error)))))
      rows += keys.length
      callHook('onProgress', () => onProgress?.(rows))
    }
    // Its list was whole only if it still has its data.
    const again = await identityOf(member)
    if (!isOn(roster, again)) throw notOnRoster(again, members.indexOf(member))
  }

  const vacant = roster.ids.filter((id) => others.every((other) => other.id !== id))
  for (const [at, { member, seen }] of marked.entries()) {
    // A write is good for an hour after its look.
    const shown = await identityOf(member)
    if (seen.row && shown.seen.row?.version === seen.row.version && !shown.roster)
      await writeIdentity(shown, { id: vacant[at] as string, roster })
  }
  const fault = whyNoVote(await Promise.all(members.map(identityOf)), options.keepMs).find(Boolean)
  if (fault) throw fault
  return { members: emptied.map((shown) => all.indexOf(shown) + 1), rows }
}

/** Requests that nobody waits for would pile up in the pool of a far member. */
function absent({ name }: Rows): Rows {
  const refuse = () => Promise.reject(unanswered(name, new Error('It has lost its data'), false))
  return { name, load: refuse, swap: refuse }
}

const naming = (key: string, error: unknown): unknown =>
  isAlonceError(error, 'STORE_SCHEMA') ? new AlonceError(error.code, `${key}: ${error.message}`, { cause: error }) : error

async function refuseRecords(member: Rows, seat: number): Promise<void> {
  if ((await sampleOf(member)).content.startsWith('records'))
    throw new AlonceError(
      'STORE_SCHEMA',
      `Member ${seat + 1} has records, and no identity. If it is the right database, empty it first.`,
    )
}

function checkedRoster(all: readonly Shown[], keepMs: number | undefined): Roster {
  const roster = rosterOf(all)
  if (!roster || countOn(roster, all) <= all.length / 2) {
    const problem =
      'No majority of these members has the data of one quorum. Name them as the applications do, or restore backups.'
    throw new AlonceError('STORE_NOT_FOUND', problem)
  }
  // A new identity mends only the lack of one.
  const fault = whyNoVote(all, keepMs).find((one, seat) => one && (all[seat]?.roster || one.code === 'CONFIG_INVALID'))
  if (fault) throw fault
  return roster
}

async function* keysOf({ member, id }: Shown, seat: number, most: number): AsyncGenerator<readonly string[]> {
  if (!member.list) return
  let from: string | undefined
  // Under the prefix `shop:`, Redis lists the rows of `shop:eu:` too. Another quorum has its own identity there.
  const [identities, withRecords] = [new Map<string, string>(), new Set<string>()]
  do {
    const page = await member.list({ prefix: '', from, most })
    refuseShard(page, seat)
    const { rows, next } = page
    for (const row of rows) {
      if (isRegister(row)) withRecords.add(prefixOf(row.key))
      else if (row.key.endsWith(IDENTITY_KEY)) identities.set(row.key.slice(0, -IDENTITY_KEY.length), row.body)
    }
    const records = rows.filter(({ key }) => isRecordKey(key))
    await Promise.all(records.map((row) => assertLoads(member, row)))
    yield records.map(({ key }) => key)
    from = next
  } while (from !== undefined)
  // As behind a wrapper that hides a client's prefix.
  if (idIn(identities.get('')) !== id) throw listsOthers(`${member.name} has left out "${IDENTITY_KEY}"`)
  if (!withRecords.isSubsetOf(identities))
    throw configInvalid('members', 'have rows that would not be copied. Put a prefix on each member, not around the quorum.')
}

/** A wrapper may change keys, and list them as they are stored. The repair would then find nothing, and end well. */
async function assertLoads(
  member: Rows,
  { key, purgeAtMs = Number.POSITIVE_INFINITY }: ListedRows['rows'][number],
): Promise<void> {
  const { row, now } = await member.load(key)
  if (!row && purgeAtMs > now.latest) throw listsOthers(`${member.name} does not find "${key}"`)
}

function refuseShard(page: ListedRows | undefined, seat: number): void {
  if (!page?.isPartial) return
  throw new AlonceError(
    'CONFIG_INVALID',
    `Member ${seat + 1} may be one of several primaries of a Redis Cluster, whose other records would be missed. If it is the only one, allow CLUSTER|INFO. If not, wait for keepMs, and call admitMembers with the Cluster of ioredis and hasWaited.`,
  )
}

const listsOthers = (sign: string): AlonceError => configInvalid('members', `must list the rows that they load: ${sign}.`)

const prefixOf = (key: string): string => key.replace(/(lock|once)\/.*/s, '')
