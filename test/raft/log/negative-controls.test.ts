import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest'
import type { Disk, DiskFile } from '../../../lib/raft/log/disk.ts'
import type * as FrameTable from '../../../lib/raft/log/frame.ts'
import { type openLog, openLog as rightLog } from '../../../lib/raft/log/open.ts'
import type * as Settling from '../../../lib/raft/log/recovery.ts'
import type * as Replays from '../../../lib/raft/log/replay.ts'
import type * as Sectors from '../../../lib/raft/log/sectors.ts'
import { SimulatedDisk } from '../../simulation/disk.ts'
import { type RunOptions, randomRun } from './random-run.ts'
import {
  acknowledgedAt,
  flipped,
  LOG_BYTES,
  openingOf,
  openingOfAll,
  type SampleLog,
  sampleFiles,
  sampleLog,
  summary,
} from './torture.ts'

/** Checks that find nothing are trusted only after they have found these bugs. */
const RUNS = 400

async function runsUntilFound(options: RunOptions): Promise<number> {
  for (let seed = 1; seed <= RUNS; seed++) if ((await randomRun(seed, options)).problem) return seed
  return Number.POSITIVE_INFINITY
}

/** The log with one of its files replaced. */
async function planted(file: string, replace: (original: never) => object): Promise<typeof openLog> {
  vi.doMock(file, async (importOriginal) => ({
    ...(await importOriginal<object>()),
    ...replace((await importOriginal()) as never),
  }))
  return (await import('../../../lib/raft/log/open.ts')).openLog
}

beforeEach(() => void vi.resetModules())
afterEach(() => {
  for (const file of ['recovery', 'replay', 'frame', 'sectors']) vi.doUnmock(`../../../lib/raft/log/${file}.ts`)
  vi.doUnmock('node:zlib')
})

describe('random crashes find', () => {
  const files = (disk: Disk, wrap: (file: DiskFile) => DiskFile): Disk => ({
    list: () => disk.list(),
    open: async (name) => wrap(await disk.open(name)),
    create: async (name) => wrap(await disk.create(name)),
    rename: (from, to) => disk.rename(from, to),
    remove: (name) => disk.remove(name),
    syncDirectory: () => disk.syncDirectory(),
    freeBytes: () => disk.freeBytes(),
  })

  test('a disk that ignores syncs', async () => {
    expect(await runsUntilFound({ openLog: rightLog, disk: { lies: true } })).toBeLessThanOrEqual(RUNS)
  })

  test('a log that acknowledges before the write is durable', async () => {
    const early = (file: DiskFile): DiskFile => ({
      ...file,
      writeDurably: async (offset, bytes) => void file.writeDurably(offset, bytes).catch(() => undefined),
    })
    expect(await runsUntilFound({ openLog: rightLog, wrap: (disk) => files(disk, early) })).toBeLessThanOrEqual(RUNS)
  })

  test('a log that does not sync a new file before it gets its name', async () => {
    const unsynced = (file: DiskFile): DiskFile => ({ ...file, sync: async () => undefined })
    expect(await runsUntilFound({ openLog: rightLog, wrap: (disk) => files(disk, unsynced) })).toBeLessThanOrEqual(RUNS)
  })

  test('a log that does not sync the directory', async () => {
    const wrap = (disk: Disk): Disk => ({ ...files(disk, (file) => file), syncDirectory: async () => undefined })
    expect(await runsUntilFound({ openLog: rightLog, wrap })).toBeLessThanOrEqual(RUNS)
  })

  test('a recovery that relies on what a killed process left, without making it durable', async () => {
    const bug = await planted('../../../lib/raft/log/recovery.ts', () => ({
      finishRecovery: async (disk: Disk, { last, leftovers }: Parameters<typeof Settling.finishRecovery>[1]) => {
        for (const name of leftovers) await disk.remove(name)
        return await disk.open(last.name)
      },
    }))
    expect(await runsUntilFound({ openLog: bug })).toBeLessThanOrEqual(RUNS)
  })

  test('a recovery that syncs the last write instead of repeating it', async () => {
    const bug = await planted('../../../lib/raft/log/recovery.ts', () => ({
      finishRecovery: async (disk: Disk, { last, leftovers }: Parameters<typeof Settling.finishRecovery>[1]) => {
        for (const name of leftovers) await disk.remove(name)
        const file = await disk.open(last.name)
        await file.sync()
        await disk.syncDirectory()
        return file
      },
    }))
    expect(await runsUntilFound({ openLog: bug })).toBeLessThanOrEqual(RUNS)
  })

  test('a log that overwrites only a part of a torn or failed write', async () => {
    const bug = await planted('../../../lib/raft/log/sectors.ts', () => ({ zeroSectors: async () => undefined }))
    expect(await runsUntilFound({ openLog: bug })).toBeLessThanOrEqual(RUNS)
  })

  test('a recovery that does not complete an interrupted installation', async () => {
    const bug = await planted('../../../lib/raft/log/replay.ts', ({ Replay }: typeof Replays) => ({
      Replay: class extends Replay {
        override finish(...args: Parameters<Replays.Replay['finish']>): ReturnType<Replays.Replay['finish']> {
          const joined = super.finish(...args)
          return typeof joined === 'string' ? joined : { ...joined, installing: false }
        }
      },
    }))
    expect(await runsUntilFound({ openLog: bug })).toBeLessThanOrEqual(RUNS)
  })
})

