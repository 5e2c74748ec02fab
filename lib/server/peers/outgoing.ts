import type { ClientRequest } from 'node:http'
import type { Socket } from 'node:net'
import type { PeerMessage } from '../../raft/node/ports.ts'
import { systemClock, systemRuntime } from '../../runtime.ts'
import { FrameWriter } from '../../stores/raft/frames.ts'
import { NO_BODY } from '../../stores/raft/protocol.ts'
import { reasonOf, refusal } from './hello.ts'
import { encodeMessage } from './message-codec.ts'
import { Repeats } from './repeats.ts'

export interface OutgoingPorts {
  /** Asks the member for an upgrade. */
  connect(): ClientRequest
  /** Its connection has ended, and its machine has refused the next one: the process is gone. */
  ended(): void
}

const MAX_BACKLOG_BYTES = 32 * 1024 * 1024
/** After a cut TCP may wait for minutes. A new connection does not. */
const MAX_SILENT_PINGS = 20
const HOLD_MS = 5

/** The connection that carries this member's messages to one other. What can't be sent is dropped: Raft sends it again. */
export class Outgoing {
  /** When the other has last answered a ping, by the wall clock: for people. */
  heardAtMs: number | undefined
  /** Why the last connection has failed. */
  reason: string | undefined
  readonly #ports: OutgoingPorts
  #connection: ClientRequest | Socket | undefined
  #writer: FrameWriter | undefined
  #repeats = new Repeats()
  #silentPings = 0
  #held: PeerMessage | undefined
  #isHolding = false

  constructor(ports: OutgoingPorts) {
    this.#ports = ports
    this.#connect(false)
  }

  get answers(): boolean {
    return this.#writer !== undefined && this.#silentPings < MAX_SILENT_PINGS / 4
  }

  /** Half of all messages would only tell the commit index. They wait a moment, since the next entries tell it too. */
  send(message: PeerMessage): void {
    if (message.type === 'MsgApp' && this.#repeats.isNeedless(message)) return
    if (message.type === 'MsgApp') this.#held = message.entries.length === 0 ? message : undefined
    if (message !== this.#held) this.#write(message)
    else if (!this.#isHolding) this.#hold()
  }

  #hold(): void {
    this.#isHolding = true
    systemRuntime.timer.after(HOLD_MS, () => {
      this.#isHolding = false
      if (this.#held) this.#write(this.#held)
    })
  }

  #write(message?: PeerMessage): void {
    if (this.#writer && this.#writer.backlogBytes < MAX_BACKLOG_BYTES)
      this.#writer.write({ id: 0, code: 0, body: message ? encodeMessage(message) : NO_BODY })
  }

  ping(): void {
    if (++this.#silentPings > MAX_SILENT_PINGS) this.close()
    this.#write()
    this.open()
  }

  open(): void {
    if (!this.#connection) this.#connect(false)
  }

  close(): void {
    this.#writer?.flush()
    this.#connection?.destroy()
    this.#connection = undefined
    this.#writer = undefined
  }

  #connect(wasOpen: boolean): void {
    const request = this.#ports.connect()
    const failed = (error: NodeJS.ErrnoException): void => {
      if (this.#connection !== request) return
      this.close()
      this.reason = reasonOf(error)
      if (wasOpen && (error.code === 'ECONNREFUSED' || error.code === 'ECONNRESET')) this.#ports.ended()
    }
    this.#connection = request
    this.#silentPings = 0
    request.on('error', failed).on('response', (response) => failed(refusal(response)))
    request.on('upgrade', (_, socket) => this.#use(socket))
  }

  #use(socket: Socket): void {
    this.#connection = socket.setNoDelay()
    this.#writer = new FrameWriter(socket)
    this.#repeats = new Repeats()
    this.reason = undefined
    socket.on('error', () => undefined)
    socket.on('data', () => {
      this.#silentPings = 0
      this.heardAtMs = systemClock.wall()
    })
    socket.on('close', () => {
      if (this.#connection !== socket) return
      this.close()
      this.#connect(true)
    })
    this.#write()
  }
}
