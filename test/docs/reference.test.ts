import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { runInNewContext } from 'node:vm'
import { AlonceError, type ErrorCode, type EventName, type IdempotencyOptions, type WithLockOptions } from 'alonce'
import type { BatchOptions } from 'alonce/batch'
import type { DynamoDBStoreOptions } from 'alonce/dynamodb'
import type { HttpIdempotencyOptions } from 'alonce/http'
import { memoryStore } from 'alonce/memory'
import { powertoolsEvents } from 'alonce/powertools'
import type { QuorumStoreOptions } from 'alonce/quorum'
import type { RaftStoreOptions } from 'alonce/raft'
import type { RedisStoreOptions } from 'alonce/redis'
import type { SqliteStoreOptions } from 'alonce/sqlite'
import { describe, expect, test, vi } from 'vitest'
import { figure } from '../../bench/statistics.ts'
import { EVENT_NAMES } from '../../dev/event-lines.ts'
import { emit } from '../../lib/events.ts'
import type { WithIdempotencyOptions } from '../../lib/idempotency/once.ts'
import { planOf } from '../../lib/idempotency/options.ts'
import { lockSettings } from '../../lib/lock/options.ts'
import { batchSettings } from '../../lib/middleware/batch/options.ts'
import { httpSettings } from '../../lib/middleware/http/options.ts'
import { dynamodbOptions } from '../../lib/stores/dynamodb/options.ts'

/** The reference pages say what the code says: the compiler finds a name that is missing in a list here, the tests one that is missing there. */
type NameOf<T> = T extends unknown ? keyof T : never
type Names<T, Without = never> = { readonly [name in Exclude<NameOf<T>, Without>]-?: true }
type Row = readonly [name: string, ...cells: string[]]

const store = memoryStore()

describe('docs/reference/options.md', () => {
  test('has every option of operations, with its default', () => {
    const names: Names<WithIdempotencyOptions> = {
      store: true,
      operation: true,
      key: true,
      scope: true,
      onMissingKey: true,
      fingerprint: true,
      fingerprintVersion: true,
      storeWhen: true,
      isRefusal: true,
      retainMs: true,
      waitMs: true,
      signal: true,
      leaseMs: true,
      timeoutMs: true,
      onError: true,
      onCrash: true,
      onUnstorable: true,
      onStoreUnavailable: true,
      codec: true,
      predecessor: true,
      traceparent: true,
      label: true,
      onEvent: true,
      context: true,
    }
    const plan = planOf({ store, operation: 'o', key: () => 'k' })
    const onCrash = plan.hold ? 'hold' : 'retry'
    const defaults = { ...plan, onError: plan.onError(new Error('any')), onCrash, codec: undefined }
    expectDocumented(rowsOf('options.md', 'Operations'), names, defaults)
  })

  test('has every option of locks, with its default', () => {
    const names: Names<WithLockOptions> = {
      store: true,
      key: true,
      keys: true,
      mode: true,
      limit: true,
      weight: true,
      waitMs: true,
      fair: true,
      signal: true,
      leaseMs: true,
      timeoutMs: true,
      onHeld: true,
      onStoreUnavailable: true,
      label: true,
      onEvent: true,
      context: true,
    }
    const settings = lockSettings({ store, key: 'k' }, 'withLock')
    const { share } = lockSettings({ store, key: 'k', limit: 2 }, 'withLock')
    const mode = settings.share ? 'shared' : 'exclusive'
    expectDocumented(rowsOf('options.md', 'Locks'), names, { ...settings, mode, weight: share?.weight })
  })

  test('has every option that batches have besides', () => {
    const names: Names<BatchOptions<unknown>, NameOf<IdempotencyOptions>> = {
      concurrency: true,
      minRemainingMs: true,
      onRecordFailure: true,
    }
    expectDocumented(rowsOf('options.md', 'Batches'), names, batchSettings({ store, operation: 'o', key: () => 'k' }))
  })

  test('has every option that HTTP has besides', () => {
    const names: Names<HttpIdempotencyOptions<unknown>, Exclude<NameOf<IdempotencyOptions>, 'fingerprint' | 'storeWhen'>> = {
      header: true,
      methods: true,
      fingerprint: true,
      storeWhen: true,
      omitHeaders: true,
      statuses: true,
      documentationUrl: true,
    }
    const { header, methods, statuses } = httpSettings({ store, operation: 'o' })
    expectDocumented(rowsOf('options.md', 'HTTP'), names, { header, methods: [...methods], statuses })
  })
})

