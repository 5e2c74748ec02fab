import crypto from 'node:crypto'
import { afterEach, expect, onTestFinished, test, vi } from 'vitest'

afterEach(() => vi.restoreAllMocks())

test('V1 copies of a process that a snapshot was made of draw different ids, although their generators are in one state', async () => {
  vi.spyOn(crypto, 'randomBytes').mockImplementation((bytes) => Buffer.from(Array.from({ length: bytes }, (_, index) => index)))
  const ids: string[] = []
  for (let copy = 0; copy < 2; copy++) {
    vi.resetModules()
    const { random } = (await import('../lib/runtime.ts')).systemRuntime
    ids.push(random.id(), random.id())
  }
  expect(crypto.randomBytes).toHaveBeenCalled()
  expect(new Set(ids).size).toBe(4)
  for (const id of ids) expect(id).toMatch(/^[\w-]{20}$/)
})

test('a timer in the background may be a number, as in Jest with jsdom', async () => {
  const { timer } = (await import('../lib/runtime.ts')).systemRuntime
  using _set = vi.spyOn(globalThis, 'setTimeout').mockReturnValue(7 as never)
  using clear = vi.spyOn(globalThis, 'clearTimeout')
  timer.after(1000, () => undefined, 'background')()
  expect(clear).toHaveBeenCalledWith(7)
})

test('copies of a process pause for different times, or they would refuse each other’s ballots in step', async () => {
  vi.spyOn(Math, 'random').mockReturnValue(0.75)
  const { random } = (await import('../lib/runtime.ts')).systemRuntime
  const drawn = Array.from({ length: 100 }, () => random.fraction())
  expect(new Set(drawn).size).toBeGreaterThan(1)
  expect(drawn.filter((one) => one < 0 || one >= 1)).toEqual([])
})

test('a pause of less than a millisecond moves fake timers too: else the end of a wait never comes', async () => {
  const { sleep, systemRuntime } = await import('../lib/runtime.ts')
  vi.useFakeTimers({ now: 0 })
  onTestFinished(() => void vi.useRealTimers())
  await Promise.all([sleep(systemRuntime.timer, 0.4), vi.runAllTimersAsync()])
  expect(Date.now()).toBe(1)
})
