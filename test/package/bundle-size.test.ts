import { createRequire } from 'node:module'
import { compileFunction } from 'node:vm'
import { gzipSync } from 'node:zlib'
import { build } from 'esbuild'
import { expect, test, vi } from 'vitest'
import { AS_DEPLOYED } from '../../bench/parts/size.ts'

/** From the sources, as a function is deployed; and which files of `lib/` have left something in it. */
async function bundled(contents: string): Promise<{ readonly gzipped: number; readonly files: readonly string[] }> {
  const stdin = { contents, resolveDir: import.meta.dirname, loader: 'js' } as const
  const { outputFiles, metafile } = await build({ ...AS_DEPLOYED, stdin, conditions: ['@alonce/source'], metafile: true })
  const inputs = Object.values(metafile.outputs).flatMap((output) => Object.entries(output.inputs))
  return {
    gzipped: gzipSync(outputFiles[0]?.contents ?? '', { level: 9 }).byteLength,
    files: inputs.filter(([, { bytesInOutput }]) => bytesInOutput > 0).map(([path]) => path.replace(/^.*\blib\//, '')),
  }
}

test('idempotency on DynamoDB is at most 42.7 KB without the SDK, and brings no code for locks and transactions', async () => {
  const { gzipped, files } = await bundled(
    `export { makeIdempotent } from 'alonce'; export { idempotent } from 'alonce/middy'; export { dynamodbIdempotencyStore } from 'alonce/dynamodb'`,
  )
  expect(gzipped).toBeGreaterThan(10_000)
  expect(gzipped).toBeLessThanOrEqual(42_700)
  expect(files.filter((file) => /^lock\/|records\/lock|dynamodb\/(lock|transact)/.test(file))).toEqual([])
})

test.each([
  ['makeIdempotent', 'dynamodbIdempotencyStore'],
  ['makeLocked', 'dynamodbLockStore'],
])('docs/guides/bundling.md: with %s, %s saves 5 to 7 KB', async (wrapper, store) => {
  const sizeWith = async (name: string) =>
    (await bundled(`export { ${wrapper} } from 'alonce'; export { ${name} } from 'alonce/dynamodb'`)).gzipped
  const saved = (await sizeWith('dynamodbStore')) - (await sizeWith(store))
  expect(saved).toBeGreaterThan(5000)
  expect(saved).toBeLessThan(7000)
})

/** Runs the bundle. */
async function toldBy(contents: string): Promise<unknown> {
  const stdin = { contents, resolveDir: import.meta.dirname, loader: 'js' } as const
  const { outputFiles } = await build({ ...AS_DEPLOYED, stdin, format: 'cjs', conditions: ['@alonce/source'] })
  const module = { exports: { told: undefined } }
  compileFunction(outputFiles[0]?.text ?? '', ['module', 'require'])(module, createRequire(import.meta.url))
  return module.exports.told
}

test('I32 a hook of middy that fails after the handler repeats nothing in a minified bundle', async () => {
  const contents = `import middy from '@middy/core'; import { aloncePlugin, idempotent, locked } from 'alonce/middy'
    import { memoryStore } from 'alonce/memory'
    let [store, runs, isBroken] = [memoryStore(), 0, true]
    const handler = middy(aloncePlugin({ beforeMiddleware() { if (runs && isBroken) throw new Error('no such mark') } }))
      .use([idempotent({ store, operation: 'pay', key: () => 1 }), locked({ store, key: 'k' })]).handler(async () => ++runs)
    export const told = handler({}, {}).catch(String).then(() => { isBroken = false; return handler({}, {}) })`
  using _ = vi.spyOn(process, 'emitWarning').mockReturnValue()
  expect(await toldBy(contents)).toBe(1)
})

test('a large result is stored where import() does not work, as in a snapshot or a cache of bytecode', async () => {
  const contents = `import { withIdempotency } from 'alonce'; import { memoryStore } from 'alonce/memory'
    const options = { store: memoryStore(), operation: 'pay', key: 1 }
    export const told = withIdempotency(options, () => 'a'.repeat(5000)).then(() => withIdempotency(options, () => 'ran again'))`
  expect(await toldBy(contents)).toBe('a'.repeat(5000))
})

test('locks on DynamoDB bring no code for idempotency', async () => {
  const { gzipped, files } = await bundled(
    `export { makeLocked } from 'alonce'; export { dynamodbLockStore } from 'alonce/dynamodb'`,
  )
  expect(gzipped).toBeLessThanOrEqual(33_100)
  expect(files.filter((file) => /^idempotency\/|records\/operation|dynamodb\/(operation|large)/.test(file))).toEqual([])
})
