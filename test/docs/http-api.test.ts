import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { embedded } from '../server/running.ts'

const page = readFileSync(join(import.meta.dirname, '../../docs/reference/http-api.md'), 'utf8')

async function outputOf(language: string, program: string): Promise<string> {
  const { address } = await embedded()
  const [, example = ''] = new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\``, 'ms').exec(page) ?? []
  const env = { ...process.env, no_proxy: '*' }
  return (await promisify(execFile)(program, ['-c', example.replace('127.0.0.1:7420', address)], { env })).stdout
}

test('the example with curl takes a lock, and gives it back', async () => {
  expect(await outputOf('sh', 'sh')).toMatch(/"acquired".*\nWork here.*\n.*"released"/)
})

test('the example in Python charges once', async () => {
  expect(await outputOf('python', 'python3')).toBe("charged\n{'receipt': '1250 cents'}\n{'receipt': '1250 cents'}\n")
})
