import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { transform } from 'esbuild'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { dynamodbMissing, localConfig, testTable } from '../support/dynamodb-table.ts'

/**
 * The documents' examples are code: every `ts` block compiles on its own, as does a `diff ts` before and after; and one that is
 * marked `ts run` runs as well.
 */
const root = join(import.meta.dirname, '../..')
const pages = [
  'README.md',
  ...readdirSync(join(root, 'docs'), { recursive: true, encoding: 'utf8' }).map((path) => join('docs', path)),
].filter((path) => path.endsWith('.md'))
const blocks = pages.flatMap((page) => blocksOf(page, readFileSync(join(root, page), 'utf8')))
// Inside the package, so that `import … from 'alonce'` means this one.
const folder = mkdtempSync(join(root, 'test/docs/.examples-'))

/** DynamoDB Local's usual address, in the examples; in the tests it listens elsewhere. */
const DOCUMENTED_ENDPOINT = 'http://127.0.0.1:8000'
const endpoint = dynamodbMissing === undefined ? String(localConfig().endpoint) : DOCUMENTED_ENDPOINT
const environment: Record<string, string> = {
  ALONCE_TABLE: 'alonce',
  IDEMPOTENCY_TABLE: 'powertools',
  AWS_ENDPOINT_URL_DYNAMODB: endpoint,
  AWS_REGION: 'us-east-1',
  AWS_ACCESS_KEY_ID: 'fake',
  AWS_SECRET_ACCESS_KEY: 'fake',
}

interface Block {
  readonly page: string
  readonly line: number
  readonly runs: boolean
  readonly text: string
  readonly file: string
}

beforeAll(async () => {
  for (const block of blocks) {
    mkdirSync(dirname(join(folder, block.file)), { recursive: true })
    writeFileSync(join(folder, block.file), `${block.text.replaceAll(DOCUMENTED_ENDPOINT, endpoint)}\nexport {}\n`)
    if (isDecorated(block)) writeFileSync(join(folder, program(block)), await lowered(block))
  }
  const compilerOptions = { noUnusedLocals: false, noUnusedParameters: false, noPropertyAccessFromIndexSignature: false }
  // By name: a pattern leaves out folders that begin with a dot.
  const config = { extends: '../../../tsconfig.json', compilerOptions, files: blocks.map((block) => block.file), include: [] }
  writeFileSync(join(folder, 'tsconfig.json'), JSON.stringify(config))
  if (dynamodbMissing === undefined) environment['ALONCE_TABLE'] = (await testTable()).tableName
})
afterAll(() => rmSync(folder, { recursive: true, force: true }))

describe('the documents', () => {
  test('every example compiles', async () => {
    expect(blocks.length).toBeGreaterThan(0)
    expect(await run(join(root, 'node_modules/.bin/tsc'), ['--singleThreaded', '-p', folder])).toEqual({ code: 0, output: '' })
  })

  test('to protect a function takes ten lines, in its stack and its code together', () => {
    const deploy =
      /^## Protect a function$[\s\S]*?(?=^## )/m.exec(readFileSync(join(root, 'docs/deploy/cdk.md'), 'utf8'))?.[0] ?? ''
    const diffs = [...deploy.matchAll(/^```diff ts\n([\s\S]*?)^```$/gm)].map((match) => match[1] ?? '')
    expect(diffs).toHaveLength(2)
    expect(diffs.join('').match(/^[-+]/gm)?.length).toBeLessThanOrEqual(10)
  })

  // Without Java there is no DynamoDB Local for the examples that need one: the runner says so.
  const running = blocks.filter((block) => block.runs && (dynamodbMissing === undefined || !needsDynamoDB(block)))
  test.each(running)('the example in $page at line $line runs', async (block) => {
    const { code, output } = await run(process.execPath, ['--conditions=@alonce/source', join(folder, program(block))], folder)
    expect({ code, output }).toEqual({ code: 0, output: expect.any(String) })
  })

  test('every link leads to a file that is packed, so that it works in node_modules too, and to a heading that is there', async () => {
    const { output } = await run('npm', ['pack', '--dry-run', '--json', '--ignore-scripts'])
    const packed = [...output.matchAll(/"path": "(.+)"/g)].map((match) => match[1] ?? '')
    expect(packed).toEqual(expect.arrayContaining(pages))
    const links = pages.flatMap((page) => linksOf(page).map((link) => ({ page, ...link })))
    expect(links.length).toBeGreaterThan(100)
    const dead = links.filter(({ file, heading }) => {
      if (!packed.some((path) => path === file || path.startsWith(`${file}/`))) return true
      return heading !== undefined && !headingsOf(file).includes(heading)
    })
    expect(dead).toEqual([])
  })

  test('every page is in the index', () => {
    const listed = linksOf('docs/README.md').map(({ file }) => file)
    expect(pages.filter((page) => page.startsWith('docs/') && !listed.includes(page))).toEqual(['docs/README.md'])
  })

  test('the manifest’s repository and homepage lead somewhere from wherever this is cloned to', async () => {
    const { repository, homepage } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as Record<string, string>
    expect(pages).toContain(join(homepage ?? ''))
    expect(await run('git', ['ls-remote', repository ?? '', 'HEAD'])).toMatchObject({
      code: 0,
      output: expect.stringContaining('HEAD'),
    })
  })

  test('none claims what no lock and no table can give', () => {
    const claims = /guarantees? that only one runs|exactly[- ]once/i
    const found = pages.filter((page) => claims.test(readFileSync(join(root, page), 'utf8').replace(/"exactly once"/g, '')))
    expect(found).toEqual([])
  })
})

