import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { afterAll, describe, expect, inject, test } from 'vitest'
import { descendantsOf, isAlive } from '../support/descendants.ts'
import { dynamodbMissing } from '../support/dynamodb-table.ts'

const SCRIPT = join(import.meta.dirname, '../../scripts/test.ts')

/** Without Java the command fails, whatever the tests say. */
describe.skipIf(dynamodbMissing)('npm test', () => {
  const started: ChildProcess[] = []
  afterAll(() => {
    for (const child of started) child.kill('SIGKILL')
  })

  function start(...args: string[]) {
    const env = { ...process.env, ALONCE_TEST_PROGRAM: inject('program') }
    const child = spawn(process.execPath, [SCRIPT, ...args], { stdio: ['ignore', 'pipe', 'ignore'], env })
    started.push(child)
    return child
  }

  test('its last line says how many tests have passed and failed', { tags: 'slow' }, async () => {
    const child = start('test/errors.test.ts')
    const [output, [status]] = await Promise.all([text(child.stdout), once(child, 'close')])
    expect(output).toMatch(/\n[1-9]\d* passed, 0 failed\n$/)
    expect(status).toBe(0)
  })

  test.each(['SIGINT', 'SIGKILL'] as const)('O13 leaves no process behind after %s', { tags: 'slow' }, async (signal) => {
    const child = start('test/integration/processes.test.ts', '-t', 'contenders')
    // Test, vitest, DynamoDB Local, a worker, and at least two processes that the worker has started.
    await expect.poll(() => descendantsOf(child.pid ?? 0).length).toBeGreaterThan(8)
    const all = descendantsOf(child.pid ?? 0)
    child.kill(signal)
    await expect.poll(() => all.filter(isAlive)).toEqual([])
  })
})
