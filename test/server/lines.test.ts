import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import type { ClientRequest, IncomingMessage } from 'node:http'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { PassThrough, pipeline } from 'node:stream'
import { expect, onTestFinished, test, vi } from 'vitest'
import { withIdempotency } from '../../lib/index.ts'
import type { PeerMessage } from '../../lib/raft/node/ports.ts'
import { lockKey } from '../../lib/records/key.ts'
import { systemClock, systemRuntime } from '../../lib/runtime.ts'
import { raftStore } from '../../lib/server/index.ts'
import type { ServerSettings } from '../../lib/server/options.ts'
import { headersOf, TO_HEADER } from '../../lib/server/peers/hello.ts'
import { Outgoing } from '../../lib/server/peers/outgoing.ts'
import { Transport } from '../../lib/server/peers/transport.ts'
import { endpointAt, hostAndPort } from '../../lib/stores/raft/endpoint.ts'
import { jsonBody, NO_BODY } from '../../lib/stores/raft/protocol.ts'
import { SocketLink } from '../../lib/stores/raft/socket-link.ts'
import { groupOf } from '../raft/group/records.ts'
import { pay } from './cluster.ts'
import { embedded, patientStore, SECRET } from './running.ts'
import { slowLine } from './slow-line.ts'

const RECEIPT = randomBytes(600_000).toString('base64')

/** A server, and a client whose time passes only while its line carries large values, at 10 Mbit/s. */
async function farClient(onPiece: (count: number) => void = () => undefined) {
  // The server must notice no pause of a busy machine.
  const frozen = vi.spyOn(systemClock, 'monotonic').mockReturnValue(0)
  onTestFinished(() => frozen.mockRestore())
  const { store: near, address } = await embedded()
  // On a slow disk it may not lead yet, and the far client's pause after a refusal would never end.
  await near.read(lockKey('a'))
  const timers = new Set<{ readonly atMs: number; readonly action: () => void }>()
  let pieces = 0
  const now = (): number => 8 * pieces
  const after = (ms: number, action: () => void): (() => void) => {
    const timer = { atMs: now() + ms, action }
    timers.add(timer)
    return () => timers.delete(timer)
  }
  const line = await slowLine(address, async () => {
    await near.read(lockKey('a')).catch(() => undefined)
    onPiece(++pieces)
    for (const timer of timers) if (timer.atMs <= now() && timers.delete(timer)) timer.action()
  })
  const runtime = { ...systemRuntime, clock: { monotonic: now, wall: now }, timer: { after } }
  return { near, far: (totalTimeoutMs: number) => raftStore({ servers: [line], requestTimeoutMs: 100, totalTimeoutMs, runtime }) }
}

test('a large result is replayed over a line that needs longer for it than totalTimeoutMs', async () => {
  const { near, far } = await farClient()
  await pay(near, RECEIPT)
  expect((await pay(far(200), 'again')) === RECEIPT).toBe(true)
})

test('a request that waits behind a large one does not end their connection', async () => {
  const onRequest = vi.fn()
  const read = Promise.withResolvers()
  const { far } = await farClient((count) => count === 1 && read.resolve(store.read(lockKey('a'), { onRequest })))
  const store = far(200_000)
  await Promise.all([pay(store, RECEIPT), read.promise])
  expect(onRequest).toHaveBeenCalledOnce()
})

/** The address of a leader that is not alone. */
async function leaderOfTwo(): Promise<string> {
  const { address } = await embedded({ name: 'a', secret: SECRET })
  await embedded({ name: 'b', secret: SECRET, join: [address] })
  return address
}

test('a client gets past one member with another secret, and is denied by two', async () => {
  const [odd, leader] = [await embedded({ secret: `${SECRET}-2` }), await leaderOfTwo()]
  expect(await pay(patientStore(`${odd.address},${leader}`, SECRET), 'first')).toBe('first')
  await expect(pay(patientStore(`${odd.address},${leader}`), 'again')).rejects.toMatchObject({ code: 'STORE_DENIED' })
})

test('a result is sent again after a server of another release has stood in the way', async () => {
  const { address, store } = await embedded()
  const open = new Set<Socket>()
  let refusals = 0
  const proxy = createServer((near) => {
    near.on('error', () => undefined)
    if (refusals-- > 0) return void near.resume().end('HTTP/1.1 426 Upgrade Required\r\ncontent-length: 0\r\n\r\n')
    open.add(near)
    pipeline(near, connect(hostAndPort('to', address)), near, () => undefined)
  }).listen(0, '127.0.0.1')
  onTestFinished(() => void proxy.close())
  await once(proxy, 'listening')
  const onEvent = vi.fn()
  const far = patientStore(`127.0.0.1:${(proxy.address() as AddressInfo).port}`)
  await withIdempotency({ store: far, operation: 'charge', key: 'p1', onEvent }, () => {
    refusals = 1
    for (const socket of open) socket.destroy()
    return 'first'
  })
  expect(refusals).toBeLessThan(1)
  expect(onEvent).not.toHaveBeenCalledWith(expect.objectContaining({ event: 'completion-failed' }))
  expect(await pay(store, 'again')).toBe('first')
})

