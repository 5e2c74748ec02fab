import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import * as fc from 'fast-check'
import { describe, expect, onTestFinished, test } from 'vitest'
import { withIdempotency, withLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import { raftStore, startRaftNode } from '../../lib/server/index.ts'
import { endpointAt, get } from '../../lib/stores/raft/endpoint.ts'
import { FrameReader, FrameWriter } from '../../lib/stores/raft/frames.ts'
import { CONNECT_PATH, PROTOCOL, REQUEST_KINDS } from '../../lib/stores/raft/protocol.ts'
import { SocketLink } from '../../lib/stores/raft/socket-link.ts'
import { openStore } from '../../lib/stores/url.ts'
import { embedded, newFolder, patientStore, SECRET } from './running.ts'

describe.each([true, false])('startRaftNode({ worker: %s })', (worker) => {
  test('has a result of 4 MB after a stop, and refuses a second member in its folder', async () => {
    const data = newFolder()
    const receipt = randomBytes(4e6).toString('base64')
    const first = await embedded({ data, worker })
    await withIdempotency({ store: first.store, operation: 'charge', key: 1 }, async () => receipt)
    await expect(embedded({ data, worker })).rejects.toMatchObject({
      code: 'STORE_UNAVAILABLE',
      message: expect.stringContaining(data),
    })
    await Promise.all([first.stop(), first.stop()])
    const { store } = await embedded({ data, worker })
    expect((await withIdempotency({ store, operation: 'charge', key: 1 }, async () => 'again')) === receipt).toBe(true)
  })

  test('stops waiting for other members when its signal aborts, and frees the folder', async () => {
    const [data, waiting] = [newFolder(), new AbortController()]
    const onEvent = () => waiting.abort('enough')
    await expect(embedded({ data, worker, join: ['127.0.0.1:1'], signal: waiting.signal, onEvent })).rejects.toBe('enough')
    const { store } = await embedded({ data, worker })
    expect(await withLock({ store, key: 'a' }, async () => 'ran')).toBe('ran')
  })
})

test('by default the member answers while the application blocks its thread', async () => {
  await using node = await startRaftNode({ data: newFolder(), listen: '127.0.0.1:0', secret: SECRET })
  expect(String(execFileSync('curl', ['-sm60', '--noproxy', '*', `http://${node.address}/health/ready`]))).toContain('"ready"')
  expect(await node.store.read(lockKey('a'))).toBeUndefined()
})

test('I55 1,200 calls at once on one connection: each key runs once, and gets its own result', async () => {
  const { store } = await embedded()
  const ran: number[] = []
  const keys = Array.from({ length: 1200 }, (_, i) => i % 600)
  const pay = (key: number) =>
    withIdempotency({ store, operation: 'charge', key, waitMs: 200_000 }, async () => ran.push(key) && key)
  expect(await Promise.all(keys.map(pay))).toEqual(keys)
  expect(ran).toHaveLength(600)
})

test('a client needs the secret, which may stand in the URL, and no error shows it', async () => {
  const { address } = await embedded({ secret: `${SECRET}/` })
  for (const secret of [undefined, SECRET])
    await expect(patientStore(address, secret).read(lockKey('a'))).rejects.toMatchObject({
      code: 'STORE_DENIED',
      message: expect.not.stringContaining(SECRET),
    })
  await using store = await openStore(`raft://:${SECRET}%2F@${address}`, { requestTimeoutMs: 60_000 })
  expect(await withLock({ store, key: 'a' }, async () => 'ran')).toBe('ran')
})

describe('a handshake that is refused', () => {
  async function storeBehind(serve: (socket: Socket) => void) {
    const proxy = createServer((socket) => serve(socket.on('error', () => undefined))).listen(0, '127.0.0.1')
    await once(proxy, 'listening')
    onTestFinished(() => void proxy.close())
    return patientStore(`127.0.0.1:${(proxy.address() as AddressInfo).port}`)
  }

  test('is tried again if it has broken off on its way', async () => {
    const { address } = await embedded()
    let connections = 0
    const store = await storeBehind((client) => {
      const server = connect(Number(address.split(':')[1]), '127.0.0.1').on('error', () => undefined)
      server.pipe(client)
      if (++connections > 1) client.pipe(server)
      else client.once('data', (head: Buffer) => server.end(head.subarray(0, 40)))
    })
    expect(await withLock({ store, key: 'a' }, () => connections)).toBe(2)
  })

  test.each(['400 Bad Request\r\ncontent-type: text/html', '404 Not Found'])(
    'by another program is no outage: %j',
    async (head) => {
      const store = await storeBehind((client) => client.once('data', () => client.end(`HTTP/1.1 ${head}\r\n\r\n`)))
      await expect(store.read(lockKey('a'))).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
    },
  )
})

test('what has found no server was certainly not applied', async () => {
  const store = raftStore({ servers: ['127.0.0.1:1'], requestTimeoutMs: 100, totalTimeoutMs: 100 })
  await expect(withLock({ store, key: 'a' }, async () => 'ran')).rejects.toMatchObject({
    code: 'STORE_UNAVAILABLE',
    maybeApplied: false,
  })
})

test.each([
  { listen: '7420' },
  { listen: 'a:99999' },
  { data: '' },
  { secret: 'short' },
  { clientSecret: SECRET },
  { port: 1 },
  { name: 'a b' },
])('startRaftNode refuses %o', (options) =>
  expect(startRaftNode(options as object)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option: Object.keys(options)[0] }),
)

