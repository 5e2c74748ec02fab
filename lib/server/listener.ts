import { once } from 'node:events'
import { createServer, type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http'
import { Server as SecureServer } from 'node:https'
import type { AddressInfo, Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { addressText, type HostAndPort } from '../stores/raft/endpoint.ts'
import { CONNECT_PATH, HELLO_HEADER, helloText, PROTOCOL } from '../stores/raft/protocol.ts'
import { admit, hasSecret } from './http/access.ts'
import { Problem, STATUSES, saidOf } from './http/problem.ts'
import { route, type Site } from './http/router.ts'
import { listenError } from './mistakes.ts'
import type { TlsFiles } from './options.ts'
import { PEER_PATH, PEER_PROTOCOL } from './peers/hello.ts'
import { Sockets } from './sockets.ts'

const MAX_CONNECTIONS = 10_000
const OPTIONS = {
  headersTimeout: 10_000,
  requestTimeout: 60_000,
  keepAliveTimeout: 75_000,
  connectionsCheckingInterval: 5000,
  keepAlive: true,
  keepAliveInitialDelay: 30_000,
  // Node does not hand over the body of an upgrade, which `#decline` needs.
  shouldUpgradeCallback: ({ method }: IncomingMessage) => method === 'GET',
}
/** Everybody is asked for a certificate. Only members need one (`admit`). */
const TLS = { requestCert: true, rejectUnauthorized: false, handshakeTimeout: 10_000 }

/** The server's one port: for HTTP, and for the upgrades of the library and of other members. */
export class Listener {
  readonly #site: Site
  readonly #http: Server | SecureServer
  readonly #sockets: Sockets

  constructor(site: Site, pem: TlsFiles | undefined, maxConnections: number = MAX_CONNECTIONS) {
    const handle = (request: IncomingMessage, response: ServerResponse): void => {
      this.#recognize(request)
      void route(request, response, site)
    }
    this.#sockets = new Sockets(maxConnections)
    this.#site = site
    this.#http = pem ? new SecureServer({ ...OPTIONS, ...TLS, ...pem }, handle) : createServer(OPTIONS, handle)
    this.#http.on('connection', (socket: Socket) => this.#sockets.add(socket))
    this.#http.on('upgrade', (request: IncomingMessage, socket: Duplex, head: Buffer) => {
      // Node.js hands the socket over even while it owes an earlier request its answer, and has no public word for that.
      if (Reflect.get(socket, '_httpMessage')) socket.destroy()
      else if (request.url === CONNECT_PATH || request.url === PEER_PATH) this.#upgrade(request, socket)
      else this.#decline(request, socket, head)
    })
  }

  /** @returns the port. @throws AlonceError */
  async listen({ host, port }: HostAndPort): Promise<number> {
    await once(this.#http.listen(port, host), 'listening').catch((error) => {
      throw listenError(addressText({ host, port }), error)
    })
    // Too many open files: the next connection may succeed.
    this.#http.on('error', (error) => this.#site.onError(error))
    return (this.#http.address() as AddressInfo).port
  }

  useCertificate(pem: TlsFiles): void {
    if (this.#http instanceof SecureServer) this.#http.setSecureContext(pem)
  }

  #recognize({ socket, headers }: IncomingMessage): void {
    this.#sockets.keepIf(socket, () => hasSecret(headers, 'clients', this.#site.settings))
  }

  #upgrade(request: IncomingMessage, socket: Duplex): void {
    const isPeer = request.url === PEER_PATH
    const protocol = isPeer ? PEER_PROTOCOL : PROTOCOL
    socket.on('error', () => socket.destroy())
    this.#recognize(request)
    try {
      admit(request, isPeer ? 'members' : 'clients', this.#site.settings)
      if (request.headers.upgrade !== protocol) throw new Problem('wrong-protocol')
      const desk = this.#site.desk()
      if (isPeer) this.#site.transport.accept(request, socket)
      else desk.connections.add(socket)
      socket.write(headOf(101, ['connection: upgrade', `upgrade: ${protocol}`, `${HELLO_HEADER}: ${helloText(desk.hello())}`]))
    } catch (error) {
      socket.end(headOf(STATUSES[saidOf(error).status][0], ['connection: close', 'content-length: 0']), () => socket.destroy())
    }
  }

  /** Java's client offers HTTP/2 with every request. It is read once more, without the offer. */
  #decline({ method, url, headers }: IncomingMessage, socket: Duplex, head: Buffer): void {
    const { upgrade: _, ...others } = headers
    const lines = Object.entries({ ...others, connection: 'close' }).map(([name, value]) => `${name}: ${value}\r\n`)
    socket.unshift(Buffer.concat([Buffer.from(`${method} ${url} HTTP/1.1\r\n${lines.join('')}\r\n`, 'latin1'), head]))
    this.#http.emit(this.#http instanceof SecureServer ? 'secureConnection' : 'connection', socket)
  }

  async close(): Promise<void> {
    const closed = new Promise((resolve) => this.#http.close(resolve))
    this.#sockets.destroyAll()
    await closed
  }
}

const headOf = (code: number, headers: readonly string[]): string =>
  `HTTP/1.1 ${code} ${STATUS_CODES[code]}\r\n${headers.join('\r\n')}\r\n\r\n`
