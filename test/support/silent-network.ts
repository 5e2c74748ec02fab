import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

/** Passes on what goes to a server, until it falls silent for the connections that there are: nobody hears that they are gone. */
export async function silentNetwork(to: URL) {
  const pairs: (readonly [Socket, Socket])[] = []
  const proxy = createServer((near) => {
    const far = connect(Number(to.port), '127.0.0.1')
    for (const socket of [near, far]) socket.on('error', () => undefined)
    near.pipe(far).pipe(near)
    pairs.push([near, far])
  }).listen(0, '127.0.0.1')
  await once(proxy, 'listening')
  const url = new URL(to)
  url.port = String((proxy.address() as AddressInfo).port)
  return {
    url: String(url),
    /** @returns how many connections it has silenced */
    silence: () => {
      for (const [near, far] of pairs) {
        near.unpipe()
        far.unpipe()
      }
      return pairs.length
    },
    refuseNew: () => void proxy.close(),
    close: () => {
      for (const socket of pairs.flat()) socket.destroy()
      proxy.close()
    },
  }
}
