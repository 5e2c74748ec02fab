import { expect, onTestFinished, test, vi } from 'vitest'
import { startAwake } from '../../lib/lease/timing.ts'
import { systemRuntime } from '../../lib/runtime.ts'
import { readClock } from '../../lib/stores/server-clock.ts'

test('the count of a result’s time ends by itself: runAllTimers() in an application’s tests would never return', () => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const awake = startAwake(systemRuntime, readClock(systemRuntime.clock), 10_000)
  vi.runAllTimers()
  expect(awake.elapsedMs(readClock(systemRuntime.clock))).toBe(10_000)
})
