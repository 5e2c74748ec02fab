import { refuseUnknown, wholeNumber } from '../../check.ts'
import { configInvalid } from '../../errors.ts'
import { emitWarning } from '../../events.ts'
import { DAY_MS } from '../../records/time.ts'
import { type Runtime, systemRuntime } from '../../runtime.ts'
import { rowStore } from '../rows/row-store.ts'
import {
  type ListedRows,
  type ListRows,
  MAX_LATE_MS,
  MIN_CHARS_PER_MS,
  type NextRow,
  type Rows,
  type Seen,
  type Swapped,
  unanswered,
  type Watcher,
} from '../rows/rows.ts'
import { type Observation, readClock, ServerClock } from '../server-clock.ts'
import type { Store } from '../store.ts'
import { sparingLaggards } from './laggards.ts'
import { Proposer, type Quorum } from './paxos.ts'
import { isRecordKey } from './register.ts'
import { identified } from './roster.ts'
import { watched } from './watched.ts'

export interface QuorumOptions {
  /**
   * A key is forgotten so long after its last change, and its rows are deleted a day later. A record that asks to be kept longer is refused
   * (`CONFIG_INVALID`). Milliseconds, at least two days. The first process decides for good: one with another value is refused.
   * Default: nothing is ever deleted.
   */
  readonly keepMs?: number | undefined
  /**
   * How long to wait for a majority in each round of requests, in milliseconds. A stored result may have 375 bytes for each of them; for a
   * larger one, later calls get `RESULT_TOO_LARGE`. Default: 1000.
   */
  readonly requestTimeoutMs?: number | undefined
  /** Clock, randomness and timers. Default: the system's. */
  readonly runtime?: Runtime | undefined
}

export interface QuorumStoreOptions extends QuorumOptions {
  /** For a whole command, retries included, in milliseconds. Default: 5000, or `requestTimeoutMs` if that is more. */
  readonly totalTimeoutMs?: number | undefined
}

/**
 * A store on several databases, which goes on while a majority of them answers. All processes must reach the very same ones: with a
 * file or a `localhost` that each has of its own, two majorities need not meet, and both run. The first call on a new quorum
 * needs all members: it gives each an identity. One that can't show it later has no vote, until `admitMembers` gives it back.
 *
 * @example
 * const store = quorumStore([postgresRows({ client: berlin }), postgresRows({ client: paris }), redisRows({ client: rome })])
 *
 * @throws AlonceError `CONFIG_INVALID`
 */
export function quorumStore(members: readonly Rows[], options: QuorumStoreOptions = {}): Store {
  refuseUnknown(options, 'quorumStore', ['keepMs', 'requestTimeoutMs', 'totalTimeoutMs', 'runtime'])
  const { totalTimeoutMs, ...others } = options
  const { runtime, requestTimeoutMs = 1000 } = options
  const rows = quorumRows(members, others)
  const totalMs = wholeNumber('totalTimeoutMs', totalTimeoutMs ?? Math.max(5000, requestTimeoutMs), [requestTimeoutMs, 300_000])
  // The quorum itself bounds the time of its requests.
  return rowStore(rows, { requestTimeoutMs: Math.min(totalMs, 60_000), totalTimeoutMs: totalMs, runtime })
}

/**
 * The same as rows, for `rowStore`. @throws AlonceError `CONFIG_INVALID`
 */
export function quorumRows(members: readonly Rows[], options: QuorumOptions = {}): Rows {
  return quorumOf(members, options)
}

/** @throws AlonceError `CONFIG_INVALID` */
export function checkQuorum(members: readonly Rows[], options: QuorumOptions): void {
  refuseUnknown(options, 'quorumRows', ['keepMs', 'requestTimeoutMs', 'runtime'])
  wholeNumber('keepMs', options.keepMs, [2 * DAY_MS, 1000 * DAY_MS])
  wholeNumber('requestTimeoutMs', options.requestTimeoutMs, [10, 60_000])
  checkMembers(members)
}

export function quorumOf(members: readonly Rows[], options: QuorumOptions): QuorumRows {
  checkQuorum(members, options)
  const { keepMs, requestTimeoutMs = 1000, runtime = systemRuntime } = options
  const ages = { keepMs: keepMs ?? Number.POSITIVE_INFINITY, graceMs: DAY_MS, ballotMs: MAX_LATE_MS }
  const voters = identified(members, { keepMs, requestTimeoutMs, runtime, warn: emitWarning })
  const { members: spared, slowestMs } = sparingLaggards(voters, requestTimeoutMs, runtime.clock)
  const told = spared.map((member, seat) => watched(member, seat, runtime.clock))
  return new QuorumRows(told, { requestTimeoutMs, runtime, ages }, slowestMs)
}

