import { expect, test, vi } from 'vitest'
import { withIdempotency } from '../../../lib/index.ts'
import type { RecordKey } from '../../../lib/records/record.ts'
import { exactly } from '../../../lib/records/time.ts'
import { callSettings } from '../../../lib/stores/call-options.ts'
import { ServerCall, Silence } from '../../../lib/stores/raft/call.ts'
import { RaftClient } from '../../../lib/stores/raft/client.ts'
import { encodeReply } from '../../../lib/stores/raft/codec.ts'
import { type Link, NO_BODY } from '../../../lib/stores/raft/protocol.ts'
import { Uploads } from '../../../lib/stores/raft/uploads.ts'
import { ServerClock } from '../../../lib/stores/server-clock.ts'
import { World } from '../../support/world.ts'

test.each([
  ['sending slowly', 'STORE_UNAVAILABLE'],
  ['taking a large result', 'STORE_UNAVAILABLE'],
  ['silent beside a large result', 'ran'],
  ['silent', 'ran'],
])('I33 run-unprotected, and the leader is %s: %s', async (state, expected) => {
  const world = new World()
  const link: Link = {
    name: 'server',
    get heard() {
      return state.startsWith('taking') ? world.now : 0
    },
    get downloadedBytes() {
      return state === 'sending slowly' ? world.now : 0
    },
    send: (_kind, body, done) => {
      const answer = { outcome: 'done', time: exactly(world.now), body: NO_BODY } as const
      if (body.length === 0) queueMicrotask(() => done(answer))
      return () => true
    },
    reset: () => undefined,
  }
  const store = new RaftClient({ ...callSettings({ runtime: world.client() }), link })
  const result = { form: 'value', codec: 'json', body: new Uint8Array(5_000_000) } as const
  if (state.endsWith('large result'))
    store.execute({ type: 'once.complete', key: 'once/pay/2' as RecordKey, owner: 'A', result, retainMs: 1 }).catch(String)
  const options = { store, operation: 'charge', key: 1, onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
  // A redelivered message reads first. An error that names its key tells of no outage.
  const read = store.read('once/pay/3' as RecordKey).catch(({ code, key }) => (key ? code : 'ran'))
  expect(await world.run(withIdempotency(options, () => 'ran').catch(({ code }) => code))).toBe(expected)
  expect(await world.run(read)).toBe(expected)
})

test('I33 nor is it an outage if the first reading of the time waits behind a large answer', async () => {
  const world = new World()
  const link: Link = {
    name: 'server',
    heard: 0,
    get downloadedBytes() {
      return world.now
    },
    send: () => () => true,
    reset: () => undefined,
  }
  const store = new RaftClient({ ...callSettings({ runtime: world.client() }), link })
  const options = { store, operation: 'charge', key: 1, onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
  expect(await world.run(withIdempotency(options, () => 'ran').catch(({ code }) => code))).toBe('STORE_UNAVAILABLE')
})

test('I48 a standstill is no outage where the answer with the time is read before any timer fires', async () => {
  const world = new World()
  const runtime = world.client()
  const link: Link = {
    name: 'server',
    heard: 0,
    send: (kind, _body, done) => {
      const answer = (body: Uint8Array) => done({ outcome: 'done', time: exactly(world.now), body })
      if (kind === 'execute') runtime.timer.after(10, () => answer(encodeReply({ outcome: 'released' })))
      else
        queueMicrotask(() => {
          world.now += 4000
          answer(NO_BODY)
        })
      return () => true
    },
    reset: () => undefined,
  }
  const store = new RaftClient({ ...callSettings({ runtime }), link })
  const released = store.execute({ type: 'lock.release', key: 'lock/k' as RecordKey, owner: 'A' })
  expect(await world.run(released)).toMatchObject({ outcome: 'released' })
})

/** A server that acknowledges each chunk, and gets no request whole. */
function acknowledging() {
  const world = new World()
  const reset = vi.fn()
  const link: Link = {
    name: 'server',
    get heard() {
      return world.now
    },
    // Parts of small answers.
    get downloadedBytes() {
      return Math.floor(world.now / 1000)
    },
    send: () => () => true,
    reset,
    tryAnother: vi.fn(),
  }
  const runtime = world.client()
  const shared = { link, clock: new ServerClock(runtime.clock, 1), silence: new Silence(), uploads: new Uploads() }
  const ask = (bytes: number, options = {}, sending = {}) =>
    new ServerCall({ ...callSettings({ ...options, runtime }), ...shared }, sending).ask('execute', new Uint8Array(bytes), 1000)
  return { world, reset, ask, link }
}

test.each([
  [3_000_000, 1],
  [100, 0],
])(
  'I11 a request of %i bytes that is given up ends %i connections: all others would wait behind a large one',
  async (bytes, ends) => {
    const { world, reset, ask } = acknowledging()
    await world.run(ask(bytes))
    expect(reset).toHaveBeenCalledTimes(ends)
  },
)

test('I11 a large request that is given up behind an earlier one leaves it its connection, until that is given up too', async () => {
  const { world, reset, ask } = acknowledging()
  const first = ask(5_000_000, { totalTimeoutMs: 8000 })
  await world.run(ask(300_000))
  expect(reset).not.toHaveBeenCalled()
  await world.run(first)
  expect(reset).toHaveBeenCalledTimes(1)
  await world.run(ask(300_000))
  expect(reset).toHaveBeenCalledTimes(2)
})

test('I11 so do smaller ones that are given up, when they are as large together', async () => {
  const { world, reset, ask } = acknowledging()
  const resets: number[] = []
  for (let count = 0; count < 4; count++) {
    await world.run(ask(100_000))
    resets.push(reset.mock.calls.length)
  }
  expect(resets).toEqual([0, 0, 1, 1])
})

test('I11 not those that had only the rest of their time on it: after an outage, no new connection would live to answer', async () => {
  const { world, reset, ask } = acknowledging()
  await world.run(Promise.all([1, 2, 3, 4].map(() => ask(100_000, {}, { timeoutMs: 1200 }))))
  expect(reset).not.toHaveBeenCalled()
})

test.each([
  ['none', 2],
  ['some', 0],
])(
  'I11 a connection that talks, and answers %s of its requests in time, gets a rival %i times in 30 seconds',
  async (few, ends) => {
    const { world, reset, ask, link } = acknowledging()
    for (let second = 0; second < 30; second++) {
      if (few === 'some' && second % 5 === 0)
        vi.spyOn(link, 'send').mockImplementationOnce((_kind, _body, done) => {
          queueMicrotask(() => done({ outcome: 'done', time: undefined, body: NO_BODY }))
          return () => true
        })
      void ask(100)
      await world.advance(1000)
    }
    expect(link.tryAnother).toHaveBeenCalledTimes(ends)
    expect(reset).not.toHaveBeenCalled()
  },
)

test('I11 it gets none while a large answer is on its way, which would have to begin anew', async () => {
  const { world, ask, link } = acknowledging()
  Object.assign(link, { awaitsLarge: true })
  for (let second = 0; second < 30; second++) {
    void ask(100)
    await world.advance(1000)
  }
  expect(link.tryAnother).not.toHaveBeenCalled()
})

function silentServer() {
  const world = new World()
  const resets: number[] = []
  const startMs = world.now
  const link: Link = { name: 'server', heard: 0, send: () => () => true, reset: () => void resets.push(world.now - startMs) }
  const store = new RaftClient({ ...callSettings({ runtime: world.client() }), link })
  return { world, resets, read: (timeoutMs: number) => store.read('key' as RecordKey, { timeoutMs }).catch(() => undefined) }
}

test('a call whose time is nearly over does not end a connection that others are waiting for', async () => {
  const { world, resets, read } = silentServer()
  await world.run(read(5))
  expect(resets).toEqual([])
})

test('short calls replace a silent connection together, and each new one gets a whole second', async () => {
  const { world, resets, read } = silentServer()
  for (let call = 0; call < 35; call++) await world.run(read(100))
  expect(resets).toEqual([1000, 2000, 3000])
})

test.each([1, 2, 3, 4, 5])('I48 a standstill at reading %i of the process’s clock is no outage', async (reading) => {
  const world = new World()
  const runtime = world.client()
  const link: Link = {
    name: 'server',
    heard: 0,
    send: (kind, _body, done) => {
      const body = kind === 'execute' ? encodeReply({ outcome: 'released' }) : NO_BODY
      runtime.timer.after(10, () => done({ outcome: 'done', time: exactly(world.now), body }))
      return () => true
    },
    reset: () => undefined,
  }
  const store = new RaftClient({ ...callSettings({ runtime }), link })
  const { monotonic } = runtime.clock
  let readings = 0
  runtime.clock.monotonic = () => {
    if (++readings === reading) world.now += 5000
    return monotonic()
  }
  const released = store.execute({ type: 'lock.release', key: 'lock/k' as RecordKey, owner: 'A' })
  expect(await world.run(released)).toMatchObject({ outcome: 'released' })
  expect(readings).toBeGreaterThanOrEqual(reading)
})
