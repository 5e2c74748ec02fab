import { spawnSync } from 'node:child_process'
import fs, { chmodSync, copyFileSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { afterAll, describe, expect, test, vi } from 'vitest'
import { AlonceError, acquireLock, type Store, withIdempotency } from '../../lib/index.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { LockRecord, RecordKey } from '../../lib/records/record.ts'
import { quorumRows, quorumStore } from '../../lib/stores/quorum/store.ts'
import { rowStore } from '../../lib/stores/rows/row-store.ts'
import { type SqliteRows, type SqliteStoreOptions, sqliteRows, sqliteStore } from '../../lib/stores/sqlite.ts'
import { FileRows } from '../../lib/stores/sqlite-rows.ts'
import { EVER, MemoryRows } from '../support/memory-rows.ts'
import { World } from '../support/world.ts'

const folder = mkdtempSync(join(tmpdir(), 'alonce-sqlite-'))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

const row = (version: number, more = {}) => ({ version, body: `{"é":${version}}`, purgeAtMs: undefined, ...more })

test('an operation that is done is done after a restart, too', async () => {
  const charge = async (): Promise<string> => {
    const store = sqliteStore({ path: join(folder, 'restart.db') })
    const charged = await withIdempotency({ store, operation: 'charge', key: 'p1' }, async () => Math.random().toString())
    await store.close()
    return charged
  }
  expect(await charge()).toBe(await charge())
})

test.each(['a file', 'a quorum of files'])(
  'V1 a loop of calls on %s lets the event loop turn: no lease would be renewed',
  async (kind) => {
    const files = [1, 2, 3].map((index) => sqliteRows({ path: join(folder, `${kind} ${index}.db`) }))
    const store = kind === 'a file' ? rowStore(files[0] as SqliteRows) : quorumStore(files)
    const turnsDuring = async (work: () => Promise<unknown>): Promise<boolean> => {
      let hasTurned = false
      setImmediate(() => {
        hasTurned = true
      })
      await work()
      return hasTurned
    }
    const pay = () => withIdempotency({ store, operation: 'import', key: 1 }, async () => 'done')
    const read = () => store.read(lockKey('k'))
    expect([await turnsDuring(pay), await turnsDuring(pay), await turnsDuring(read)]).toEqual([true, true, true])
    for (const file of files) file.close()
  },
)

/** A disk that takes so long for each commit. */
function onSlowDisk(database: DatabaseSync, commitMs: number) {
  const disk = { commits: 0 }
  const exec = (sql: string): void => {
    if (sql === 'COMMIT') disk.commits++
    database.exec(sql)
  }
  const file = { exec, prepare: (sql: string) => database.prepare(sql) as never, close: () => undefined }
  return { disk, rows: new FileRows(file, { wall: Date.now, monotonic: () => disk.commits * commitMs }) }
}

test('V1 on a quick disk no write waits for the next turn: code that blocks, or a kill, may come first', () => {
  using database = new DatabaseSync(':memory:')
  const { rows } = onSlowDisk(database, 2)
  for (let key = 0; key < 40; key++) void rows.swap(`${key}`, undefined, { ...row(1), untilMs: EVER })
  expect(database.prepare('SELECT * FROM alonce').all()).toHaveLength(40)
})

test('V1 a burst of results does not grow the log beyond its usual size: it would keep the room that the file needs', async () => {
  const path = join(folder, 'results.db')
  using database = new DatabaseSync(path)
  const { rows } = onSlowDisk(database, 1000)
  const result = { ...row(1), body: 'x'.repeat(40_000), untilMs: EVER }
  await Promise.all(Array.from({ length: 400 }, (_, key) => rows.swap(`${key}`, undefined, result)))
  expect(statSync(`${path}-wal`).size).toBeLessThan(6_000_000)
})

test('V1 nor does a burst of small writes, each to another page of a large file', async () => {
  const path = join(folder, 'pages.db')
  using database = new DatabaseSync(path)
  const { rows } = onSlowDisk(database, 1000)
  await rows.load('k')
  database.exec(`WITH RECURSIVE keys (key) AS (SELECT 0 UNION ALL SELECT key + 1 FROM keys LIMIT 8000)
    INSERT INTO alonce SELECT key, 1, hex(zeroblob(450)), NULL FROM keys`)
  await Promise.all(Array.from({ length: 2000 }, (_, at) => rows.swap(`${4 * at}`, 1, { ...row(2), untilMs: EVER })))
  expect(statSync(`${path}-wal`).size).toBeLessThan(6_000_000)
})

test.each<[string, (file: FileRows) => Store]>([
  ['a file', rowStore],
  ['a quorum with one file', (file) => quorumStore([file, new MemoryRows(Date.now), new MemoryRows(Date.now)])],
])('V1 a burst of calls and of renewals on %s takes few transactions: each stops the process', async (name, storeOf) => {
  using database = new DatabaseSync(join(folder, `burst on ${name}.db`))
  const { disk, rows } = onSlowDisk(database, 100)
  const store = storeOf(rows)
  const locks = await Promise.all(Array.from({ length: 300 }, (_, key) => acquireLock({ store, key })))
  await Promise.all(locks.map((lock) => lock.renew()))
  await Promise.all(locks.map((lock) => lock.release()))
  expect(disk.commits).toBeLessThan((3 * locks.length) / 2)
  rows.close()
})

describe('writes that go together', () => {
  /** The first goes at once. */
  function burst(database: DatabaseSync, ...keys: string[]) {
    const { rows } = onSlowDisk(database, 1000)
    const writes = ['first', ...keys].map((key) => rows.swap(key, undefined, { ...row(1), untilMs: EVER }))
    const outcomes = Promise.all(
      writes.slice(1).map((write) =>
        write.then(
          ({ applied }) => applied,
          (error) => error,
        ),
      ),
    )
    return { rows, outcomes }
  }

  test('V1 of two for one row, one is applied', async () => {
    using database = new DatabaseSync(':memory:')
    expect(await burst(database, 'a', 'a', 'b').outcomes).toEqual([true, false, true])
  })

  test('one that the file refuses does not fail the others', async () => {
    using database = new DatabaseSync(':memory:')
    const { outcomes } = burst(database, 'a', 'bad', 'b')
    database.exec(`CREATE TRIGGER refuse AFTER INSERT ON alonce WHEN new.key = 'bad' BEGIN SELECT RAISE(FAIL, 'no'); END`)
    expect(await outcomes).toEqual([true, expect.objectContaining({ maybeApplied: false }), true])
  })

  test('V6 if their commit fails, all are in doubt, and none is refused by a row that may not be there', async () => {
    using database = new DatabaseSync(':memory:')
    const { outcomes } = burst(database, 'a', 'a')
    const exec = database.exec.bind(database)
    vi.spyOn(database, 'exec').mockImplementation((sql) => (sql === 'COMMIT' ? expect.unreachable('no fsync') : exec(sql)))
    expect(await outcomes).toMatchObject([{ maybeApplied: true }, { maybeApplied: true }])
  })

  test('go together again after one failure of the disk, and alone after two', async () => {
    using database = new DatabaseSync(':memory:')
    const { disk, rows } = onSlowDisk(database, 1000)
    await rows.load('k')
    const exec = database.exec.bind(database)
    vi.spyOn(database, 'exec').mockImplementation((sql) => {
      if (sql === 'COMMIT') throw Object.assign(new Error('disk I/O error'), { errcode: 10 })
      exec(sql)
    })
    async function commitsOfTen(): Promise<number> {
      await nextTurn()
      disk.commits = 0
      const result = { ...row(1), untilMs: EVER, isBegun: true }
      await Promise.allSettled(Array.from({ length: 10 }, (_, key) => rows.swap(`${key}`, undefined, result)))
      return disk.commits
    }
    expect([await commitsOfTen(), await commitsOfTen(), await commitsOfTen()]).toEqual([2, 2, 10])
  })

  test('are written before the file is closed', async () => {
    const database = new DatabaseSync(':memory:')
    const { rows, outcomes } = burst(database, 'a', 'b')
    rows.close()
    database.close()
    expect(await outcomes).toEqual([true, true])
  })
})

test('L5 a lock whose lease ends in that turn is not handed out', async () => {
  const runtime = new World().client()
  const store = sqliteStore({ path: join(folder, 'turn.db'), runtime })
  setImmediate(() => {
    runtime.wallOffsetMs += 120_000
  })
  await expect(acquireLock({ store, key: 'k', onEvent: () => undefined })).rejects.toMatchObject({ code: 'LEASE_EXPIRED' })
  await store.close()
})

test('that turn comes under the fake timers of an application’s tests, too', async () => {
  // As `node:test` and Sinon do: they replace the module's function as well as the global one.
  const faked = vi.spyOn(process.getBuiltinModule('node:timers'), 'setImmediate')
  const store = sqliteStore({ path: join(folder, 'faked.db') })
  await store.read(lockKey('k'))
  const calls = faked.mock.calls.length
  faked.mockRestore()
  await store.close()
  expect(calls).toBe(0)
})

test('I33 a file that another’s transaction has locked is no outage: a duplicate does not run unprotected', async () => {
  const world = new World()
  const path = join(folder, 'locked.db')
  const [database, other] = [new DatabaseSync(path), new DatabaseSync(path)]
  const options = { store: rowStore(new FileRows(database), { runtime: world.client() }), operation: 'charge', key: 'p1' }
  await world.run(withIdempotency(options, () => 'charged'))
  database.exec('PRAGMA busy_timeout = 0')
  other.exec('BEGIN IMMEDIATE')
  const again = withIdempotency({ ...options, onStoreUnavailable: 'run-unprotected' }, () => 'charged again')
  expect(await world.run(again)).toBe('charged')
  const another = withIdempotency({ ...options, key: 'p2', onStoreUnavailable: 'run-unprotected' }, () => 'charged')
  await expect(world.run(another)).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  other.close()
  database.close()
})

test('I33 nor for the calls that wait in line behind it', async () => {
  const world = new World()
  const path = join(folder, 'line.db')
  const [database, other] = [new DatabaseSync(path), new DatabaseSync(path)]
  const store = rowStore(new FileRows(database), { runtime: world.client() })
  const options = { store, operation: 'charge', onStoreUnavailable: 'run-unprotected', onEvent: () => undefined } as const
  await world.run(store.read(lockKey('k')))
  vi.spyOn(database, 'exec').mockImplementation((sql) =>
    DatabaseSync.prototype.exec.call(database, sql.replace(/(busy_timeout = )\d+/, '$10')),
  )
  database.exec('PRAGMA busy_timeout = 0')
  other.exec('BEGIN IMMEDIATE')
  const charge = vi.fn()
  const calls = Array.from({ length: 3000 }, (_, key) => withIdempotency({ ...options, key }, charge))
  expect((await world.run(Promise.allSettled(calls))).at(-1)).toMatchObject({ reason: { code: 'STORE_UNAVAILABLE' } })
  expect(charge).toHaveBeenCalledTimes(0)
  other.close()
  database.close()
})

test.each([
  ['locked', 'k'],
  ['away', undefined],
])('I33 a quorum with one file locked and another %s names the key %s, which says that it is no outage', async (second, key) => {
  const paths = [1, 2, 3].map((index) => join(folder, `${second} member ${index}.db`))
  const databases = paths.map((path) => new DatabaseSync(path))
  const files = databases.map((database) => new FileRows(database))
  const rows = quorumRows(files)
  await rows.load('k')
  for (const database of databases) database.exec('PRAGMA busy_timeout = 0')
  const others = paths.slice(0, 2).map((path) => new DatabaseSync(path))
  for (const other of others) other.exec('BEGIN IMMEDIATE')
  for (const file of second === 'away' ? files.slice(1) : [])
    vi.spyOn(file, 'swap').mockRejectedValue(new AlonceError('STORE_UNAVAILABLE', 'away', { maybeApplied: false }))
  const refused = rows.swap('k', undefined, { ...row(Date.now()), untilMs: EVER, purgeAtMs: Date.now() })
  await expect(refused).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', key })
  for (const database of [...others, ...databases]) database.close()
})

test('I33 nor is a file that is locked against reading', async () => {
  const path = join(folder, 'exclusive.db')
  const [rows, other] = [sqliteRows({ path }), new DatabaseSync(path)]
  other.exec('BEGIN EXCLUSIVE')
  await expect(rows.load('k')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', key: 'k' })
  other.close()
  expect(await rows.load('k')).toMatchObject({ row: undefined })
  rows.close()
})

test('a writer that does not go on stops this process for some waits only: in a quorum, the other members have to be heard', async () => {
  const path = join(folder, 'stuck.db')
  const [database, other] = [new DatabaseSync(path), new DatabaseSync(path)]
  const waitMs = () => Number(database.prepare('PRAGMA busy_timeout').get()?.['timeout'])
  const waits: number[] = []
  const exec = (sql: string): void => {
    if (sql === 'BEGIN IMMEDIATE') waits.push(waitMs())
    database.exec(sql)
  }
  const rows = new FileRows({ exec, prepare: (sql) => database.prepare(sql) as never, close: () => database.close() })
  const write = (key: string) => rows.swap(key, undefined, { ...row(1), untilMs: EVER })
  await write('first')
  const usualMs = waitMs()
  database.exec('PRAGMA busy_timeout = 1')
  other.exec('BEGIN IMMEDIATE')
  for (let round = 0; round < 20; round++) {
    await rows.load('k')
    await expect(write('k')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', key: 'k', maybeApplied: false })
  }
  // For as long as a call lasts by default: calls that come together outlast a writer that is only slow.
  expect(waits.filter((ms) => ms === 1).length * usualMs).toBeGreaterThanOrEqual(3000)
  expect(waits.at(-1)).toBe(0)
  other.close()
  for (const key of ['k', 'next']) expect(await write(key)).toMatchObject({ applied: true })
  expect(waits.at(-1)).toBe(usualMs)
  rows.close()
})

test('so does one that has locked the file before this process first uses it', async () => {
  const path = join(folder, 'stuck-before.db')
  const [database, other] = [new DatabaseSync(path), new DatabaseSync(path)]
  const waitMs = () => Number(database.prepare('PRAGMA busy_timeout').get()?.['timeout'])
  const waits: number[] = []
  const exec = (sql: string): void => {
    try {
      // One millisecond stands for the usual wait.
      database.exec(sql.replace(/(busy_timeout = )[1-9]\d*/, '$11'))
    } catch (error) {
      waits.push(waitMs())
      throw error
    }
  }
  const rows = new FileRows({ exec, prepare: (sql) => database.prepare(sql) as never, close: () => database.close() })
  other.exec('BEGIN EXCLUSIVE')
  for (let round = 0; round < 20; round++) await expect(rows.load('k')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  expect([waits[0], waits.at(-1)]).toEqual([1, 0])
  other.close()
  expect(await rows.swap('k', undefined, { ...row(1), untilMs: EVER })).toMatchObject({ applied: true })
  expect(waitMs()).toBe(1)
  rows.close()
})

test('I11 a process that writes all the time is waited for: a try without waiting would hardly ever hit a gap', async () => {
  const path = join(folder, 'busy.db')
  const [database, other] = [new DatabaseSync(path), new DatabaseSync(path)]
  const waits: unknown[] = []
  const exec = (sql: string): void => {
    if (sql === 'BEGIN IMMEDIATE') waits.push(database.prepare('PRAGMA busy_timeout').get()?.['timeout'])
    database.exec(sql.replace(/(busy_timeout = )[1-9]\d*/, '$11'))
  }
  const rows = new FileRows({ exec, prepare: (sql) => database.prepare(sql) as never, close: () => database.close() })
  const write = (key: string) => rows.swap(key, undefined, { ...row(1), untilMs: EVER })
  await write('first')
  other.exec('BEGIN IMMEDIATE')
  for (let round = 0; round < 40; round++) {
    other.exec('UPDATE alonce SET version = version + 1; COMMIT; BEGIN IMMEDIATE')
    await expect(write('k')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  }
  expect(waits.slice(-20).filter((ms) => ms === 1).length).toBeGreaterThan(15)
  other.close()
  rows.close()
})

describe('rows', () => {
  const rows = sqliteRows({ path: join(folder, 'rows.db') })
  afterAll(() => rows.close())

  test('tell the real time', async () => {
    const before = Date.now()
    const { now } = await rows.load('time')
    expect(now.earliest).toBeGreaterThanOrEqual(before)
    expect(now.latest).toBeLessThanOrEqual(Date.now())
  })

  test('refuse a swap that comes too late, and say what is there', async () => {
    const now = Date.now()
    expect(await rows.swap('late', undefined, { ...row(now), untilMs: now - 1 })).toMatchObject({
      applied: false,
      row: undefined,
    })
    expect(await rows.swap('late', undefined, { ...row(now), untilMs: now + 60_000 })).toMatchObject({ applied: true })
    expect(await rows.swap('late', now, { ...row(now + 1), untilMs: now - 1 })).toMatchObject({ applied: false, row: row(now) })
  })

  test('go when their time has come, and no others', async () => {
    const now = Date.now()
    await rows.swap('old', undefined, { ...row(now, { purgeAtMs: now - 1 }), untilMs: EVER })
    await rows.swap('young', undefined, { ...row(now, { purgeAtMs: now + 60_000 }), untilMs: EVER })
    await rows.swap('kept', undefined, { ...row(now), untilMs: EVER })
    expect(await rows.purge?.(100)).toBe(1)
    const left = await Promise.all(['old', 'young', 'kept'].map(async (key) => (await rows.load(key)).row?.purgeAtMs))
    expect(left).toEqual([undefined, now + 60_000, undefined])
    expect((await rows.load('kept')).row).toEqual(row(now))
  })
})

test('I33 a table that somebody has dropped is no outage', async () => {
  const path = join(folder, 'dropped.db')
  const [rows, other] = [sqliteRows({ path }), new DatabaseSync(path)]
  await rows.load('k')
  other.exec('DROP TABLE alonce')
  await expect(rows.load('k')).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
  for (const each of [rows, other]) each.close()
})

test('a store that was closed says so', async () => {
  const rows = sqliteRows({ path: join(folder, 'closed.db') })
  await rows.load('k')
  rows.close()
  await expect(rows.load('k')).rejects.toMatchObject({ code: 'STORE_NOT_FOUND' })
})

test('a full disk, another writer and a read-only file have written nothing', async () => {
  const path = join(folder, 'full.db')
  const database = new DatabaseSync(path)
  const rows = new FileRows(database)
  await rows.load('k')
  database.exec('PRAGMA max_page_count = 8')
  const large = { ...row(Date.now()), body: 'x'.repeat(200_000) }
  const refused = { code: 'STORE_UNAVAILABLE', maybeApplied: false }
  await expect(rows.swap('k', undefined, { ...large, untilMs: EVER })).rejects.toMatchObject(refused)
  const other = new DatabaseSync(path)
  other.exec('BEGIN IMMEDIATE')
  await expect(rows.swap('k', undefined, { ...row(Date.now()), untilMs: EVER })).rejects.toMatchObject(refused)
  other.exec('ROLLBACK')
  const readOnly = new FileRows(new DatabaseSync(path, { readOnly: true }))
  await expect(readOnly.swap('k', undefined, { ...row(Date.now()), untilMs: EVER })).rejects.toMatchObject({
    code: 'STORE_DENIED',
  })
  expect((await rows.load('k')).row).toBeUndefined()
})

test('I33 a read-only file is no outage, also if the log has what another has written', async () => {
  const world = new World()
  const path = join(folder, 'read-only.db')
  const writer = sqliteStore({ path })
  await withIdempotency({ store: writer, operation: 'pay', key: 'a' }, () => 'paid')
  const store = sqliteStore({ path: `file:${path}?mode=ro`, runtime: world.client() })
  const paying = withIdempotency({ store, operation: 'pay', key: 'b', onStoreUnavailable: 'run-unprotected' }, () => 'paid')
  await expect(world.run(paying)).rejects.toMatchObject({ code: 'STORE_DENIED' })
  for (const each of [store, writer]) await each.close()
})

test('what another process has left in the log is written anew before the first write: its fsync may have failed', async () => {
  const [path, copy] = [join(folder, 'left.db'), join(folder, 'left-copy.db')]
  const [earlier, later] = [sqliteRows({ path }), sqliteRows({ path })]
  await earlier.swap('a', undefined, { ...row(1), untilMs: EVER })
  await later.swap('b', undefined, { ...row(1), untilMs: EVER })
  copyFileSync(path, copy)
  const withoutLog = sqliteRows({ path: copy })
  expect((await withoutLog.load('a')).row).toEqual(row(1))
  for (const rows of [earlier, later, withoutLog]) rows.close()
})

test('the log is synced before the first read: its writer may have been killed before that, and a replay acknowledges', async () => {
  const path = join(folder, 'synced.db')
  const [earlier, later] = [sqliteRows({ path }), sqliteRows({ path })]
  await earlier.swap('a', undefined, { ...row(1), untilMs: EVER })
  const synced: number[] = []
  const fsync = vi.spyOn(fs, 'fsyncSync').mockImplementation((file) => void synced.push(fs.fstatSync(file).ino))
  syncBuiltinESMExports()
  for (const key of ['a', 'b']) await later.load(key)
  fsync.mockRestore()
  syncBuiltinESMExports()
  expect(synced).toEqual([statSync(`${path}-wal`).ino])
  for (const rows of [earlier, later]) rows.close()
})

test('and before a first write that only finds a row, if a backup keeps the checkpoint from syncing it', async () => {
  const path = join(folder, 'backup.db')
  const [earlier, later] = [sqliteRows({ path }), sqliteRows({ path })]
  await earlier.load('a')
  using backup = new DatabaseSync(path)
  backup.exec('PRAGMA wal_checkpoint(TRUNCATE); BEGIN; SELECT * FROM alonce')
  await earlier.swap('a', undefined, { ...row(1), untilMs: EVER })
  const fsync = vi.spyOn(fs, 'fsyncSync')
  syncBuiltinESMExports()
  const answers = [(await later.swap('a', undefined, { ...row(2), untilMs: EVER })).row, fsync.mock.calls.length]
  fsync.mockRestore()
  syncBuiltinESMExports()
  expect(answers).toEqual([row(1), 1])
  for (const rows of [earlier, later]) rows.close()
})

test('a first write does not insist on a checkpoint of its own: during a backup, processes would wait for each other’s', async () => {
  using database = new DatabaseSync(join(folder, 'herd.db'))
  const inOthers = 'SELECT 1 AS busy, -1 AS log, -1 AS checkpointed'
  const prepare = (sql: string) => database.prepare(sql.includes('wal_checkpoint') ? inOthers : sql)
  const rows = new FileRows({ prepare, exec: (sql) => database.exec(sql), close: () => undefined })
  expect(await rows.swap('a', undefined, { ...row(1), untilMs: EVER })).toMatchObject({ applied: true })
})

test.each(['EIO', 'EROFS', 'UNKNOWN'])('after %s of that fsync, the read fails, and the next one syncs', async (code) => {
  const path = join(folder, `${code}.db`)
  const [earlier, later] = [sqliteRows({ path }), sqliteRows({ path })]
  await earlier.swap('a', undefined, { ...row(1), untilMs: EVER })
  const fsync = vi.spyOn(fs, 'fsyncSync').mockThrowOnce(Object.assign(new Error(code), { code, syscall: 'fsync' }))
  syncBuiltinESMExports()
  const answers = [await later.load('a').catch((error) => error.code), (await later.load('a')).row, fsync.mock.calls.length]
  fsync.mockRestore()
  syncBuiltinESMExports()
  expect(answers).toEqual(['STORE_UNAVAILABLE', row(1), 2])
  for (const rows of [earlier, later]) rows.close()
})

test('where SQLite can’t keep a log, a commit also syncs the deletion of its journal', async () => {
  const database = new DatabaseSync(`file:${join(folder, 'dotfile.db')}?vfs=unix-dotfile`)
  await new FileRows(database).load('a')
  const EXTRA = 3
  expect(database.prepare('SELECT * FROM pragma_journal_mode, pragma_synchronous').get()).toEqual({
    journal_mode: 'delete',
    synchronous: EXTRA,
  })
  database.close()
})

test('a process that may only read the files syncs the log too', async () => {
  const path = join(folder, 'of-another.db')
  const earlier = sqliteRows({ path })
  await earlier.swap('a', undefined, { ...row(1), untilMs: EVER })
  chmodSync(folder, 0o755)
  for (const end of ['', '-wal', '-shm']) chmodSync(path + end, 0o444)
  const read = `
    const fs = require('node:fs'), { fsyncSync } = fs
    fs.fsyncSync = (file) => { fsyncSync(file); fs.writeSync(1, 'synced ') }
    const { sqliteRows } = require('${join(import.meta.dirname, '../../lib/stores/sqlite.ts')}')
    if (process.getuid() === 0) process.setuid(65534)
    sqliteRows({ path: process.argv[1] }).load('a').then(({ row }) => fs.writeSync(1, row.body))`
  expect(spawnSync(process.execPath, ['-e', read, path], { encoding: 'utf8' }).stdout).toBe(`synced ${row(1).body}`)
  earlier.close()
})

test('while no file descriptor is free for that fsync, nothing is read', async () => {
  const path = join(folder, 'descriptors.db')
  const earlier = sqliteRows({ path })
  await earlier.swap('a', undefined, { ...row(1), untilMs: EVER })
  const read = `
    const fs = await import('node:fs'), { sqliteRows } = await import('${import.meta.resolve('../../lib/stores/sqlite.ts')}')
    const rows = sqliteRows({ path: process.argv[1] }), taken = []
    try { for (;;) taken.push(fs.openSync('/dev/null')) } catch {}
    for (const free of [2, 0, 1]) { // SQLite takes two
      for (const file of taken.splice(0, free)) fs.closeSync(file)
      fs.writeSync(1, await rows.load('a').then(({ row }) => row.version, ({ code }) => code) + ' ')
    }`
  const limited = ['-c', 'ulimit -n 200; exec "$@"', 'sh', process.execPath, '--input-type=module', '-e', read, path]
  expect(spawnSync('sh', limited, { encoding: 'utf8' }).stdout).toBe('STORE_UNAVAILABLE STORE_UNAVAILABLE 1 ')
  earlier.close()
})

/** The exit status of a process that reads the row `a` under Node's permissions. */
function readWithPermissions(path: string): number | null {
  const from = import.meta.resolve('../../lib/stores/sqlite.ts')
  const read = `const { sqliteRows } = await import('${from}'); await sqliteRows({ path: process.argv[1] }).load('a')`
  const flags = ['--permission', '--allow-fs-read=*', '--allow-fs-write=*', '--input-type=module']
  return spawnSync(process.execPath, [...flags, '-e', read, path]).status
}

test('under Node’s permissions, which forbid that fsync, the first read commits to the log, or reads nothing', async () => {
  const path = join(folder, 'permitted.db')
  const earlier = sqliteRows({ path })
  await earlier.swap('a', undefined, { ...row(1), untilMs: EVER })
  using other = new DatabaseSync(path)
  other.exec('BEGIN IMMEDIATE')
  expect(readWithPermissions(path)).toBe(1)
  other.exec('ROLLBACK')
  const { size } = statSync(`${path}-wal`)
  expect(readWithPermissions(path)).toBe(0)
  expect(statSync(`${path}-wal`).size).toBeGreaterThan(size)
  expect(other.prepare('SELECT key FROM alonce').all()).toEqual([{ key: 'a' }])
  earlier.close()
})

test('a process that only reads neither takes room from running work nor cuts its log; its first write does', async () => {
  const path = join(folder, 'room.db')
  const [running, later] = [sqliteRows({ path }), sqliteRows({ path })]
  for (let n = 0; n < 20; n++) await running.swap(`a${n}`, undefined, { ...row(1), body: 'x'.repeat(5000), untilMs: EVER })
  const sizes = () => [statSync(path).size, statSync(`${path}-wal`).size] as const
  const before = sizes()
  await later.load('a1')
  expect(sizes()).toEqual(before)
  await later.swap('b', undefined, { ...row(1), untilMs: EVER })
  expect(sizes()[1]).toBeLessThan(before[1])
  for (const rows of [running, later]) rows.close()
})

test('a wrong option is told at construction', () => {
  const optionOf = (options: object): string | undefined => {
    try {
      sqliteStore(options as SqliteStoreOptions)
    } catch (error) {
      if (error instanceof AlonceError && error.code === 'CONFIG_INVALID') return `${error.option}: ${error.message}`
    }
    return undefined
  }
  expect(optionOf({})).toMatch(/^path: .*must be the name of a file/)
  // SQLite makes a private, temporary database of each.
  for (const path of ['', 'file:', 'file://', 'file:?mode=rwc', 'file://localhost'])
    expect(optionOf({ path })).toMatch(/must be the name of a file/)
  for (const query of [
    'nolock=1',
    'mode=rwc&nolock=yes',
    'nolock=2',
    '%6eolock=01',
    'vfs=unix-none',
    'vfs=win32%2Dnone',
    'vfs=unix-dotfile',
    'vfs=unix-flock',
  ])
    expect(optionOf({ path: `file:${join(folder, 'a.db')}?${query}` })).toMatch(/^path: .*locks off/)
  expect(optionOf({ path: `file:${join(folder, 'a.db')}?nolock=0` })).toBeUndefined()
  expect(optionOf({ database: new DatabaseSync(':memory:') })).toMatch(/^database: /)
  expect(optionOf({ path: join(folder, 'missing/a.db') })).toMatch(/^path: .*Its folder must exist/)
  expect(optionOf({ path: 'postgres://ann:secret@db/shop' })).toMatch(/^path: (?!.*secret).*openStore/)
  expect(optionOf({ path: 'sqlite:planted.db' })).toMatch(/^path: .*openStore/)
  expect(optionOf({ path: join(folder, 'a.db'), pth: 1 })).toMatch(/^pth: /)
  expect(optionOf({ path: join(folder, 'a.db'), requestTimeoutMs: 1 })).toMatch(/^requestTimeoutMs: /)
})

const mounting = (script: string, ...args: string[]) =>
  spawnSync('unshare', ['--map-root-user', '--mount', 'sh', '-c', script, ...args], { encoding: 'utf8' })

// Needs Linux, and the right to make a mount namespace.
test.skipIf(mounting('true').status !== 0)(
  'V1 a file that is mounted without its folder is refused: its log is not shared',
  () => {
    const [host, container] = ['host', 'a container'].map((name) => mkdtempSync(join(folder, name))) as [string, string]
    for (const where of [host, container]) writeFileSync(join(where, 'alonce.db'), '')
    const open = `const { sqliteStore } = await import('${import.meta.dirname}/../../lib/stores/sqlite.ts'); sqliteStore({ path: process.argv[1] })`
    const opened = (mounted: string, path = '$2/alonce.db') =>
      mounting(`mount --bind "$1${mounted}" "$2${mounted}" && "$0" -e "$3" "${path}"`, process.execPath, host, container, open)
    expect(opened('/alonce.db').stderr).toContain('Mount its folder')
    expect(opened('/alonce.db', 'file://$2/alonce%2Edb?mode=rwc').stderr).toContain('Mount its folder')
    expect(opened('').status).toBe(0)
  },
)

test.each([
  ['3.47.2', 1],
  ['3.50.4', 1],
  ['3.51.2', 1],
  ['3.50.7', 0],
  ['3.51.3', 0],
  ['3.51.10', 0],
  ['3.54.1', 0],
])('SQLite %s, which may lose a whole log when two processes write, is warned of %i times', async (sqlite, times) => {
  vi.resetModules()
  const anew = await import('../../lib/stores/sqlite.ts')
  using _versions = vi.spyOn(process, 'versions', 'get').mockReturnValue({ ...process.versions, sqlite })
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  for (const name of ['first.db', 'second.db']) anew.sqliteRows({ path: join(folder, name) }).close()
  expect(warn.mock.calls.map(([, options]) => Object(options).code)).toEqual(Array(times).fill('ALONCE_SQLITE'))
})

test('it asks for the flush that reaches the medium: on macOS, fsync leaves the data in the drive’s cache', async () => {
  using database = new DatabaseSync(':memory:')
  await new FileRows(database).load('k')
  expect(database.prepare('PRAGMA fullfsync').get()).toEqual({ fullfsync: 1 })
})

// Needs prlimit(1).
describe.runIf(process.platform === 'linux')('with 200 KB for each file', () => {
  /** What the program prints. Its monotonic clock stands still, so a rest of the checkpoints would never end. */
  function printed(body: string): string {
    const program = `
    import { DatabaseSync } from 'node:sqlite'
    import { withIdempotency, withLock } from 'alonce'
    import { rowStore } from './lib/stores/rows/row-store.ts'
    import { FileRows } from './lib/stores/sqlite-rows.ts'
    const path = process.argv[1]
    const options = { store: rowStore(new FileRows(new DatabaseSync(path), { wall: Date.now, monotonic: () => 0 })), onEvent() {} }
    const pay = (key, charge) => withIdempotency({ ...options, key, operation: 'pay' }, charge).catch((error) => error.code)
    ${body}
    process.exit()`
    const path = join(mkdtempSync(join(folder, 'full-')), 'alonce.db')
    const node = [process.execPath, '--conditions=@alonce/source', '--input-type=module', '-e', program, path]
    return spawnSync('prlimit', ['--fsize=200000', ...node], { encoding: 'utf8' }).stdout
  }

  test('V1 a log that has filled its room beside a reader takes results again when that has gone', () => {
    const body = `
    await pay('k', async () => {
      const reader = new DatabaseSync(path)
      reader.exec('BEGIN; SELECT * FROM alonce')
      let refusal
      for (let key = 0; key < 100 && !refusal; key++) refusal = await withLock({ ...options, key }, () => {}).catch((error) => error)
      reader.close()
      return 'paid after ' + refusal.code
    })
    console.log(await pay('k', () => 'again'))`
    expect(printed(body)).toBe('paid after STORE_UNAVAILABLE\n')
  })

  test('V1 a log that fills its room again and again loses no result', () => {
    const body = `
    for (let key = 0; key < 50; key++) {
      if ((await pay(key, () => 'paid')) !== 'paid') break
      console.log(await pay(key, () => 'again'))
    }`
    expect(printed(body)).toBe('paid\n'.repeat(50))
  })
})

test.each([
  ['fails', 2], // each would stop the process
  ['succeeds', 4], // results would starve on a nearly full disk
  ['meets a reader', 4],
])('if a checkpoint for want of room %s, four failed writes in a second bring %i', async (how, checkpoints) => {
  let nowMs = 0
  const path = join(folder, `full-${how}.db`)
  using database = new DatabaseSync(path)
  using reader = new DatabaseSync(path)
  const rows = new FileRows(database, { wall: Date.now, monotonic: () => nowMs })
  const write = (key: string, body: string) => rows.swap(key, undefined, { ...row(1), body, untilMs: EVER })
  await write('a', 'x')
  if (how === 'meets a reader') reader.exec('BEGIN; SELECT * FROM alonce')
  await write('b', 'x')
  database.exec('PRAGMA max_page_count = 1')
  const tried = vi.fn(() => how === 'fails' && expect.unreachable('no room in the file'))
  database.setAuthorizer((_, pragma) => {
    if (pragma === 'wal_checkpoint') tried()
    return 0
  })
  for (nowMs of [0, 1, 999, 1000]) await expect(write('c', 'x'.repeat(9000))).rejects.toThrow()
  expect(tried).toHaveBeenCalledTimes(checkpoints)
})

test.each(['is written', 'is given up'])('V1 no new work takes the room that a result waits for, until that %s', async (end) => {
  let nowMs = 0
  using database = new DatabaseSync(join(folder, `waiting-${end}.db`))
  const rows = new FileRows(database, { wall: Date.now, monotonic: () => nowMs })
  const begin = (key: string) => rows.swap(key, undefined, { ...row(1), untilMs: EVER })
  const complete = () => rows.swap('a', 1, { ...row(2), body: 'x'.repeat(9000), untilMs: EVER, isBegun: true })
  await begin('a')
  await begin('old')
  database.exec('PRAGMA max_page_count = 1')
  await expect(complete()).rejects.toThrow()
  expect(await begin('after one miss')).toMatchObject({ applied: true })
  await expect(complete()).rejects.toThrow()
  database.exec('PRAGMA max_page_count = 100')
  nowMs = 2000
  // With its key, so that nothing runs unprotected for it.
  await expect(begin('b')).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE', maybeApplied: false, key: 'b' })
  expect(await begin('old')).toMatchObject({ applied: false, row: row(1) })
  await expect(rows.swap('old', 1, { ...row(2), untilMs: EVER })).rejects.toMatchObject({ key: 'old' })
  expect(await rows.swap('old', 1, { ...row(2), untilMs: EVER, isBegun: true })).toMatchObject({ applied: true })
  if (end === 'is written') await complete()
  else nowMs = 3000
  expect(await begin('b')).toMatchObject({ applied: true })
})

test('I33 a lock that found no room keeps none from the inner calls of running work', async () => {
  using database = new DatabaseSync(join(folder, 'known-lock.db'))
  const store = rowStore(new FileRows(database, { wall: Date.now, monotonic: () => 0 }))
  const take = async (key: string) => (await acquireLock({ store, key })).release()
  await take('account')
  database.exec(`CREATE TABLE ballast (bytes);
    CREATE TRIGGER grow AFTER INSERT ON alonce BEGIN INSERT INTO ballast VALUES (zeroblob(9000)); END`)
  database.exec('PRAGMA max_page_count = 1')
  await expect(take('account')).rejects.toMatchObject({ cause: { cause: { errstr: 'database or disk is full' } } })
  database.exec('PRAGMA max_page_count = 100')
  await expect(take('order')).resolves.toBeUndefined()
})

test('a log that one large result has grown gives its room back, which the file may need', async () => {
  const path = join(folder, 'grown.db')
  const rows = sqliteRows({ path })
  await rows.swap('large', undefined, { ...row(1), body: 'x'.repeat(8_000_000), untilMs: EVER })
  await rows.swap('small', undefined, { ...row(1), untilMs: EVER })
  expect(statSync(`${path}-wal`).size).toBeLessThan(5_000_000)
  rows.close()
})

test('I33 taking back what was never granted is no begun work, unless the record is its own', async () => {
  using database = new DatabaseSync(':memory:')
  const rows = new FileRows(database)
  const [store, swap] = [rowStore(rows), vi.spyOn(rows, 'swap')]
  const operation = { key: 'once/pay/1' as RecordKey, owner: 'A', retainMs: 1000 }
  const back = { ...operation, type: 'once.abandon', unanswered: true, pending: true } as const
  await store.execute({ type: 'lock.release', key: lockKey('order'), owner: 'A', pending: true })
  await store.execute({ ...back, key: 'once/pay/2' as RecordKey })
  await store.execute({ ...operation, type: 'once.begin', leaseMs: 1000, hold: true })
  await store.execute(back)
  expect(swap.mock.calls.map(([, , { isBegun }]) => isBegun)).toEqual([false, false, false, true])
})

test('I33 and the withdrawal of a waiter, to whom the lock would else be handed', async () => {
  using database = new DatabaseSync(':memory:')
  const rows = new FileRows(database)
  const [store, swap] = [rowStore(rows), vi.spyOn(rows, 'swap')]
  await using _held = await acquireLock({ store, key: 'order', fair: true })
  const stop = new AbortController()
  const waiting = acquireLock({ store, key: 'order', fair: true, signal: stop.signal }).catch(() => undefined)
  await expect.poll(() => swap.mock.calls.length).toBe(2)
  const { queue } = (await store.read(lockKey('order'))) as LockRecord
  await store.execute({ type: 'lock.release', key: lockKey('order'), owner: String(queue?.[0]?.owner), pending: true })
  const isBegun = swap.mock.lastCall?.[2].isBegun
  stop.abort()
  await waiting
  expect(isBegun).toBe(true)
})

test.each([{}, { mode: 'shared' } as const])('I33 so is the release of a lock %o whose acquire was sent twice', async (how) => {
  using database = new DatabaseSync(':memory:')
  const rows = new FileRows(database)
  const [store, swap] = [rowStore(rows), vi.spyOn(rows, 'swap')]
  await using lock = await acquireLock({ store, key: 'order', ...how })
  await store.execute({ type: 'lock.release', key: lockKey('order'), owner: lock.owner, pending: true })
  expect(swap.mock.calls.map(([, , { isBegun }]) => isBegun)).toEqual([false, true])
})
