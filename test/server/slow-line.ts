import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { onTestFinished } from 'vitest'
import { hostAndPort } from '../../lib/stores/raft/endpoint.ts'

const PIECE_BYTES = 10_000

/** A proxy, until the test ends. After each whole piece, either way, the line waits for `pause`. @returns its address */
export async function slowLine(to: string, pause: () => Promise<unknown>): Promise<string> {
  const carry = async (from: Socket, into: Socket): Promise<void> => {
    for await (const chunk of from)
      for (let at = 0; at < chunk.length; at += PIECE_BYTES) {
        into.write(chunk.subarray(at, at + PIECE_BYTES))
        if (chunk.length - at >= PIECE_BYTES) await pause()
      }
  }
  const proxy = createServer({ noDelay: true }, (near) => {
    const far = connect({ ...hostAndPort('to', to), noDelay: true })
    const end = (): void => void [near, far].map((socket) => socket.destroy())
    Promise.race([carry(near, far), carry(far, near)]).then(end, end)
  })
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void proxy.close())
  return `127.0.0.1:${(proxy.address() as AddressInfo).port}`
}
