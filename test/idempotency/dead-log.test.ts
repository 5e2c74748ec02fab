import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { expect, test } from 'vitest'

// The disk that has refused a result may be the log's too, and the process still has that result to send.
test.each(['event', 'hook', 'pipe', 'worker'])('I11 a warning that can’t be written does not end the process: %s', async (of) => {
  const child = spawn(process.execPath, ['--conditions=@alonce/source', join(import.meta.dirname, 'dead-log.process.ts'), of])
  await once(child.stderr.destroy(), 'close')
  child.stdin.end()
  expect(await text(child.stdout)).toBe('alive\n')
})
