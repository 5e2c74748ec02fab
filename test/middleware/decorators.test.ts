import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { currentLock } from 'alonce'
import { Idempotent, Locked } from 'alonce/decorators'
import { memoryStore } from 'alonce/memory'
import { build } from 'esbuild'
import { afterAll, describe, expect, test } from 'vitest'

const root = join(import.meta.dirname, '../..')
const subject = join(import.meta.dirname, 'decorated.process.ts')
// Inside the package, so that `import … from 'alonce'` means this one.
const folder = mkdtempSync(join(root, 'test/middleware/.decorated-'))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

/** What the subject must print, whoever compiled it. */
const printed = {
  first: 'till 1 charged o1 5, attempt 1',
  again: 'till 1 charged o1 5, attempt 1',
  byAnother: 'self-service: till 1 charged o1 5, attempt 1',
  charges: [1, 0],
  settled: [
    ['a1', 'till 1', 'account/a1'],
    ['a1', 'till 1', 'account/a1'],
  ],
  lockedTwice: ['ran', 'HELD_BY_CALLER'],
  opened: [1, 2],
  enumerable: [],
  length: 2,
}

test.each([Idempotent, Locked].map((bare) => ({ name: bare.name, bare })))(
  '$name without its parentheses is refused: the legacy standard would leave the method as it is',
  ({ bare }) => {
    const descriptor = { value: async () => 'charged' }
    expect(() => Reflect.apply(bare, undefined, [{}, 'charge', descriptor])).toThrow(
      expect.objectContaining({ code: 'CONFIG_INVALID', message: expect.stringContaining(`@${bare.name}({`) }),
    )
  },
)

const standards = [
  { standard: 'TC39', experimentalDecorators: false },
  { standard: 'legacy', experimentalDecorators: true },
]

describe.each(standards)('decorators of the $standard standard', ({ standard, experimentalDecorators }) => {
  test('compiled by tsc', async () => {
    const outDir = join(folder, `tsc-${standard}`)
    const compilerOptions = { experimentalDecorators, noEmit: false, outDir, rootDir: root }
    const project = join(folder, `tsconfig.${standard}.json`)
    const files = [subject, join(root, 'test/types/decorators.types.ts')]
    writeFileSync(project, JSON.stringify({ extends: '../../../tsconfig.json', compilerOptions, files, include: [] }))
    await run(join(root, 'node_modules/.bin/tsc'), ['-p', project])
    const compiled = join(outDir, 'test/middleware/decorated.process.js')
    expect(readFileSync(compiled, 'utf8')).not.toMatch(/^\s*@(Locked|Idempotent)/m)
    expect(await printedBy(compiled)).toEqual(printed)
  })

  test.each([
    ['as it is', false],
    ['minified, with other names', true],
  ])('bundled by esbuild, %s', async (_how, minify) => {
    const outfile = join(folder, `esbuild-${standard}-${minify}.mjs`)
    const options = { bundle: true, platform: 'node', format: 'esm', target: 'node26', logLevel: 'error' } as const
    const tsconfigRaw = { compilerOptions: { experimentalDecorators } }
    await build({ ...options, entryPoints: [subject], conditions: ['@alonce/source'], minify, outfile, tsconfigRaw })
    if (minify) expect(readFileSync(outfile, 'utf8')).not.toMatch(/class (Till|SelfCheckout)/)
    expect(await printedBy(outfile)).toEqual(printed)
  })

  test('a method that a static field or block binds is bare in the legacy standard, as the guide says', async () => {
    const contents = `
      import { Idempotent } from 'alonce/decorators'
      import { memoryStore } from 'alonce/memory'
      const bound = []
      let runs = 0
      class Till {
        constructor() { bound.push(this.charge.bind(this)) }
        @Idempotent({ store: memoryStore(), operation: 'charge', key: (id) => id })
        async charge(id) { return ++runs }
        static instance = new Till()
        static { bound.push(Till.prototype.charge.bind(Till.instance)) }
      }
      const twice = []
      for (const [id, charge] of bound.entries()) twice.push(await charge(id) !== await charge(id))
      console.log(JSON.stringify(twice))`
    const outfile = join(folder, `static-${standard}.mjs`)
    const stdin = { contents, loader: 'ts', resolveDir: folder } as const
    const tsconfigRaw = { compilerOptions: { experimentalDecorators } }
    await build({ stdin, format: 'esm', target: 'es2025', outfile, tsconfigRaw })
    expect(await printedBy(outfile)).toEqual([experimentalDecorators, experimentalDecorators])
  })
})

test('without a bundler, vitest’s own run of the subject prints the same', async () => {
  const lines: string[] = []
  const log = console.log
  console.log = (line: string) => void lines.push(line)
  try {
    await import('./decorated.process.ts')
  } finally {
    console.log = log
  }
  expect(JSON.parse(lines[0] ?? '')).toEqual(printed)
})

