import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { canonicalJson } from '../../lib/idempotency/key.ts'
import { snapshotOf } from '../../lib/idempotency/transact.ts'

const urlOf = (file: string): URL => new URL(`../../lib/${file}.ts`, import.meta.url)

/** A process that runs out of memory ends the other payments in it too. */
async function onSmallHeap(file: string, code: string): Promise<string> {
  const program = `import * as lib from '${urlOf(file)}'; ${code}; console.log('alive')`
  return (await promisify(execFile)(process.execPath, ['--max-old-space-size=96', '--input-type=module', '-e', program])).stdout
}

test.each([
  ['canonicalJson', 'idempotency/key'],
  ['snapshotOf', 'idempotency/transact'],
  ['powertoolsKey', 'integrations/powertools-reader'],
])('500 KB of a client’s numbered members do not fill the heap: %s', async (name, file) => {
  const payload = `JSON.parse('[' + Array(50_000).fill('{"999":0}') + ']')`
  const hashing = name === 'powertoolsKey' ? `{ keyPrefix: 'pay', hashFunction: 'md5' }` : ''
  expect(await onSmallHeap(file, `lib.${name}(${payload}, ${hashing})`)).toBe('alive\n')
})

test.each([
  'withLock({ store, key: at, label: body }, () => 1)',
  'withLock({ store, key: body.slice(0, 36) }, () => 1)',
  'withIdempotency({ store, operation: "pay", key: at }, () => Promise.reject({ name: body })).catch(() => 1)',
])('what a store remembers does not keep the whole body alive: %s', async (call) => {
  const code = `
    const store = (await import('${urlOf('stores/memory')}')).memoryStore()
    for (let at = 0; at < 400; at++) { const body = at + 'x'.repeat(500_000); await lib.${call} }`
  expect(await onSmallHeap('index', code)).toBe('alive\n')
})

test.each(['{"9":1,"10":2,"a":3}', '{"7":1,"1073741824":2,"__proto__":3}'])('%s keeps its members and their order', (json) => {
  expect(canonicalJson(JSON.parse(json))).toBe(json)
  expect(Object.entries(snapshotOf(JSON.parse(json)))).toEqual(Object.entries(JSON.parse(json)))
})
