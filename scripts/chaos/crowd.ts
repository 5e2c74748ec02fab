import { isAlonceError, type RecordKey, type Store } from '../../lib/index.ts'
import { raftStore } from '../../lib/stores/raft/store.ts'
import { SeededRandom } from '../../test/simulation/random.ts'
import { Beliefs } from './beliefs.ts'
import { type Habit, lock, lockByCommands, operateByCommands, pay, read } from './habits.ts'
import type { History } from './history.ts'
import type { Run } from './run.ts'
import { Timeline } from './timeline.ts'

const HABITS = [lockByCommands, operateByCommands, lock, pay].flatMap((habit) => [habit, habit, habit]).concat(read, read)
const READS_AT_ONCE = 100

/** The clients. Each has a store of its own with default options, and all their calls are checked. */
export class Crowd {
  readonly beliefs = new Beliefs()
  readonly timeline = new Timeline()
  readonly #run: Run
  readonly #history: History
  readonly #servers: readonly string[]
  readonly #own: Store
  #owners = 0

  constructor(run: Run, history: History, servers: readonly string[]) {
    this.#run = run
    this.#history = history
    this.#servers = servers
    this.#own = this.#newStore()
  }

  /** `pauseMs`: between two actions of a client, on average. */
  start(pauseMs: number): void {
    for (const habit of HABITS) this.#live(habit, pauseMs).catch((error) => this.#run.end(error))
  }

  /** Writes a new record, and resolves when that is acknowledged. */
  write(): Promise<RecordKey> {
    const attempt = async (): Promise<RecordKey | false> => {
      const key = `lock/plain-write-${this.#owners++}` as RecordKey
      const reply = await this.#own.execute({ type: 'lock.acquire', key, owner: 'writer', leaseMs: 100 }).catch(tolerate)
      return reply?.outcome === 'acquired' && key
    }
    return this.#run.until('a write', attempt)
  }

  /** Reads every record that was ever written. */
  async audit(): Promise<void> {
    const store = raftStore({ servers: this.#servers })
    const isRead = (key: RecordKey) => this.#history.read(key, () => store.read(key)).then(() => true, tolerate)
    const keys = [...this.#history.keys]
    while (keys.length > 0)
      await Promise.all(keys.splice(-READS_AT_ONCE).map((key) => this.#run.until(`a read of ${key}`, () => isRead(key))))
  }

  async #live(habit: Habit, pauseMs: number): Promise<void> {
    const run = this.#run
    const random = new SeededRandom(run.seed, `client ${this.#owners++}`)
    const client = { run, random, store: this.#newStore(), beliefs: this.beliefs, history: this.#history }
    for (;;) {
      await run.pause(random.below(2 * pauseMs))
      await habit(client, `owner-${this.#owners++}`).catch(tolerate)
    }
  }

  #newStore(): Store {
    const store = raftStore({ servers: this.#servers })
    return {
      name: store.name,
      capabilities: store.capabilities,
      runtime: store.runtime,
      now: (at) => store.now(at),
      changed: async (key, waiting) => store.changed?.(key, waiting),
      execute: (command, options) => this.#timed(() => this.#history.execute(command, () => store.execute(command, options))),
      read: (key, options) => this.#timed(() => this.#history.read(key, () => store.read(key, options))),
    }
  }

  async #timed<T>(call: () => Promise<T>): Promise<T> {
    const askedAt = this.#run.now
    try {
      const answer = await call()
      this.timeline.onAnswer(askedAt, this.#run.now)
      return answer
    } catch (error) {
      // Here, since the library would take an anomaly for a failure of its store.
      if (!isAlonceError(error) || error.code !== 'STORE_UNAVAILABLE') this.#run.end(error)
      this.timeline.onFailure(this.#run.now)
      throw error
    }
  }
}

/** To be refused, to lose a lease, or to get no answer is no anomaly. */
function tolerate(error: unknown): undefined {
  if (!isAlonceError(error) || error.code === 'CONFIG_INVALID') throw error
}
