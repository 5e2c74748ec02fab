import type { ClientRequest, IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { type Endpoint, get, refusalOf } from './endpoint.ts'
import { type Frame, FrameReader, FrameWriter, MAX_ANSWER_BYTES } from './frames.ts'
import { CLUSTER_HEADER, CONNECT_PATH, type Link, OUTCOMES, PROTOCOL, REQUEST_KINDS, type RequestKind } from './protocol.ts'

type Done = Parameters<Link['send']>[2]

interface Connection {
  readonly upgrade: ClientRequest
  /** From the server's hello on. Nothing is sent before it. */
  open?: { readonly socket: Socket; readonly writer: FrameWriter }
}

const KEEP_ALIVE_MS = 30_000
const IDS = 2 ** 30

/** One connection, made when it is needed. It does not keep the process alive: whoever waits for an answer has a timer that does. */
export class SocketLink implements Link {
  readonly name: string
  heard = 0
  readonly #endpoint: Endpoint
  readonly #pending = new Map<number, Frame & { readonly done: Done }>()
  #connection: Connection | undefined
  #lastId = 0
  #clusterId: string | undefined

  constructor(endpoint: Endpoint) {
    this.#endpoint = endpoint
    this.name = endpoint.name
  }

  send(kind: RequestKind, body: Uint8Array, done: Done): () => boolean {
    const id = (this.#lastId + 1) % IDS
    const request = { id, code: REQUEST_KINDS.indexOf(kind), body, done }
    this.#lastId = id
    this.#pending.set(id, request)
    this.#connection ??= this.#connect()
    const connection = this.#connection
    connection.open?.writer.write(request)
    return () => {
      this.#pending.delete(id)
      if (!connection.open && this.#pending.size === 0) this.#fail(connection, new Error('Nobody waits for the connection'))
      return connection.open !== undefined
    }
  }

  reset(cause: Error): void {
    if (this.#connection) this.#fail(this.#connection, cause)
  }

  #connect(): Connection {
    const upgrade = get(this.#endpoint, CONNECT_PATH, { headers: { connection: 'upgrade', upgrade: PROTOCOL } })
    const connection = { upgrade }
    upgrade.on('error', (error) => this.#fail(connection, error))
    upgrade.on('response', (response) => this.#fail(connection, refusalOf(this.#endpoint, response)))
    upgrade.on('upgrade', (hello, socket) => this.#open(connection, hello, socket))
    return connection
  }

  #open(connection: Connection, hello: IncomingMessage, socket: Socket): void {
    const reader = new FrameReader(MAX_ANSWER_BYTES)
    connection.open = { socket, writer: new FrameWriter(socket) }
    socket.setNoDelay().setKeepAlive(true, KEEP_ALIVE_MS).unref()
    socket.on('error', (error) => this.#fail(connection, error))
    socket.on('close', () =>
      this.#fail(connection, Object.assign(new Error('The connection was closed'), { code: 'ECONNRESET' })),
    )
    socket.on('data', (chunk: Buffer) => this.#receive(reader.read(chunk)))
    this.heard++
    this.#recognise(String(hello.headers[CLUSTER_HEADER]))
    for (const request of this.#pending.values()) connection.open.writer.write(request)
  }

  #receive(frames: readonly Frame[] | undefined): void {
    this.heard++
    if (!frames) this.reset(new Error('An answer is too large'))
    for (const { id, code, time, body } of frames ?? []) {
      const request = this.#pending.get(id)
      this.#pending.delete(id)
      request?.done({ outcome: OUTCOMES[code] ?? 'unknown', time, body })
    }
  }

  /** No error: after a restore the clients must go on. */
  #recognise(clusterId: string): void {
    const before = this.#clusterId ?? clusterId
    this.#clusterId = clusterId
    if (before === clusterId) return
    process.emitWarning(
      `${this.name} was cluster ${before} and is ${clusterId} now. Unless a backup was restored, the server has lost its folder, or two servers share this address: what has run may run again.`,
      { type: 'AlonceWarning', code: 'ALONCE_OTHER_CLUSTER' },
    )
  }

  #fail(connection: Connection, cause: Error): void {
    if (connection !== this.#connection) return
    this.#connection = undefined
    ;(connection.open?.socket ?? connection.upgrade).destroy()
    const requests = [...this.#pending.values()]
    this.#pending.clear()
    for (const { done } of requests) done({ outcome: 'unanswered', cause, wasSent: connection.open !== undefined })
  }
}
