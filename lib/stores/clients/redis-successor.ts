import { systemClock } from '../../runtime.ts'
import type { NodeRedis } from '../redis.ts'
import { PROBE } from '../redis-scripts.ts'
import type { Connected } from './connected.ts'

type Connection = Connected<NodeRedis>

/** Every refusal begins with a word in capitals. Not that of a password, nor those after which the client connects anew by itself. */
const SICK = /^(?!WRONGPASS|READONLY|MASTERDOWN|MOVED)[A-Z]+ /

/** In time-outs. One large result makes all answers late for a while. */
const LATE_PATIENCE = 5

/**
 * A sick primary may have a successor that it has not heard of, and a slow path a quicker one: only a new connection leads there. But either
 * may recover, while new logins are refused. So a second connection is tried beside the first, at most once in a time-out, and takes over
 * only when it has answered. The first is closed when its requests have ended.
 */
export function followingPrimary(connect: () => Connection, timeoutMs: number): Connection {
  const client = new Successors(connect, timeoutMs)
  return { client, close: () => client.close() }
}

class Successors implements NodeRedis {
  readonly #connect: () => Connection
  readonly #timeoutMs: number
  /** How many requests are under way on each. */
  readonly #busy = new Map<Connection, number>()
  #current: Connection
  #tryAtMs = Number.NEGATIVE_INFINITY
  #lateSinceMs = Number.POSITIVE_INFINITY
  #isClosed = false

  constructor(connect: () => Connection, timeoutMs: number) {
    this.#connect = connect
    this.#timeoutMs = timeoutMs
    this.#current = connect()
  }

  async sendCommand(parts: string[]): Promise<unknown> {
    const [asked, sentAtMs] = [this.#current, systemClock.monotonic()]
    // A script's key: the user may have no right to another one.
    const [, , , key = ''] = parts
    this.#count(asked, 1)
    try {
      const answer = await asked.client.sendCommand(parts)
      if (asked === this.#current && this.#staysLate(sentAtMs)) void this.#tryAnother(key, this.#timeoutMs)
      return answer
    } catch (error) {
      if (asked === this.#current && SICK.test(Object(error).message)) void this.#tryAnother(key, Number.POSITIVE_INFINITY)
      throw error
    } finally {
      this.#count(asked, -1)
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all([...new Set([this.#current, ...this.#busy.keys()])].map((connection) => connection.close()))
  }

  #staysLate(sentAtMs: number): boolean {
    const nowMs = systemClock.monotonic()
    this.#lateSinceMs = nowMs - sentAtMs > this.#timeoutMs ? Math.min(this.#lateSinceMs, nowMs) : Number.POSITIVE_INFINITY
    return nowMs - this.#lateSinceMs > LATE_PATIENCE * this.#timeoutMs
  }

  async #tryAnother(key: string, withinMs: number): Promise<void> {
    const fromMs = systemClock.monotonic()
    if (this.#isClosed || fromMs < this.#tryAtMs) return
    this.#tryAtMs = fromMs + this.#timeoutMs
    const [former, next] = [this.#current, this.#connect()]
    this.#count(next, 1)
    const isBetter = await answersWithin(next, key, withinMs).catch(() => false)
    if (isBetter && !this.#isClosed && this.#current === former) {
      this.#current = next
      this.#lateSinceMs = Number.POSITIVE_INFINITY
      this.#count(former, 0)
    }
    this.#count(next, -1)
  }

  /** Closes a connection that is idle, unless it is the current one. */
  #count(connection: Connection, more: number): void {
    const requests = (this.#busy.get(connection) ?? 0) + more
    this.#busy.set(connection, requests)
    if (connection === this.#current || requests > 0) return
    this.#busy.delete(connection)
    connection.close().catch(() => undefined)
  }
}

async function answersWithin({ client }: Connection, key: string, ms: number): Promise<boolean> {
  const probe = ['EVAL', PROBE, '1', key]
  // The first one waits for the login.
  await client.sendCommand(probe)
  const fromMs = systemClock.monotonic()
  await client.sendCommand(probe)
  return systemClock.monotonic() - fromMs < ms
}
