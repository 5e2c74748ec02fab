import type { Call } from '../call.ts'

interface Socket {
  readonly bytesRead?: number
  destroy(): unknown
}

/** As much of Node's HTTP agents as we use. */
interface Agent {
  readonly maxSockets?: number
  readonly freeSockets?: { readonly [origin: string]: readonly Socket[] | undefined }
}

/** As much of the SDK's HTTP handler as we use. Its configuration is empty until the first request. */
export interface HttpHandler {
  httpHandlerConfigs?(): { readonly httpAgent?: Agent; readonly httpsAgent?: Agent }
}

/** The SDK's default. */
const MAX_SOCKETS = 50

const lines = new WeakMap<Agent, Map<string, Connections>>()

/**
 * The sockets of a client, and the line for them. Node's agent has a line of its own, but does not tell when a request leaves it: a
 * request's time-out would run while it waits, and a thousand first calls at once would take a healthy store for one that is away.
 */
export class Connections {
  /** How many requests DynamoDB has answered. */
  served = 0
  readonly #handler: HttpHandler | undefined
  #busy = 0
  /** In the order of arrival. Each is called when a socket is free for it. */
  readonly #line = new Set<() => void>()
  /** The same for what has begun, which goes first: behind new calls, a renewal or a result would come after its lease. */
  readonly #front = new Set<() => void>()

  /** `undefined`: the client does not show its handler, and nobody waits here. */
  constructor(handler: HttpHandler | undefined) {
    this.#handler = handler
  }

  /** `false`: the call's time was over first. */
  async take(call: Call): Promise<boolean> {
    if (this.#busy < this.#maxSockets()) {
      this.#busy++
      return true
    }
    const turn = Promise.withResolvers<void>()
    const line = call.hasBegun ? this.#front : this.#line
    line.add(turn.resolve)
    await call.standInLine(turn.promise)
    return !line.delete(turn.resolve)
  }

  give(): void {
    const line = this.#front.size > 0 ? this.#front : this.#line
    const [next] = line
    if (!next) {
      this.#busy--
      return
    }
    line.delete(next)
    next()
  }

  /** The line of all clients that have these sockets, once a request has shown them: an agent's limit counts for each origin. */
  sharedAt(origin: string | undefined): Connections {
    const [agent] = this.#agents()
    if (!agent || !origin) return this
    return lines.getOrInsertComputed(agent, () => new Map()).getOrInsert(origin, this)
  }

  count<A>(answer: A): A {
    this.served++
    return answer
  }

  /**
   * Before a request. @returns what to do if it breaks: the connections that were idle beside it have probably died with it, while the
   * environment was frozen. Not those that have been answered since: perhaps only no new one can be made. For the same
   * reason one is spared beside a sick one, though all may lead to its host.
   */
  watchIdle(): (how: { readonly isBroken: boolean; readonly isSick: boolean }) => void {
    const before = this.#idle().map((socket) => [socket, socket.bytesRead] as const)
    return ({ isBroken, isSick }) => {
      if (!(isBroken || isSick)) return
      const idle = this.#idle().slice(isBroken ? 0 : 1)
      for (const [socket, bytesRead] of before) if (socket.bytesRead === bytesRead && idle.includes(socket)) socket.destroy()
    }
  }

  #idle(): readonly Socket[] {
    return this.#agents().flatMap(({ freeSockets = {} }) => Object.values(freeSockets).flatMap((sockets) => sockets ?? []))
  }

  #maxSockets(): number {
    // Cloudflare drops what is under way when a response has left. Its place would be lost for good.
    if (!this.#handler || globalThis.navigator?.userAgent === 'Cloudflare-Workers') return Number.POSITIVE_INFINITY
    const [agent] = this.#agents()
    return agent?.maxSockets ?? MAX_SOCKETS
  }

  #agents(): readonly Agent[] {
    const { httpAgent, httpsAgent } = this.#handler?.httpHandlerConfigs?.() ?? {}
    // The SDK makes the one for plain HTTP only where it is needed.
    return [httpAgent, httpsAgent].filter((agent) => agent !== undefined)
  }
}

/** As much of Node's `ClientRequest` as we use. */
export interface HttpRequest {
  readonly socket?: object
  shouldKeepAlive: boolean
}

const failing = new WeakSet<object>()

/**
 * The agent takes the connection that was used last, so every retry would go to the same sick host. Two failures in a row end it.
 *
 * @returns whether it is ended
 */
export function noteHealth(request: HttpRequest | undefined, isWell: boolean, call: Call): boolean {
  if (!request?.socket) return false
  // One that the host closes has no second failure.
  const witness = request.shouldKeepAlive ? request.socket : call
  const isSick = !isWell && failing.has(witness)
  if (isSick) request.shouldKeepAlive = false
  if (isWell) failing.delete(witness)
  else failing.add(witness)
  return isSick
}

const shared = new WeakMap<object, Connections>()

/** Stores that have the same client stand in one line from the start: each would take all its sockets for its own. */
export function connectionsOf(config: { readonly requestHandler?: HttpHandler } | undefined): Connections {
  const connections = (config && shared.get(config)) ?? new Connections(config?.requestHandler)
  if (config) shared.set(config, connections)
  return connections
}
