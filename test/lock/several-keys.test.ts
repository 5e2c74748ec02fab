import { acquireLock, withLock } from 'alonce'
import { memoryStore } from 'alonce/memory'
import { expect, test, vi } from 'vitest'
import { sleep } from '../../lib/runtime.ts'
import { World } from '../support/world.ts'

/** Another has this key for four seconds. */
async function withBusy(key: string) {
  const world = new World()
  const store = memoryStore({ runtime: world.client() })
  const other = await acquireLock({ store, key })
  void sleep(store.runtime.timer, 4000).then(other.release)
  return { world, options: { store, waitMs: 30_000 } }
}

test.each([300, 5000])(
  'a timeoutMs of %i counts from the last grant: the wait must not cut the work short',
  async (timeoutMs) => {
    const { world, options } = await withBusy('b')
    const { locks } = await world.run(acquireLock({ ...options, keys: ['a', 'b'], timeoutMs }))
    const signals = locks.map(({ signal }) => signal)
    await world.advance(timeoutMs - 2)
    expect(signals.map(({ aborted }) => aborted)).toEqual([false, false])
    await world.advance(4)
    expect(signals.map(({ reason }) => reason?.reason)).toEqual(['deadline', 'deadline'])
  },
)

test('the end of one lock stops a call within, also after another has been released', async () => {
  const { world, options } = await withBusy('inner')
  const inner = vi.fn()
  const outer = withLock({ ...options, keys: ['a', 'b'], timeoutMs: 1000 }, async ({ locks }) => {
    await locks[0]?.release()
    await withLock({ ...options, key: 'inner' }, inner)
  })
  await expect(world.run(outer)).rejects.toMatchObject({ reason: 'deadline' })
  expect(inner).not.toHaveBeenCalled()
})

test('all locks are released, whatever the function does to their list', async () => {
  const options = { store: memoryStore(), keys: ['a', 'b'], waitMs: 0 }
  await withLock(options, ({ locks }) => (locks as unknown[]).pop())
  expect(await withLock(options, () => 'free')).toBe('free')
})
