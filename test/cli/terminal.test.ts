import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { afterEach, describe, expect, test, vi } from 'vitest'
import type { CliHost } from '../../lib/cli/host.ts'
import { alonce } from '../../lib/cli/program.ts'
import { onceKey } from '../../lib/idempotency/key.ts'
import { acquireLock, type Lock, withIdempotency } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import { dynamodbMissing } from '../support/dynamodb-table.ts'
import { type Cli, completedFor, heldFor, newCli, PROGRAM, Running, runningFor } from './command-line.ts'
import { gateway } from './gateway.ts'

const HOUR = 3_600_000

/** A terminal with a user who gives this answer to each question. */
function terminal(cli: Cli, answer: string | (() => Promise<string>), env: NodeJS.ProcessEnv = {}) {
  const printed = { out: '', err: '', questions: [] as string[] }
  const output = (stream: 'out' | 'err'): CliHost['out'] => ({
    isTTY: true,
    write: (text) => {
      printed[stream] += text
    },
  })
  const host: CliHost = {
    env: { ...cli.env, ...env },
    out: output('out'),
    err: output('err'),
    ask: async (question) => {
      printed.questions.push(question)
      return typeof answer === 'string' ? answer : answer()
    },
    user: 'ann@desk',
    label: 'desk pid 1',
    stateFolder: join(tmpdir(), 'alonce-none'),
    versions: { alonce: '0.0.0', node: process.versions.node },
    onSignals: () => () => undefined,
  }
  for (const [name, value] of Object.entries(cli.env)) if (name.startsWith('AWS_')) vi.stubEnv(name, value)
  const type = (...args: string[]): Promise<number> => alonce([...args, '--namespace', cli.namespace], host)
  return { printed, type }
}

afterEach(() => {
  vi.unstubAllEnvs()
})

describe.skipIf(dynamodbMissing)('at a terminal', () => {
  test('alonce break shows the record and asks for confirmation', async () => {
    const cli = await newCli()
    await cli.write('lock/job', heldFor(HOUR, 'batch-3'))
    const refused = terminal(cli, 'n')
    expect(await refused.type('break', 'job', '--reason', 'hung')).toBe(1)
    expect(refused.printed.err).toContain('batch-3')
    expect(refused.printed.questions).toEqual([expect.stringMatching(/^Break this lock\? .*keeps running.*\[y\/N\] $/)])
    expect(await cli.store.read(lockKey('job'))).toMatchObject({ holder: { label: 'batch-3' } })
    const confirmed = terminal(cli, ' Yes ')
    expect(await confirmed.type('break', 'job', '--reason', 'hung')).toBe(0)
    expect(await cli.store.read(lockKey('job'))).toMatchObject({ intervention: { by: 'ann@desk', reason: 'hung' } })
  })

  test.each([
    ['completed', completedFor, 'completed'],
    ['renewed', runningFor, 'in-progress'],
  ])('a confirmation does not forget an operation that was %s after the question', async (_, changedFor, status) => {
    const cli = await newCli()
    const key = onceKey('refund', { key: 'r-1' })
    await cli.write(key, runningFor(-HOUR, { hold: true }))
    const { type } = terminal(cli, () => cli.write(key, changedFor(HOUR)).then(() => 'y'))
    expect(await type('forget', 'refund', 'r-1', '--reason', 'never arrived')).toBe(4)
    expect(await cli.store.read(key)).toMatchObject({ status })
  })

  test.each([[['forget']], [['settle', '--again', '--error', '{"name":"Expired"}']]])(
    'a confirmation of %j does not undo what a colleague has settled after the question',
    async (command) => {
      const cli = await newCli()
      const options = { store: cli.store, operation: 'pay', key: 'p1', onError: 'store' } as const
      const pay = () => withIdempotency(options, () => Promise.reject(new Error('Declined')))
      await expect(pay()).rejects.toThrow('Declined')
      const correct = () => cli.run('settle', 'pay', 'p1', '--again', '--result', '"paid"', '--reason', 'it was', '--yes')
      expect(await terminal(cli, () => correct().then(() => 'y')).type(...command, 'pay', 'p1', '--reason', 'x')).toBe(4)
      expect(await pay()).toBe('paid')
    },
  )

  test('a confirmation does not break the lock of a holder that came after the question', async () => {
    const cli = await newCli()
    const first = await acquireLock({ store: cli.store, key: 'job' })
    let second: Lock | undefined
    const { type } = terminal(cli, async () => {
      await first.release()
      second = await acquireLock({ store: cli.store, key: 'job' })
      return 'y'
    })
    expect(await type('break', 'job', '--reason', 'hung')).toBe(4)
    expect(await cli.store.read(lockKey('job'))).toMatchObject({ holder: { owner: second?.owner }, intervention: undefined })
    await second?.release()
  })

  test('states have colors, unless NO_COLOR or --no-color is set', async () => {
    const cli = await newCli()
    await cli.write('lock/job', heldFor(HOUR))
    const [plain, asked, colored] = [terminal(cli, '', { NO_COLOR: '1' }), terminal(cli, ''), terminal(cli, '')]
    await plain.type('ls')
    await asked.type('ls', '--no-color')
    await colored.type('ls')
    expect(colored.printed.out).toContain('\u001b[32mheld\u001b[0m')
    expect([plain.printed.out, asked.printed.out].join()).not.toContain('\u001b')
  })
})

