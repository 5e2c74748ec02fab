import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { canonicalJson } from '../../lib/idempotency/key.ts'
import { snapshotOf } from '../../lib/idempotency/transact.ts'

test.each([
  ['key', 'canonicalJson'],
  ['transact', 'snapshotOf'],
])('500 KB of a client’s numbered members do not end the process, and the payments in it: %s', async (file, name) => {
  const program = `
    import { ${name} } from '${new URL(`../../lib/idempotency/${file}.ts`, import.meta.url)}'
    ${name}(JSON.parse('[' + Array(50_000).fill('{"999":0}') + ']'))
    console.log('alive')`
  const args = ['--max-old-space-size=96', '--input-type=module', '-e', program]
  expect((await promisify(execFile)(process.execPath, args)).stdout).toBe('alive\n')
})

test.each(['{"9":1,"10":2,"a":3}', '{"7":1,"1073741824":2,"__proto__":3}'])('%s keeps its members and their order', (json) => {
  expect(canonicalJson(JSON.parse(json))).toBe(json)
  expect(Object.entries(snapshotOf(JSON.parse(json)))).toEqual(Object.entries(JSON.parse(json)))
})