describe('flipped bits find', () => {
  async function wrong(open: typeof openLog, log: SampleLog): Promise<number> {
    let count = 0
    for (let bit = 4096; bit < LOG_BYTES * 8; bit += 1009)
      if ((await openingOf(open, flipped(log.content, bit), acknowledgedAt(log, LOG_BYTES))) === 'WRONG') count++
    return count
  }

  test('nothing in the correct log', async () => {
    expect(await wrong(rightLog, await sampleLog(rightLog))).toBe(0)
  })

  test('a recovery that cuts the log at any problem', async () => {
    const bug = await planted('../../../lib/raft/log/frame.ts', ({ decide }: typeof FrameTable) => ({
      decide: (seen: FrameTable.Evidence) => {
        const row = decide(seen)
        return row.verdict === 'refuse' ? { ...row, verdict: 'cut' } : row
      },
    }))
    expect(await wrong(bug, await sampleLog(rightLog))).toBeGreaterThan(100)
  })

  test('a recovery that takes any bad batch at the end for a torn one', async () => {
    const bug = await planted('../../../lib/raft/log/sectors.ts', ({ stateOf }: typeof Sectors) => ({
      stateOf: (bytes: Uint8Array) => (stateOf(bytes) === 'damaged' ? 'unwritten' : stateOf(bytes)),
    }))
    const log = await sampleLog(rightLog)
    const mark = (acknowledgedAt(log, LOG_BYTES).end - 1) * 8
    expect(await openingOf(rightLog, flipped(log.content, mark), acknowledgedAt(log, LOG_BYTES))).not.toBe('WRONG')
    expect(await openingOf(bug, flipped(log.content, mark), acknowledgedAt(log, LOG_BYTES))).toBe('WRONG')
  })

  test('a log without checksums', async () => {
    const bug = await planted('node:zlib', () => ({ crc32: () => 0 }))
    expect(await wrong(bug, await sampleLog(bug))).toBeGreaterThan(100)

    const ownFiles = await sampleFiles(bug)
    const disk = new SimulatedDisk()
    for (const [name, content] of ownFiles) disk.put(name, content)
    const expected = await summary(bug, disk)
    const name = [...ownFiles.keys()].find((each) => each.startsWith('snapshot')) ?? ''
    const damaged = flipped(ownFiles.get(name) ?? Buffer.alloc(0), 8 * 200)
    expect(await openingOfAll(bug, new Map(ownFiles).set(name, damaged), expected)).toBe('WRONG')
  })
})
