import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { describe, expect, test } from 'vitest'
import { electLeader, type LeaderHandler, observeLeader } from '../../../lib/index.ts'
import { lockKey } from '../../../lib/records/key.ts'
import { DAY_MS } from '../../../lib/records/time.ts'
import { memoryStore } from '../../../lib/stores/memory.ts'
import { backends } from '../../support/backends.ts'
import { World } from '../../support/world.ts'
import { errorOf, LEASE_MS, type Process, SURELY_OVER_MS, setUp } from './setting.ts'

interface Standing {
  readonly stop: () => void
  readonly done: Promise<void>
  readonly log: string[]
}

function stand(one: Process, label: string, more: Partial<LeaderHandler> = {}): Standing {
  const stopping = new AbortController()
  const log: string[] = []
  const options = { store: one.store, key: 'office', leaseMs: LEASE_MS, label, signal: stopping.signal, onEvent: one.onEvent }
  const done = electLeader(options, {
    onLeading: (_lock, signal) => {
      log.push('leads')
      signal.addEventListener('abort', () => log.push('stops'))
    },
    onLost: ({ reason }) => log.push(reason),
    ...more,
  })
  return { stop: () => stopping.abort(), done, log }
}

test.each([
  ['onLeading', () => undefined],
  ['onLeading', undefined],
  ['onLost', { onLeading: () => undefined, onLost: 'log' }],
])('a handler with a wrong %s is refused before the lock is taken', async (option, handler) => {
  const store = memoryStore()
  await expect(electLeader({ store, key: 'office' }, handler as never)).rejects.toMatchObject({ code: 'CONFIG_INVALID', option })
  expect(await store.read(lockKey('office'))).toBeUndefined()
})

test('null for onLost is none', async () => {
  const stopping = new AbortController()
  const options = { store: memoryStore(), key: 'office', signal: stopping.signal, onEvent: () => undefined }
  await electLeader(options, { onLeading: () => stopping.abort(), onLost: null as never })
  expect(stopping.signal.aborted).toBe(true)
})

test('a leader leads for longer than a timer can wait, 25 days', async () => {
  const world = new World()
  const stopping = new AbortController()
  const options = { store: memoryStore({ runtime: world.client() }), key: 'office', leaseMs: DAY_MS, signal: stopping.signal }
  let terms = 0
  const done = electLeader({ ...options, onEvent: () => undefined }, { onLeading: () => terms++ })
  await world.advance(30 * DAY_MS)
  stopping.abort()
  await world.run(done)
  expect(terms).toBe(1)
})

test('nobody begins to lead with a signal that has aborted already: its listeners would never be called', async () => {
  const begun = new Set<boolean>()
  for (let depth = 0; depth < 200; depth++) {
    const stopping = new AbortController()
    const options = { store: memoryStore(), key: 'office', signal: stopping.signal, onEvent: () => undefined }
    const done = electLeader(options, { onLeading: (_lock, signal) => void begun.add(signal.aborted) })
    for (let turn = 0; turn < depth; turn++) await Promise.resolve()
    stopping.abort()
    await done
  }
  expect([...begun]).toEqual([false])
})

