import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { onTestFinished } from 'vitest'
import { FrameReader, FrameWriter } from '../../lib/stores/raft/frames.ts'
import { HELLO_HEADER, helloText, NO_BODY, OUTCOMES, PROTOCOL } from '../../lib/stores/raft/protocol.ts'

/** Each address leads to the member that `routes` names when a connection is made. `informed`: it knows that the last has gone. */
export async function standIns(routes: number[], informed = 0) {
  const cluster = { id: 'one', routes, leader: 0, full: 0, mute: 0, connections: 0, closed: 0, lastAsked: 0 }
  const members: string[] = []
  for (const place of routes.keys()) {
    const server = createServer().on('upgrade', (_request, socket) => {
      const memberId = cluster.routes[place]
      socket.on('end', () => socket.destroy()).on('close', () => cluster.closed++)
      if (!memberId) return void socket.destroy()
      const connection = ++cluster.connections
      const [reader, writer] = [new FrameReader(100), new FrameWriter(socket)]
      const hello = helloText({
        clusterId: cluster.id,
        memberId,
        members: memberId === informed ? members.slice(0, -1) : members,
        restoredAtMs: 0,
      })
      socket.write(`HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: ${PROTOCOL}\r\n${HELLO_HEADER}: ${hello}\r\n\r\n`)
      socket.on('error', String).on('data', (chunk) => {
        cluster.lastAsked = connection
        if (memberId === cluster.mute) return
        const refusal = memberId === cluster.full ? 'disk-full' : 'not-leader'
        const code = OUTCOMES.indexOf(memberId === cluster.leader ? 'done' : refusal)
        for (const { id } of reader.read(chunk) ?? []) writer.write({ id, code, body: NO_BODY })
      })
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    onTestFinished(() => void server.close())
    members.push(`127.0.0.1:${(server.address() as AddressInfo).port}`)
  }
  return { cluster, members }
}
