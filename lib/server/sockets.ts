import type { Socket } from 'node:net'

/** The open connections. When all places are taken, the oldest that has not shown a secret makes room: strangers can't keep members out. */
export class Sockets {
  readonly #max: number
  readonly #all = new Set<Socket>()
  /** By their ends, which a TLS socket shares with the one under it. */
  readonly #strangers = new Map<string, Socket>()

  constructor(max: number) {
    this.#max = max
  }

  add(socket: Socket): void {
    if (this.#all.has(socket)) return
    const ends = endsOf(socket)
    this.#all.add(socket.once('close', () => this.#drop(ends, socket)))
    this.#strangers.set(ends, socket)
    const [oldest] = this.#strangers
    if (oldest && this.#all.size > this.#max) this.#drop(...oldest)
  }

  /** `hasSecret` is asked only while the socket is a stranger. */
  keepIf(socket: Socket, hasSecret: () => boolean): void {
    const ends = endsOf(socket)
    if (this.#strangers.has(ends) && hasSecret()) this.#strangers.delete(ends)
  }

  destroyAll(): void {
    for (const socket of this.#all) socket.destroy()
  }

  #drop(ends: string, socket: Socket): void {
    this.#all.delete(socket.destroy())
    if (this.#strangers.get(ends) === socket) this.#strangers.delete(ends)
  }
}

const endsOf = ({ localAddress, remoteAddress, remotePort }: Socket): string => `${localAddress} ${remoteAddress} ${remotePort}`
