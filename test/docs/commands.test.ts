import { execFile } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, describe, expect, test, vi } from 'vitest'
import { alonce } from '../../lib/cli/program.ts'
import { alonce as typed } from '../server/running.ts'
import { dynamodbMissing, localConfig, testTable } from '../support/dynamodb-table.ts'

/** The commands in the pages' shell blocks are ones that there are, with options that there are. */
const root = join(import.meta.dirname, '../..')
const pages = [
  'README.md',
  ...readdirSync(join(root, 'docs'), { recursive: true, encoding: 'utf8' }).map((path) => `docs/${path}`),
]
const lines = pages
  .filter((path) => path.endsWith('.md'))
  .flatMap((path) => [...readFileSync(join(root, path), 'utf8').matchAll(/^ *```sh\n([\s\S]*?)^ *```$/gm)])
  .flatMap(([, block = '']) => block.split('\n').map((line) => line.trim()))

const shell = (script: string, cwd = root) => promisify(execFile)('sh', ['-c', script], { cwd, env: process.env })

/** As the shell splits them. */
async function argumentsOf(line: string): Promise<readonly string[]> {
  const { stdout } = await shell(`npx() { "$@"; }; alonce() { printf '%s\\0' "$@"; }; ${line}`)
  return stdout.split('\0').slice(0, -1)
}

const FOR_SERVERS = /^(npx )?alonce (serve|status|backup|restore|members|recover)\b/

// They would take this machine's port 7420, so a wrong secret stops them once they are parsed. `test/server/` runs them.
test.each([...new Set(lines.filter((line) => FOR_SERVERS.test(line)))])('%s', async (line) => {
  expect((await typed(await argumentsOf(line), { ALONCE_SECRET: 'short' })).err).toContain('ALONCE_SECRET must have')
})

describe.skipIf(dynamodbMissing)('alonce', () => {
  afterAll(() => vi.unstubAllEnvs())

  test.each([...new Set(lines.filter((line) => /^(npx )?alonce /.test(line) && !FOR_SERVERS.test(line)))])('%s', async (line) => {
    const { tableName } = await testTable()
    const settings = {
      AWS_ENDPOINT_URL_DYNAMODB: String(localConfig().endpoint),
      AWS_REGION: 'us-east-1',
      AWS_ACCESS_KEY_ID: 'fake',
      AWS_SECRET_ACCESS_KEY: 'fake',
    }
    for (const [name, value] of Object.entries(settings)) vi.stubEnv(name, value)
    let printed = ''
    const output = { isTTY: false, write: (text: string) => (printed += text) }
    const host = { out: output, err: output, ask: async () => 'n', user: 'ann', label: 'test', onSignals: () => () => undefined }
    const versions = { alonce: '0.0.0', node: process.versions.node }
    const status = await alonce(await argumentsOf(line), {
      ...host,
      versions,
      stateFolder: '',
      env: { ...settings, ALONCE_TABLE: tableName },
    })
    expect({ status, printed }).not.toMatchObject({ status: 2 })
  })
})

test('npm run: each script is there', () => {
  const { scripts } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { readonly scripts: object }
  const named = pages
    .filter((path) => path.endsWith('.md'))
    .flatMap((path) => [...readFileSync(join(root, path), 'utf8').matchAll(/npm run ([\w:]+)/g)])
  expect(named.length).toBeGreaterThan(10)
  expect(named.map(([, name = '']) => name).filter((name) => !(name in scripts))).toEqual([])
})

test('esbuild bundles a handler as docs/guides/bundling.md says', async () => {
  const folder = mkdtempSync(join(import.meta.dirname, '.bundled-'))
  try {
    const [line] = lines.filter((found) => found.startsWith('esbuild '))
    const handler = `import { makeIdempotent } from 'alonce'
import { dynamodbStore } from 'alonce/dynamodb'
export const handler = makeIdempotent(async () => 'charged', { store: dynamodbStore({ tableName: 'any' }), operation: 'charge', key: () => 'k' })`
    writeFileSync(join(folder, 'handler.ts'), handler)
    // From the sources, because this clone may not have been built.
    await shell(`${line} --conditions=@alonce/source`, folder)
    expect(await import(join(folder, 'handler.mjs'))).toMatchObject({ handler: expect.any(Function) })
  } finally {
    rmSync(folder, { recursive: true })
  }
})
