import { expect, onTestFinished, test, vi } from 'vitest'
import { Child } from '../../lib/cli/child.ts'
import { systemRuntime } from '../../lib/runtime.ts'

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