test('docs/reference/stores.md has every option of the DynamoDB store, with its default', () => {
  const names: Names<DynamoDBStoreOptions> = {
    tableName: true,
    namespace: true,
    client: true,
    clientConfig: true,
    clockGuardMs: true,
    requestTimeoutMs: true,
    totalTimeoutMs: true,
    maxAttempts: true,
    warmUp: true,
    runtime: true,
  }
  // Made when they are needed, or the environment's.
  const notPlain = { clientConfig: undefined, runtime: undefined, warmUp: undefined }
  expectDocumented(rowsOf('stores.md', 'DynamoDB'), names, { ...dynamodbOptions({ tableName: 'alonce' }), ...notPlain })
})

test('docs/reference/stores.md has every option of the quorum', () => {
  const names: Names<QuorumStoreOptions> = { keepMs: true, requestTimeoutMs: true, totalTimeoutMs: true, runtime: true }
  expectDocumented(rowsOf('stores.md', 'Quorum'), names, { requestTimeoutMs: 1000, totalTimeoutMs: 5000 })
})

test('docs/reference/stores.md has every option of the SQLite, the Redis and the Raft store, with its default', () => {
  const shared = { requestTimeoutMs: true, totalTimeoutMs: true, runtime: true } as const
  const defaults = { requestTimeoutMs: 1000, totalTimeoutMs: 3000 }
  const sqlite: Names<SqliteStoreOptions> = { path: true, ...shared }
  expectDocumented(rowsOf('stores.md', 'SQLite'), sqlite, defaults)
  const raft: Names<RaftStoreOptions> = { servers: true, secret: true, tls: true, ...shared }
  expectDocumented(rowsOf('stores.md', 'Raft'), raft, defaults)
  const redis: Names<RedisStoreOptions> = { client: true, prefix: true, ...shared }
  expectDocumented(rowsOf('stores.md', 'Redis'), redis, { ...defaults, prefix: 'alonce:' })
})

/** What is needed of `Results`, whose own types need the packages that the bench installs. */
interface BenchResults {
  readonly costs: readonly Of<{ readonly case: string; readonly writeUnits: number; readonly readUnits: number }>[]
  readonly cpu: readonly Of<{ readonly ratio: { readonly median: number } }>[]
  readonly imports: readonly { readonly name: string; readonly ms: { readonly median: number } }[]
  readonly bundles: readonly { readonly name: string; readonly gzipped: number }[]
  readonly faults: readonly Of<{ readonly kind: string; readonly verdict: string }>[]
}
type Of<T> = T & { readonly product: string }

test('README.md has the figures of the bench', () => {
  const read = (path: string): string => readFileSync(join(import.meta.dirname, '../..', path), 'utf8')
  const results = JSON.parse(read('docs/background/benchmarks/results.json')) as BenchResults
  const { costs, cpu, imports, bundles, faults } = results
  const both = (of: (product: string, title: string) => string): string =>
    `${of('alonce', 'Alonce')} | ${of('powertools', 'Powertools')}`
  const units = (product: string): string => {
    const replay = costs.find((cost) => cost.product === product && cost.case === 'replay, 100 KB result')
    return replay?.readUnits ? `${replay.writeUnits} write + ${replay.readUnits} read units` : `${replay?.writeUnits} write units`
  }
  const importOf = (title: string) =>
    imports.find(({ name }) => name.startsWith(title === 'Alonce' ? 'alonce + alonce/middy' : title))
  const handled = (product: string): string => {
    const own = faults.filter((fault) => fault.kind === 'idempotency' && fault.product === product)
    return `${own.filter(({ verdict }) => verdict === 'right').length} of ${own.length}`
  }
  const rows = [
    both(units),
    both((product) => figure(cpu.find((found) => found.product === product)?.ratio.median ?? Number.NaN)),
    both((_, title) => `${figure(importOf(title)?.ms.median ?? Number.NaN)} ms`),
    both(
      (_, title) => `${figure((bundles.find(({ name }) => name === `${title}: idempotency`)?.gzipped ?? Number.NaN) / 1000)} KB`,
    ),
    both(handled),
  ]
  const [, table = ''] = /\| Alonce \| Powertools \|\n.*\n((?:\|.*\n)+)/.exec(read('README.md')) ?? []
  expect(
    table
      .trim()
      .split('\n')
      .map((row) => row.replace(/^\| [^|]* \| | \|$/g, '')),
  ).toEqual(rows)
})

