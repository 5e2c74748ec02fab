import { AlonceError } from '../../errors.ts'
import type { DatabaseAddress } from '../../stores/address.ts'
import { type Database, openDatabase } from '../../stores/databases.ts'
import { EMPTIED } from '../../stores/quorum/hear.ts'
import { quorumRows } from '../../stores/quorum/store.ts'
import type { Rows } from '../../stores/rows/rows.ts'
import type { Backend, CreatedTable } from '../backend.ts'
import { UsageError } from '../host.ts'
import { rowsBackend } from './backend.ts'
import { diagnose, IF_EMPTY, SHORT_PREFIX, WHOLE_PREFIX } from './doctor.ts'
import { isOwn, pagesOf } from './pages.ts'
import { createPostgresTable, hasPostgresTable, postgresMigration } from './postgres.ts'

/** Longer than the store's defaults: a user's machine is farther from the database than a server of the application. */
const BOUNDS = { requestTimeoutMs: 5000, totalTimeoutMs: 15_000 }
const REACH = 'This raises the fences of one store. Run it for each ?table= or ?prefix=, and each database, that was set back.'

/** @throws AlonceError `CONFIG_INVALID` */
export async function openRows(address: DatabaseAddress): Promise<Backend> {
  const database = await openDatabase(address, BOUNDS)
  const reach = database.kind === 'sqlite' ? undefined : REACH
  const backendOn = (rows: Rows): Backend => rowsBackend({ ...database, rows, diagnose: () => diagnose(database) })
  const backend = { ...backendOn(database.rows), ...tableOf(database), reach }
  if (database.kind !== 'quorum' || address.kind !== 'quorum') return backend
  const options = { requestTimeoutMs: BOUNDS.requestTimeoutMs, keepMs: address.keepMs }
  return {
    ...backend,
    onlooker: backendOn(quorumRows(database.members.map(unwrittenIfEmpty), options)),
    async *raiseFences() {
      yield* backendOn(quorumRows(await votersOf(database.members), options)).raiseFences()
    },
  }
}

/** A reader writes where members disagree. One that is behind, and an empty one under a wrong name, would overwrite the newest record. */
function unwrittenIfEmpty(member: Database, at: number): Rows {
  const rows = ownRows(member.rows)
  let isInUse: Promise<boolean> | undefined
  return {
    ...rows,
    async swap(key, version, next) {
      if (version !== undefined) return rows.swap(key, version, next)
      isInUse ??= hasRows(member).catch((error) => {
        isInUse = undefined
        throw error
      })
      if (await isInUse) return rows.swap(key, version, next)
      throw new AlonceError('CONFIG_INVALID', whyNoVote(at), { maybeApplied: false })
    },
  }
}

/** The row of a longer prefix would be repaired by other members than its own. */
function ownRows(rows: Rows): Rows {
  const { name, maxBodyBytes, maxResultBytes, isSynchronous, queue } = rows
  const list = rows.list?.bind(rows)
  return {
    name,
    maxBodyBytes,
    maxResultBytes,
    isSynchronous,
    queue,
    load: (key) => rows.load(key),
    swap: (key, version, next) => rows.swap(key, version, next),
    ...(list && { list: (query) => list(query).then((page) => ({ ...page, rows: page.rows.filter(isOwn) })) }),
  }
}

const whyNoVote = (at: number): string => `Member ${at + 1} has no records, and others have. ${IF_EMPTY}`

/** An empty member and one that is behind would outvote those who have a record. So who has not shown that it has rows stays away. */
async function votersOf(members: readonly Database[]): Promise<readonly Rows[]> {
  const answers = await Promise.allSettled(members.map(hasRows))
  for (const answer of answers) if (answer.status === 'rejected' && answer.reason instanceof UsageError) throw answer.reason
  const inUse = answers.map((answer) => (answer.status === 'fulfilled' ? answer.value : undefined))
  if (inUse.includes(true) && inUse.includes(false)) throw new UsageError(whyNoVote(inUse.indexOf(false)))
  return members.map(({ rows }, at) => {
    const answer = answers[at]
    if (answer?.status !== 'rejected') return ownRows(rows)
    const fail = (): Promise<never> => Promise.reject(answer.reason)
    return { name: rows.name, load: fail, swap: fail }
  })
}

/** PostgreSQL's. The others make what they need by themselves. */
function tableOf(database: Database): Pick<Backend, 'createTable' | 'migration'> {
  const all = database.kind === 'quorum' ? database.members : [database]
  const tables = all.filter((member) => member.kind === 'postgres')
  if (tables.length === 0) return {}
  const createTable = async (): Promise<CreatedTable> => {
    if (database.kind === 'quorum') await refuseEmptiedMember(all)
    const made = await Promise.all(tables.map(createPostgresTable))
    return { table: [...new Set(made.map(({ table }) => table))].join(', '), created: made.some(({ created }) => created) }
  }
  return { createTable, migration: [...new Set(tables.map(postgresMigration))].join('\n') }
}

/** A member without its table refuses to vote, which keeps the quorum safe. With an empty one it would deny what it has promised. */
async function refuseEmptiedMember(members: readonly Database[]): Promise<void> {
  const isReady = await Promise.all(members.map(async (member) => member.kind !== 'postgres' || hasPostgresTable(member)))
  if (!isReady.includes(false)) return
  const inUse = await Promise.all(members.filter((_, at) => isReady[at]).map(hasRows))
  if (inUse.includes(true))
    throw new UsageError(
      `Member ${isReady.indexOf(false) + 1} has no table, and others have records. ${EMPTIED} A new server counts as such a member.`,
    )
}

/** @throws UsageError if all that it has belongs to a longer prefix */
async function hasRows({ rows, name }: Database): Promise<boolean> {
  let hasOthers = false
  for await (const page of pagesOf(rows)) {
    if (page.rows.some(isOwn)) return true
    hasOthers ||= page.rows.length > 0
  }
  if (hasOthers) throw new UsageError(`${name}: ${SHORT_PREFIX}. ${WHOLE_PREFIX}`)
  return false
}
