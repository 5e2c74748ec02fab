import { statfs } from 'node:fs/promises'
import { isAlonceError } from '../../errors.ts'
import type { Interval } from '../../records/time.ts'
import { systemClock } from '../../runtime.ts'
import type { Database, SingleDatabase } from '../../stores/databases.ts'
import { whyNotToFound } from '../../stores/quorum/found.ts'
import { EMPTIED, IDENTITY_KEY, identityOf, type Shown, whyNoVote } from '../../stores/quorum/identity.ts'
import { isRecordKey, isRegister } from '../../stores/quorum/register.ts'
import { type ListedRows, withoutArguments } from '../../stores/rows/rows.ts'
import { nameIn } from '../../stores/sqlite-rows.ts'
import type { Finding } from '../backend.ts'
import { durationText, megabytes } from '../format.ts'
import { pagesOf } from './pages.ts'
import { poolerFindings } from './pooler.ts'
import { CREATE_TABLE, postgresFindings } from './postgres.ts'
import { redisFindings } from './redis.ts'

/** Checks the database, and changes nothing. */
export async function diagnose(database: Database): Promise<readonly Finding[]> {
  if (database.kind === 'quorum') return quorumFindings(database.members, database.keepMs)
  const findings = await ownFindings(database)
  return isAway(findings) ? findings : [...findings, ...(await membership(database))]
}

const isAway = (findings: readonly Finding[]): boolean =>
  findings.some(({ check, severity }) => check.endsWith('.server') && severity === 'error')

async function membership({ rows }: Database): Promise<readonly Finding[]> {
  // Why it does not answer has been said.
  if (!(await identityOf(rows).catch(() => undefined))?.id) return []
  const found = 'it is a member of a quorum. As a store by itself it misses records, which run again, and spoils others'
  return [{ check: 'quorum.identity', severity: 'error', found, remedy: 'Name all members: "quorum: postgres://… … …".' }]
}

async function ownFindings(database: SingleDatabase): Promise<readonly Finding[]> {
  const { kind } = database
  // Apart from the rest: on a full disk, the file does not open.
  return [...(await findingsOrFailure(database)), ...(kind === 'sqlite' ? await lackOfRoom(database.path) : [])]
}

async function findingsOrFailure(database: SingleDatabase): Promise<readonly Finding[]> {
  const { kind } = database
  let findings: readonly Finding[] = []
  try {
    findings = await findingsOf(database)
    // A file has this machine's clock; and what is wrong with the table has been said.
    if (kind === 'sqlite' || findings.some(({ severity }) => severity === 'error')) return findings
    return [...findings, await clockFinding(database)]
  } catch (error) {
    const found = withoutArguments(error instanceof Error ? error.message : String(error))
    // Another shard has the probe's key.
    if (found.startsWith('Redis: MOVED ') && findings.some(({ check }) => check === 'redis.cluster')) return findings
    const advice = found.startsWith('NOPERM') ? 'Allow that with ACL SETUSER.' : 'Check the URL and the network.'
    const remedy = isAlonceError(error) ? undefined : advice
    const check = `${kind}.server`
    return [{ check, severity: 'error', found, remedy }, ...findings.filter((other) => other.check !== check)]
  }
}

/** Each member by itself, and then what they are together. */
async function quorumFindings(members: readonly SingleDatabase[], keepMs: number | undefined): Promise<readonly Finding[]> {
  const each: (readonly Finding[])[] = []
  // In turn: the check of a large file of SQLite blocks the process, and the others' connections would time out.
  for (const member of members) {
    const own = await ownFindings(member)
    each.push([...own, ...sharedAddress(member, members), ...(isAway(own) ? [] : foreignRows(await firstRowsOf(member)))])
  }
  const shown = await Promise.all(members.map(({ rows }) => identityOf(rows).catch(() => undefined)))
  const faults = whyNoVote(shown, keepMs)
  const about = each.flatMap((findings, index) =>
    [...findings, ...identityFindings(faults[index])].map((finding) => ({
      ...finding,
      check: `member-${index + 1}.${finding.check}`,
      ...(finding.remedy === CREATE_TABLE && { remedy: `Run: alonce table create. ${EMPTIED}` }),
    })),
  )
  const times = shown.flatMap((one) => (one ? [one.seen.now] : []))
  const isNew = shown.every((one) => one && !one.roster)
  const unfit = isNew ? await whyNotToFound(members.map(({ rows }) => rows)).catch(() => undefined) : undefined
  return [...about, ...identityFindings(unfit, 'quorum.identity'), majorityFinding(shown, faults), spreadFinding(times)]
}

