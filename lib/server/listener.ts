import { once } from 'node:events'
import { createServer, type IncomingMessage, STATUS_CODES } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Duplex } from 'node:stream'
import { addressText, type HostAndPort } from '../stores/raft/endpoint.ts'
import { CLUSTER_HEADER, CONNECT_PATH, PROTOCOL } from '../stores/raft/protocol.ts'
import type { Connections } from './connections.ts'
import { admit } from './http/access.ts'
import { Problem, STATUSES, saidOf } from './http/problem.ts'
import { route, type Site, say } from './http/router.ts'
import { listenError } from './mistakes.ts'

export interface Served extends Site {
  readonly clusterId: string
  readonly connections: Connections
}

const MAX_CONNECTIONS = 10_000
const LIMITS = { headersTimeout: 10_000, requestTimeout: 60_000, keepAliveTimeout: 75_000, connectionsCheckingInterval: 5000 }

/** The server's one port. It is taken before the folder is touched, and answers 503 while there is nothing behind it. */
export class Listener {
  served: Served | undefined
  readonly #http = createServer({ ...LIMITS, keepAlive: true, keepAliveInitialDelay: 30_000 }, (request, response) => {
    if (this.served) void route(request, response, this.served)
    else say(response, { status: 'unavailable', detail: 'The server is starting.', maybeApplied: false, retryAfterMs: 100 })
  })

  /** @returns where this machine reaches it. @throws AlonceError */
  async listen({ host, port }: HostAndPort): Promise<string> {
    this.#http.maxConnections = MAX_CONNECTIONS
    this.#http.on('upgrade', (request, socket, head) => this.#upgrade(request, socket, head))
    await once(this.#http.listen(port, host), 'listening').catch((error) => {
      throw listenError(addressText({ host, port }), error)
    })
    // Too many open files: the next connection may succeed.
    this.#http.on('error', (error) => this.served?.onError(error))
    const bound = this.#http.address() as AddressInfo
    return addressText({ host: { '0.0.0.0': '127.0.0.1', '::': '::1' }[bound.address] ?? bound.address, port: bound.port })
  }

  #upgrade(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    if (request.url === CONNECT_PATH) this.#connect(request, socket)
    else this.#decline(request, socket, head)
  }

  #connect(request: IncomingMessage, socket: Duplex): void {
    socket.on('error', () => socket.destroy())
    try {
      if (!this.served) throw new Problem('unavailable')
      admit(request, 'clients', this.served.settings)
      if (request.headers.upgrade !== PROTOCOL) throw new Problem('wrong-protocol')
      socket.write(headOf(101, ['connection: upgrade', `upgrade: ${PROTOCOL}`, `${CLUSTER_HEADER}: ${this.served.clusterId}`]))
      this.served.connections.add(socket)
    } catch (error) {
      socket.end(headOf(STATUSES[saidOf(error).status][0], ['connection: close', 'content-length: 0']), () => socket.destroy())
    }
  }

  /** Java's client offers HTTP/2 with every request. It is read once more, without the offer. */
  #decline({ method, url, headers }: IncomingMessage, socket: Duplex, head: Buffer): void {
    const lines = Object.entries({ ...headers, connection: 'close' }).map(([name, value]) => `${name}: ${value}\r\n`)
    socket.unshift(Buffer.concat([Buffer.from(`${method} ${url} HTTP/1.1\r\n${lines.join('')}\r\n`, 'latin1'), head]))
    this.#http.emit('connection', socket)
  }

  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#http.close(resolve))
    this.#http.closeAllConnections()
    this.served?.connections.dropAll()
    await closed
  }
}

const headOf = (code: number, headers: readonly string[]): string =>
  `HTTP/1.1 ${code} ${STATUS_CODES[code]}\r\n${headers.join('\r\n')}\r\n\r\n`
