import { spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { constants, readFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { describe, expect, test } from 'vitest'
import { withoutEchoes } from '../../lib/cli/run.ts'
import { acquireLock } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { LockRecord } from '../../lib/records/record.ts'
import { dynamodbMissing } from '../support/dynamodb-table.ts'
import { World } from '../support/world.ts'
import { type Cli, FENCE, heldFor, newCli, until } from './command-line.ts'
import { gateway } from './gateway.ts'

/**
 * With real processes and signals. The processes that a command starts share its standard output, so `ended()` waits for all of them.
 */
const HOUR = 3_600_000
/** In the middle of a minute, so that the output does not depend on a few seconds. */
const MINUTES_59 = 59.5 * 60_000
const JOB = lockKey('job')

const stateOf = async (cli: Cli): Promise<LockRecord | undefined> => (await cli.store.read(JOB)) as LockRecord | undefined
/** Only SIGKILL ends it and the processes that it starts. */
const STUBBORN = 'trap "" TERM INT HUP; sleep 0.2; echo up; sleep 60 & wait; sleep 60'

describe.skipIf(dynamodbMissing).concurrent('alonce run', () => {
  test("runs a command with the lock, passes the fence, and ends with the command's status", async () => {
    const cli = await newCli()
    const { status, out } = await cli.run('run', 'job', '--', 'sh', '-c', 'echo $ALONCE_LOCK $ALONCE_FENCE; exit 7')
    const record = await stateOf(cli)
    expect({ status, out }).toEqual({ status: 7, out: `job ${record?.fence}\n` })
    expect(record?.holder).toBeUndefined()
    expect(record?.tombstone).toMatchObject({ reason: undefined })
  })

  test.each([
    ['a signal ended the command: 128 plus its number', ['sh', '-c', 'kill -KILL $$'], 137, /^$/],
    ['the command does not exist: 127', ['no-such-command'], 127, /was not found/],
    ['a job that ends with 127 is not told as one that has not run', ['sh', '-c', 'exit 127'], 127, /^$/],
    ['the command can’t be executed: 126', [import.meta.filename], 126, /can't be executed/],
  ])('%s', async (_what, command, expected, told) => {
    const cli = await newCli()
    const { status, err } = await cli.run('run', 'job', '--', ...command)
    expect(status).toBe(expected)
    expect(err).toMatch(told)
    expect((await stateOf(cli))?.holder).toBeUndefined()
  })

  test('a name that it can’t take is told as a mistake, not as an outage', async () => {
    const ended = await (await newCli()).run('run', 'account/=07', '--', 'true')
    expect(ended).toMatchObject({ status: 2, err: expect.stringContaining('structured part') })
  })

  test('an empty name, as of a variable that is not set, is told as that', async () => {
    const ended = await (await newCli()).run('run', '', '--', 'echo', 'ran')
    expect(ended).toMatchObject({ status: 2, out: '', err: expect.stringContaining('name is empty') })
  })

  test('does not run the command while the lock is held: status 3, or 0 with --on-held skip', async () => {
    const cli = await newCli()
    await cli.write('lock/job', heldFor(MINUTES_59, 'batch-3'))
    const [held, skipped] = await Promise.all([
      cli.run('run', 'job', '--', 'echo', 'ran'),
      cli.run('run', 'job', '--on-held', 'skip', '--', 'echo', 'ran'),
    ])
    expect(held).toMatchObject({ status: 3, out: '' })
    expect(held.err).toContain(`alonce: The lock job is held by "batch-3" (fence ${FENCE}). Its lease ends in 59 min`)
    expect(skipped).toMatchObject({ status: 0, out: '', err: held.err })
  })

  test('runs a short job again that starts a moment later, also with --on-held skip', async () => {
    const cli = await newCli()
    const start = async () => (await cli.run('run', 'job', '--on-held', 'skip', '--', 'echo', 'ran')).out
    expect([await start(), await start()]).toEqual(['ran\n', 'ran\n'])
  })

  test('waits for the lock with --wait', async () => {
    const cli = await newCli()
    const lock = await acquireLock({ store: cli.store, key: 'job' })
    const waiting = cli.start('run', 'job', '--wait', '1m', '--fair', '--', 'echo', 'ran')
    await until(async () => (await stateOf(cli))?.queue?.length === 1)
    expect(waiting.out).toBe('')
    await lock.release()
    expect(await waiting.ended()).toMatchObject({ status: 0, out: 'ran\n' })
  })

  test('L21 SIGTERM during the wait: it leaves the queue and ends at once', async () => {
    const cli = await newCli()
    await cli.write('lock/job', heldFor(HOUR))
    const waiting = cli.start('run', 'job', '--wait', '1h', '--fair', '--', 'echo', 'ran')
    await until(async () => (await stateOf(cli))?.queue?.length === 1)
    waiting.signal('SIGTERM')
    expect(await waiting.ended()).toMatchObject({ status: 143, out: '' })
    expect((await stateOf(cli))?.queue).toEqual([])
  })

  test('L21 SIGTERM while the command runs: it stops the command, then releases the lock', async () => {
    const cli = await newCli()
    const running = cli.start('run', 'job', '--', 'sh', '-c', 'echo up; sleep 60')
    await running.prints(/up/)
    running.signal('SIGTERM')
    expect(await running.ended()).toMatchObject({ status: 143 })
    expect(await stateOf(cli)).toMatchObject({ holder: undefined, tombstone: { reason: undefined } })
  })

  test.skipIf(process.platform !== 'linux').each(['SIGTERM', 'SIGKILL'] as const)(
    'L21 %s also stops a step that timeout(1) has put into a group of its own (Linux only)',
    async (signal) => {
      const cli = await newCli()
      const running = cli.start(
        'run',
        'job',
        '--grace',
        '1s',
        '--',
        'sh',
        '-c',
        'timeout 60 sh -c "sleep 1; echo up; sleep 30; echo paid"; true',
      )
      await running.prints(/up/)
      running.signal(signal)
      expect((await running.ended()).out).toBe('up\n')
    },
  )

  test('L21 it keeps the lock while each step starts the next one and ends', async () => {
    const cli = await newCli()
    const chain =
      'step() { sleep 0.005; if [ $1 -gt 0 ]; then step $(($1 - 1)) & else sleep 2; kill -0 $PPID && echo held; fi; }; step 200'
    expect(await cli.run('run', 'job', '--', 'sh', '-c', chain)).toMatchObject({ status: 0, out: 'held\n' })
  })

  test('a command that handles SIGTERM determines the status', async () => {
    const cli = await newCli()
    const command = 'trap "echo tidied up; exit 0" TERM; echo up; while :; do sleep 0.05; done'
    const running = cli.start('run', 'job', '--', 'sh', '-c', command)
    await running.prints(/up/)
    running.signal('SIGTERM')
    expect(await running.ended()).toMatchObject({ status: 0, out: 'up\ntidied up\n' })
  })

  test('L21 a step gets SIGTERM too, though its script traps it', async () => {
    const script = `trap : TERM; sh -c 'trap "echo drained; exit" TERM; echo up; while :; do sleep 0.1; done'; true`
    const running = (await newCli()).start('run', 'job', '--grace', '1h', '--', 'sh', '-c', script)
    await running.prints(/up/)
    running.signal('SIGTERM')
    expect((await running.ended()).out).toBe('up\ndrained\n')
  })

  test('a command that does not stop is killed after the grace, with its whole group, and at once at the second signal', async () => {
    const cli = await newCli()
    const running = cli.start('run', 'job', '--grace', '300ms', '--', 'sh', '-c', STUBBORN)
    await running.prints(/up/)
    running.signal('SIGTERM')
    expect(await running.ended()).toMatchObject({ status: 137 })
    const again = cli.start('run', 'job', '--grace', '1h', '--', 'sh', '-c', STUBBORN)
    await again.prints(/up/)
    again.signal('SIGINT')
    again.signal('SIGTERM')
    expect(await again.ended()).toMatchObject({ status: 137 })
    expect((await stateOf(cli))?.holder).toBeUndefined()
  })

  test('one Ctrl-C that arrives twice, as under npm, counts once', async () => {
    const world = new World()
    const heard: string[] = []
    const signal = withoutEchoes(world.client().clock, (name) => heard.push(name))
    signal('SIGINT')
    await world.advance(20)
    signal('SIGINT')
    signal('SIGTERM')
    await world.advance(500)
    signal('SIGINT')
    expect(heard).toEqual(['SIGINT', 'SIGTERM', 'SIGINT'])
  })

  test('L1 when the lock is broken, it stops the command: status 5', async () => {
    const cli = await newCli()
    const running = cli.start('run', 'job', '--lease', '9s', '--grace', '300ms', '--', 'sh', '-c', STUBBORN)
    await running.prints(/up/)
    expect((await cli.run('break', 'job', '--reason', 'test', '--yes')).status).toBe(0)
    const { status, err } = await running.ended()
    expect({ status, err }).toEqual({ status: 5, err: expect.stringContaining('The command was stopped.') })
  })

  test('L1 a break that only the release finds is told, and the status stays that of the command', async () => {
    const cli = await newCli()
    const running = cli.start('run', 'job', '--lease', '10m', '--', 'sh', '-c', 'trap "exit 7" TERM; echo up; sleep 60 & wait')
    await running.prints(/up/)
    expect((await cli.run('break', 'job', '--reason', 'test', '--yes')).status).toBe(0)
    running.signal('SIGTERM')
    expect(await running.ended()).toMatchObject({ status: 7, err: expect.stringContaining('was lost since its last renewal') })
  })

  test('it keeps the lock for what the command has left running, and through Ctrl-Z', async () => {
    const cli = await newCli()
    const command = '(while kill -0 $$ 2>/dev/null; do sleep 0.05; done; echo left; sleep 60) & exit 7'
    const running = cli.start('run', 'job', '--grace', '300ms', '--', 'sh', '-c', command)
    await running.prints(/left/)
    expect((await cli.run('run', 'job', '--', 'true')).status).toBe(3)
    running.signal('SIGTSTP')
    running.signal('SIGTTIN')
    running.signal('SIGTTOU')
    expect((await cli.run('run', 'job', '--', 'true')).status).toBe(3)
    running.signal('SIGTERM')
    // A word about it could meet a full pipe, and stop the renewals.
    expect(await running.ended()).toMatchObject({ status: 7, err: '' })
    expect((await stateOf(cli))?.holder).toBeUndefined()
  })

  test.each(['USR1', 'USR2'] as const)('SIG%s goes to the command alone, and opens no debugger', async (signal) => {
    const cli = await newCli()
    // The signal may come before the first wait, or end it. Had it reached the sleep, both would end.
    const command = `trap "echo reopened" ${signal}; sleep 60 & echo up; wait $!; wait $!`
    const running = cli.start('run', 'job', '--', 'sh', '-c', command)
    await running.prints(/up/)
    running.signal(`SIG${signal}`)
    await running.prints(/reopened/)
    expect((await cli.run('run', 'job', '--', 'true')).status).toBe(3)
    running.signal('SIGTERM')
    expect(await running.ended()).toMatchObject({ status: 143, err: '' })
  })

  test('a URL with a password in the place of a name is refused, and neither shown nor stored', async () => {
    const cli = await newCli()
    const url = 'postgres://shop:hunter2@db/shop'
    for (const args of [
      ['get', url],
      ['get', url, 'pay-1'],
      ['ls', url],
      ['get', 'postgres://db/shop?password=hunter2'],
      ['get', 'postgres://shop:hunter2/x@db'],
      ['get', 'raft://hunter2@db'],
      ['get', 'redis://hunter2@db'],
      ['run', url, '--', 'true'],
    ]) {
      const { status, out, err } = await cli.run(...args)
      expect({ status, err }, args[0]).toEqual({ status: 2, err: expect.stringContaining('--store') })
      expect(out + err).not.toContain('hunter2')
    }
    for (const name of ['https://example.com:8443/@ann', 'vacuum-postgres://app@db/shop', 'draft://ann@example.com'])
      expect((await cli.run('run', name, '--', 'true')).status, name).toBe(0)
  })

  test.each([
    ['after a signal that its step ignores, as pm2 does', 'wait $!', 'SIGINT'],
    ['when the script has ended before its step', 'true', undefined],
  ] as const)('L12 the job is stopped if the whole tree of processes is killed %s', async (_when, end, signal) => {
    const cli = await newCli()
    const step = '(trap "" INT; echo "up $PPID"; sleep 60; echo survived) &'
    const running = cli.start('run', 'job', '--grace', '1h', '--', 'sh', '-c', `${step} ${end}`)
    const [, pid = ''] = await running.prints(/up (\d+)/)
    if (signal) running.signal(signal)
    // Then the tree is this one process.
    await expect.poll(() => spawnSync('pgrep', ['-P', pid]).status).toBe(1)
    running.signal('SIGKILL')
    expect((await running.ended()).out).not.toContain('survived')
  })

  // Needs /proc.
  test.skipIf(process.platform !== 'linux')('its guard gets no TMOUT, after which bash would stop a healthy job', async () => {
    const cli = await newCli()
    cli.env['TMOUT'] = '900'
    const { out } = await cli.run('run', 'job', '--', 'sh', '-c', 'cat /proc/$(pgrep -o -P $PPID)/environ')
    expect(out).toContain('PATH=')
    expect(out).not.toContain('TMOUT')
  })

  test('O8 it gives up on a server that takes the connection and says nothing', async () => {
    const cli = await newCli()
    await using silent = createServer((socket) => socket.resume().on('error', () => undefined)).listen(0, '127.0.0.1')
    await once(silent, 'listening')
    cli.env['AWS_ENDPOINT_URL_DYNAMODB'] = `http://127.0.0.1:${(silent.address() as AddressInfo).port}`
    cli.env['AWS_MAX_ATTEMPTS'] = '1'
    expect(await cli.run('run', 'job', '--', 'true')).toMatchObject({ status: 1, err: expect.stringContaining('in time') })
  })

  test('L20 cut off from the store, it gives no grace beyond the lease: status 5', async () => {
    const cli = await newCli()
    const line = await gateway({})
    cli.env['AWS_ENDPOINT_URL_DYNAMODB'] = line.endpoint
    const running = cli.start('run', 'job', '--lease', '4s', '--grace', '1h', '--', 'sh', '-c', STUBBORN)
    await running.prints(/up/)
    line.close()
    expect(await running.ended()).toMatchObject({ status: 5, err: expect.stringContaining('The command was stopped.') })
  })

  test('L17 it renews the lock while the command runs', async () => {
    const cli = await newCli()
    const running = cli.start('run', 'job', '--lease', '6s', '--grace', '0s', '--', 'sh', '-c', 'echo up; sleep 7')
    await running.prints(/up/)
    const first = (await stateOf(cli))?.holder?.expiresAtMs ?? 0
    await until(async () => ((await stateOf(cli))?.holder?.expiresAtMs ?? 0) > first + 1500)
    expect((await running.ended()).status).toBe(0)
    expect((await stateOf(cli))?.holder).toBeUndefined()
  })

  // Its flags are in /proc.
  test.skipIf(process.platform !== 'linux')(
    'a run that waits leaves its output blocking: a job that shares it would fail with EAGAIN',
    async () => {
      const cli = await newCli()
      await cli.write(JOB, heldFor(HOUR))
      const waiting = cli.start('run', 'job', '--wait', '1h', '--fair', '--', 'true')
      await until(async () => (await stateOf(cli))?.queue?.length === 1)
      const flagsOf = (fd: number) => /flags:\s+(\d+)/.exec(readFileSync(`/proc/${waiting.child.pid}/fdinfo/${fd}`, 'utf8'))?.[1]
      expect([1, 2].map((fd) => Number(`0o${flagsOf(fd)}`) & constants.O_NONBLOCK)).toEqual([0, 0])
      waiting.signal('SIGTERM')
      await waiting.ended()
    },
  )

  test('L12 when it is killed, the command is stopped, and the lock is free after its lease', async () => {
    const cli = await newCli()
    const killed = cli.start('run', 'job', '--lease', '4s', '--grace', '1h', '--', 'sh', '-c', STUBBORN)
    await killed.prints(/up/)
    const before = await stateOf(cli)
    killed.signal('SIGKILL')
    await killed.ended()
    expect((await stateOf(cli))?.holder?.owner).toBe(before?.holder?.owner)
    const { status, out } = await cli.run('run', 'job', '--wait', '30s', '--', 'sh', '-c', 'echo $ALONCE_FENCE')
    expect(status).toBe(0)
    expect(Number(out)).toBeGreaterThan(before?.fence ?? Number.POSITIVE_INFINITY)
  })

  test('L1 frozen past its lease, it stops the command as soon as it continues: status 5', async () => {
    const cli = await newCli()
    const frozen = cli.start('run', 'job', '--lease', '3s', '--grace', '300ms', '--', 'sh', '-c', STUBBORN)
    await frozen.prints(/up/)
    frozen.signal('SIGSTOP')
    expect((await cli.run('run', 'job', '--wait', '30s', '--', 'echo', 'taken over')).out).toBe('taken over\n')
    frozen.signal('SIGCONT')
    expect(await frozen.ended()).toMatchObject({ status: 5, err: expect.stringContaining('The command was stopped.') })
  })
})