const identityFindings = (fault: Error | undefined, check = 'identity'): readonly Finding[] =>
  fault ? [{ check, severity: 'error', found: fault.message }] : []

/** Few, because a row has the whole result. */
const SAMPLE_ROWS = 20
/** Redis goes through the keys of others too. */
const SAMPLE_SCAN = 200

interface Sample {
  readonly rows: ListedRows['rows']
  /** Among its keys are some that are no rows. */
  readonly isShared?: boolean
}

async function firstRowsOf(member: Database): Promise<Sample> {
  let rows: Sample['rows'] = []
  try {
    for await (const page of pagesOf(member.rows, { scanLimit: SAMPLE_SCAN }, SAMPLE_ROWS)) {
      rows = rows.concat(page.rows.filter(({ key }) => key !== IDENTITY_KEY))
      if (rows.length >= SAMPLE_ROWS) break
    }
  } catch (error) {
    // Why a member does not answer has been said.
    return { rows, isShared: member.kind === 'redis' && isAlonceError(error, 'STORE_SCHEMA') }
  }
  return { rows }
}

const SHORT_PREFIX = 'its prefix is the beginning of another one, which has records'
const WHOLE_PREFIX = 'Give ?prefix= as a whole: the keyPrefix of the applications’ client, and then the prefix of their store.'

function foreignRows({ rows, isShared }: Sample): readonly Finding[] {
  if (isShared)
    return [{ check: 'rows', severity: 'warning', found: 'keys under its prefix are no records', remedy: WHOLE_PREFIX }]
  const own = rows.filter(({ key }) => isRecordKey(key))
  if (own.every(isRegister))
    return own.length === rows.length ? [] : [{ check: 'rows', severity: 'warning', found: SHORT_PREFIX, remedy: WHOLE_PREFIX }]
  return [
    {
      check: 'rows',
      severity: 'error',
      found:
        'it has records of a store that is no quorum. The quorum does not know them: it runs those operations again, and grants those locks',
      remedy:
        'Delete nothing. A store can’t grow into a quorum: keep its operations and locks on it. A new quorum needs empty tables or prefixes; in one that is in use, exchange no member.',
    },
  ]
}

const serverOf = ({ kind, name }: Database): string | undefined => (kind === 'sqlite' ? undefined : name.split('/')[2])

function sharedAddress(member: Database, members: readonly Database[]): readonly Finding[] {
  const first = members.findIndex((other) => other.kind === member.kind && serverOf(other) === serverOf(member))
  if (!serverOf(member) || members[first] === member) return []
  const found = `its URL names the same server as that of member ${first + 1}: unless a pooler or a parameter leads elsewhere, one failure takes both`
  const remedy = 'For a new quorum, take a server for each member. In one that is in use, exchange no member.'
  return [{ check: 'address', severity: 'note', found, remedy }]
}

const BRING_BACK =
  'Start those that are away, with all of their data. Restore no backup of a single member: one that has lost its data needs alonce admit.'

function majorityFinding(shown: readonly (Shown | undefined)[], faults: readonly unknown[]): Finding {
  const check = 'quorum.majority'
  const members = shown.length
  const answered = shown.filter((one, seat) => one && !faults[seat]).length
  const found = `${answered} of ${members} members ${faults.some(Boolean) ? 'answer and have a vote' : 'answer'}`
  if (answered === members) return { check, severity: 'ok', found }
  if (answered > members / 2 && !shown.some((one) => one?.roster))
    return {
      check,
      severity: 'error',
      found: `${found}, and a new quorum needs all of them once`,
      remedy: 'Start the others, with their data.',
    }
  if (answered > members / 2) return { check, severity: 'warning', found, remedy: `The next failure may stop it. ${BRING_BACK}` }
  return {
    check,
    severity: 'error',
    found: `${found}, which is no majority: nothing can be locked`,
    remedy: BRING_BACK,
  }
}

/** Asked at the same time, they should say the same. */
function spreadFinding(times: readonly Interval[]): Finding {
  const check = 'quorum.clocks'
  const apartMs = Math.max(...times.map(({ earliest }) => earliest)) - Math.min(...times.map(({ latest }) => latest))
  if (!(apartMs >= CLOCK_SPREAD_MS)) return { check, severity: 'ok', found: "the members' clocks agree within 1 s" }
  return {
    check,
    severity: 'warning',
    found: `the members' clocks are ${durationText(apartMs)} apart: a dead holder's lock is free that much later, and a living one may lose its lease that much sooner`,
    remedy: 'Synchronize them with NTP.',
  }
}

