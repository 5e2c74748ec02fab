import type { ClientRequest } from 'node:http'
import type { Socket } from 'node:net'
import { readable } from '../../check.ts'
import { systemRuntime } from '../../runtime.ts'
import { addressList, type Endpoint, get, refusalOf } from './endpoint.ts'
import { type Frame, FrameReader, FrameWriter, LARGE_BYTES, MAX_ANSWER_BYTES } from './frames.ts'
import {
  CONNECT_PATH,
  helloIn,
  type Link,
  NO_BODY,
  OUTCOMES,
  PROTOCOL,
  REQUEST_KINDS,
  type RequestKind,
  type ServerHello,
  textOf,
} from './protocol.ts'

type Done = Parameters<Link['send']>[2]

interface Connection {
  readonly upgrade: ClientRequest
  /** From the server's hello on. Nothing is sent before it. */
  open?: { readonly socket: Socket; readonly writer: FrameWriter }
  /** That hello, unchecked. */
  said?: unknown
}

const KEEP_ALIVE_MS = 30_000
/** As long as the server waits for one. */
const SLOW_HANDSHAKE_MS = 10_000
const IDS = 2 ** 30
const PROBE: Frame = { id: IDS + 1, code: REQUEST_KINDS.indexOf('read'), body: NO_BODY }

const helloOf = (body: Uint8Array): unknown => readable(() => JSON.parse(textOf(body)))

/** One connection, made when it is needed. It does not keep the process alive: whoever waits for an answer has a timer that does. */
export class SocketLink implements Link {
  readonly name: string
  heard = 0
  downloadedBytes = 0
  awaitsLarge = false
  readonly #endpoint: Endpoint
  readonly #pending = new Map<number, Frame & { readonly done: Done }>()
  #connection: Connection | undefined
  /**
   * The handshake of `tryAnother`, or one that was given up. After a restart, those of a whole fleet share the server: if each were begun anew after a
   * time-out, none would ever end.
   */
  #beside: Connection | undefined
  #lastId = 0
  readonly #meet: (hello: ServerHello) => Error | undefined
  /** Of the open connection. */
  hello: ServerHello | undefined

  /** `meet` may refuse a server before anything is sent to it. */
  constructor(endpoint: Endpoint, meet: (hello: ServerHello) => Error | undefined) {
    this.#meet = meet
    this.#endpoint = endpoint
    this.name = endpoint.name
  }

  get member(): string | undefined {
    return this.hello && `${this.hello.clusterId}/${this.hello.memberId}`
  }

