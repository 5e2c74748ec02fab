import { describe, expect, test } from 'vitest'
import { ClusterTime } from '../../../lib/raft/node/cluster-time.ts'

const SETTINGS = { maxTimeStepMs: 1000, clockDrift: 0 }

describe('cluster time', () => {
  test('advances with the monotonic clock, whatever the clock starts from, in whole milliseconds', () => {
    const time = new ClusterTime(SETTINGS, 5_000_000)
    time.observe(5_000_000.4)
    expect(time.ms).toBe(0)
    time.observe(5_000_012.9)
    expect(time.ms).toBe(12)
  })

  test('advances by one limited step after a pause of an hour, so that not all leases expire at once', () => {
    const time = new ClusterTime(SETTINGS, 0)
    time.observe(3_600_000)
    expect(time.ms).toBe(1000)
    time.observe(3_600_010)
    expect(time.ms).toBe(1010)
  })

  test('does not go back if the clock does', () => {
    const time = new ClusterTime(SETTINGS, 500)
    time.observe(700)
    time.observe(100)
    expect(time.ms).toBe(200)
    time.observe(150)
    expect(time.ms).toBe(250)
  })

  test('continues from the last stamp that was applied, even if that is earlier than its own time', () => {
    const time = new ClusterTime(SETTINGS, 0)
    time.resetTo(40_000)
    time.observe(300)
    expect(time.ms).toBe(40_300)
    time.resetTo(40_100)
    time.observe(310)
    expect(time.ms).toBe(40_110)
  })
})
