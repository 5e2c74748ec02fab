import { expect, onTestFinished, test, vi } from 'vitest'
import { systemRuntime } from '../../lib/runtime.ts'
import { backupOf } from '../../lib/server/backup.ts'
import { type Member, newState } from '../../lib/server/service.ts'

test('a backup is as of when it was asked for: a member that stands still before it serves the read lacks what came meanwhile', async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: 1_000_000 })
  onTestFinished(() => void vi.useRealTimers())
  const read = (serve: (read: object) => void): void => {
    vi.advanceTimersByTime(7000)
    serve({ outcome: 'ready', index: 1 })
  }
  const member = { ...newState(systemRuntime.timer), node: { read, group: { clusterId: 'c' } } } as unknown as Member
  const { value: head } = await backupOf(member).next()
  expect(String(head)).toContain('"wallMs":1000000,')
})
