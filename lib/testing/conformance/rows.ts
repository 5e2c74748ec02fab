import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { DAY_MS, MAX_RETAIN_MS } from '../../records/time.ts'
import { sleep, systemRuntime } from '../../runtime.ts'
import type { Guard, NextRow, Rows } from '../../stores/rows/rows.ts'
import type { ConformanceOptions } from './trial.ts'

const { clock, random, timer } = systemRuntime

const HOUR_MS = 3_600_000
/** Clocks of Windows tick every 16 ms. */
const SLACK_MS = 25
/** All checkpoints of an operation, in base64, and its head. */
const LARGEST_BODY = 11_300_000

interface RowTrial {
  readonly rows: Rows
  readonly key: string
  /** The `n`th row of the key. */
  row(n: number, changes?: Partial<NextRow>): NextRow
  /** Puts it in the place of the one before, and tells whether the rows say that they have. */
  write(n: number, changes?: Partial<NextRow>): Promise<boolean>
}

const CASES: { readonly [title: string]: (trial: RowTrial) => Promise<void> } = {
  'the time is told in epoch milliseconds, and not rounded': async ({ rows, key, row }) => {
    const looks: { readonly least: number; readonly most: number }[] = []
    for (let n = 0; n < 8; n++) {
      const sentMs = clock.monotonic()
      const { now } = await (n % 2 ? rows.load(key) : rows.swap(key, undefined, row(n)))
      assert(
        Math.abs(now.earliest - clock.wall()) < HOUR_MS / 2,
        `${now.earliest} is not now in epoch milliseconds. Check the time zone, and both clocks.`,
      )
      looks.push({ least: now.earliest - clock.monotonic(), most: now.latest - sentMs })
      await sleep(timer, SLACK_MS)
    }
    // One distance between the two clocks must fit all looks.
    const offMs = Math.max(...looks.map(({ least }) => least)) - Math.min(...looks.map(({ most }) => most))
    assert(offMs <= SLACK_MS, `The clock is ${Math.round(offMs)} ms off. If it counts whole seconds, add 999 to "latest".`)
  },
  'a swap after its untilMs is refused': async ({ rows, key, write }) => {
    for (const n of [0, 1]) {
      const { now } = await rows.load(key)
      assert(!(await write(n, { untilMs: Math.floor(now.earliest) - 1000 })), 'a late swap was applied')
      assert(await write(n), 'a swap in time was refused')
    }
  },
  'a swap that finds its own row written by another is not applied': async ({ write }) => {
    for (const n of [0, 1]) assert.deepEqual([await write(n), await write(n)], [true, false])
  },
  'a swap that expects a later version, as after a failover, is not applied': async ({ write }) => {
    assert.deepEqual([await write(0), await write(2)], [true, false])
  },
  'a swap that expects a row that is gone, as after a purge, is not applied': async ({ write }) => {
    assert.deepEqual([await write(1), await write(0)], [false, true])
  },
  'of twenty swaps at once, one is applied': async ({ rows, key, write }) => {
    for (let n = 0; n < 5; n++) {
      const bodies = Array.from({ length: 20 }, (_, writer) => `writer ${writer}`)
      const applied = await Promise.all(bodies.map((body) => write(n, { body })))
      assert.deepEqual(
        bodies.filter((_, writer) => applied[writer]),
        [(await rows.load(key)).row?.body],
      )
    }
  },
  'each swap writes its purgeAtMs, also undefined': async ({ rows, key, row, write }) => {
    const longestMs = Math.min(MAX_RETAIN_MS, rows.maxRetainMs ?? MAX_RETAIN_MS) + DAY_MS
    for (const [n, ms] of [undefined, DAY_MS, longestMs, undefined, DAY_MS].entries()) {
      const purgeAtMs = ms && row(n).untilMs + ms
      await write(n, { purgeAtMs })
      await rows.purge?.(1000)
      const kept = ((await rows.load(key)).row ?? assert.fail(`A row with purgeAtMs ${purgeAtMs} is gone already`)).purgeAtMs
      // It may be rounded up.
      assert(purgeAtMs ? Number(kept) >= purgeAtMs : kept === undefined, `purgeAtMs is ${kept}, not ${purgeAtMs}`)
    }
  },
  'keys that differ in any part are different rows': async ({ rows, key, row }) => {
    for (const other of [`a/${key}`, `b/${key}`, `b/${key}/c`, `b/${key}_c`])
      assert((await rows.swap(other, undefined, row(0))).applied, `${other} is taken for another key`)
  },
  'a guard is ignored, or nothing is written without it': async ({ rows, key, row }) => {
    const guard = { key: `${key}/guard`, body: '{"id":"a b"}' }
    await rows.swap(guard.key, undefined, row(0, { body: guard.body }))
    // So a quorum finds out whether to send guards.
    if ((await rows.load(guard.key, guard)).guardBody !== guard.body) return
    const none = { ...guard, key: `${key}/none` }
    assert.equal((await rows.load(key, none)).guardBody, '', 'The body of a guard that is not there must be empty.')
    const outcomes: readonly (readonly [Guard, string, boolean])[] = [
      [none, '', false],
      [{ ...guard, body: '{"id":"a"}' }, guard.body, false],
      [guard, guard.body, true],
    ]
    // Rows may send the swaps of one moment together.
    for (const keys of [[key], [`${key}/a`, `${key}/b`]]) {
      for (const n of [0, 1]) {
        for (const [under, ...expected] of outcomes) {
          const answers = await Promise.all(
            keys.map((one) => rows.swap(one, n ? row(0).version : undefined, row(n, { guard: under }))),
          )
          for (const { guardBody, applied } of answers)
            assert.deepEqual([guardBody, applied], expected, 'A swap must tell its guard, and be applied only with it.')
        }
      }
    }
  },
  'a list tells the keys that were written, page by page': async ({ rows, key, row }) => {
    if (!rows.list) return
    const keys = [...'abcdefg', 'h'.repeat(1000)].map((end) => `${key}/${end}`)
    for (const one of [...keys, `${key}-other`]) await rows.swap(one, undefined, row(0))
    const listed = new Set<string>()
    let from: string | undefined
    // Pages are long among the keys of others, which Redis goes through too, and short among ours: rows are lost at their edges.
    for (let most = 1, isOver = false; !isOver; most = Math.min(2 * most, 1000)) {
      let page = await rows.list({ prefix: `${key}/`, from, most })
      if (page.rows.length > 2) {
        most = 1
        page = await rows.list({ prefix: `${key}/`, from, most })
      }
      for (const one of page.rows) listed.add(one.key)
      from = page.next
      isOver = from === undefined
    }
    assert.deepEqual([...listed].sort(), keys)
  },
  'a version is written as it is': async ({ rows, key, row, write }) => {
    const { version } = row(1000)
    await write(0)
    await write(1, { version })
    assert.equal((await rows.load(key)).row?.version, version)
  },
  'a purge spares the rows that are written meanwhile': async ({ rows, key, row }) => {
    for (let round = 0; round < 10 && rows.purge; round++) {
      const keys = Array.from({ length: 10 }, (_, n) => `${key}/${round}/${n}`)
      const due = row(0, { purgeAtMs: row(0).version - 48 * HOUR_MS })
      await Promise.all(keys.map((one) => rows.swap(one, undefined, due)))
      const revive = async (one: string) => ((await rows.swap(one, due.version, row(1))).applied === true ? [one] : [])
      // Either may fail, as the victim of a deadlock.
      const all = await Promise.allSettled([
        ...keys.slice(0, round).map(revive),
        rows.purge(1000).then(() => []),
        ...keys.slice(round).map(revive),
      ])
      const revived = all.flatMap((end) => (end.status === 'fulfilled' ? end.value : []))
      for (const seen of await Promise.all(revived.map((one) => rows.load(one))))
        assert(seen.row, 'A row in use was deleted. The deletion itself must check the time.')
    }
  },
  'the largest body is kept whole': async ({ rows, key, write }) => {
    const chars = Math.min(rows.maxBodyBytes ?? LARGEST_BODY, LARGEST_BODY)
    // Rows may compress.
    const body = randomBytes(chars).toString('base64').slice(0, chars)
    await write(0)
    await write(1, { body })
    assert((await rows.load(key)).row?.body === body, `${body.length} bytes were not kept. Name the limit in maxBodyBytes.`)
  },
}

