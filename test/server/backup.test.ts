import { writeFileSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { systemRuntime } from '../../lib/runtime.ts'
import { backupBytes, backupOf, checkBackup } from '../../lib/server/backup.ts'
import { type Member, newState } from '../../lib/server/service.ts'
import { newFolder } from './running.ts'

test('a backup is as of when it was asked for: a member that stands still before it serves the read lacks what came meanwhile', async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: 1_000_000 })
  onTestFinished(() => void vi.useRealTimers())
  const read = (serve: (read: object) => void): void => {
    vi.advanceTimersByTime(7000)
    serve({ outcome: 'ready', index: 1 })
  }
  const member = { ...newState(systemRuntime.timer), node: { read, group: { clusterId: 'c' } } } as unknown as Member
  const { value: head } = await backupOf(member).next()
  expect(String(head)).toContain('"wallMs":1000000,')
})

test('a backup is whole though its file system reads it in parts: a damaged one would be overwritten', async () => {
  const file = join(newFolder(), 'backup')
  const head = { clusterId: 'lost', index: 7, timeMs: 1, version: 1, records: 1 }
  writeFileSync(file, Buffer.concat([...backupBytes(head, [Buffer.from('a record')])]))
  await using handle = await open(file)
  const { read } = handle
  using short = vi.spyOn(Object.getPrototypeOf(handle), 'read').mockImplementation(function (this: unknown, ...args) {
    return Reflect.apply(read, this, args.with(2, Math.min(3, Number(args[2]))))
  })
  expect(await checkBackup(file)).toEqual(head)
  expect(short).toHaveBeenCalled()
})
