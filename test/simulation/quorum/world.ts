import { isAlonceError } from '../../../lib/errors.ts'
import { IDENTITY_KEY } from '../../../lib/stores/quorum/identity.ts'
import { identified } from '../../../lib/stores/quorum/roster.ts'
import { QuorumRows } from '../../../lib/stores/quorum/store.ts'
import { type Row, type Rows, type Swapped, unanswered } from '../../../lib/stores/rows/rows.ts'
import { EVER, MemoryRows } from '../../support/memory-rows.ts'
import { SeededRandom } from '../random.ts'
import { Scheduler } from '../scheduler.ts'
import { Copies, type Ports } from './copies.ts'
import { type Operation, problemIn } from './history.ts'
import { type Mishaps, SimulatedProcess } from './process.ts'

/** Days are seconds here: so a key is forgotten, and its rows are deleted, while clients are at work. */
const AGES = { keepMs: 1500, graceMs: 1200, ballotMs: 400 }
/** How far the clocks of the databases are from the true time, at most. Two may differ by `graceMs - ballotMs`. */
const MAX_OFFSET_MS = 150
/** A database that has lost its data is admitted after this time, when all that it had promised and accepted is forgotten. */
const OUT_MS = AGES.keepMs + 2 * AGES.ballotMs
const REQUEST_TIMEOUT_MS = 100
/** A value lasts so long by everybody's clock. */
const SURE_MS = AGES.keepMs - AGES.ballotMs - 2 * MAX_OFFSET_MS
const OPERATIONS = 7
const LOSS = 0.015
const REPETITION = 0.03
const RESENDING = 0.02
const KEY = 'k'
/** So many of all clients are copied, between two of their operations. */
const COPIED = 0.15

export interface QuorumReport {
  readonly seed: number
  readonly events: number
  readonly history: readonly Operation[]
  readonly counts: Readonly<Record<string, number>>
  readonly problem: string | undefined
}

/** Three clients that change one key of a quorum, with everything that can go wrong. The same seed gives the same history. */
export async function runQuorum(seed: number, trace?: (line: string) => void): Promise<QuorumReport> {
  const world = new QuorumWorld(seed, trace)
  await world.run()
  const { history, counts, events } = world
  return { seed, events, history, counts, problem: problemIn(history, SURE_MS) }
}

/** What a client knows of the key; `undefined`: it must look. */
type Known = { readonly row: Row | undefined } | undefined

interface Database {
  readonly name: string
  readonly rows: MemoryRows
  readonly takesGuards: boolean
  /** Its name leads to this one too, which is empty. */
  stranger: MemoryRows | undefined
  downUntilMs: number
  /** Unless it takes guards, what was sent before is lost with its connections. */
  lostAtMs: number
}

class QuorumWorld {
  readonly history: Operation[] = []
  readonly counts: Record<string, number> = {}
  readonly #scheduler = new Scheduler()
  readonly #network: SeededRandom
  readonly #faults: SeededRandom
  readonly #clients: SeededRandom
  readonly #databases: readonly Database[]
  readonly #mishaps: Mishaps
  /** Who, and what happened to it. */
  readonly #trace: (who: string, what: () => string) => void
  /** It has lost its data, and is not admitted yet. */
  #emptied: Database | undefined
  #started = 0
  #atWork = 0
  #writes = 0