function checkMembers(members: readonly Rows[]): void {
  const isRows = (one: Rows | undefined): boolean => typeof one?.load === 'function' && typeof one.swap === 'function'
  if (!Array.isArray(members) || members.length < 3 || members.length > 9 || new Set(members).size < members.length)
    throw configInvalid('members', 'must be 3 to 9 different databases: of two, neither could fail.')
  if (!members.every(isRows)) throw configInvalid('members', 'must be rows, such as postgresRows({ … }), not stores.')
  if (members.some(({ maxRetainMs }) => Number.isFinite(maxRetainMs)))
    throw configInvalid('members', 'must keep each row for as long as the quorum says. Take rows without maxRetainMs.')
}

/** A round trip to another continent. No more without a reason, for the member may hang, and a result may be waiting for this look. */
const FAR_MS = 500
/** Of a member's last request: some rows take two round trips. */
const SLOWER = 3
const MAX_REMEMBERED = 1000
/** What is longer is not remembered: results may have megabytes. */
const MAX_REMEMBERED_CHARS = 4096
/** What the quorum itself writes into a row. */
const HEAD_BYTES = 128

/** A member that is away has nothing to tell. */
const nobody = (): undefined => undefined

/** A row's version is a ballot, and so a time. With a later one, a reader may have brought the row there since. */
async function wasInOneOf(members: readonly Rows[], key: string, atMs: number): Promise<boolean> {
  const found = await Promise.all(members.map((member) => member.load(key).catch(nobody)))
  return found.some((seen) => seen?.row !== undefined && seen.row.version < atMs)
}

type Queues = WeakMap<object, Queues>
const queues: Queues = /* @__PURE__ */ new WeakMap()

/** The same object for all quorums whose members have the same queues, in the same order. */
function queueOf(members: readonly Rows[]): object | undefined {
  let branch = queues
  for (const { queue } of members) {
    if (!queue || Object(queue) !== queue) return undefined
    branch = branch.getOrInsertComputed(queue, () => new WeakMap())
  }
  return branch
}

/** It learns the time whenever a majority has answered. */
class MajorityClock extends ServerClock {
  readonly watchers: Watcher[] = []

  override observe(observation: Observation): void {
    super.observe(observation)
    for (const watcher of this.watchers) watcher()
  }
}

/** Each key has a register of its own. `ages` are parameters for the simulation, where days are seconds. */
export class QuorumRows implements Rows {
  readonly name: string
  readonly maxBodyBytes: number
  readonly maxResultBytes: number
  readonly maxRetainMs: number
  readonly isSynchronous: boolean
  readonly queue: object | undefined
  readonly #quorum: Quorum & { readonly clock: MajorityClock }
  /** Who changed a key last may do so again in one round trip. */
  readonly #proposers = new Map<string, Proposer>()
  readonly #slowestMs: () => number

  constructor(
    members: readonly Rows[],
    options: Pick<Quorum, 'requestTimeoutMs' | 'runtime' | 'ages'>,
    slowestMs: () => number = () => 0,
  ) {
    this.#slowestMs = slowestMs
    const majority = Math.floor(members.length / 2) + 1
    const ofMajority = (limit: 'maxBodyBytes' | 'maxResultBytes'): number =>
      members.map((member) => member[limit] ?? Number.POSITIVE_INFINITY).sort((a, b) => b - a)[majority - 1] ?? 0
    this.name = `quorum of ${members.map(({ name }) => name).join(', ')}`
    this.isSynchronous = members.filter(({ isSynchronous }) => isSynchronous).length >= majority
    this.queue = queueOf(members)
    this.maxBodyBytes = ofMajority('maxBodyBytes') - HEAD_BYTES
    // What a majority can get within a round, as Base64: what one member has accepted, every later round must take to the others first.
    this.maxResultBytes = Math.min(ofMajority('maxResultBytes'), Math.floor(options.requestTimeoutMs * MIN_CHARS_PER_MS * 0.75))
    // A row stays a day longer than its result. The second day holds the margin of `swap`.
    this.maxRetainMs = options.ages.keepMs - 2 * DAY_MS
    this.#quorum = { ...options, name: this.name, members, majority, clock: new MajorityClock(options.runtime.clock, 1) }
  }

  get followsCaller(): boolean {
    return false
  }

