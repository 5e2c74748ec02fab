import type { Socket } from 'node:net'
import type { Client } from 'pg'
import type { ClockReading } from '../../records/time.ts'
import { systemRuntime } from '../../runtime.ts'
import { longest, readClock } from '../server-clock.ts'

/** As long as gRPC gives a connection. */
const SLOW_LOGIN_MS = 20_000
/** After so many time-outs without another login, nobody wants the slow one, and its address may be that of a former primary. */
const QUIET_TIMEOUTS = 3

const now = (): ClockReading => readClock(systemRuntime.clock)

type Done = (error: unknown) => void

/** The pool's own. It reads the time-out after it has made a client, and before it calls `connect`. 0: none. */
interface PoolOptions {
  connectionTimeoutMillis: number
  min: number
}

/** `pg-native` has no socket of Node's. */
const socketOf = (client: Client | undefined) => client?.connection?.stream as Socket | undefined

/**
 * The logins of a pool of `pg`. After a restart, those of a whole fleet share the server: if each were given up after a time-out and begun
 * anew, none would ever end. So after a failure, one login may be slow. The others still find a new primary quickly.
 */
export class PgLogins {
  readonly #Client: typeof Client
  readonly #timeoutMs: number
  #hasFailed = false
  #isClosed = false
  #slow: Client | undefined
  #stopLooking: (() => void) | undefined
  #lastBegun = now()

  constructor(Made: typeof Client, timeoutMs: number) {
    this.#Client = Made
    this.#timeoutMs = timeoutMs
  }

  /** The pool's option `Client`. */
  forPool(): (options: PoolOptions) => object {
    const make = (options: PoolOptions): object => this.#make(options)
    return function PoolClient(options) {
      return make(options)
    }
  }

  /** The pool waits for the slow login, which may carry a last request: it gets no more than a time-out. */
  close(): void {
    this.#isClosed = true
  }

  #make(options: PoolOptions): object {
    const mayBeSlow = this.#hasFailed && !this.#slow
    try {
      const client = new this.#Client(mayBeSlow ? { ...options, connectionTimeoutMillis: 0 } : options)
      if (mayBeSlow && socketOf(client)) {
        this.#slow = client
        options.connectionTimeoutMillis = 0
      }
      const login = client.connect.bind(client)
      const connect = (done: Done): void => {
        options.connectionTimeoutMillis = this.#timeoutMs
        login(this.#watched(client, options, done))
      }
      return Object.assign(client, { connect })
    } catch (error) {
      // Each new client reads the certificates of the URL. The pool makes it where nobody could catch an error.
      return Object.assign(new this.#Client(), { connect: (done: Done) => process.nextTick(done, error) })
    }
  }

  #watched(client: Client, options: PoolOptions, done: Done): Done {
    // The pool counts a login as a connection, and would close the one that works.
    options.min++
    this.#lastBegun = now()
    if (client === this.#slow) this.#watchSlow(this.#lastBegun)
    return (error) => {
      options.min--
      this.#hasFailed = Boolean(error)
      if (client === this.#slow) {
        this.#stopLooking?.()
        this.#slow = undefined
      }
      // The pool forgets a login that has failed on our side, as without a password, and the server would wait a minute for it.
      if (error) socketOf(client)?.destroy()
      // The slow one may lead to a former primary. A refusal must not end it: it may have the last place of a full server.
      else socketOf(this.#slow)?.destroy()
      done(error)
    }
  }

  /** It goes on only if the server has taken the connection, and while others are begun beside it. */
  #watchSlow(begun: ClockReading): void {
    const look = (): void => {
      const socket = socketOf(this.#slow)
      const isUnwanted = this.#isClosed || longest(this.#lastBegun, now()) >= QUIET_TIMEOUTS * this.#timeoutMs
      const isOver = socket?.connecting || isUnwanted || longest(begun, now()) >= SLOW_LOGIN_MS
      if (isOver) socket?.destroy(new Error('Connection terminated due to connection timeout'))
      else this.#watchSlow(begun)
    }
    this.#stopLooking = systemRuntime.timer.after(this.#timeoutMs, look)
  }
}