/**
 * What `storeConformance` can't see of the `Rows` of one database: its clock, late and equal swaps, purges, the largest body. It
 * takes real time, and its rows are no records: give it a table that is only for tests. `open` is called for each case.
 *
 * @example
 * rowsConformance('my rows', () => new MysqlRows(pool), { describe, it })
 */
export function rowsConformance(
  name: string,
  open: () => Rows | Promise<Rows>,
  { describe, it }: Omit<ConformanceOptions, 'skip'>,
): void {
  describe(`${name}: the contract of rows`, () => {
    for (const [title, run] of Object.entries(CASES)) it(title, async () => run(await trialOf(await open())))
  })
}

async function trialOf(rows: Rows): Promise<RowTrial> {
  const key = `conformance/${random.id()}`
  const nowMs = Math.floor((await rows.load(key)).now.earliest)
  const row: RowTrial['row'] = (n, changes) => ({
    version: nowMs + n,
    body: `row ${n}`,
    purgeAtMs: nowMs + HOUR_MS + n,
    untilMs: nowMs + HOUR_MS,
    ...changes,
  })
  const write: RowTrial['write'] = async (n, changes) =>
    (await rows.swap(key, n === 0 ? undefined : row(n - 1).version, row(n, changes))).applied === true
  return { rows, key, row, write }
}
