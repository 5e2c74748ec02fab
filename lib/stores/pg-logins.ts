import type { Socket } from 'node:net'
import type { Client } from 'pg'
import { systemRuntime } from '../runtime.ts'

/** As long as gRPC gives a connection. */
const SLOW_LOGIN_MS = 20_000
/** After so many time-outs without another login, nobody wants the slow one, and its address may be that of a former primary. */
const QUIET_TIMEOUTS = 3

type Done = (error: unknown) => void

/** The pool's own. It reads the time-out after it has made a client, and before it calls `connect`. 0: none. */
interface PoolOptions {
  connectionTimeoutMillis: number
}

/** `pg-native` has no socket of Node's. */
const socketOf = (client: Client | undefined) => client?.connection?.stream as Socket | undefined

/**
 * The logins of a pool of `pg`. After a restart, those of a whole fleet share the server: if each were given up after a time-out and begun
 * anew, none would ever end. So while the pool has no connection, one login may be slow. The others still find a new primary quickly.
 */
export class PgLogins {
  readonly #Client: typeof Client
  readonly #timeoutMs: number
  /** How many clients the pool has, logged in or not. */
  readonly #total: () => number
  #underWay = 0
  #hasFailed = false
  #slow: Client | undefined
  #stopLooking: (() => void) | undefined
  /** Since the last login was begun. */
  #quietTimeouts = 0

  constructor(Made: typeof Client, timeoutMs: number, total: () => number) {
    this.#Client = Made
    this.#timeoutMs = timeoutMs
    this.#total = total
  }

  /** The pool's option `Client`. */
  forPool(): (options: PoolOptions) => object {
    const make = (options: PoolOptions): object => this.#make(options)
    return function PoolClient(options) {
      return make(options)
    }
  }

  endSlow(): void {
    socketOf(this.#slow)?.destroy()
  }

  #make(options: PoolOptions): object {
    // Beside a working connection, the pool would count it towards `min`, and close that one when it is idle.
    const mayBeSlow = this.#hasFailed && !this.#slow && this.#total() === this.#underWay
    try {
      const client = new this.#Client(mayBeSlow ? { ...options, connectionTimeoutMillis: 0 } : options)
      if (mayBeSlow && socketOf(client)) {
        this.#slow = client
        options.connectionTimeoutMillis = 0
      }
      const login = client.connect.bind(client)
      const connect = (done: Done): void => {
        options.connectionTimeoutMillis = this.#timeoutMs
        login(this.#watched(client, done))
      }
      return Object.assign(client, { connect })
    } catch (error) {
      // Each new client reads the certificates of the URL. The pool makes it where nobody could catch an error.
      return Object.assign(new this.#Client(), { connect: (done: Done) => process.nextTick(done, error) })
    }
  }

  #watched(client: Client, done: Done): Done {
    if (client === this.#slow) this.#watchSlow(this.#timeoutMs)
    this.#quietTimeouts = 0
    this.#underWay++
    return (error) => {
      this.#underWay--
      this.#hasFailed = Boolean(error)
      if (client === this.#slow) {
        this.#stopLooking?.()
        this.#slow = undefined
      }
      // The pool forgets a login that has failed on our side, as without a password, and the server would wait a minute for it.
      if (error) socketOf(client)?.destroy()
      // It may lead to a former primary.
      else this.endSlow()
      done(error)
    }
  }

  /** It goes on only if the server has taken the connection, and while others are begun beside it. */
  #watchSlow(waitedMs: number): void {
    const look = (): void => {
      const socket = socketOf(this.#slow)
      const isOver = socket?.connecting || ++this.#quietTimeouts >= QUIET_TIMEOUTS || waitedMs >= SLOW_LOGIN_MS
      if (isOver) socket?.destroy(new Error('Connection terminated due to connection timeout'))
      else this.#watchSlow(waitedMs + this.#timeoutMs)
    }
    this.#stopLooking = systemRuntime.timer.after(this.#timeoutMs, look)
  }
}
