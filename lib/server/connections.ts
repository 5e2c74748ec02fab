import type { Duplex } from 'node:stream'
import { type Frame, FrameReader, FrameWriter, MAX_ANSWER_BYTES, MAX_REQUEST_BYTES } from '../stores/raft/frames.ts'
import {
  type Answer,
  jsonBody,
  NO_BODY,
  OUTCOMES,
  REQUEST_KINDS,
  type RequestKind,
  type ServerHello,
} from '../stores/raft/protocol.ts'
import { bare } from './service.ts'

export type Ask = (kind: RequestKind, body: Uint8Array, done: (answer: Answer) => void) => void

/** For each part of a large request: those that wait behind it must not take the server for dead. No request has this id. */
const SIGN_OF_LIFE: Frame = { id: 2 ** 31, code: 0, body: NO_BODY }

/** The library's clients, each after its upgrade. */
export class Connections {
  readonly #writers = new Map<Duplex, FrameWriter>()
  /** A page may have megabytes, and all reads of a turn are answered at once. */
  readonly #listing = new WeakSet<FrameWriter>()
  readonly #ask: Ask
  readonly #beforeReading: () => void

  /** `beforeReading` may drop the connections: then what has arrived is not read. */
  constructor(ask: Ask, beforeReading: () => void) {
    this.#ask = ask
    this.#beforeReading = beforeReading
  }

  get size(): number {
    return this.#writers.size
  }

  add(socket: Duplex): void {
    const reader = new FrameReader(MAX_REQUEST_BYTES)
    const writer = new FrameWriter(socket)
    this.#writers.set(socket, writer)
    socket.on('close', () => this.#writers.delete(socket))
    socket.on('end', () => socket.destroy())
    socket.on('drain', () => socket.resume())
    socket.on('data', (chunk: Buffer) => {
      this.#beforeReading()
      const frames = socket.destroyed ? undefined : reader.read(chunk)
      if (!frames) socket.destroy()
      if (frames?.length === 0) writer.write(SIGN_OF_LIFE)
      for (const frame of frames ?? []) this.#answer(frame, writer)
      // A client that takes no answers gets to ask no more.
      if (socket.writableNeedDrain) socket.pause()
    })
  }

  #answer({ id, code, body }: Frame, writer: FrameWriter): void {
    const done = (answer: Answer): void => {
      const sent = writer.backlogBytes > MAX_ANSWER_BYTES ? bare('unknown') : answer
      writer.write({ id, code: OUTCOMES.indexOf(sent.outcome), time: sent.time, body: sent.body })
    }
    const kind = REQUEST_KINDS[code]
    if (kind === 'list') this.#list(body, writer, done)
    else if (kind) this.#ask(kind, body, done)
    else done(bare('unreadable'))
  }

  #list(body: Uint8Array, writer: FrameWriter, done: (answer: Answer) => void): void {
    if (this.#listing.has(writer)) return void done(bare('overloaded'))
    this.#listing.add(writer)
    this.#ask('list', body, (answer) => {
      this.#listing.delete(writer)
      done(answer)
    })
  }

  announce(hello: ServerHello): void {
    for (const writer of this.#writers.values()) writer.write({ id: 0, code: 0, body: jsonBody(hello) })
  }

  /** A client that still waits for an answer connects anew, and sends its request again. */
  dropAll(): void {
    for (const [socket, writer] of this.#writers) {
      writer.flush()
      socket.destroy()
    }
  }
}
