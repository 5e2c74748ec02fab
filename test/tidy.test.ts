import { readdirSync, readFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import { analyse } from 'scslre'
import { describe, expect, test } from 'vitest'
import { parseAst } from 'vitest/node'

/**
 * The house's style, as far as a machine can see it. The numbers may only get stricter.
 */
const FILE_LINES = { median: 120, most: 300, max: 400 }
const FUNCTION_LINES = { median: 10, most: 45, max: 70 }
const MAX_PARAMETERS = 3

const FOUNDATION = ['check.ts', 'errors.ts', 'events.ts', 'runtime.ts']
/** Who may import whom in lib/: a room sees itself and what stands below it. One way only. */
const MAY_IMPORT: { readonly [room: string]: readonly string[] } = {
  'errors.ts': [],
  'runtime.ts': [],
  'check.ts': ['errors.ts'],
  'events.ts': ['errors.ts'],
  records: ['errors.ts'],
  stores: ['records', ...FOUNDATION],
  lease: ['records', 'stores', ...FOUNDATION],
  lock: ['records', 'stores', 'lease', ...FOUNDATION],
  idempotency: ['records', 'stores', 'lease', ...FOUNDATION],
  testing: ['records', 'stores', ...FOUNDATION],
  middleware: ['records', 'stores', 'lease', 'lock', 'idempotency', ...FOUNDATION],
  integrations: ['records', 'stores', 'idempotency', ...FOUNDATION],
  server: ['raft', 'records', 'stores', 'idempotency', ...FOUNDATION],
  cli: ['records', 'stores', 'lease', 'lock', 'idempotency', 'integrations', 'server', ...FOUNDATION],
  // The engine knows no locks.
  raft: [],
}

/** Decided without I/O, clock or chance: the same on every machine and on replay. */
const PURE = [/^records\//, /^raft\/core\//]
const IMPURE =
  /\bDate\.now\b|\bnew Date\(\)|\bMath\.random\b|\bperformance\.|\bset(Timeout|Interval|Immediate)\b|\bprocess\.|\bconsole\./
const TIME_AND_CHANCE = /\bDate\.now\b|\bnew Date\(\)|\bMath\.random\b|\bperformance\.|\bset(Timeout|Interval|Immediate)\b/
const BAD_NAMES = /(^|\/)(utils?|helpers?|types|managers?|common|misc|base-[^/]*|i-[^/]*)(\/|\.ts$)/

interface Source {
  readonly path: string
  readonly text: string
  readonly lines: number
  readonly functions: readonly FunctionShape[]
  readonly imports: readonly string[]
}
interface FunctionShape {
  readonly name: string
  readonly lines: number
  readonly parameters: number
}
interface Node {
  readonly type: string
  readonly start: number
  readonly end: number
  readonly [member: string]: unknown
}

const lib = join(import.meta.dirname, '../lib')
const sources = sourcesIn(lib)

describe.each(['lib', 'infra'])('house numbers of %s/', (folder) => {
  const sources = sourcesIn(join(lib, '..', folder))
  const functions = sources.flatMap((source) => source.functions.map((shape) => ({ ...shape, path: source.path })))

  test('files: half have at most 120 lines, 95 % at most 300, none more than 400', () => {
    const lines = sources.map((source) => source.lines)
    expect(lines.length).toBeGreaterThan(10)
    expect(quantile(lines, 0.5)).toBeLessThanOrEqual(FILE_LINES.median)
    expect(quantile(lines, 0.95)).toBeLessThanOrEqual(FILE_LINES.most)
    expect(sources.filter((source) => source.lines > FILE_LINES.max).map((source) => source.path)).toEqual([])
  })

  test('functions: half have at most 10 lines, 95 % at most 45, none more than 70', () => {
    const lines = functions.map((shape) => shape.lines)
    expect(lines.length).toBeGreaterThan(50)
    expect(quantile(lines, 0.5)).toBeLessThanOrEqual(FUNCTION_LINES.median)
    expect(quantile(lines, 0.95)).toBeLessThanOrEqual(FUNCTION_LINES.most)
    expect(functions.filter((shape) => shape.lines > FUNCTION_LINES.max)).toEqual([])
  })

  test('no function takes more than three parameters', () => {
    expect(functions.filter((shape) => shape.parameters > MAX_PARAMETERS)).toEqual([])
  })

  test('no file is named after nothing', () => {
    expect(sources.map((source) => source.path).filter((path) => BAD_NAMES.test(path))).toEqual([])
  })
})

test.each(['lib', 'infra', 'functions', 'dev', 'demo', 'bench'])(
  'no files of %s/ import each other in a circle, not even types',
  (folder) => {
    const sources = sourcesIn(join(lib, '..', folder))
    expect(sources.length).toBeGreaterThan(5)
    expect(circlesIn(sources)).toEqual([])
  },
)

test('store.ts, the one idea, stays within sight', () => {
  const code = sources.find((source) => source.path === 'stores/store.ts')?.text.split('\n') ?? []
  expect(code.filter((line) => line.trim() !== '' && !/^\s*(\/?\*|\/\/)/.test(line)).length).toBeLessThan(80)
})

describe('no regular expression takes more than linear time: a client’s text would stop the renewals', () => {
  /** They read only what the developer or the operator has written. */
  const OF_SETTINGS = /^(cli\/|stores\/address\.ts|middleware\/jmespath\.ts)/

  function slowPatternsIn(text: string): readonly string[] {
    const slow: string[] = []
    visit(parseAst(text, { lang: 'ts' }) as unknown as Node, (node) => {
      const { pattern: source, flags } = Object(node['regex'])
      if (source !== undefined && analyse({ source, flags }).reports.length > 0) slow.push(source)
    })
    return slow
  }

  test('in lib/', () => {
    expect(sources.filter(({ path }) => !OF_SETTINGS.test(path)).flatMap(({ text }) => slowPatternsIn(text))).toEqual([])
  })

  test('the check finds a planted one', () => {
    expect(slowPatternsIn('/^a+$/.test(text) || / +$/.test(text)')).toEqual([' +$'])
  })
})

describe('imports go one way', () => {
  test('each room sees only what stands below it', () => {
    expect(sources.flatMap((source) => forbiddenImports(source.path, source.imports))).toEqual([])
  })

  test('the rule catches an import that goes the other way', () => {
    expect(forbiddenImports('stores/store.ts', ['lock/acquire.ts'])).toEqual(['stores/store.ts -> lock/acquire.ts'])
    expect(forbiddenImports('errors.ts', ['records/key.ts'])).toHaveLength(1)
    expect(forbiddenImports('stores/memory.ts', ['records/lock-rules.ts'])).toEqual([])
  })

  test('every room of lib/ has its rule', () => {
    const rooms = new Set(sources.map((source) => source.path.split('/')[0]))
    expect([...rooms].sort()).toEqual([...Object.keys(MAY_IMPORT), 'index.ts'].sort())
  })
})

describe('purity', () => {
  const pure = sources.filter((source) => PURE.some((rule) => rule.test(source.path)))

  test('pure files import no host and read no clock', () => {
    expect(pure.length).toBeGreaterThan(7)
    expect(
      pure.filter((source) => /from 'node:|import\(/.test(source.text) || IMPURE.test(code(source))).map((s) => s.path),
    ).toEqual([])
  })

  test('time and chance are ports: only lib/runtime.ts touches the real ones', () => {
    const others = sources.filter((source) => source.path !== 'runtime.ts')
    expect(others.filter((source) => TIME_AND_CHANCE.test(code(source))).map((source) => source.path)).toEqual([])
  })

  test('nothing in lib/ reads the environment, but the command line’s entry point, and the runtime, for the memory store’s warning', () => {
    const readers = sources.filter((source) => /process\.env/.test(code(source)))
    expect(readers.map((source) => source.path).sort()).toEqual(['cli/alonce.ts', 'runtime.ts'])
    const runtime = readers.find((source) => source.path === 'runtime.ts') as Source
    expect(code(runtime).match(/process\.env.*/g)).toEqual([expect.stringMatching(/^process\.env\['NODE_ENV'\]/)])
  })
})

describe('the package', () => {
  const manifest = JSON.parse(readFileSync(join(lib, '../package.json'), 'utf8')) as Record<
    string,
    Record<string, string> | undefined
  >

  test('has no run-time dependency', () => {
    expect(manifest['dependencies'] ?? {}).toEqual({})
  })

  test('pins every development dependency exactly, and gives each its reason', () => {
    const reasons = readFileSync(join(lib, '../docs/background/dependencies.md'), 'utf8')
    const names = Object.entries(manifest['devDependencies'] ?? {})
    expect(names.filter(([, version]) => !/^(npm:.+@)?\d+\.\d+\.\d+$/.test(version))).toEqual([])
    expect(names.filter(([name]) => !reasons.includes(`\`${name}\``)).map(([name]) => name)).toEqual([])
  })
})

test('no test has a time-out of its own: test/support/patience.ts has the one for all', () => {
  const tests = readdirSync(import.meta.dirname, { recursive: true, encoding: 'utf8' }).filter((path) =>
    path.endsWith('.test.ts'),
  )
  expect(tests.length).toBeGreaterThan(100)
  const textOf = (path: string): string => readFileSync(join(import.meta.dirname, path), 'utf8')
  expect(tests.filter((path) => /\btimeout: \d|^ {0,2}\}, [\d_]+\)$|^ *\},\n +[\d_]{5,},\n *\)$/m.test(textOf(path)))).toEqual([])
})