  get owesAnswers(): boolean {
    return [...this.#pending.values()].some(({ code }) => REQUEST_KINDS[code] !== 'wait')
  }

  send(kind: RequestKind, body: Uint8Array, done: Done): () => boolean {
    const id = (this.#lastId % IDS) + 1
    const request = { id, code: REQUEST_KINDS.indexOf(kind), body, done }
    this.#lastId = id
    this.#pending.set(id, request)
    this.#connection ??= this.#connect()
    this.#connection.open?.writer.write(request)
    return () => {
      const wasSent = !this.#pending.delete(id) || this.#connection?.open !== undefined
      if (!wasSent && this.#pending.size === 0) this.giveUp(new Error('Nobody waits for the connection'))
      return wasSent
    }
  }

  /** As `reset`, for a server that may only be slow. */
  giveUp(cause: Error): void {
    const connection = this.#connection
    if (!connection) return
    if (!this.#beside && !connection.open && connection.upgrade.socket?.connecting === false) {
      this.#keepBeside(connection, SLOW_HANDSHAKE_MS)
      this.#disconnect(cause)
    } else this.#fail(connection, cause)
  }

  tryAnother(withinMs: number): void {
    if (!this.#beside && this.#connection?.open) this.#keepBeside(this.#connect(withinMs), SLOW_HANDSHAKE_MS)
  }

  #keepBeside(connection: Connection, ms: number): void {
    const end = (): unknown => connection === this.#beside && this.#fail(connection, new Error('The handshake took too long'))
    this.#beside = connection
    systemRuntime.timer.after(ms, end, 'background')
  }

  reset(cause: Error): void {
    for (const connection of [this.#beside, this.#connection]) if (connection) this.#fail(connection, cause)
  }

  /** Fails the requests. The connection stays, unless they would fill the line: once a certificate has ended, there is no other. */
  leave(cause: Error): void {
    if ([...this.#pending.values()].some(({ body }) => body.byteLength > LARGE_BYTES)) this.reset(cause)
    else this.#failRequests(cause, this.hello !== undefined)
  }

  /** `probeMs`: how soon it must answer, should another be open by then. */
  #connect(probeMs = 0): Connection {
    const upgrade = get(this.#endpoint, CONNECT_PATH, { headers: { connection: 'upgrade', upgrade: PROTOCOL } })
    const connection: Connection = { upgrade }
    upgrade.on('error', (error) => this.#fail(connection, error))
    upgrade.on('response', (response) => this.#fail(connection, refusalOf(this.#endpoint, response)))
    upgrade.on('upgrade', (response, socket, head) => {
      const receive = this.#open(connection, socket)
      connection.said = helloIn(response)
      if (connection === this.#beside && this.#connection?.open) {
        connection.open?.writer.write(PROBE)
        this.#keepBeside(connection, probeMs)
      } else this.#serveBy(connection)
      receive(head)
    })
    upgrade.on('socket', (socket) => socket.unref())
    return connection
  }

  #open(connection: Connection, socket: Socket): (chunk: Buffer) => void {
    const reader = new FrameReader(MAX_ANSWER_BYTES)
    const receive = (chunk: Buffer): void => {
      if (connection === this.#connection) this.#receive(reader, chunk)
      else if (connection === this.#beside) this.#examine(connection, reader.read(chunk) ?? [])
    }
    connection.open = { socket, writer: new FrameWriter(socket) }
    socket.setNoDelay().setKeepAlive(true, KEEP_ALIVE_MS).unref()
    socket.on('error', (error) => this.#fail(connection, error))
    socket.on('close', () =>
      this.#fail(connection, Object.assign(new Error('The connection was closed'), { code: 'ECONNRESET' })),
    )
    socket.on('data', receive)
    return receive
  }

  /** A slow connection still gets results through. It gives way only to an answer of the same member, or of its leader. */
  #examine(rival: Connection, frames: readonly Frame[]): void {
    for (const { id, body } of frames) if (id === 0) rival.said = helloOf(body)
    const answer = frames.find(({ id }) => id === PROBE.id)
    const { clusterId, memberId } = Object(rival.said)
    if (!answer || clusterId !== this.hello?.clusterId) return
    if (memberId === this.hello?.memberId || OUTCOMES[answer.code] === 'done') this.#serveBy(rival)
  }

  #serveBy(connection: Connection): void {
    const other = connection === this.#beside ? this.#connection : this.#beside
    if (other?.open) this.#fail(other, new Error('Another connection is quicker'))
    this.#connection = connection
    this.#beside = undefined
    other?.upgrade.destroy()
    if (this.#greet(connection.said)) for (const request of this.#pending.values()) connection.open?.writer.write(request)
  }

  #receive(reader: FrameReader, chunk: Buffer): void {
    const frames = reader.read(chunk)
    this.heard++
    this.awaitsLarge = reader.awaitsLarge
    if (frames?.length === 0) this.downloadedBytes += chunk.length
    if (!frames) this.reset(new Error('An answer is too large, or damaged'))
    for (const { id, code, time, body } of frames ?? []) {
      if (id === 0) this.#greet(helloOf(body))
      const request = this.#pending.get(id)
      this.#pending.delete(id)
      request?.done({ outcome: OUTCOMES[code] ?? 'unknown', time, body })
    }
  }

  #greet(said: unknown): boolean {
    const hello = said as ServerHello
    const isWhole = readable(() => hello.members.map((member) => addressList('members', [member])))
    const objection = isWhole ? this.#meet(hello) : new Error('The server has not said who it is')
    if (objection) this.reset(objection)
    else this.hello = hello
    return !objection
  }

  #fail(connection: Connection, cause: Error): void {
    ;(connection.open?.socket ?? connection.upgrade).destroy()
    if (connection === this.#beside) this.#beside = undefined
    if (connection === this.#connection) this.#disconnect(cause)
  }

  #disconnect(cause: Error): void {
    const wasSent = this.hello !== undefined
    this.#connection = undefined
    this.hello = undefined
    this.#failRequests(cause, wasSent)
  }

  #failRequests(cause: Error, wasSent: boolean): void {
    const requests = [...this.#pending.values()]
    this.#pending.clear()
    for (const { done } of requests) done({ outcome: 'unanswered', cause, wasSent })
  }
}
