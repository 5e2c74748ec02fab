import { constants } from 'node:os'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { Disk, DiskFile } from '../../lib/raft/log/disk.ts'
import { lockKey } from '../../lib/records/key.ts'
import type { ServerEvent } from '../../lib/server/index.ts'
import { embedded, newFolder } from './running.ts'

/** Real files, whose writes fail on demand: only root can mount a disk that is small. */
const fault = vi.hoisted(() => ({ code: undefined as string | undefined, errno: 0, until: Promise.resolve() }))

vi.mock('../../lib/raft/log/disk.ts', async (original) => {
  const real = await original<typeof import('../../lib/raft/log/disk.ts')>()
  const failing = (file: DiskFile): DiskFile => ({
    ...file,
    writeDurably: (...write) =>
      fault.code
        ? Promise.reject(Object.assign(new Error('planted'), fault))
        : fault.until.then(() => file.writeDurably(...write)),
  })
  const nodeDisk = async (folder: string): Promise<Disk> => {
    const disk = await real.nodeDisk(folder)
    return {
      ...disk,
      open: (...given) => disk.open(...given).then(failing),
      create: (...given) => disk.create(...given).then(failing),
    }
  }
  return { ...real, nodeDisk }
})

const acquire = (name: string) => ({ type: 'lock.acquire', key: lockKey(name), owner: 'a', leaseMs: 600_000 }) as const

test.each([
  ['disk', { code: 'ENOSPC', errno: -constants.errno.ENOSPC }],
  ['quota', { code: `Unknown system error -${constants.errno.EDQUOT}`, errno: -constants.errno.EDQUOT }],
])('R10 a full %s: the sentence, reads go on, and writes continue by themselves', async (_, asNodeSaysIt) => {
  onTestFinished(() => void Object.assign(fault, { code: undefined, errno: 0 }))
  const events: ServerEvent[] = []
  const { store, address } = await embedded({ onEvent: (event) => events.push(event) })
  await store.execute(acquire('before'))
  Object.assign(fault, asNodeSaysIt)
  const waiting = store.execute(acquire('during'))
  await expect
    .poll(() => events)
    .toContainEqual({ event: 'disk-full', message: expect.stringMatching(/^No room in .*MB free.*by itself/) })
  expect((await fetch(`http://${address}/health/ready`)).status).toBe(503)
  expect(await store.read(lockKey('before'))).toMatchObject({ holder: { owner: 'a' } })
  fault.code = undefined
  expect(await waiting).toMatchObject({ outcome: 'acquired' })
  await expect.poll(() => events.map(({ event }) => event)).toContain('disk-free')
})

test('a disk that fails stops the server, which grants nothing and frees its folder', async () => {
  const events: ServerEvent[] = []
  const data = newFolder()
  const { store, stop } = await embedded({ data, onEvent: (event) => events.push(event) })
  await store.execute(acquire('before'))
  fault.code = 'EIO'
  await expect(store.execute(acquire('during'), { timeoutMs: 300 })).rejects.toMatchObject({ code: 'STORE_UNAVAILABLE' })
  await expect.poll(() => events).toContainEqual({ event: 'failed', message: expect.stringContaining('The disk failed') })
  await stop()
  fault.code = undefined
  expect(await (await embedded({ data })).store.read(lockKey('before'))).toMatchObject({ holder: { owner: 'a' } })
})

test('R9 too many open files are not called a full disk', async () => {
  const events: ServerEvent[] = []
  const { store } = await embedded({ onEvent: (event) => events.push(event) })
  fault.code = 'EMFILE'
  const waiting = store.execute(acquire('during'))
  await expect.poll(() => events.find(({ event }) => event === 'disk-full')).toBeDefined()
  fault.code = undefined
  expect(await waiting).toMatchObject({ outcome: 'acquired' })
  expect(events).toContainEqual({ event: 'disk-full', message: expect.stringMatching(/^Too many open files.*ulimit -n/) })
})

test('R11 a server whose disk hangs is not ready', async () => {
  const { store, address } = await embedded()
  const { promise, resolve } = Promise.withResolvers<void>()
  const ready = async (): Promise<number> => (await fetch(`http://${address}/health/ready`)).status
  fault.until = promise
  const waiting = store.execute(acquire('during'))
  await expect.poll(ready).toBe(503).finally(resolve)
  expect(await waiting).toMatchObject({ outcome: 'acquired' })
  await expect.poll(ready).toBe(200)
})
