import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { describe, expect, test } from 'vitest'
import { mutate, sourceOf } from '../../mutants/mutant.ts'
import { type Operation, problemIn } from './history.ts'
import { type Join, overlapsOf } from './leases.ts'
import { quorumMutants } from './mutants.ts'
import { runQuorum } from './world.ts'

const isLong = process.env['ALONCE_LONG'] === '1'
const SEEDS = isLong ? 50_000 : 1000

describe('simulated quorums', () => {
  test('the same seed gives the same run, to the byte', async () => {
    const lines: string[][] = [[], []]
    for (const one of lines) for (const seed of [1, 2, 3]) await runQuorum(seed, (line) => one.push(line))
    expect(lines[0]?.length).toBeGreaterThan(100)
    expect(lines[1]).toEqual(lines[0])
  })

  test('every history is linearizable', async () => {
    const totals: Record<string, number> = {}
    for (let seed = 1; seed <= SEEDS; seed++) {
      const { problem, counts } = await runQuorum(seed)
      expect(problem, `npm run simulate -- --quorum --seed ${seed} --trace`).toBeUndefined()
      for (const [what, times] of Object.entries(counts)) totals[what] = (totals[what] ?? 0) + times
    }
    // Worlds in which nothing happens would pass too.
    expect(totals['swaps: true']).toBeGreaterThan(5 * SEEDS)
    expect(totals['swaps: false']).toBeGreaterThan(SEEDS)
    for (const rare of [
      'swaps: unknown',
      'swaps without an answer',
      'crashes',
      'clients that were copied',
      'databases that lost their data',
      'names that led to two databases',
    ])
      expect(totals[rare], rare).toBeGreaterThan(SEEDS / 100)
  })
})

describe('the check', () => {
  const end = Number.POSITIVE_INFINITY
  const wrote = (id: string, over: string | null, [from, to]: readonly [number, number]): Operation => ({
    start: from,
    end: to,
    wrote: id,
    over,
    isSure: to < end,
  })
  const read = (value: string | null, start: number): Operation => ({ start, end: start + 1, read: value })

  test('finds a swap that did not see another one', () => {
    expect(problemIn([wrote('a', null, [0, 1]), wrote('b', 'a', [2, 3])], 100)).toBeUndefined()
    expect(problemIn([wrote('a', null, [0, 1]), wrote('b', 'a', [2, 3]), wrote('c', 'a', [4, 5])], 100)).toContain('both')
    expect(problemIn([wrote('a', null, [0, 1]), wrote('b', null, [2, 3])], 100)).toContain('over nothing')
  })

  test('finds a read of what is no longer there, and of nothing where there is something', () => {
    const writes = [wrote('a', null, [0, 1]), wrote('b', 'a', [2, 3])]
    expect(problemIn([...writes, read('b', 4)], 100)).toBeUndefined()
    expect(problemIn([...writes, read('a', 4)], 100)).toContain('not so at the time')
    expect(problemIn([...writes, read(null, 4)], 100)).toContain('nothing was found')
    expect(problemIn([...writes, read(null, 104)], 100)).toBeUndefined()
  })

  test('lets a swap whose outcome is unknown take effect late, or never', () => {
    const open = wrote('a', null, [0, end])
    expect(problemIn([open, read(null, 5)], 100)).toBeUndefined()
    expect(problemIn([open, read(null, 5), read('a', 10)], 100)).toBeUndefined()
    expect(problemIn([open, read('a', 5), read(null, 10)], 100)).toContain('nothing was found')
  })
})

describe('V5 leases on databases whose clocks are ten seconds apart', () => {
  test('nobody takes over while the holder may trust its lease, whichever two of three each of them hears', async () => {
    expect(await overlapsOf(100, 10_000)).toBe(0)
  })

  test('the control: they would if any one clock were taken for the time', { tags: 'slow' }, async () => {
    const anyClock: Join = (rows, random) => {
      const pick = async <A extends Awaited<ReturnType<typeof rows.load>>>(answer: Promise<A>): Promise<A> => {
        const { now, ...rest } = await answer
        const ms = random.pick([now.earliest, now.latest])
        return { ...rest, now: { earliest: ms, latest: ms } } as A
      }
      return { name: rows.name, load: (key) => pick(rows.load(key)), swap: (...swap) => pick(rows.swap(...swap)) }
    }
    expect(await overlapsOf(100, 10_000, anyClock)).toBeGreaterThan(20)
  })
})

/** Found within a few hundred seeds. */
const FOUND_SOON: readonly string[] = [
  'takes half of the members for a majority',
  'counts votes for a ballot, whatever their values',
  'accepts under a smaller ballot than was promised',
  'takes what members once said for an answer',
  'forgets a value only when its row is deleted',
  'a database that has lost its data is admitted at once',
]

describe('planted mistakes', () => {
  test('each has its own name and place', () => {
    expect(new Set(quorumMutants.map(({ name }) => name)).size).toBe(quorumMutants.length)
    for (const mutant of quorumMutants) expect(mutate(mutant, sourceOf(mutant))).not.toBe(sourceOf(mutant))
  })

  test('some that are found quickly are found', { tags: 'slow' }, () => {
    const script = join(import.meta.dirname, '../../../scripts/simulate.ts')
    const args = [script, '--quorum', '--mutants', '--seeds', '2000', '--json', ...FOUND_SOON]
    const run = spawnSync(process.execPath, args, { encoding: 'utf8' })
    const found = (JSON.parse(run.stdout) as readonly { name: string; problem?: string }[]).filter(({ problem }) => problem)
    expect(found.map(({ name }) => name).toSorted()).toEqual(FOUND_SOON.toSorted())
    expect(run.status).toBe(0)
  })
})
