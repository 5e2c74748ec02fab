import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'

// A process with nothing left to do ends with status 0, and Lambda on Node 22 answers with a success.
test.concurrent.each(['steps', 'steps under a lock', 'an array of promises'])(
  'I52 a failure that waits for %s keeps the process alive until its caller has heard of it',
  async (job) => {
    const program = join(import.meta.dirname, 'never-settles.process.ts')
    const { stdout } = await promisify(execFile)(process.execPath, ['--conditions=@alonce/source', program, job])
    expect(stdout).toBe('the bank has answered 503\n')
  },
)
