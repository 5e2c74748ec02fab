import { once } from 'node:events'
import { expect, test } from 'vitest'
import { JAVA_MISSING, javaVersion } from '../../scripts/dynamodb-local.ts'
import { descendantsOf, isAlive } from '../support/descendants.ts'
import { demo, startDemo } from './run-demo.ts'

/** Few payments are enough: their faults hit between the charge and the completion. */
const SMALL = ['--payments', '6', '--seed', '20260115']

const onDynamodb = (...args: readonly string[]) => demo('--store', 'dynamodb-local', '--seed', '20260115', ...args)

test('functions/payments with faults: no double charges, and status 0', async () => {
  const { status, stdout, stderr, lastLine } = await demo(...SMALL)
  expect(stderr).toBe('')
  expect(lastLine).toBe('double charges: 0')
  expect(status).toBe(0)
  expect(stdout).toContain('npm run demo -- --payments 6 --seed 20260115')
  expect(stdout).toContain('npm run demo -- --store dynamodb-local (needs Java)')
  for (const word of ['KILLED', 'FROZEN', 'RESUMED', 'took-over']) expect(stdout).toContain(word)
})

test('The same code without Alonce and with the same faults: double charges, and status 1', { tags: 'slow' }, async () => {
  const { status, stdout, lastLine } = await demo('--unprotected', ...SMALL)
  expect(lastLine).toMatch(/^double charges: [1-9]\d*$/)
  expect(status).toBe(1)
  expect(stdout).toContain('CHARGED AGAIN')
})

test('--json prints only the summary', { tags: 'slow' }, async () => {
  const { status, stdout } = await demo('--json', '--payments', '2', '--seed', '1')
  expect(JSON.parse(stdout)).toMatchObject({
    store: 'sqlite',
    unprotected: false,
    seed: 1,
    payments: 2,
    charges: 2,
    doubleCharges: 0,
    missing: [],
    unanswered: [],
    contradicted: [],
    settled: true,
  })
  expect(status).toBe(0)
})

test('Wrong arguments: a message that explains them, and status 2', async () => {
  const { status, stdout, stderr } = await demo('--payments', 'many')
  expect(stderr).toContain('--payments must be a whole number from 1 to 500, not "many".')
  expect(stdout).toBe('')
  expect(status).toBe(2)
})

test('When the demo is interrupted, its workers end, also the frozen ones', { tags: 'slow' }, async () => {
  const child = startDemo('--payments', '20', '--seed', '20260115')
  let stdout = ''
  await new Promise<void>((frozen) => {
    child.stdout?.setEncoding('utf8').on('data', (text: string) => {
      stdout += text
      if (stdout.includes('FROZEN')) frozen()
    })
  })
  const workers = descendantsOf(child.pid ?? 0)
  expect(workers.length).toBeGreaterThanOrEqual(2)
  child.kill('SIGINT')
  const [status] = (await once(child, 'close')) as [number | null]
  expect(status).toBe(130)
  await expect.poll(() => workers.filter(isAlive)).toEqual([])
})

test('All functions on DynamoDB Local: no double charges, and status 0', { tags: 'slow' }, async ({ skip }) => {
  skip(javaVersion() === undefined, JAVA_MISSING)
  const { status, stdout, stderr, lastLine } = await onDynamodb('--payments', '3')
  expect(stderr).toBe('')
  expect(lastLine).toBe('double charges: 0')
  expect(status).toBe(0)
  for (const word of ['KILLED', 'took-over']) expect(stdout).toContain(word)
  expect(stdout).toContain('orders      KILLED')
  expect(stdout).toContain('orders      RESUMED')
  expect(stdout).toMatch(/^orders: 6 messages in \d+ deliveries, 6 bookings; double bookings: 0$/m)
  expect(stdout).toMatch(
    /^settlement: \d+ runs, [1-9]\d* skipped because another run held the lock, 1 refused because it was late; wrong settlements: 0$/m,
  )
})

test('Without Alonce on DynamoDB Local: double bookings and a wrong settlement', { tags: 'slow' }, async ({ skip }) => {
  skip(javaVersion() === undefined, JAVA_MISSING)
  const { status, stdout } = await onDynamodb('--unprotected', '--payments', '1')
  expect(stdout).toMatch(/double bookings: [1-9]\d*$/m)
  expect(stdout).toMatch(/wrong settlements: [1-9]\d*$/m)
  expect(status).toBe(1)
})