describe('wrong use', () => {
  const folders: string[] = []
  afterEach(() => {
    for (const folder of folders.splice(0)) rmSync(folder, { recursive: true, force: true })
  })

  test('without the AWS SDK, a message says what to install, and --version works', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'alonce-bare-'))
    folders.push(folder)
    cpSync(dirname(PROGRAM), folder, { recursive: true })
    writeFileSync(
      join(folder, 'package.json'),
      '{"name":"alonce","version":"1.2.3","type":"module","exports":{"./package.json":"./package.json"}}',
    )
    const run = (...args: string[]) => new Running(join(folder, 'alonce.js'), args, { PATH: process.env['PATH'] }).ended()
    expect(await run('ls', '--table', 'records')).toEqual({
      status: 2,
      out: '',
      err: 'alonce: Option "--table" is a DynamoDB table, and the AWS SDK is not installed here. Run: npm install @aws-sdk/client-dynamodb (CONFIG_INVALID)\n',
    })
    expect(await run('--version')).toEqual({ status: 0, out: '1.2.3\n', err: '' })
  })

  test('a Node that is too old is refused, by serve too', async () => {
    const env = { PATH: process.env['PATH'], NODE_OPTIONS: '--import=data:text/javascript,Map.prototype.getOrInsert=undefined' }
    const data = mkdtempSync(join(tmpdir(), 'alonce-old-'))
    folders.push(data)
    const ended = await new Running(PROGRAM, ['serve', '--data', data, '--listen', '127.0.0.1:0'], env).ended()
    expect(ended).toMatchObject({ status: 2, err: expect.stringContaining('Take 26 or later') })
  })

  test.each([
    ['the table is missing', ['ls'], 2, /ALONCE_TABLE/],
    ['O11 the table’s name is wrong', ['ls', '--table', 'x'], 2, /^alonce: Option --table must be the name/],
    ['the command is unknown', ['lsd'], 2, /unknown command 'lsd'/],
    ['the option is unknown', ['ls', '--tabel', 'x'], 2, /Did you mean --table/],
    ['a number is out of bounds', ['ls', '--limit', '1001'], 2, /whole number from 1 to 1000/],
    ['a duration has no unit', ['run', 'x', '--wait', '30', '--', 'true'], 2, /with its unit/],
    ['a lease is too short for DynamoDB', ['run', 'x', '--lease', '1s', '--', 'true'], 2, /from 3000 ms/],
    ['the command to run is missing', ['run', 'x'], 2, /missing required argument 'command'/],
  ])('%s: a message, and status 2', async (_what, args, expected, message) => {
    const { status, err } = await new Running(PROGRAM, args, { PATH: process.env['PATH'] }).ended()
    expect({ status, err }).toEqual({ status: expected, err: expect.stringMatching(message) })
    expect(err).not.toMatch(/^\s+at /m)
  })

  test('O8 run names a refused connection, too', async () => {
    const env = { PATH: process.env['PATH'], AWS_REGION: 'us-east-1', AWS_ACCESS_KEY_ID: 'x', AWS_SECRET_ACCESS_KEY: 'y' }
    const args = ['run', 'job', '--table', 'records', '--endpoint', 'http://127.0.0.1:9', '--', 'true']
    const { status, err } = await new Running(PROGRAM, args, env).ended()
    expect({ status, err }).toEqual({ status: 1, err: expect.stringMatching(/^alonce: 127.0.0.1:9 refused the connection/) })
  })

  test.skipIf(dynamodbMissing).each([
    ['run', ['job', '--', 'true']],
    ['break', ['job', '--reason', 'stuck', '--yes']],
  ])('O8 %s names a refused connection after its first read, too', async (command, args) => {
    const cli = await newCli()
    await cli.write('lock/job', heldFor(-60_000))
    const { endpoint } = await gateway({ answers: 1 })
    const { status, err } = await cli.run(command, '--endpoint', endpoint, ...args)
    expect({ status, err }).toEqual({
      status: 1,
      err: expect.stringMatching(/^alonce: 127.0.0.1:\d+ refused the connection\. Check/),
    })
  })

  test('--json prints errors as JSON, and ALONCE_DEBUG prints stacks', async () => {
    const run = (env: NodeJS.ProcessEnv, ...args: string[]) => new Running(PROGRAM, args, env).ended()
    const nowhere = { PATH: process.env['PATH'], AWS_REGION: 'us-east-1', AWS_ACCESS_KEY_ID: 'x', AWS_SECRET_ACCESS_KEY: 'y' }
    const address = ['--table', 'records', '--endpoint', 'http://127.0.0.1:9']
    const { status, err } = await run({ ...nowhere, ALONCE_DEBUG: '1' }, 'get', 'lock/x', ...address)
    expect(status).toBe(1)
    expect(err).toMatch(/^alonce: 127.0.0.1:9 refused the connection.*\(STORE_UNAVAILABLE\)\nAlonceStoreUnavailable: .*\n {4}at /)
    expect(err).toContain('ECONNREFUSED')
    const json = await run({}, 'get', 'lock/x', '--json')
    expect(JSON.parse(json.err)).toEqual({ error: { code: 'CONFIG_INVALID', message: expect.stringContaining('ALONCE_TABLE') } })
    const mistyped = await run({}, 'get', 'x', '--json', '--tabel', 'records')
    expect(mistyped.status).toBe(2)
    expect(JSON.parse(mistyped.err)).toEqual({ error: { code: 'USAGE', message: expect.stringContaining("'--tabel'") } })
  })
})