test('a client whose calls end before it would ask the others does not stay with a dead machine', async () => {
  const dead = createServer((socket) => socket.on('error', () => undefined).resume()).listen(0, '127.0.0.1')
  onTestFinished(() => void dead.close())
  await once(dead, 'listening')
  const servers = [`127.0.0.1:${(dead.address() as AddressInfo).port}`, await leaderOfTwo()]
  // It leaves after so long a silence.
  const store = raftStore({ servers, secret: SECRET, requestTimeoutMs: 3000, totalTimeoutMs: 120_000 })
  await expect.poll(() => store.read(lockKey('a'), { timeoutMs: 120 }).catch(String), { interval: 100 }).toBeUndefined()
})

const append = (prevLogIndex: number, bytes: number) =>
  ({
    type: 'MsgApp',
    from: 1,
    to: 2,
    term: 7,
    prevLogIndex,
    entries: [{ data: new Uint8Array(bytes) }],
  }) as unknown as PeerMessage

/** What a member writes to its connection, while no time passes. */
function written(messages: readonly PeerMessage[]): Buffer {
  using _clock = vi.spyOn(systemClock, 'monotonic').mockReturnValue(0)
  const socket = Object.assign(new PassThrough(), { setNoDelay: () => socket })
  const write = vi.spyOn(socket, 'write')
  const outgoing = new Outgoing({ connect: () => socket as unknown as ClientRequest, ended: () => undefined })
  socket.emit('upgrade', undefined, socket)
  for (const message of messages) outgoing.send(message)
  outgoing.close()
  return Buffer.concat(write.mock.calls.map(([bytes]) => bytes))
}

test('a part of the leader’s large message counts as a heartbeat that confirms nothing; a ping does not', () => {
  const hello = { name: 'a', address: 'a:1', diskId: 'd', listed: [], group: groupOf(3) }
  const received: PeerMessage[] = []
  const [transport, socket] = [new Transport({} as ServerSettings, vi.fn()), new PassThrough().pause()]
  transport.listen({ hello: () => hello, answer: () => hello, addressOf: vi.fn(), receive: (message) => received.push(message) })
  transport.accept({ headers: { ...headersOf(hello), [TO_HEADER]: 'd' } } as unknown as IncomingMessage, socket)
  const large = written([append(2, 100_000)])
  for (const chunk of [written([append(1, 1)]), written([]), large.subarray(0, 1000)]) socket.emit('data', chunk)
  expect(received).toHaveLength(1)
  socket.emit('data', large.subarray(1000, 2000))
  expect(received[1]).toEqual({ type: 'MsgHeartbeat', from: 1, to: 2, term: 7, commit: 0, round: 0 })
})

test('large entries are not sent again while they may still be on their way', () => {
  const [first, second] = [append(1, 100_000), append(2, 100_000)]
  expect(written([first, first, first, second]).length).toBe(
    written([first]).length + written([second]).length - written([]).length,
  )
})

/** A server whose connections get no further until they are let in, as when a whole fleet shakes hands with it. */
async function crowded() {
  const { address } = await embedded()
  const sockets: Socket[] = []
  const proxy = createServer((near) => sockets.push(near.on('error', () => undefined).on('readable', () => undefined)))
  await once(proxy.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => void proxy.close())
  const link = new SocketLink(endpointAt(`127.0.0.1:${(proxy.address() as AddressInfo).port}`, {}), () => undefined)
  onTestFinished(() => link.reset(new Error('The test is over')))
  const letIn = (at: number): void => {
    const near = sockets[at]?.removeAllListeners('readable') as Socket
    pipeline(near, connect(hostAndPort('to', address)), near, () => undefined)
  }
  /** Resolves when its connection has reached the server. */
  async function ask() {
    const { promise: answer, resolve } = Promise.withResolvers<{ outcome: string }>()
    const giveUp = link.send('read', NO_BODY, resolve)
    const [near] = await once(proxy, 'connection')
    await once(near, 'readable')
    return { answer, giveUp, near: near as Socket }
  }
  return { link, letIn, ask }
}

test.each(['its caller', 'the silence'])(
  'I11 a handshake that was given up for %s goes on, and serves later calls',
  async (why) => {
    const { link, letIn, ask } = await crowded()
    const first = await ask()
    if (why === 'its caller') expect(first.giveUp()).toBe(false)
    else link.giveUp(new Error('The server is silent'))
    const second = await ask()
    letIn(0)
    expect(await second.answer).toMatchObject({ outcome: 'done' })
    await once(second.near.removeAllListeners('readable').resume(), 'close')
  },
)

test('a request that has gone out on an earlier handshake counts as sent', async () => {
  const { link, letIn, ask } = await crowded()
  ;(await ask()).giveUp()
  const second = await ask()
  const giveUp = link.send('wait', jsonBody({ key: lockKey('a'), ms: 60_000 }), () => undefined)
  letIn(0)
  await second.answer
  expect(giveUp()).toBe(true)
})

test('one handshake goes on at most, and none after a reset', async () => {
  const { link, ask } = await crowded()
  const closed = ({ near }: { near: Socket }) => once(near.removeAllListeners('readable').resume(), 'close')
  const first = await ask()
  first.giveUp()
  const second = await ask()
  second.giveUp()
  await closed(second)
  link.reset(new Error('The store was closed'))
  await closed(first)
  expect(link.hello).toBeUndefined()
})

test('a handshake that was given up ends after ten seconds: its address may be that of a former server', async () => {
  const { ask } = await crowded()
  const { giveUp, near } = await ask()
  using timers = vi.spyOn(systemRuntime.timer, 'after')
  giveUp()
  for (const [ms, due] of timers.mock.calls) if (ms === 10_000) due()
  await once(near.removeAllListeners('readable').resume(), 'close')
  expect(near.readableEnded).toBe(true)
})