async function findingsOf(database: SingleDatabase): Promise<readonly Finding[]> {
  if (database.kind === 'postgres') return [...(await postgresFindings(database)), ...(await poolerFindings(database))]
  if (database.kind === 'redis') return redisFindings(database)
  // The first request of all makes the table, and sets the journal mode.
  await database.rows.load(PROBE)
  const { type } = await statfs(nameIn(database.path))
  return [journalFinding(database.path), ...damageIn(database.path), placeFinding(type)]
}

function pragma(path: string, name: string): string {
  const { DatabaseSync } = process.getBuiltinModule('node:sqlite')
  const file = new DatabaseSync(path, { readOnly: true })
  try {
    return String(Object.values(file.prepare(`PRAGMA ${name}`).get() ?? {})[0])
  } finally {
    file.close()
  }
}

function journalFinding(path: string): Finding {
  const check = 'sqlite.journal'
  const mode = pragma(path, 'journal_mode')
  if (mode === 'wal') return { check, severity: 'ok', found: 'WAL: readers and a writer do not wait for each other' }
  const remedy = 'Another program has changed it. Stop it, then run: alonce ls'
  return { check, severity: 'warning', found: `the journal mode is "${mode}", not "wal": processes wait for each other`, remedy }
}

/** Reads the whole file. */
function damageIn(path: string): readonly Finding[] {
  if (pragma(path, 'quick_check(1)') === 'ok') return []
  const remedy =
    'Stop all processes, and restore a backup as the guide to SQLite says. For a member of a quorum, follow that guide.'
  return [{ check: 'sqlite.integrity', severity: 'error', found: 'the file is damaged', remedy }]
}

/** `f_type` of statfs(2). */
const NETWORKS: ReadonlyMap<number, string> = new Map([
  [0x6969, 'NFS'],
  [0x517b, 'SMB'],
  [0xfe534d42, 'SMB'],
  [0xff534d42, 'CIFS'],
  [0x01021997, '9P'],
  [0x00c36400, 'Ceph'],
  [0x5346414f, 'AFS'],
])
const FUSE = 0x65735546
const OVERLAY = 0x794c7630
/** tmpfs and ramfs. */
const IN_MEMORY = [0x01021994, 0x858458f6]

function placeFinding(type: number): Finding {
  const check = 'sqlite.file-system'
  const network = NETWORKS.get(type >>> 0)
  if (network !== undefined) {
    return {
      check,
      severity: 'error',
      found: `the file is on a network file system (${network}), where SQLite's locks do not hold: two machines can both win`,
      remedy: 'Put it on a local disk. For several machines, take PostgreSQL or Redis.',
    }
  }
  if (IN_MEMORY.includes(type >>> 0)) {
    const found = 'one in memory: a reboot forgets locks and results'
    return { check, severity: 'note', found, remedy: 'Put the file on a local disk.' }
  }
  if (type === FUSE) {
    const found = 'one of FUSE: if that reaches a bucket or another machine, two machines can both win'
    return { check, severity: 'warning', found, remedy: 'Put the file on a local disk.' }
  }
  if (type !== OVERLAY) return { check, severity: 'ok', found: 'a local one' }
  return {
    check,
    severity: 'note',
    found: 'a layer of this container: the file goes with it, and other containers do not see it',
    remedy: 'Put it on a volume of this machine.',
  }
}

const MIN_FREE_BYTES = 50e6

async function lackOfRoom(path: string): Promise<readonly Finding[]> {
  const disk = await statfs(nameIn(path)).catch(() => undefined)
  // Some file systems tell no size.
  if (!disk?.blocks) return []
  const freeBytes = disk.bavail * disk.bsize
  if (freeBytes >= MIN_FREE_BYTES) return []
  const remedy = 'Make room: on a full disk no result can be stored. Do not delete the files that end with -wal and -shm.'
  return [{ check: 'sqlite.disk', severity: 'warning', found: `${megabytes(freeBytes)} free`, remedy }]
}

const CLOCK_SPREAD_MS = 1000
/** No record of anybody's. */
const PROBE = 'alonce-doctor'

async function clockFinding({ rows, kind }: Database): Promise<Finding> {
  const check = 'clock'
  const sentMs = systemClock.wall()
  const { now } = await rows.load(PROBE)
  const aheadMs = sentMs > now.latest ? sentMs - now.latest : Math.min(0, systemClock.wall() - now.earliest)
  if (Math.abs(aheadMs) < CLOCK_SPREAD_MS)
    return { check, severity: 'ok', found: `this machine's clock agrees with that of ${kind}` }
  const found = `this machine's clock is ${durationText(aheadMs)} ${aheadMs > 0 ? 'ahead of' : 'behind'} that of ${kind}`
  return { check, severity: 'note', found, remedy: 'Leases do not depend on it. Synchronize it with NTP anyway.' }
}
