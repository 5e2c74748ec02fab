import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { onceKey } from '../../lib/idempotency/key.ts'
import { acquireLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { LockRecord, OnceRecord } from '../../lib/records/record.ts'
import { dynamodbMissing, testTable } from '../support/dynamodb-table.ts'
import { Cli, completedFor, heldFor, PROGRAM, runningFor } from './command-line.ts'

/**
 * Runs each command of the page's `console` blocks in a shell, in order, and compares the output. To update the page:
 * `ALONCE_UPDATE_DOCS=1 npx vitest run test/cli/documented.test.ts`
 */
const PAGE = join(import.meta.dirname, '../../docs/operate/command-line.md')
const TABLE = 'shop-locks'
const MINUTE = 60_000
const ago = (minutes: number): number => Date.now() - minutes * MINUTE

interface Step {
  readonly command: string
  readonly output: string
}

const page = readFileSync(PAGE, 'utf8')
const steps: readonly Step[] = [...page.matchAll(/^```console\n([\s\S]*?)^```$/gm)].flatMap(([, block = '']) =>
  [...block.matchAll(/^\$ (.*)\n((?:(?!\$ ).*\n)*)/gm)].map(([, command = '', output = '']) => ({ command, output })),
)

/** Replaces everything that differs between runs. */
const normalized = (text: string): string =>
  text
    .replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, '<time>')
    .replace(/\d\d:\d\d:\d\d/g, '<clock>')
    .replace(/\d{13}/g, '<fence>')
    .replace(/\b[0-9a-f]{8}\b/g, '<owner>')
    .replace(/\b(\d+|less than 1) (ms|s|min|h|d)\b/g, '<span>')
    .replace(/[\d.]+ read units?/g, '<units>')
    .replace(/--from [\w-]+/g, '--from <position>')
    .replace(/Node [\d.]+/g, 'Node <version>')
    .replace(/ {2,}/g, '  ')

describe.skipIf(dynamodbMissing)('docs/operate/command-line.md', () => {
  const bin = mkdtempSync(join(tmpdir(), 'alonce-bin-'))
  afterAll(() => rmSync(bin, { recursive: true, force: true }))
  let cli: Cli
  beforeAll(async () => {
    // npm installs a link to the file, too.
    symlinkSync(PROGRAM, join(bin, 'alonce'))
    await testTable() // waits for DynamoDB Local
    cli = new Cli(PROGRAM, TABLE, 'default')
  })

  test('shows the real output of each command', async () => {
    expect(steps.length).toBeGreaterThan(10)
    const actual: Step[] = []
    for (const { command } of steps) {
      actual.push({ command, output: await (command.startsWith('alonce watch') ? outputOfWatch(command) : outputOf(command)) })
      if (command === 'alonce table create') await writeRecords()
    }
    if (process.env['ALONCE_UPDATE_DOCS']) return writeFileSync(PAGE, updated(actual))
    const shown = (all: readonly Step[]): object => all.map(({ command, output }) => ({ command, output: normalized(output) }))
    expect(shown(steps)).toEqual(shown(actual))
  })

  async function writeRecords(): Promise<void> {
    const lock = (name: string | [string, number], record: LockRecord, minutes: number): Promise<void> =>
      cli.write(lockKey(name), { ...record, holder: record.holder && { ...record.holder, sinceMs: ago(minutes) } })
    const once = (operation: string, key: string, record: OnceRecord, minutes: number): Promise<void> =>
      cli.write(onceKey(operation, { key }), { ...record, sinceMs: ago(minutes) })
    await lock(['account', 7], heldFor(9.5 * MINUTE, 'settlement-7f', 'a'), 12.5)
    await lock(['account', 8], heldFor(4.5 * MINUTE, 'settlement-2c', 'b'), 3.5)
    await lock('report', heldFor(-3.5 * MINUTE, 'batch-3', 'c'), 44.5)
    await once('charge', 'pay-1', completedFor(1410 * MINUTE, '{"chargeId":"ch_1"}'), 30.5)
    await once('charge', 'pay-2', runningFor(5.5 * MINUTE, { owner: 'd', label: 'req-81', attempt: 2 }), 2.5)
    await once('refund', 'pay-3', runningFor(-90 * MINUTE, { owner: 'e', label: 'req-79', hold: true }), 95)
  }

  const start = (command: string) => {
    const env = { ...cli.env, PATH: `${bin}:${cli.env['PATH']}` }
    return spawn('/bin/sh', ['-c', command], { env, stdio: ['ignore', 'pipe', 'pipe'] })
  }

  /** Standard output and standard error together, as on a terminal. */
  async function outputOf(command: string): Promise<string> {
    const child = start(`exec 2>&1; ${command}`)
    let output = ''
    child.stdout.on('data', (data: Buffer) => {
      output += String(data)
    })
    await once(child, 'close')
    return output
  }

  async function outputOfWatch(command: string): Promise<string> {
    const child = start(`exec ${command}`)
    let output = ''
    const next = async (word: string): Promise<void> => {
      while (!output.includes(word)) output += String((await once(child.stdout, 'data'))[0])
    }
    await next('absent')
    const lock = await acquireLock({ store: cli.store, key: 'nightly', label: 'batch-7' })
    await next('held')
    await lock.release()
    await next('free')
    child.kill('SIGINT')
    await once(child, 'close')
    return output
  }

  function updated(actual: readonly Step[]): string {
    let index = 0
    return page.replace(/^```console\n([\s\S]*?)^```$/gm, (_, block: string) => {
      const count = [...block.matchAll(/^\$ /gm)].length
      const lines = actual.slice(index, index + count).map(({ command, output }) => `$ ${command}\n${output}`)
      index += count
      return `\`\`\`console\n${lines.join('')}\`\`\``
    })
  }
})