  constructor(seed: number, trace: ((line: string) => void) | undefined) {
    this.#trace = (who, what) => trace?.(`${this.#scheduler.now.toFixed(1)} ${who.padEnd(4)} ${what()}`)
    this.#network = new SeededRandom(seed, 'network')
    this.#faults = new SeededRandom(seed, 'faults')
    this.#clients = new SeededRandom(seed, 'clients')
    this.#scheduler.now = 1_000_000
    // Of the two clocks of a process only one errs.
    const often = this.#faults.pick([0.0005, 0.003])
    const isFreezing = this.#faults.happens(0.7)
    this.#mishaps = { freezes: isFreezing ? often : 0, clockJumps: isFreezing ? 0 : 5 * often, crashes: 0.0002 }
    this.#databases = Array.from({ length: this.#faults.happens(0.1) ? 5 : 3 }, (_, i) => {
      const offsetMs = this.#faults.between(-MAX_OFFSET_MS, MAX_OFFSET_MS)
      const rows = new MemoryRows(() => Math.floor(this.#scheduler.now + offsetMs), `db${i}`)
      return { name: rows.name, rows, takesGuards: this.#faults.happens(0.7), stranger: undefined, downUntilMs: 0, lostAtMs: 0 }
    })
    for (const { rows } of this.#databases) this.#every([100, 1000], () => void rows.purge(100))
    this.#every([500, 4500], () => this.#stop(this.#faults.between(0, 1500)))
    if (this.#faults.happens(0.3)) this.#every([500, 4500], () => this.#loseData())
    if (this.#faults.happens(0.1)) this.#every([500, 4500], () => this.#moveName())
  }

  get events(): number {
    return this.#scheduler.ran
  }

  async run(): Promise<void> {
    for (let i = 0; i < 3; i++) this.#start()
    await this.#scheduler.run(() => this.#atWork === 0)
  }

  /** Starts a client. If it crashes, another one takes its place. */
  #start(): void {
    this.#atWork++
    const over = (): void => {
      this.#atWork--
    }
    const onCrash = (): void => {
      this.#count('crashes')
      this.#start()
      over()
    }
    const name = `c${++this.#started}`
    const process = new SimulatedProcess({
      trace: (what) => this.#trace(name, () => what),
      scheduler: this.#scheduler,
      random: this.#clients,
      mishaps: this.#mishaps,
      onCrash,
    })
    const members = this.#databases.map((database) => this.#wired(database, process))
    const ports = { members, runtime: process.runtime }
    void (this.#clients.happens(COPIED) ? this.#workAsCopies(ports, process) : this.#work(open(ports), process)).then(over)
  }

  async #workAsCopies(ports: Ports, process: SimulatedProcess): Promise<void> {
    const copies = new Copies(this.#clients.pick([2, 3]), ports, open)
    const known = await this.#work(copies.together, process, { operations: this.#clients.pick([1, 2, 3]) })
    copies.part()
    this.#count('clients that were copied')
    await Promise.all(copies.all.map((rows) => this.#work(rows, process, { operations: 3, known })))
  }

  async #work(rows: Rows, process: SimulatedProcess, plan?: { operations: number; known?: Known }): Promise<Known> {
    const random = this.#clients
    let known = plan?.known
    for (let i = 0; i < (plan?.operations ?? OPERATIONS); i++) {
      const reads = random.happens(known ? 0.15 : 0.5)
      known = reads ? await this.#read(rows) : await this.#write(rows, known?.row)
      const pause = random.fraction()
      await process.pause(pause < 0.6 ? pause * 5 : pause < 0.85 ? pause * 300 : pause * 4000)
    }
    return known
  }

  async #read(rows: Rows) {
    const start = this.#scheduler.now
    const answer = await unlessUnavailable(rows.load(KEY))
    this.#count(answer ? 'reads' : 'reads without an answer')
    if (answer) this.history.push({ start, end: this.#scheduler.now, read: answer.row?.body ?? null })
    return answer
  }

  async #write(rows: Rows, over: Row | undefined) {
    const start = this.#scheduler.now
    const id = `w${++this.#writes}`
    const version = Math.ceil(over?.version ?? start) + 1
    const purgeAtMs = start + this.#clients.between(0, 1000) - 2 * MAX_OFFSET_MS
    const next = { version, body: id, purgeAtMs }
    const at = this.history.push({ start, end: Number.POSITIVE_INFINITY, wrote: id, over: over?.body ?? null }) - 1
    const answer = await unlessUnavailable(rows.swap(KEY, over?.version, { ...next, untilMs: EVER }))
    const end = this.#scheduler.now
    const found = { start, end, read: answer?.row?.body ?? null }
    this.#count(answer ? `swaps: ${answer.applied}` : 'swaps without an answer')
    if (answer?.applied === true) this.history[at] = { start, end, wrote: id, over: over?.body ?? null, isSure: true }
    else if (answer?.applied === false) this.history[at] = found
    else if (answer) this.history.push(found)
    return answer?.applied === true ? { row: next } : answer
  }

  /** The network between a client and a database: it loses, delays and repeats. */
  #wired(database: Database, process: SimulatedProcess): Rows {
    const { name, takesGuards } = database
    const send = <A>(what: string, apply: (rows: Rows) => Promise<A>): Promise<A> => {
      const answer = Promise.withResolvers<A>()
      const arrive = (isHeard: boolean, sentMs: number): void => {
        if (this.#isDown(database) || (!takesGuards && this.#emptied === database && sentMs < database.lostAtMs)) return
        const rows = database.stranger && this.#network.happens(0.3) ? database.stranger : database.rows
        const applied = apply(rows)
        this.#trace(rows.name, () => `${isHeard ? '' : 'a copy of '}${what}: ${JSON.stringify(rows.peek(KEY))}`)
        if (isHeard && !this.#network.happens(LOSS))
          this.#scheduler.after(this.#delayMs(), () => process.wake(() => answer.resolve(applied)))
      }
      // What a frozen process has not sent yet leaves when it goes on.
      process.wake(() => {
        if (this.#isDown(database)) {
          const refusal = unanswered(name, new Error('connection refused'), false)
          this.#scheduler.after(1, () => process.wake(() => answer.reject(refusal)))
          return
        }
        const { now } = this.#scheduler
        if (!this.#network.happens(LOSS)) this.#scheduler.after(this.#delayMs(), () => arrive(true, now))
        if (this.#network.happens(REPETITION))
          this.#scheduler.after(this.#delayMs() + this.#network.between(0, 4000), () => arrive(false, now))
      })
      return answer.promise
    }
    return {
      name,
      load: (key, guard) => send(`load ${key}`, (rows) => rows.load(key, takesGuards ? guard : undefined)),
      swap: (key, version, next) => {
        const what = `swap ${version} -> ${next.version} ${next.body.replace('\n', ' ')}`
        const once = (): Promise<Swapped> => send(what, (rows) => rows.swap(key, version, next))
        return this.#network.happens(RESENDING) ? twice(once) : once()
      },
    }
  }

  #delayMs(): number {
    const chance = this.#network.fraction()
    return chance < 0.9 ? 0.2 + chance * 2 : chance < 0.98 ? chance * 20 : chance * 150
  }

  #isDown = ({ downUntilMs }: Database): boolean => downUntilMs > this.#scheduler.now

  /** Stops one database, if all are up. */
  #stop(ms: number): Database | undefined {
    if (this.#databases.some(this.#isDown)) return undefined
    const database = this.#faults.pick(this.#databases)
    database.downUntilMs = this.#scheduler.now + ms
    this.#count('databases that stopped')
    return database
  }

  #isFounded = (): boolean => this.#databases.every(({ rows }) => rows.peek(IDENTITY_KEY)?.body.includes('roster'))

  #moveName(): void {
    const database = this.#faults.pick(this.#databases)
    if (!(database.takesGuards && this.#isFounded()) || this.#databases.some(({ stranger }) => stranger)) return
    database.stranger = new MemoryRows(() => Math.floor(this.#scheduler.now), `${database.name}'`)
    this.#count('names that led to two databases')
  }

  /** It answers again at once. */
  #loseData(): void {
    if (this.#emptied || !this.#isFounded()) return
    const database = this.#stop(0)
    if (!database) return
    const identity = database.rows.peek(IDENTITY_KEY) as Row
    this.#emptied = database
    database.lostAtMs = this.#scheduler.now
    database.rows.lose()
    this.#trace(database.name, () => 'has lost its data')
    this.#count('databases that lost their data')
    this.#scheduler.after(OUT_MS, () => {
      this.#trace(database.name, () => 'is admitted')
      this.#emptied = undefined
      void database.rows.swap(IDENTITY_KEY, undefined, { ...identity, untilMs: EVER })
    })
  }

  #every([least, most]: readonly [number, number], act: () => void): void {
    this.#scheduler.after(this.#faults.between(least, most), () => {
      act()
      this.#every([least, most], act)
    })
  }

  #count(what: string): void {
    this.counts[what] = (this.counts[what] ?? 0) + 1
  }
}

function open({ members, runtime }: Ports): Rows {
  const options = { runtime, requestTimeoutMs: REQUEST_TIMEOUT_MS }
  return new QuorumRows(identified(members, { ...options, warn: () => undefined }), { ...options, ages: AGES })
}

/** A client library that lost its connection, and sends again: it can't tell whether its first sending was applied. */
async function twice(send: () => Promise<Swapped>): Promise<Swapped> {
  send().catch(() => undefined)
  try {
    const answer = await send()
    return answer.applied === true ? answer : { ...answer, applied: 'unknown' }
  } catch (error) {
    throw unanswered('db', error, true)
  }
}

async function unlessUnavailable<A>(answer: Promise<A>): Promise<A | undefined> {
  try {
    return await answer
  } catch (error) {
    if (isAlonceError(error, 'STORE_UNAVAILABLE') || isAlonceError(error, 'STORE_NOT_FOUND')) return undefined
    throw error
  }
}
