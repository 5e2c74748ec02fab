import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmodSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import type * as Files from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { text } from 'node:stream/consumers'
import { Worker } from 'node:worker_threads'
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest'
import { nodeDisk } from '../../../lib/raft/log/disk.ts'
import { lockFolder } from '../../../lib/raft/log/folder.ts'
import { outcome } from './sample.ts'

const synced = vi.hoisted((): string[] => [])
const sync = vi.hoisted(() => vi.fn(async (path: string) => void synced.push(path)))
vi.mock('node:fs/promises', async (original) => {
  const files = await original<typeof Files>()
  const open: typeof files.open = async (path, ...rest) =>
    Object.assign(await files.open(path, ...rest), { sync: () => sync(String(path)) })
  return { ...files, open }
})

let root = ''
let folder = ''
beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), 'alonce-folder-'))
  folder = join(root, 'a'.repeat(200), 'b'.repeat(100))
})
afterEach(() => rmSync(root, { recursive: true, force: true }))

/** Says `ready`, tries to lock when it is told to, and says how that went. It keeps no reference to the lock. */
const starter = (first = ''): string => `
  import(${JSON.stringify(new URL('../../../lib/raft/log/folder.ts', import.meta.url))}).then(({ lockFolder }) => {
    ${first}
    process.stdin.on('data', async () => {
      const said = await lockFolder(${JSON.stringify(folder)}).then(() => 'locked', (error) => error.code)
      setImmediate(() => { globalThis.gc?.(); process.stdout.write(said) })
    })
    process.stdout.write('ready')
  })`

async function started(first?: string): Promise<ChildProcessWithoutNullStreams> {
  const child = spawn(process.execPath, ['--expose-gc', '-e', starter(first)], { env: {} })
  onTestFinished(() => void child.kill('SIGKILL'))
  await once(child.stdout, 'data')
  return child
}

async function lockIn(other: ChildProcessWithoutNullStreams | Worker): Promise<string> {
  other.stdin?.write('go')
  return String(await once(other.stdout, 'data'))
}

const lockHere = (): Promise<string> => outcome(lockFolder(folder).then((lock) => lock.release().then(() => 'locked')))

test('R3 of processes that start together one gets the folder, keeps it while stopped, and loses it when killed', async () => {
  const children = await Promise.all([started(), started(), started()])
  const said = await Promise.all(children.map(lockIn))
  expect(said.toSorted()).toEqual(['LOG_IN_USE', 'LOG_IN_USE', 'locked'])
  const holder = children[said.indexOf('locked')] as ChildProcessWithoutNullStreams
  const warnings = text(holder.stderr)
  holder.kill('SIGSTOP')
  expect(await lockHere()).toBe('LOG_IN_USE')
  holder.kill('SIGKILL')
  await once(holder, 'exit')
  expect([await lockHere(), await warnings]).toEqual(['locked', ''])
})

test('R3 a second member in the same process is refused, and its attempt does not free the folder for others', async () => {
  const [lock, other] = await Promise.all([lockFolder(folder), started()])
  expect([await lockHere(), await lockIn(other)]).toEqual(['LOG_IN_USE', 'LOG_IN_USE'])
  await lock.release()
  await lock.release()
  expect(await lockIn(other)).toBe('locked')
})

test('R3 a worker thread keeps the folder until it ends', async () => {
  const worker = new Worker(starter(), { eval: true, stdin: true, stdout: true, execArgv: [] })
  await once(worker.stdout, 'data')
  const said = [await lockIn(worker), await lockHere()]
  await worker.terminate()
  expect([...said, await lockHere()]).toEqual(['locked', 'LOG_IN_USE', 'locked'])
})

test('R3 who may only read the file `lock` does not get the folder: SQLite would give a lock that keeps nobody out', async () => {
  await lockHere()
  chmodSync(root, 0o755)
  chmodSync(join(folder, 'lock'), 0o444)
  expect(await lockIn(await started('if (process.getuid() === 0) process.setuid(65534);'))).toBe('LOG_FAILED')
})

test('R22 a folder whose parent can’t be listed, and so not synced, is refused with that reason', async () => {
  await lockHere()
  chmodSync(root, 0o755)
  chmodSync(dirname(folder), 0o311)
  const said = await lockIn(await started('if (process.getuid() === 0) process.setuid(65534);'))
  chmodSync(dirname(folder), 0o755)
  expect(said).toBe('LOG_FAILED')
})

test('R3 the lock needs no room on the disk', async () => {
  const lock = await lockFolder(folder)
  expect(readdirSync(folder).map((name) => [name, statSync(join(folder, name)).size])).toEqual([['lock', 0]])
  await lock.release()
})

test('R22 the parent of each new folder is synced', async () => {
  synced.length = 0
  await nodeDisk(join(root, 'a', 'b', 'c'))
  expect(synced.toSorted()).toEqual([root, join(root, 'a'), join(root, 'a', 'b')])
})

test.each([
  ['EINVAL', 'locked'],
  ['EIO', 'EIO'],
])('R22 a parent that answers %s to its sync, of which only the first is a read-only image: %s', async (code, said) => {
  await lockHere()
  sync.mockRejectedValueOnce(Object.assign(new Error(code), { code }))
  expect(await lockHere()).toContain(said)
})