interface Link {
  /** From the root. */
  readonly file: string
  readonly heading: string | undefined
}

function linksOf(page: string): readonly Link[] {
  const text = readFileSync(join(root, page), 'utf8').replace(/^```[\s\S]*?^```$/gm, '')
  return [...text.matchAll(/\]\((?!https?:)([^)#\s]*)(?:#([^)\s]+))?\)/g)].map(([, path, heading]) => ({
    file: path ? join(dirname(page), path).replace(/\/$/, '') : page,
    heading,
  }))
}

/** As they stand in links: `` ## The command `a` `` is `the-command-a`. */
const headingsOf = (page: string): readonly string[] =>
  [...readFileSync(join(root, page), 'utf8').matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replace(/[^\p{L}\p{N}\- _]/gu, '')
      .replaceAll(' ', '-'),
  )

const needsDynamoDB = ({ text }: Block): boolean => /dynamodbStore\(/.test(text.replace(/\/\/.*$/gm, ''))

/** Node strips types, and does not know decorators: a compiler takes them, as in a user's build. */
const isDecorated = ({ text }: Block): boolean => /^\s*@[A-Z]/m.test(text)
const program = (block: Block): string => (isDecorated(block) ? block.file.replace(/\.ts$/, '.mjs') : block.file)
const lowered = async ({ text }: Block): Promise<string> => (await transform(text, { loader: 'ts', target: 'node26' })).code

function blocksOf(page: string, text: string): Block[] {
  return [...text.matchAll(/^```(ts|diff ts)( run)?\n([\s\S]*?)^```$/gm)].flatMap((match) => {
    const [, language, run, body = ''] = match
    const line = text.slice(0, match.index).split('\n').length
    const file = `${page.replace(/\.md$/, '').replaceAll('/', '-')}-${line}`
    const block = { page, line, runs: run !== undefined }
    if (language === 'ts') return [{ ...block, text: body, file: `${file}.ts` }]
    // What is there before a change, and after it.
    return [
      { ...block, text: side(body, '-'), file: `${file}-before.ts` },
      { ...block, text: side(body, '+'), file: `${file}-after.ts` },
    ]
  })
}

function side(diff: string, sign: '-' | '+'): string {
  return diff.replace(sign === '-' ? /^\+.*\n/gm : /^-.*\n/gm, '').replace(/^[-+ ]/gm, '')
}

async function run(command: string, args: string[], cwd = root): Promise<{ code: number; output: string }> {
  try {
    const { stdout, stderr } = await promisify(execFile)(command, args, {
      cwd,
      env: { ...process.env, ...environment, NO_COLOR: '1', NODE_OPTIONS: '' },
    })
    return { code: 0, output: stdout + stderr }
  } catch (error) {
    const { code, stdout, stderr } = error as { code?: number; stdout?: string; stderr?: string }
    return { code: code ?? 1, output: `${stdout ?? ''}${stderr ?? ''}` }
  }
}