  watch(watcher: Watcher): void {
    this.#quorum.clock.watchers.push(watcher)
    for (const member of this.#quorum.members) member.watch?.(watcher)
  }

  /** A reader that writes voids the owner's round. By a second look, a change is mostly over, or a far member settles the matter. */
  load(key: string): Promise<Seen> {
    const patienceMs = (): number => Math.max(FAR_MS, SLOWER * this.#slowestMs())
    return this.#load(key, async (proposer) => (await proposer.read()) ?? proposer.read(false, patienceMs()))
  }

  async #load(key: string, look: (proposer: Proposer) => Promise<Seen | undefined>): Promise<Seen> {
    const since = readClock(this.#quorum.runtime.clock)
    const proposer = new Proposer(this.#quorum, key)
    const seen = await look(proposer)
    if (!seen) return this.#remember(key, proposer, await proposer.change(undefined, since))
    return this.#proposers.has(key) ? seen : this.#remember(key, proposer, seen)
  }

  /** Nothing keeps a request on its way to us, so `untilMs` is over only when the caller's own time is. */
  async swap(key: string, version: number | undefined, next: NextRow): Promise<Swapped> {
    const { runtime, clock, ages } = this.#quorum
    const since = readClock(runtime.clock)
    // Two changes at once must not share a proposer.
    const proposer = this.#proposers.get(key) ?? new Proposer(this.#quorum, key)
    this.#proposers.delete(key)
    // A ballot is a time: neither of our clocks may lead it far astray.
    if (clock.ageMs(since) > ages.ballotMs / 4) await proposer.read()
    const { latest } = clock.read()
    // Clocks are known only roughly: work that begins at the very limit could have its result refused.
    const marginMs = next.isBegun === false ? ages.ballotMs : 0
    if ((next.purgeAtMs ?? Number.POSITIVE_INFINITY) + marginMs > latest + ages.keepMs)
      throw configInvalid('keepMs', 'of the quorum is shorter than this record is to be kept.')
    if (version === undefined && next.version < latest - ages.ballotMs) return { ...(await this.load(key)), applied: false }
    return this.#remember(key, proposer, await proposer.change({ version, next }, since))
  }

  /** For the return of a member that has lost its data. @throws AlonceError */
  repair(key: string): Promise<void> {
    return new Proposer(this.#quorum, key).repair()
  }

  async purge(most: number): Promise<number> {
    const purged = await Promise.allSettled(
      this.#quorum.members.filter(({ purge }) => purge).map(async (member) => member.purge?.(most) ?? 0),
    )
    if (purged.length > 0 && purged.every((one) => one.status === 'rejected')) throw purged[0]?.reason
    return purged.reduce((sum, one) => sum + (one.status === 'fulfilled' ? one.value : 0), 0)
  }

  /**
   * Member by member. A majority of them has each key, so all turn up while no more than a minority is away. A key is told of where it
   * turns up first, and again if it was written meanwhile or that member's list broke off.
   */
  async list({ prefix, from: given, most }: ListRows): Promise<ListedRows> {
    const { members, majority } = this.#quorum
    // When the list began, the member whose turn it is, those before it that have failed, and its own cursor: `1798000000000,2,0:…`.
    const from = given ?? `${(await this.load('')).now.earliest},0:`
    const [beganMs = 0, at = 0, ...failed] = from.slice(0, from.indexOf(':')).split(',').map(Number)
    const page = await members[at]?.list?.({ prefix, from: from.slice(from.indexOf(':') + 1) || undefined, most }).catch(nobody)
    const listed = members.slice(0, at).filter((_, index) => !failed.includes(index))
    if (!page && failed.push(at) > members.length - majority)
      throw unanswered(this.name, new Error('No majority lists its rows'), false)
    const keys = await Promise.all(
      (page?.rows ?? []).map(async ({ key }) => (!isRecordKey(key) || (await wasInOneOf(listed, key, beganMs)) ? [] : [key])),
    )
    const seen = await Promise.all(
      keys.flat().map(async (key) => ({ key, ...(await this.#load(key, (proposer) => proposer.read())) })),
    )
    const turn = page?.next === undefined ? at + 1 : at
    return {
      rows: seen.flatMap(({ key, row }) => (row ? [{ key, ...row }] : [])),
      scanned: page?.scanned ?? 0,
      next: turn < members.length ? `${[beganMs, turn, ...failed]}:${page?.next ?? ''}` : undefined,
      now: (seen[0] ?? page ?? (await this.load(''))).now,
    }
  }

  #remember<A extends Seen>(key: string, proposer: Proposer, answer: A): A {
    if ((answer.row?.body.length ?? 0) <= MAX_REMEMBERED_CHARS) this.#proposers.set(key, proposer)
    if (this.#proposers.size > MAX_REMEMBERED) this.#proposers.delete(this.#proposers.keys().next().value as string)
    return answer
  }
}
