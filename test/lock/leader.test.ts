import { acquireLock, electLeader, releaseAll } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'
import { faultyStore } from '../../lib/testing/faulty-store.ts'
import { World } from '../support/world.ts'

test('docs/guides/leaders.md: after releaseAll the process stands again, also if it was just asking', async () => {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const stop = new AbortController()
  const election = electLeader({ store, key: 'leader', signal: stop.signal }, { onLeading: () => stop.abort('led') })
  await world.run(Promise.all([releaseAll(store), election]))
  expect(stop.signal.reason).toBe('led')
})

test('a failure of onLost is told at once: the work that it was to stop may never end', async () => {
  using warned = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const world = new World()
  const store = faultyStore(memoryStore({ runtime: world.client() }))
  const onLeading = () => new Promise(() => store.wire.cut('drop-request'))
  void electLeader(
    { store, key: 'leader', onEvent: () => undefined },
    { onLeading, onLost: () => Promise.reject(new RangeError()) },
  )
  await world.advance(61_000)
  expect(String(warned.mock.calls)).toContain('onLost')
})

const ABORT = new DOMException('', 'AbortError')
const TIME_OUT = new DOMException('', 'TimeoutError')
const CIRCLE = Object.assign(new Error(), { name: 'AbortError' })
CIRCLE.cause = CIRCLE

test.each([
  ['a time-out of the last write', TIME_OUT, 'rejected'],
  ['a time-out that a client has wrapped', new Error('not booked', { cause: TIME_OUT }), 'rejected'],
  ['a disposal that fails after an abort', new SuppressedError(new Error('not flushed'), ABORT), 'rejected'],
  ['an abort that is its own cause', CIRCLE, 'fulfilled'],
  ['a failure beside an abort', new AggregateError([ABORT, new Error('not booked')]), 'rejected'],
  [
    'the same of another library',
    Object.assign(new Error(), { name: 'AggregateError', errors: [ABORT, new Error()] }),
    'rejected',
  ],
  ['aborts alone', new AggregateError([ABORT, new Error('cut', { cause: ABORT })]), 'fulfilled'],
])('after a stop, only an abort is no failure: %s', async (_, error, status) => {
  const stop = new AbortController()
  const onLeading = () => {
    stop.abort()
    throw error
  }
  const election = electLeader({ store: memoryStore(), key: 'leader', signal: stop.signal }, { onLeading })
  expect(await Promise.allSettled([election])).toMatchObject([{ status }])
})

test('a stop by a time-out is no failure, whatever a client makes of it', async () => {
  const stop = new AbortController()
  const onLeading = () => {
    stop.abort(TIME_OUT)
    throw new Error('cut', { cause: Object.assign(new Error('got', { cause: TIME_OUT }), { name: 'TimeoutError' }) })
  }
  await expect(electLeader({ store: memoryStore(), key: 'leader', signal: stop.signal }, { onLeading })).resolves.toBeUndefined()
})

test('a follower asks the store nothing after a stop: it may be closed', async () => {
  const [world, stop] = [new World(), new AbortController()]
  const store = memoryStore({ runtime: world.client() })
  await acquireLock({ store, key: 'leader' })
  const election = electLeader({ store, key: 'leader', signal: stop.signal }, { onLeading: () => undefined })
  await world.advance(100)
  const read = vi.spyOn(store, 'read')
  stop.abort()
  await world.run(election)
  expect(read).not.toHaveBeenCalled()
})
