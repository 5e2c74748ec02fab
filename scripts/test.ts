/**
 * `npm test`: what holds this repository to account within ten minutes, and a last line `N passed, N failed`.
 *
 * Arguments go on to vitest (`npm test -- test/lock`); `--long` (`npm run test:long`) multiplies storms and random runs; `--every-store`
 * (`npm run test:stores`) runs the scenarios on every store, and not on one of each kind. With either, or with `--all` (`npm run test:all`),
 * the tests with the tag `slow` run too.
 */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { dieTogether } from './die-together.ts'
import { javaVersion } from './dynamodb-local.ts'
import { missing } from './servers.ts'

interface Report {
  readonly testResults: readonly FileReport[]
}
interface FileReport {
  readonly name: string
  readonly status: string
  readonly assertionResults: readonly { readonly status: string }[]
}

const args = process.argv.slice(2)
const flags: Record<string, string> = { '--long': 'ALONCE_LONG', '--every-store': 'ALONCE_EVERY_STORE' }
const rest = args.filter((argument) => argument !== '--all' && !(argument in flags))
const withSlow = rest.length < args.length
const folder = mkdtempSync(join(tmpdir(), 'alonce-test-'))
const reportFile = join(folder, 'report.json')

const status = await vitest(withSlow ? rest : ['--tags-filter=!slow', ...rest])
const counts = count(readReport(), status)
rmSync(folder, { recursive: true, force: true })

const java = javaVersion()
if (java === undefined) {
  console.log(
    'DynamoDB Local needs Java 17 or later, and there is none: its tests did not run. Install one, e.g. apt-get install openjdk-17-jre-headless',
  )
}
for (const name of ['postgres', 'pgbouncer', 'redis', 'mariadb'] as const) {
  const reason = missing(name)
  if (reason !== undefined) console.log(`Tests on ${name} did not run: ${reason}`)
}
if (!withSlow) console.log('Tests with the tag "slow" did not run. Before a release, run: npm run test:all')
console.log(`${counts.passed} passed, ${counts.failed} failed${counts.skipped > 0 ? `, ${counts.skipped} skipped` : ''}`)
process.exitCode = counts.failed > 0 || counts.passed === 0 || java === undefined ? 1 : 0

async function vitest(more: readonly string[]): Promise<number> {
  const cli = join(import.meta.dirname, '../node_modules/vitest/vitest.mjs')
  const reporters = ['--reporter=default', '--reporter=json', `--outputFile.json=${reportFile}`]
  const set = args.flatMap((argument) => (flags[argument] === undefined ? [] : [[flags[argument], '1']]))
  const env = { ...process.env, ...Object.fromEntries(set) }
  // In a group of its own: with it ends whatever the tests have started, also when they are interrupted.
  const child = spawn(process.execPath, [cli, 'run', ...reporters, ...more], {
    stdio: ['ignore', 'inherit', 'inherit'],
    env,
    detached: true,
  })
  dieTogether(child, 'group')
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.on(signal, () => child.kill(signal))
  const [code] = (await once(child, 'exit')) as [number | null]
  endGroup(child)
  return code ?? 1
}

function endGroup({ pid }: ChildProcess): void {
  try {
    if (pid !== undefined) process.kill(-pid, 'SIGKILL')
  } catch {
    // Nothing is left of it.
  }
}

function readReport(): Report | undefined {
  try {
    return JSON.parse(readFileSync(reportFile, 'utf8')) as Report
  } catch {
    return undefined
  }
}

/** A file that fails to load has no tests to count: it is one failure. So is whatever else made vitest fail. */
function count(report: Report | undefined, exitCode: number): { passed: number; failed: number; skipped: number } {
  const files = report?.testResults ?? []
  const results = files.flatMap((file) => file.assertionResults)
  const of = (wanted: (status: string) => boolean): number => results.filter((result) => wanted(result.status)).length
  const broken = files.filter(
    (file) => file.status === 'failed' && !file.assertionResults.some((result) => result.status === 'failed'),
  )
  const failed = of((s) => s === 'failed') + broken.length
  return {
    passed: of((s) => s === 'passed'),
    failed: failed === 0 && exitCode !== 0 ? 1 : failed,
    skipped: of((s) => s !== 'passed' && s !== 'failed'),
  }
}
