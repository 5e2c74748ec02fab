import { once } from 'node:events'
import { connect } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { withIdempotency } from '../../lib/index.ts'
import type { LogIndex } from '../../lib/raft/core/entry.ts'
import type { Site } from '../../lib/server/http/router.ts'
import { Listener } from '../../lib/server/listener.ts'
import { serverSettings } from '../../lib/server/options.ts'
import { decodeReply, encodeRequest } from '../../lib/stores/raft/codec.ts'
import { endpointAt, hostAndPort } from '../../lib/stores/raft/endpoint.ts'
import type { RequestKind } from '../../lib/stores/raft/protocol.ts'
import { SocketLink } from '../../lib/stores/raft/socket-link.ts'
import { embedded, SECRET } from './running.ts'
import { begin, complete, Driver, requestOf } from './state/driver.ts'

/** A connection that sends all at once, and reads nothing by itself. */
function pipelined(address: string, requests: readonly string[]) {
  const socket = connect(hostAndPort('address', address)).on('error', () => undefined)
  onTestFinished(() => void socket.destroy())
  socket.write(requests.map((request) => `${request}\r\nhost: localhost\r\n\r\n`).join(''))
  return socket
}

/** Sent in one write; again if a pause of the machine has ended the connection. */
async function outcomesOf(link: SocketLink, kind: RequestKind, bodies: readonly object[]): Promise<string[]> {
  const ask = (body: object) =>
    new Promise<string>((resolve) => link.send(kind, Buffer.from(JSON.stringify(body)), ({ outcome }) => resolve(outcome)))
  const outcomes = await Promise.all(bodies.map(ask))
  return outcomes.includes('unanswered') ? outcomesOf(link, kind, bodies) : outcomes
}

test('R8 one entry of the log replays only a few large results, and all small ones', () => {
  const driver = new Driver()
  const small = { key: 'once/pay/small' }
  for (const command of [begin('a'), complete('a', new Uint8Array(6e6)), begin('a', small)]) driver.send(command)
  const entry = { timeMs: driver.timeMs, version: 1, index: ++driver.index as LogIndex }
  const outcomes = [...Array(8).fill(begin('b')), begin('b', small), complete('a')].map((command) => {
    const reply = decodeReply(driver.machine.apply(encodeRequest(requestOf(command)), entry))
    return 'refused' in reply ? reply.refused : reply.outcome
  })
  expect(outcomes).toEqual([...Array(5).fill('completed'), ...Array(3).fill('overloaded'), 'in-progress', 'completed'])
  expect(driver.send(begin('b'))).toHaveProperty('outcome', 'completed')
})

test('R8 a connection gets one page of a listing at a time', async () => {
  const link = new SocketLink(endpointAt((await embedded()).address, {}), () => undefined)
  const page = { prefix: '', cursor: 0 }
  expect(await outcomesOf(link, 'list', [page, page, page])).toEqual(['done', 'overloaded', 'overloaded'])
  expect(await outcomesOf(link, 'list', [page])).toEqual(['done'])
})

test('R8 results that HTTP clients do not take fill only so much memory, and small requests go on', async () => {
  const { address, store } = await embedded()
  await withIdempotency({ store, operation: 'o', key: 'k' }, async () => 'x'.repeat(2e7))
  const codeOf = async (path: string) => {
    const response = await fetch(`http://${address}/v1/${path}`)
    await response.body?.cancel()
    return response.status
  }
  const idle = pipelined(address, Array(12).fill('GET /v1/operations/o/k HTTP/1.1'))
  await once(idle, 'readable')
  expect(await codeOf('operations/o/k')).toBe(503)
  expect(await codeOf('locks/a')).toBe(200)
  idle.destroy()
  await expect.poll(() => codeOf('operations/o/k')).toBe(200)
})

test('an upgrade behind an unanswered request ends the connection: it could never be answered', async () => {
  const upgrade = 'GET /health/live HTTP/1.1\r\nconnection: upgrade\r\nupgrade: h2c'
  const socket = pipelined((await embedded()).address, ['GET /health/ready HTTP/1.1', upgrade])
  expect(await new Promise((resolve) => socket.on('data', () => resolve('open')).on('close', () => resolve('ended')))).toBe(
    'ended',
  )
})

test('R8 when all connections are taken, those without the secret make room, and no others', async () => {
  const listener = new Listener({ settings: serverSettings({ secret: SECRET }) } as Site, undefined, 2)
  const address = `127.0.0.1:${await listener.listen({ host: '127.0.0.1', port: 0 })}`
  onTestFinished(() => listener.close())
  const visit = async (secret: string) => {
    const socket = pipelined(address, [`GET /health/live HTTP/1.1\r\nauthorization: Bearer ${secret}`])
    await new Promise((resolve) => socket.on('data', resolve).on('close', resolve))
    return socket
  }
  const sockets = [await visit(SECRET), await visit('a-guess'), await visit(SECRET), await visit(SECRET)]
  await expect.poll(() => sockets.map(({ closed }) => closed)).toEqual([false, true, false, true])
})
