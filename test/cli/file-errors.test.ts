import { expect, test } from 'vitest'
import { UsageError } from '../../lib/cli/host.ts'
import { fileError } from '../../lib/cli/raft/remote.ts'

test.each([
  ['ENOENT', true],
  ['ENOSPC', false],
  ['EIO', false],
])('a backup that fails with %s blames the command line: %s', (code, isUsage) => {
  expect(fileError('latest', { code, syscall: 'write' }) instanceof UsageError).toBe(isUsage)
})