describe('options and places are checked when the class is defined', () => {
  const store = memoryStore()
  const context = (kind: string) => ({ kind, name: 'charge' }) as never
  const method = async (): Promise<void> => undefined
  const field = undefined as never
  const key = (): string => 'k'

  test.each([
    ['key', () => Locked({ store } as never)(method, context('method'))],
    ['onHeld', () => Locked({ store, key, onHeld: 'ignore' as never })(method, context('method'))],
    ['context', () => Locked({ store, key, context: {} } as never)(method, context('method'))],
    ['operation', () => Idempotent({ store, key } as never)(method, context('method'))],
    ['fingerprnt', () => Idempotent({ store, key, operation: 'charge', fingerprnt: 1 } as never)(method, context('method'))],
    ['options', () => Idempotent(method as never)(method, context('method'))],
    ['options', () => Locked(undefined as never)({}, 'charge', { value: method })],
    ['Locked', () => Locked({ store, key })(method, context('getter'))],
    ['Locked', () => Locked({ store, key })(method, context('field'))],
    ['Idempotent', () => Idempotent({ store, key, operation: 'charge' })({}, 'charge', field)],
    ['Idempotent', () => Idempotent({ store, key, operation: 'charge' })({}, 'charge', { get: () => method })],
  ])('%s', (option, define) => {
    expect(define).toThrowError(expect.objectContaining({ code: 'CONFIG_INVALID', option }))
  })
})

async function run(command: string, args: readonly string[]): Promise<string> {
  const env = { ...process.env, NO_COLOR: '1', NODE_OPTIONS: '' }
  const child = promisify(execFile)(command, [...args], { cwd: root, env })
  return child.then(
    ({ stdout }) => stdout,
    (error: { stdout: string; stderr: string }) => {
      throw new Error(`${command} failed:\n${error.stdout}${error.stderr}`)
    },
  )
}

const printedBy = async (file: string): Promise<unknown> =>
  JSON.parse(await run(process.execPath, ['--conditions=@alonce/source', file]))

test('a legacy decorator above it that takes the method from the prototype gets the protected one', async () => {
  let charges = 0
  const prototype = { charge: async () => ++charges }
  const descriptor = Object.getOwnPropertyDescriptor(prototype, 'charge') as TypedPropertyDescriptor<() => Promise<number>>
  Idempotent({ store: memoryStore(), operation: 'charge', key: () => 'p1' })(prototype, 'charge', descriptor)
  expect([await prototype.charge(), await prototype.charge()]).toEqual([1, 1])
})

test('I22 a legacy decorator that another applies at each call leaves the method alone: the next tenant has other options', async () => {
  const store = memoryStore()
  const value = async (tenant: string) => `receipt of ${tenant}`
  const prototype = {
    async pay(tenant: string): Promise<string | undefined> {
      const decorate = Idempotent({ store, operation: 'pay', scope: () => tenant, key: () => 'p1' })
      return decorate(prototype, 'pay', { value }).value?.(tenant)
    },
  }
  expect([await prototype.pay('ann'), await prototype.pay('bob')]).toEqual(['receipt of ann', 'receipt of bob'])
})

test('a decorator works for a caller that drops what it returns, as applyDecorators of NestJS 11 does', async () => {
  let charges = 0
  const descriptor = { value: async () => ++charges }
  Idempotent({ store: memoryStore(), operation: 'charge', key: () => 'p1' })({}, 'charge', descriptor)
  expect([await descriptor.value(), await descriptor.value()]).toEqual([1, 1])
})

test.each([
  ['Idempotent', Idempotent({ store: memoryStore(), operation: 'pay', key: () => 1 })],
  ['Locked', Locked({ store: memoryStore(), key: 'k' })],
])('@%s refuses a method with hooks of Feathers, which would call the bare one', (option, decorate) => {
  const original = async () => 1
  const value = Object.assign(async () => original(), { original, [Symbol('@feathersjs/hooks')]: {} })
  const refusal = { code: 'CONFIG_INVALID', option, message: expect.stringContaining('@hooks') }
  expect(() => decorate({}, 'create', { value })).toThrow(expect.objectContaining(refusal))
})

test('options are read at once: the standard makes all decorators of a class before it applies the first', async () => {
  const store = memoryStore()
  const [once, alone] = [{ store, key: () => 'p1' }, { store }]
  const made = ['charge', 'refund'].map((name) => [
    Idempotent(Object.assign(once, { operation: name })),
    Locked(Object.assign(alone, { key: name })),
  ])
  const names = []
  for (const decorators of made) {
    const method = { value: async () => currentLock().name }
    for (const decorate of decorators) Reflect.apply(decorate, undefined, [{}, 'method', method])
    names.push(await method.value())
  }
  expect(names).toEqual(['charge', 'refund'])
})
