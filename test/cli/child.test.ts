import { readdirSync } from 'node:fs'
import { expect, onTestFinished, test, vi } from 'vitest'
import { Child } from '../../lib/cli/child.ts'
import { type Runtime, systemRuntime } from '../../lib/runtime.ts'

vi.mock('node:fs', { spy: true })

test('L1 a step of another user that /proc hides is waited for: the system says of its group only that it is not ours', async () => {
  let refusals = 2
  // The tests have no second user, and can't mount /proc with hidepid.
  const kill = vi.spyOn(process, 'kill').mockImplementation(() => {
    throw Object.assign(new Error('kill'), { code: refusals-- > 0 ? 'EPERM' : 'ESRCH' })
  })
  onTestFinished(() => kill.mockRestore())
  const child = new Child({ command: 'true', args: [], env: process.env, graceMs: 0, lastGraceMs: 0, runtime: systemRuntime })
  expect([await child.ended(), kill.mock.calls.length]).toEqual([0, 3])
})

test('L1 a job does not count as ended while no file descriptor is left to look for its steps', async () => {
  let failures = 10
  vi.mocked(readdirSync).mockImplementation(() => {
    if (failures-- > 0) throw Object.assign(new Error('scandir'), { code: 'EMFILE' })
    return []
  })
  onTestFinished(() => void vi.mocked(readdirSync).mockReset())
  const runtime: Runtime = { ...systemRuntime, timer: { after: (_ms, action) => systemRuntime.timer.after(0, action) } }
  await new Child({ command: 'true', args: [], env: process.env, graceMs: 0, lastGraceMs: 0, runtime }).ended()
  expect(failures).toBeLessThan(0)
})