describe.each(backends)('leaders, on $name', (backend) => {
  test('L36 one that gives a generator, which does nothing, gives up and says so', async () => {
    const { world, process } = await setUp(backend)
    const { done } = stand(process(), 'a', { onLeading: function* () {} })
    expect(await world.run(errorOf(done))).toMatchObject({ code: 'CONFIG_INVALID' })
  })

  test('one whose assertHeld() finds the lock gone stands again', async () => {
    const { world, process } = await setUp(backend)
    let terms = 0
    const { stop, done } = stand(process(), 'a', {
      onLeading: (lock) => (++terms === 1 ? lock.release().then(lock.assertHeld) : stop()),
    })
    await world.run(done)
    expect(terms).toBe(2)
  })

  test('one of many leads, for as long as it renews; observers see who', async () => {
    const { world, process } = await setUp(backend)
    const onlooker = process()
    expect(await observeLeader(onlooker.store, 'office')).toBeUndefined()
    const all = ['a', 'b', 'c'].map((label) => stand(process(), label))
    await world.advance(4 * LEASE_MS)
    expect(all.map(({ log }) => log).filter((log) => log.length > 0)).toEqual([['leads']])
    const leader = await observeLeader(onlooker.store, 'office')
    expect(leader?.label).toBe(['a', 'b', 'c'][all.findIndex(({ log }) => log.length > 0)])
    expect(await observeLeader(onlooker.store, { key: 'office' })).toBeUndefined() // an object is a key too, and another
    for (const { stop } of all) stop()
    await world.run(Promise.all(all.map(({ done }) => done)))
  })

  test('who waits does so by reading', async () => {
    const { world, process, processAtWork } = await setUp(backend)
    const [a, b] = [process(), await processAtWork()]
    const [first, second] = [stand(a, 'a'), await world.advance(100).then(() => stand(b, 'b'))]
    await world.advance(2 * LEASE_MS)
    expect(b.wire.sent.filter((type) => type !== 'read')).toEqual(['lock.acquire'])
    expect(b.wire.sent.length).toBeLessThan(50)
    for (const { stop } of [first, second]) stop()
    await world.run(Promise.all([first.done, second.done]))
  })

  test('a leader that stops has done its work before the next one leads, with a larger fence', async () => {
    const { world, process } = await setUp(backend)
    const [a, b, onlooker] = [process(), process(), process()]
    const gate = Promise.withResolvers<void>()
    const first = stand(a, 'a', { onLeading: () => gate.promise })
    await world.advance(100)
    const second = stand(b, 'b')
    await world.advance(1000)
    const before = await observeLeader(onlooker.store, 'office')
    first.stop()
    await world.advance(20_000)
    expect((await observeLeader(onlooker.store, 'office'))?.label).toBe('a') // still at work
    gate.resolve()
    await world.run(first.done)
    await world.advance(5000)
    const after = await observeLeader(onlooker.store, 'office')
    expect([before?.label, after?.label]).toEqual(['a', 'b'])
    expect(after?.fence).toBeGreaterThan(before?.fence ?? 0)
    second.stop()
    await world.run(second.done)
  })

  test('L12 when the leader dies, another leads soon after the end of its lease', async () => {
    const { world, process } = await setUp(backend)
    const [a, b] = [process(), process()]
    stand(a, 'a')
    await world.advance(100)
    const second = stand(b, 'b')
    await world.advance(1000)
    a.client.kill()
    await world.advance(SURELY_OVER_MS)
    expect(second.log).toEqual(['leads'])
    second.stop()
    await world.run(second.done)
  })

  test('who loses the office is told, stops, and stands again', async () => {
    const { world, shared, process } = await setUp(backend)
    const a = process()
    const only = stand(a, 'a')
    await world.advance(100)
    await shared.remove(lockKey('office'))
    await world.advance(LEASE_MS)
    expect(only.log).toEqual(['leads', 'stops', 'lost', 'leads'])
    only.stop()
    await world.run(only.done)
  })

  test('onLost is called before another leads, while onLeading is still at work: it may be what stops that', async () => {
    const { world, process } = await setUp(backend)
    const a = process()
    const work = Promise.withResolvers<void>()
    const first = stand(a, 'a', { onLeading: () => work.promise })
    await world.advance(100)
    const second = stand(process(), 'b', { onLeading: () => first.log.push('another leads') })
    a.wire.cut()
    await world.advance(SURELY_OVER_MS)
    expect(first.log).toEqual(['expired', 'another leads'])
    work.resolve()
    for (const { stop } of [first, second]) stop()
    await world.run(Promise.all([first.done, second.done]))
  })

  test('L20 a leader that can not renew stops before another can lead, and goes on afterwards', async () => {
    const { world, process } = await setUp(backend)
    const a = process()
    const only = stand(a, 'a')
    await world.advance(100)
    a.wire.cut('throttle')
    await world.advance(SURELY_OVER_MS)
    expect(only.log).toEqual(['leads', 'stops', 'expired'])
    a.wire.heal()
    await world.advance(LEASE_MS + 30_000)
    expect(only.log.at(-1)).toBe('leads')
    only.stop()
    await world.run(only.done)
  })

  test.each([0, 1, 5])('L31 called off %i ms after its request has gone out, it ends, and the office is free', async (ms) => {
    const { world, process } = await setUp(backend)
    const [a, b, onlooker] = [process(), process(), process()]
    const first = stand(a, 'a')
    await world.advance(ms)
    first.stop()
    await world.run(first.done)
    expect(await observeLeader(onlooker.store, 'office')).toBeUndefined()
    const next = stand(b, 'b')
    await world.advance(LEASE_MS / 2)
    expect(next.log).toEqual(['leads'])
    next.stop()
    await world.run(next.done)
  })

  test('L22 what the leader throws comes out, and the office is free', async () => {
    const { world, process } = await setUp(backend)
    const [a, onlooker] = [process(), process()]
    const only = stand(a, 'a', { onLeading: () => Promise.reject(new RangeError('boom')) })
    expect(await world.run(errorOf(only.done))).toEqual(new RangeError('boom'))
    expect(await observeLeader(onlooker.store, 'office')).toBeUndefined()
  })

  test('an election that is over before it begins asks for nothing, and wrong options are named', async () => {
    const { process } = await setUp(backend)
    const { store, wire } = process()
    const nobody = { onLeading: () => expect.unreachable() }
    await electLeader({ store, key: 'office', signal: AbortSignal.abort() }, nobody)
    expect(wire.sent).toEqual([])
    expect(await errorOf(electLeader({ store, key: 'office', waitMs: 5 } as never, nobody))).toMatchObject({ option: 'waitMs' })
    expect(await errorOf(electLeader({ store } as never, nobody))).toMatchObject({ option: 'key' })
  })
})

/** The child has no other reason to live than its leadership, and says at its natural end that nothing was left to wait for. */
const CHILD = `
  import { electLeader } from 'alonce'
  import { memoryStore } from 'alonce/memory'
  const stopping = new AbortController()
  process.once('SIGTERM', () => stopping.abort())
  const onLeading = () => { setTimeout(() => console.log('still leads'), 100).unref(); return RETURNED }
  await electLeader({ store: memoryStore(), key: 'office', signal: stopping.signal }, { onLeading })
  console.log('told to stop')
`

test.each(['undefined', 'new Promise((resolve) => stopping.signal.addEventListener("abort", resolve))'])(
  'L30 a process lives until it is told to stop, if its leader returns %s',
  async (returned) => {
    const args = ['--conditions=@alonce/source', '--input-type=module', '-e', CHILD.replace('RETURNED', returned)]
    const child = spawn(process.execPath, args, { cwd: import.meta.dirname, stdio: ['ignore', 'pipe', 'inherit'] })
    const lines: string[] = []
    for await (const line of createInterface(child.stdout)) {
      lines.push(line)
      if (line === 'still leads') child.kill('SIGTERM')
    }
    expect(lines).toEqual(['still leads', 'told to stop'])
  },
)