function forbiddenImports(path: string, imports: readonly string[]): string[] {
  const [room = ''] = path.split('/')
  if (room === 'index.ts') return []
  const isAllowed = ([other = '']: readonly string[]): boolean => other === room || MAY_IMPORT[room]?.includes(other) === true
  return imports.filter((target) => !isAllowed(target.split('/'))).map((target) => `${path} -> ${target}`)
}

/** What is left when each file has gone that imports nothing that is left: circles, and what stands upon them. */
function circlesIn(sources: readonly Source[]): readonly string[] {
  const left = new Map(sources.map((source) => [source.path, source.imports]))
  for (let before = 0; before !== left.size;) {
    before = left.size
    for (const [path, imports] of left) if (!imports.some((target) => left.has(target))) left.delete(path)
  }
  return [...left.keys()]
}

/** The text without its comments: a comment may speak of `Date.now`. */
function code(source: Source): string {
  return source.text.replace(/\/\*[\s\S]*?\*\/|\/\/.*$/gm, '')
}

function quantile(values: readonly number[], q: number): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.min(sorted.length - 1, Math.ceil(q * sorted.length) - 1)] ?? 0
}

function sourcesIn(folder: string): readonly Source[] {
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts') && !path.includes('node_modules'))
    .map((path) => read(join(folder, path), folder))
}

