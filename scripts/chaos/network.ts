import { connect, createServer, type Socket } from 'node:net'

/** Whoever does not say that it is a member. */
export const CLIENTS = 'clients'
export const HOST = '127.0.0.1'

/** Proxies before the members. A cut holds bytes back, as TCP does: they arrive late, or their connection breaks. */
export class Network {
  readonly #cuts = new Set<string>()
  #held: { readonly to: Socket; readonly deliver: () => void }[] = []

  /** One way. */
  cut(from: string, to: string): void {
    this.#cuts.add(`${from} ${to}`)
  }

  heal(held: 'deliver' | 'drop'): void {
    this.#cuts.clear()
    for (const { to, deliver } of this.#held.splice(0)) {
      if (held === 'deliver') deliver()
      else to.destroy()
    }
  }

  /** Returns a function after which connections are refused. */
  proxy(name: string, port: number, target: number): () => void {
    const server = createServer({ noDelay: true }, (near) => {
      near.on('error', () => undefined)
      near.once('data', (head: Buffer) => {
        const from = /^alonce-from: *(\S+)/im.exec(head.toString('latin1'))?.[1] ?? CLIENTS
        const far = connect({ host: HOST, port: target, noDelay: true }).on('error', () => undefined)
        this.#forward(`${from} ${name}`, near, far)
        this.#forward(`${name} ${from}`, far, near)
        near.emit('data', head)
      })
    })
    server.listen(port, HOST)
    return () => server.close()
  }

  #forward(way: string, from: Socket, to: Socket): void {
    const pass = (deliver: () => void): unknown => (this.#cuts.has(way) ? this.#held.push({ to, deliver }) : deliver())
    from.on('data', (chunk) => pass(() => to.write(chunk)))
    from.on('close', () => pass(() => to.destroySoon()))
  }
}
