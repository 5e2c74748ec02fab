import { systemClock } from '../runtime.ts'
import type { NodeRedis } from './redis.ts'

interface Connection {
  readonly client: NodeRedis
  close(): Promise<void>
}

/** Every refusal begins with a word in capitals. Not those of a login, nor those after which the client connects anew by itself. */
const SICK = /^(?!NOAUTH|WRONGPASS|NOPERM|READONLY|MASTERDOWN|MOVED)[A-Z]+ /

/**
 * A sick primary may have a successor that it has not heard of, and only a new connection leads there. But it may also recover, and refuse
 * new logins. So a second connection is tried beside it, at most once in `pauseMs`, and takes over only when it has answered. The first
 * is closed when its requests have ended.
 */
export function followingPrimary(connect: () => Connection, pauseMs: number): Connection {
  let current = connect()
  let tryAtMs = Number.NEGATIVE_INFINITY
  /** How many requests are under way on each. */
  const busy = new Map<Connection, number>()
  let isClosed = false

  async function use<T>(connection: Connection, work: (client: NodeRedis) => Promise<T>): Promise<T> {
    busy.set(connection, (busy.get(connection) ?? 0) + 1)
    try {
      return await work(connection.client)
    } finally {
      busy.set(connection, (busy.get(connection) ?? 1) - 1)
      closeIfLeft(connection)
    }
  }

  function closeIfLeft(connection: Connection): void {
    if (connection === current || busy.get(connection)) return
    busy.delete(connection)
    connection.close().catch(() => undefined)
  }

  async function tryAnother(): Promise<void> {
    tryAtMs = systemClock.monotonic() + pauseMs
    const [former, next] = [current, connect()]
    await use(next, async (client) => {
      // A user with the least rights may have no PING.
      await client.sendCommand(['PING']).catch((error) => /NOPERM/.test(String(error)) || Promise.reject(error))
      if (isClosed || current !== former) return
      current = next
      closeIfLeft(former)
    })
  }

  const refused = (error: unknown): never => {
    if (!isClosed && SICK.test(Object(error).message) && systemClock.monotonic() >= tryAtMs) tryAnother().catch(() => undefined)
    throw error
  }
  return {
    client: { sendCommand: (parts) => use(current, (client) => client.sendCommand(parts).catch(refused)) },
    async close() {
      isClosed = true
      await Promise.all([...new Set([current, ...busy.keys()])].map((connection) => connection.close()))
    },
  }
}