function read(file: string, folder: string): Source {
  const text = readFileSync(file, 'utf8')
  const found: FunctionShape[] = []
  visit(parseAst(text, { lang: 'ts' }, file) as unknown as Node, (node) => {
    if (!/^(FunctionDeclaration|FunctionExpression|ArrowFunctionExpression)$/.test(node.type) || !node['body']) return
    found.push({
      name: nameOf(node, text),
      lines: text.slice(node.start, node.end).split('\n').length,
      parameters: parametersOf(node),
    })
  })
  const imports = [...text.matchAll(/(?:from|import\() ?'(\.[^']+)'/g)].map((match) =>
    relative(folder, join(file, '..', match[1] ?? '')),
  )
  return { path: relative(folder, file), text, lines: text.trimEnd().split('\n').length, functions: found, imports }
}

function parametersOf(node: Node): number {
  const parameters = Array.isArray(node['params']) ? node['params'] : ((node['params'] as { items?: unknown[] })?.items ?? [])
  return parameters.filter((parameter) => (parameter as { name?: string }).name !== 'this').length
}

function nameOf(node: Node, text: string): string {
  return (node['id'] as { name?: string } | null)?.name ?? text.slice(node.start, node.start + 40).split('\n')[0] ?? ''
}

function visit(node: Node, act: (node: Node) => void): void {
  act(node)
  for (const value of Object.values(node)) {
    for (const child of Array.isArray(value) ? value : [value]) {
      if (child && typeof child === 'object' && 'type' in child) visit(child as Node, act)
    }
  }
}
