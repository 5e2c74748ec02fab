import { execFileSync, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { mutate, sourceOf } from '../mutants/mutant.ts'
import { Leases } from './leases.ts'
import { mutants } from './mutants.ts'
import { runWorld } from './world.ts'

const isLong = process.env['ALONCE_LONG'] === '1'
const root = join(import.meta.dirname, '../..')
/** Twice as many are run. */
const SEEDS = isLong ? 2000 : 30

describe('simulated worlds', () => {
  test('the same seed gives the same run, to the byte', { tags: 'slow' }, async () => {
    let lines = 0
    for (const seed of [3, 25, 108, 142, 160]) {
      const first = await runWorld({ seed, trace: true })
      const second = await runWorld({ seed, trace: true })
      lines += first.lines.length
      expect(second.lines).toEqual(first.lines)
      expect(second).toEqual(first)
    }
    // A group of one has few events; not all of these seeds may be such groups.
    expect(lines).toBeGreaterThan(1000)
  })

  test.each([18_513, 22_776])('seed %i: two removed members do not name each other as the leader for ever', async (seed) => {
    expect((await runWorld({ seed })).problem).toBeUndefined()
  })

  test('seed 76254: one member serves among six that are no members', async () => {
    expect((await runWorld({ seed: 76_254 })).problem).toBeUndefined()
  })

  test('no violation with the first seeds, and with others that change with every commit', async () => {
    const events = { seeds: 0, elections: 0, operations: 0, installed: 0, dead: 0 }
    for (const seed of [...from(1), ...from(seedOfCommit())]) {
      const report = await runWorld({ seed })
      expect(report.problem, `npm run simulate -- --seed ${seed}`).toBeUndefined()
      events.seeds++
      events.elections += report.counts['elections'] ?? 0
      events.operations += report.counts['operations'] ?? 0
      events.installed += report.counts['snapshots installed'] ?? 0
      events.dead += report.counts['dead disks'] ?? 0
    }
    // Worlds in which nothing happens would pass too.
    expect(events.elections).toBeGreaterThan(2 * events.seeds)
    expect(events.operations).toBeGreaterThan(20 * events.seeds)
    expect(events.installed).toBeGreaterThan(events.seeds / 4)
    expect(events.dead).toBeGreaterThan(events.seeds / 20)
  })
})

const from = (first: number): readonly number[] => Array.from({ length: SEEDS }, (_, i) => first + i)

function seedOfCommit(): number {
  const commit = execFileSync('git', ['rev-parse', 'HEAD'], { cwd: root, encoding: 'utf8' })
  return 1_000_000 + (Number.parseInt(commit.slice(0, 7), 16) % 1_000_000_000)
}

describe('the checks', () => {
  test('V5 find two owners that hold the same lock in their view', () => {
    const leases = new Leases()
    expect(leases.granted({ key: 'l', owner: 'a', fence: 1, asked: 0, since: 5, until: 100 }, 5)).toBeUndefined()
    expect(leases.granted({ key: 'l', owner: 'b', fence: 2, asked: 50, since: 99, until: 150 }, 99)).toContain('while a holds it')
    leases.left('l', 'a', 99)
    expect(leases.granted({ key: 'l', owner: 'b', fence: 2, asked: 99, since: 100, until: 150 }, 100)).toBeUndefined()
    leases.left('l', 'b', 101)
    expect(leases.granted({ key: 'l', owner: 'c', fence: 2, asked: 102, since: 103, until: 200 }, 103)).toContain('after 2')
  })
})

/** Found by different checks: disks, votes, commits, reads, refusals, histories. */
const FOUND_SOON: readonly string[] = [
  'acknowledges entries before they are durable',
  'votes twice in a term',
  'accepts half of the votes as a majority',
  'answers reads before it has committed in its term',
  'reports pending commands as not executed when it gives up on them',
  'reports a snapshot as installed before the state is restored',
  'executes commands again after a snapshot that has their records',
  'sets a clock back by a read that tells the last stamp',
]

describe('planted bugs', () => {
  test('there are at least thirty, each with its own name and place', () => {
    expect(new Set(mutants.map(({ name }) => name)).size).toBe(mutants.length)
    expect(mutants.length).toBeGreaterThanOrEqual(30)
    for (const mutant of mutants) expect(mutate(mutant, sourceOf(mutant))).not.toBe(sourceOf(mutant))
  })

  test('some that are found quickly are found', { tags: 'slow' }, () => {
    const args = ['--mutants', '--seeds', '20', '--json', ...FOUND_SOON]
    const run = spawnSync(process.execPath, [join(root, 'scripts/simulate.ts'), ...args], { encoding: 'utf8' })
    const found = (JSON.parse(run.stdout) as readonly { name: string; problem?: string }[]).filter(({ problem }) => problem)
    expect(found.map(({ name }) => name).toSorted()).toEqual(FOUND_SOON.toSorted())
    expect(run.status).toBe(0)
  })

  test('a run that finds one is shrunk, and the command that replays it is printed', () => {
    const args = ['--planted', 'acknowledges entries before they are durable', '--seeds', '20']
    const run = spawnSync(process.execPath, [join(root, 'scripts/simulate.ts'), ...args], { encoding: 'utf8' })
    expect(run.stdout).toContain('acknowledges')
    expect(run.stdout).toMatch(/Shrunk in \d+ runs to \d+ faults/)
    expect(run.stdout).toMatch(/npm run simulate -- --seed \d+ --keep \S+ --until \d+ --trace/)
    expect(run.status).toBe(1)
  })
})
