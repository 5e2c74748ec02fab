import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { describe, expect, test } from 'vitest'

const root = join(import.meta.dirname, '../..')

// The compiler's threads repeat each other's work, and the other cores have tests to run.
test.each([
  ['the compiler', 'tsc', ['--noEmit', '--singleThreaded']],
  ['the compiler, of infra/', 'tsc', ['--noEmit', '--singleThreaded', '-p', 'infra']],
] as const)('%s has nothing to say', async (_what, tool, args) => {
  expect(await complaints(tool, args)).toBe('')
})

test('the search for what nobody uses has nothing to say', { tags: 'slow' }, async () => {
  expect(await complaints('knip', [])).toBe('')
})

// In one run: each reads the types of the whole project.
describe.each([
  { paths: ['lib', 'functions'], tags: [] },
  { paths: ['.'], tags: ['slow'] },
])('in $paths', ({ paths, tags }) => {
  test('the linter and formatter has nothing to say, but of a planted promise that nobody waits for', { tags }, async () => {
    const folder = mkdtempSync(join(root, 'test/package/planted-'))
    try {
      const file = join(folder, 'floating.ts')
      writeFileSync(file, 'export async function f(): Promise<void> {}\n\nexport function g(): void {\n  f()\n}\n')
      const said = await complaints('biome', ['check', '--error-on-warnings', '--reporter=github', ...paths, file])
      expect(said.match(/^::.*/gm)).toEqual([expect.stringMatching(/noFloatingPromises.*floating\.ts/)])
    } finally {
      rmSync(folder, { recursive: true, force: true })
    }
  })
})

async function complaints(tool: string, args: readonly string[]): Promise<string> {
  const run = promisify(execFile)(join(root, 'node_modules/.bin', tool), [...args], {
    cwd: root,
    env: { ...process.env, NO_COLOR: '1' },
  })
  try {
    await run
    return ''
  } catch (error) {
    const { stdout, stderr } = error as { stdout?: string; stderr?: string }
    return `${stdout ?? ''}${stderr ?? ''}`
  }
}
