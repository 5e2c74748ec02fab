import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { describe, expect, test, vi } from 'vitest'
import type { Command, SendOptions } from '../../lib/records/command.ts'
import type { AlonceRecord } from '../../lib/records/record.ts'
import { DAY_MS } from '../../lib/records/time.ts'
import { memoryStore } from '../../lib/stores/memory.ts'
import { type Row, type Rows, rowStore } from '../../lib/stores/rows/index.ts'
import type { Store } from '../../lib/stores/store.ts'
import { type ConformanceOptions, type StoreUnderTest, storeConformance, Wire } from '../../lib/testing/index.ts'
import { MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

test.each([
  ['inject', 'drop-response'],
  ['inject', 'drop-answer', 'complete'],
  ['cut', 'drop'],
  ['hold', 'begin'],
  ['capture', 'begin'],
])('a wire refuses what is misspelt: %s(%s)', (method, ...args) => {
  expect(() => Object(new Wire())[method](...args)).toThrow(`not ${args.at(-1)}.`)
})

test('the suite runs under node:test as it does under vitest', { tags: 'slow' }, async () => {
  const file = join(import.meta.dirname, 'under-node-test.process.ts')
  const { NODE_OPTIONS: _, NODE_TEST_CONTEXT: __, ...env } = process.env
  const { stdout } = await promisify(execFile)(process.execPath, ['--test', '--test-reporter=tap', file], { env })
  expect(stdout).toMatch(/^# fail 0$/m)
  expect(Number(/^# pass (\d+)$/m.exec(stdout)?.[1])).toBeGreaterThan(50)
  expect(Number(/^# skipped (\d+)$/m.exec(stdout)?.[1])).toBeGreaterThan(8)
})

describe('the suite itself', () => {
  const found = (options: Omit<ConformanceOptions, 'describe' | 'it'>, subject: StoreUnderTest) => {
    const titles: string[] = []
    const skipped: string[] = []
    const bodies: (() => Promise<void>)[] = []
    const define = Object.assign(
      (title: string, body: () => Promise<void>) => {
        titles.push(title)
        bodies.push(body)
      },
      { skip: (title: string) => skipped.push(title) },
    )
    storeConformance('any', async () => subject, { describe: (_title, body) => body(), it: define, ...options })
    return { titles, skipped, bodies }
  }
  const world = new World()
  const plain: StoreUnderTest = {
    connect: () => ({ store: memoryStore({ runtime: world.client() }) }),
    run: (work) => world.run(work),
  }

  test('a skip carries its reason', () => {
    const { titles, skipped } = found({ skip: { time: 'it keeps real time', counters: 'it keeps real time' } }, plain)
    expect(skipped.length).toBeGreaterThan(8)
    expect(skipped.every((title) => title.endsWith('(skipped: it keeps real time)'))).toBe(true)
    expect(titles.length).toBeGreaterThan(50)
  })

  test('of twenty who join, one may be told to ask anew, as on a slow machine', async () => {
    const inner = memoryStore({ runtime: world.client() })
    const execute = vi.spyOn(inner, 'execute').mockResolvedValueOnce({ outcome: 'stale' })
    const { titles, bodies } = found({}, { ...plain, connect: () => ({ store: inner }) })
    await bodies[titles.findIndex((title) => title.includes('twenty who join'))]?.()
    expect(execute.mock.calls.filter(([command]) => command.type === 'lock.acquire')).toHaveLength(21)
  })

  test('one store object for all clients is refused: its calls take turns, and no race would reach the database', async () => {
    const store = Object.assign(memoryStore({ runtime: world.client() }), { name: 'mysql' })
    const { bodies } = found({}, { ...plain, connect: () => ({ store }) })
    await expect(bodies[0]?.()).rejects.toThrow('a new store')
  })

  test('a store that can’t move time and doesn’t say why is told so', async () => {
    const { bodies } = found({}, plain)
    const ends = await Promise.allSettled(bodies.map((body) => body()))
    const reasons = ends.filter((end) => end.status === 'rejected').map((end) => String(end.reason))
    expect(reasons).toContain('Error: Give the suite "advance", or say in skip.time why that can\'t be.')
  })
})

/** Stores with the bugs that published libraries have: a suite that passes them would be worth nothing. */
const broken: readonly { readonly bug: string; readonly breaks: (inner: Store) => Store }[] = [
  {
    bug: 'answers a re-sent acquire as if it were another’s',
    breaks: (inner) => ({ ...bare(inner), execute: (command, options) => inner.execute(renamed(command, options), options) }),
  },
  ...Object.entries({
    'ignores the case of keys': (key: string) => key.toLowerCase(),
    'ignores the accents of keys': (key: string) => key.normalize('NFD').replace(/\p{M}/gu, ''),
    'keeps keys in Latin-1': (key: string) => key.replace(/[^ -ÿ]/g, '?'),
    'cuts the longest keys off': (key: string) => key.slice(0, 1024),
    'normalises keys': (key: string) => key.normalize(),
    'decodes keys as a URL': decodeURIComponent,
    'cuts keys off': (key: string) => key.slice(0, 255),
  }).map(([bug, changed]) => ({
    bug,
    breaks: (inner: Store): Store => ({
      ...bare(inner),
      execute: (command, options) => inner.execute({ ...command, key: changed(command.key) }, options),
      read: (key, options) => inner.read(changed(key) as never, options),
    }),
  })),
  {
    bug: 'forgets when a command was first sent',
    breaks: (inner) => ({
      ...bare(inner),
      execute: (command, options) => inner.execute(command, { ...options, firstSentAtMs: undefined }),
    }),
  },
  {
    bug: 'forgets that a command was sent before',
    breaks: (inner) => ({ ...bare(inner), execute: (command, options) => inner.execute(command, { ...options, resent: false }) }),
  },
  {
    bug: 'lets anybody release and complete',
    breaks: (inner) => ({
      ...bare(inner),
      execute: async (command, options) => {
        const record = await inner.read(command.key)
        const owner = record?.kind === 'lock' ? record.holder?.owner : record?.owner
        const theirs = command.type === 'lock.release' || command.type === 'once.complete'
        return inner.execute(theirs && owner ? { ...command, owner } : command, options)
      },
    }),
  },
  {
    bug: 'reads what was, not what is',
    breaks: (inner) => {
      const seen = new Map<string, AlonceRecord | undefined>()
      return { ...bare(inner), read: async (key) => seen.get(key) ?? seen.set(key, await inner.read(key)).get(key) }
    },
  },
]

const bare = (inner: Store): Store => ({
  name: inner.name,
  capabilities: inner.capabilities,
  runtime: inner.runtime,
  execute: (command, options) => inner.execute(command, options),
  read: (key, options) => inner.read(key, options),
  now: () => inner.now(),
})

const renamed = <C extends Command>(command: C, options?: SendOptions): C =>
  command.type === 'lock.acquire' && options?.resent ? { ...command, owner: `${command.owner}-again` } : command

/** The titles of the cases that fail. */
async function failuresOf(open: (world: World) => StoreUnderTest): Promise<string[]> {
  const failures: string[] = []
  const bodies: [string, () => Promise<void>][] = []
  const it = (title: string, body: () => Promise<void>): unknown => bodies.push([title, body])
  const opened = async (): Promise<StoreUnderTest> => {
    const world = new World()
    return { advance: (ms) => world.advance(ms), run: (work) => world.run(work), ...open(world) }
  }
  storeConformance('broken', opened, { describe: (_title, body) => body(), it, skip: { counters: 'it has no transactions' } })
  for (const [title, body] of bodies) await body().catch(() => failures.push(title))
  return failures
}

test.each(broken)('negative control: a store that $bug does not pass', async ({ breaks }) => {
  const failures = await failuresOf((world) => {
    const inner = memoryStore({ runtime: world.client() })
    return { connect: () => ({ store: breaks(inner) }), remove: async (key) => inner.delete(key) }
  })
  expect(failures).not.toEqual([])
})

type Purging = (next: Row, before: Row | undefined) => number | undefined

const purgedAt =
  (when: Purging) =>
  (world: World): StoreUnderTest => {
    const rows = new MemoryRows(() => world.now)
    const swap: Rows['swap'] = (key, version, next) => rows.swap(key, version, { ...next, purgeAtMs: when(next, rows.peek(key)) })
    return {
      connect: () => ({ store: rowStore({ name: 'rows', load: (key) => rows.load(key), swap }, { runtime: world.client() }) }),
      advance: (ms) => world.advance(ms).then(() => void rows.purge(1000)),
      remove: async (key) => rows.delete(key),
    }
  }

test('rows that are purged when they are told to pass', async () => {
  expect(await failuresOf(purgedAt((next) => next.purgeAtMs))).toEqual([])
})

test.each<[string, Purging]>([
  ['skip a column that is undefined', (next, before) => next.purgeAtMs ?? before?.purgeAtMs],
  ['set the time at the insert only', (next, before) => (before ?? next).purgeAtMs],
  ['take never for 30 days', (next) => next.purgeAtMs ?? next.version + 30 * DAY_MS],
  ['keep a result for a week at most', (next) => next.purgeAtMs && next.version + 7 * DAY_MS],
])('negative control: rows that %s do not pass', async (_, when) => {
  expect(await failuresOf(purgedAt(when))).not.toEqual([])
})