test('docs/reference/errors.md has every code, with its status', () => {
  const codes: { readonly [code in ErrorCode]: true } = {
    LOCK_HELD: true,
    IN_PROGRESS: true,
    KEY_MISSING: true,
    KEY_INVALID: true,
    FINGERPRINT_MISMATCH: true,
    LEASE_LOST: true,
    LEASE_EXPIRED: true,
    LEASE_ENDED: true,
    HELD_BY_CALLER: true,
    OUTCOME_UNCERTAIN: true,
    RESULT_TOO_LARGE: true,
    RESULT_NOT_SERIALIZABLE: true,
    TRANSACTION_REFUSED: true,
    STORE_UNAVAILABLE: true,
    STORE_NOT_FOUND: true,
    STORE_DENIED: true,
    STORE_SCHEMA: true,
    RECORD_UNREADABLE: true,
    CONFIG_INVALID: true,
  }
  const documented = rowsOf('errors.md', 'Errors').map(([code, status]) => [code, Number(status)])
  const actual = Object.keys(codes).map((code) => [code, new AlonceError(code as ErrorCode, '').statusCode])
  expect(documented.sort()).toEqual(actual.sort())
})

test('docs/reference/events.md has every event, with its level, and marks those that are printed', () => {
  const documented = ['Of locks and operations', 'Of locks', 'Of operations'].flatMap((section) =>
    rowsOf('events.md', section).map(([event, level]) => `${event}: ${level}`),
  )
  const actual = EVENT_NAMES.map((event) => `${event}${isPrinted(event) ? ' !' : ''}: ${levelOf(event)}`)
  expect(documented.sort()).toEqual(actual.sort())
})

/** The rows of the first table under a heading, without Markdown's marks around names: `` `lost` **!** `` is `lost !`. */
function rowsOf(page: string, heading: string): readonly Row[] {
  const text = readFileSync(join(import.meta.dirname, '../../docs/reference', page), 'utf8')
  const [, section = ''] = text.split(new RegExp(`^#+ ${heading}$`, 'm'))
  const [, , ...rows] = (/(?:^\|.*\n)+/m.exec(section)?.[0] ?? '').trim().split('\n')
  expect(rows.length, `${page}, ${heading}`).toBeGreaterThan(0)
  return rows.map((row) => {
    const [name = '', ...cells] = row.slice(2, -2).split(' | ')
    return [name.replace(/[`*]/g, ''), ...cells]
  })
}

/** A default that is a plain value stands there as code. Words stand for what can't be written so, or for nothing. */
function expectDocumented(rows: readonly Row[], names: object, defaults: object): void {
  expect(rows.map(([name]) => name).sort()).toEqual(Object.keys(names).sort())
  const optional = rows.filter(([, byDefault]) => byDefault !== 'required')
  const documented = optional.map(([name, byDefault = '']) => [name, codeIn(byDefault)])
  const actual = optional.map(([name]) => [name, plain((defaults as { readonly [name: string]: unknown })[name])])
  expect(Object.fromEntries(documented)).toEqual(Object.fromEntries(actual))
}

/** `` `5_000` `` and `` `['POST']` `` as values; words: `undefined`. */
function codeIn(cell: string): unknown {
  const code = /^`([^`]+)`/.exec(cell)?.[1]
  return code === undefined ? undefined : runInNewContext(`(${code})`)
}

const plain = (value: unknown): unknown => (typeof value === 'function' ? undefined : value)

const event = (name: EventName) => ({ event: name, kind: 'lock', store: 'memory', key: 'lock/a' }) as const

function isPrinted(name: EventName): boolean {
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => undefined)
  emit(event(name), undefined)
  const { length } = warn.mock.calls
  warn.mockRestore()
  return length > 0
}

function levelOf(name: EventName): string {
  const levels: string[] = []
  const log = (level: string) => () => levels.push(level)
  powertoolsEvents({ logger: { debug: log('debug'), info: log('info'), warn: log('warn') } })(event(name))
  return levels.join()
}