test.each([
  [`raft://:${SECRET}@a`, /^Option "options" .* openStore of alonce\/url\.$/],
  [{ servers: ['a'], tls: true }, /^Option "tls" must be \{ ca \}/],
  [{ servers: ['a:0'] }, /^Option "servers" .* node\.address/],
])('raftStore refuses %o, and says what to write', (options, message) => {
  expect(() => raftStore(options as never)).toThrow(message)
})

test('a command that the server can’t read stays out of its log: a later version might read it, and apply what was refused', async () => {
  const data = newFolder()
  const { address, store } = await embedded({ data })
  const link = new SocketLink(endpointAt(address, {}), () => undefined)
  await withLock({ store, key: 'before' }, () => undefined)
  await new Promise((resolve) => link.send('execute', Buffer.from('of-a-later-version'), resolve))
  await withLock({ store, key: 'afterwards' }, () => undefined)
  const segments = readdirSync(data).filter((file) => file.startsWith('segment-'))
  const log = Buffer.concat(segments.map((file) => readFileSync(join(data, file))))
  expect(['afterwards', 'of-a-later-version'].filter((text) => log.includes(text))).toEqual(['afterwards'])
})

test('R7 R8 whatever a client sends is answered or ends its connection, and the server goes on', async () => {
  const { address, store } = await embedded()
  const endpoint = endpointAt(address, {})
  const link = new SocketLink(endpoint, () => undefined)
  const bodies = [
    ...(await fc.sample(fc.uint8Array(), { numRuns: 50 })),
    ...(await fc.sample(fc.json(), { numRuns: 50 })).map((text) => Buffer.from(text)),
  ]
  const asked = REQUEST_KINDS.flatMap((kind) => bodies.map((body) => new Promise((resolve) => link.send(kind, body, resolve))))
  expect(await Promise.all(asked)).toContainEqual(expect.objectContaining({ outcome: 'unreadable' }))
  const [, socket] = (await once(
    get(endpoint, CONNECT_PATH, { headers: { connection: 'upgrade', upgrade: PROTOCOL } }),
    'upgrade',
  )) as [unknown, Socket]
  socket.resume().write(Buffer.alloc(100, 0xff))
  await once(socket, 'close')
  expect(await withLock({ store, key: 'a' }, async () => 'ran')).toBe('ran')
})

test('frames arrive whole, wherever the stream is cut', async () => {
  const time = fc.option(fc.record({ earliest: fc.maxSafeNat(), latest: fc.maxSafeNat() }), { nil: undefined })
  const frame = fc.record({
    id: fc.nat(),
    code: fc.nat(255),
    time,
    body: fc.uint8Array({ maxLength: 100 }).map((bytes) => Buffer.from(bytes)),
  })
  await fc.assert(
    fc.property(fc.array(frame, { minLength: 1 }), fc.integer({ min: 1, max: 90 }), (frames, step) => {
      const stream = new PassThrough()
      const [writer, reader] = [new FrameWriter(stream), new FrameReader(100)]
      for (const each of frames) writer.write(each)
      writer.flush()
      const bytes = stream.read() as Buffer
      const chunks = Array.from({ length: Math.ceil(bytes.length / step) }, (_, i) => bytes.subarray(i * step, (i + 1) * step))
      expect(chunks.flatMap((chunk) => reader.read(chunk))).toEqual(frames)
    }),
  )
})

test('a frame with any one bit changed ends the stream at once', () => {
  const stream = new PassThrough()
  const writer = new FrameWriter(stream)
  writer.write({ id: 7, code: 1, time: { earliest: 1, latest: 2 }, body: Buffer.from('pay 10') })
  writer.flush()
  const bytes = stream.read() as Buffer
  expect(new FrameReader(2 ** 32).read(bytes)).toHaveLength(1)
  for (let bit = 0; bit < bytes.length * 8; bit++) {
    const damaged = Buffer.from(bytes.map((byte, at) => (at === bit >> 3 ? byte ^ (1 << (bit % 8)) : byte)))
    expect(new FrameReader(2 ** 32).read(damaged), `bit ${bit}`).toBeUndefined()
  }
})

test.each([
  [2000, false],
  [100_000, true],
])('a frame of %i bytes that comes in parts is a transfer: %s', (bytes, isLarge) => {
  const stream = new PassThrough()
  const [writer, reader] = [new FrameWriter(stream), new FrameReader(bytes)]
  writer.write({ id: 1, code: 0, body: new Uint8Array(bytes) })
  writer.flush()
  expect([reader.read(stream.read(1448)), reader.awaitsLarge]).toEqual([[], isLarge])
})
